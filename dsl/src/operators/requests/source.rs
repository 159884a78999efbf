//! Checks each request before its source reads it, and sends an error reply for an invalid one.
use std::{cell::RefCell, rc::Rc, sync::Arc};

use millstream_state::Headers;

use super::{
    arrival::{Arrival, digest},
    deadline::{DeadlineClock, deadline},
    format::{Address, Reply, request_id, trace_of},
    headers::ARRIVAL,
    outbox::Outbox,
};
use crate::{
    engine::{
        DropReason, NodeScope, ProcessError, ProcessErrorKind, ProcessResult, RawRecord, SinkTopic, Skipped,
        SourceFactory, SourcePort, SourceWrapper, TaskContext, WrappedSource,
        following::{Admission, FIRST_ATTEMPT},
        murmur2, partition_of_hash,
        warnings::Throttle,
    },
    serde::{SerdeContext, SerdeError, SharedSerde, read_at},
};

/// The default `max_ahead` of a request. Without it, one future timestamp would raise those of all following requests.
const MAX_AHEAD_MS: i64 = 1_000;

pub(super) struct RequestChecks<K, V> {
    pub(super) topic: Arc<str>,
    /// Whether timestamps are raised so that they follow the order of arrival. Callers set timestamps before sending,
    /// so request B can arrive after request A with a lower timestamp. Rolling features at B's time would then not
    /// count A, and both requests could pass a limit that they exceed together.
    pub(super) in_arrival_order: bool,
    /// Whether the source has its own limit for future timestamps.
    pub(super) has_max_ahead: bool,
    pub(super) retention_ms: i64,
    /// Whether the source has `Consumed::repartition`.
    pub(super) repartitions: bool,
    pub(super) key: SharedSerde<K>,
    pub(super) value: SharedSerde<V>,
    pub(super) max_bytes: usize,
    pub(super) reply_topics: Vec<Arc<str>>,
}

/// Counts a rejected request and logs a throttled warning.
#[cold]
pub(super) fn count_rejection(cx: &TaskContext, warning: &RefCell<Throttle>, reason: &str) {
    cx.count_dropped_as(DropReason::Deserialization);
    if let Some(count) = warning.borrow_mut().add(cx.wall_clock_ms().max(0)) {
        let (task, offset) = (cx.task_id(), cx.offset());
        tracing::warn!(task, offset, count, "requests got an error reply: {reason}");
    }
}

/// Returns the timestamp for output about an invalid request. The broker could reject one that is not in the past.
fn past_timestamp(cx: &TaskContext, raw: &RawRecord<'_>) -> i64 {
    let now = cx.wall_clock_ms().max(0);
    Some(raw.timestamp)
        .filter(|time| (0..now).contains(time))
        .unwrap_or(now)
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
            clock: DeadlineClock::open(scope, &self.1.topic),
            name: scope.name().clone(),
            checks: self.1.clone(),
            has_arrival_times: scope.context().requests.plan.broker_time_topics.contains(&self.1.topic),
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
    has_arrival_times: bool,
    inner: Rc<dyn SourcePort>,
    outbox: Outbox,
    clock: DeadlineClock,
    warning: RefCell<Throttle>,
    wrong_partition_warning: RefCell<Throttle>,
}

