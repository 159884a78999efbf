//! Source nodes, which deserialize each key and value once.
use std::{
    any::Any,
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::Headers;

use crate::{
    engine::{
        Children, DropReason, NodeScope, ProcessError, ProcessErrorKind, ProcessResult, RawRecord, Record,
        SourceFactory, SourcePort, TaskContext, Upcoming,
    },
    serde::{Serde, SerdeContext, SerdeError, SharedSerde, read_at, write_key},
};

use super::timestamps::{ExtractInput, TimestampExtractor};

struct Source<K, V> {
    node: SourceNode,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    extractor: TimestampExtractor<K, V>,
    children: Children<K, V>,
    /// The last record's key and value, kept to reuse their allocations.
    spare_record: Cell<Option<Box<DecodedRecord<K, V>>>>,
}

/// The part of a source that does not depend on its types, so that applications do not compile it again.
struct SourceNode {
    name: Arc<str>,
    forwards_key_bytes: bool,
    /// Records that were decoded before processing, at most one per topic.
    predecoded: RefCell<Vec<PredecodedRecord>>,
}

pub(super) struct DecodedRecord<K, V> {
    key: Option<K>,
    value: Option<V>,
}

impl<K, V> DecodedRecord<K, V> {
    pub(super) const EMPTY: Self = Self { key: None, value: None };

    #[inline]
    pub(super) fn read(
        &mut self,
        cx: &TaskContext,
        (node, key, value): (&Arc<str>, &dyn Serde<K>, &dyn Serde<V>),
        raw: &RawRecord<'_>,
        headers: &Headers,
    ) -> ProcessResult {
        let topic = raw.topic.unwrap_or_default();
        cx.call(node, || {
            if let Err(error) = read_at(key, raw.key, &SerdeContext::key(topic, headers), &mut self.key) {
                return Err(unreadable(node, "key", error));
            }
            let context = SerdeContext::value(topic, headers);
            read_at(value, raw.value, &context, &mut self.value).map_err(|e| unreadable(node, "value", e))
        })?
    }

    #[inline]
    pub(super) fn parts(&self, node: &Arc<str>) -> Result<(&K, &V), Box<ProcessError>> {
        (self.key.as_ref().zip(self.value.as_ref())).ok_or_else(|| nothing_decoded(node))
    }
}

#[cold]
fn unreadable(node: &Arc<str>, what: &str, error: SerdeError) -> Box<ProcessError> {
    let mut error = ProcessError::caused(ProcessErrorKind::Deserialization, node, error);
    error.message = format!("{what}: {}", error.message);
    error
}

#[cold]
fn nothing_decoded(node: &Arc<str>) -> Box<ProcessError> {
    ProcessError::new(ProcessErrorKind::Deserialization, node, "the serde returned no value")
}

/// A record that was decoded for a custom extractor, kept so that processing need not decode it again.
struct PredecodedRecord {
    topic: String,
    id: RecordId,
    /// A `DecodedRecord`.
    pair: Option<Box<dyn Any>>,
}

/// Identifies a fetched record. A recreated topic repeats offsets, so the offset is not enough. `key` and `value`
/// therefore hold the memory address and the length of the record's bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RecordId {
    offset: i64,
    timestamp: i64,
    key: Option<(usize, usize)>,
    value: Option<(usize, usize)>,
}
impl RecordId {
    fn of(raw: &RawRecord<'_>) -> Self {
        let address_and_length = |bytes: &[u8]| (bytes.as_ptr().addr(), bytes.len());
        Self {
            offset: raw.offset,
            timestamp: raw.timestamp,
            key: raw.key.map(address_and_length),
            value: raw.value.map(address_and_length),
        }
    }
}

impl SourceNode {
    /// Keeps a decoded record until it is processed. One record is kept per topic, because the task extracts the
    /// timestamp of each topic's next record before it chooses which record to process.
    fn keep_predecoded(&self, raw: &RawRecord<'_>, pair: Box<dyn Any>) {
        let (topic, id, pair) = (raw.topic.unwrap_or_default(), RecordId::of(raw), Some(pair));
        let mut predecoded = self.predecoded.borrow_mut();
        match predecoded.iter_mut().find(|record| record.topic == topic) {
            Some(record) => (record.id, record.pair) = (id, pair),
            None => predecoded.push(PredecodedRecord {
                topic: topic.to_owned(),
                id,
                pair,
            }),
        }
    }
    fn find_predecoded(&self, raw: &RawRecord<'_>) -> Option<Box<dyn Any>> {
        let mut predecoded = self.predecoded.borrow_mut();
        let topic = raw.topic.unwrap_or_default();
        let predecoded = predecoded.iter_mut().find(|record| record.topic == topic)?;
        predecoded.pair.take().filter(|_| predecoded.id == RecordId::of(raw))
    }

