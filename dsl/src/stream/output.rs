//! Serializes a sink's records into reused buffers, and passes them to the collector.
//!
//! Nothing here depends on the types of a record, so an application does not compile it again for each sink.
use std::{
    cell::{Ref, RefCell},
    sync::Arc,
};

use millstream_state::Headers;

use super::relay::Destination;
use crate::{
    engine::{
        BoxError, CollectorError, DropReason, HandlerState, NodeScope, OutgoingRecord, ProcessError, ProcessErrorKind,
        ProcessResult, RawRecord, SinkIndex, SinkTopic, TaskContext,
    },
    serde::{SerdeContext, SerdeError},
    topology::name_problem,
};

/// The key and value of a record, with the serdes and functions of its sink.
pub(super) trait Content {
    /// Serializes the key or the value, as `context` says. Returns false if it is null.
    fn write(&self, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<bool, SerdeError>;
    /// Returns the JSON of the value, if it has just come from a store.
    fn stored_json<'a>(&self, cx: &'a TaskContext) -> Option<Ref<'a, Vec<u8>>>;
    /// See `Serde::partition_bytes`.
    fn partition_bytes<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]>;
    /// Returns whether `bytes` are an encoding of the key, or `None` if the serde fails.
    fn has_key(&self, bytes: &[u8], context: &SerdeContext<'_>) -> Option<bool>;
    /// Calls the topic name extractor, if the sink has one.
    fn topic(&self, cx: &TaskContext, timestamp: i64, headers: &Headers) -> Option<Result<String, BoxError>>;
    /// Calls the partitioner, if the sink has one.
    fn partitions(&self, topic: &str, count: i32) -> Option<Vec<i32>>;
}

/// The options of a sink that do not depend on its types.
pub(super) struct Shape {
    pub(super) reuse_key_bytes: bool,
    pub(super) has_unique_keys: bool,
    pub(super) has_topic_fn: bool,
    pub(super) has_partitioner: bool,
}

pub(super) struct Output {
    pub(super) name: Arc<str>,
    index: Option<SinkIndex>,
    /// The name of a fixed topic as the topology gives it, for the partitioner and for errors.
    given_topic: Arc<str>,
    /// The full name of a fixed topic.
    topic: Arc<str>,
    reuse_key_bytes: bool,
    pub(super) has_topic_fn: bool,
    has_partitioner: bool,
    /// Whether the partition is chosen by hashing the key bytes of the input record, instead of the bytes that this
    /// sink writes. Earlier releases partitioned in that way; see `topology/changes/input_partitioning.rs`.
    by_input_key: bool,
    /// Whether the topology deserializes the records of the topic.
    is_read_again: bool,
    /// Whether records go to a repartition topic first, with their destination in a header.
    names_destination: bool,
    /// The headers of requests, which would make the record a request for the next application.
    private_headers: Vec<&'static str>,
    key_buffer: RefCell<Vec<u8>>,
    value_buffer: RefCell<Vec<u8>>,
}

impl Output {
    pub(super) fn new(scope: &NodeScope<'_>, topic: &Arc<str>, shape: Shape) -> Self {
        let by_input_key = scope.by_input_key.contains(topic);
        let has_input_keys = scope.context().keeps_input_keys;
        let private_headers = scope.context().requests.plan.private_headers.get(scope.name());
        Self {
            name: scope.name().clone(),
            index: scope.sink(),
            given_topic: topic.clone(),
            topic: scope.sink_topic.as_ref().unwrap_or(topic).clone(),
            reuse_key_bytes: shape.reuse_key_bytes && (shape.has_unique_keys || (by_input_key && has_input_keys)),
            has_topic_fn: shape.has_topic_fn,
            has_partitioner: shape.has_partitioner,
            by_input_key: by_input_key && !has_input_keys,
            is_read_again: scope.writes_internal_topic,
            names_destination: false,
            private_headers: private_headers.cloned().unwrap_or_default(),
            key_buffer: RefCell::default(),
            value_buffer: RefCell::default(),
        }
    }

