//! The task's steps between the start of a commit and its success.

use super::{InputProgress, Lineage, LogPosition, Task, input::Input};
use crate::{
    error::{Error, ErrorKind, Result},
    failpoint::fail_point,
    mutants::{Mutant, is_injected},
    state::{StateError, StoreIndex},
};

/// A snapshot of a task, taken together with its offsets for a commit.
pub(super) struct CommitSnapshot {
    was_dirty: bool,
    /// The source positions, if the database has to record them.
    sources: Option<Vec<LogPosition>>,
    /// The number of processed records and their highest timestamp, per input.
    progress: Vec<(u64, Option<i64>)>,
}

impl Task {
    /// Takes the snapshot. Any later work belongs to the next commit.
    fn take_snapshot(&mut self) -> CommitSnapshot {
        self.sleeps &= !self.dirty;
        let mut has_offsets = false;
        for input in self.inputs.iter_mut().filter(|input| input.attempted.is_some()) {
            (input.recommit, has_offsets) = (false, true);
        }
        let progress = self.inputs.iter().map(Input::progress);
        let sources = self.inputs.iter().filter_map(Input::log_position);
        CommitSnapshot {
            progress: progress.map(|input| (input.processed, input.newest_ms)).collect(),
            sources: (self.logs.has_stores && (self.dirty || has_offsets)).then(|| sources.collect()),
            was_dirty: std::mem::take(&mut self.dirty),
        }
    }

    /// Copies the task's progress to topics, where it survives an offset reset: the event time of each operator
    /// (`clocks.rs`), and the checkpoints of ordered inputs (`order/recovery.rs`). Returns whether any record was
    /// written. Such records need a commit.
    ///
    /// Under exactly-once, call it after flushing the caches, so that the records are in the transaction. Otherwise
    /// call it after the commit has succeeded, because the records must never be ahead of the committed offsets.
    pub fn log_progress(&mut self, in_transaction: bool, wall_ms: i64) -> Result<bool> {
        self.clock_log.record_work(if in_transaction {
            self.dirty
        } else {
            self.committed_work
        });
        let mut has_written = match &self.order {
            Some(order) => order.log_checkpoints(&mut self.inputs, &self.logs)?,
            None => false,
        };
        let stores = self.changelogs.stores();
        let has_clocks = match self.is_frozen() {
            // A promotion may be writing to a changelog. The checkpoint must not pass its records.
            true => Ok(false),
            false => self.clock_log.write(&self.graph, stores, self.time.rewound, wall_ms),
        };
        has_written |= has_clocks.map_err(|e| e.task(self.name.clone()))?;
        // A dirty task commits an offset. Without an offset, the group coordinator could not fence the transaction.
        self.dirty |= has_written && in_transaction;
        self.awaits_flush = has_written && !in_transaction;
        Ok(has_written)
    }

    /// Lets the task process records while its commit is in flight. If the commit fails, the task must be closed.
    pub fn stage(&mut self) -> Result<()> {
        if self.dirty {
            self.graph.state().stage().map_err(|e| self.write_error(e))?;
        }
        self.commit_snapshot = Some(self.take_snapshot());
        Ok(())
    }

    /// Returns the progress that the current commit includes.
    pub fn committing_progress(&self) -> impl Iterator<Item = InputProgress<'_>> {
        self.progress().enumerate().map(|(n, mut input)| {
            if let Some(snapshot) = &self.commit_snapshot {
                (input.processed, input.newest_ms) = snapshot.progress[n];
            }
            input
        })
    }

    /// Writes a successful commit's changes to the database, together with their changelog positions.
    pub fn committed(&mut self, mut positions: Vec<(StoreIndex, i64)>) -> Result<()> {
        let is_staged = self.commit_snapshot.is_some() && !is_injected(Mutant::LaterWritesCommitted);
        let snapshot = self.commit_snapshot.take().unwrap_or_else(|| self.take_snapshot());
        positions.retain(|_| !self.moving.shares_changelogs);
        let advanced = self.changelogs.advance(&positions, self.id().partition);
        advanced.map_err(|e| e.task(self.name.clone()))?;
        self.committed_work = snapshot.was_dirty;
        self.sleeps = false;
        let state = self.graph.state();
        if let Some(sources) = &snapshot.sources {
            let lineage = self.changelogs.lineage_at(&self.logs, sources);
            state.note(Lineage::NOTE, &lineage.to_bytes());
        }
        for input in &mut self.inputs {
            input.committed = input.attempted.take().or(input.committed.take());
        }
        self.changelogs.add_source_offsets(&self.inputs, &mut positions);
        if snapshot.was_dirty || snapshot.sources.is_some() || !positions.is_empty() {
            let written = match is_staged {
                true => state.commit_staged(&positions),
                false => state.commit(&positions),
            };
            written.map_err(|e| self.write_error(e))?;
        }
        fail_point("commit.applied");
        Ok(())
    }

    /// Writes rows without their changelog offsets. Used only as an injected bug.
    pub fn write_state_early(&mut self) -> Result<()> {
        self.graph.state().commit(&[]).map_err(|e| self.write_error(e))
    }

    fn write_error(&self, error: StateError) -> Error {
        Error::new(ErrorKind::State, "the state cannot be written")
            .task(self.name.clone())
            .caused_by(error)
    }
}
