//! One partition a task reads: what has been fetched, what has been processed, and its time.

use std::{collections::VecDeque, time::Duration};

use super::{CommittedMetadata, Origin, SourceLog, order::InputOrder};
use crate::{
    cluster::{RecordBatch, TopicPartition},
    dsl::engine::{OffsetReset, RawRecord, SourceIndex, TaskGraph, Upcoming},
};

struct Batch {
    records: Box<dyn RecordBatch>,
    next: usize,
    /// The first record that the operators have not been told of.
    expected: usize,
}

/// So many records are told of at once: enough to wait for the memory of many rows together, and few enough for the processor's nearest
/// cache.
const EXPECTED: usize = 16;

/// The brokers know no such partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Absence {
    pub since: Duration,
    /// When to ask for it again; None: it has been asked for, and there is no answer yet.
    pub ask_at: Option<Duration>,
}

/// How far a partition has been processed, for whoever asks.
pub struct InputProgress<'a> {
    pub partition: &'a TopicPartition,
    /// Records since the task was opened.
    pub processed: u64,
    /// Offset of the next record.
    pub position: Option<i64>,
    pub committed: Option<i64>,
    /// Time of the next record, if it has arrived.
    pub next_ms: Option<i64>,
    /// Highest time that was processed.
    pub newest_ms: Option<i64>,
}

/// A partition of a source topic.
pub(super) struct Input {
    pub(super) partition: TopicPartition,
    pub(super) source: SourceIndex,
    /// The source reads topics by a pattern: records say which one they are of.
    pub(super) by_pattern: bool,
    pub(super) reset: OffsetReset,
    /// Where a reset by duration leads to.
    pub(super) since: Option<i64>,
    batches: VecDeque<Batch>,
    buffered: usize,
    /// Records that have arrived, without those that were forgotten.
    pub(super) arrived: u64,
    /// Timestamp of the head record, once it has been looked at.
    pub(super) head_timestamp: Option<i64>,
    /// Highest timestamp processed, -1 if none.
    pub(super) partition_time: i64,
    /// Next offset to process; None: not known before the first record.
    pub(super) position: Option<i64>,
    /// How far it was processed when that offset turned out to be gone.
    came_to: Option<i64>,
    pub(super) committed: Option<(i64, String)>,
    pub(super) log: SourceLog,
    pub(super) pacing: super::interleave::Pacing,
    pub(super) order: InputOrder,
    /// The offset is to be committed even if it has not moved.
    pub(super) recommit: bool,
    /// What a commit under way says, to become `committed`.
    pub(super) attempted: Option<(i64, String)>,
    /// The consumer has seen the end, and nothing has come since.
    pub(super) end: Option<i64>,
    /// Until when an empty partition without lag is waited for.
    pub(super) idle_until: Option<Duration>,
    pub(super) absence: Option<Absence>,
    /// Somebody makes use of knowing the next records.
    looks_ahead: bool,
}

impl Input {
    pub(super) fn new(
        partition: TopicPartition,
        source: SourceIndex,
        committed: Option<(i64, String)>,
        (reset, since): (OffsetReset, Option<i64>),
    ) -> Self {
        let metadata = committed
            .as_ref()
            .map(|(_, m)| CommittedMetadata::decode(m))
            .unwrap_or_default();
        Self {
            partition,
            source,
            by_pattern: false,
            reset,
            since,
            batches: VecDeque::new(),
            buffered: 0,
            arrived: 0,
            head_timestamp: None,
            partition_time: metadata.partition_time,
            position: committed.as_ref().map(|(offset, _)| *offset),
            came_to: None,
            committed,
            log: SourceLog::default(),
            pacing: super::interleave::Pacing::default(),
            order: InputOrder::Unordered,
            recommit: false,
            attempted: None,
            end: None,
            idle_until: None,
            absence: None,
            looks_ahead: true,
        }
    }

    pub(super) fn buffered(&self) -> usize {
        self.buffered
    }

    /// Derived, so that nothing is counted for a record.
    pub(super) fn processed(&self) -> u64 {
        self.arrived.saturating_sub(self.buffered as u64)
    }

