//! Applies the instructions of a version to a source partition. To drain, the partition stops at a common time: it is *sealed*.

use std::rc::Rc;

use super::{Counted, JournalWriter, OrderedSource, Part, stages::watermark::Seal};
use crate::{
    dsl::{
        internal::{Stamp, TaskGraph},
        topology::Topology,
    },
    error::Result,
    task::{
        format::{
            journal::{EntryKind, journal_topic},
            marks::VersionMarks,
            metadata::OffsetMetadata,
        },
        input::{
            buffer::Buffer,
            order::messages::{Instruction, Step},
        },
        output::TaskCollector,
    },
};

/// Returns the promise of a sealed input. It precedes all due work and records after `clock`, and no earlier step has made it.
pub(in crate::task::input::order) fn seal_promise(id: i64, clock: i64) -> Stamp {
    Stamp::from_parts(clock + 1, id.unsigned_abs())
}

impl OrderedSource {
    pub(in crate::task::input::order) fn has_journal(&self) -> bool {
        self.journal.is_some()
    }

    /// Returns the offset after the records that have been processed or journaled.
    fn read_position(&self, buffer: &Buffer) -> Option<i64> {
        self.sorter.restored_position().or(buffer.position)
    }

    /// Applies a new instruction. The first one opens the journal with the committed `metadata`.
    pub(in crate::task::input::order) fn instruct(
        &mut self,
        (buffer, metadata): (&mut Buffer, OffsetMetadata),
        instruction: &Instruction,
        (topology, graph, collector): (&Topology, &TaskGraph, &Rc<TaskCollector>),
    ) {
        self.watermark.set_seal(match instruction.step {
            Step::Run => Seal::Open,
            Step::Hold if self.watermark.is_sealed() => self.watermark.seal(),
            Step::Pause(_) | Step::Hold => Seal::Paused,
            Step::Drain { clock, .. } => Seal::Draining(clock),
        });
        let (topic, declared) = (
            graph.sources()[buffer.source.0 as usize].name(),
            &topology.plan().history_plan().journal,
        );
        let (part, position, held) = (
            self.feed.part(),
            self.read_position(buffer),
            self.sorter.oldest_offset(),
        );
        let journal = self.journal.get_or_insert_with(|| {
            self.feed.resume(&metadata.version, held);
            self.counted = Counted::open(&metadata);
            let has_processed = part != Part::History && buffer.partition_time >= part.cut_over().unwrap_or(0);
            let processed_to = position.filter(|_| has_processed || position != buffer.position);
            let own = (journal_topic(&instruction.application_id, topic), collector.clone());
            let extracts_time = declared.extracted_times.contains_key(topic);
            Box::new(JournalWriter::open(
                own,
                buffer,
                metadata.version,
                (processed_to, extracts_time),
            ))
        });
        let is_among = |topics: &[String]| topics.iter().any(|topic| **topic == *buffer.partition.topic);
        journal.take_role(is_among(&instruction.tombstone_journals));
        // A version that has been sealed has taken part in a promotion.
        let is_follower = instruction.follows.is_some();
        let has_peers = is_follower || self.feed.sealed() > 0;
        (self.counted).take_role(has_peers && !is_among(&instruction.stateless_sources), is_follower);
        let corrector = declared.corrections.get(topic).filter(|_| is_follower).cloned();
        if self.feed.take_role(instruction, corrector, buffer, held.zip(position)) {
            self.clear(buffer);
        }
        self.stop_if_sealed(&instruction.step);
        self.expect_head();
    }

    /// See [`JournalWriter::mark_position`].
    pub(in crate::task::input::order) fn mark_position(&mut self, buffer: &Buffer) -> Result<bool> {
        let is_known = buffer.position == self.read_position(buffer) && self.feed.has_position();
        match (&mut self.journal, buffer.position) {
            (Some(journal), Some(position)) if is_known && self.feed.part().is_live() => {
                journal.mark_position(position, self.feed.copied_ms())
            }
            _ => Ok(false),
        }
    }

    /// Stops the partition once it is complete up to the clock of a drain. Returns whether it did.
    pub(in crate::task::input::order) fn seal(&mut self, buffer: &mut Buffer, step: &Step) -> Result<bool> {
        let &Step::Drain { id, clock, ref remains } = step else {
            return Ok(false);
        };
        if (remains.as_ref()).is_some_and(|remains| self.feed.leave_journal(remains, buffer)) {
            self.clear(buffer);
        }
        let head_ms = || Some(self.watermark.observe_timestamp(buffer.head_timestamp()?));
        let next_ms = self.sorter.sorted_ms().or_else(head_ms);
        let is_complete =
            (self.watermark.complete_ms() >= clock || next_ms > Some(clock)) && !self.sorter.holds_until(clock);
        // A follower stops where the live version did, even if a late record has arrived since.
        let decides = !self.feed.follows() && self.feed.part().is_live() && self.feed.sealed() < id;
        if let Some((journal, position)) = self
            .journal
            .as_mut()
            .zip(buffer.position)
            .filter(|_| decides && is_complete)
        {
            journal.mark(EntryKind::Seal, (position, id), None)?;
            self.feed.set_sealed(id);
        }
        Ok(self.stop_if_sealed(step))
    }

    fn stop_if_sealed(&mut self, step: &Step) -> bool {
        let &Step::Drain { id, clock, .. } = step else {
            return false;
        };
        if self.feed.sealed() < id || self.watermark.is_sealed() {
            return false;
        }
        self.watermark.promise(clock);
        self.watermark.set_seal(match self.sorter.holds_until(clock) {
            true => Seal::Reached(clock),
            false => Seal::Sealed(seal_promise(id, clock)),
        });
        self.watermark.is_sealed()
    }

    /// Returns the earliest clock of a record whose results no version has written.
    pub(in crate::task::input::order) fn unwritten_ms(&self, is_follower: bool) -> Option<i64> {
        let held_ms = self.sorter.first_time().filter(|_| !is_follower);
        self.feed.left_over_ms().into_iter().chain(held_ms).min()
    }

    pub(in crate::task::input::order) fn add_marks(&self, buffer: &Buffer, marks: &mut VersionMarks) {
        let Some(journal) = &self.journal else { return };
        // A sorter has not reached the time of the records that it holds.
        let stamped_ms = match self.sorter.sorted_ms() {
            Some(sorted_ms) => sorted_ms.max(self.watermark.passed_ms()),
            None => self.watermark.max_fetched_ms(),
        };
        journal.add_marks(
            marks,
            self.read_position(buffer),
            stamped_ms.max(self.watermark.complete_ms()),
        );
        marks.complete_ms = self.watermark.complete_ms().max(0);
        self.counted.add_marks(marks);
        self.feed.add_marks(marks, self.sorter.oldest_offset());
    }
}