impl<K, V> CheckedSource<K, V>
where
    K: 'static,
    V: 'static,
{
    /// Returns why a request is invalid, whatever its time.
    fn check(&self, cx: &TaskContext, raw: &RawRecord<'_>, headers: &Headers, id: &[u8]) -> Result<(), String> {
        let mut address = Address::from_headers(headers, id);
        address.check_ids(id)?;
        // After a reset, an old request must count again, even if its reply topic has been replaced since.
        let is_old = self.has_arrival_times && self.clock.precedes_reset(cx, raw.timestamp);
        if !cx.following.is_admitted.get() && (!is_old || self.outbox.has_topic(&address)) {
            self.outbox.check(cx, &address)?;
        }
        deadline(headers)?;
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

    /// Returns the highest time that a request may have by default.
    fn latest_time(&self, cx: &TaskContext, raw: &RawRecord<'_>) -> i64 {
        let now = match (self.has_arrival_times, self.checks.in_arrival_order) {
            _ if self.checks.has_max_ahead => i64::MAX,
            (true, false) if raw.timestamp > 0 => raw.timestamp.max(cx.earliest_now_ms.get()),
            (false, true) => cx.real_time_ms(),
            _ => i64::MAX,
        };
        now.saturating_add(MAX_AHEAD_MS)
    }

    fn accept(
        &self,
        cx: &TaskContext,
        raw: &RawRecord<'_>,
        timestamp: i64,
        headers: &Headers,
        is_in_history: bool,
    ) -> ProcessResult {
        headers.remove(ARRIVAL);
        headers.remove(FIRST_ATTEMPT);
        let digest = cx
            .exact_rules
            .is_exact
            .then(|| digest(raw.value, self.checks.value.is_json()));
        let time = if raw.timestamp < 0 { timestamp } else { raw.timestamp };
        let is_overdue = !cx.following.is_admitted.get()
            && matches!(deadline(headers), Ok(Some(deadline)) if self.clock.has_passed(cx, deadline, time));
        match (is_overdue, is_in_history) {
            (true, _) => cx.following.admission.set(Admission::Rejected),
            (false, true) => cx.following.admission.set(Admission::InHistory),
            (false, false) => {}
        }
        if digest.is_some() || is_in_history || is_overdue {
            Arrival {
                time,
                is_in_history,
                is_overdue,
                digest,
            }
            .add_to(headers);
        }
        if is_in_history || !self.checks.repartitions {
            return self.inner.process(cx, raw, timestamp, headers);
        }
        // With `Consumed::repartition`, the only child is a sink, and a handler may skip its failure.
        let has_dropped = cx.drops_records(|| self.inner.process(cx, raw, timestamp, headers))?;
        match has_dropped {
            true => self.send_error(
                cx,
                raw,
                headers,
                "the request cannot be repartitioned; see the application's log",
            ),
            false => Ok(()),
        }
    }

    #[cold]
    fn send_error(&self, cx: &TaskContext, raw: &RawRecord<'_>, headers: &Headers, reason: &str) -> ProcessResult {
        cx.following.admission.set(Admission::Rejected);
        let id = request_id(headers).unwrap_or_default();
        let mut address = Address::from_headers(headers, &id);
        let reply = Reply::error(address.check_ids(&id).err().as_deref().unwrap_or(reason));
        let send = || {
            self.outbox
                .send(cx, &address, &reply, &trace_of(headers), past_timestamp(cx, raw))
        };
        cx.effects.without_tracking(send).map(drop)
    }

    #[cold]
    fn reject(&self, cx: &TaskContext, raw: &RawRecord<'_>, headers: &Headers, reason: &str) -> ProcessResult {
        if cx.following.is_admitted.get() {
            let message = format!(
                "the live version has admitted this request, but {reason}; to leave it out, use Consumed::correct"
            );
            return Err(ProcessError::new(
                ProcessErrorKind::Deserialization,
                &self.name,
                message,
            ));
        }
        count_rejection(cx, &self.warning, reason);
        self.send_error(cx, raw, headers, reason)?;
        if self.inner.can_read(cx, raw) {
            return Ok(());
        }
        let error = ProcessError::new(ProcessErrorKind::Deserialization, &self.name, reason);
        cx.write_dead_letter(&error, past_timestamp(cx, raw), headers)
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
        let latest = self.latest_time(cx, raw);
        let is_out_of_order = |time: i64| self.checks.in_arrival_order && (0..partition_time).contains(&time);
        match self.inner.extract_timestamp(cx, raw, partition_time) {
            // A timestamp of -1 makes `intercept` send an error reply.
            Err(_) if is_request() => Ok(-1),
            Ok(time) if time > latest && is_request() => Ok(-1),
            // A record without request headers can have moved the partition time beyond the limit.
            Ok(time) if is_out_of_order(time) && is_request() => Ok(partition_time.min(latest)),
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
        match request_id(headers) {
            Some(_) => self.reject(cx, raw, headers, &error.message),
            None => self.inner.refuse(cx, raw, error, headers),
        }
    }

    fn skip(&self, cx: &TaskContext, raw: &RawRecord<'_>, skipped: Skipped, headers: &Headers) -> ProcessResult {
        let Some(id) = request_id(headers) else { return Ok(()) };
        if skipped.is_late {
            let reason = "the time of the request is before the cut-over of the warm start; check the caller's clock";
            return self.send_error(cx, raw, headers, reason);
        }
        let may_be_retried = skipped.cut_over - skipped.timestamp < self.checks.retention_ms;
        match may_be_retried && self.check(cx, raw, headers, &id).is_ok() {
            true => self.accept(cx, raw, skipped.timestamp, headers, true),
            false => Ok(()),
        }
    }

    fn intercept(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        let Some(id) = request_id(headers) else {
            return self.inner.process(cx, raw, timestamp, headers);
        };
        if let Err(reason) = self.check(cx, raw, headers, &id) {
            return self.reject(cx, raw, headers, &reason);
        }
        if timestamp < 0 && self.inner.can_read(cx, raw) {
            let reason = "the request has no valid event time, or one beyond max_ahead; check the caller's clock";
            return self.reject(cx, raw, headers, reason);
        }
        if let Some(key) = raw
            .key
            .filter(|_| !self.checks.repartitions && !cx.exact_rules.is_exact)
        {
            self.check_partition(cx, key);
        }
        self.accept(cx, raw, timestamp, headers, false)
    }
}