    pub(super) fn progress(&self) -> InputProgress<'_> {
        let head = self.head();
        let time = |ms: &i64| *ms >= 0;
        InputProgress {
            partition: &self.partition,
            processed: self.processed(),
            position: self.position.or(head.as_ref().map(|record| record.offset)),
            committed: self.committed.as_ref().map(|(offset, _)| *offset),
            next_ms: self
                .head_timestamp
                .or(head.map(|record| record.timestamp))
                .or(self.order.next_time())
                .filter(time),
            newest_ms: Some(self.partition_time).filter(time),
        }
    }

    /// Whether the broker is known to have no more than what is buffered here.
    pub(super) fn lag_is_zero(&self) -> bool {
        self.end.is_some()
    }

    pub(super) fn add(&mut self, records: Box<dyn RecordBatch>) {
        self.absence = None;
        self.log.origin = Origin::Processing;
        let count = records.len();
        if count > 0 {
            self.end = None;
            self.buffered += count;
            self.arrived += count as u64;
            self.batches.push_back(Batch {
                records,
                next: 0,
                expected: 0,
            });
        }
    }

    pub(super) fn reached_end(&mut self, position: i64) {
        self.absence = None;
        self.log.origin = Origin::Processing;
        self.end = Some(position);
        self.settle_at_end();
    }

    /// Behind the last record there may be control records; at rest the position is the end.
    fn settle_at_end(&mut self) {
        if let (0, Some(end)) = (self.buffered, self.end) {
            self.position = Some(self.position.map_or(end, |p| p.max(end)));
        }
    }

    pub(super) fn head(&self) -> Option<RawRecord<'_>> {
        let mut record = self.batches.front().map(|b| b.records.get(b.next))?;
        if self.by_pattern {
            record.topic = Some(&self.partition.topic);
        }
        Some(record)
    }

    /// Where the head is, for whoever processes it.
    #[inline]
    pub(super) fn next(&self) -> Option<(&dyn RecordBatch, usize)> {
        self.batches.front().map(|batch| (&*batch.records, batch.next))
    }

    /// Tells of the next records before the first of them is processed.
    #[inline]
    pub(super) fn look_ahead(&mut self, graph: &TaskGraph) {
        if self.looks_ahead
            && let Some(batch) = self.batches.front_mut()
            && batch.next >= batch.expected
        {
            let left = batch.records.len() - batch.next;
            let mut next = [Upcoming::default(); EXPECTED];
            for (n, upcoming) in next.iter_mut().enumerate().take(left) {
                let record = batch.records.get(batch.next + n);
                *upcoming = Upcoming {
                    key: record.key.unwrap_or_default(),
                    timestamp: record.timestamp,
                };
            }
            self.looks_ahead = graph.expect(self.source, next.get(..left).unwrap_or(&next));
            batch.expected = batch.next + EXPECTED;
        }
    }

    /// The head has been processed.
    pub(super) fn advance(&mut self, offset: i64, timestamp: i64) {
        self.position = Some(offset + 1);
        self.partition_time = self.partition_time.max(timestamp);
        self.head_timestamp = None;
        self.buffered = self.buffered.saturating_sub(1);
        if let Some(batch) = self.batches.front_mut() {
            batch.next += 1;
            if batch.next >= batch.records.len() {
                self.batches.pop_front();
                self.settle_at_end();
            }
        }
    }

    /// What a commit has to say of this partition. Also when it is not known where to read on: without an offset a transaction would be
    /// committed in the name of a member that the group has long replaced.
    pub(super) fn processed_to(&self) -> Option<i64> {
        self.position.or(self.came_to)
    }

    /// Returns whether the offset has moved, or is due again. Brokers reject offsets of a topic that does not exist.
    pub(super) fn needs_commit(&self) -> bool {
        let has_moved = self.position != self.committed.as_ref().map(|(offset, _)| *offset);
        self.position.is_some() && (has_moved || (self.recommit && self.absence.is_none() && !self.awaits_id()))
    }

    /// Returns whether the offset came without a topic ID and the first fetch is still to supply it. Committing the offset again
    /// before that could attach it to a topic that was recreated meanwhile.
    pub(super) fn awaits_id(&self) -> bool {
        self.log.id.is_none() && self.log.opened_id.is_some() && self.arrived == 0 && self.end.is_none()
    }

    /// There is no record at the position any more, and no other one is known. Gives whether there was one.
    pub(super) fn forget_position(&mut self) -> bool {
        self.clear_buffer();
        let position = self.position.take();
        self.came_to = position.or(self.came_to);
        position.is_some()
    }

    /// Forgets what was fetched: the partition is read again from somewhere else.
    pub(super) fn clear_buffer(&mut self) {
        self.arrived = self.processed();
        self.order.rewind(self.position);
        self.batches.clear();
        self.buffered = 0;
        self.head_timestamp = None;
        self.end = None;
    }
}
