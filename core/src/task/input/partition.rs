//! The buffer, position and partition time of one input partition.

use std::{collections::VecDeque, time::Duration};

use super::{Origin, SourceLog, order::InputOrder};
use crate::{
    cluster::{TopicPartition, internal::RecordBatch},
    dsl::{
        engine::{OffsetReset, RawRecord, TopicRef},
        internal::{SourceIndex, TaskGraph, Upcoming},
    },
    task::format::{
        TableMarker,
        metadata::{OffsetMetadata, StoredMetadata},
    },
};

struct Batch {
    records: Box<dyn RecordBatch>,
    next: usize,
    /// The first record that has not been announced to the operators for prefetching.
    prefetched_to: usize,
}

/// The number of records whose keys are passed to the operators at a time, so that they can prefetch the store rows.
/// It is large enough to overlap the memory loads of many rows, and small enough for the rows to fit the L1 cache.
const PREFETCH_RECORDS: usize = 16;

/// The retry state of a partition that is unknown to the brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Absence {
    pub since: Duration,
    /// When to retry, or `None` while a retry is in flight.
    pub next_request_at: Option<Duration>,
}

/// The processing progress of one input partition.
pub struct InputProgress<'a> {
    pub partition: &'a TopicPartition,
    /// The number of records processed since the task was opened.
    pub processed: u64,
    /// The offset of the next record.
    pub position: Option<i64>,
    pub committed: Option<i64>,
    /// The timestamp of the next record, if it has been fetched.
    pub next_ms: Option<i64>,
    /// The highest timestamp processed.
    pub newest_ms: Option<i64>,
}

/// The state of one input while its thread interleaves tasks by timestamp (`interleave.rs`).
#[derive(Default)]
pub(super) struct Pacing {
    /// Records with later timestamps have to wait. `None` if the task is not interleaved.
    pub(super) until: Option<i64>,
    /// When the buffer became empty, if more records are expected.
    pub(super) empty_since: Option<Duration>,
    /// Whether interleaving waits for this input's next fetch.
    pub(super) is_awaited: bool,
    /// When the input last had neither buffered records nor lag.
    pub(super) drained_at: Option<Duration>,
    /// The number of processed records at the last check.
    pub(super) processed: u64,
}

/// Where the records of an input come from. In a warm start, the *cut-over* is the event time at which the history ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Feed {
    /// A topic without a history.
    Topic,
    /// A history partition, which has the old records that precede another input.
    History,
    /// A topic that is not fetched until its history has been processed.
    AwaitsHistory { cut_over: i64 },
    /// A topic whose history has been processed.
    AfterHistory { cut_over: i64 },
}

impl Feed {
    pub(super) fn is_waiting(self) -> bool {
        matches!(self, Self::AwaitsHistory { .. })
    }

    /// Returns whether the records are the current ones of the source.
    pub(super) fn is_live(self) -> bool {
        matches!(self, Self::Topic | Self::AfterHistory { .. })
    }

    pub(super) fn cut_over(self) -> Option<i64> {
        match self {
            Self::Topic | Self::History => None,
            Self::AwaitsHistory { cut_over } | Self::AfterHistory { cut_over } => Some(cut_over),
        }
    }
}

