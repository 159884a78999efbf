//! Processes records while an exactly-once commit is in flight.
//!
//! The tasks stage the store writes of that commit, and the output of later records is held. Both are dropped if the commit
//! fails, so the thread never depends on more than one open outcome.

use std::time::Duration;

use super::{Recovery, StreamThread, commits::Purpose, slot::Slot, work::Work};
use crate::{clock::Now, cluster::ErrorClass, error::Result, runtime::Next, task::Task};

/// Short, because the commit's next request waits for the end of a round.
const ROUND: Duration = Duration::from_millis(2);
/// Work that a commit cannot interrupt may take the transaction timeout divided by this. Longer steps could make it
/// expire.
const TIMEOUT_SHARE: u32 = 20;

#[derive(Default)]
pub(super) struct Overlap {
    is_staged: bool,
    /// An error of the later records waits for the outcome, because the earlier ones may be committed already.
    recovery: Option<Recovery>,
}

impl Overlap {
    pub(super) fn take_recovery(&mut self) -> Option<Recovery> {
        self.recovery.take()
    }
}

impl StreamThread {
    /// Runs one round if the commit allows it. `next` is the commit's own wake-up.
    pub(super) fn work_during_commit(&mut self, next: Next, now: Now) -> Next {
        let Next::WaitUntil(at) = next else { return next };
        match self.overlap_round(now) {
            Ok(Work { any: true, .. }) => Next::Again,
            Ok(Work { wake_at, .. }) => Next::WaitUntil(wake_at.map_or(at, |wake_at| wake_at.min(at))),
            Err(error) => {
                self.overlap.recovery = Some(self.recovery_from(error, true));
                Next::Again
            }
        }
    }

    fn overlap_round(&mut self, now: Now) -> Result<Work> {
        if self.commit.in_flight().is_none() || self.overlap.recovery.is_some() {
            return Ok(Work::default());
        }
        let wake_at = self.paused_until(now)?;
        if wake_at.is_some() || !self.may_overlap() {
            return Ok(Work {
                wake_at,
                ..Work::default()
            });
        }
        self.stage()?;
        Ok(self.work(now, ROUND)?.0)
    }

    /// Only plain processing overlaps. The first commit after an abort does not, so that each abort is followed by progress.
    fn may_overlap(&self) -> bool {
        let config = &self.cx.config;
        let is_plain = matches!(self.purpose, Purpose::Regular)
            && self.events.is_empty()
            && self.leaving.is_none()
            && self.starts.waiting.is_empty()
            && self.key_migrations.is_empty()
            && self.migrations.is_empty()
            && !self.slots.keys().any(|id| self.backfills.is_pending(*id));
        let is_healthy = self.aborts_in_a_row == 0 && self.output.can_overlap();
        let is_quick = self.longest_step < config.transaction_timeout / TIMEOUT_SHARE;
        let used = || {
            let tasks = self.slots.values().filter_map(Slot::running);
            tasks.map(Task::uncommitted_bytes).sum::<usize>() + self.output.held_bytes()
        };
        is_plain
            && is_healthy
            && is_quick
            && !self.commit_requested
            && (!self.overlap.is_staged || used() < config.uncommitted_limit())
    }

    fn stage(&mut self) -> Result<()> {
        let Some(commit) = self.commit.in_flight().filter(|_| !self.overlap.is_staged) else {
            return Ok(());
        };
        self.overlap.is_staged = true;
        // Rounds end at `uncommitted_bytes`, so only a single record with a huge output can reach this limit.
        self.output
            .begin_overlap(commit, self.cx.config.uncommitted_limit().saturating_mul(2));
        self.slots
            .values_mut()
            .filter_map(Slot::running_mut)
            .try_for_each(Task::stage)
    }

    /// Sends the held output, after the commit has succeeded and the tasks have applied it.
    pub(super) fn end_overlap(&mut self) {
        self.overlap.is_staged = false;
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
        self.overlap.is_staged = false;
        self.output.cancel_overlap();
        self.overlap
            .recovery
            .take_if(|recovery| matches!(recovery, Recovery::Abort(_)));
    }
}
