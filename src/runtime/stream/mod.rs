//! The loop of a stream thread: handle group events, fetch, process a bounded batch, punctuate, and commit if due.

pub(crate) mod assignment;
mod backfill;
mod cache_budget;
mod commits;
mod expiry;
mod fetch;
mod idle_commit;
mod interleave;
mod key_migration;
mod migration;
mod offsets;
mod ordering;
mod overlap;
mod round;
mod slot;
mod starts;
mod state_move;
mod stop;
mod time;
mod versions;
mod work;

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    rc::Rc,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, channel},
    },
    time::Duration,
};

pub(crate) use stop::StopFlags;
pub use stop::UncaughtAction;
use {
    assignment::{Asking, lost},
    cache_budget::CacheBudget,
    commits::Purpose,
    offsets::OffsetClient,
    slot::Slot,
    stop::Failing,
};

use super::{
    Next,
    link::{MemberLink, ToThread},
    pace::Pace,
    source_counts::SourceCounts,
    state_machine::{StateMachine, ThreadState},
    updater::{Opened, UpdaterHandle},
};
use crate::{
    clock::Now,
    cluster::{ClusterError, Consumer, ErrorClass, GroupClient, TaskId, TaskLists, Waker},
    commit::{CommitMachine, Settings, TransactionLimit},
    config::StreamsConfig,
    dsl::engine::{CompleteUntil, Topology, calls::CallRuntime},
    error::{Error, ErrorKind, Result},
    hosting::views::Views,
    metrics::{
        counters::{self, Metrics},
        thread::Notes,
    },
    state::{GlobalReader, StateEngine, StateError},
    task::Output,
};

/// The maximum number of records that a task processes in one turn.
const BATCH: usize = 1000;
const BACKOFF: Duration = Duration::from_millis(100);
/// How much longer than the transaction timeout a commit may take.
const COMMIT_TIMEOUT_MARGIN: Duration = Duration::from_secs(5);
/// How long the cluster may be unreachable before a thread fails. This is the default `task.timeout.ms` of Kafka
/// Streams.
const TASK_TIMEOUT: Duration = Duration::from_secs(300);

/// The resources that a thread shares with the rest of the instance.
#[derive(Clone)]
pub(crate) struct ThreadContext {
    pub(crate) index: usize,
    pub(crate) process_id: String,
    pub(crate) config: Arc<StreamsConfig>,
    pub(crate) topology: Topology,
    pub(crate) engine: StateEngine,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) state: Arc<StateMachine>,
    pub(crate) stop: Arc<StopFlags>,
    pub(crate) pace: Arc<dyn Pace>,
    pub(crate) calls: Arc<CallRuntime>,
    pub(crate) connectors: Arc<super::connect::Connectors>,
    pub(crate) updater: UpdaterHandle,
    pub(crate) views: Arc<Views>,
    pub(crate) globals: Option<GlobalReader>,
    pub(crate) complete_until: CompleteUntil,
    pub(crate) waker: Arc<dyn Waker>,
    pub(crate) on_error: Arc<dyn Fn(&Error) -> UncaughtAction + Send + Sync>,
    pub(crate) sources: Arc<SourceCounts>,
}

/// The result of a thread that has stopped.
#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) failure: Option<(Error, UncaughtAction)>,
}

/// The response to an error.
enum Recovery {
    Abort(ClusterError),
    Fail(Error),
}