/// A partition of a source topic.
pub(crate) struct Input {
    pub(super) partition: TopicPartition,
    pub(super) source: SourceIndex,
    /// Whether the source subscribes by pattern, in which case records carry their topic name.
    pub(super) by_pattern: bool,
    pub(super) reset: OffsetReset,
    /// The offset at which a reset by duration starts, if there is one.
    pub(super) reset_offset: Option<i64>,
    batches: VecDeque<Batch>,
    buffered: usize,
    /// The number of records fetched, excluding discarded ones.
    pub(super) fetched_count: u64,
    /// The timestamp of the head record, once extracted.
    pub(super) head_timestamp: Option<i64>,
    /// The highest timestamp processed, or -1.
    pub(super) partition_time: i64,
    /// The next offset to process, or `None` if it is unknown until the first record arrives.
    pub(super) position: Option<i64>,
    /// The last position before it was found to be out of range.
    pub(super) last_valid_position: Option<i64>,
    pub(super) committed: Option<(i64, StoredMetadata)>,
    /// Offset metadata entries that belong to no operator of this version.
    pub(super) unknown_entries: Vec<(String, i64)>,
    pub(super) table: Option<TableMarker>,
    pub(super) log: SourceLog,
    pub(super) pacing: Pacing,
    pub(super) order: InputOrder,
    /// Present for a source partition of an application with a journal.
    pub(super) journal: Option<Box<super::order::version::Journal>>,
    pub(super) feed: Feed,
    /// Whether to commit the offset even if it has not moved.
    pub(super) recommit: bool,
    /// The offset and metadata of the commit in flight. They become `committed` on success.
    pub(super) attempted: Option<(i64, StoredMetadata)>,
    /// The end offset, if the consumer has reached it and no record has arrived since.
    pub(super) end: Option<i64>,
    /// The first offset that must not be processed until a key migration has finished.
    pub(super) limit: Option<i64>,
    /// The deadline for waiting on an empty partition without lag.
    pub(super) idle_until: Option<Duration>,
    pub(super) absence: Option<Absence>,
    /// Whether any operator prefetches for upcoming records.
    prefetches: bool,
}

impl Input {
    pub(super) fn new(
        partition: TopicPartition,
        source: SourceIndex,
        committed: Option<(i64, String)>,
        (reset, reset_offset): (OffsetReset, Option<i64>),
    ) -> Self {
        let metadata = OffsetMetadata::decode(committed.as_ref().map_or("", |(_, text)| text));
        Self {
            partition,
            source,
            by_pattern: false,
            reset,
            reset_offset,
            batches: VecDeque::new(),
            buffered: 0,
            fetched_count: 0,
            head_timestamp: None,
            partition_time: metadata.partition_time.unwrap_or(-1),
            position: committed.as_ref().map(|(offset, _)| *offset),
            last_valid_position: None,
            committed: committed.map(|(offset, text)| (offset, StoredMetadata::Fetched(text))),
            unknown_entries: Vec::new(),
            table: None,
            log: SourceLog::default(),
            pacing: Pacing::default(),
            order: InputOrder::Unordered,
            journal: None,
            feed: Feed::Topic,
            recommit: false,
            attempted: None,
            end: None,
            limit: None,
            idle_until: None,
            absence: None,
            prefetches: true,
        }
    }

    pub(crate) fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    pub(crate) fn source(&self) -> SourceIndex {
        self.source
    }

