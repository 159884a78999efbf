//! The steps of a task in a commit, and in a key migration, whose phases are committed with the offsets.

use super::Task;
use crate::{
    cluster::{OffsetToCommit, TopicPartition},
    dsl::internal::SavedClock,
    error::Result,
    state::internal::StoreIndex,
    task::{
        committed::write_error,
        format::{MovePhase, TableMarker, metadata::OffsetMetadata},
        input::{Input, InputProgress},
    },
};

impl Task {
    /// Sets the marker that is committed with the offsets of a table's source partition.
    pub fn set_table_marker(&mut self, partition: &TopicPartition, marker: TableMarker) {
        if let Some(input) = self.inputs.iter_mut().find(|input| input.partition() == partition) {
            input.set_table_marker(marker);
        }
    }

    /// Makes the task take part in the next commit although it has processed no record.
    pub fn require_commit(&mut self) {
        self.ops.dirty = true;
    }

    /// Returns whether the task has done any work since the last commit.
    pub fn is_dirty(&self) -> bool {
        self.ops.dirty
    }

    /// Flushes the record caches downstream and to the producer.
    pub fn flush_caches(&self) -> Result<()> {
        if self.ops.dirty {
            self.ops.graph.flush_caches().map_err(|e| self.failure(*e))?;
        }
        Ok(())
    }

    /// Returns whether a commit would change anything.
    pub fn needs_commit(&self) -> bool {
        self.ops.dirty || self.awaits_flush || self.inputs.iter().any(Input::needs_commit)
    }

    /// Treats all buffered records as processed. Used only as an injected bug.
    pub fn drop_what_was_fetched(&mut self) {
        self.inputs.iter_mut().for_each(Input::skip_buffered);
    }

    pub fn uncommitted_bytes(&self) -> usize {
        self.ops.graph.state().uncommitted_bytes() + self.output.held_bytes()
    }

    /// Makes the next commit include the offsets of these partitions, even if they have not moved.
    pub fn recommit(&mut self, should_recommit: impl FnMut(&TopicPartition) -> bool) {
        self.inputs.recommit(should_recommit);
    }

    /// Adds the held changelog records to the commit that is starting. The caches must have been flushed.
    pub fn release_changes(&self) -> Result<()> {
        self.output.release(|_| true)
    }

    /// Between commits, releases a store's held changelog records if no record cache still has output that they caused.
    pub fn release_sent_changes(&self) -> Result<()> {
        let is_sent = |store: &StoreIndex| self.ops.graph.state().cached_updates(*store) == 0;
        self.output
            .release(|affected| affected.is_some_and(|stores| stores.iter().all(is_sent)))
    }

    /// Copies the task's progress to topics, where it survives an offset reset: the event time of each operator
    /// (`time/clocks.rs`), and the checkpoints of ordered inputs (`input/order/merge/recovery.rs`). Returns whether any record was
    /// written. Such records need a commit.
    ///
    /// Under exactly-once, call it after flushing the caches, so that the records are in the transaction. Otherwise
    /// call it after the commit has succeeded, because the records must never be ahead of the committed offsets.
    pub fn log_progress(&mut self, in_transaction: bool, wall_ms: i64) -> Result<bool> {
        self.time.record_work(if in_transaction {
            self.ops.dirty
        } else {
            self.committed.had_work()
        });
        let ordered = self.inputs.ordered();
        let mut has_written = ordered.map_or(Ok(false), |(order, inputs)| {
            order.log_checkpoints(inputs, &self.logs, self.ops.dirty)
        })?;
        // A promotion may be writing to a changelog. The checkpoint must not pass its records.
        if !self.is_frozen() {
            has_written |= self.time.log_clocks(&self.ops, self.committed.stores(), wall_ms)?;
        }
        // A dirty task commits an offset. Without an offset, the group coordinator could not fence the transaction.
        self.ops.dirty |= has_written && in_transaction;
        self.awaits_flush = has_written && !in_transaction;
        Ok(has_written)
    }

    /// Returns the offsets that differ from the committed ones.
    ///
    /// If `signed` is set and the task did work without moving an offset, one offset is still returned. The caller adds
    /// a *signature* to its metadata: a number that identifies the commit, so that an unknown outcome can be resolved.
    pub fn offsets_to_commit(&mut self, signed: bool) -> Vec<OffsetToCommit> {
        let common = OffsetMetadata {
            work: self.time.report_work(&self.ops),
            keys_checked: self.keys_checked,
            by_input: self.by_input,
            ..OffsetMetadata::default()
        };
        self.committed.begin(&self.ops);
        let (task, needs_one) = ((&self.ops, &self.logs), signed && self.ops.dirty);
        self.committed
            .offsets(&mut self.inputs, task, &common, needs_one, self.compact_offsets)
    }

    /// Lets the task process records while its commit is in flight. If the commit fails, the task must be closed.
    pub fn stage(&mut self) -> Result<()> {
        self.sleeps &= !self.ops.dirty;
        self.committed.stage(&mut self.inputs, &mut self.ops, &self.logs)
    }

    /// Returns the progress that the current commit includes.
    pub fn committing_progress(&self) -> impl Iterator<Item = InputProgress<'_>> {
        self.committed.progress(&self.inputs)
    }

    /// Writes a successful commit's changes to the database, together with their changelog positions.
    pub fn committed(&mut self, positions: Vec<(StoreIndex, i64)>) -> Result<()> {
        self.sleeps = false;
        self.committed
            .apply(&mut self.inputs, &mut self.ops, &self.logs, positions)
    }

    /// Lets operators delete the rows whose output a successful commit has acknowledged. Returns whether another commit is due.
    pub fn output_acknowledged(&mut self) -> Result<bool> {
        let wrote = self.ops.graph.output_acknowledged().map_err(|e| self.failure(*e))?;
        let wrote = self.committed.add_witnesses(&self.ops) || wrote;
        self.ops.dirty |= wrote;
        Ok(wrote)
    }

    /// Returns the offsets that the group coordinator has accepted.
    pub fn committed_offsets(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        self.inputs
            .iter()
            .filter_map(|i| Some((i.partition(), i.committed_offset()?)))
    }

    /// Writes rows without their changelog offsets. Used only as an injected bug.
    pub fn write_state_early(&mut self) -> Result<()> {
        self.ops
            .graph
            .state()
            .commit(&[])
            .map_err(|e| write_error(e, &self.ops))
    }

    pub fn move_phase(&self) -> Option<MovePhase> {
        self.committed.migration_phase()
    }

    /// Sets the phase for the next commit. `None` ends the move.
    pub fn set_move_phase(&mut self, phase: Option<MovePhase>) {
        self.committed.set_migration_phase(phase);
        self.require_commit();
    }

    /// Returns whether all records from before the move have been processed.
    pub fn is_drained(&self) -> bool {
        self.inputs.iter().all(Input::has_processed_to_limit) && !self.ops.graph.is_emitting()
    }

    /// Returns the newest timestamp and the time of each clock in the offset metadata of another task that is moving.
    pub fn clocks_in(&self, metadata: &str) -> Vec<[i64; 2]> {
        let (committed, newest, now) = (OffsetMetadata::decode(metadata).operators.clocks, -1, -1);
        let clocks = self.ops.graph.clocks().saved_clocks();
        let clocks = clocks.map(|(id, own)| committed.get(id, SavedClock { newest, now, ..own }));
        clocks.map(|clock| [clock.newest, clock.now]).collect()
    }
}