    /// Drops a record with a negative time. In an exact topology, the handler decides if a function has returned it.
    #[cold]
    fn invalid_timestamp(
        &self,
        cx: &TaskContext,
        raw: &RawRecord<'_>,
        headers: &Headers,
        is_custom: bool,
    ) -> ProcessResult {
        if is_custom && cx.exact_rules.is_exact && cx.restore_time_limit.get().is_none() {
            let message = "the event time is negative; correct the producer or the extractor, or add \
                           `.on_error(LogAndContinue)` to the Consumed of the topic";
            let error = ProcessError::new(ProcessErrorKind::InvalidTimestamp, &self.name, message);
            return cx.deserialization_failed(error, raw, headers);
        }
        tracing::warn!(
            topic = cx.topic().as_deref(),
            partition = cx.partition(),
            offset = raw.offset,
            "record without a valid timestamp dropped"
        );
        cx.drop_record(&self.name, DropReason::InvalidTimestamp);
        Ok(())
    }

    #[cold]
    fn negative_timestamp(&self, raw: &RawRecord<'_>, detail: &str) -> Box<ProcessError> {
        let message = format!("offset {} has the timestamp {}{detail}", raw.offset, raw.timestamp);
        ProcessError::new(ProcessErrorKind::InvalidTimestamp, &self.name, message)
    }
}

fn headers_of(raw: &RawRecord<'_>) -> Headers {
    let headers = Headers::new();
    raw.headers.read_into(&headers);
    headers
}

fn reencoded_key<K>(cx: &TaskContext, node: &Arc<str>, serde: &dyn Serde<K>, raw: &RawRecord<'_>) -> Option<Vec<u8>> {
    if serde.has_unique_encoding() {
        return None;
    }
    let (headers, mut key, mut bytes) = (headers_of(raw), None, Vec::new());
    let context = SerdeContext::key(raw.topic.unwrap_or_default(), &headers);
    let reencode = || {
        read_at(serde, raw.key, &context, &mut key).ok()?;
        write_key(serde, key.as_ref()?, &mut bytes).ok()
    };
    cx.call(node, reencode).ok()??.then_some(bytes)
}

type Decoded<K, V> = Result<Box<DecodedRecord<K, V>>, Box<ProcessError>>;

impl<K: 'static, V: 'static> Source<K, V> {
    /// Decodes a record, reusing the previous one's allocations if they are free.
    fn decode(&self, cx: &TaskContext, raw: &RawRecord<'_>, headers: &Headers) -> Decoded<K, V> {
        let mut pair = match self.spare_record.take() {
            Some(pair) => pair,
            None => Box::new(DecodedRecord::EMPTY),
        };
        pair.read(cx, (&self.node.name, &*self.key, &*self.value), raw, headers)?;
        Ok(pair)
    }

    #[inline]
    fn take_predecoded(&self, raw: &RawRecord<'_>) -> Option<Box<DecodedRecord<K, V>>> {
        if self.node.predecoded.borrow().is_empty() {
            return None;
        }
        self.node.find_predecoded(raw)?.downcast().ok()
    }
}

impl<K: 'static, V: 'static> SourcePort for Source<K, V> {
    fn extract_timestamp(
        &self,
        cx: &TaskContext,
        raw: &RawRecord<'_>,
        partition_time: i64,
    ) -> Result<i64, Box<ProcessError>> {
        match &self.extractor {
            TimestampExtractor::Record if raw.timestamp < 0 => {
                // As in Kafka Streams, a deserialization error takes precedence. `process` passes it to the handler.
                if self.decode(cx, raw, &headers_of(raw)).is_err() {
                    return Ok(-1);
                }
                Err(self.node.negative_timestamp(raw, ""))
            }
            TimestampExtractor::PartitionTime if raw.timestamp < 0 => {
                if partition_time >= 0 {
                    return Ok(partition_time);
                }
                Err(self
                    .node
                    .negative_timestamp(raw, ", and there is no earlier valid timestamp"))
            }
            TimestampExtractor::Record | TimestampExtractor::LogAndSkip | TimestampExtractor::PartitionTime => {
                Ok(raw.timestamp)
            }
            TimestampExtractor::WallClock => Ok(cx.wall_clock_ms()),
            TimestampExtractor::Custom(f) => {
                let Ok(pair) = self.decode(cx, raw, &headers_of(raw)) else {
                    return Ok(-1);
                };
                let (Some(key), Some(value)) = (&pair.key, &pair.value) else {
                    return Ok(-1);
                };
                let input = ExtractInput {
                    key,
                    value,
                    timestamp: raw.timestamp,
                    partition_time,
                };
                let extracted = cx.call(&self.node.name, || f(input));
                self.node.keep_predecoded(raw, pair);
                extracted
            }
        }
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.node.forwards_key_bytes && self.children.expect(next)
    }

