//! Checks each request before its source reads it, and sends an error reply for an invalid one.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use millstream_state::Headers;

use super::{
    format::{Address, Reply, request_id},
    outbox::Outbox,
};
use crate::{
    engine::{
        DropReason, NodeScope, ProcessError, ProcessResult, RawRecord, SinkTopic, SourceFactory, SourcePort,
        SourceWrapper, TaskContext, WrappedSource, murmur2, partition_of_hash, warnings::Throttle,
    },
    serde::{SerdeContext, SerdeError, SharedSerde, read_at},
};

/// The default `max_ahead` of a request. Without it, one future timestamp would raise those of all following requests.
pub(super) const MAX_AHEAD_MS: i64 = 1_000;

pub(super) struct RequestChecks<K, V> {
    pub(super) topic: Arc<str>,
    /// Whether timestamps are raised so that they follow the order of arrival. Callers set timestamps before sending,
    /// so request B can arrive after request A with a lower timestamp. Rolling features at B's time would then not
    /// count A, and both requests could pass a limit that they exceed together.
    pub(super) in_arrival_order: bool,
    /// The limit for future timestamps. `None` if the source has its own limit or a custom event time.
    pub(super) max_ahead_ms: Option<i64>,
    /// Whether a request in another partition than that of its key is neither repartitioned nor rejected.
    pub(super) warns_of_partition: bool,
    pub(super) key: SharedSerde<K>,
    pub(super) value: SharedSerde<V>,
    pub(super) max_bytes: usize,
    pub(super) reply_topics: Vec<Arc<str>>,
}

/// A source factory that wraps its source in the checks.
struct CheckedSourceFactory<K, V>(Arc<dyn SourceFactory>, Arc<RequestChecks<K, V>>);

impl<K: 'static, V: 'static> SourceFactory for CheckedSourceFactory<K, V> {
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<Rc<dyn SourcePort>, Box<ProcessError>> {
        // A replay creates the source without children, only to extract timestamps. It then has no reply sinks.
        let topics: &[Arc<str>] = match scope.children.is_empty() {
            true => &[],
            false => &self.1.reply_topics,
        };
        Ok(Rc::new(WrappedSource(CheckedSource {
            outbox: Outbox::take(scope, topics)?,
            inner: self.0.instantiate(scope)?,
            name: scope.name().clone(),
            checks: self.1.clone(),
            warning: RefCell::default(),
            wrong_partition_warning: RefCell::default(),
        })))
    }

    fn errors(&self) -> Option<&crate::engine::SourceErrors> {
        self.0.errors()
    }
}

impl<K: 'static, V: 'static> RequestChecks<K, V> {
    pub(super) fn wrap(self: Arc<Self>, source: Arc<dyn SourceFactory>) -> Arc<dyn SourceFactory> {
        Arc::new(CheckedSourceFactory(source, self))
    }

    fn read(&self, raw: &RawRecord<'_>, headers: &Headers) -> Result<(), (&'static str, SerdeError)> {
        let (topic, headers) = (raw.topic.unwrap_or_default(), headers.clone());
        read_at(&*self.key, raw.key, &SerdeContext::key(topic, &headers), &mut None).map_err(|error| ("key", error))?;
        let serde_context = SerdeContext::value(topic, &headers);
        read_at(&*self.value, raw.value, &serde_context, &mut None).map_err(|error| ("value", error))
    }
}

struct CheckedSource<K, V> {
    name: Arc<str>,
    checks: Arc<RequestChecks<K, V>>,
    inner: Rc<dyn SourcePort>,
    outbox: Outbox,
    warning: RefCell<Throttle>,
    wrong_partition_warning: RefCell<Throttle>,
}

