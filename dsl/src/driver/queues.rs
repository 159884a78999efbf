//! The queues of the source topics. Non-empty queues are kept in a heap ordered by head timestamp.
use std::collections::VecDeque;
use std::rc::Rc;

use millstream_state::Headers;

use crate::engine::{RawHeaders, RawRecord, SourceIndex, Stamp, TaskGraph, copy_into};
use crate::topology::java_hash::java_partition_order;

/// A record as it is piped, borrowed from the caller.
#[derive(Clone, Copy)]
pub(super) struct PipedRecord<'a> {
    /// The topic, if the source subscribes by pattern.
    pub(super) topic: Option<&'a Rc<str>>,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) timestamp: i64,
    pub(super) headers: &'a Headers,
}

impl<'a> PipedRecord<'a> {
    pub(super) fn from_queued(record: &'a QueuedRecord) -> Self {
        Self {
            topic: record.topic.as_ref(),
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            timestamp: record.timestamp,
            headers: &record.headers,
        }
    }

    /// Passes the record to `f` as the consumer would deliver it at this offset.
    #[inline(always)]
    pub(super) fn with_raw<T>(&self, offset: i64, f: impl FnOnce(RawRecord<'_>) -> T) -> T {
        f(RawRecord {
            topic: self.topic.map(|topic| &**topic),
            key: self.key,
            value: self.value,
            timestamp: self.timestamp,
            offset,
            headers: if self.headers.is_empty() {
                RawHeaders::None
            } else {
                RawHeaders::Lazy(self.headers)
            },
        })
    }
}

/// A record that waits in a queue, with its bytes.
#[derive(Debug, Default)]
pub(super) struct QueuedRecord {
    /// The topic, if the source subscribes by pattern.
    pub(super) topic: Option<Rc<str>>,
    pub(super) key: Option<Vec<u8>>,
    pub(super) value: Option<Vec<u8>>,
    /// The timestamp as piped or produced. The extractor runs when the record becomes the head.
    pub(super) timestamp: i64,
    pub(super) offset: i64,
    pub(super) headers: Headers,
    /// In an ordered topology, if the topology itself wrote this record: the position of its cause in the time order.
    pub(super) stamp: Stamp,
    /// The lane that wrote such a record.
    pub(super) lane: usize,
}

impl QueuedRecord {
    /// Copies `record` into this one, reusing its allocations.
    pub(super) fn set(&mut self, record: &PipedRecord<'_>) {
        self.topic = record.topic.cloned();
        copy_into(&mut self.key, record.key);
        copy_into(&mut self.value, record.value);
        (self.timestamp, self.offset, self.headers) = (record.timestamp, 0, record.headers.clone());
    }
}

/// The queue of one source topic.
#[derive(Debug)]
pub(super) struct SourceQueue {
    pub(super) next_offset: i64,
    /// The highest timestamp dequeued, or -1.
    pub(super) partition_time: i64,
    /// The time at which the driver stops waiting for records while this queue is empty.
    pub(super) idle_deadline_ms: Option<i64>,
    /// The head record and its extracted timestamp.
    pub(super) head: Option<(QueuedRecord, i64)>,
    pub(super) waiting: VecDeque<QueuedRecord>,
}

impl Default for SourceQueue {
    fn default() -> Self {
        Self {
            next_offset: 0,
            partition_time: -1,
            idle_deadline_ms: None,
            head: None,
            waiting: VecDeque::new(),
        }
    }
}

impl SourceQueue {
    pub(super) fn take_offset(&mut self) -> i64 {
        let offset = self.next_offset;
        self.next_offset += 1;
        offset
    }
}

/// Returns the order in which the driver waits for empty topics. Kafka Streams keeps a task's queues in a Java
/// `HashMap`, and this function reproduces the iteration order of that map.
pub(super) fn wait_order_of(graph: &TaskGraph, application_id: &str) -> Vec<SourceIndex> {
    let (sources, topics): (Vec<_>, Vec<_>) = (0..)
        .map(SourceIndex)
        .zip(graph.sources())
        .filter(|(source, _)| !graph.is_global(*source))
        .map(|(source, topic)| (source, topic.full_name(application_id)))
        .unzip();
    let order = java_partition_order(&topics);
    order.into_iter().map(|i| sources[i]).collect()
}