    /// Returns the topic or pattern that the topology declares for the input.
    pub(crate) fn topic<'a>(&self, graph: &'a TaskGraph) -> Option<&'a TopicRef> {
        graph.sources().get(self.source.0 as usize)
    }

    pub(crate) fn position(&self) -> Option<i64> {
        self.position
    }

    pub(crate) fn partition_time(&self) -> i64 {
        self.partition_time
    }

    /// Resets a partition time that is ahead of the wall clock.
    pub(crate) fn rewind_time(&mut self, wall_ms: i64, to: i64) {
        if self.partition_time > wall_ms {
            self.partition_time = to;
        }
    }

    pub(crate) fn buffered(&self) -> usize {
        self.buffered
    }

    /// Returns the number of processed records. It is derived to avoid a counter update per record.
    pub(crate) fn processed(&self) -> u64 {
        self.fetched_count.saturating_sub(self.buffered as u64)
    }

    pub(crate) fn progress(&self) -> InputProgress<'_> {
        let head = self.head();
        let is_valid_time = |ms: &i64| *ms >= 0;
        InputProgress {
            partition: &self.partition,
            processed: self.processed(),
            position: self.position.or(head.as_ref().map(|record| record.offset)),
            committed: self.committed_offset(),
            next_ms: self
                .head_timestamp
                .or(head.map(|record| record.timestamp))
                .or(self.order.next_time())
                .filter(is_valid_time),
            newest_ms: Some(self.partition_time).filter(is_valid_time),
        }
    }

    /// Returns whether the broker is known to have no records beyond the buffered ones.
    pub(crate) fn lag_is_zero(&self) -> bool {
        self.end.is_some()
    }

    pub(super) fn add(&mut self, records: Box<dyn RecordBatch>) {
        self.absence = None;
        self.log.origin = Origin::Processing;
        let count = records.len();
        if count > 0 {
            self.end = None;
            self.buffered += count;
            self.fetched_count += count as u64;
            self.batches.push_back(Batch {
                records,
                next: 0,
                prefetched_to: 0,
            });
        }
    }

    pub(super) fn reached_end(&mut self, position: i64) {
        self.absence = None;
        self.log.origin = Origin::Processing;
        self.end = Some(self.limit.map_or(position, |limit| limit.min(position)));
        self.skip_to_end_if_drained();
    }

    /// Moves the position of a drained input to the end offset, past any trailing control records.
    fn skip_to_end_if_drained(&mut self) {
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

    /// Returns the batch and index of the head record.
    #[inline]
    pub(super) fn next(&self) -> Option<(&dyn RecordBatch, usize)> {
        self.batches.front().map(|batch| (&*batch.records, batch.next))
    }

    /// Announces upcoming records to the operators, so that they can prefetch.
    #[inline]
    pub(super) fn prefetch(&mut self, graph: &TaskGraph) {
        if self.prefetches
            && let Some(batch) = self.batches.front_mut()
            && batch.next >= batch.prefetched_to
        {
            let remaining = batch.records.len() - batch.next;
            let mut next = [Upcoming::default(); PREFETCH_RECORDS];
            for (n, upcoming) in next.iter_mut().enumerate().take(remaining) {
                let record = batch.records.get(batch.next + n);
                *upcoming = Upcoming {
                    key: record.key.unwrap_or_default(),
                    timestamp: record.timestamp,
                };
            }
            self.prefetches = graph.expect(self.source, next.get(..remaining).unwrap_or(&next));
            batch.prefetched_to = batch.next + PREFETCH_RECORDS;
        }
    }

    /// Advances past the head record after it has been processed.
    pub(super) fn advance(&mut self, offset: i64, timestamp: i64) {
        self.position = Some(offset + 1);
        self.partition_time = self.partition_time.max(timestamp);
        self.head_timestamp = None;
        self.buffered = self.buffered.saturating_sub(1);
        if let Some(batch) = self.batches.front_mut() {
            batch.next += 1;
            if batch.next >= batch.records.len() {
                self.batches.pop_front();
                self.skip_to_end_if_drained();
            }
        }
    }

    /// Discards a position that is no longer in the log, so that the reset policy applies.
    pub(crate) fn forget_position(&mut self) {
        self.clear_buffer();
        self.order.forget_offsets(&self.partition);
        let position = self.position.take();
        self.last_valid_position = position.or(self.last_valid_position);
        if position.is_none() && matches!(self.reset, OffsetReset::ByDuration(_)) {
            // The start offset of the `ByDuration` reset was deleted too, so all remaining records are recent enough.
            self.reset = OffsetReset::Earliest;
        }
    }

    /// Treats all buffered records as processed.
    pub(crate) fn skip_buffered(&mut self) {
        while let Some(offset) = self.head().map(|record| record.offset) {
            self.advance(offset, self.partition_time);
        }
    }

    /// Discards the fetched records before the partition is read from another position.
    pub(crate) fn clear_buffer(&mut self) {
        self.fetched_count = self.processed();
        self.order.rewind(self.position);
        self.batches.clear();
        self.journal.iter_mut().for_each(|journal| journal.buffered.clear());
        self.buffered = 0;
        self.head_timestamp = None;
        self.end = None;
    }
}
