//! Decides whether a source partition is idle, or only behind the others. The horizon applies to an idle one alone.
//!
//! A partition is active while its highest timestamp advances. One that the clock has left far behind, such as a table with
//! creation times or a feed that is always hours late, counts only while it catches up.

use std::time::Duration;

use crate::clock::millis;

/// The records within the bound of a sorted partition keep it active for this many waits, even if its time stalls.
const WAITS_WITHOUT_ADVANCE: u32 = 10;

/// After a pause, the clock waits for a partition to make up this distance, even if it only keeps pace with real time.
pub(super) const RECOVERABLE_MS: i64 = 300_000;

/// How the end offsets of the current horizons were found.
#[derive(Clone, Copy, Debug, Default)]
pub struct IdleCheck {
    /// When the end offsets were requested.
    pub looked_up_at: Duration,
    pub max_delay: Duration,
    /// Whether a partition without `sort_within` can be active too.
    pub awaits_unsorted: bool,
    /// Whether sorted partitions are awaited only for `max_delay`.
    pub has_input_ended: bool,
}

#[derive(Default)]
pub(super) struct Activity {
    /// The highest timestamp at the last check.
    newest_ms: i64,
    advanced_at: Option<Duration>,
    active_at: Option<Duration>,
    /// How close the partition has come to real time since the clock has left it far behind.
    least_lag_ms: Option<i64>,
    /// Whether a sorted partition has had a record within its bound since the last check.
    pub(super) has_timely_record: bool,
    pub(super) is_active: bool,
    /// How long the partition's time had stalled when it was last taken for idle.
    pub(super) pause: Duration,
    /// How long it may do so.
    pub(super) wait: Duration,
}

impl Activity {
    /// Updates `is_active`. The partition has reached `newest_ms`, and promised `complete_ms`. Returns whether only newer
    /// end offsets can show that it is idle.
    ///
    /// A task may notice records late, so the wait ends by the time of the lookup: each record from before it is below the
    /// end offset, and is read before the horizon applies.
    pub(super) fn check(
        &mut self,
        (newest_ms, complete_ms): (i64, i64),
        wait: Duration,
        lookup: Duration,
        now: Duration,
    ) -> bool {
        self.wait = wait;
        let is_first = self.advanced_at.is_none();
        let quiet = now.saturating_sub(*self.advanced_at.get_or_insert(now));
        if !self.is_active {
            self.pause = self.least_lag_ms.map_or(quiet, |_| quiet.max(self.pause));
        }
        let has_advanced = std::mem::replace(&mut self.newest_ms, newest_ms) < newest_ms;
        let is_timely =
            std::mem::take(&mut self.has_timely_record) && quiet < wait.saturating_mul(WAITS_WITHOUT_ADVANCE);
        let lag_ms = millis(now) - newest_ms;
        if complete_ms - newest_ms < RECOVERABLE_MS || complete_ms < 0 {
            if has_advanced || is_timely || (is_first && (newest_ms > complete_ms || complete_ms < 0)) {
                (self.active_at, self.least_lag_ms) = (Some(now), None);
            }
        } else if has_advanced && lag_ms.saturating_add(millis(wait)) < *self.least_lag_ms.get_or_insert(lag_ms) {
            (self.active_at, self.least_lag_ms) = (Some(now), Some(lag_ms));
        }
        if has_advanced {
            self.advanced_at = Some(now);
        }
        let idle_from = self.active_at.map(|at| at.saturating_add(wait));
        self.is_active = idle_from > Some(lookup);
        self.is_active && idle_from <= Some(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Duration = Duration::from_secs(1);

    /// Returns for how many of 600 checks in a minute a partition is active, whose time at check `n` is `newest(n)`.
    fn active_checks(complete_ms: i64, newest: impl Fn(i64) -> i64) -> usize {
        let mut activity = Activity::default();
        let is_active = |n: &i64| {
            let now = Duration::from_millis(100 * n.unsigned_abs());
            activity.check((newest(*n), complete_ms), WAIT, now, now);
            activity.is_active
        };
        (0..600).filter(is_active).count()
    }

    #[test]
    fn partition_that_advances_is_active_at_any_pace() {
        assert_eq!(active_checks(0, |n| 1 + n / 9), 600);
        assert_eq!(active_checks(0, |_| 1), 10);
        assert_eq!(active_checks(200_000, |n| 1 + 100 * n), 600);
    }

    #[test]
    fn partition_far_behind_the_clock_is_active_only_while_it_catches_up() {
        assert_eq!(active_checks(1 << 40, |n| 100 * n), 0);
        assert_eq!(active_checks(1 << 40, |n| 500 * (n / 5)), 0);
        assert!(active_checks(1 << 40, |n| 300 * n) > 590);
    }

    #[test]
    fn wait_ends_only_with_a_later_lookup() {
        let mut activity = Activity::default();
        assert!(!activity.check((5, -1), WAIT, Duration::ZERO, WAIT));
        assert!(activity.check((5, -1), WAIT, WAIT, 9 * WAIT) && activity.is_active);
        assert!(!activity.check((5, -1), WAIT, 2 * WAIT, 9 * WAIT) && !activity.is_active);
    }
}
