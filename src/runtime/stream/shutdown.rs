//! Stops a stream thread: gracefully, after an error, or immediately.

use std::{collections::VecDeque, rc::Rc, time::Duration};

use super::{
    context::{ThreadContext, ThreadHandles},
    tasks::{Ending, TaskManager},
};
use crate::{
    clock::Now,
    cluster::internal::{Step, TaskLists},
    error::Error,
    failpoint::fail_point,
    metrics::counters::add,
    runtime::{
        Next,
        shared::{
            link::{MemberLink, ToThread},
            state_machine::ThreadState,
            stop_flags::UncaughtAction,
        },
    },
    task::Output,
};

/// A thread that is shutting down after an error.
struct Failing {
    error: Error,
    action: UncaughtAction,
    deadline: Duration,
    has_left_group: bool,
}

const FAILURE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a thread may take to stop gracefully after another thread has failed. If the brokers caused that failure,
/// the graceful stop might otherwise never finish.
const STOP_TIMEOUT_AFTER_FAILURE: Duration = Duration::from_secs(10);

pub(super) struct Shutdown {
    output: Rc<Output>,
    cx: Rc<ThreadContext>,
    link: Rc<MemberLink>,
    leaving_since: Option<Duration>,
    failing: Option<Failing>,
    has_ended: bool,
}

impl Shutdown {
    pub(super) fn new(ThreadHandles { output, cx, link }: ThreadHandles) -> Self {
        Self {
            output,
            cx,
            link,
            leaving_since: None,
            failing: None,
            has_ended: false,
        }
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.leaving_since.is_some()
    }

    pub(super) fn is_failing(&self) -> bool {
        self.failing.is_some()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub(super) fn take_failure(&mut self) -> Option<(Error, UncaughtAction)> {
        self.failing.take().map(|failing| (failing.error, failing.action))
    }

    /// Starts or continues the shutdown. Returns whether the time for a graceful stop has run out.
    pub(super) fn begin(&mut self, now: Now) -> bool {
        let since = match self.leaving_since {
            Some(since) => since,
            None => {
                if !self.cx.stop.remains_in_group() {
                    self.link.leave(self.cx.stop.is_application_wide());
                }
                *self.leaving_since.insert(now.elapsed)
            }
        };
        now.elapsed >= since + STOP_TIMEOUT_AFTER_FAILURE && self.cx.state.error().is_some()
    }

    pub(super) fn fail(&mut self, tasks: &mut TaskManager, error: Error, now: Now) {
        let error = error.that_ends();
        let log = || tracing::error!(thread = self.cx.index, error = %error, "a stream thread has failed");
        // If no thread can join, all fail with the same error, and `start` returns it.
        let has_joined = self.cx.state.has_joined();
        if has_joined {
            log();
        }
        add(&self.cx.metrics.failed_threads, 1);
        let action = (self.cx.on_error)(&error);
        if !has_joined && action == UncaughtAction::ReplaceThread {
            log();
        }
        tasks.close_all(Ending::Reset);
        self.link.leave(action == UncaughtAction::ShutdownApplication);
        self.failing = Some(Failing {
            error,
            action,
            deadline: now.elapsed + FAILURE_TIMEOUT,
            has_left_group: false,
        });
    }

    /// Releases the remaining tasks, aborts any open transaction so that consumers need not wait for its timeout, and
    /// leaves the group.
    pub(super) fn step_failing(&mut self, queued: &mut VecDeque<ToThread>, now: Now) -> Next {
        let events: Vec<ToThread> = self.link.events.try_iter().chain(queued.drain(..)).collect();
        let Some(failing) = &mut self.failing else {
            return Next::Again;
        };
        for event in events {
            match event {
                ToThread::Left => failing.has_left_group = true,
                ToThread::Revoke(_) | ToThread::Assign(_) | ToThread::Lost => {
                    self.link.acknowledge(TaskLists::default());
                }
                ToThread::Failed(_) | ToThread::ShutdownRequested => {}
            }
        }
        let transaction_has_ended =
            !self.output.in_transaction() || !matches!(self.output.poll_abort(), Ok(Step::Pending));
        if (failing.has_left_group && transaction_has_ended)
            || now.elapsed >= failing.deadline
            || self.cx.stop.is_kill_requested()
        {
            self.finish();
            return Next::Stopped;
        }
        Next::WaitUntil((now.elapsed + Duration::from_millis(20)).min(failing.deadline))
    }

    pub(super) fn finish(&mut self) {
        fail_point("close.left");
        self.has_ended = true;
        let is_replaced = matches!(&self.failing, Some(f) if f.action == UncaughtAction::ReplaceThread);
        let state = if is_replaced {
            ThreadState::Starting
        } else {
            ThreadState::Dead
        };
        self.cx.state.set_thread_state(self.cx.index, state);
    }

    pub(super) fn kill(&mut self, tasks: &mut TaskManager) -> Next {
        tracing::info!(
            thread = self.cx.index,
            in_transaction = self.output.in_transaction(),
            "stopped without a last commit"
        );
        tasks.close_all(Ending::Reset);
        self.finish();
        Next::Stopped
    }
}
