//! Requests from an instance to its stream threads, and the action after a thread's failure.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    thread::Thread,
};

/// The action to take when a stream thread fails.
#[doc(alias = "StreamThreadExceptionResponse")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UncaughtAction {
    /// Starts a new thread, which resumes from the last commit. A persistent error will recur.
    #[doc(alias = "REPLACE_THREAD")]
    ReplaceThread,
    /// Stops this instance; the others continue. This is the default.
    #[doc(alias = "SHUTDOWN_CLIENT")]
    #[default]
    ShutdownClient,
    /// Stops all instances of the application.
    #[doc(alias = "SHUTDOWN_APPLICATION")]
    ShutdownApplication,
}

#[derive(Debug, Default)]
pub(crate) struct StopFlags {
    requested: AtomicBool,
    /// Whether to request a shutdown of all instances of the application.
    is_application_wide: AtomicBool,
    kill: AtomicBool,
    /// Whether members stay in the group when they stop.
    remains_in_group: AtomicBool,
    /// The number of explicit commit requests so far.
    commit_request_count: AtomicU64,
    paused: AtomicBool,
    /// The requested number of stream threads, or 0 if unchanged. Threads with higher indices stop.
    threads: AtomicUsize,
    /// Set by `KafkaStreams::finish`. An operator closes all its windows if fewer than this many topics are between it
    /// and the application's input.
    finished_stages: AtomicU32,
    /// Whether `KafkaStreams::finish` is in progress, so that the input has ended.
    is_finishing: AtomicBool,
    is_draining: AtomicBool,
    /// The time up to which ordered tasks continue during a drain.
    drain_until_ms: AtomicI64,
    supervisor: OnceLock<Thread>,
}

impl StopFlags {
    /// Has this thread unparked whenever a stop or another number of stream threads is requested.
    pub(in crate::runtime) fn notify(&self, supervisor: Thread) {
        self.supervisor.get_or_init(|| supervisor);
    }

    fn wake_supervisor(&self) {
        self.supervisor.get().into_iter().for_each(Thread::unpark);
    }

    /// Requests a graceful stop: commit, revoke all tasks and leave the group.
    pub(crate) fn request(&self) {
        self.requested.store(true, SeqCst);
        self.wake_supervisor();
    }

    /// Requests a graceful stop without leaving the group.
    pub(crate) fn request_remaining_in_group(&self) {
        // Store `remains_in_group` first, so that a thread that sees `requested` does not leave the group.
        self.remains_in_group.store(true, SeqCst);
        self.request();
    }

    pub(in crate::runtime) fn remains_in_group(&self) -> bool {
        self.remains_in_group.load(SeqCst)
    }

    pub(crate) fn request_commit(&self) {
        self.commit_request_count.fetch_add(1, SeqCst);
    }

    pub(in crate::runtime) fn commit_request_count(&self) -> u64 {
        self.commit_request_count.load(SeqCst)
    }

    pub(crate) fn finish_stages(&self, stages: u32) {
        self.finished_stages.store(stages, SeqCst);
    }

    pub(in crate::runtime) fn finished_stages(&self) -> u32 {
        self.finished_stages.load(SeqCst)
    }

    pub(crate) fn set_finishing(&self, is_finishing: bool) {
        self.is_finishing.store(is_finishing, SeqCst);
    }

    pub(in crate::runtime) fn is_finishing(&self) -> bool {
        self.is_finishing.load(SeqCst)
    }

    pub(crate) fn drain_until(&self, time_ms: i64) {
        self.drain_until_ms.fetch_max(time_ms, SeqCst);
        self.is_draining.store(true, SeqCst);
    }

    /// Returns the time up to which ordered tasks continue, if the instance is draining.
    pub(in crate::runtime) fn drains_until(&self) -> Option<i64> {
        (self.is_draining.load(SeqCst)).then(|| self.drain_until_ms.load(SeqCst))
    }

    pub(crate) fn pause(&self, is_paused: bool) {
        self.paused.store(is_paused, SeqCst);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.load(SeqCst)
    }

    pub(crate) fn request_thread_count(&self, count: usize) {
        self.threads.store(count, SeqCst);
        self.wake_supervisor();
    }

    /// Returns the requested number of stream threads, if it was changed.
    pub(crate) fn requested_thread_count(&self) -> Option<usize> {
        Some(self.threads.load(SeqCst)).filter(|count| *count > 0)
    }

    /// Returns whether the stream thread with this zero-based index must stop.
    pub(in crate::runtime) fn is_requested_for(&self, thread: usize) -> bool {
        self.requested() || self.requested_thread_count().is_some_and(|count| thread >= count)
    }

    /// Makes leaving members request a shutdown of the whole application.
    pub(crate) fn request_application_shutdown(&self) {
        self.is_application_wide.store(true, SeqCst);
    }

    pub(in crate::runtime) fn is_application_wide(&self) -> bool {
        self.is_application_wide.load(SeqCst)
    }

    pub(crate) fn requested(&self) -> bool {
        self.requested.load(SeqCst)
    }

    /// Requests an immediate stop without a commit.
    pub(crate) fn request_kill(&self) {
        // Store `kill` first, so that a thread that sees `requested` does not start a graceful stop.
        self.kill.store(true, SeqCst);
        self.request();
    }

    pub(crate) fn is_kill_requested(&self) -> bool {
        self.kill.load(SeqCst)
    }
}
