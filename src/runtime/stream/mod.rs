//! The loop of a stream thread: handle group events, fetch, process a bounded batch, punctuate, and commit if due.
//!
//! The loop coordinates `Committer`, `TaskExecutor`, `Rest`, `Shutdown` and `TaskManager`. Each may use only the later ones in
//! this list. A *step* is one iteration of the loop, and a *round* is one pass over the tasks within a step.
//!
//! - `Committer` decides when to commit, and applies the outcome.
//! - `TaskExecutor` fetches, processes and punctuates within a time limit.
//! - `Rest` lets a thread that has caught up sleep until its next commit.
//! - `Shutdown` leaves the group, also after a failure.
//! - `TaskManager` owns the tasks and their consumer. It opens, migrates, restarts and closes them.

mod activity;
mod committer;
mod context;
mod executor;
mod key_routes;
mod offsets;
mod rest;
mod shutdown;
mod tasks;

use std::{cell::OnceCell, collections::VecDeque, rc::Rc, time::Duration};

use committer::{CommitPurpose, Committer, Participants, Recovery};
pub(crate) use context::ThreadContext;
use context::ThreadHandles;
use executor::{Interleaving, LONGEST_ROUND, RoundOutcome, TaskExecutor};
pub(crate) use key_routes::KeyRoutes;
use rest::Rest;
use shutdown::Shutdown;
pub(crate) use tasks::task_build_error;
use tasks::{Ending, RequiredCommit, TaskManager};

use super::{
    Next,
    shared::{
        link::{MemberLink, ToThread},
        state_machine::ThreadState,
        stop_flags::UncaughtAction,
    },
};
use crate::{
    clock::Now,
    cluster::{
        ClusterError, ErrorClass, Isolation,
        internal::{Consumer, GroupClient, TaskLists, codes::FENCED_MEMBER_EPOCH},
    },
    error::{Error, ErrorKind, Result},
    failpoint::fail_point,
    metrics::{activity::Activity, counters, thread::MetricsRecorder},
    mutants::{Mutant, is_injected},
    state::StateError,
    task::{Blocked, Output, Task, waits::ThreadSample},
};

/// The time limit of a round during a commit. It is short, because the commit's next request waits for the round.
const OVERLAP_ROUND: Duration = Duration::from_millis(2);

/// Processes and commits the tasks that are assigned to one group member.
pub(crate) struct StreamThread {
    tasks: TaskManager,
    executor: TaskExecutor,
    committer: Committer,
    rest: Rest,
    shutdown: Shutdown,
    output: Rc<Output>,
    cx: Rc<ThreadContext>,
    link: Rc<MemberLink>,
    events: VecDeque<ToThread>,
    reported_sent_count: u64,
    /// What the tasks wait for since the last round. A thread wakes for every response, and may have thousands of tasks.
    task_wait: OnceCell<Activity>,
    recorder: MetricsRecorder,
}

impl StreamThread {
    pub(crate) fn new(
        cx: ThreadContext,
        consumer: Box<dyn Consumer>,
        mut output: Output,
        group: Box<dyn GroupClient>,
        link: MemberLink,
        now: Now,
    ) -> Self {
        cx.state.mark_progress(cx.index, now.elapsed);
        let interleaving = Interleaving::new(&cx, &mut output);
        let handles = ThreadHandles {
            output: Rc::new(output),
            cx: Rc::new(cx),
            link: Rc::new(link),
        };
        let ThreadHandles { output, cx, link } = handles.clone();
        let (recorder, clock) = (
            MetricsRecorder::new(&cx.metrics.registry, cx.index, &cx.config),
            cx.clock.clone(),
        );
        recorder.time.start(now.elapsed, move || clock.now());
        Self {
            tasks: TaskManager::new(handles.clone(), consumer, group, now),
            executor: TaskExecutor::new(handles.clone(), interleaving),
            committer: Committer::new(handles.clone(), now),
            rest: Rest::new(cx.clone()),
            shutdown: Shutdown::new(handles),
            output,
            link,
            events: VecDeque::new(),
            reported_sent_count: 0,
            task_wait: OnceCell::new(),
            recorder,
            cx,
        }
    }

