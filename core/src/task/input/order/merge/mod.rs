//! Sorts the records of one partition of an ordered repartition topic by *stamp*, their position in time order.
//!
//! A *writer* is an upstream task. Each record that it sends is also a *promise* to send no lower stamp, and a *marker*
//! is a promise without data. A record is *held* until all other writers have promised to send nothing earlier. It is
//! then *released* for processing.
//!
//! The topic itself makes this buffer durable: the committed offset stays at the oldest record that is still needed,
//! and after a restart the [`Checkpoint`] identifies which of the following records to skip.

mod recovery;
#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque, binary_heap::PeekMut},
    io,
    ops::Range,
    rc::Rc,
    sync::Arc,
};

use rustc_hash::FxHashMap;

use self::recovery::CheckpointSearch;
use super::{
    messages::{Promise, ReportedPromises},
    milestone::Milestone,
    queue::{ChunkStore, Queue, QueuedRecord},
};
use crate::{
    cluster::internal::RecordBatch,
    dsl::{engine::RawRecord, internal::Stamp},
    mutants::{Mutant, is_injected},
    task::format::{
        checkpoint::Checkpoint,
        stamp::{Content, Stamped, WriterId},
    },
};

#[derive(Default)]
struct Writer {
    id: WriterId,
    /// Whether the merge waits for this writer. A writer from an earlier version of the topology may never write again.
    is_expected: bool,
    queue: Queue,
    /// The writer's highest stamp so far. A lower stamp is raised to this value, so that its records stay in order.
    highest_stamp: Stamp,
    promise: Stamp,
    /// The stamp and the offset of the highest promise in the partition, as opposed to the progress topic.
    logged_promise: (Stamp, i64),
    idle_time: Option<i64>,
}

pub(in crate::task::input) struct Merge {
    store: Rc<dyn ChunkStore>,
    writers: Vec<Writer>,
    writer_indices: FxHashMap<WriterId, usize>,
    /// How many upstream tasks write to the partition, indexed by `WriterId::number`. Empty until that is known.
    writer_counts: Vec<i32>,
    /// The first held record of each writer: its stamp, the writer, the writer's index, and its offset.
    heads: BinaryHeap<Reverse<(Stamp, WriterId, usize, i64)>>,
    /// Records that arrived after the merge had passed their position. They are released first, which keeps the
    /// checkpoint small.
    overdue: Queue,
    /// The lowest promise among the writers without a held record.
    bound: (Stamp, WriterId),
    /// The lowest promise of all writers.
    min_promise: Stamp,
    /// The lowest offset of a record with a promise that the checkpoint does not save.
    unsaved_promise_offset: i64,
    adopted_promises: Arc<[Promise]>,
    /// The oldest promises whose end offset has not been reached. A busy partition may never reach the newest.
    pending_promises: Option<ReportedPromises>,
    restored_checkpoint: Checkpoint,
    current: Checkpoint,
    /// The offsets without a record, from the committed offset on.
    gaps: VecDeque<Range<i64>>,
    /// Set while the topic is searched for a lost checkpoint. Nothing is merged meanwhile.
    search: Option<CheckpointSearch>,
    /// The number of processed records when the checkpoint was last written to the topic.
    logged_record_count: u64,
    idle_time: Milestone,
    /// Whether [`position`](Self::position) may have changed since this was last reset. Finding it visits every writer with held records.
    pub(super) has_moved: bool,
    pub(super) max_fetched_ms: i64,
    /// The highest time of a source record that a marker has revealed, or -1.
    pub(super) announced_ms: i64,
    /// The number of records without a stamp since this counter was last reset.
    pub(super) unstamped_records: u64,
}

impl Merge {
    pub(super) fn new(store: Rc<dyn ChunkStore>, position: Option<i64>, restored_checkpoint: Checkpoint) -> Self {
        let mut merge = Self {
            store,
            writers: Vec::new(),
            writer_indices: FxHashMap::default(),
            writer_counts: Vec::new(),
            heads: BinaryHeap::new(),
            overdue: Queue::default(),
            bound: Default::default(),
            min_promise: restored_checkpoint.min_promise,
            unsaved_promise_offset: i64::MAX,
            adopted_promises: Arc::default(),
            pending_promises: None,
            restored_checkpoint,
            current: Checkpoint {
                read_offset: position.unwrap_or(-1),
                held: 0,
                ..restored_checkpoint
            },
            gaps: VecDeque::new(),
            search: None,
            logged_record_count: 0,
            idle_time: Milestone::default(),
            has_moved: true,
            max_fetched_ms: -1,
            announced_ms: -1,
            unstamped_records: 0,
        };
        // Restore `highest_stamp` for the writer of the last released record. The record that set it may be below
        // the committed offset, and is then not read again.
        let (stamp, id, _) = restored_checkpoint.last_released;
        let last = merge.writer(id);
        merge.writers[last].highest_stamp = stamp;
        merge
    }

