//! The lifecycle state of an instance, and the listeners for its changes.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard},
    time::Duration,
};

use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use tokio::sync::Notify;

use super::stall::{Stall, ThreadProgress};
use crate::dsl::{internal::CallPlace, topology::Topology};
use crate::error::Error;

/// The lifecycle state of an instance. Names and transitions match `KafkaStreams.State`.
#[doc(alias = "KafkaStreams.State")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum State {
    /// Created but not started.
    Created,
    /// Joining the group, receiving or releasing tasks, or restoring state.
    Rebalancing,
    /// Every thread is processing its tasks.
    Running,
    /// Committing and releasing its tasks.
    PendingShutdown,
    /// Stopped.
    NotRunning,
    /// Stopping because of an error.
    PendingError,
    /// Stopped because of an error.
    Error,
}

impl State {
    /// Returns whether the instance has stopped. Its stores are then closed and its state directory is free for a
    /// restart.
    pub fn is_final(self) -> bool {
        matches!(self, Self::NotRunning | Self::Error)
    }

    pub(crate) fn may_become(self, next: Self) -> bool {
        use State::*;
        matches!(
            (self, next),
            (Created, Rebalancing | PendingShutdown | PendingError)
                | (Rebalancing, Running | PendingShutdown | PendingError)
                | (Running, Rebalancing | PendingShutdown | PendingError)
                | (PendingShutdown, NotRunning)
                | (PendingError, Error)
        )
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Created => "CREATED",
            Self::Rebalancing => "REBALANCING",
            Self::Running => "RUNNING",
            Self::PendingShutdown => "PENDING_SHUTDOWN",
            Self::NotRunning => "NOT_RUNNING",
            Self::PendingError => "PENDING_ERROR",
            Self::Error => "ERROR",
        })
    }
}

/// Readiness of one thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThreadState {
    /// Has not joined the group yet.
    Starting,
    /// Has joined the group, but not all of its tasks are running yet.
    Rebalancing,
    Running,
    Dead,
}

#[derive(Debug)]
struct Inner {
    state: State,
    threads: Vec<ThreadState>,
    globals_ready: bool,
    /// True until a warm start is known to have processed all its history. False if there is no warm start.
    awaits_history: bool,
    has_run: bool,
    /// Whether any stream thread has ever joined the group.
    has_joined: bool,
    listeners: Vec<UnboundedSender<State>>,
    error: Option<Error>,
    coordinator_error: Option<String>,
    /// The ACLs that the application needs, for an authorization error.
    acls: String,
}

/// The lifecycle state and the thread states of an instance, shared by all its threads.
#[derive(Debug)]
pub(crate) struct StateMachine {
    application: String,
    inner: Mutex<Inner>,
    changed: Notify,
    /// Locked for writing only when a thread is added, so threads do not block each other.
    thread_progress: RwLock<Vec<ThreadProgress>>,
}

impl StateMachine {
    pub(crate) fn new(application: &str, threads: usize) -> Arc<Self> {
        Arc::new(Self {
            application: application.to_owned(),
            inner: Mutex::new(Inner {
                state: State::Created,
                threads: vec![ThreadState::Starting; threads],
                globals_ready: false,
                awaits_history: false,
                has_run: false,
                has_joined: false,
                listeners: Vec::new(),
                error: None,
                coordinator_error: None,
                acls: String::new(),
            }),
            changed: Notify::new(),
            thread_progress: RwLock::new((0..threads).map(|_| ThreadProgress::default()).collect()),
        })
    }

    /// Registers a stream thread that is new or replaces one that has ended.
    pub(crate) fn add_thread(&self, thread: usize) {
        let mut inner = self.lock();
        if inner.threads.len() <= thread {
            inner.threads.resize(thread + 1, ThreadState::Dead);
        }
        drop(inner);
        let mut thread_progress = self.thread_progress.write().unwrap_or_else(PoisonError::into_inner);
        while thread_progress.len() <= thread {
            thread_progress.push(ThreadProgress::default());
        }
        if let Some(progress) = thread_progress.get_mut(thread) {
            *progress = ThreadProgress::default();
        }
        drop(thread_progress);
        self.set_thread_state(thread, ThreadState::Starting);
    }

    fn thread_progress(&self) -> RwLockReadGuard<'_, Vec<ThreadProgress>> {
        self.thread_progress.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the thread has no uncommitted work.
    pub(crate) fn mark_progress(&self, thread: usize, now: Duration) {
        if let Some(progress) = self.thread_progress().get(thread) {
            progress.mark_progress(now);
        }
    }