    /// Does as much as possible without blocking, but processes at most one batch per task.
    pub(crate) fn step(&mut self, now: Now) -> Next {
        if self.shutdown.has_ended() {
            return Next::Stopped;
        }
        if self.shutdown.is_failing() {
            self.recorder.time.begin(Activity::Other, now.elapsed);
            return self.shutdown.step_failing(&mut self.events, now);
        }
        self.recorder.time.begin(self.activity(), now.elapsed);
        let result = self.try_step(now);
        let end = self.cx.clock.now();
        self.committer.count_step(end.saturating_sub(now.elapsed));
        (self.recorder.time).begin(self.activity_after(result.as_ref().ok(), end), end);
        match result {
            Ok(next) => next,
            Err(error) => {
                let recovery = self.recovery_from(error, self.committer.is_idle());
                self.recover(recovery, now);
                Next::Again
            }
        }
    }

    /// Returns the error that has stopped the thread, if any, and the action that the error handler chose.
    pub(crate) fn take_failure(&mut self) -> Option<(Error, UncaughtAction)> {
        self.shutdown.take_failure()
    }

    fn try_step(&mut self, now: Now) -> Result<Next> {
        if self.cx.stop.is_kill_requested() {
            return Ok(self.shutdown.kill(&mut self.tasks));
        }
        // Shutdown is irreversible: a later scale-up starts a new thread.
        let leaves = self.shutdown.is_leaving() || self.cx.stop.is_requested_for(self.cx.index);
        if leaves && self.shutdown.begin(now) {
            return Ok(self.shutdown.kill(&mut self.tasks));
        }
        // Read this before the events, because `Lost` precedes its end.
        let is_unconfirmed = self.link.shared.is_unconfirmed();
        self.events.extend(self.link.events.try_iter());
        self.tasks.poll_offsets();
        self.check_membership_failure()?;
        if self.events.iter().any(|event| matches!(event, ToThread::Lost)) {
            self.drop_tasks();
        }
        if is_unconfirmed && self.committer.is_flushing() {
            self.committer.abort(session_ended_error());
        }
        if !self.committer.is_idle() {
            let (committer, parts) = self.commit_parts();
            let next = committer.step(parts, now)?;
            return Ok(self.work_during_commit(next, now));
        }
        if let Some(recovery) = self.committer.take_deferred() {
            self.recover(recovery, now);
            return Ok(Next::Again);
        }
        if let Err(e) = self.output.serve() {
            match e.class {
                // Reprocessing cannot fix a fatal error such as a missing ACL.
                ErrorClass::Fatal => self.shutdown.fail(&mut self.tasks, e.into(), now),
                _ => self.committer.abort(e),
            }
            return Ok(Next::Again);
        }
        if self.handle_events(now)? {
            return Ok(Next::Again);
        }
        if self.shutdown.is_leaving() {
            return self.step_shutdown(now);
        }
        if is_unconfirmed {
            return self.await_coordinator(now);
        }
        if let Some(at) = self.next_round_at(now)? {
            return Ok(Next::WaitUntil(at));
        }
        self.tasks.advance_opening(now)?;
        match self.tasks.prepare_inputs(now) {
            Some(RequiredCommit::Regular) => self.begin_commit(CommitPurpose::Regular, now)?,
            Some(RequiredCommit::StartOffsets(offsets)) => self.committer.commit_offsets(offsets),
            None => return self.process(now),
        }
        Ok(Next::Again)
    }

    /// Returns until when the thread rests or pauses, or `None` if a round may run now.
    fn next_round_at(&mut self, now: Now) -> Result<Option<Duration>> {
        if self.rest.is_resting() {
            self.committer.accept_commit_requests(&mut self.tasks);
        }
        let rests_until = self.rest.step(&mut self.tasks, now.elapsed);
        if rests_until.is_some() || self.rest.is_gathering() {
            return Ok(rests_until);
        }
        let mut until = self.executor.paused_until(&mut self.tasks, now)?;
        if until > Some(self.committer.next_commit()) && self.tasks.anything_to_commit() {
            until = Some(self.committer.next_commit());
        }
        Ok(until.filter(|at| *at > now.elapsed))
    }