    /// Drops the held records before the partition is read again from `position`.
    pub(super) fn rewind(&mut self, position: Option<i64>) {
        self.restart(position, self.checkpoint());
    }

    fn restart(&mut self, position: Option<i64>, checkpoint: Checkpoint) {
        let (writer_counts, search, logged_record_count) = (
            std::mem::take(&mut self.writer_counts),
            self.search,
            self.logged_record_count,
        );
        *self = Self::new(self.store.clone(), position, checkpoint);
        (self.search, self.logged_record_count) = (search, logged_record_count);
        self.set_expected_writers(&writer_counts);
    }

    /// Forgets that offsets from `end` on were read, and returns whether any were. A [`rewind`](Self::rewind) must follow.
    pub(super) fn truncate(&mut self, end: i64) -> bool {
        self.search.iter_mut().for_each(|search| search.truncate(end));
        let mut checkpoint = self.checkpoint();
        let was_read = checkpoint.read_offset > end;
        checkpoint.read_offset = checkpoint.read_offset.min(end);
        checkpoint.skip_below = checkpoint.skip_below.min(end);
        (self.restored_checkpoint, self.current.read_offset) = (checkpoint, -1);
        was_read
    }

    /// Sets the writers to wait for. `writer_counts[n]` upstream tasks write with the `WriterId::number` `n`.
    pub(super) fn set_expected_writers(&mut self, writer_counts: &[i32]) {
        if self.writer_counts == writer_counts {
            return;
        }
        self.writer_counts = writer_counts.to_vec();
        self.writers.iter_mut().for_each(|writer| writer.is_expected = false);
        for (number, count) in (0..).zip(writer_counts) {
            for partition in (0..=u16::MAX).take(*count as usize) {
                let n = self.writer(WriterId { number, partition });
                self.writers[n].is_expected = true;
            }
        }
        self.update_bound();
    }

    #[inline]
    fn writer(&mut self, id: WriterId) -> usize {
        *self.writer_indices.entry(id).or_insert_with(|| {
            self.writers.push(Writer {
                id,
                promise: self.min_promise,
                ..Writer::default()
            });
            self.writers.len() - 1
        })
    }

    pub(super) fn add(&mut self, records: &dyn RecordBatch) -> io::Result<()> {
        if let Some(search) = &mut self.search {
            search.scan(records);
            return Ok(());
        }
        for n in 0..records.len() {
            self.add_record(records.get(n))?;
        }
        self.update_bound();
        Ok(())
    }

    #[inline]
    fn add_record(&mut self, mut record: RawRecord<'_>) -> io::Result<()> {
        if record.offset > self.current.read_offset {
            self.skip_to(record.offset);
        }
        self.current.read_offset = record.offset + 1;
        let Some(stamped) = record.value.and_then(Stamped::read) else {
            self.unstamped_records += 1;
            return self.add_overdue(Stamp::default(), &record);
        };
        let n = self.writer(stamped.writer);
        let writer = &mut self.writers[n];
        if stamped.stamp > writer.promise {
            (writer.promise, writer.logged_promise) = (stamped.stamp, (stamped.stamp, record.offset));
            self.unsaved_promise_offset = self.unsaved_promise_offset.min(record.offset);
        }
        match stamped.content {
            Content::Value(value) => record.value = value,
            Content::Marker(time) => {
                writer.idle_time = writer.idle_time.max(Some(time));
                // Such a promise has the time of a source record. It reaches other instances before the offsets do.
                if stamped.stamp.topic().is_some() && stamped.stamp != Stamp::MAX {
                    self.announced_ms = self.announced_ms.max(stamped.stamp.time());
                }
                return Ok(());
            }
        }
        self.hold(n, stamped.stamp, &record)
    }