    fn reencoded_key(&self, cx: &TaskContext, raw: &RawRecord<'_>) -> Option<Vec<u8>> {
        reencoded_key(cx, &self.node.name, &*self.key, raw)
    }

    fn can_read(&self, cx: &TaskContext, raw: &RawRecord<'_>) -> bool {
        let pair = match self.node.find_predecoded(raw) {
            Some(pair) => pair,
            None => match self.decode(cx, raw, &headers_of(raw)) {
                Ok(pair) => pair,
                Err(_) => return false,
            },
        };
        self.node.keep_predecoded(raw, pair);
        true
    }

    fn process(&self, cx: &TaskContext, raw: &RawRecord<'_>, timestamp: i64, headers: &Headers) -> ProcessResult {
        let pair = match self.take_predecoded(raw) {
            Some(pair) => pair,
            None => match self.decode(cx, raw, headers) {
                Ok(pair) => pair,
                Err(error) => return cx.deserialization_failed(error, raw, headers),
            },
        };
        let (Some(key), Some(value)) = (&pair.key, &pair.value) else {
            return cx.deserialization_failed(nothing_decoded(&self.node.name), raw, headers);
        };
        if timestamp < 0 {
            let is_custom = matches!(self.extractor, TimestampExtractor::Custom(_));
            return self.node.invalid_timestamp(cx, raw, headers, is_custom);
        }
        if timestamp - crate::engine::warnings::MIN_JUMP_MS > cx.stream_time() {
            cx.note_jump(&self.node.name, timestamp, raw.timestamp);
        }
        cx.advance_stream_time(timestamp);
        let record = Record {
            key,
            value,
            timestamp,
            headers,
            key_bytes: if self.node.forwards_key_bytes { raw.key } else { None },
            is_copy: false,
        };
        let result = self.children.forward(cx, record);
        self.spare_record.set(Some(pair));
        result
    }

    fn forward_again(&self, cx: &TaskContext, raw: &RawRecord<'_>, headers: &Headers) -> ProcessResult {
        let pair = self.decode(cx, raw, headers)?;
        let (key, value) = pair.parts(&self.node.name)?;
        self.children
            .forward(cx, Record::new(key, value, raw.timestamp, headers))
    }
}

pub(crate) fn source_factory<K: 'static, V: 'static>(
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    extractor: TimestampExtractor<K, V>,
) -> Arc<dyn SourceFactory> {
    new_source(key, value, extractor, true)
}

/// Returns the factory of a source that does not pass on key bytes, because its readers may use other key serdes.
pub(crate) fn source_factory_without_key_bytes<K: 'static, V: 'static>(
    key: SharedSerde<K>,
    value: SharedSerde<V>,
) -> Arc<dyn SourceFactory> {
    new_source(key, value, TimestampExtractor::Record, false)
}

fn new_source<K: 'static, V: 'static>(
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    extractor: TimestampExtractor<K, V>,
    forwards_key_bytes: bool,
) -> Arc<dyn SourceFactory> {
    Arc::new(move |scope: &mut NodeScope<'_>| {
        let source: Rc<dyn SourcePort> = Rc::new(Source {
            node: SourceNode {
                name: scope.name().clone(),
                forwards_key_bytes: forwards_key_bytes && scope.context().passes_key_bytes(&key),
                predecoded: RefCell::default(),
            },
            key: key.clone(),
            value: value.clone(),
            extractor: extractor.clone(),
            children: scope.source_children()?,
            spare_record: Cell::default(),
        });
        Ok(source)
    })
}
