//! Runs sequential code in steps, so that a thread and the simulator can both drive it, and drop it between any two.
//!
//! The code is a future that awaits only its [`Timer`]. Each pause ends a step.

use std::{
    cell::Cell,
    future::poll_fn,
    ops::ControlFlow,
    rc::Rc,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    task::{Context, Poll, Waker},
    time::Duration,
};

use futures::future::LocalBoxFuture;

use super::retry::{AttemptResult, Failure};
use crate::{
    clock::Now,
    error::{Error, ErrorKind, Result},
};

const POLL: Duration = Duration::from_millis(2);

pub(crate) struct Timer {
    clock: Box<dyn Fn() -> Now>,
    /// The pause that has ended the last step.
    pause: Cell<Duration>,
}

impl Timer {
    pub(crate) fn now(&self) -> Now {
        (self.clock)()
    }

    pub(crate) async fn pause(&self, duration: Duration) {
        self.pause.set(duration);
        let mut next = Poll::Pending;
        poll_fn(|_| std::mem::replace(&mut next, Poll::Ready(()))).await;
    }

    /// Repeats the step of a state machine for as long as it returns a backoff.
    pub(crate) async fn repeat(&self, mut step: impl FnMut(Now) -> Result<Option<Duration>>) -> Result<()> {
        while let Some(backoff) = step(self.now())? {
            self.pause(backoff).await;
        }
        Ok(())
    }
}

pub(crate) struct Steps<'a, T> {
    timer: Rc<Timer>,
    future: LocalBoxFuture<'a, Result<T>>,
}

impl<'a, T> Steps<'a, T> {
    pub(crate) fn new(clock: impl Fn() -> Now + 'static, code: impl AsyncFnOnce(&Timer) -> Result<T> + 'a) -> Self {
        let timer = Rc::new(Timer {
            clock: Box::new(clock),
            pause: Cell::default(),
        });
        Self {
            timer: timer.clone(),
            future: Box::pin(async move { code(&timer).await }),
        }
    }

    /// Returns the result, or else the pause before the next step. No step may follow a result or an error.
    pub(crate) fn step(&mut self) -> Result<ControlFlow<T, Duration>> {
        match self.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result.map(ControlFlow::Break),
            Poll::Pending => Ok(ControlFlow::Continue(self.timer.pause.get())),
        }
    }
}

/// Polls an operation until it ends, or makes no progress within `timeout`.
pub(in crate::runtime) async fn poll_to_completion<T>(
    timer: &Timer,
    timeout: Duration,
    mut poll: impl FnMut() -> AttemptResult<T>,
) -> AttemptResult<T> {
    let mut since = timer.now().elapsed;
    loop {
        match poll() {
            Err(Failure::Unfinished(pause)) => {
                timer.pause(pause).await;
                since = timer.now().elapsed;
            }
            Err(Failure::Pending(_)) if timer.now().elapsed < since + timeout => timer.pause(POLL).await,
            result => return result,
        }
    }
}

/// Runs the steps in real time. Fails with `ShutdownRequested` once cancelled.
pub(crate) fn complete<T>(mut steps: Steps<'_, T>, cancelled: &AtomicBool) -> Result<T> {
    while !cancelled.load(Relaxed) {
        match steps.step()? {
            ControlFlow::Continue(pause) => std::thread::sleep(pause),
            ControlFlow::Break(result) => return Ok(result),
        }
    }
    Err(Error::new(ErrorKind::ShutdownRequested, "start-up was cancelled"))
}