    /// Adopts the reported promises whose end offset has been reached. Returns whether there were any.
    pub(super) fn adopt_reported(&mut self, newest: &ReportedPromises) -> bool {
        if Arc::ptr_eq(&self.adopted_promises, &newest.promises) || !self.is_ready() {
            return false;
        }
        let read_offset = self.current.read_offset;
        if read_offset >= newest.end || self.pending_promises.is_none() {
            self.pending_promises = Some(newest.clone());
        }
        let Some(reached) = self.pending_promises.take_if(|pending| read_offset >= pending.end) else {
            return false;
        };
        // Both lists are nearly in the same order, and each of many readers adopts the promises of all writers.
        let mut next = 0;
        for promise in &*reached.promises {
            let (number, partition) = promise.writer;
            let id = WriterId { number, partition };
            let guess = self.writers.get(next).filter(|writer| writer.id == id).map(|_| next);
            if let Some(n) = guess.or_else(|| self.writer_indices.get(&id).copied()) {
                let writer = &mut self.writers[n];
                next = n + 1;
                writer.promise = writer.promise.max(promise.stamp);
                writer.idle_time = writer.idle_time.max(Some(promise.idle_ms));
            }
        }
        self.adopted_promises = reached.promises;
        self.update_bound();
        true
    }

    /// Includes the reported promises in the checkpoint.
    fn save_promises(&mut self) {
        self.current.min_promise = self.min_promise;
        self.find_unsaved_promise();
    }

    fn find_unsaved_promise(&mut self) {
        let unsaved = self.writers.iter().filter(|w| {
            (w.is_expected || self.writer_counts.is_empty()) && w.logged_promise.0 > self.current.min_promise
        });
        self.unsaved_promise_offset = unsaved.map(|w| w.logged_promise.1).fold(i64::MAX, i64::min);
        self.has_moved = true;
    }

    /// Adds a record that was not read from a topic, and gives it the next offset.
    #[inline]
    pub(super) fn append(&mut self, stamp: Stamp, writer: WriterId, mut record: RawRecord<'_>) -> io::Result<()> {
        record.offset = self.current.read_offset;
        self.current.read_offset += 1;
        let n = self.writer(writer);
        self.hold(n, stamp, &record)
    }

    #[inline(always)]
    fn hold(&mut self, n: usize, stamp: Stamp, record: &RawRecord<'_>) -> io::Result<()> {
        let writer = &mut self.writers[n];
        let stamp = writer.highest_stamp.max(stamp);
        writer.highest_stamp = stamp;
        self.max_fetched_ms = self.max_fetched_ms.max(stamp.time());
        if (stamp, writer.id, record.offset) <= self.current.last_released {
            return self.add_overdue(stamp, record);
        }
        if writer.queue.is_empty() {
            self.heads.push(Reverse((stamp, writer.id, n, record.offset)));
        }
        self.current.held += 1;
        writer.queue.push(stamp, record, &self.store)
    }

    fn add_overdue(&mut self, stamp: Stamp, record: &RawRecord<'_>) -> io::Result<()> {
        if record.offset < self.restored_checkpoint.skip_below && !is_injected(Mutant::NothingSkippedAfterRestart) {
            return Ok(());
        }
        self.current.held += 1;
        self.overdue.push(stamp, record, &self.store)
    }

    pub(super) fn reached_end(&mut self, position: i64) {
        match &mut self.search {
            Some(search) => search.reached(position),
            None if position > self.current.read_offset => self.skip_to(position),
            None => return,
        }
        self.update_bound();
    }

    /// Advances the read position over offsets that have no record, and remembers the gap.
    #[cold]
    fn skip_to(&mut self, offset: i64) {
        if let Some(position) = self.position() {
            self.gaps.drain(..self.gaps.partition_point(|gap| gap.end <= position));
            self.gaps.push_back(self.current.read_offset..offset);
        }
        self.current.read_offset = offset;
    }

    /// Counts the offsets without a record, in a range that begins at the offset to commit.
    fn gaps_in(&self, Range { start, end }: Range<i64>) -> i64 {
        let overlap = |gap: &Range<i64>| (gap.end.min(end) - gap.start.max(start)).max(0);
        self.gaps.iter().map(overlap).sum()
    }

    fn is_replaying(&self) -> bool {
        self.current.read_offset < self.restored_checkpoint.read_offset
    }

    /// Returns whether the writers are known, and everything that was held before a restart is held again.
    #[inline]
    pub(super) fn is_ready(&self) -> bool {
        !self.is_replaying() && !self.writer_counts.is_empty() && self.search.is_none()
    }