    /// Runs one round, and starts a commit if one is due.
    fn process(&mut self, now: Now) -> Result<Next> {
        let is_preparing = self.tasks.prepare(now)?;
        let (mut work, at) = self.work(now, LONGEST_ROUND)?;
        let now = Now { elapsed: at, ..now };
        let commits_early = self
            .committer
            .idle_commit_is_due(&self.tasks, &self.executor, now, &mut work);
        self.rest.after_round(&mut self.tasks, work.made_progress, at);
        let is_on_schedule = self.rest.is_on_schedule(at, self.committer.next_commit());
        let schedule = (commits_early, is_on_schedule);
        if let Some(deadline) = self
            .executor
            .send_due_markers(&mut self.tasks, now, schedule, &mut work)?
        {
            self.committer.commit_by(deadline.saturating_sub(self.rest.delay(at)));
        }
        self.committer.count_awaited_markers(&mut work);
        self.report(now);
        // `until_caught_up` asks many times a second. On a backlog, those commits would delay what it is waiting for.
        if work.records == 0 || self.executor.is_paused(now) {
            self.committer.accept_commit_requests(&mut self.tasks);
        }
        if self
            .committer
            .is_due(&mut self.tasks, now, commits_early || is_on_schedule)
        {
            self.begin_commit(CommitPurpose::Regular, now)?;
            return Ok(Next::Again);
        }
        if work.made_progress || is_preparing || self.rest.is_gathering() {
            return Ok(Next::Again);
        }
        self.committer.log_held_changes(&self.tasks, now)?;
        let wake_at = self.wake_at(now, work.wake_at);
        let rests_until = (self.rest).begin(&mut self.tasks, at, (self.committer.next_commit(), wake_at));
        Ok(Next::WaitUntil(rests_until.unwrap_or(wake_at)))
    }

    fn work(&mut self, now: Now, length: Duration) -> Result<(RoundOutcome, Duration)> {
        self.task_wait.take();
        let bounds = (length, self.committer.remaining_records());
        let (work, at) = self.executor.work(&mut self.tasks, &mut self.recorder, now, bounds)?;
        self.committer.count_round(&mut self.tasks, &work, now.elapsed);
        Ok((work, at))
    }

    /// Runs one round if the commit in flight allows it. `next` says when the commit needs its next step.
    fn work_during_commit(&mut self, next: Next, now: Now) -> Next {
        let Next::WaitUntil(at) = next else { return next };
        if let Some(until) = self.rest.during_commit(&mut self.tasks, now.elapsed) {
            return Next::WaitUntil(until.min(at));
        }
        match self.overlap_round(now) {
            Ok(RoundOutcome {
                made_progress: true, ..
            }) => Next::Again,
            Ok(RoundOutcome { wake_at, .. }) => Next::WaitUntil(wake_at.map_or(at, |wake_at| wake_at.min(at))),
            Err(error) => {
                let recovery = self.recovery_from(error, true);
                self.committer.defer(recovery);
                Next::Again
            }
        }
    }

    fn overlap_round(&mut self, now: Now) -> Result<RoundOutcome> {
        if !self.committer.is_in_flight() {
            return Ok(RoundOutcome::default());
        }
        let wake_at = self.executor.paused_until(&mut self.tasks, now)?;
        let is_busy = !self.events.is_empty() || self.shutdown.is_leaving() || self.link.shared.is_unconfirmed();
        if wake_at.is_some() || is_busy || !self.committer.may_overlap(&self.tasks) {
            return Ok(RoundOutcome {
                wake_at,
                ..RoundOutcome::default()
            });
        }
        self.committer.begin_overlap(&mut self.tasks)?;
        self.recorder.time.begin(Activity::Processing, self.cx.clock.now());
        Ok(self.work(now, OVERLAP_ROUND)?.0)
    }

    fn commit_parts(&mut self) -> (&mut Committer, Participants<'_>) {
        let parts = Participants {
            tasks: &mut self.tasks,
            executor: &mut self.executor,
            recorder: &mut self.recorder,
        };
        (&mut self.committer, parts)
    }

    fn begin_commit(&mut self, purpose: CommitPurpose, now: Now) -> Result<()> {
        self.recorder.time.begin(Activity::Committing, self.cx.clock.now());
        let (committer, parts) = self.commit_parts();
        committer.begin(purpose, parts, now)
    }