impl<K, V> CheckedSource<K, V>
where
    K: 'static,
    V: 'static,
{
    fn check_record(&self, cx: &TaskContext, raw: &RawRecord<'_>, headers: &Headers) -> Result<(), String> {
        let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
        let (mut bytes, limit) = (length(raw.key) + length(raw.value), self.checks.max_bytes);
        headers.for_each(|name, value| bytes += name.len() + length(value));
        if bytes > limit {
            return Err(format!("the request has {bytes} bytes, but the limit is {limit}"));
        }
        if self.inner.can_read(cx, raw) {
            return Ok(());
        }
        match cx.call(&self.name, || self.checks.read(raw, headers)) {
            // The serde is unavailable, so the request may be valid. Pass it to the source, which stops the task.
            Ok(Err((_, error))) if error.is_unavailable() => Ok(()),
            Ok(Err((part, error))) => Err(format!("the {part} cannot be deserialized: {error}")),
            Ok(Ok(())) => Ok(()),
            Err(_) => Err("the request cannot be deserialized: its serde has panicked".to_owned()),
        }
    }

    /// Warns if a request is not in the default partition of its key. The request is not rejected, because all callers
    /// may have agreed on another partitioner.
    fn check_partition(&self, cx: &TaskContext, key: &[u8]) {
        let RequestChecks { topic, key: serde, .. } = &*self.checks;
        let hash = murmur2(serde.partition_bytes(key).unwrap_or(key));
        if let Ok(partitions @ 2..) = cx.collector().partition_count(SinkTopic::Dynamic(topic))
            && partition_of_hash(hash, partitions) != cx.partition()
            && let Some(count) = self.wrong_partition_warning.borrow_mut().add(cx.wall_clock_ms())
        {
            tracing::warn!(
                task = cx.task_id(),
                offset = cx.offset(),
                count,
                "requests in topic {topic} are not in the default partition of their key, so other callers split the \
                 key's state, and their retries count again; with librdkafka, set partitioner=murmur2_random, or \
                 use Consumed::repartition()"
            );
        }
    }

    #[cold]
    fn reject(&self, cx: &TaskContext, address: &Address, reason: &str, timestamp: i64) -> ProcessResult {
        let now = cx.wall_clock_ms().max(0);
        cx.count_dropped_as(DropReason::Deserialization);
        if let Some(count) = self.warning.borrow_mut().add(now) {
            let (task, offset) = (cx.task_id(), cx.offset());
            tracing::warn!(task, offset, count, "requests got an error reply: {reason}");
        }
        // Use the request's timestamp only if it is in the past, because the broker could reject any other value.
        let timestamp = Some(timestamp).filter(|time| (0..now).contains(time)).unwrap_or(now);
        self.outbox.send(cx, address, &Reply::error(reason), timestamp)
    }
}

impl<K: 'static, V: 'static> SourceWrapper for CheckedSource<K, V> {
    fn inner(&self) -> &dyn SourcePort {
        &*self.inner
    }

    fn timestamp(&self, cx: &TaskContext, raw: &RawRecord<'_>, partition_time: i64) -> Result<i64, Box<ProcessError>> {
        let is_request = || {
            let headers = Headers::new();
            raw.headers.read_into(&headers);
            request_id(&headers).is_some()
        };
        let is_in_future =
            |time: i64| (self.checks.max_ahead_ms).is_some_and(|ms| time.saturating_sub(ms) > cx.real_time_ms());
        let is_out_of_order = |time: i64| self.checks.in_arrival_order && (0..partition_time).contains(&time);
        match self.inner.extract_timestamp(cx, raw, partition_time) {
            // A timestamp of -1 makes `intercept` send an error reply.
            Err(_) if is_request() => Ok(-1),
            Ok(time) if is_in_future(time) && is_request() => Ok(-1),
            Ok(time) if is_out_of_order(time) && is_request() => Ok(partition_time),
            extracted => extracted,
        }
    }

    fn refuse(
        &self,
        cx: &TaskContext,
        raw: &RawRecord<'_>,
        error: Box<ProcessError>,
        headers: &Headers,
    ) -> ProcessResult {
        let Some(id) = request_id(headers) else {
            return self.inner.refuse(cx, raw, error, headers);
        };
        let mut address = Address::from_headers(headers, &id);
        let reason = address.check_ids(&id).err().unwrap_or(error.message);
        self.reject(cx, &address, &reason, raw.timestamp)
    }

    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        if let Some(id) = request_id(headers) {
            let mut address = Address::from_headers(headers, &id);
            let checked = (address.check_ids(&id))
                .and_then(|()| self.outbox.check(cx, &address))
                .and_then(|()| self.check_record(cx, raw, headers));
            if let Err(reason) = checked {
                return self.reject(cx, &address, &reason, raw.timestamp);
            }
            if timestamp < 0 && self.inner.can_read(cx, raw) {
                let reason = "the request has no valid event time, or one beyond max_ahead; check the caller's clock";
                return self.reject(cx, &address, reason, raw.timestamp);
            }
            if let Some(key) = raw.key.filter(|_| self.checks.warns_of_partition) {
                self.check_partition(cx, key);
            }
        }
        self.inner.process(cx, raw, timestamp, headers)
    }
}
