//! Schedules the commits of a stream thread and handles their outcomes.

mod idle_commit;
mod overlap;
mod overruns;

use std::{rc::Rc, sync::atomic::Ordering::SeqCst, time::Duration};

pub(super) use overlap::Recovery;

use super::{
    context::{BACKOFF, ThreadContext, ThreadHandles},
    executor::{RoundOutcome, TaskExecutor},
    tasks::{Ending, Runnable, TaskManager},
};
use crate::{
    clock::Now,
    cluster::{
        ClusterError, ErrorClass, OffsetToCommit,
        internal::{GroupIdentity, Stopwatch, TaskLists, codes},
    },
    commit::{Attempt, CommitMachine, CommitStep, Outcome, Settings, TransactionLimit},
    error::{Error, Result},
    failpoint::fail_point,
    metrics::{counters::add, thread::MetricsRecorder},
    mutants::{Mutant, is_injected},
    runtime::{Next, hash, shared::link::MemberLink},
    task::Output,
};

/// The reason for the commit in progress.
#[derive(Debug)]
pub(super) enum CommitPurpose {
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
/// The backoff grows with each consecutive abort, up to this number of aborts.
const BACKOFF_STEPS: u32 = 10;
/// The error codes with which a commit fails if the group has removed the member.
const REMOVED_MEMBER_ERRORS: [i32; 2] = [codes::UNKNOWN_MEMBER_ID, codes::FENCED_MEMBER_EPOCH];
/// The longest wait during a commit, in case a client misses a wake-up.
const POLL: Duration = Duration::from_millis(20);
/// How much longer than the transaction timeout a commit may take.
const COMMIT_TIMEOUT_MARGIN: Duration = Duration::from_secs(5);
/// How long the cluster may be unreachable before a thread fails. This is the default `task.timeout.ms` of Kafka
/// Streams.
const TASK_TIMEOUT: Duration = Duration::from_secs(300);

/// The other components of the stream thread, which a commit needs to access.
pub(super) struct Participants<'a> {
    pub(super) tasks: &'a mut TaskManager,
    pub(super) executor: &'a mut TaskExecutor,
    pub(super) recorder: &'a mut MetricsRecorder,
}

/// Decides when a thread commits, and has at most one commit or abort in progress.
pub(super) struct Committer {
    output: Rc<Output>,
    cx: Rc<ThreadContext>,
    link: Rc<MemberLink>,
    commit: CommitMachine,
    limit: TransactionLimit,
    purpose: CommitPurpose,
    overlap: overlap::Overlap,
    next_commit: Duration,
    idle_commit: idle_commit::IdleCommit,
    /// The value of `StopFlags::commit_request_count` when the last commit began.
    served_commit_requests: u64,
    /// Since when the commit has been waiting for a join.
    waits_since: Option<Duration>,
    aborts_in_a_row: u32,
    overruns: overruns::Overruns,
    /// Whether the cause of the abort in progress has been logged.
    is_abort_logged: bool,
    /// The member ID and epoch of the last failed commit, if it failed because the group had removed the member.
    rejected_as: Option<GroupIdentity>,
    /// The ID of the last commit, which is written to the offset metadata. If the outcome of a commit is unknown, the
    /// thread reads the offsets back and looks for this ID.
    signature: i64,
    /// The duration of the longest iteration of the thread's loop since the last commit or abort.
    longest_step: Duration,
    /// Measures the delays by quotas since the last commit or abort.
    delays: Stopwatch,
}