    fn update_bound(&mut self) {
        if self.is_ready() {
            let (mut lowest, mut logged, mut bound) = (None::<Stamp>, self.current.min_promise, None);
            for writer in self.writers.iter().filter(|writer| writer.is_expected) {
                lowest = Some(lowest.map_or(writer.promise, |lowest| lowest.min(writer.promise)));
                logged = logged.max(writer.logged_promise.0);
                let own = (writer.promise, writer.id);
                if writer.queue.is_empty()
                    && bound.is_none_or(|b| (own < b) != is_injected(Mutant::HighestPromiseTaken))
                {
                    bound = Some(own);
                }
            }
            self.min_promise = lowest.unwrap_or_default();
            // Reports alone do not change the checkpoint, or each of them would make every idle reader commit its offset.
            self.current.min_promise = logged.min(self.min_promise);
            self.bound = bound.unwrap_or((Stamp::MAX, WriterId::default()));
        }
        self.find_unsaved_promise();
    }

    /// Returns the earliest stamp that a future record can have, and the writer it would come from.
    #[inline]
    pub(super) fn bound(&self) -> (Stamp, WriterId) {
        self.bound
    }

    /// Returns the stamp and writer of the next record, whether or not it may be released yet.
    #[inline]
    pub(super) fn peek(&self) -> Option<(Stamp, WriterId)> {
        if !self.is_ready() {
            return None;
        }
        match self.overdue.peek() {
            Some((stamp, _)) => Some((stamp, WriterId::default())),
            None => self.heads.peek().map(|Reverse((stamp, id, ..))| (*stamp, *id)),
        }
    }

    #[inline]
    pub(super) fn head(&self) -> Option<QueuedRecord<'_>> {
        match self.overdue.is_empty() {
            true => self
                .heads
                .peek()
                .and_then(|Reverse((_, _, n, _))| self.writers[*n].queue.head()),
            false => self.overdue.head(),
        }
    }

    /// Removes the [`head`](Self::head), given its offset and size.
    #[inline]
    pub(super) fn pop(&mut self, offset: i64, bytes: usize) -> io::Result<()> {
        self.current.held -= 1;
        self.has_moved = true;
        if !self.overdue.is_empty() {
            return self.overdue.pop(bytes);
        }
        let Some(mut first) = self.heads.peek_mut() else {
            return Ok(());
        };
        let Reverse((stamp, id, n, _)) = *first;
        self.current.last_released = (stamp, id, offset);
        let writer = &mut self.writers[n];
        writer.queue.pop(bytes)?;
        if let Some((next, next_offset)) = writer.queue.peek() {
            *first = Reverse((next, id, n, next_offset));
        } else {
            PeekMut::pop(first);
            if writer.is_expected {
                self.bound = self.bound.min((writer.promise, id));
            }
        }
        Ok(())
    }

    pub(super) fn held(&self) -> u64 {
        self.current.held
    }

    fn processed_below(&self) -> i64 {
        let heads = self.heads.iter().map(|Reverse((.., offset))| *offset);
        (heads.chain(self.overdue.peek().map(|(_, offset)| offset))).fold(self.current.read_offset, i64::min)
    }

    /// Returns the lowest time in the writers' markers, once the records before those markers have been processed.
    pub(super) fn idle_time(&mut self) -> i64 {
        let times = self.writers.iter().filter(|w| w.is_expected).map(|w| w.idle_time);
        if let Some(time) = times.min().flatten() {
            let processed = self.processed_below();
            self.idle_time.advance((time, self.current.read_offset), processed);
        }
        self.idle_time.reached
    }

    /// Returns the offset to commit. The checkpoint saves only the lowest promise. The offset therefore stays at or
    /// before each record that carries a higher promise, so that a restarted task reads that record again.
    pub(super) fn position(&self) -> Option<i64> {
        let position = self.processed_below().min(self.unsaved_promise_offset);
        (position >= 0).then_some(position)
    }

    /// Returns the checkpoint to commit, unless that is being searched for.
    pub(super) fn known_checkpoint(&self) -> Option<Checkpoint> {
        self.search.is_none().then(|| self.checkpoint())
    }

    fn checkpoint(&self) -> Checkpoint {
        if self.is_replaying() {
            return self.restored_checkpoint;
        }
        let start = self.position().unwrap_or(0);
        let skip_below = self
            .overdue
            .peek()
            .map_or(self.current.read_offset, |(_, offset)| offset);
        Checkpoint {
            skip_below,
            gaps: Some((
                self.gaps_in(start..self.current.last_released.2),
                self.gaps_in(start..skip_below),
            )),
            ..self.current
        }
    }
}
