//! The state machine that drives one commit to its [`Outcome`].
//!
//! To *renew* the producer is to replace it with a new producer, which keeps the transactional ID. A *read-back*
//! fetches the committed offsets, to learn whether a transaction with an unknown outcome was committed.

use std::time::Duration;

use super::{
    Attempt, CommitIo,
    classify::{FailedStep, Recovery, is_stale_epoch, recovery_for},
};
use crate::cluster::internal::codes::{TIMED_OUT, UNKNOWN_MEMBER_ID, UNSTABLE_OFFSET_COMMIT};
use crate::{
    cluster::{
        ClusterError, ErrorClass, OffsetToCommit,
        internal::{GroupIdentity, GroupRequest, GroupResponse, RequestId, Step},
    },
    failpoint::fail_point,
    mutants::{Mutant, is_injected},
};

/// The result of a commit.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// The results are final. Write the uncommitted store changes to the database.
    Committed,
    /// Nothing took effect. Discard the store changes and rewind to the committed offsets. A new producer is ready.
    Aborted(ClusterError),
    /// Another member owns the tasks. Drop them and rejoin. A new producer is ready.
    Migrated(ClusterError),
    /// The error is fatal.
    Failed(ClusterError),
    /// The producer may begin transactions. Only follows `start_init`.
    Ready,
}

/// The result of [`CommitMachine::step`].
#[derive(Debug)]
pub enum CommitStep {
    Done(Outcome),
    /// Call `step` again when woken, or at `wake_at`.
    Pending {
        wake_at: Option<Duration>,
    },
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub exactly_once: bool,
    /// The delay before a step is retried.
    pub backoff: Duration,
    /// How long a transactional commit is retried before its outcome counts as unknown.
    pub commit_timeout: Duration,
    /// How long any other step is retried before it fails (`task.timeout.ms`).
    pub task_timeout: Duration,
}

enum State {
    Idle,
    Flush,
    SendOffsets,
    AwaitOffsets(RequestId),
    Transaction,
    Renew,
    Init,
    SendReadBack,
    AwaitReadBack(RequestId),
}

/// The outcome to report once the new producer is ready.
enum PendingOutcome {
    Ready,
    /// The transaction is committed, but its producer must be replaced.
    Committed,
    Aborted(ClusterError),
    Migrated(ClusterError),
    /// The outcome is unknown until the committed offsets have been fetched.
    ReadBack(ClusterError),
}

/// Performs one commit at a time.
pub struct CommitMachine {
    settings: Settings,
    state: State,
    attempt: Attempt,
    /// The group identity that the offsets were sent with. The producer keeps it until the coordinator rejects it.
    identity: Option<GroupIdentity>,
    pending_outcome: PendingOutcome,
    retry_at: Option<Duration>,
    deadline: Option<Duration>,
    /// How often this commit was rejected for an outdated generation or member epoch.
    generation_retries: u32,
    /// Whether the last read-back of this commit found the offsets held by an open transaction.
    offsets_are_unstable: bool,
}

/// The coordinator announces a new generation to all members together, so this member should learn it soon.
const MAX_GENERATION_RETRIES: u32 = 20;

