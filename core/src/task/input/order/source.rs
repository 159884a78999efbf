//! Gives each record of a source partition its *stamp*, the record's position in the time order of all input. While no
//! record is buffered, this module supplies the lowest stamp that a future record of the partition can have.

use super::{Stamp, milestone::Milestone};

/// A timestamp is ignored for ordering if it is more than this far ahead of both the wall clock and the partition time.
/// Stamps never decrease, so one wrong timestamp would otherwise move all later stamps into the future.
pub(super) const MAX_AHEAD_MS: i64 = 24 * 60 * 60 * 1000;
/// The limit for a partition's first timestamp. It ignores the wall clock, because tests often use an unrelated clock.
const YEAR_3000_MS: i64 = 32_503_680_000_000;
/// A clock that is further ahead of the wall clock comes from a wrong timestamp, which must not reach a journal.
const MAX_SKEW_MS: i64 = 1_000;

#[derive(Default)]
pub(in crate::task::input) struct Source {
    origin: u64,
    /// The highest timestamp processed. Stamps use it, so that the partition keeps its order.
    pub(super) time: i64,
    pub(super) max_fetched_ms: i64,
    /// The time of the last buffered record.
    pub(super) buffered_to: i64,
    /// The time up to which the partition has been scanned.
    pub(super) scanned_to: i64,
    pub(super) wall_ms: i64,
    /// All records up to this time have been processed.
    pub(super) complete: Milestone,
    pub(super) scan: Scan,
    /// During a promotion, the last time that may be processed, or -1 for none.
    pub(super) until: i64,
    /// The promise with which a promotion has stopped the partition.
    pub(super) sealed: Stamp,
    /// Whether a late record gets a stamp after `complete` instead of overtaking other records. Its place in the order then
    /// depends only on that stamp, which a journal can store.
    pub(super) restamps_late_records: bool,
    /// The stamp time of the last such record, or -1. No later stamp is lower.
    pub(super) floor: i64,
    /// `(count, last offset)` of the late records since the last warning. A record is late if it is older than
    /// `complete` by more than `slack_ms`, the configured tolerance for disorder.
    pub(super) late_records: (u64, i64),
    pub(super) delay_ms: i64,
    /// Whether the topology itself writes the topic, so that no `max_delay` is long enough.
    pub(super) is_own_output: bool,
    /// The late records that are not in the metrics yet.
    pub(super) unreported_late_records: u64,
    /// Like `late_records`, for timestamps that are too far ahead.
    pub(super) implausible_records: (u64, i64),
}

/// The state of a *scan*, which fetches beyond a full buffer only to see the timestamps, and then seeks back.
///
/// A backlog that is blocked by an idle input waits for the `Horizon`, the time up to which all input is complete. The
/// horizon advances only to timestamps that some task has fetched. Without a scan, the backlog would therefore advance
/// by only one buffer per `max_delay`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Scan {
    #[default]
    Off,
    Started,
    /// Fetched records have been discarded.
    Ahead,
}

impl Source {
    pub(super) fn new(origin: u64, time: i64, wall_ms: i64) -> Self {
        Self {
            origin,
            time,
            max_fetched_ms: time,
            wall_ms,
            until: i64::MAX,
            floor: -1,
            ..Self::default()
        }
    }

    /// Returns the time of the stamp for a record with this timestamp.
    #[inline]
    pub(super) fn observe_timestamp(&mut self, timestamp: i64) -> i64 {
        let time = self.time_after(timestamp);
        if self.restamps_late_records && self.is_late(timestamp, time, 0) && self.is_trusted(self.complete.reached) {
            self.floor = self.floor.max(self.complete.reached + 1);
        }
        let time = time.max(self.floor);
        self.max_fetched_ms = self.max_fetched_ms.max(time);
        time
    }

    /// Returns whether the promotion in progress has stopped the partition. The promise of an earlier one has passed.
    pub(super) fn is_sealed(&self) -> bool {
        self.until < 0 && self.sealed.time() > self.complete.reached.max(0)
    }

    pub(super) fn is_trusted(&self, clock: i64) -> bool {
        clock <= self.wall_ms.saturating_add(MAX_SKEW_MS)
    }

    /// The promise also covers the time that it names, so a record that is the first with that time is late too.
    #[inline]
    fn is_late(&self, timestamp: i64, time: i64, slack_ms: i64) -> bool {
        (0..=time).contains(&timestamp)
            && time.saturating_add(slack_ms) - i64::from(time > self.time) < self.complete.reached
    }

    /// Returns the partition's time after a record with this timestamp.
    #[inline]
    fn time_after(&self, timestamp: i64) -> i64 {
        // A partition without a time of its own is compared with the rest of the input, once that is known.
        let reference_time = if self.time > 0 {
            self.time
        } else {
            self.complete.reached
        };
        let is_implausible = match reference_time {
            ..=0 => timestamp > YEAR_3000_MS,
            time => timestamp.saturating_sub(time.max(self.wall_ms)) > MAX_AHEAD_MS,
        };
        if is_implausible {
            self.time
        } else {
            self.time.max(timestamp).max(0)
        }
    }

    /// Records the timestamp of a record beyond the head.
    pub(super) fn observe_timestamp_ahead(&mut self, timestamp: i64) -> i64 {
        if timestamp.saturating_sub(self.max_fetched_ms.max(self.wall_ms)) <= MAX_AHEAD_MS {
            self.max_fetched_ms = self.max_fetched_ms.max(timestamp);
        }
        self.max_fetched_ms.min(timestamp)
    }

    #[inline]
    pub(super) fn stamp(&mut self, timestamp: i64, offset: i64) -> Stamp {
        Stamp::new(self.observe_timestamp(timestamp), self.origin, offset)
    }

    #[inline]
    pub(super) fn processed(&mut self, stamp: Stamp, (timestamp, offset): (i64, i64), slack_ms: i64) {
        let time = if stamp.time() > self.floor {
            stamp.time()
        } else {
            self.time_after(timestamp)
        };
        // A follower keeps the order if it reaches a late record before its own clock has passed the stored stamp.
        let is_late = self.is_late(timestamp, time, slack_ms)
            && (self.restamps_late_records || self.floor <= self.complete.reached);
        self.time = time;
        if timestamp > self.time {
            self.implausible_records = (self.implausible_records.0 + 1, offset);
        } else if is_late {
            self.unreported_late_records += 1;
            let previous_delay_ms = if self.late_records.0 == 0 { 0 } else { self.delay_ms };
            self.delay_ms = previous_delay_ms.max(self.complete.reached - self.time);
            self.late_records = (self.late_records.0 + 1, offset);
        }
    }

    /// Returns the lowest stamp that a record from `position` on can have.
    pub(super) fn bound(&self, position: Option<i64>) -> Stamp {
        let complete = Stamp::after(self.complete.reached).max(self.sealed);
        match position {
            Some(position) if self.time >= 0 => Stamp::new(self.time, self.origin, position).max(complete),
            _ => complete,
        }
    }
}
