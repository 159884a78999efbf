//! Writes the three topics of `join_many`.
//!
//! A missing part would block all later records of its sender. These sinks therefore replace a part that a handler
//! skips, where an ordinary sink would drop it.
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
};

use millstream_state::Headers;

use super::{
    Failure,
    format::{Part, PartId, Sender, WaitingRecord},
};
use crate::{
    engine::{
        CollectorError, HandlerState, NodeScope, OutgoingRecord, ProcessError, ProcessErrorKind, ProcessResult,
        Receiver, Record, SinkTopic, TaskContext, murmur2, partition_of_hash,
    },
    serde::{NormalizedKeys, SerdeContext, SharedSerde, write_at, write_key},
    table::faults,
};

pub(super) struct Topic {
    node: Arc<str>,
    name: Arc<str>,
    sink: SinkTopic<'static>,
}

/// A partition, and the key of the Kafka record.
type Address = (i32, Option<Vec<u8>>);

impl Topic {
    pub(super) fn of(scope: &NodeScope<'_>) -> Result<Self, Failure> {
        let node = scope.name().clone();
        match (scope.sink_topic.clone(), scope.sink().map(SinkTopic::Static)) {
            (Some(name), Some(sink)) => Ok(Self { node, name, sink }),
            _ => Err(ProcessError::new(
                ProcessErrorKind::Other,
                &node,
                "the sink has no topic",
            )),
        }
    }

    /// Only the rejection of a single record is left for a handler.
    fn error(&self, error: CollectorError) -> Failure {
        let (error, is_rejection) = error.into_parts();
        let mut error = ProcessError::caused(ProcessErrorKind::Production, &self.node, error);
        error.message = format!("record for topic {}: {}", self.name, error.message);
        if !is_rejection {
            error.handler_state = HandlerState::Handled;
        }
        error
    }

    fn partitions(&self, cx: &TaskContext) -> Result<i32, Failure> {
        cx.collector().partition_count(self.sink).map_err(|e| self.error(e))
    }

    /// Places a key as a repartition topic does. The null keys of a task stay together.
    fn address<K>(&self, cx: &TaskContext, serde: &SharedSerde<K>, key: &K) -> Result<Address, Failure> {
        let (count, headers, mut bytes) = (self.partitions(cx)?, Headers::new(), Vec::new());
        let context = SerdeContext::key(&self.name, &headers);
        let has_key = cx.call(&self.node, || write_at(&**serde, key, &context, &mut bytes))?;
        if !has_key.map_err(|e| faults::write("key", &self.node, e))? {
            return Ok((cx.task_partition() % count.max(1), None));
        }
        let hash = murmur2(serde.partition_bytes(&bytes).unwrap_or(&bytes));
        Ok((partition_of_hash(hash, count), Some(bytes)))
    }

    fn send(&self, cx: &TaskContext, (partition, key): Address, value: &[u8], timestamp: i64) -> ProcessResult {
        let sent = cx.collector().send(OutgoingRecord {
            topic: self.sink,
            partition: Some(partition),
            partition_key: None,
            key: key.as_deref(),
            value: Some(value),
            timestamp,
            progress: cx.progress(),
            headers: cx.no_headers(),
        });
        sent.map(|()| cx.effects.record_effect()).map_err(|e| self.error(e))
    }
}

fn handle<K, V>(cx: &TaskContext, error: Failure, record: &Record<'_, K, V>) -> ProcessResult {
    match error.handler_state {
        HandlerState::Unhandled => cx.production_failed(error, record.timestamp, record.headers),
        _ => Err(error),
    }
}

/// What [`RecordSink`] and then [`KeySink`] receive for each record.
pub(super) struct Request<KT> {
    keys: Vec<KT>,
    record: Vec<u8>,
    /// Set once the record has been sent.
    id: Cell<Option<PartId>>,
}

impl<KT> Request<KT> {
    pub(super) fn new<K, V>(
        node: &Arc<str>,
        record: &Record<'_, K, V>,
        (key, value): (&SharedSerde<K>, &SharedSerde<V>),
        keys: Vec<KT>,
    ) -> Result<Self, Failure> {
        let record = WaitingRecord::write(record, key, value).map_err(|e| faults::write("record", node, e))?;
        let id = Cell::new(None);
        Ok(Self { keys, record, id })
    }
}

