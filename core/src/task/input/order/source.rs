//! Gives each record of a source partition its *stamp*, the record's position in the time order of all input. While no
//! record is buffered, this module supplies the lowest stamp that a future record of the partition can have.

use std::{rc::Rc, time::Duration};

use super::{
    ChunkStore, IdleCheck, Stamp,
    idleness::{Activity, RECOVERABLE_MS},
    milestone::Milestone,
    sorting::Sorter,
    version::Seal,
};
use crate::{
    clock::millis,
    dsl::{
        engine::TopicRef,
        internal::{TaskGraph, mutants::is_injected},
        topology::Topology,
    },
    task::input::Input,
};

/// A timestamp is ignored for ordering if it is more than this far ahead of both the wall clock and the partition time.
/// Stamps never decrease, so one wrong timestamp would otherwise move all later stamps into the future.
pub const MAX_AHEAD_MS: i64 = 24 * 60 * 60 * 1000;
/// The limit for a partition's first timestamp. It ignores the wall clock, because tests often use an unrelated clock.
const YEAR_3000_MS: i64 = 32_503_680_000_000;
const YEAR_2001_MS: i64 = 978_307_200_000;
/// A clock that is further ahead of the wall clock comes from a wrong timestamp, which must not reach a journal.
const MAX_SKEW_MS: i64 = 1_000;
/// A partition that delays results by this much, for as long, is reported.
pub(super) const FAR_BEHIND_MS: i64 = 30_000;

/// What a lane knows about the next record of a source partition.
pub(super) enum Next {
    Record(Stamp),
    /// The record has not arrived, or cannot be processed yet. It has no lower stamp.
    Bound(Stamp),
}

