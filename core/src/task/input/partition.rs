//! One input partition: its buffer, its committed offset and its place in the order of the task's inputs.

use std::time::Duration;

use super::{Buffer, order::InputOrder};
use crate::{
    cluster::TopicPartition,
    dsl::engine::OffsetReset,
    task::format::{
        TableMarker,
        metadata::{OffsetMetadata, StoredMetadata},
    },
};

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
    /// The longest that a recent record of an ordered source took to arrive, while the task had caught up.
    pub delay_ms: Option<i64>,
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

/// A partition of a source topic.
pub(crate) struct Input {
    pub(super) buffer: Buffer,
    pub(super) order: InputOrder,
    pub(super) reset: OffsetReset,
    /// The offset at which a reset by duration starts, if there is one.
    pub(super) reset_offset: Option<i64>,
    /// The last position before it was found to be out of range.
    pub(super) last_valid_position: Option<i64>,
    pub(super) committed: Option<(i64, StoredMetadata)>,
    /// The offset and metadata of the commit in flight. They become `committed` on success.
    pub(super) attempted: Option<(i64, StoredMetadata)>,
    /// Offset metadata entries that belong to no operator of this version.
    pub(super) unknown_entries: Vec<(String, i64)>,
    pub(super) table: Option<TableMarker>,
    pub(super) pacing: Pacing,
    /// The deadline for waiting on an empty partition without lag.
    pub(super) idle_until: Option<Duration>,
}

impl Input {
    pub(super) fn new(
        mut buffer: Buffer,
        committed: Option<(i64, String)>,
        (reset, reset_offset): (OffsetReset, Option<i64>),
    ) -> Self {
        let metadata = OffsetMetadata::decode(committed.as_ref().map_or("", |(_, text)| text));
        buffer.partition_time = metadata.partition_time.unwrap_or(-1);
        buffer.position = committed.as_ref().map(|(offset, _)| *offset);
        Self {
            buffer,
            order: InputOrder::Unordered,
            reset,
            reset_offset,
            last_valid_position: None,
            committed: committed.map(|(offset, text)| (offset, StoredMetadata::Fetched(text))),
            attempted: None,
            unknown_entries: Vec::new(),
            table: None,
            pacing: Pacing::default(),
            idle_until: None,
        }
    }

    pub(crate) fn buffer(&self) -> &Buffer {
        &self.buffer
    }

    pub(crate) fn partition(&self) -> &TopicPartition {
        &self.buffer.partition
    }

    /// Resets a partition time that is ahead of the wall clock.
    pub(crate) fn rewind_time(&mut self, wall_ms: i64, to: i64) {
        if self.buffer.partition_time > wall_ms {
            self.buffer.partition_time = to;
        }
    }

    /// Returns the number of fetched records that have not been processed.
    pub(crate) fn unprocessed_count(&self) -> u64 {
        self.buffer.len() as u64 + self.order.held()
    }

    /// Returns whether records wait to be sorted, although the topology no longer orders the input.
    pub(crate) fn has_abandoned_records(&self) -> bool {
        matches!(self.order, InputOrder::Unordered) && self.metadata().holds_sorted_records()
    }

    pub(crate) fn progress(&self) -> InputProgress<'_> {
        let (buffer, head) = (&self.buffer, self.buffer.head());
        let next_ms = buffer.head_timestamp().or(head.map(|record| record.timestamp));
        let is_valid_time = |ms: &i64| *ms >= 0;
        InputProgress {
            partition: &buffer.partition,
            processed: buffer.processed(),
            position: buffer.position.or(head.map(|record| record.offset)),
            committed: self.committed_offset(),
            next_ms: next_ms.or(self.order.next_time()).filter(is_valid_time),
            newest_ms: Some(buffer.partition_time).filter(is_valid_time),
            delay_ms: self.order.largest_delay_ms(),
        }
    }

    /// Discards a position that is no longer in the log, so that the reset policy applies.
    pub(crate) fn forget_position(&mut self) {
        self.clear_buffer();
        self.order.forget_offsets(&self.buffer.partition);
        let position = self.buffer.position.take();
        self.last_valid_position = position.or(self.last_valid_position);
        if position.is_none() && matches!(self.reset, OffsetReset::ByDuration(_)) {
            // The start offset of the `ByDuration` reset was deleted too, so all remaining records are recent enough.
            self.reset = OffsetReset::Earliest;
        }
    }

    /// Treats all buffered records as processed.
    pub(crate) fn skip_buffered(&mut self) {
        while let Some(offset) = self.buffer.head().map(|record| record.offset) {
            self.buffer.advance(offset, -1);
        }
    }

    /// Discards the fetched records before the partition is read from another position.
    pub(crate) fn clear_buffer(&mut self) {
        self.order.clear(&mut self.buffer);
    }
}
