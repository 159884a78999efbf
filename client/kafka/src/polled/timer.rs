//! A timer for polled clients.
use std::{sync::Arc, task::Waker, time::Instant};

use crate::connection::Shared;

/// Wakes a thread at a time, for nobody else knows that it waits for one.
pub(crate) struct Timer {
    shared: Arc<Shared>,
    waker: Waker,
    set: Option<Instant>,
}

impl Timer {
    pub(crate) fn new(shared: Arc<Shared>, waker: Waker) -> Self {
        Self {
            shared,
            waker,
            set: None,
        }
    }

    /// An earlier timer that is still to come is enough: whoever it wakes sets the next.
    pub(crate) fn set(&mut self, at: Instant, now: Instant) {
        if self.set.is_some_and(|set| now < set && set <= at) {
            return;
        }
        self.set = Some(at);
        let waker = self.waker.clone();
        self.shared.spawn(async move {
            tokio::time::sleep_until(at.into()).await;
            waker.wake();
        });
    }
}
