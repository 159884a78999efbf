//! Stops a stream thread: gracefully, after an error, or immediately.

use std::{
    sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::SeqCst},
    time::Duration,
};

use super::{Ended, StreamThread, commits::Purpose};
use crate::{
    clock::Now,
    cluster::{Step, TaskLists},
    error::{Error, ErrorKind, Result},
    failpoint::fail_point,
    metrics::counters::add,
    runtime::{Next, link::ToThread, state_machine::ThreadState},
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

/// A thread that is shutting down after an error.
pub(super) struct Failing {
    error: Error,
    action: UncaughtAction,
    deadline: Duration,
    left: bool,
}

const FAILURE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a thread may take to stop after another has failed. It could wait forever if the brokers caused the
/// failure.
const STOP_TIMEOUT_AFTER_FAILURE: Duration = Duration::from_secs(10);

impl StreamThread {
    /// Starts or continues the shutdown. Returns whether the time for a graceful stop has run out.
    pub(super) fn begin_shutdown(&mut self, now: Now) -> bool {
        let since = match self.leaving {
            Some(since) => since,
            None => {
                if !self.cx.stop.stay.load(SeqCst) {
                    self.link.leave(self.cx.stop.of_all());
                }
                *self.leaving.insert(now.elapsed)
            }
        };
        now.elapsed >= since + STOP_TIMEOUT_AFTER_FAILURE && self.cx.state.error().is_some()
    }

    /// Commits the remaining work. A leaving thread then waits for its tasks to be revoked; a staying one closes them.
    pub(super) fn step_shutdown(&mut self, now: Now) -> Result<Next> {
        let stays = self.cx.stop.stay.load(SeqCst);
        if (stays || self.commit_is_due(now, false)) && self.anything_to_commit() {
            self.begin_commit(Purpose::Regular, now)?;
            return Ok(Next::Again);
        }
        if stays {
            self.close_all(true);
            self.finish(None);
            return Ok(Next::Stopped);
        }
        Ok(Next::WaitUntil(now.elapsed + self.cx.config.poll_interval))
    }

    pub(super) fn fail(&mut self, error: Error, now: Now) {
        let error = error.that_ends();
        tracing::error!(thread = self.cx.index, error = %error, "a stream thread has failed");
        add(&self.cx.metrics.failed_threads, 1);
        let action = (self.cx.on_error)(&error);
        self.close_all(false);
        self.link.leave(action == UncaughtAction::ShutdownApplication);
        self.failing = Some(Failing {
            error,
            action,
            deadline: now.elapsed + FAILURE_TIMEOUT,
            left: false,
        });
    }

    /// Releases the remaining tasks, aborts any open transaction so that consumers need not wait for its timeout, and
    /// leaves the group.
    pub(super) fn step_failing(&mut self, now: Now) -> Next {
        let events: Vec<ToThread> = self.link.events.try_iter().chain(self.events.drain(..)).collect();
        let Some(failing) = &mut self.failing else {
            return Next::Again;
        };
        for event in events {
            match event {
                ToThread::Left => failing.left = true,
                ToThread::Revoke(_) | ToThread::Assign(_) | ToThread::Lost => {
                    self.link.acknowledge(TaskLists::default());
                }
                ToThread::Failed(_) | ToThread::ShutdownRequested => {}
            }
        }
        let settled = !self.output.in_transaction() || !matches!(self.output.poll_abort(), Ok(Step::Pending));
        if (failing.left && settled) || now.elapsed >= failing.deadline || self.cx.stop.kill() {
            let failure = (failing.error.clone(), failing.action);
            self.finish(Some(failure));
            return Next::Stopped;
        }
        Next::WaitUntil((now.elapsed + Duration::from_millis(20)).min(failing.deadline))
    }

    pub(super) fn finish(&mut self, failure: Option<(Error, UncaughtAction)>) {
        fail_point("close.left");
        self.report_dead();
        self.ended = Some(Ended { failure });
    }

    fn report_dead(&mut self) {
        let replaced = matches!(&self.failing, Some(f) if f.action == UncaughtAction::ReplaceThread);
        let state = if replaced {
            ThreadState::Starting
        } else {
            ThreadState::Dead
        };
        self.cx.state.thread(self.cx.index, state);
    }

    pub(super) fn killed(&mut self) -> Next {
        tracing::info!(
            thread = self.cx.index,
            in_transaction = self.output.in_transaction(),
            "stopped without a last commit"
        );
        self.close_all(false);
        self.finish(None);
        Next::Stopped
    }
}

pub(super) fn group_shutdown() -> Error {
    Error::new(
        ErrorKind::ShutdownRequested,
        "an instance of the application asked all instances to stop",
    )
}
