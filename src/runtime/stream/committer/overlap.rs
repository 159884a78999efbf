//! Processes records while an exactly-once commit is in flight.
//!
//! The store writes of that commit are *staged*: tasks can read them, but they are not in the database yet. The output
//! of later records is held in memory. If the commit fails, the staged writes and the held output are dropped, so the
//! thread never depends on more than one unresolved commit.

use super::{CommitPurpose, Committer};
use crate::{
    cluster::{ClusterError, ErrorClass},
    error::{Error, Result},
    runtime::stream::tasks::TaskManager,
    task::Task,
};

/// Processing overlaps a commit only while every iteration of the thread's loop takes less than `transaction_timeout /
/// STEP_TIMEOUT_DIVISOR`. A longer one could delay the commit until the transaction expires.
const STEP_TIMEOUT_DIVISOR: u32 = 20;

/// How the thread reacts to an error.
pub(in crate::runtime::stream) enum Recovery {
    Abort(ClusterError),
    Fail(Error),
}

#[derive(Default)]
pub(super) struct Overlap {
    has_begun: bool,
    /// Set if processing failed during the commit. The thread reacts only after the commit has ended, because the
    /// commit may already have succeeded.
    recovery: Option<Recovery>,
}

impl Committer {
    /// Returns whether a commit is in flight, and the work since its start has not failed.
    pub(in crate::runtime::stream) fn is_in_flight(&self) -> bool {
        self.commit.in_flight().is_some() && self.overlap.recovery.is_none()
    }

    /// Defers the recovery from an error in the overlapping work until the outcome of the commit is known.
    pub(in crate::runtime::stream) fn defer(&mut self, recovery: Recovery) {
        self.overlap.recovery = Some(recovery);
    }

    pub(in crate::runtime::stream) fn take_deferred(&mut self) -> Option<Recovery> {
        self.overlap.recovery.take()
    }

    /// Returns whether processing may continue during this commit. Only a regular commit allows that. The first commit
    /// after an abort does not, which guarantees that the thread makes progress between two aborts.
    pub(in crate::runtime::stream) fn may_overlap(&self, tasks: &TaskManager) -> bool {
        let config = &self.cx.config;
        let is_regular_commit = matches!(self.purpose, CommitPurpose::Regular) && !tasks.has_preparations();
        let is_healthy = self.aborts_in_a_row == 0 && self.output.can_overlap();
        let is_quick = self.longest_step < config.transaction_timeout / STEP_TIMEOUT_DIVISOR;
        let used_bytes = || tasks.running().map(Task::uncommitted_bytes).sum::<usize>() + self.output.held_bytes();
        is_regular_commit
            && is_healthy
            && is_quick
            && !tasks
                .running()
                .any(|task| task.is_frozen() && task.logs().wants_reopening)
            && !tasks.is_commit_requested()
            && (!self.overlap.has_begun || used_bytes() < config.uncommitted_limit())
    }

    pub(in crate::runtime::stream) fn begin_overlap(&mut self, tasks: &mut TaskManager) -> Result<()> {
        let Some(commit) = self.commit.in_flight().filter(|_| !self.overlap.has_begun) else {
            return Ok(());
        };
        self.overlap.has_begun = true;
        // `may_overlap` stops processing at `uncommitted_limit`, so only a single record with a huge output can reach
        // twice that size.
        self.output
            .begin_overlap(commit, self.cx.config.uncommitted_limit().saturating_mul(2));
        tasks.running_mut().try_for_each(Task::stage)
    }

    /// Sends the held output, after the commit has succeeded and the tasks have applied it.
    pub(super) fn end_overlap(&mut self) {
        self.overlap.has_begun = false;
        if self.overlap.recovery.is_some() {
            return self.output.cancel_overlap();
        }
        if let Err(cause) = self.output.end_overlap() {
            self.overlap.recovery = Some(match cause.class {
                ErrorClass::Fatal => Recovery::Fail(cause.into()),
                _ => Recovery::Abort(cause),
            });
        }
    }

    /// Discards the held output after an abort.
    pub(super) fn cancel_overlap(&mut self) {
        self.overlap.has_begun = false;
        self.output.cancel_overlap();
        self.overlap
            .recovery
            .take_if(|recovery| matches!(recovery, Recovery::Abort(_)));
    }
}