impl Committer {
    pub(super) fn new(ThreadHandles { output, cx, link }: ThreadHandles, now: Now) -> Self {
        let exactly_once = cx.config.exactly_once();
        let mut commit = CommitMachine::new(Settings {
            exactly_once,
            backoff: BACKOFF,
            // By then the coordinator has aborted an unfinished transaction, so fencing it loses nothing.
            commit_timeout: cx.config.transaction_timeout + COMMIT_TIMEOUT_MARGIN,
            task_timeout: TASK_TIMEOUT,
        });
        if exactly_once {
            commit.start_init();
        }
        Self {
            output,
            link,
            commit,
            limit: TransactionLimit::new(cx.config.transaction_timeout),
            purpose: CommitPurpose::Init,
            overlap: overlap::Overlap::default(),
            next_commit: now.elapsed + cx.config.effective_commit_interval(),
            idle_commit: idle_commit::IdleCommit::default(),
            served_commit_requests: 0,
            waits_since: None,
            aborts_in_a_row: 0,
            overruns: overruns::Overruns::default(),
            is_abort_logged: false,
            rejected_as: None,
            signature: first_signature(&cx, now),
            longest_step: Duration::ZERO,
            delays: cx.throttling.stopwatch(),
            cx,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.commit.is_idle()
    }

    pub(super) fn is_flushing(&self) -> bool {
        self.commit.is_flushing()
    }

    /// Returns whether an abort, or the start of the first producer, is in progress.
    pub(super) fn is_starting_over(&self) -> bool {
        self.commit.is_starting_over()
    }

    /// Returns whether the first producer is not ready yet.
    pub(super) fn is_initializing(&self) -> bool {
        matches!(self.purpose, CommitPurpose::Init) && !self.commit.is_idle()
    }

    pub(super) fn next_commit(&self) -> Duration {
        self.next_commit
    }

    pub(super) fn commit_by(&mut self, deadline: Duration) {
        self.next_commit = self.next_commit.min(deadline);
    }

    /// Returns the number of records that the open transaction may still process.
    pub(super) fn remaining_records(&self) -> usize {
        self.limit.room()
    }

    /// Counts the records of a processing round towards the limit of the open transaction.
    pub(super) fn count_round(&mut self, tasks: &mut TaskManager, work: &RoundOutcome, began: Duration) {
        self.limit.add(work.records, self.output.records_sent(), began);
        if self.limit.is_reached() {
            tasks.request_commit();
        }
        self.idle_commit.has_results |= work.records > 0 || work.has_async_progress;
    }

    pub(super) fn count_step(&mut self, duration: Duration) {
        self.longest_step = self.longest_step.max(duration);
    }

    /// Requests a commit if a caller such as `until_caught_up` has asked for one since the last commit began.
    pub(super) fn accept_commit_requests(&self, tasks: &mut TaskManager) {
        if self.served_commit_requests != self.cx.stop.commit_request_count() {
            tasks.request_commit();
        }
    }

    /// Returns whether to commit now. `is_scheduled` is true if the commit interval or `commit_when_idle` calls for a commit.
    pub(super) fn is_due(&self, tasks: &mut TaskManager, now: Now, is_scheduled: bool) -> bool {
        let mut has_uncommitted_work = self.output.in_transaction();
        let mut bytes = 0;
        for task in tasks.running() {
            has_uncommitted_work |= task.needs_commit();
            bytes += task.uncommitted_bytes();
        }
        if !has_uncommitted_work {
            self.cx.state.mark_progress(self.cx.index, now.elapsed);
        }
        if has_uncommitted_work && bytes > self.cx.config.uncommitted_limit() {
            add(&self.cx.metrics.forced_commits, 1);
            return true;
        }
        has_uncommitted_work && (is_scheduled || tasks.is_commit_requested())
    }

    /// Sends held changelog records while the thread is idle. Under at-least-once, a changelog record is held until the
    /// output of the same update is acknowledged. It should not wait for the next commit: after a crash, the restored
    /// table would be older than its output, and would retract old values a second time.
    pub(super) fn log_held_changes(&self, tasks: &TaskManager, now: Now) -> Result<()> {
        if self.output.accepts_changes(now.elapsed) {
            tasks.running().try_for_each(|task| task.release_sent_changes())?;
        }
        match self.output.send_released() {
            Err(error) if error.class == ErrorClass::Retry => Ok(()),
            sent => Ok(sent?),
        }
    }

    pub(super) fn begin(&mut self, purpose: CommitPurpose, parts: Participants<'_>, now: Now) -> Result<()> {
        // Set the purpose first: if a flush fails, the tasks must still be revoked after the abort.
        self.purpose = purpose;
        parts.tasks.clear_commit_request();
        self.idle_commit.record_commit_start(now.elapsed);
        let span = parts.recorder.record_commit_start(self.cx.index, now);
        let _within = span.enter();
        let is_exactly_once = self.cx.config.exactly_once();
        self.served_commit_requests = self.cx.stop.commit_request_count();
        let mut offsets = Vec::new();
        let Runnable {
            mut slots, consumer, ..
        } = parts.tasks.runnable();
        for task in slots.running() {
            if task.is_dirty() {
                parts.executor.flush_caches(task)?;
                fail_point("commit.caches_flushed");
            }
            if is_exactly_once {
                task.log_progress(true, now.wall_ms)?;
            }
            task.release_changes()?;
            task.update_epochs(consumer);
            offsets.extend(task.offsets_to_commit(is_exactly_once));
            if is_injected(Mutant::StateBeforeTransaction) {
                task.write_state_early()?;
            }
        }
        if is_exactly_once {
            self.limit.begin_commit(self.output.records_sent(), now.elapsed);
        }
        if crate::dsl::internal::mutants::is_injected("PromiseBeforeCommit") {
            parts.executor.committed(parts.tasks);
        }
        self.cx.metrics.committing.fetch_or(self.thread_bit(), SeqCst);
        self.commit_offsets(offsets);
        Ok(())
    }

    /// Starts a commit of these offsets, without preparing the running tasks.
    pub(super) fn commit_offsets(&mut self, offsets: Vec<OffsetToCommit>) {
        let mut attempt = Attempt::new(offsets);
        if self.cx.config.exactly_once() {
            self.signature = self.signature.wrapping_add(1);
            attempt = attempt.signed(self.signature);
        }
        self.commit.start_commit(attempt);
    }

    /// Returns this thread's bit in [`Metrics::committing`](crate::metrics::counters::Metrics).
    fn thread_bit(&self) -> u64 {
        1 << (self.cx.index % 64)
    }

    /// Starts discarding all work since the last commit.
    pub(super) fn abort(&mut self, cause: ClusterError) {
        // Log now, because the abort lasts as long as the coordinator is unavailable.
        self.log_abort(&cause);
        self.is_abort_logged = true;
        self.purpose = match std::mem::replace(&mut self.purpose, CommitPurpose::Abort) {
            // The group is waiting for these tasks, so revoke them after the abort.
            CommitPurpose::Revoke(lists) => CommitPurpose::Revoke(lists),
            _ => CommitPurpose::Abort,
        };
        self.commit.start_abort(cause);
    }

    fn log_abort(&self, cause: &ClusterError) {
        tracing::warn!(thread = self.cx.index, error = %cause, class = ?cause.class, "everything since the last commit is undone");
    }

    pub(super) fn step(&mut self, parts: Participants<'_>, now: Now) -> Result<Next> {
        let span = parts.recorder.commit_span.clone();
        let _within = span.enter();
        if self.waits_for_join(now) {
            self.cx
                .state
                .set_wait_reason(self.cx.index, "the group to end a rebalance");
            return Ok(Next::WaitUntil(now.elapsed + POLL));
        }
        let step = self.commit.step(&mut parts.tasks.commit_io(), now.elapsed);
        if self.commit.is_idle() || self.commit.is_starting_over() {
            self.link.shared.generation.end_commit();
        }
        match step {
            CommitStep::Pending { wake_at } => {
                self.cx.state.set_wait_reason(self.cx.index, self.commit.waits_for());
                let limit = now.elapsed + POLL;
                Ok(Next::WaitUntil(wake_at.map_or(limit, |at| at.min(limit))))
            }
            CommitStep::Done(outcome) if parts.tasks.finish_start_offsets_commit(&outcome, now) => Ok(Next::Again),
            CommitStep::Done(outcome) => {
                let result = self.handle_outcome(outcome, parts, now);
                self.cx.metrics.committing.fetch_and(!self.thread_bit(), SeqCst);
                result.map(|()| Next::Again)
            }
        }
    }

    /// Returns whether a commit waits for the new generation. In a long rebalance it risks the old one, because the
    /// transaction would time out.
    fn waits_for_join(&mut self, now: Now) -> bool {
        let must_wait = self.commit.is_about_to_commit_transaction()
            && !self.output.survives_new_generation()
            && !is_injected(Mutant::NewGenerationAborts)
            && !self.link.shared.generation.try_commit();
        self.waits_since = must_wait.then(|| self.waits_since.unwrap_or(now.elapsed));
        (self.waits_since).is_some_and(|since| now.elapsed < since + self.cx.config.transaction_timeout / 2)
    }

    fn handle_outcome(&mut self, outcome: Outcome, parts: Participants<'_>, now: Now) -> Result<()> {
        let tasks = &mut *parts.tasks;
        self.next_commit = now.elapsed + self.cx.config.effective_commit_interval();
        parts.recorder.commit_span = tracing::Span::none();
        let delay = self.describe_delay();
        let (is_throttled, is_disrupted) = (delay.is_some(), self.output.take_disruption());
        let (long_step, gives_up) = self
            .judge_long_step(tasks, &outcome, is_throttled || is_disrupted, now)
            .unzip();
        let long_work = long_step.or(delay);
        let is_abort_logged = std::mem::take(&mut self.is_abort_logged);
        if is_disrupted && !is_throttled && !matches!(outcome, Outcome::Ready) {
            self.limit.excuse();
        }
        match outcome {
            Outcome::Ready => {}
            Outcome::Committed => {
                self.aborts_in_a_row = 0;
                self.overruns.committed(now.elapsed);
                self.output.committed(now.elapsed, tasks.are_all_running());
                self.limit.committed(now.elapsed);
                self.idle_commit.committed(now.elapsed);
                self.cx.state.mark_progress(self.cx.index, now.elapsed);
                add(&self.cx.metrics.commits, 1);
                parts.recorder.record_commit(tasks.running(), now);
                for task in tasks.running_mut() {
                    let positions = self.output.take_positions(task.id());
                    // A successful commit proves that the thread still owns the task, so its state is up to date now.
                    task.graph().state().is_whole_at_ms(now.wall_ms);
                    // If this fails, `purpose` stays set, so a pending revocation still runs after the abort.
                    task.committed(positions)?;
                    for (partition, offset) in task.committed_offsets() {
                        self.cx.updater.processed.record_commit(partition, offset);
                    }
                }
                parts.executor.committed(tasks);
                self.await_repartitioned(tasks);
                self.output.forget_positions();
                self.end_overlap();
                let mut has_new_writes = false;
                for task in tasks.running_mut() {
                    has_new_writes |= !self.cx.config.exactly_once() && task.log_progress(false, now.wall_ms)?;
                    has_new_writes |= task.output_acknowledged()?;
                }
                if has_new_writes && matches!(self.purpose, CommitPurpose::Revoke(_)) {
                    // Operators may just have deleted the rows whose output is now acknowledged. Commit again before
                    // revoking, or the next owner would restore these rows and repeat their output.
                    let purpose = std::mem::replace(&mut self.purpose, CommitPurpose::Regular);
                    return self.begin(purpose, parts, now);
                }
            }
            Outcome::Aborted(mut e) | Outcome::Migrated(mut e) => {
                if let Some(work) = &long_work {
                    e.message = format!("{}; {work}", e.message);
                }
                if let Some(reason) = gives_up.flatten() {
                    return Err(Error::from(e).after(&reason));
                }
                if long_work.is_some() || !is_abort_logged {
                    self.log_abort(&e);
                }
                parts.executor.aborted();
                self.restart_tasks(tasks, e, is_throttled, now)?;
            }
            Outcome::Failed(e) => return Err(e.into()),
        }
        if let CommitPurpose::Revoke(lists) = std::mem::replace(&mut self.purpose, CommitPurpose::Regular) {
            tasks.revoke(&lists, parts.recorder);
        }
        Ok(())
    }

    /// Describes the longest step since the last commit, if it was slow enough to explain a transaction timeout. Also
    /// returns why the thread must stop, if that step has timed out too often.
    fn judge_long_step(
        &mut self,
        tasks: &TaskManager,
        outcome: &Outcome,
        has_waited: bool,
        now: Now,
    ) -> Option<(String, Option<String>)> {
        let (step, timeout) = (
            std::mem::take(&mut self.longest_step),
            self.cx.config.transaction_timeout,
        );
        let calls = (tasks.running()).filter_map(|task| Some((task.graph().context().take_longest_call()?, task)));
        let ((call, location), task) = calls.max_by(|(a, _), (b, _)| a.cmp(b))?;
        if !self.cx.config.exactly_once() || step < timeout / 2 {
            return None;
        }
        let description = format!(
            "work that a commit cannot interrupt took {step:.1?}, and its longest function call {call:.1?} ({location}); \
             do less for one record or punctuation, or raise transaction_timeout ({timeout:?})"
        );
        // After an outage or a quota, the step has waited for the brokers and may well succeed next time.
        let is_overrun =
            step >= timeout && !has_waited && matches!(outcome, Outcome::Aborted(_) | Outcome::Migrated(_));
        let gives_up = is_overrun.then(|| self.overruns.aborted(task, now.elapsed));
        Some((description, gives_up.flatten()))
    }

    /// Describes the delays by quotas since the last commit, if they were long enough to explain a transaction timeout.
    fn describe_delay(&mut self) -> Option<String> {
        let delay = std::mem::replace(&mut self.delays, self.cx.throttling.stopwatch()).throttled();
        let timeout = self.cx.config.transaction_timeout;
        (delay >= timeout / 2).then(|| {
            format!(
                "the clients were delayed for {delay:.1?}{}; if this repeats, raise that quota or transaction_timeout ({timeout:?})",
                self.cx.throttling.hint()
            )
        })
    }

    /// Restarts every task from its last commit. The next heartbeat shows whether the tasks are still assigned.
    fn restart_tasks(
        &mut self,
        tasks: &mut TaskManager,
        cause: ClusterError,
        is_throttled: bool,
        now: Now,
    ) -> Result<()> {
        add(&self.cx.metrics.aborts, 1);
        // A member that the group has removed fails every commit until a heartbeat makes it rejoin. That can take long,
        // so these aborts increase the backoff but never reach `MAX_ABORTS`. Neither do those that a quota or a
        // rejected record has caused.
        let rejected_as = self
            .link
            .shared
            .identity()
            .filter(|_| REMOVED_MEMBER_ERRORS.contains(&cause.code));
        let awaits_heartbeat = rejected_as.is_some() && rejected_as == self.rejected_as;
        self.rejected_as = rejected_as;
        let is_rejection = self.output.take_rejection_abort();
        if !(awaits_heartbeat || is_throttled || is_rejection) || self.aborts_in_a_row < BACKOFF_STEPS {
            self.aborts_in_a_row += 1;
        }
        if self.cx.config.exactly_once() {
            self.limit.aborted(self.output.records_sent(), now.elapsed);
        }
        if self.aborts_in_a_row > MAX_ABORTS {
            let times = self.aborts_in_a_row;
            return Err(Error::from(cause).after(&format!("{times} commits in a row failed, the last one")));
        }
        if is_injected(Mutant::StateBeforeCommit) {
            for task in tasks.running_mut() {
                let positions = self.output.take_positions(task.id());
                task.committed(positions)?;
            }
        }
        self.cancel_overlap();
        self.output.forget_positions();
        if is_injected(Mutant::NoSeekBack) {
            return Ok(());
        }
        let is_immediate = !matches!(cause.class, ErrorClass::Migrated | ErrorClass::Corrupted);
        let pause = if is_immediate { Duration::ZERO } else { BACKOFF };
        let ending = match cause.class {
            ErrorClass::Corrupted => Ending::Reset,
            _ => Ending::Aborted,
        };
        tasks.restart_all(ending, now.elapsed + pause * self.aborts_in_a_row.min(BACKOFF_STEPS));
        Ok(())
    }
}

/// Returns a pseudo-random start for this thread's commit signatures, so that they differ from those of other threads.
fn first_signature(cx: &ThreadContext, now: Now) -> i64 {
    hash((cx.engine.process_id(), cx.index, now.wall_ms, now.elapsed)).cast_signed()
}
