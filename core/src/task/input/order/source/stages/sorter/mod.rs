//! Holds the records of a source partition that has `Consumed::sort_within` or `written_by`, until they are in order.
//! Any other partition is sorted with a bound of zero while it has a *fast* record, one that is ahead of its neighbours.
//!
//! The partition is *sorted up to* its highest timestamp minus the bound. The committed offset stays at the oldest held
//! record. After a restart, a [`Checkpoint`] tells which later records to skip.

mod runs;

use std::{io, rc::Rc};

use runs::{Position, Runs};

use crate::{
    cluster::TopicPartition,
    dsl::{
        engine::RawRecord,
        internal::{Stamp, mutants::is_injected, repeats},
    },
    task::{
        format::{checkpoint::Checkpoint, metadata::OffsetMetadata, stamp::WriterId},
        input::{
            buffer::Buffer,
            order::queue::{ChunkStore, QueuedRecord},
        },
    },
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::task::input::order) enum Bound {
    /// No record is held.
    Unsorted,
    Within(i64),
    /// Only the reports of another application release records.
    Reported,
}

pub(in crate::task::input::order) struct Sorter {
    bound: Bound,
    /// Whether the partition is unsorted again once no record is held.
    is_temporary: bool,
    held: Runs,
    /// The highest valid timestamp that was taken or processed, without and with the fast records.
    newest_ms: i64,
    highest_ms: i64,
    /// A record below the input's position has been processed unless it is after this one.
    last_released: Position,
    /// The committed offset and its checkpoint, until all records that it covers have been read again.
    restored: Option<(i64, Checkpoint)>,
    /// Whether the log has lost the offsets of the held records. They are then released before another is taken.
    is_detached: bool,
    reread_untimed: u64,
}

impl Sorter {
    /// Returns the sorter of a task that was just opened. Records that still wait are sorted even without a bound.
    pub(crate) fn open(
        buffer: &Buffer,
        metadata: &OffsetMetadata,
        (bound, time): (Bound, i64),
        store: Rc<dyn ChunkStore>,
    ) -> Self {
        let mut restored = buffer.position.zip(metadata.checkpoint);
        if let Some(checkpoint) = metadata.checkpoint.filter(|_| restored.is_none()) {
            warn_of_lost_log(&buffer.partition, checkpoint.held);
        }
        if restored.is_some() && metadata.lineages().any(|(_, own)| Some(own.offset) != buffer.position) {
            let message =
                "the offset of a sorted source was copied from another cluster, so some records are processed again";
            repeats::warn(
                message,
                format!("{}-{}", buffer.partition.topic, buffer.partition.partition),
            );
            restored = None;
        }
        let last_released = restored.map(|(_, checkpoint)| checkpoint.last_released);
        let is_temporary = bound == Bound::Unsorted && restored.is_some();
        Self {
            bound: if is_temporary { Bound::Within(0) } else { bound },
            is_temporary,
            held: Runs::new(store),
            newest_ms: time,
            highest_ms: time,
            last_released: last_released.map_or((-1, -1), |(stamp, _, offset)| (stamp.time(), offset)),
            restored,
            reread_untimed: 0,
            is_detached: false,
        }
    }

    /// Starts to sort an unsorted partition that has reached `time`, before the record at `offset`.
    pub(crate) fn begin(&mut self, time: i64, offset: i64) {
        if self.bound == Bound::Unsorted {
            (self.bound, self.is_temporary) = (Bound::Within(0), true);
            (self.newest_ms, self.highest_ms, self.last_released) = (time, time, (time, offset - 1));
        }
    }

    /// Ends what [`begin`](Self::begin) has started, unless a record is held.
    #[inline]
    pub(crate) fn settle(&mut self) {
        if self.is_temporary && self.restored.is_none() && self.held.len() == 0 {
            (self.bound, self.is_temporary, self.is_detached) = (Bound::Unsorted, false, false);
        }
    }

    pub(crate) fn is_temporary(&self) -> bool {
        self.is_temporary
    }

    /// Returns the time up to which the partition is sorted, or `None` if it is not a sorted one.
    #[inline]
    pub(crate) fn sorted_ms(&self) -> Option<i64> {
        match self.bound {
            Bound::Unsorted => None,
            Bound::Within(ms) => Some(
                self.newest_ms
                    .saturating_sub(ms - i64::from(is_injected("SortBoundTooShort"))),
            ),
            Bound::Reported => Some(i64::MIN),
        }
    }

    pub(crate) fn newest_ms(&self) -> i64 {
        self.newest_ms
    }

    pub(crate) fn highest_ms(&self) -> i64 {
        self.highest_ms
    }

    /// Returns the time of the last record that was released.
    pub(crate) fn released_ms(&self) -> i64 {
        self.last_released.0
    }

    pub(crate) fn held(&self) -> u64 {
        self.restored.map_or(self.held.len(), |(_, checkpoint)| checkpoint.held)
    }

