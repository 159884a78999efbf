//! What a task has committed, and its steps between the start of a commit and its success.

mod evidence;
mod logged;
mod moves;
mod offsets;

pub use evidence::{ManifestMark, Witnesses};
pub(super) use logged::Changelogs;
pub use logged::LoggedStore;
pub use moves::Succession;

use super::{
    format::{HistoryPhase, Lineage, LogPosition, MovePhase},
    input::{Input, InputProgress, TaskLogs},
    operators::Operators,
};
use crate::{
    error::{Error, ErrorKind, Result},
    failpoint::fail_point,
    mutants::{Mutant, is_injected},
    state::{StateError, internal::StoreIndex},
};

/// A snapshot of a task, taken together with its offsets for a commit.
struct CommitSnapshot {
    was_dirty: bool,
    /// The source positions, if the database has to record them.
    sources: Option<Vec<LogPosition>>,
    /// The number of processed records and their highest timestamp, per input.
    progress: Vec<(u64, Option<i64>)>,
}

pub(super) struct Committed {
    changelogs: Changelogs,
    /// The snapshot for the commit in flight, if the task has continued processing since it began.
    snapshot: Option<CommitSnapshot>,
    /// Whether the last commit included any work.
    had_work: bool,
    /// The warm-start phase when the task was opened. It is still committed after the topology stops using
    /// `history_before`, so that a later version with `history_before` knows that the history was already processed.
    history_phase: Option<HistoryPhase>,
    /// The phase of the key migration that the task takes part in.
    migration_phase: Option<MovePhase>,
    /// Whether a key migration writes records to the changelogs that are not in the task's stores. Their positions must
    /// then not be used as checkpoints.
    shares_changelogs: bool,
    witnesses: Vec<Witnesses>,
}

impl Committed {
    pub(super) fn new(inputs: &[Input], changelogs: Changelogs, migration_phase: Option<MovePhase>) -> Self {
        Self {
            changelogs,
            snapshot: None,
            had_work: false,
            history_phase: inputs.iter().filter_map(|input| input.metadata().history_phase).max(),
            migration_phase,
            shares_changelogs: matches!(migration_phase, Some(MovePhase::Send | MovePhase::Sent)),
            witnesses: Vec::new(),
        }
    }

    pub(super) fn stores(&self) -> &[LoggedStore] {
        self.changelogs.stores()
    }

    pub(super) fn had_work(&self) -> bool {
        self.had_work
    }

    pub(super) fn migration_phase(&self) -> Option<MovePhase> {
        self.migration_phase
    }

    pub(super) fn set_migration_phase(&mut self, phase: Option<MovePhase>) {
        self.migration_phase = phase;
        self.shares_changelogs |= phase == Some(MovePhase::Send);
    }

    pub(super) fn set_witnesses(&mut self, mut witnesses: Vec<Witnesses>, ops: &Operators) {
        Witnesses::share(&mut witnesses, ops.graph.marks());
        self.witnesses = witnesses;
    }

    pub(super) fn begin(&mut self, ops: &Operators) {
        (self.witnesses.iter_mut()).for_each(|own| own.begin_commit(&ops.graph, self.changelogs.stores()));
    }

    /// Returns whether the last commit has given a witness. Only the next one can store it, because it has an offset.
    pub(super) fn add_witnesses(&mut self, ops: &Operators) -> bool {
        let (marks, stores) = (ops.graph.marks(), self.changelogs.stores());
        let mut is_new = false;
        (self.witnesses.iter_mut()).for_each(|own| is_new |= own.end_commit(marks, stores));
        is_new
    }

    /// Takes the snapshot. Any later work belongs to the next commit.
    fn take_snapshot(inputs: &mut [Input], ops: &mut Operators, logs: &TaskLogs) -> CommitSnapshot {
        let mut has_offsets = false;
        inputs.iter_mut().for_each(|input| has_offsets |= input.join_commit());
        let progress = inputs.iter().map(Input::progress);
        let sources = inputs.iter().filter_map(Input::log_position);
        CommitSnapshot {
            progress: progress.map(|input| (input.processed, input.newest_ms)).collect(),
            sources: (logs.has_stores && (ops.dirty || has_offsets)).then(|| sources.collect()),
            was_dirty: std::mem::take(&mut ops.dirty),
        }
    }

    pub(super) fn stage(&mut self, inputs: &mut [Input], ops: &mut Operators, logs: &TaskLogs) -> Result<()> {
        if ops.dirty {
            ops.graph.state().stage().map_err(|e| write_error(e, ops))?;
        }
        self.snapshot = Some(Self::take_snapshot(inputs, ops, logs));
        Ok(())
    }

    pub(super) fn progress<'a>(&'a self, inputs: &'a [Input]) -> impl Iterator<Item = InputProgress<'a>> {
        inputs.iter().map(Input::progress).enumerate().map(|(n, mut input)| {
            if let Some(snapshot) = &self.snapshot {
                (input.processed, input.newest_ms) = snapshot.progress[n];
            }
            input
        })
    }

    pub(super) fn apply(
        &mut self,
        inputs: &mut [Input],
        ops: &mut Operators,
        logs: &TaskLogs,
        mut positions: Vec<(StoreIndex, i64)>,
    ) -> Result<()> {
        let is_staged = self.snapshot.is_some() && !is_injected(Mutant::LaterWritesCommitted);
        let snapshot = self
            .snapshot
            .take()
            .unwrap_or_else(|| Self::take_snapshot(inputs, ops, logs));
        positions.retain(|_| !self.shares_changelogs);
        let advanced = self.changelogs.advance(&positions, ops.id.partition);
        advanced.map_err(|e| e.task(ops.name.clone()))?;
        self.had_work = snapshot.was_dirty;
        let state = ops.graph.state();
        if let Some(sources) = &snapshot.sources {
            let lineage = self.changelogs.lineage_at(logs, sources);
            state.note(Lineage::NOTE, &lineage.to_bytes());
        }
        inputs.iter_mut().for_each(Input::finish_commit);
        self.changelogs.add_source_offsets(inputs, &mut positions);
        if snapshot.was_dirty || snapshot.sources.is_some() || !positions.is_empty() {
            let written = match is_staged {
                true => state.commit_staged(&positions),
                false => state.commit(&positions),
            };
            written.map_err(|e| write_error(e, ops))?;
        }
        fail_point("commit.applied");
        Ok(())
    }
}

pub(super) fn write_error(error: StateError, ops: &Operators) -> Error {
    Error::new(ErrorKind::State, "the state cannot be written")
        .task(ops.name.clone())
        .caused_by(error)
}
