//! Finds until when a partition is active. It is while its highest timestamp advances. One that the clock has left far
//! behind, such as a table with creation times or a feed that is always hours late, counts only while it catches up.
//! If its first record was that far behind, it is a back-fill, which does not count at all.

use std::time::Duration;

use super::{QUIET_STEPS, RECOVERABLE_MS, WAITS_WITHOUT_ADVANCE};
use crate::clock::millis;

#[derive(Default)]
pub(super) struct Activity {
    /// The highest timestamp at the last check.
    newest_ms: i64,
    advanced_at: Option<Duration>,
    active_at: Option<Duration>,
    /// How close the partition has come to real time since the clock has left it far behind.
    least_lag_ms: Option<i64>,
    /// Whether a sorted partition has had a record within its bound since the last check.
    has_timely_record: bool,
    /// Whether it has had a fast record since then, or its snapshot has continued. That counts like an advance.
    has_progress: bool,
    /// Whether it has had a record that was not far behind.
    was_live: bool,
    pause: Duration,
    wait: Duration,
    /// The part of the current wait that had passed before the task was opened, and the highest time of that owner.
    resumed: (Duration, i64),
    checked_at: Duration,
    /// The last check at which the task had taken all records of the partition.
    caught_up_at: Duration,
}

/// The committed wait of a partition that has had only records from far behind.
const BACKFILL: i64 = -1;

impl Activity {
    pub(super) fn new(was_live: bool) -> Self {
        Self {
            was_live,
            ..Self::default()
        }
    }

    pub(super) fn resume(&mut self, quiet_ms: i64, fetched_ms: i64) {
        self.was_live &= quiet_ms != BACKFILL;
        self.resumed = (Duration::from_millis(quiet_ms.max(0).unsigned_abs()), fetched_ms);
    }

    /// Returns how much of a long wait has passed at least, for a partition that has now reached `newest_ms`.
    pub(super) fn committed(&self, newest_ms: i64) -> Option<i64> {
        if !self.was_live && self.newest_ms > 0 {
            return Some(BACKFILL);
        }
        let (since, wait_ms) = (
            self.active_at.map(|at| self.checked_at.saturating_sub(at)),
            millis(self.wait),
        );
        let (quiet_ms, step_ms) = (
            millis(since.unwrap_or_default() + self.resumed.0),
            (wait_ms / QUIET_STEPS).max(1_000),
        );
        let is_current = !self.has_timely_record() && newest_ms <= self.newest_ms.max(self.resumed.1);
        let is_long = wait_ms > 2 * step_ms || self.advanced_at.is_none();
        let passed_ms = if quiet_ms >= wait_ms && wait_ms > 0 {
            wait_ms
        } else {
            quiet_ms - quiet_ms % step_ms
        };
        (is_current && is_long && passed_ms > 0).then_some(passed_ms)
    }

    pub(super) fn on_progress(&mut self) {
        self.has_progress = true;
    }

    #[inline]
    pub(super) fn on_timely_record(&mut self) {
        self.has_timely_record = true;
    }

    pub(super) fn on_caught_up(&mut self) {
        self.caught_up_at = self.checked_at;
    }

    pub(super) fn has_timely_record(&self) -> bool {
        self.has_timely_record || self.has_progress
    }

    /// Returns how long the partition's time had stalled when it was last taken for idle.
    pub(super) fn pause(&self) -> Duration {
        self.pause
    }

    /// Returns how long it may do so.
    pub(super) fn wait(&self) -> Duration {
        self.wait
    }

    pub(super) fn idle_from(&self) -> Option<Duration> {
        (self.active_at).map(|at| at.saturating_add(self.wait).saturating_sub(self.resumed.0))
    }

    /// Whether the wait had passed at the last check. Only a lookup of the end offset is then missing, as during an outage.
    pub(super) fn has_stalled(&self) -> bool {
        self.idle_from() <= Some(self.checked_at)
    }

    /// Returns the new [`idle_from`](Self::idle_from). The partition has reached `newest_ms`, and promised `complete_ms`.
    pub(super) fn check(
        &mut self,
        (newest_ms, complete_ms): (i64, i64),
        wait: Duration,
        was_active: bool,
        now: Duration,
    ) -> Option<Duration> {
        (self.wait, self.checked_at) = (wait, now);
        let (is_first, advanced_at) = (self.advanced_at.is_none(), *self.advanced_at.get_or_insert(now));
        let quiet = now.saturating_sub(advanced_at);
        // A record can wait long for its thread, or behind held ones, so only its earliest time of arrival counts.
        let stalled = self.caught_up_at.saturating_sub(advanced_at);
        if !was_active {
            self.pause = self.least_lag_ms.map_or(quiet, |_| quiet.max(self.pause));
        }
        let has_advanced = std::mem::replace(&mut self.newest_ms, newest_ms) < newest_ms;
        let is_timely = std::mem::take(&mut self.has_progress)
            | (std::mem::take(&mut self.has_timely_record) && stalled < wait.saturating_mul(WAITS_WITHOUT_ADVANCE));
        if is_timely || (has_advanced && (!is_first || newest_ms > self.resumed.1)) {
            self.resumed.0 = Duration::ZERO;
        }
        let lag_ms = millis(now) - newest_ms;
        // A snapshot and a fast first record give the partition no time, but that is not behind.
        if complete_ms - newest_ms < RECOVERABLE_MS || complete_ms < 0 || (newest_ms <= 0 && is_timely) {
            self.was_live |= newest_ms >= 0;
            if has_advanced || is_timely || (is_first && (newest_ms > complete_ms || complete_ms < 0)) {
                (self.active_at, self.least_lag_ms) = (Some(now), None);
            }
        } else if self.was_live
            && has_advanced
            && lag_ms.saturating_add(millis(wait)) < *self.least_lag_ms.get_or_insert(lag_ms)
        {
            (self.active_at, self.least_lag_ms) = (Some(now), Some(lag_ms));
        }
        if has_advanced {
            self.advanced_at = Some(now);
        }
        self.idle_from()
    }
}
