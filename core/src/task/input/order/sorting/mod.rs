//! Sorts a source partition that has `Consumed::sort_within`.
//!
//! The partition's *watermark* is its highest timestamp minus the bound. A record after the watermark is taken from the
//! input's buffer and *held*, until the watermark or the horizon has passed it. Any other record is processed straight from
//! the buffer. A record is taken only while no held one is ready, so the order depends on the log alone.
//!
//! The input's position is that of the next record to take, and a journal gets each record when it is taken. The committed
//! offset stays at the oldest held record. After a restart, a [`Checkpoint`] tells which later records to skip.

mod runs;

use std::{rc::Rc, sync::Arc};

use runs::{Position, Runs};

use super::{Checkpoint, ChunkStore, InputOrder, Source, Stamp, buffer_failed, source::Next, stamp::WriterId};
use crate::{
    cluster::TopicPartition,
    dsl::internal::{TaskGraph, following::Admission, mutants::is_injected, repeats},
    error::Result,
    failpoint::fail_point,
    task::{
        failure::{at_record, process_error},
        input::{Input, selector::head_timestamp},
    },
};

pub(super) struct Sorter {
    bound_ms: i64,
    held: Runs,
    /// The highest valid timestamp that was taken or processed.
    pub(super) newest_ms: i64,
    /// A record below the input's position has been processed unless it is after this one.
    last_released: Position,
    /// The committed offset and its checkpoint, until all records that it covers have been read again.
    restored: Option<(i64, Checkpoint)>,
    /// Whether the log has lost the offsets of the held records. They are then released before another is taken.
    is_detached: bool,
    /// Whether the record that `next_sorted` has found is held, rather than in the buffer.
    is_next_held: bool,
}

impl Sorter {
    /// Returns the sorter of an input of a task that was just opened, if it has a bound or records that still wait.
    pub(super) fn open(
        input: &Input,
        bound_ms: Option<i64>,
        time: i64,
        store: &Rc<dyn ChunkStore>,
    ) -> Option<Box<Self>> {
        let metadata = input.metadata();
        let mut restored = input.position.zip(metadata.checkpoint);
        if let Some(checkpoint) = metadata.checkpoint.filter(|_| restored.is_none()) {
            warn_of_lost_log(&input.partition, checkpoint.held);
        }
        if restored.is_some() && metadata.lineages().any(|(_, own)| Some(own.offset) != input.position) {
            let message =
                "the offset of a sorted source was copied from another cluster, so some records are processed again";
            repeats::warn(
                message,
                format!("{}-{}", input.partition.topic, input.partition.partition),
            );
            restored = None;
        }
        let last_released =
            restored.map(|(_, checkpoint)| (checkpoint.last_released.0.time(), checkpoint.last_released.2));
        (bound_ms.is_some() || restored.is_some()).then(|| {
            Box::new(Self {
                bound_ms: bound_ms.unwrap_or(0),
                held: Runs::new(store.clone()),
                newest_ms: time,
                last_released: last_released.unwrap_or((-1, -1)),
                restored,
                is_detached: false,
                is_next_held: false,
            })
        })
    }

    pub(super) fn bound_ms(&self) -> i64 {
        self.bound_ms
    }

    #[inline]
    pub(super) fn watermark(&self) -> i64 {
        self.newest_ms
            .saturating_sub(self.bound_ms - i64::from(is_injected("SortBoundTooShort")))
    }

    pub(super) fn held(&self) -> u64 {
        self.restored.map_or(self.held.len(), |(_, checkpoint)| checkpoint.held)
    }

    /// Returns a lower bound for the time of the held records.
    pub(super) fn first_time(&self) -> Option<i64> {
        match self.restored {
            Some(_) => Some(self.last_released.0),
            None => self.held.first().map(|((time, _), _)| time),
        }
    }

    /// Returns the offset to commit, unless that is the input's position.
    pub(super) fn oldest_offset(&self) -> Option<i64> {
        let restored = self.restored.map(|(offset, _)| offset);
        restored
            .or(self.held.oldest_offset())
            .filter(|_| !self.is_detached && !is_injected("WaitingRecordsCommitted"))
    }

    /// Returns the position that the input had before a restart, until it is there again.
    pub(super) fn restored_position(&self) -> Option<i64> {
        self.restored.map(|(_, checkpoint)| checkpoint.skip_below)
    }