    pub(crate) fn set_wait_reason(&self, thread: usize, what: &'static str) {
        if let Some(progress) = self.thread_progress().get(thread) {
            progress.set_wait_reason(what);
        }
    }

    pub(crate) fn mark_responsive(&self, thread: usize, now: Duration) {
        if let Some(progress) = self.thread_progress().get(thread) {
            progress.mark_responsive(now);
        }
    }

    /// Lets a stall of the thread say where one of its tasks is blocked.
    pub(crate) fn watch_task(&self, thread: usize, task: &Arc<CallPlace>, topology: &Topology) {
        if let Some(progress) = self.thread_progress().get(thread) {
            progress.watch(task, topology);
        }
    }

    /// Returns the stall of a thread that is stuck in a user function.
    pub(crate) fn stuck_thread(&self, now: Duration, commit_interval: Duration) -> Option<Stall> {
        let (inner, thread_progress) = (self.lock(), self.thread_progress());
        let threads = inner.threads.iter().zip(&*thread_progress);
        let mut stuck =
            threads.filter(|(t, progress)| **t != ThreadState::Dead && progress.is_stuck(now, commit_interval));
        stuck.find_map(|(_, progress)| progress.stall(now, commit_interval))
    }

    pub(crate) fn is_serving(&self) -> bool {
        let inner = self.lock();
        inner.has_run && !inner.awaits_history && matches!(inner.state, State::Running | State::Rebalancing)
    }

    /// Returns the longest stall. Threads that have ended are not expected to make progress.
    pub(crate) fn stall(&self, now: Duration, commit_interval: Duration) -> Option<Stall> {
        let (inner, thread_progress) = (self.lock(), self.thread_progress());
        let alive = inner
            .threads
            .iter()
            .zip(&*thread_progress)
            .filter(|(t, _)| **t != ThreadState::Dead);
        let stalls = alive.filter_map(|(_, progress)| progress.stall(now, commit_interval));
        stalls.max_by_key(|stall| stall.lasting)
    }

    pub(crate) fn set_needed_acls(&self, acls: String) {
        self.lock().acls = acls;
    }

    /// Records the error of the last coordinator response, or clears it.
    pub(crate) fn set_coordinator_error(&self, coordinator_error: Option<String>) {
        self.lock().coordinator_error = coordinator_error;
    }

