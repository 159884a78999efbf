//! Schedules the commits of a stream thread and handles their outcomes.

use std::{sync::atomic::Ordering::SeqCst, time::Duration};

use super::{BACKOFF, StreamThread, offsets::Io, slot::Slot};
use crate::{
    clock::Now,
    cluster::{ClusterError, ErrorClass, TaskId, TaskLists, codes},
    commit::{Attempt, CommitStep, Outcome},
    error::{Error, Result},
    failpoint::fail_point,
    metrics::counters::add,
    mutants::{Mutant, is_injected},
    runtime::{Next, updater::Command},
};

/// The reason for the commit in progress.
#[derive(Debug)]
pub(super) enum Purpose {
    /// Initializes the first producer.
    Init,
    Regular,
    /// Precedes the revocation of these tasks.
    Revoke(TaskLists),
    /// Discards all work since the last commit.
    Abort,
}

/// The thread fails after this many consecutive aborts.
const MAX_ABORTS: u32 = 20;
/// The number of aborts over which the backoff grows.
const BACKOFF_STEPS: u32 = 10;
/// The errors of a commit by a member that the group has removed.
const REMOVED: [i32; 2] = [codes::UNKNOWN_MEMBER_ID, codes::FENCED_MEMBER_EPOCH];
/// The longest wait during a commit, in case a client misses a wake-up.
const POLL: Duration = Duration::from_millis(20);

impl StreamThread {
    pub(super) fn commit_is_due(&mut self, now: Now, commits_early: bool) -> bool {
        let mut needed = self.output.in_transaction();
        let mut bytes = 0;
        for task in self.slots.values().filter_map(Slot::running) {
            needed |= task.needs_commit();
            bytes += task.uncommitted_bytes();
        }
        if !needed {
            self.cx.state.mark_progress(self.cx.index, now.elapsed);
        }
        if needed && bytes > self.cx.config.uncommitted_limit() {
            add(&self.cx.metrics.forced_commits, 1);
            return true;
        }
        self.commit_requested |= self.commits_wanted != self.cx.stop.commits_wanted();
        needed && (commits_early || self.commit_requested || now.elapsed >= self.next_commit)
    }

    /// Lets changelogs catch up with the output while the thread is idle. A table that is restored behind its output
    /// retracts old values a second time.
    pub(super) fn log_held_changes(&self, now: Now) -> Result<()> {
        if self.output.accepts_changes(now.elapsed) {
            let mut tasks = self.slots.values().filter_map(Slot::running);
            tasks.try_for_each(|task| task.release_sent_changes())?;
        }
        match self.output.send_released() {
            Err(error) if error.class == ErrorClass::Retry => Ok(()),
            sent => Ok(sent?),
        }
    }

    pub(super) fn anything_to_commit(&self) -> bool {
        self.output.in_transaction() || self.slots.values().filter_map(Slot::running).any(|t| t.needs_commit())
    }

    pub(super) fn begin_commit(&mut self, purpose: Purpose, now: Now) -> Result<()> {
        // Set the purpose first: if a flush fails, the tasks must still be revoked after the abort.
        self.purpose = purpose;
        self.commit_requested = false;
        self.idle_commit.commit_begins(now.elapsed);
        let span = self.notes.commit_begins(self.cx.index, now);
        let _within = span.enter();
        let signed = self.cx.config.exactly_once();
        self.commits_wanted = self.cx.stop.commits_wanted();
        let mut offsets = Vec::new();
        for task in self.slots.values_mut().filter_map(Slot::running_mut) {
            if task.is_dirty() {
                self.caches.begin_turn(task);
                self.caches.flush_all(task)?;
                fail_point("commit.caches_flushed");
            }
            if signed {
                task.log_progress(true, now.wall_ms)?;
            }
            task.release_changes()?;
            task.update_epochs(self.consumer.as_ref());
            offsets.extend(task.offsets_to_commit(signed));
            if is_injected(Mutant::StateBeforeTransaction) {
                task.write_state_early()?;
            }
        }
        let mut attempt = Attempt::new(offsets);
        if signed {
            self.signature = self.signature.wrapping_add(1);
            attempt = attempt.signed(self.signature);
            self.limit.begin_commit(self.output.records_sent(), now.elapsed);
        }
        self.cx.metrics.committing.fetch_or(self.bit(), SeqCst);
        self.commit.start_commit(attempt);
        Ok(())
    }

    /// Returns this thread's bit in [`Metrics::committing`](crate::metrics::counters::Metrics).
    fn bit(&self) -> u64 {
        1 << (self.cx.index % 64)
    }

    /// Starts discarding all work since the last commit.
    pub(super) fn abort(&mut self, cause: ClusterError) {
        tracing::warn!(thread = self.cx.index, error = %cause, class = ?cause.class, "everything since the last commit is undone");
        self.purpose = match std::mem::replace(&mut self.purpose, Purpose::Abort) {
            // The group is waiting for these tasks, so revoke them after the abort.
            Purpose::Revoke(lists) => Purpose::Revoke(lists),
            _ => Purpose::Abort,
        };
        self.commit.start_abort(cause);
    }

    pub(super) fn step_commit(&mut self, now: Now) -> Result<Next> {
        let span = self.notes.commit.clone();
        let _within = span.enter();
        let mut io = Io {
            output: &self.output,
            offsets: &mut self.offsets,
            member: &self.link.shared,
        };
        match self.commit.step(&mut io, now.elapsed) {
            CommitStep::Pending { wake_at } => {
                self.cx.state.waits_for(self.cx.index, self.commit.waits_for());
                let limit = now.elapsed + POLL;
                Ok(Next::WaitUntil(wake_at.map_or(limit, |at| at.min(limit))))
            }
            CommitStep::Done(outcome) if self.settle_starts(&outcome, now) => Ok(Next::Again),
            CommitStep::Done(outcome) => {
                let settled = self.settle(outcome, now);
                self.cx.metrics.committing.fetch_and(!self.bit(), SeqCst);
                settled.map(|()| Next::Again)
            }
        }
    }