    /// Returns the sort time, the offset and the extracted timestamp of the first held record.
    #[inline]
    pub(crate) fn first(&self) -> Option<(Position, i64)> {
        self.held.first()
    }

    /// Returns a lower bound for the time of the held records.
    pub(crate) fn first_time(&self) -> Option<i64> {
        match self.restored {
            Some(_) => Some(self.last_released.0),
            None => self.held.first().map(|((time, _), _)| time),
        }
    }

    /// Returns whether it may hold a record with this time or an earlier one.
    pub(crate) fn holds_until(&self, clock: i64) -> bool {
        self.restored.is_some() || self.first_time().is_some_and(|time| time <= clock)
    }

    /// Returns the offset of the oldest record in the queue.
    pub(crate) fn oldest_queued(&self) -> Option<i64> {
        self.held.oldest_offset()
    }

    /// Returns the offset to commit, unless that is the input's position.
    pub(crate) fn oldest_offset(&self) -> Option<i64> {
        let restored = self.restored.map(|(offset, _)| offset);
        (restored.or(self.oldest_queued())).filter(|_| !self.is_detached && !is_injected("WaitingRecordsCommitted"))
    }

    /// Returns the position that the input had before a restart, until it is there again.
    #[inline]
    pub(crate) fn restored_position(&self) -> Option<i64> {
        self.restored.map(|(_, checkpoint)| checkpoint.skip_below)
    }

    pub(crate) fn checkpoint(&self, position: Option<i64>) -> Option<Checkpoint> {
        let ((time, offset), position) = (self.last_released, self.oldest_offset().and(position)?);
        let current = Checkpoint {
            // Before the first release the time is -1, which a stamp stores as 0. No offset is below -1 either.
            last_released: (Stamp::new(time, Stamp::origin(0, 0), 0), WriterId::default(), offset),
            skip_below: position,
            read_offset: position,
            held: self.held.len(),
            ..Checkpoint::default()
        };
        Some(self.restored.map_or(current, |(_, checkpoint)| checkpoint))
    }

    /// Adds a record that is sorted by `time`.
    #[inline]
    pub(crate) fn hold(&mut self, time: i64, timestamp: i64, record: &RawRecord<'_>) -> io::Result<()> {
        self.held.push(time, timestamp, record)
    }

    #[inline]
    pub(crate) fn observe(&mut self, time: i64, is_fast: bool) {
        self.highest_ms = self.highest_ms.max(time);
        if !is_fast {
            self.newest_ms = self.newest_ms.max(time);
        }
    }

    /// Notes a record that is read again. Returns its sort time, unless it was processed before the restart.
    pub(crate) fn reread(&mut self, time: Option<i64>, offset: i64, is_fast: bool) -> Option<i64> {
        self.observe(time.unwrap_or(0), is_fast);
        self.reread_untimed += u64::from(time.is_none());
        let is_waiting = time.is_none_or(|time| (time, offset) > self.last_released);
        is_waiting.then(|| time.unwrap_or(self.newest_ms.max(self.last_released.0)))
    }

    /// Returns how many records were held before the restart, how many are now, and how many of those have no valid time.
    pub(crate) fn end_rereading(&mut self) -> (u64, u64, u64) {
        let expected = self.held();
        self.restored = None;
        (expected, self.held.len(), self.reread_untimed)
    }

    /// Returns the same as [`first`](Self::first), and that record.
    #[inline]
    pub(crate) fn head(&mut self) -> io::Result<((Position, i64), QueuedRecord<'_>)> {
        self.held.head()
    }

    /// Removes the [`head`](Self::head), given its size.
    #[inline]
    pub(crate) fn pop(&mut self, bytes: usize) -> io::Result<()> {
        self.held.pop(bytes)
    }

    /// Notes a processed record, whether it was held or not.
    #[inline]
    pub(crate) fn on_released(&mut self, position: Position) {
        self.last_released = self.last_released.max(position);
    }

    /// Returns whether all held records must leave before another is taken.
    #[inline]
    pub(crate) fn must_drain(&mut self) -> bool {
        self.is_detached &= self.held.len() > 0;
        self.is_detached
    }

    /// Handles a log that was recreated or truncated below the input's position.
    pub(crate) fn detach(&mut self, partition: &TopicPartition) {
        if self.held() > 0 {
            warn_of_lost_log(partition, self.held());
        }
        (self.restored, self.is_detached) = (None, true);
    }

    /// Handles a log that was truncated above it.
    pub(crate) fn truncate(&mut self, end: i64) {
        if let Some((_, checkpoint)) = &mut self.restored {
            checkpoint.skip_below = checkpoint.skip_below.min(end);
            checkpoint.read_offset = checkpoint.skip_below;
        }
    }
}

fn warn_of_lost_log(partition: &TopicPartition, records: u64) {
    tracing::warn!(
        topic = &*partition.topic,
        partition = partition.partition,
        records,
        "records that wait to be sorted are no longer in their topic; only a task that has read them since it was opened can process them"
    );
}
