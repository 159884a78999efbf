//! Time and chance for clients that are polled: a wake-up later on, and pauses that differ from client to client.
use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
    task::Waker,
    time::{Duration, Instant},
};

use crate::connection::Shared;

/// Wakes a thread at a time, for nobody else knows that it waits for one.
pub(crate) struct Alarm {
    shared: Arc<Shared>,
    waker: Waker,
    set: Option<Instant>,
}

impl Alarm {
    pub(crate) fn new(shared: Arc<Shared>, waker: Waker) -> Self {
        Self {
            shared,
            waker,
            set: None,
        }
    }

    /// An earlier alarm that is still to come is enough: whoever it wakes sets the next.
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

/// How long to wait after failures in a row: twice as long each time, and not as long as others wait.
pub(crate) struct Backoff {
    first: Duration,
    limit: Duration,
    failures: u32,
}

impl Backoff {
    pub(crate) fn new(first: Duration, limit: Duration) -> Self {
        Self {
            first,
            limit,
            failures: 0,
        }
    }

    pub(crate) fn succeeded(&mut self) {
        self.failures = 0;
    }

    /// The pause after one more failure: between half of the time and all of it.
    pub(crate) fn failed(&mut self) -> Duration {
        let pause = self.first.saturating_mul(1 << self.failures.min(16)).min(self.limit);
        self.failures += 1;
        // Each `RandomState` has keys of its own.
        let chance = RandomState::new().hash_one(self.failures) as u32;
        pause / 2 + (pause / 2).mul_f64(f64::from(chance) / f64::from(u32::MAX))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Backoff;

    #[test]
    fn pauses_double_up_to_their_limit_and_begin_anew_after_a_success() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(50), ms(300));
        for full in [50, 100, 200, 300, 300] {
            let pause = backoff.failed();
            assert!(ms(full) / 2 <= pause && pause <= ms(full), "{pause:?} of {full} ms");
        }
        backoff.succeeded();
        assert!(backoff.failed() <= ms(50));
        let pauses: std::collections::BTreeSet<_> = (0..20).map(|_| Backoff::new(ms(50), ms(300)).failed()).collect();
        assert!(
            pauses.len() > 1,
            "clients that failed together do not come back together"
        );
    }
}
