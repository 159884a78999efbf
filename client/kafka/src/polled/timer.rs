//! A timer for polled clients.
use std::{sync::Arc, task::Waker, time::Instant};

use crate::connection::Shared;

/// Wakes the thread of a polled client at a deadline.
pub(crate) struct Timer {
    shared: Arc<Shared>,
    waker: Waker,
    pending: Deadlines,
}

impl Timer {
    pub(crate) fn new(shared: Arc<Shared>, waker: Waker) -> Self {
        Self {
            shared,
            waker,
            pending: Deadlines::default(),
        }
    }

    /// Schedules a wake-up. Does nothing if an earlier wake-up is pending: the client calls `set` again once woken.
    pub(crate) fn set(&mut self, at: Instant) {
        // The time at which the client began to poll is too old. A wake-up may have fired since, and the same poll may
        // have cleared its notification. If it still counted as pending, the client would not be woken again.
        if !self.pending.add(at, Instant::now()) {
            return;
        }
        let waker = self.waker.clone();
        self.shared.spawn(async move {
            tokio::time::sleep_until(at.into()).await;
            waker.wake();
        });
    }
}

/// The times of all pending wake-ups, latest first. With only the earliest one, each short delay would schedule the
/// request timeout once more, and each of these copies would later wake the thread.
#[derive(Default)]
struct Deadlines(Vec<Instant>);

impl Deadlines {
    /// Adds `at` and returns true, unless a pending wake-up comes by then.
    fn add(&mut self, at: Instant, now: Instant) -> bool {
        self.0.retain(|pending| now < *pending);
        let is_earliest = self.0.last().is_none_or(|earliest| at < *earliest);
        if is_earliest {
            self.0.push(at);
        }
        is_earliest
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::Deadlines;

    #[test]
    fn late_wake_up_is_still_pending_after_an_earlier_one_has_fired() {
        let (mut deadlines, start) = (Deadlines::default(), Instant::now());
        let time = |seconds: u64| start + Duration::from_secs(seconds);
        let steps = [
            (0, 30, true),
            (0, 1, true),
            (0, 1, false),
            (1, 31, false),
            (1, 2, true),
            (30, 31, true),
        ];
        for (now, at, is_added) in steps {
            assert_eq!(deadlines.add(time(at), time(now)), is_added, "{at} at {now}");
        }
    }
}