    pub(super) fn write(
        &self,
        cx: &TaskContext,
        content: &dyn Content,
        key_bytes: Option<&[u8]>,
        timestamp: i64,
        headers: &Headers,
    ) -> ProcessResult {
        // Serdes may add headers, which other operators must not see.
        let headers = &headers.clone();
        let dynamic_topic = match self.has_topic_fn {
            true => self.choose_topic(cx, content, timestamp, headers)?,
            false => None,
        };
        self.private_headers.iter().for_each(|name| headers.remove(name));
        // In Kafka Streams, the lack of a name is an error of the sink, which `target` returns.
        let chosen = dynamic_topic
            .as_deref()
            .filter(|name| cx.exact_rules.is_exact || !name.is_empty());
        if let Some(problem) = chosen.and_then(topic_problem) {
            return self.invalid_topic(cx, &problem, timestamp, headers);
        }
        let topic = dynamic_topic.as_deref().unwrap_or(&self.topic);
        let input_key = self
            .by_input_key
            .then(|| self.input_key(cx, content, headers))
            .flatten();
        let mut key_buffer = self.key_buffer.borrow_mut();
        let mut value_buffer = self.value_buffer.borrow_mut();
        let key = match key_bytes {
            Some(bytes) if self.reuse_key_bytes => Some(bytes),
            _ => match self.serialize(cx, content, &SerdeContext::key(topic, headers), &mut key_buffer) {
                Ok(has_bytes) => has_bytes.then_some(key_buffer.as_slice()),
                Err(error) => return self.serialization_failed(cx, "key", error, timestamp, headers),
            },
        };
        let json = content.stored_json(cx);
        let value = match &json {
            Some(bytes) => Some(bytes.as_slice()),
            None => match self.serialize(cx, content, &SerdeContext::value(topic, headers), &mut value_buffer) {
                Ok(has_bytes) => has_bytes.then_some(value_buffer.as_slice()),
                Err(error) => return self.serialization_failed(cx, "value", error, timestamp, headers),
            },
        };
        let (topic, name) = self.target(dynamic_topic.as_deref())?;
        let key_to_hash = input_key.as_deref().or(key);
        let record = OutgoingRecord {
            topic,
            partition: None,
            partition_key: key_to_hash.map(|key| content.partition_bytes(key).unwrap_or(key)),
            key,
            value,
            timestamp,
            progress: cx.progress(),
            headers,
        };
        match self.has_partitioner || self.names_destination {
            true => self.send_partitioned(cx, content, name, &record),
            false => self.send(cx, name, record),
        }
    }

    /// Makes this the first of the two sinks of `relay.rs`, which does the work of the sink `name`.
    pub(super) fn relay_for(&mut self, name: &Arc<str>, names_destination: bool) {
        (self.name, self.topic) = (name.clone(), self.given_topic.clone());
        (self.is_read_again, self.names_destination) = (false, names_destination);
    }

    /// Sends a record that the first of the two sinks of `relay.rs` has serialized.
    pub(super) fn copy(
        &self,
        cx: &TaskContext,
        destination: &Destination<'_>,
        raw: &RawRecord<'_>,
        partition_key: Option<&[u8]>,
        headers: &Headers,
    ) -> ProcessResult {
        self.private_headers.iter().for_each(|name| headers.remove(name));
        let (topic, name) = self.target(destination.topic)?;
        let record = OutgoingRecord {
            topic,
            partition: None,
            partition_key,
            key: raw.key,
            value: raw.value,
            timestamp: raw.timestamp,
            progress: cx.progress(),
            headers,
        };
        self.send_to(cx, name, &record, destination.partitions.as_deref())
    }