#[derive(Default)]
pub(in crate::task::input) struct Source {
    origin: u64,
    /// The highest timestamp processed. Stamps use it, so that the partition keeps its order.
    pub(super) time: i64,
    pub(super) max_fetched_ms: i64,
    /// Like `max_fetched_ms`, but never raised to the stamp of a late record.
    newest_ms: i64,
    pub(super) sorter: Option<Box<Sorter>>,
    /// Whether it has a sorter, also while that is taken out.
    is_sorted: bool,
    /// Whether a result can depend on its records going before those of another source with the same timestamp.
    precedes_ties: bool,
    pub(super) activity: Activity,
    /// The time of the last buffered record.
    pub(super) buffered_to: i64,
    /// The time up to which the partition has been scanned.
    pub(super) scanned_to: i64,
    pub(super) wall_ms: i64,
    /// All records up to this time have been processed, or are held by the sorter.
    pub(super) complete: Milestone,
    /// Whether `complete` is committed with the offset.
    pub(super) commits_promise: bool,
    /// The wall-clock time since which the partition has been read to its end and far behind the horizon.
    pub(super) behind_since_ms: Option<i64>,
    pub(super) scan: Scan,
    pub(super) seal: Seal,
    /// Whether a late record gets a stamp after `complete` instead of overtaking other records. Its place in the order then
    /// depends only on that stamp, which a journal can store.
    pub(super) restamps_late_records: bool,
    /// The stamp time of the last such record, or -1. No later stamp is lower.
    pub(super) floor: i64,
    /// `(count, last offset)` of the late records since the last warning. A record is late if it is older than
    /// `complete` by more than `slack_ms`, the configured tolerance for disorder.
    pub(super) late_records: (u64, i64),
    /// The most by which one of them was behind `complete`, and behind the wall clock.
    pub(super) delay_ms: i64,
    age_ms: i64,
    /// The longest pause of the partition before one of them.
    pause: Duration,
    /// Whether the topology itself writes the topic, so that no `max_delay` is long enough.
    pub(super) is_own_output: bool,
    /// Whether the horizon is the progress of the application that writes the topic. Nothing else releases a record then.
    pub(super) has_written_by: bool,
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
            newest_ms: time,
            wall_ms,
            floor: -1,
            ..Self::default()
        }
    }

    /// Returns the state of an input of a task that was just opened.
    pub(super) fn open(
        input: &Input,
        (topic, topology): (Option<&TopicRef>, &Topology),
        (wall_ms, is_rewound): (i64, bool),
        graph: &TaskGraph,
        store: &Rc<dyn ChunkStore>,
    ) -> Self {
        let (plan, metadata) = (topology.plan().order_plan(), input.metadata());
        let rank = plan
            .sources
            .iter()
            .position(|source| Some(source) == topic)
            .unwrap_or(0);
        // If ordering was only just enabled, the offset metadata has no stamp. Start from the partition time instead,
        // because the lane's clock must reach that time.
        let unstamped = Some(input.partition_time).filter(|time| time.saturating_sub(wall_ms) <= MAX_AHEAD_MS);
        let time = metadata
            .last_stamp_ms
            .or(unstamped)
            .unwrap_or(-1)
            .min(input.partition_time.max(0));
        let mut source = Self::new(Stamp::origin(rank, input.partition.partition), time, wall_ms);
        let mut sinks = topology.subtopologies().iter().flat_map(|part| &part.sinks);
        source.is_own_output = sinks.any(|sink| Some(sink) == topic);
        source.commits_promise = topology.event_time().is_exact();
        // Other tasks have acted on this promise, so a record is late after a restart too.
        let promised_ms = metadata.version.complete_ms;
        // `finish` passes future timestamps. With `close_when_idle`, a future promise can come from a wrong wall clock instead.
        let may_be_ahead = !is_rewound && topology.event_time().idle_delay().is_none();
        if promised_ms > 0 && source.commits_promise && (may_be_ahead || source.is_trusted(promised_ms)) {
            source.complete.reached = promised_ms;
        }
        // A history is sorted when it is loaded.
        let is_live = topic.is_some_and(|topic| *topic.name() == input.partition.topic);
        let bound = topic.filter(|_| is_live).and_then(|topic| plan.sort_bound(topic));
        source.has_written_by = plan.written_by.contains_key(&input.partition.topic);
        let bound_ms = if source.has_written_by {
            Some(i64::MAX)
        } else {
            bound.map(millis)
        };
        source.sorter = Sorter::open(input, bound_ms, time, store);
        source.is_sorted = source.sorter.is_some();
        source.precedes_ties = source.commits_promise
            && graph.depends_on_order(input.source)
            && (plan.sources.iter().skip(rank + 1)).any(|later| plan.lane_of(later).is_some());
        source
    }

    /// Returns the time up to which other inputs may have passed the partition. A longer bound must not take that back.
    pub(super) fn promised_ms(&self) -> i64 {
        let sorted_ms = self
            .sorter
            .as_ref()
            .map_or(-1, |sorter| sorter.watermark().saturating_sub(1));
        self.complete
            .reached
            .max(sorted_ms.min(self.seal.until()).min(self.wall_ms))
    }

    /// Notes whether the partition is active. Returns whether only newer end offsets can show that it is idle.
    pub(super) fn check_idleness(&mut self, check: &IdleCheck, now: Duration) -> bool {
        if self.has_written_by {
            return false;
        }
        // After a restart, the partition's highest timestamp is unknown until its held records have been read again.
        if self.sorter.iter().any(|sorter| sorter.restored_position().is_some()) {
            self.activity.is_active = true;
            return false;
        }
        let bound_ms = self.sorter.as_ref().map(|sorter| sorter.bound_ms());
        let bound = Duration::from_millis(bound_ms.filter(|_| !check.has_input_ended).unwrap_or(0).unsigned_abs());
        let times = (self.newest_ms, self.complete.reached);
        let needs_lookup = (self.activity).check(times, check.max_delay.max(bound), check.looked_up_at, now);
        // The clock does not wait for the records that return in a cycle.
        self.activity.is_active &= (check.awaits_unsorted && !self.is_own_output) || bound_ms.is_some();
        needs_lookup && self.activity.is_active
    }

    /// Advances `complete` by a horizon with this `time` and end offset.
    pub(super) fn apply_horizon(&mut self, (mut time, end): (i64, i64), position: i64) {
        let limit = self.seal.until().max(self.complete.reached);
        // Timestamps in seconds advance too, but never reach the others.
        let is_in_seconds = time > YEAR_2001_MS && (YEAR_2001_MS / 1_000..YEAR_2001_MS / 10).contains(&self.newest_ms);
        self.activity.is_active &= !is_in_seconds;
        let is_behind = self.activity.is_active && time.saturating_sub(self.newest_ms) > FAR_BEHIND_MS;
        self.behind_since_ms = match position >= end {
            true => self.behind_since_ms.or(Some(self.wall_ms)),
            false => self.behind_since_ms,
        }
        .filter(|_| is_behind);
        // The sorter may have taken records since the last check.
        let is_active = self.activity.is_active || (self.activity.has_timely_record && !is_in_seconds);
        if is_active && !self.has_written_by && !is_injected("BehindTakenForIdle") {
            self.complete.forget_pending();
            time = time.min(self.watermark().saturating_sub(1));
        }
        self.complete.advance((time, end), position);
        self.complete.reached = self.complete.reached.min(limit);
    }

    /// Returns whether a source with `written_by` holds `limit` records, and need not read on to release the first.
    pub(super) fn holds_enough(&self, limit: usize) -> bool {
        let is_enough = |sorter: &Sorter| {
            let is_reported = sorter.first_time() <= Some(self.complete.reached);
            let is_full = sorter.held() >= limit as u64 && sorter.restored_position().is_none();
            is_full && (is_reported || !self.complete.is_pending())
        };
        self.has_written_by && self.sorter.as_deref().is_some_and(is_enough)
    }

    /// Returns the lowest time that the partition itself allows for the stamp of a record that has not been read.
    pub(super) fn watermark(&self) -> i64 {
        self.sorter.as_ref().map_or(self.time, |sorter| sorter.watermark())
    }

    /// Returns an upper bound for the time of the stamps so far. A sorter has not reached that of the records that it holds.
    pub(super) fn highest_stamp_ms(&self) -> i64 {
        match self.sorter {
            Some(_) => self.watermark().max(self.passed_ms()),
            None => self.max_fetched_ms,
        }
    }

    /// Returns the time up to which it is too late to sort a record.
    #[inline]
    pub(super) fn passed_ms(&self) -> i64 {
        self.time.max(self.complete.reached).max(self.floor)
    }

    /// Notes the time of a record that the sorter takes.
    #[inline]
    pub(super) fn observe_held(&mut self, time: i64) {
        (self.max_fetched_ms, self.newest_ms) = (self.max_fetched_ms.max(time), self.newest_ms.max(time));
        self.activity.has_timely_record = true;
    }

    #[inline]
    pub(super) fn held_stamp(&self, (time, offset): (i64, i64)) -> Stamp {
        Stamp::new(time.max(self.time), self.origin, offset)
    }

    /// Notes that a record with this sort time and offset has left the sorter.
    #[inline]
    pub(super) fn released(&mut self, (time, offset): (i64, i64), timestamp: i64) {
        self.time = self.time.max(time);
        if timestamp > time {
            self.implausible_records = (self.implausible_records.0 + 1, offset);
        }
    }

    /// Returns the time of the stamp for a record with this timestamp.
    #[inline]
    pub(super) fn observe_timestamp(&mut self, timestamp: i64) -> i64 {
        let time = self.time_after(timestamp);
        self.newest_ms = self.newest_ms.max(time);
        if self.restamps_late_records && self.is_late(timestamp, time, 0) && self.is_trusted(self.complete.reached) {
            self.floor = self.floor.max(self.complete.reached + 1);
        }
        let time = time.max(self.floor);
        self.max_fetched_ms = self.max_fetched_ms.max(time);
        time
    }

    /// Returns whether the promotion in progress has stopped the partition.
    pub(super) fn is_sealed(&self) -> bool {
        matches!(self.seal, Seal::Sealed(_))
    }

    pub(super) fn is_trusted(&self, clock: i64) -> bool {
        clock <= self.wall_ms.saturating_add(MAX_SKEW_MS)
    }

    /// The promise also covers the time that it names. A record with that time is late if it is the first, or if a record
    /// that should follow it may have been processed.
    #[inline]
    fn is_late(&self, timestamp: i64, time: i64, slack_ms: i64) -> bool {
        let is_overtaken = || {
            if timestamp < time {
                self.is_sorted
            } else {
                self.precedes_ties
            }
        };
        let tolerated_ms = time.saturating_add(slack_ms);
        tolerated_ms <= self.complete.reached
            && (0..=time).contains(&timestamp)
            && (tolerated_ms < self.complete.reached || time > self.time || is_overtaken())
    }

    /// Returns the partition's time after a record with this timestamp.
    #[inline]
    fn time_after(&self, timestamp: i64) -> i64 {
        match self.is_plausible(timestamp, self.time) {
            true => self.time.max(timestamp).max(0),
            false => self.time,
        }
    }

    /// Returns whether a timestamp may advance a partition that has reached `time`.
    #[inline]
    pub(super) fn is_plausible(&self, timestamp: i64, time: i64) -> bool {
        // A partition without a time of its own is compared with the rest of the input, once that is known.
        match if time > 0 { time } else { self.complete.reached } {
            ..=0 => timestamp <= YEAR_3000_MS,
            time => timestamp.saturating_sub(time.max(self.wall_ms)) <= MAX_AHEAD_MS,
        }
    }

    /// Records the timestamp of a record beyond the head.
    pub(super) fn observe_timestamp_ahead(&mut self, timestamp: i64) -> i64 {
        if timestamp.saturating_sub(self.max_fetched_ms.max(self.wall_ms)) <= MAX_AHEAD_MS {
            self.max_fetched_ms = self.max_fetched_ms.max(timestamp);
            self.newest_ms = self.newest_ms.max(timestamp);
        }
        self.max_fetched_ms.min(timestamp)
    }

    #[inline]
    pub(super) fn stamp(&mut self, timestamp: i64, offset: i64) -> Stamp {
        Stamp::new(self.observe_timestamp(timestamp), self.origin, offset)
    }

    /// Returns whether the record is counted as late.
    #[inline]
    pub(super) fn processed(&mut self, stamp: Stamp, (timestamp, offset): (i64, i64), slack_ms: i64) -> bool {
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
            if self.late_records.0 == 0 {
                (self.delay_ms, self.age_ms, self.pause) = (0, 0, Duration::ZERO);
            }
            self.delay_ms = self.delay_ms.max(self.complete.reached - self.time);
            self.age_ms = self.age_ms.max(self.wall_ms.saturating_sub(timestamp));
            self.pause = self.pause.max(self.activity.pause);
            self.late_records = (self.late_records.0 + 1, offset);
            return true;
        }
        false
    }

    /// Returns a `max_delay` in seconds with which the late records would have been in order. The partition is awaited
    /// while it pauses for less than that, and the horizon is never ahead of the wall clock minus that. The value is
    /// doubled, because the pause may not be over.
    pub(super) fn sufficient_delay_s(&self) -> i64 {
        let is_awaited = self.commits_promise && (self.delay_ms < RECOVERABLE_MS || self.activity.is_active);
        let pause_ms = millis(self.pause.max(self.activity.wait));
        let from_pause = Some(pause_ms.saturating_mul(2)).filter(|_| is_awaited);
        let from_age = self.age_ms.max(millis(self.activity.wait));
        from_age.min(from_pause.unwrap_or(i64::MAX)) / 1_000 + 2
    }

    /// Like [`bound`](Self::bound), while a promotion keeps the record with the stamp `next` from being processed.
    pub(super) fn bound_while_stopped(&self, next: Stamp, position: Option<i64>) -> Stamp {
        match self.sorter {
            // A held record can be older than `complete`.
            Some(_) => self.bound(position).min(next),
            None => self.bound(position),
        }
    }

    /// Returns the lowest stamp that a record from `position` on can have.
    pub(super) fn bound(&self, position: Option<i64>) -> Stamp {
        let complete = Stamp::after(self.complete.reached).max(self.seal.promise());
        match position {
            Some(position) if self.time >= 0 => Stamp::new(self.time, self.origin, position).max(complete),
            _ => complete,
        }
    }
}
