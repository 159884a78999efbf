//! Requests from an instance to its stream threads, and the action after a thread's failure.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::SeqCst};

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

/// Requests from the instance to its stream threads.
#[derive(Debug, Default)]
pub(crate) struct StopFlags {
    requested: AtomicBool,
    /// Whether to request a shutdown of all instances of the application.
    of_all: AtomicBool,
    kill: AtomicBool,
    /// Whether members stay in the group when they stop.
    stay: AtomicBool,
    /// The number of explicit commit requests so far.
    commits_wanted: AtomicU64,
    /// Whether processing is paused.
    paused: AtomicBool,
    /// The requested number of stream threads, or 0 if unchanged. Threads with higher indices stop.
    threads: AtomicUsize,
    /// The number of stages whose operators close all their windows.
    finished_stages: AtomicU32,
}

impl StopFlags {
    /// Requests a graceful stop: commit, revoke all tasks and leave the group.
    pub(crate) fn request(&self) {
        self.requested.store(true, SeqCst);
    }

    /// Requests a graceful stop without leaving the group.
    pub(crate) fn request_staying(&self) {
        // Store `stay` first, so that a thread that sees the request does not leave.
        self.stay.store(true, SeqCst);
        self.requested.store(true, SeqCst);
    }

    pub(super) fn stays(&self) -> bool {
        self.stay.load(SeqCst)
    }

    /// Requests a commit before it is due.
    pub(crate) fn request_commit(&self) {
        self.commits_wanted.fetch_add(1, SeqCst);
    }

    pub(super) fn commits_wanted(&self) -> u64 {
        self.commits_wanted.load(SeqCst)
    }

    pub(crate) fn finish_stages(&self, stages: u32) {
        self.finished_stages.store(stages, SeqCst);
    }

    pub(super) fn finished_stages(&self) -> u32 {
        self.finished_stages.load(SeqCst)
    }

    pub(crate) fn pause(&self, yes: bool) {
        self.paused.store(yes, SeqCst);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.load(SeqCst)
    }

    pub(crate) fn want_threads(&self, count: usize) {
        self.threads.store(count, SeqCst);
    }

    /// Returns the requested number of stream threads, if it was changed.
    pub(crate) fn threads_wanted(&self) -> Option<usize> {
        Some(self.threads.load(SeqCst)).filter(|count| *count > 0)
    }

    /// Returns whether the stream thread with this zero-based index must stop.
    pub(super) fn requested_of(&self, thread: usize) -> bool {
        self.requested() || self.threads_wanted().is_some_and(|count| thread >= count)
    }

    /// Makes leaving members request a shutdown of the whole application.
    pub(crate) fn request_of_all(&self) {
        self.of_all.store(true, SeqCst);
    }

    pub(super) fn of_all(&self) -> bool {
        self.of_all.load(SeqCst)
    }

    pub(crate) fn requested(&self) -> bool {
        self.requested.load(SeqCst)
    }

    /// Requests an immediate stop without a commit.
    pub(crate) fn request_kill(&self) {
        // Store `kill` first, so that a thread that sees the request does not stop gracefully.
        self.kill.store(true, SeqCst);
        self.requested.store(true, SeqCst);
    }

    pub(crate) fn kill(&self) -> bool {
        self.kill.load(SeqCst)
    }
}
