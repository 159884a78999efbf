//! Decides why a task does not process records. A *blocked* task may have work, but must not do it. A task is *asleep* if
//! its last turn found no work, and only a fetch or a commit can change that. The thread still fetches for it.

use std::time::Duration;

use super::Task;
use crate::dsl::internal::TaskGraph;

/// Why a task must not process its next record. If several reasons apply, the first one here counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocked {
    /// A versioned global table has not been read up to the task's time.
    StaleTable,
    /// The database is behind with flushes or compactions.
    Database,
    /// The task has drained for a promotion, and waits for its next role.
    Frozen,
    /// The next record has this timestamp, for which a versioned global table is not complete yet.
    AheadOfTable(i64),
    /// An async operator has no room for another record.
    AsyncCalls,
    /// An operator was interrupted while it emitted results.
    Emitting,
}

impl Blocked {
    /// Returns whether the task must not even fetch, advance its time or punctuate.
    pub fn skips_turn(self) -> bool {
        matches!(self, Self::StaleTable | Self::Database | Self::Frozen)
    }

    /// Returns whether [`waiting`](Self::waiting) can ever find a reason in this graph.
    pub(super) fn may_wait(graph: &TaskGraph) -> bool {
        graph.has_async() || graph.context().waits_for_versions()
    }

    #[inline]
    pub(super) fn waiting(graph: &TaskGraph) -> Option<Self> {
        let ahead = graph.context().awaited_version().map(Self::AheadOfTable);
        ahead.or_else(|| graph.calls().is_full().then_some(Self::AsyncCalls))
    }
}

impl Task {
    pub fn blocked(&self) -> Option<Blocked> {
        let graph = &self.ops.graph;
        if graph.context().has_stale_versions() {
            Some(Blocked::StaleTable)
        } else if self.pause.is_active() {
            Some(Blocked::Database)
        } else if self.is_frozen() {
            Some(Blocked::Frozen)
        } else {
            Blocked::waiting(graph).or_else(|| graph.is_emitting().then_some(Blocked::Emitting))
        }
    }

    /// Returns whether fetched records wait because an earlier one may still arrive, or because their readers are behind.
    pub fn waits_for_order(&self, now: Duration) -> bool {
        let is_held = self.inputs.order().is_some_and(|order| order.holds_back())
            || self.inputs.iter().any(|input| input.is_awaited(now));
        is_held && self.inputs.iter().any(|input| input.unprocessed_count() > 0)
    }

    #[inline]
    pub fn is_asleep(&self) -> bool {
        self.sleeps && !self.ops.dirty
    }

    /// Call it after a complete turn: processing, the time hook and punctuations. Any work makes a task dirty, so for a
    /// clean task, that turn has found none.
    pub fn sleep_if_idle(&mut self, now: Duration) {
        self.sleeps = !self.ops.dirty
            && self.inputs.iter().all(|input| input.awaits_only_fetch(now))
            && !self.may_work_without_input()
            && self.blocked().is_none();
    }

    /// Gives the task its turns again, unless its database is behind.
    pub fn wake(&mut self, now: Duration) {
        self.sleeps = false;
        self.pause.update(self.ops.graph.state().is_behind(), now);
    }

    fn may_work_without_input(&self) -> bool {
        self.inputs.order().is_some()
            || self.time.closes_when_idle()
            || Blocked::may_wait(&self.ops.graph)
            || self.ops.graph.deadlines().wall_clock_timers_wait()
            || self.next_punctuation().is_some()
    }
}