pub(super) struct RecordSink<K> {
    pub(super) topic: Topic,
    pub(super) key: SharedSerde<K>,
    /// By lane and target. An ordered topic keeps the order only within a lane.
    pub(super) last_ids: RefCell<BTreeMap<(usize, i32), PartId>>,
}

impl<K> RecordSink<K> {
    fn send<KT>(&self, cx: &TaskContext, record: &Record<'_, K, Request<KT>>) -> ProcessResult {
        let (request, address) = (record.value, self.topic.address(cx, &self.key, record.key)?);
        let ((stamp, lane), target) = (cx.collector().stamp(false), address.0);
        let mut last_ids = self.last_ids.borrow_mut();
        let last = last_ids.entry((lane, target)).or_insert_with(|| PartId {
            sender: Sender {
                partition: cx.task_partition() as u16,
                lane: lane as u16,
                started_ms: cx.wall_clock_ms().unsigned_abs(),
                nonce: murmur2(&[&stamp.to_bytes()[..], &cx.offset().to_be_bytes(), &request.record].concat()),
            },
            target,
            sequence: 0,
            position: 0,
        });
        let id = PartId {
            sequence: last.sequence + 1,
            ..*last
        };
        let head = Part::Head(request.keys.len() as u64, &request.record).with_id(id);
        self.topic.send(cx, address, &head, record.timestamp)?;
        *last = id;
        request.id.set(Some(id));
        Ok(())
    }
}

impl<K, KT> Receiver<K, Request<KT>> for RecordSink<K> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, Request<KT>>) -> ProcessResult {
        self.send(cx, &record).or_else(|error| handle(cx, error, &record))
    }
}

pub(super) struct KeySink<KT> {
    pub(super) topic: Topic,
    pub(super) key: SharedSerde<KT>,
}

impl<KT> KeySink<KT> {
    fn send_barrier(&self, cx: &TaskContext, id: PartId, timestamp: i64) -> ProcessResult {
        let last = self.topic.partitions(cx)? - 1;
        (0..=last).zip(0..).try_for_each(|(partition, position)| {
            let part = match position {
                0 => Part::Head(last.unsigned_abs().into(), &[]),
                _ => Part::Absent,
            };
            self.topic
                .send(cx, (partition, None), &part.with_id(id.at(position)), timestamp)
        })
    }

    fn send_key(&self, cx: &TaskContext, id: PartId, key: &KT, timestamp: i64) -> ProcessResult {
        let (node, mut bytes) = (&self.topic.node, Vec::new());
        let _keys = NormalizedKeys::when(cx.exact_rules.is_exact);
        let has_key = cx.call(node, || write_key(&*self.key, key, &mut bytes))?;
        let part = match has_key.map_err(|e| faults::write("key", node, e))? {
            true => Part::Key(&bytes),
            false => Part::Absent,
        };
        let address = self.topic.address(cx, &self.key, key)?;
        self.topic.send(cx, address, &part.with_id(id), timestamp)
    }
}

impl<K, KT> Receiver<K, Request<KT>> for KeySink<KT> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, Request<KT>>) -> ProcessResult {
        let Some(id) = record.value.id.get() else { return Ok(()) };
        if id.sequence == 1 {
            self.send_barrier(cx, PartId { sequence: 0, ..id }, record.timestamp)?;
        }
        for (key, id) in record.value.keys.iter().zip((1..).map(|position| id.at(position))) {
            if let Err(error) = self.send_key(cx, id, key, record.timestamp) {
                handle(cx, error, &record)?;
                self.topic
                    .send(cx, (0, None), &Part::Skipped.with_id(id), record.timestamp)?;
            }
        }
        Ok(())
    }
}

pub(super) struct RowSink(pub(super) Topic);

impl Receiver<PartId, Vec<u8>> for RowSink {
    fn receive(&self, cx: &TaskContext, record: Record<'_, PartId, Vec<u8>>) -> ProcessResult {
        let send = |value: &[u8]| self.0.send(cx, (record.key.target, None), value, record.timestamp);
        send(record.value).or_else(|error| {
            handle(cx, error, &record)?;
            send(&Part::Skipped.with_id(*record.key))
        })
    }
}