    /// Returns the topic of a record, and its name for the partitioner and for errors.
    #[inline]
    fn target<'a>(&'a self, dynamic_topic: Option<&'a str>) -> Result<(SinkTopic<'a>, &'a str), Box<ProcessError>> {
        match (dynamic_topic, self.index) {
            (Some(""), _) => {
                let message = "the topic that was chosen for the record has no name";
                Err(ProcessError::new(ProcessErrorKind::InvalidArgument, &self.name, message).in_sink())
            }
            (Some(topic), _) => Ok((SinkTopic::Dynamic(topic), topic)),
            (None, Some(index)) => Ok((SinkTopic::Static(index), &self.given_topic)),
            (None, None) => Err(ProcessError::new(
                ProcessErrorKind::Other,
                &self.name,
                "the sink has no topic",
            )),
        }
    }

    fn choose_topic(
        &self,
        cx: &TaskContext,
        content: &dyn Content,
        timestamp: i64,
        headers: &Headers,
    ) -> Result<Option<String>, Box<ProcessError>> {
        let topic = cx.try_call(&self.name, || content.topic(cx, timestamp, headers).transpose());
        let topic = topic.map_err(ProcessError::in_sink)?;
        if let Some(topic) = &topic {
            cx.exact_rules.check_dynamic_topic(&self.name, topic)?;
        }
        Ok(topic)
    }

    /// The name is left out of the error, because it may be any part of the record.
    #[cold]
    fn invalid_topic(&self, cx: &TaskContext, problem: &str, timestamp: i64, headers: &Headers) -> ProcessResult {
        let message = format!("the topic that was chosen for the record cannot be written: {problem}");
        let mut error = ProcessError::new(ProcessErrorKind::Production, &self.name, message);
        error.handler_state = HandlerState::Handled;
        cx.production_failed(error, timestamp, headers)
    }

    /// Returns the bytes that the key had in the source record, unless an operator has changed it.
    #[cold]
    fn input_key(&self, cx: &TaskContext, content: &dyn Content, headers: &Headers) -> Option<Vec<u8>> {
        let (bytes, topic) = (cx.source_key()?, cx.topic()?);
        let is_unchanged = || content.has_key(&bytes, &SerdeContext::key(&topic, headers));
        cx.call(&self.name, is_unchanged).ok()??.then_some(bytes)
    }

    /// Serializes the key or value into `buffer`. Returns false if it is null. A panic in the serde becomes an error.
    #[inline]
    fn serialize(
        &self,
        cx: &TaskContext,
        content: &dyn Content,
        context: &SerdeContext<'_>,
        buffer: &mut Vec<u8>,
    ) -> Result<bool, Box<ProcessError>> {
        let context = context.read_again(self.is_read_again);
        cx.call(&self.name, || content.write(&context, buffer))?
            .map_err(|error| ProcessError::caused(ProcessErrorKind::Serialization, &self.name, error))
    }

    #[cold]
    fn serialization_failed(
        &self,
        cx: &TaskContext,
        what: &str,
        mut error: Box<ProcessError>,
        timestamp: i64,
        headers: &Headers,
    ) -> ProcessResult {
        error.message = format!("{what} for topic {}: {}", self.given_topic, error.message);
        let cause = error.source.as_ref().and_then(|e| e.downcast_ref::<SerdeError>());
        if cause.is_some_and(SerdeError::is_wrong_type) {
            return Err(error.in_sink());
        }
        // If the dead letter cannot be sent, that is a separate error, which stops the task.
        cx.production_failed(error.in_sink(), timestamp, headers)
    }

    fn send_partitioned(
        &self,
        cx: &TaskContext,
        content: &dyn Content,
        topic: &str,
        record: &OutgoingRecord<'_>,
    ) -> ProcessResult {
        let mut partitions = None;
        if self.has_partitioner {
            let output = if self.names_destination {
                SinkTopic::Dynamic(topic)
            } else {
                record.topic
            };
            let count = match cx.collector().partition_count(output) {
                Ok(count) => count,
                Err(error) => return self.handle_produce_error(cx, topic, error, record.timestamp, record.headers),
            };
            let chosen = cx.call(&self.name, || content.partitions(topic, count));
            partitions = chosen.map_err(ProcessError::in_sink)?;
        }
        if partitions.as_ref().is_some_and(Vec::is_empty) {
            cx.count_dropped_as(DropReason::NoPartition);
            return Ok(());
        }
        if !self.names_destination {
            return self.send_to(cx, topic, record, partitions.as_deref());
        }
        let (repartition, _) = self.target(None)?;
        let destination = Destination {
            topic: self.has_topic_fn.then_some(topic),
            partitions,
        };
        destination.add_to(record.headers);
        let sent = cx.collector().send(OutgoingRecord {
            topic: repartition,
            ..*record
        });
        // A dead letter must not have the header.
        Destination::remove_from(record.headers);
        sent.map(|()| cx.effects.record_effect())
            .or_else(|error| self.handle_produce_error(cx, topic, error, record.timestamp, record.headers))
    }

    fn send_to(
        &self,
        cx: &TaskContext,
        topic: &str,
        record: &OutgoingRecord<'_>,
        partitions: Option<&[i32]>,
    ) -> ProcessResult {
        let send_to = |partition| self.send(cx, topic, OutgoingRecord { partition, ..*record });
        match partitions {
            None => send_to(None),
            Some(partitions) => partitions.iter().copied().map(Some).try_for_each(send_to),
        }
    }

    #[inline]
    fn send(&self, cx: &TaskContext, topic: &str, record: OutgoingRecord<'_>) -> ProcessResult {
        let (timestamp, headers) = (record.timestamp, record.headers);
        let sent = cx.collector().send(record);
        sent.map(|()| cx.effects.record_effect())
            .or_else(|error| self.handle_produce_error(cx, topic, error, timestamp, headers))
    }

    /// If only this record was rejected, calls the production exception handler. Any other error stops the task.
    #[cold]
    fn handle_produce_error(
        &self,
        cx: &TaskContext,
        topic: &str,
        error: CollectorError,
        timestamp: i64,
        headers: &Headers,
    ) -> ProcessResult {
        // Such a topic can still be created, so its records are skipped only if they are kept for that.
        let is_unwritable = error.is_unwritable();
        let (error, is_rejection) = error.into_parts();
        let mut error = ProcessError::caused(ProcessErrorKind::Production, &self.name, error);
        error.message = format!("record for topic {topic}: {}", error.message);
        error.handler_state = HandlerState::Handled;
        if is_rejection || (is_unwritable && cx.dead_letter_topic(&self.name, headers).is_some()) {
            return cx.production_failed(error, timestamp, headers);
        }
        if is_unwritable {
            error.message += "; a production handler can skip such a record only if a dead-letter topic is set";
        }
        Err(error)
    }
}

/// Returns why no producer can write to a topic of this name.
fn topic_problem(name: &str) -> Option<String> {
    let is_internal = ["__consumer_offsets", "__transaction_state", "__share_group_state"].contains(&name);
    name_problem(name).or_else(|| is_internal.then(|| "it belongs to the brokers".to_owned()))
}