    pub(super) fn checkpoint(&self, position: Option<i64>) -> Option<Checkpoint> {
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

    /// Handles a log that was recreated or truncated below the input's position.
    pub(super) fn detach(&mut self, partition: &TopicPartition) {
        if self.held() > 0 {
            warn_of_lost_log(partition, self.held());
        }
        (self.restored, self.is_detached) = (None, true);
    }

    /// Handles a log that was truncated above it.
    pub(super) fn truncate(&mut self, end: i64) {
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

impl Input {
    pub(super) fn sorter(&self) -> Option<&Sorter> {
        let InputOrder::Source(source) = &self.order else {
            return None;
        };
        source.sorter.as_deref()
    }

    fn sorted_source(&mut self) -> Option<&mut Source> {
        let InputOrder::Source(source) = &mut self.order else {
            return None;
        };
        Some(source)
    }

    /// Takes records from the buffer until one is ready. Returns its stamp, or else the lowest that it can have.
    #[inline(never)]
    pub(super) fn next_sorted(&mut self, graph: &TaskGraph, task: &Arc<str>) -> Result<Next> {
        self.with_sorter(|input, sorter| {
            input.hold_again(sorter, graph, task)?;
            input.find_next(sorter, graph, task)
        })
        .unwrap_or(Ok(Next::Bound(Stamp::default())))
    }

    #[inline(always)]
    fn with_sorter<T>(&mut self, f: impl FnOnce(&mut Self, &mut Sorter) -> T) -> Option<T> {
        let mut sorter = self.sorted_source()?.sorter.take()?;
        let result = f(self, &mut sorter);
        self.sorted_source()?.sorter = Some(sorter);
        Some(result)
    }

    /// Returns the extracted timestamp of the buffer's head, and its sort time if that is valid.
    ///
    /// A record without one is sorted after all earlier records. It is thus never processed ahead of the committed offset,
    /// which matters because `max_ahead` may accept it after a restart.
    #[inline]
    fn head_times(
        &mut self,
        sorter: &Sorter,
        graph: &TaskGraph,
        task: &Arc<str>,
    ) -> Result<Option<(i64, Option<i64>)>> {
        // An extractor sees the partition time in offset order, which is the same after a restart.
        let processed_ms = std::mem::replace(&mut self.partition_time, sorter.newest_ms);
        let timestamp = head_timestamp(self, graph, task);
        self.partition_time = processed_ms;
        let (Some(timestamp), Some(source)) = (timestamp?, self.sorted_source()) else {
            return Ok(None);
        };
        let is_valid = timestamp >= 0 && source.is_plausible(timestamp, sorter.newest_ms);
        Ok(Some((timestamp, is_valid.then_some(timestamp))))
    }

    fn hold_head(&mut self, sorter: &mut Sorter, time: i64, timestamp: i64, task: &Arc<str>) -> Result<()> {
        let Some(record) = self.head() else { return Ok(()) };
        let held = sorter.held.push(time, timestamp, &record);
        held.map_err(|e| buffer_failed(e, task))?;
        if let (Some(offset), Some(journal)) = (Some(record.offset), &mut self.journal) {
            journal.remember_cursor(offset, sorter.held.oldest_offset());
        }
        Ok(())
    }

    /// After a restart, reads up to the former position, and holds the records that had not been processed.
    #[inline]
    fn hold_again(&mut self, sorter: &mut Sorter, graph: &TaskGraph, task: &Arc<str>) -> Result<()> {
        let Some((_, checkpoint)) = sorter.restored else {
            return Ok(());
        };
        while let Some(offset) = self
            .head()
            .map(|record| record.offset)
            .filter(|n| *n < checkpoint.skip_below)
            && let Some((timestamp, time)) = self.head_times(sorter, graph, task)?
        {
            sorter.newest_ms = sorter.newest_ms.max(time.unwrap_or(0));
            if let Some(source) = self.sorted_source() {
                source.observe_held(sorter.newest_ms);
            }
            if time.is_none_or(|time| (time, offset) > sorter.last_released) && !self.lacks_room(timestamp) {
                let time = time.unwrap_or(sorter.newest_ms.max(sorter.last_released.0));
                self.hold_head(sorter, time, timestamp, task)?;
            }
            self.pass_head(Admission::Rejected, timestamp)?;
        }
        if self.buffered() > 0 || self.position >= Some(checkpoint.skip_below) {
            (sorter.restored, self.recommit) = (None, true);
            if sorter.held.len() != checkpoint.held {
                let (partition, found, expected) = (&self.partition, sorter.held.len(), checkpoint.held);
                tracing::warn!(
                    topic = &*partition.topic,
                    partition = partition.partition,
                    expected,
                    found,
                    "the records that waited to be sorted differ after a restart, because the topic has lost some or their event \
                     time has changed; some may be skipped or processed again"
                );
            }
        }
        Ok(())
    }

    #[inline]
    fn find_next(&mut self, sorter: &mut Sorter, graph: &TaskGraph, task: &Arc<str>) -> Result<Next> {
        sorter.is_detached &= sorter.held.len() > 0;
        let follows = self.follows_journal();
        loop {
            let (position, first) = (self.position, sorter.held.first().map(|(first, _)| first));
            let Some(source) = self.sorted_source() else { break };
            if sorter.restored.is_some() {
                return Ok(Next::Bound(source.held_stamp((sorter.last_released.0, 0))));
            }
            // The live version decides where a promotion stops, so a follower with a shorter bound must read on.
            let watermark = match follows && source.seal.until() >= 0 {
                true => sorter.watermark().min(source.seal.until()),
                false => sorter.watermark(),
            };
            let held = first.map(|first| source.held_stamp(first));
            sorter.is_next_held = true;
            if let Some(held) = held.filter(|held| held.time() <= watermark || sorter.is_detached) {
                return Ok(Next::Record(held));
            }
            let times = match source.seal.takes_records() {
                true => self.head_times(sorter, graph, task)?,
                false => None,
            };
            // If it were held, a commit would pass it. Once the limit is raised, it would be processed, but not journaled.
            if times.is_some_and(|(timestamp, _)| self.lacks_room(timestamp)) {
                self.refuse_head(graph, task)?;
                continue;
            }
            let is_history = self.has_history_head();
            let Some(source) = self.sorted_source() else { break };
            let Some((timestamp, time)) = times else {
                let bound = source
                    .bound(position)
                    .max(source.held_stamp((watermark.min(source.seal.until()), position.unwrap_or(0))));
                return Ok(held
                    .filter(|held| *held <= bound)
                    .map_or(Next::Bound(bound), Next::Record));
            };
            let time = time.unwrap_or(sorter.newest_ms);
            let released_ms = watermark.max(sorter.last_released.0).max(source.passed_ms());
            if time <= released_ms || is_history {
                let late = source.stamp(time.max(watermark), position.unwrap_or(0));
                sorter.is_next_held = held.is_some_and(|held| held < late);
                return Ok(Next::Record(held.map_or(late, |held| held.min(late))));
            }
            source.observe_held(time);
            sorter.newest_ms = sorter.newest_ms.max(time);
            self.hold_head(sorter, time, timestamp, task)?;
            let admission = if timestamp < 0 {
                Admission::Rejected
            } else {
                Admission::Processed
            };
            self.pass_head(admission, timestamp)?;
            // The checkpoint has changed, even if the offset has not.
            self.recommit = true;
        }
        Ok(Next::Bound(Stamp::default()))
    }

    /// Returns the timestamp of the record that `next_sorted` has found, if that is held.
    pub(super) fn next_held_timestamp(&self) -> Option<i64> {
        let sorter = self.sorter().filter(|sorter| sorter.is_next_held)?;
        sorter.held.first().map(|(_, timestamp)| timestamp)
    }

    /// Processes the record that `next_sorted` has found. `process_head` takes one from the buffer. Returns false if the
    /// record has to wait.
    #[inline(never)]
    pub(super) fn process_sorted(
        &mut self,
        stamp: Stamp,
        (graph, task): (&TaskGraph, &Arc<str>),
        process_head: impl FnOnce(&mut Self) -> Result<bool>,
    ) -> Result<bool> {
        self.recommit = true;
        let process = |input: &mut Self, sorter: &mut Sorter| {
            if sorter.is_next_held {
                return input.process_held(sorter, graph, task);
            }
            let Some((offset, timestamp)) = input.head().map(|record| record.offset).zip(input.head_timestamp) else {
                return Ok(false);
            };
            // The records of a history are sorted when they are loaded, and have offsets of their own.
            let (is_history, start_ms) = (input.has_history_head(), input.feed.cut_over().unwrap_or(0));
            let Some(source) = input.sorted_source() else {
                return Ok(false);
            };
            let is_behind = (start_ms..source.time.max(sorter.watermark())).contains(&timestamp) && !is_history;
            let counted = source.unreported_late_records;
            if is_behind {
                graph.note_sorted_until(input.source, sorter.watermark());
            }
            let is_processed = process_head(input)?;
            if is_processed
                && !is_history
                && let Some(source) = input.sorted_source()
            {
                source.unreported_late_records = source.unreported_late_records.max(counted + u64::from(is_behind));
                // A record that is exactly at the bound is never held.
                source.activity.has_timely_record |= timestamp >= sorter.watermark().max(0);
                sorter.last_released = sorter.last_released.max((stamp.time(), offset));
                sorter.newest_ms = sorter.newest_ms.max(timestamp.min(source.time));
            }
            Ok(is_processed)
        };
        self.with_sorter(process).unwrap_or(Ok(false))
    }

    #[inline]
    fn process_held(&mut self, sorter: &mut Sorter, graph: &TaskGraph, task: &Arc<str>) -> Result<bool> {
        let ((position, timestamp), held) = sorter.held.head().map_err(|e| buffer_failed(e, task))?;
        let earlier = self.follows_journal().then_some(Admission::Processed);
        let record = held.record();
        let admit = || graph.admit(self.source, record, timestamp, earlier);
        let admitted = match &mut self.journal {
            Some(journal) => journal
                .counted
                .admit_once(graph, (&self.partition, self.source, record), admit),
            None => admit(),
        };
        match admitted {
            Err(e) if e.is_deferral() => return Ok(false),
            admitted => admitted.map_err(|e| at_record(*e, &self.partition, position.1, task))?,
        };
        let bytes = held.bytes;
        sorter.held.pop(bytes).map_err(|e| buffer_failed(e, task))?;
        sorter.last_released = sorter.last_released.max(position);
        self.partition_time = self.partition_time.max(timestamp);
        if let Some(source) = self.sorted_source() {
            source.released(position, timestamp);
        }
        fail_point("process.record");
        let punctuated = graph.punctuate_stream_time();
        punctuated
            .map(|_| true)
            .map_err(|e| process_error(*e).task(task.clone()))
    }
}
