//! A timer for polled clients.
use std::{sync::Arc, task::Waker, time::Instant};

use crate::connection::Shared;

/// Wakes the thread of a polled client at a deadline.
pub(crate) struct Timer {
    shared: Arc<Shared>,
    waker: Waker,
    deadline: Option<Instant>,
}

impl Timer {
    pub(crate) fn new(shared: Arc<Shared>, waker: Waker) -> Self {
        Self {
            shared,
            waker,
            deadline: None,
        }
    }

    /// Schedules a wake-up. Does nothing if an earlier wake-up is pending: the client calls `set` again once woken.
    pub(crate) fn set(&mut self, at: Instant, now: Instant) {
        if self.deadline.is_some_and(|set| now < set && set <= at) {
            return;
        }
        self.deadline = Some(at);
        let waker = self.waker.clone();
        self.shared.spawn(async move {
            tokio::time::sleep_until(at.into()).await;
            waker.wake();
        });
    }
}