    /// Handles group events. Returns true if the step must end because a commit began or the thread stopped.
    fn handle_events(&mut self, now: Now) -> Result<bool> {
        while let Some(event) = self.events.pop_front() {
            match event {
                ToThread::Assign(lists) => self.tasks.assign(lists, &mut self.recorder, now),
                ToThread::Revoke(lists) => {
                    fail_point("revoke.start");
                    let skips_commit = is_injected(Mutant::NoCommitOnRevoke)
                        || (self.shutdown.is_leaving() && is_injected(Mutant::NoLastCommit));
                    if self.shutdown.is_leaving() && is_injected(Mutant::LastBatchDropped) {
                        self.tasks.running_mut().for_each(Task::drop_what_was_fetched);
                    }
                    if self.tasks.anything_to_commit() && !skips_commit {
                        self.begin_commit(CommitPurpose::Revoke(lists), now)?;
                        return Ok(true);
                    }
                    self.tasks.revoke(&lists, &mut self.recorder);
                }
                ToThread::Lost => self.drop_tasks(),
                ToThread::Failed(error) => return Err(error),
                ToThread::ShutdownRequested => {
                    self.cx.state.fail(group_shutdown());
                    self.cx.stop.request();
                }
                ToThread::Left => {
                    self.tasks.close_all(Ending::Aborted);
                    self.shutdown.finish();
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Closes all tasks without a commit, because other members may own them. The member rejoins while the abort continues.
    fn drop_tasks(&mut self) {
        tracing::warn!(
            thread = self.cx.index,
            "tasks were lost in a rebalance, and other members may own them; closing them without a commit"
        );
        // Under at-least-once, remaining records could arrive after those of the new owner, and overwrite them.
        if !self.committer.is_starting_over() && (!self.committer.is_idle() || self.output.is_writing()) {
            self.committer.abort(tasks_lost_error());
        }
        (self.events).retain(|event| !matches!(event, ToThread::Assign(_) | ToThread::Revoke(_) | ToThread::Lost));
        self.tasks.close_all(Ending::Aborted);
        self.link.acknowledge(TaskLists::default());
    }

    /// Keeps the tasks but processes nothing, until the coordinator says whether the member still has them.
    fn await_coordinator(&mut self, now: Now) -> Result<Next> {
        if self.tasks.anything_to_commit() || self.output.is_writing() {
            match self.cx.config.exactly_once() {
                true => self.begin_commit(CommitPurpose::Regular, now)?,
                // Nothing would fence the records of a former owner.
                false => self.committer.abort(session_ended_error()),
            }
            return Ok(Next::Again);
        }
        (self.cx.state).set_wait_reason(self.cx.index, "the group coordinator to answer a heartbeat");
        self.report(now);
        Ok(Next::WaitUntil(now.elapsed + self.cx.config.poll_interval))
    }

    /// Commits the remaining work. A thread that leaves the group then waits for its tasks to be revoked. A thread that
    /// remains in the group closes its tasks itself.
    fn step_shutdown(&mut self, now: Now) -> Result<Next> {
        let remains_in_group = self.cx.stop.remains_in_group();
        self.committer.accept_commit_requests(&mut self.tasks);
        let is_scheduled = now.elapsed >= self.committer.next_commit();
        if (remains_in_group || self.committer.is_due(&mut self.tasks, now, is_scheduled))
            && self.tasks.anything_to_commit()
        {
            self.begin_commit(CommitPurpose::Regular, now)?;
            return Ok(Next::Again);
        }
        if remains_in_group {
            self.tasks.close_all(Ending::Committed);
            self.shutdown.finish();
            return Ok(Next::Stopped);
        }
        Ok(Next::WaitUntil(now.elapsed + self.cx.config.poll_interval))
    }

    /// Fails if the group has rejected this member while the first producer is still initializing. Events are normally
    /// handled only after that, but the producer may never become ready.
    fn check_membership_failure(&mut self) -> Result<()> {
        let failed = |event: &ToThread| matches!(event, ToThread::Failed(_));
        if self.committer.is_initializing()
            && let Some(index) = self.events.iter().position(failed)
            && let Some(ToThread::Failed(error)) = self.events.remove(index)
        {
            return Err(error);
        }
        Ok(())
    }

    /// Decides how to recover. After an error of the producer or of a database, the thread aborts. After any other
    /// error, it fails. `can_abort` is false if the error came from the commit itself.
    fn recovery_from(&mut self, error: Error, can_abort: bool) -> Recovery {
        match self.output.error() {
            Some(cause) if cause.class != ErrorClass::Fatal && can_abort => {
                tracing::debug!(%error, "processing was stopped by the producer");
                Recovery::Abort(cause)
            }
            Some(cause) => Recovery::Fail(Error::from(cause).caused_by(error)),
            None if can_abort && may_reopen(&error) => {
                if let Some(task) = error.context().task.as_deref().filter(|_| is_corruption(&error)) {
                    self.tasks.mark_corrupt(task);
                }
                Recovery::Abort(state_failed(&error))
            }
            None if self.output.has_rejected_timestamp()
                && matches!(error.kind(), ErrorKind::State | ErrorKind::Production) =>
            {
                let mut tasks = self.tasks.running();
                let task = tasks.find(|task| error.context().task.as_ref() == Some(task.name()));
                Recovery::Fail(crate::task::with_rejected_timestamp(error, task))
            }
            None => Recovery::Fail(error),
        }
    }

    fn recover(&mut self, recovery: Recovery, now: Now) {
        match recovery {
            Recovery::Abort(cause) => self.committer.abort(cause),
            Recovery::Fail(error) => self.shutdown.fail(&mut self.tasks, error, now),
        }
    }

    fn report(&mut self, now: Now) {
        let sent = self.output.records_sent();
        counters::add(&self.cx.metrics.records_sent, sent - self.reported_sent_count);
        self.reported_sent_count = sent;
        counters::add(&self.cx.metrics.dead_letters, self.output.take_dead_letters());
        let state = if self.link.shared.identity().is_none() {
            ThreadState::Starting
        } else if self.tasks.are_all_running() && (self.link.shared.is_settled() || self.tasks.active().len() > 0) {
            ThreadState::Running
        } else {
            ThreadState::Rebalancing
        };
        self.cx.state.set_thread_state(self.cx.index, state);
        if state == ThreadState::Running {
            self.recorder.record_rebalance_end();
        }
        if self.recorder.is_publish_due(now) {
            self.recorder.publish(self.tasks.active(), self.tasks.consumer(), now);
            let thread = ThreadSample {
                now: now.elapsed,
                consumer: self.tasks.consumer(),
                commits: self.recorder.commits(),
                in_transaction: self.cx.config.exactly_once() && self.output.is_writing(),
                reads_committed: self.cx.config.isolation() == Isolation::ReadCommitted,
                closes_when_idle: self.cx.topology.event_time().idle_delay().is_some(),
            };
            let unpaused = self.tasks.running().filter(|_| !self.cx.stop.is_paused());
            self.recorder.publish_waits(unpaused, &thread);
        }
    }

    fn wake_at(&self, now: Now, work: Option<Duration>) -> Duration {
        let mut at = now.elapsed + self.cx.config.poll_interval;
        at = work.map_or(at, |w| w.min(at));
        for task in self.tasks.running() {
            if let Some(due) = task
                .next_punctuation()
                .filter(|_| !self.cx.stop.is_paused() && task.blocked() != Some(Blocked::StaleTable))
            {
                let wait = u64::try_from(due.saturating_sub(now.wall_ms)).unwrap_or(0);
                at = at.min(now.elapsed + Duration::from_millis(wait));
            }
            if task.needs_commit() {
                at = at.min(self.committer.next_commit().max(now.elapsed));
            }
        }
        at
    }
}

/// Returns whether the database of a task failed. The thread then aborts and reopens the database, which recovers its
/// rows from the disk and the changelog.
fn may_reopen(error: &Error) -> bool {
    let failed = matches!(
        error.state_error(),
        Some(
            StateError::Damaged { .. }
                | StateError::MalformedRow { .. }
                | StateError::Poisoned
                | StateError::Database(_)
        )
    );
    failed && error.context().task.is_some()
}

fn is_corruption(error: &Error) -> bool {
    error.state_error().is_some_and(StateError::is_corruption)
}

fn state_failed(error: &Error) -> ClusterError {
    // The storage error is the most useful part of the log entry.
    let message = match error.state_error() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    };
    ClusterError::new(ErrorClass::Corrupted, 0, message)
}

fn tasks_lost_error() -> ClusterError {
    ClusterError::new(
        ErrorClass::Migrated,
        FENCED_MEMBER_EPOCH,
        "the group has reassigned the tasks to another member",
    )
}

fn session_ended_error() -> ClusterError {
    let message = "no heartbeat has succeeded for a session timeout, so another member may have the tasks";
    ClusterError::new(ErrorClass::Migrated, FENCED_MEMBER_EPOCH, message)
}

fn group_shutdown() -> Error {
    Error::new(
        ErrorKind::ShutdownRequested,
        "an instance of the application asked all instances to stop",
    )
}
