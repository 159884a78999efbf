//! Heartbeat intervals. The broker's interval is advisory, and a shorter interval delivers assignments sooner.
//!
//! A member sends heartbeats more often while it is *unsettled*: the group reports a status, the member has not had a
//! task yet, its tasks differ from its assignment, or a heartbeat response may have been lost.

/// Heartbeat intervals, all in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The interval during the first [`Timing::eager_for_ms`] of an unsettled period. Default: 100.
    pub eager_interval_ms: i64,
    /// The length of the eager phase. Default: 5 000.
    pub eager_for_ms: i64,
    /// The interval for the rest of an unsettled period. Default: 500.
    pub unsettled_interval_ms: i64,
    /// The time after which an idle member or a missing topic counts as settled. Default: 60 000.
    pub unsettled_for_ms: i64,
    /// The interval in a stable group, or the broker's if that is shorter. It determines how long a joining member
    /// waits for others to learn of a revocation. Default: 1 000.
    pub steady_interval_ms: i64,
    /// The backoff after a failed heartbeat, which doubles up to `steady_interval_ms`. Default: 100.
    pub retry_ms: i64,
    /// The delay before verifying the assignment after a join or a lost response. It doubles each time. Default: 5 000.
    pub first_look_ms: i64,
    /// The maximum delay between verifications. Default: 300 000.
    pub longest_look_ms: i64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            eager_interval_ms: 100,
            eager_for_ms: 5_000,
            unsettled_interval_ms: 500,
            unsettled_for_ms: 60_000,
            steady_interval_ms: 1_000,
            retry_ms: 100,
            first_look_ms: 5_000,
            longest_look_ms: 300_000,
        }
    }
}

impl Timing {
    /// Returns the interval after a successful heartbeat. `unsettled_ms` is how long the group has been unsettled.
    pub(super) fn interval_ms(&self, unsettled_ms: Option<i64>, broker_interval_ms: i64) -> i64 {
        let steady = match broker_interval_ms {
            broker if broker > 0 => self.steady_interval_ms.min(broker),
            _ => self.steady_interval_ms,
        };
        match unsettled_ms {
            Some(for_ms) if for_ms < self.eager_for_ms => self.eager_interval_ms,
            Some(for_ms) if for_ms < self.unsettled_for_ms => self.unsettled_interval_ms,
            _ => steady,
        }
    }

    /// Returns the backoff after `failures` consecutive failures, counted from 1.
    pub(super) fn retry_ms(&self, failures: u32) -> i64 {
        let doublings = failures.saturating_sub(1).min(6);
        (self.retry_ms << doublings).min(self.steady_interval_ms.max(self.retry_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::Timing;

    #[test]
    fn heartbeat_interval_grows_the_longer_the_member_is_unsettled() {
        let timing = Timing::default();
        assert_eq!(timing.interval_ms(Some(0), 5_000), 100);
        assert_eq!(timing.interval_ms(Some(4_999), 5_000), 100);
        assert_eq!(timing.interval_ms(Some(5_000), 5_000), 500);
        assert_eq!(timing.interval_ms(Some(60_000), 5_000), 1_000);
        assert_eq!(timing.interval_ms(None, 5_000), 1_000);
        assert_eq!(timing.interval_ms(None, 300), 300);
        assert_eq!(timing.interval_ms(None, 0), 1_000);
    }

    #[test]
    fn retries_back_off_to_the_steady_interval() {
        let timing = Timing::default();
        let waits: Vec<i64> = (1..=6).map(|n| timing.retry_ms(n)).collect();
        assert_eq!(waits, [100, 200, 400, 800, 1_000, 1_000]);
    }
}