    pub(crate) fn coordinator_error(&self) -> Option<String> {
        self.lock().coordinator_error.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn state(&self) -> State {
        self.lock().state
    }

    /// Returns the first error that ended the instance.
    pub(crate) fn error(&self) -> Option<Error> {
        self.lock().error.clone()
    }

    /// Returns whether any thread has ever joined the group. Until then, `start` has not returned an instance.
    pub(crate) fn has_joined(&self) -> bool {
        self.lock().has_joined
    }

    /// Returns whether every thread has joined the group.
    pub(crate) fn all_joined(&self) -> bool {
        self.lock()
            .threads
            .iter()
            .all(|t| matches!(t, ThreadState::Rebalancing | ThreadState::Running))
    }

    /// Lets the stream threads start. An instance with only global stores becomes `Running`.
    pub(crate) fn set_globals_ready(&self) {
        let mut inner = self.lock();
        inner.globals_ready = true;
        if inner.threads.is_empty() {
            self.transition(&mut inner, State::Running);
        }
        drop(inner);
        self.changed.notify_waiters();
    }

    pub(crate) fn are_globals_ready(&self) -> bool {
        self.lock().globals_ready
    }

    pub(crate) fn set_awaits_history(&self, awaits: bool) {
        self.lock().awaits_history = awaits;
        self.changed.notify_waiters();
    }

    pub(crate) fn awaits_history(&self) -> bool {
        self.lock().awaits_history
    }

    pub(crate) fn listen(&self) -> UnboundedReceiver<State> {
        let (sender, receiver) = unbounded();
        let mut inner = self.lock();
        // The instance may have failed before the caller subscribed. Send the final state and end the stream now.
        match inner.state.is_final() {
            true => drop(sender.unbounded_send(inner.state)),
            false => inner.listeners.push(sender),
        }
        receiver
    }

    /// Changes the state if the transition is valid, and returns whether it was.
    pub(crate) fn transition_to(&self, next: State) -> bool {
        let done = self.transition(&mut self.lock(), next);
        self.changed.notify_waiters();
        done
    }

    pub(crate) fn fail(&self, error: Error) {
        let mut inner = self.lock();
        let error = error.with_needed_acls(&inner.acls);
        inner.error.get_or_insert(error);
        self.transition(&mut inner, State::PendingError);
        drop(inner);
        self.changed.notify_waiters();
    }

    /// Enters the final state. Call this only after the stores are closed and the state directory is unlocked, because
    /// a listener may start a new instance immediately.
    pub(crate) fn end(&self) {
        let failed = self.error().is_some();
        self.transition_to(if failed { State::Error } else { State::NotRunning });
    }

    pub(crate) fn set_thread_state(&self, index: usize, thread: ThreadState) {
        let mut inner = self.lock();
        match inner.threads.get_mut(index) {
            Some(slot) if *slot != thread => *slot = thread,
            _ => return,
        }
        inner.has_joined |= matches!(thread, ThreadState::Rebalancing | ThreadState::Running);
        let alive: Vec<_> = inner.threads.iter().filter(|t| **t != ThreadState::Dead).collect();
        let running = !alive.is_empty() && alive.iter().all(|t| **t == ThreadState::Running);
        match (inner.state, running) {
            (State::Rebalancing, true) => self.transition(&mut inner, State::Running),
            (State::Running, false) => self.transition(&mut inner, State::Rebalancing),
            _ => false,
        };
        drop(inner);
        self.changed.notify_waiters();
    }

    fn transition(&self, inner: &mut Inner, next: State) -> bool {
        if !inner.state.may_become(next) {
            return false;
        }
        tracing::info!(
            application = self.application,
            "State transition from {} to {next}",
            inner.state
        );
        inner.state = next;
        inner.has_run |= next == State::Running;
        inner.listeners.retain(|l| l.unbounded_send(next).is_ok());
        if next.is_final() {
            inner.listeners.clear();
        }
        true
    }

    /// Waits until `condition` holds, checking it after every change.
    pub(crate) async fn wait_until(&self, condition: impl Fn(&Self) -> bool) {
        loop {
            // Register before checking, so that a change between the check and the wait is not missed.
            let notified = self.changed.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if condition(self) {
                return;
            }
            notified.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;

    #[test]
    fn only_a_thread_that_stops_polling_is_stuck() {
        let (m, at) = (StateMachine::new("app", 1), Duration::from_secs);
        m.mark_progress(0, at(0));
        m.set_wait_reason(0, "brokers");
        m.mark_responsive(0, at(99));
        assert_eq!(m.stall(at(100), at(1)).unwrap().waits_for, "brokers");
        assert_eq!(m.stuck_thread(at(100), at(1)), None);
        assert!(m.stuck_thread(at(131), at(1)).unwrap().waits_for.contains("function"));
        m.set_thread_state(0, ThreadState::Dead);
        assert_eq!(m.stuck_thread(at(131), at(1)), None);
    }

    #[test]
    fn instance_is_running_only_when_all_threads_are() {
        let m = StateMachine::new("app", 2);
        assert!(m.transition_to(State::Rebalancing));
        m.set_thread_state(0, ThreadState::Running);
        assert_eq!(m.state(), State::Rebalancing);
        m.set_thread_state(1, ThreadState::Running);
        assert_eq!(m.state(), State::Running);
        m.set_thread_state(0, ThreadState::Rebalancing);
        assert_eq!(m.state(), State::Rebalancing);
        m.set_thread_state(0, ThreadState::Dead);
        assert_eq!(m.state(), State::Running, "the thread that is left runs");
    }

    #[test]
    fn failed_instance_keeps_the_first_error_and_can_only_end_in_the_error_state() {
        let m = StateMachine::new("app", 1);
        m.transition_to(State::Rebalancing);
        m.fail(Error::new(ErrorKind::Processing, "first"));
        m.fail(Error::new(ErrorKind::Fatal, "second"));
        assert_eq!(m.error().unwrap().message(), "first");
        assert!(!m.transition_to(State::Running));
        assert!(!m.transition_to(State::NotRunning));
        assert!(m.transition_to(State::Error));
        assert!(m.state().is_final());
    }

    #[test]
    fn a_listener_that_subscribes_after_the_end_receives_the_final_state() {
        use futures::{FutureExt, StreamExt};
        let m = StateMachine::new("app", 1);
        m.transition_to(State::Rebalancing);
        m.fail(Error::new(ErrorKind::Processing, "early"));
        m.end();
        assert_eq!(m.listen().collect().now_or_never(), Some(vec![State::Error]));
    }

    #[test]
    fn listeners_receive_every_transition_until_the_end() {
        use futures::StreamExt;
        let m = StateMachine::new("app", 1);
        let changes = m.listen();
        for s in [State::Rebalancing, State::PendingShutdown, State::NotRunning] {
            assert!(m.transition_to(s));
        }
        let received: Vec<State> = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap()
            .block_on(changes.collect());
        assert_eq!(
            received,
            [State::Rebalancing, State::PendingShutdown, State::NotRunning]
        );
    }
}