    fn settle(&mut self, outcome: Outcome, now: Now) -> Result<()> {
        self.next_commit = now.elapsed + self.cx.config.effective_commit_interval();
        self.notes.commit = tracing::Span::none();
        let long_work = self.take_long_work();
        match outcome {
            Outcome::Ready => {}
            Outcome::Committed => {
                self.aborts_in_a_row = 0;
                self.limit.committed(now.elapsed);
                self.idle_commit.committed(now.elapsed);
                self.cx.state.mark_progress(self.cx.index, now.elapsed);
                add(&self.cx.metrics.commits, 1);
                self.notes
                    .is_committed(self.slots.values().filter_map(Slot::running), now);
                for task in self.slots.values_mut().filter_map(Slot::running_mut) {
                    let positions = self.output.take_positions(task.id());
                    // A successful commit proves ownership, so this state is the latest.
                    task.graph().state().is_whole_at_ms(now.wall_ms);
                    // An error leaves `purpose` unchanged, so a pending revocation follows the recovery.
                    task.committed(positions)?;
                    for (partition, offset) in task.committed_offsets() {
                        self.cx.updater.processed.record_commit(partition, offset);
                    }
                }
                self.output.forget_positions();
                self.end_overlap();
                let mut wrote = false;
                for task in self.slots.values_mut().filter_map(Slot::running_mut) {
                    wrote |= !self.cx.config.exactly_once() && task.log_progress(false, now.wall_ms)?;
                    wrote |= task.output_acknowledged()?;
                }
                if wrote && matches!(self.purpose, Purpose::Revoke(_)) {
                    // Otherwise the next owner would repeat the output of the rows that were just deleted.
                    let purpose = std::mem::replace(&mut self.purpose, Purpose::Regular);
                    return self.begin_commit(purpose, now);
                }
            }
            Outcome::Aborted(mut e) | Outcome::Migrated(mut e) => {
                if let Some(work) = long_work {
                    e.message = format!("{}; {work}", e.message);
                    tracing::warn!(thread = self.cx.index, error = %e, "uncommitted work was aborted and is repeated");
                }
                self.restart_tasks(e, now)?;
            }
            Outcome::Failed(e) => return Err(e.into()),
        }
        if let Purpose::Revoke(lists) = std::mem::replace(&mut self.purpose, Purpose::Regular) {
            self.revoke(&lists);
        }
        Ok(())
    }

    /// Describes work since the last commit that took long enough to be the reason for an abort.
    fn take_long_work(&mut self) -> Option<String> {
        let (step, timeout) = (
            std::mem::take(&mut self.longest_step),
            self.cx.config.transaction_timeout,
        );
        let tasks = self.slots.values().filter_map(Slot::running);
        let (call, place) = tasks.filter_map(|task| task.graph().take_longest_call()).max()?;
        (self.cx.config.exactly_once() && step >= timeout / 2).then(|| {
            format!(
                "work that a commit cannot interrupt took {step:.1?}, and its longest function call {call:.1?} ({place}); \
                 do less for one record or punctuation, or raise transaction_timeout ({timeout:?})"
            )
        })
    }

    /// Restarts every task from its last commit. The next heartbeat shows whether it is still assigned.
    fn restart_tasks(&mut self, cause: ClusterError, now: Now) -> Result<()> {
        add(&self.cx.metrics.aborts, 1);
        // A removed member fails every commit until a heartbeat makes it rejoin, however long that takes.
        let rejected_as = self.link.shared.identity().filter(|_| REMOVED.contains(&cause.code));
        let awaits_heartbeat = rejected_as.is_some() && rejected_as == self.rejected_as;
        self.rejected_as = rejected_as;
        if !awaits_heartbeat || self.aborts_in_a_row < BACKOFF_STEPS {
            self.aborts_in_a_row += 1;
        }
        self.interleaving.aborted();
        if self.cx.config.exactly_once() {
            self.limit.aborted(self.output.records_sent(), now.elapsed);
        }
        if self.aborts_in_a_row > MAX_ABORTS {
            let times = self.aborts_in_a_row;
            return Err(Error::from(cause).after(&format!("{times} commits in a row failed, the last one")));
        }
        if is_injected(Mutant::StateBeforeCommit) {
            for task in self.slots.values_mut().filter_map(Slot::running_mut) {
                let positions = self.output.take_positions(task.id());
                task.committed(positions)?;
            }
        }
        self.cancel_overlap();
        self.output.forget_positions();
        if is_injected(Mutant::NoSeekBack) {
            return Ok(());
        }
        let running: Vec<TaskId> = self
            .slots
            .iter()
            .filter(|(_, s)| s.is_running())
            .map(|(id, _)| *id)
            .collect();
        for id in running {
            self.revive(id);
        }
        for task in self.corrupt_tasks.drain(..) {
            self.cx.updater.send(Command::Wipe(task));
        }
        let at_once = !matches!(cause.class, ErrorClass::Migrated | ErrorClass::Corrupted);
        let pause = if at_once { Duration::ZERO } else { BACKOFF };
        self.resume_at = now.elapsed + pause * self.aborts_in_a_row.min(BACKOFF_STEPS);
        Ok(())
    }
}
