//! Exponential backoff for every retry in the client.
use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

/// Doubles `first` for each failure, up to `limit`.
pub(crate) fn exponential(first: Duration, limit: Duration, failures: u32) -> Duration {
    first.saturating_mul(1 << failures.min(16)).min(limit)
}

/// Exponential backoff with optional jitter.
pub(crate) struct Backoff {
    first: Duration,
    limit: Duration,
    failures: u32,
}

impl Backoff {
    /// The backoff for connections, metadata requests and coordinator lookups.
    pub(crate) const BROKER: Self = Self::new(Duration::from_millis(50), Duration::from_secs(1));

    pub(crate) const fn new(first: Duration, limit: Duration) -> Self {
        Self {
            first,
            limit,
            failures: 0,
        }
    }

    pub(crate) fn reset(&mut self) {
        self.failures = 0;
    }

    /// Counts a failure and returns the delay before the next attempt, without jitter.
    pub(crate) fn next_delay(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        exponential(self.first, self.limit, self.failures - 1)
    }

    /// Counts a failure and returns the delay with jitter: a random value from 50 % to 100 % of `next_delay`.
    pub(crate) fn record_failure(&mut self) -> Duration {
        let delay = self.next_delay();
        // Each `RandomState` has different keys, which makes the hash a random number.
        let random = RandomState::new().hash_one(self.failures) as u32;
        delay / 2 + (delay / 2).mul_f64(f64::from(random) / f64::from(u32::MAX))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Backoff;

    #[test]
    fn delay_doubles_up_to_the_limit_and_resets_after_success() {
        let ms = Duration::from_millis;
        let mut backoff = Backoff::new(ms(50), ms(300));
        for full in [50, 100, 200, 300, 300] {
            let delay = backoff.record_failure();
            assert!(ms(full) / 2 <= delay && delay <= ms(full), "{delay:?} of {full} ms");
        }
        backoff.reset();
        assert!(backoff.record_failure() <= ms(50));
        let delays: std::collections::BTreeSet<_> = (0..20)
            .map(|_| Backoff::new(ms(50), ms(300)).record_failure())
            .collect();
        assert!(
            delays.len() > 1,
            "clients that failed together do not come back together"
        );
    }
}