/// Processes and commits the tasks that are assigned to one group member.
pub(crate) struct StreamThread {
    // Tasks borrow batches from the consumer, so they must be dropped first.
    slots: BTreeMap<TaskId, Slot>,
    consumer: Box<dyn Consumer>,
    output: Rc<Output>,
    offsets: OffsetClient,
    cx: ThreadContext,
    link: MemberLink,
    events: VecDeque<ToThread>,
    /// The standby and warm-up tasks, which the state updater maintains.
    passive: TaskLists,
    asking: Asking,
    starts: starts::Starts,
    expiry: expiry::Expiry,
    ordering: ordering::Ordering,
    opened: (Sender<Opened>, Receiver<Opened>),
    commit: CommitMachine,
    limit: TransactionLimit,
    purpose: Purpose,
    overlap: overlap::Overlap,
    next_commit: Duration,
    idle_commit: idle_commit::IdleCommit,
    commit_requested: bool,
    /// The number of commit requests in [`StopFlags`] that have been served.
    commits_wanted: u64,
    aborts_in_a_row: u32,
    /// The identity under which the group rejected the last commit.
    rejected_as: Option<crate::cluster::GroupIdentity>,
    /// The signature of the last commit.
    signature: i64,
    resume_at: Duration,
    /// The task at which the last round ran out of time.
    worked_last: Option<TaskId>,
    /// The earliest start of the next round.
    next_round: Duration,
    caches: CacheBudget,
    interleaving: interleave::Interleaving,
    /// The longest step since the last commit or abort.
    longest_step: Duration,
    /// When the shutdown began.
    leaving: Option<Duration>,
    failing: Option<Failing>,
    ended: Option<Ended>,
    sent_seen: u64,
    /// Tasks with corrupt state, which is wiped when they are closed.
    corrupt_tasks: Vec<String>,
    backfills: backfill::Backfills,
    key_migrations: BTreeMap<TaskId, key_migration::Pending>,
    migrations: migration::Migrations,
    peers: state_move::Peers,
    versions: versions::VersionWait,
    notes: Notes,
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
        let exactly_once = cx.config.exactly_once();
        let mut commit = CommitMachine::new(Settings {
            exactly_once,
            backoff: BACKOFF,
            // By then the coordinator has aborted an unfinished transaction, so fencing it loses nothing.
            patience: cx.config.transaction_timeout + COMMIT_TIMEOUT_MARGIN,
            endurance: TASK_TIMEOUT,
        });
        if exactly_once {
            commit.start_init();
        }
        cx.state.mark_progress(cx.index, now.elapsed);
        Self {
            slots: BTreeMap::new(),
            consumer,
            interleaving: interleave::Interleaving::new(&cx, &mut output),
            output: Rc::new(output),
            offsets: OffsetClient::new(group),
            link,
            events: VecDeque::new(),
            passive: TaskLists::default(),
            asking: None,
            starts: starts::Starts::default(),
            expiry: expiry::Expiry::new(&cx, now),
            ordering: ordering::Ordering::new(&cx.config),
            opened: channel(),
            commit,
            limit: TransactionLimit::new(cx.config.transaction_timeout),
            purpose: Purpose::Init,
            overlap: overlap::Overlap::default(),
            next_commit: now.elapsed + cx.config.effective_commit_interval(),
            idle_commit: idle_commit::IdleCommit::default(),
            commit_requested: false,
            commits_wanted: 0,
            aborts_in_a_row: 0,
            rejected_as: None,
            signature: first_signature(&cx, now),
            resume_at: Duration::ZERO,
            worked_last: None,
            next_round: Duration::ZERO,
            caches: CacheBudget::new(&cx.config, cx.pace.clone()),
            longest_step: Duration::ZERO,
            leaving: None,
            failing: None,
            ended: None,
            sent_seen: 0,
            corrupt_tasks: Vec::new(),
            backfills: backfill::Backfills::default(),
            key_migrations: BTreeMap::new(),
            migrations: migration::Migrations::default(),
            peers: state_move::Peers::default(),
            versions: versions::VersionWait::default(),
            notes: Notes::new(&cx.metrics.registry, cx.index, &cx.config),
            cx,
        }
    }

    /// Does as much as possible without blocking, but processes at most one batch per task.
    pub(crate) fn step(&mut self, now: Now) -> Next {
        if self.ended.is_some() {
            return Next::Stopped;
        }
        if self.failing.is_some() {
            return self.step_failing(now);
        }
        let result = self.try_step(now);
        self.longest_step = self.longest_step.max(self.cx.pace.now().saturating_sub(now.elapsed));
        match result {
            Ok(next) => next,
            Err(error) => {
                let recovery = self.recovery_from(error, self.commit.is_idle());
                self.recover(recovery, now);
                Next::Again
            }
        }
    }

    pub(crate) fn take_ended(&mut self) -> Option<Ended> {
        self.ended.take()
    }

    fn try_step(&mut self, now: Now) -> Result<Next> {
        if self.cx.stop.kill() {
            return Ok(self.killed());
        }
        // Shutdown is irreversible: a later scale-up starts a new thread.
        let leaves = self.leaving.is_some() || self.cx.stop.requested_of(self.cx.index);
        if leaves && self.begin_shutdown(now) {
            return Ok(self.killed());
        }
        self.events.extend(self.link.events.try_iter());
        self.offsets.pump();
        self.check_membership_failure()?;
        if self.commit.is_flushing() && self.events.iter().any(|event| matches!(event, ToThread::Lost)) {
            // Under at-least-once, only an abort keeps stale values from being written after those of the new owner.
            self.abort(lost());
        }
        if !self.commit.is_idle() {
            let next = self.step_commit(now)?;
            return Ok(self.work_during_commit(next, now));
        }
        if let Some(recovery) = self.overlap.take_recovery() {
            self.recover(recovery, now);
            return Ok(Next::Again);
        }
        if let Err(e) = self.output.serve() {
            match e.class {
                // Reprocessing cannot fix a fatal error such as a missing ACL.
                ErrorClass::Fatal => self.fail(e.into(), now),
                _ => self.abort(e),
            }
            return Ok(Next::Again);
        }
        if self.handle_events(now)? {
            return Ok(Next::Again);
        }
        if self.leaving.is_some() {
            return self.step_shutdown(now);
        }
        if let Some(at) = self.paused_until(now)? {
            return Ok(Next::WaitUntil(at));
        }
        self.bring_up(now)?;
        if self.secure_positions(now)? {
            return Ok(Next::Again);
        }
        let is_migrating = self.migrate_keys(now)? | self.migrate()?;
        let (mut work, at) = self.work(now, round::LONGEST)?;
        let now = Now { elapsed: at, ..now };
        let commits_early = self.idle_commit_is_due(now, &mut work);
        self.keep_order(now, commits_early, &mut work)?;
        self.report(now);
        if self.commit_is_due(now, commits_early) {
            self.begin_commit(Purpose::Regular, now)?;
            return Ok(Next::Again);
        }
        if work.any || is_migrating {
            return Ok(Next::Again);
        }
        self.log_held_changes(now)?;
        Ok(Next::WaitUntil(self.wake_at(now, work.wake_at)))
    }

    /// Reports a rejected membership without waiting for the first producer, which may never become ready either.
    fn check_membership_failure(&mut self) -> Result<()> {
        let failed = |event: &ToThread| matches!(event, ToThread::Failed(_));
        if matches!(self.purpose, Purpose::Init)
            && !self.commit.is_idle()
            && let Some(index) = self.events.iter().position(failed)
            && let Some(ToThread::Failed(error)) = self.events.remove(index)
        {
            return Err(error);
        }
        Ok(())
    }

    /// Chooses an abort for errors of the producer or a database, and fails the thread for all others. `can_abort` is
    /// false for an error of the commit itself.
    fn recovery_from(&mut self, error: Error, can_abort: bool) -> Recovery {
        match self.output.error() {
            Some(cause) if cause.class != ErrorClass::Fatal && can_abort => {
                tracing::debug!(%error, "processing was stopped by the producer");
                Recovery::Abort(cause)
            }
            Some(cause) => Recovery::Fail(Error::from(cause).caused_by(error)),
            None if can_abort && may_reopen(&error) => {
                let task = error.context().task.as_deref().filter(|_| is_corruption(&error));
                self.corrupt_tasks.extend(task.map(str::to_owned));
                Recovery::Abort(state_failed(&error))
            }
            None if self.output.has_rejected_timestamp()
                && matches!(error.kind(), ErrorKind::State | ErrorKind::Production) =>
            {
                let mut tasks = self.slots.values().filter_map(Slot::running);
                let task = tasks.find(|task| error.context().task.as_ref() == Some(task.name()));
                Recovery::Fail(crate::task::with_rejected_timestamp(error, task))
            }
            None => Recovery::Fail(error),
        }
    }

    fn recover(&mut self, recovery: Recovery, now: Now) {
        match recovery {
            Recovery::Abort(cause) => self.abort(cause),
            Recovery::Fail(error) => self.fail(error, now),
        }
    }

    fn report(&mut self, now: Now) {
        let sent = self.output.records_sent();
        counters::add(&self.cx.metrics.records_sent, sent - self.sent_seen);
        self.sent_seen = sent;
        counters::add(&self.cx.metrics.dead_letters, self.output.take_dead_letters());
        let state = if self.link.shared.identity().is_none() {
            ThreadState::Starting
        } else if self.slots.values().all(Slot::is_running)
            && self.key_migrations.is_empty()
            && !self.migrations.blocks_any()
            && (self.link.shared.is_settled() || !self.slots.is_empty())
        {
            ThreadState::Running
        } else {
            ThreadState::Rebalancing
        };
        self.cx.state.thread(self.cx.index, state);
        if state == ThreadState::Running {
            self.notes.rebalance_ends();
        }
        if self.notes.are_due(now) {
            let tasks = self.slots.iter().map(|(id, slot)| (*id, slot.running()));
            self.notes.write(tasks, self.consumer.as_ref(), now);
        }
    }

    fn wake_at(&self, now: Now, work: Option<Duration>) -> Duration {
        let mut at = now.elapsed + self.cx.config.poll_interval;
        at = work.map_or(at, |w| w.min(at));
        for task in self.slots.values().filter_map(Slot::running) {
            if let Some(due) = task
                .next_punctuation()
                .filter(|_| !self.cx.stop.is_paused() && !task.graph().has_stale_versions())
            {
                let wait = u64::try_from(due.saturating_sub(now.wall_ms)).unwrap_or(0);
                at = at.min(now.elapsed + Duration::from_millis(wait));
            }
            if task.needs_commit() {
                at = at.min(self.next_commit.max(now.elapsed));
            }
        }
        at
    }
}

/// Returns a pseudo-random start for this thread's commit signatures, so that they differ from those of other threads.
fn first_signature(cx: &ThreadContext, now: Now) -> i64 {
    let mut hasher = DefaultHasher::new();
    (&*cx.process_id, cx.index, now.wall_ms, now.elapsed).hash(&mut hasher);
    hasher.finish().cast_signed()
}

/// Returns whether a database failed. The thread then aborts and reopens it, which recovers from the disk and the
/// changelog.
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
    ClusterError {
        class: ErrorClass::Corrupted,
        code: 0,
        // The storage error is the most useful part of the log entry.
        message: match error.state_error() {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        },
        partition: None,
    }
}