impl CommitMachine {
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            state: State::Idle,
            attempt: Attempt::default(),
            identity: None,
            pending_outcome: PendingOutcome::Ready,
            retry_at: None,
            deadline: None,
            generation_retries: 0,
            offsets_are_unstable: false,
        }
    }

    pub fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    /// Returns whether records are in flight and no offsets have been sent yet.
    pub fn is_flushing(&self) -> bool {
        matches!(self.state, State::Flush)
    }

    /// Returns whether the next step reads the group's generation for a transaction.
    pub fn is_about_to_commit_transaction(&self) -> bool {
        matches!(self.state, State::Transaction) && self.identity.is_none()
    }

    /// Returns whether a producer is being initialized, and no work depends on the outcome.
    pub fn is_starting_over(&self) -> bool {
        let may_have_committed = matches!(
            self.pending_outcome,
            PendingOutcome::Committed | PendingOutcome::ReadBack(_)
        );
        matches!(self.state, State::Renew | State::Init) && !may_have_committed
    }

    /// Returns the offsets and the identity of a transaction that is being committed and has had no error.
    pub fn in_flight(&self) -> Option<(&[OffsetToCommit], &GroupIdentity)> {
        let is_committing_without_error = matches!(self.state, State::Transaction) && self.retry_at.is_none();
        Some((
            self.attempt.offsets(),
            self.identity.as_ref().filter(|_| is_committing_without_error)?,
        ))
    }

    /// Describes what the commit is waiting for, for logs and reports.
    pub fn waits_for(&self) -> &'static str {
        match self.state {
            State::Idle => "nobody",
            State::Flush => "brokers to acknowledge records",
            State::SendOffsets | State::AwaitOffsets(..) => "the group coordinator to commit offsets",
            State::Transaction => "the transaction coordinator to commit, or brokers to acknowledge records",
            State::Renew | State::Init => "the transaction coordinator to initialize a producer",
            State::SendReadBack | State::AwaitReadBack(_) if self.offsets_are_unstable => {
                "an open transaction to release the committed offsets (UNSTABLE_OFFSET_COMMIT); if it outlasts the \
                 transaction timeout, find it with kafka-transactions.sh"
            }
            State::SendReadBack | State::AwaitReadBack(_) => "the group coordinator to return the committed offsets",
        }
    }

    /// Starts a commit. The caller must have flushed the caches and passed all records to the producer.
    pub fn start_commit(&mut self, attempt: Attempt) {
        self.attempt = attempt;
        self.identity = None;
        self.generation_retries = 0;
        self.offsets_are_unstable = false;
        self.enter(if self.settings.exactly_once {
            State::Transaction
        } else {
            State::Flush
        });
    }

    /// Starts initializing the first transactional producer.
    pub fn start_init(&mut self) {
        self.pending_outcome = PendingOutcome::Ready;
        self.enter(State::Init);
    }

    /// Starts aborting the open transaction after a processing failure.
    pub fn start_abort(&mut self, cause: ClusterError) {
        self.pending_outcome = match cause.class {
            ErrorClass::Migrated => PendingOutcome::Migrated(cause),
            _ => PendingOutcome::Aborted(cause),
        };
        self.enter(State::Renew);
    }

    /// Returns the timeout of the current step. A transactional commit has a short one, because its outcome can be
    /// looked up. Other steps wait for the cluster to recover or be repaired.
    fn step_timeout(&self) -> Duration {
        match self.state {
            State::Transaction => self.settings.commit_timeout,
            _ => self.settings.task_timeout,
        }
    }

    fn enter(&mut self, state: State) {
        self.state = state;
        self.retry_at = None;
        self.deadline = None;
    }

    /// Advances as far as possible without blocking.
    pub fn step(&mut self, io: &mut dyn CommitIo, now: Duration) -> CommitStep {
        if self.retry_at.is_some_and(|at| now < at) {
            return CommitStep::Pending { wake_at: self.retry_at };
        }
        self.retry_at = None;
        let timeout = self.step_timeout();
        let deadline = *self.deadline.get_or_insert(now + timeout);
        loop {
            let progress = match &self.state {
                State::Idle => Progress::Finish(Outcome::Ready),
                State::Flush => self.flush(io),
                State::SendOffsets => self.send_offsets(io),
                State::AwaitOffsets(id) => self.await_offsets(io, *id),
                State::Transaction => self.commit_transaction(io),
                State::Renew => self.renew(io),
                State::Init => self.init(io),
                State::SendReadBack => self.send_read_back(io),
                State::AwaitReadBack(id) => self.await_read_back(io, *id),
            };
            match progress {
                Progress::Next(state) => self.enter(state),
                Progress::Wait if matches!(self.state, State::Transaction) && now >= deadline => {
                    if let Some(step) = self.handle_error(FailedStep::Transaction, commit_timed_out(), now, deadline) {
                        return step;
                    }
                }
                Progress::Wait => return CommitStep::Pending { wake_at: None },
                Progress::Finish(outcome) => {
                    self.enter(State::Idle);
                    return CommitStep::Done(outcome);
                }
                Progress::Error(failed_step, error) => {
                    if let Some(step) = self.handle_error(failed_step, error, now, deadline) {
                        return step;
                    }
                }
            }
            let timeout = self.step_timeout();
            self.deadline.get_or_insert(now + timeout);
        }
    }

    /// Handles an error. Returns `None` if `step` should continue in the new state.
    fn handle_error(
        &mut self,
        failed_step: FailedStep,
        error: ClusterError,
        now: Duration,
        deadline: Duration,
    ) -> Option<CommitStep> {
        let mut recovery = recovery_for(failed_step, error.class);
        if matches!(recovery, Recovery::Retry | Recovery::Renew) && now >= deadline {
            // A transaction that timed out may or may not have been committed.
            recovery = if failed_step == FailedStep::Transaction {
                Recovery::ReadBack
            } else {
                Recovery::Fail
            };
        }
        match recovery {
            Recovery::Retry | Recovery::Renew => {
                match (recovery, &self.state) {
                    (Recovery::Renew, _) => self.state = State::Renew,
                    (_, State::AwaitOffsets(..)) => self.state = State::SendOffsets,
                    (_, State::AwaitReadBack(_)) => self.state = State::SendReadBack,
                    _ => {}
                }
                self.retry_at = Some(now + self.settings.backoff);
                return Some(CommitStep::Pending { wake_at: self.retry_at });
            }
            Recovery::Fail => {
                self.enter(State::Idle);
                return Some(CommitStep::Done(Outcome::Failed(error)));
            }
            Recovery::ReadBack if is_injected(Mutant::UnknownIsCommitted) => {
                self.pending_outcome = PendingOutcome::Committed
            }
            Recovery::ReadBack => self.pending_outcome = PendingOutcome::ReadBack(error),
            Recovery::Abort => self.pending_outcome = PendingOutcome::Aborted(error),
            Recovery::Migrate => self.pending_outcome = PendingOutcome::Migrated(error),
        }
        if matches!(failed_step, FailedStep::ReadBack)
            || (failed_step == FailedStep::Offsets && matches!(self.pending_outcome, PendingOutcome::Migrated(_)))
        {
            // The error does not involve the producer, so keep it.
            self.enter(State::Idle);
            return Some(CommitStep::Done(self.take_outcome()));
        }
        self.enter(State::Renew);
        None
    }

    fn take_outcome(&mut self) -> Outcome {
        match std::mem::replace(&mut self.pending_outcome, PendingOutcome::Ready) {
            PendingOutcome::Ready => Outcome::Ready,
            PendingOutcome::Committed => Outcome::Committed,
            PendingOutcome::Aborted(e) | PendingOutcome::ReadBack(e) => Outcome::Aborted(e),
            PendingOutcome::Migrated(e) => Outcome::Migrated(e),
        }
    }

    fn flush(&mut self, io: &mut dyn CommitIo) -> Progress {
        match io.poll_flush() {
            Ok(Step::Pending) => Progress::Wait,
            Ok(Step::Done(())) => {
                fail_point("commit.flushed");
                if self.attempt.offsets().is_empty() {
                    return Progress::Finish(Outcome::Committed);
                }
                Progress::Next(State::SendOffsets)
            }
            Err(e) => Progress::Error(FailedStep::Flush, e),
        }
    }

    fn send_offsets(&mut self, io: &mut dyn CommitIo) -> Progress {
        let Some(identity) = io.identity() else {
            return Progress::Error(FailedStep::Offsets, not_a_member());
        };
        let id = io.send(GroupRequest::CommitOffsets {
            identity: self.identity.insert(identity).clone(),
            offsets: self.attempt.offsets().to_vec(),
        });
        fail_point("commit.in_flight");
        // `enter` would reset the timeout, which covers all retries.
        self.state = State::AwaitOffsets(id);
        Progress::Wait
    }

    fn await_offsets(&mut self, io: &mut dyn CommitIo, id: RequestId) -> Progress {
        match io.answer(id) {
            None => Progress::Wait,
            Some(Ok(_)) => {
                fail_point("commit.answered");
                Progress::Finish(Outcome::Committed)
            }
            Some(Err(e)) if is_stale_epoch(&e) => self.retry_in_new_generation(io, FailedStep::Offsets, e),
            Some(Err(e)) => Progress::Error(FailedStep::Offsets, e),
        }
    }

    fn commit_transaction(&mut self, io: &mut dyn CommitIo) -> Progress {
        if self.identity.is_none() {
            if let Err(e) = io.ensure_begun() {
                return Progress::Error(FailedStep::Transaction, e);
            }
            fail_point("commit.begun");
            self.identity = io.identity();
        }
        let Some(identity) = &self.identity else {
            return Progress::Error(FailedStep::Transaction, not_a_member());
        };
        match io.poll_commit(self.attempt.offsets(), identity) {
            Ok(Step::Pending) => {
                fail_point("commit.in_flight");
                Progress::Wait
            }
            Ok(Step::Done(())) => {
                fail_point("commit.answered");
                if io.is_settled() {
                    return Progress::Finish(Outcome::Committed);
                }
                // A retry of the request succeeded. The original could still arrive and end the next transaction
                // halfway, so fence it with a new producer epoch.
                self.pending_outcome = PendingOutcome::Committed;
                Progress::Next(State::Renew)
            }
            // Any other class means that the producer has given up the transaction.
            Err(e) if is_stale_epoch(&e) && e.class == ErrorClass::Retry => {
                self.retry_in_new_generation(io, FailedStep::Transaction, e)
            }
            Err(e) => Progress::Error(FailedStep::Transaction, e),
        }
    }

    /// Sends the offsets again with the current identity, as soon as the member knows it.
    ///
    /// The member still owns their tasks: it rejoins without them only after this commit has ended or was abandoned.
    fn retry_in_new_generation(&mut self, io: &dyn CommitIo, step: FailedStep, error: ClusterError) -> Progress {
        self.generation_retries += 1;
        let is_known = self.identity.take() != io.identity();
        match step {
            _ if self.generation_retries > MAX_GENERATION_RETRIES || is_injected(Mutant::NewGenerationAborts) => {
                Progress::Error(step, error.of_class(ErrorClass::Migrated))
            }
            _ if !is_known => Progress::Error(step, error.of_class(ErrorClass::Retry)),
            FailedStep::Transaction => Progress::Next(State::Transaction),
            _ => Progress::Next(State::SendOffsets),
        }
    }

    fn renew(&mut self, io: &mut dyn CommitIo) -> Progress {
        match io.renew_producer() {
            Ok(()) if self.settings.exactly_once => Progress::Next(State::Init),
            Ok(()) => Progress::Finish(self.take_outcome()),
            Err(e) => Progress::Error(FailedStep::Init, e),
        }
    }

    fn init(&mut self, io: &mut dyn CommitIo) -> Progress {
        match io.poll_init_transactions() {
            Ok(Step::Pending) => Progress::Wait,
            Ok(Step::Done(())) if matches!(self.pending_outcome, PendingOutcome::ReadBack(_)) => {
                Progress::Next(State::SendReadBack)
            }
            Ok(Step::Done(())) => Progress::Finish(self.take_outcome()),
            Err(e) => Progress::Error(FailedStep::Init, e),
        }
    }

    fn send_read_back(&mut self, io: &mut dyn CommitIo) -> Progress {
        if self.attempt.offsets().is_empty() {
            return Progress::Finish(self.take_outcome());
        }
        let id = io.send(GroupRequest::FetchOffsets {
            // No identity: the result is needed even if this member has been fenced.
            identity: None,
            partitions: self.attempt.offsets().iter().map(|o| o.partition.clone()).collect(),
            require_stable: true,
        });
        self.state = State::AwaitReadBack(id);
        Progress::Wait
    }

    fn await_read_back(&mut self, io: &mut dyn CommitIo, id: RequestId) -> Progress {
        match io.answer(id) {
            None => Progress::Wait,
            Some(Ok(GroupResponse::FetchOffsets(committed))) if self.attempt.matches_committed(&committed) => {
                self.pending_outcome = PendingOutcome::Ready;
                Progress::Finish(Outcome::Committed)
            }
            Some(Ok(_)) => Progress::Finish(self.take_outcome()),
            Some(Err(e)) => {
                self.offsets_are_unstable = e.code == UNSTABLE_OFFSET_COMMIT;
                Progress::Error(FailedStep::ReadBack, e)
            }
        }
    }
}

enum Progress {
    Next(State),
    Wait,
    Finish(Outcome),
    Error(FailedStep, ClusterError),
}

/// The error for a transaction whose commit timed out, so that its outcome is unknown.
fn commit_timed_out() -> ClusterError {
    ClusterError::new(
        ErrorClass::Unknown,
        TIMED_OUT,
        "a transaction was not committed in time",
    )
}

fn not_a_member() -> ClusterError {
    ClusterError::new(
        ErrorClass::Migrated,
        UNKNOWN_MEMBER_ID,
        "this instance is not a member of the group any more",
    )
}
