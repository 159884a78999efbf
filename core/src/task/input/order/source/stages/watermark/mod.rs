//! The time of a source partition: the stamps of its records, and the lowest stamp that a later record can have.
//!
//! | State | The partition is complete up to | Entered when |
//! |---|---|---|
//! | `Idle` | The horizon | End offsets from after the wait show no newer timestamp, or its timestamps are in seconds |
//! | `Advancing` | Its last record | Its highest timestamp rises. The wait is `max_delay`. |
//! | `Sorting` | Its highest timestamp minus the bound | The same, or a record is within the bound. The wait is at least the bound. |
//! | `Loading` | Nothing | Rows of its snapshot arrive in any partition of the topic, or the wall clock has not passed that. The wait is at least a second. |
//! | `Rereading` | The last record that left the sorter | A restart, until the held records are read again |
//! | `Behind` | As when advancing or sorting | It is active and read to its end, but far behind the horizon |
//! | `Reported` | What the application in `written_by` reports | Always, for such a source |
//!
//! In every state a promotion can stop the partition: its [`Seal`] is `Open`, `Paused`, `Draining` up to a clock, `Reached` while
//! a sorter holds earlier records, and then `Sealed`.
//!
//! | Constant | Value | Reason |
//! |---|---|---|
//! | `MAX_AHEAD_MS` | 1 day | A timestamp further ahead is ignored. Stamps never decrease, so it would move all later ones. |
//! | `YEAR_3000_MS` | | The same limit for a first timestamp. Tests often use a clock unrelated to the wall clock. |
//! | `YEAR_2001_MS` | | Timestamps in seconds advance too, but never reach the others. |
//! | `MAX_SKEW_MS` | 1 s | A clock further ahead of the wall clock comes from a wrong timestamp, which must not reach a journal. |
//! | `FAR_BEHIND_MS` | 30 s | A partition that delays results by this much, for as long, is reported. |
//! | `RECOVERABLE_MS` | 5 min | After a pause, a partition may make up this distance. From further behind, it is active only if it was live before, and gains on real time. |
//! | `SNAPSHOT_WAIT` | 1 s | A table with a short `max_delay` is not loaded any more steadily than others. |
//! | `QUIET_STEPS` | 32 | A long wait is committed in so many steps of at least a second, so that a restart continues it. |
//! | `WAITS_WITHOUT_ADVANCE` | 10 | Records within the bound keep a partition active for this many waits, even if its time stalls. |

mod activity;

use std::time::Duration;

use activity::Activity;

use crate::{
    clock::millis,
    dsl::internal::{Stamp, mutants::is_injected},
    task::{
        format::journal::LateClock,
        input::order::{
            blocked::Awaited,
            messages::{IdleCheck, Rules},
            milestone::Milestone,
        },
    },
};

pub const MAX_AHEAD_MS: i64 = 24 * 60 * 60 * 1000;
const YEAR_3000_MS: i64 = 32_503_680_000_000;
const YEAR_2001_MS: i64 = 978_307_200_000;
const MAX_SKEW_MS: i64 = 1_000;
const FAR_BEHIND_MS: i64 = 30_000;
const RECOVERABLE_MS: i64 = 300_000;
const SNAPSHOT_WAIT: Duration = Duration::from_secs(1);
const QUIET_STEPS: i64 = 32;
const WAITS_WITHOUT_ADVANCE: u32 = 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Idle,
    Advancing,
    Sorting,
    Loading,
    Rereading,
    Behind {
        since_ms: i64,
    },
    Reported,
}

/// How far a promotion has stopped a source partition.
#[derive(Clone, Copy, Default)]
pub(in crate::task::input::order) enum Seal {
    #[default]
    Open,
    Paused,
    /// It processes the records up to this clock.
    Draining(i64),
    /// The further records belong to the next live version. A sorter still restores and releases those up to this clock.
    Reached(i64),
    /// It has stopped with this promise.
    Sealed(Stamp),
}

impl Seal {
    /// Returns the last time that may be processed, or -1 for none.
    #[inline]
    pub(crate) fn until(self) -> i64 {
        match self {
            Self::Open => i64::MAX,
            Self::Draining(clock) | Self::Reached(clock) => clock,
            Self::Paused | Self::Sealed(_) => -1,
        }
    }

    #[inline]
    pub(crate) fn takes_records(self) -> bool {
        matches!(self, Self::Open | Self::Draining(_))
            || (matches!(self, Self::Reached(_)) && is_injected("RecordTakenAfterSeal"))
    }
}

/// How a processed record relates to the partition's time.
pub(in crate::task::input::order) enum Timing {
    InOrder,
    Implausible,
    /// How far it is behind the promise and the wall clock, and how long the partition had paused.
    Late((i64, i64, Duration)),
}

#[derive(Default)]
pub(in crate::task::input) struct Watermark {
    rules: Rules,
    state: State,
    seal: Seal,
    activity: Activity,
    /// The highest timestamp processed. Stamps use it, so that the partition keeps its order.
    time: i64,
    max_fetched_ms: i64,
    /// Like `max_fetched_ms`, but never raised to the stamp of a late record.
    newest_ms: i64,
    wall_ms: i64,
    /// The *promise*: all records up to this time have been processed, or are held by a sorter.
    complete: Milestone,
    /// Whether a late record gets a stamp after `complete` instead of overtaking other records. Its place in the order then
    /// depends only on that stamp, which a journal can store.
    restamps_late_records: bool,
    /// The stamp time of the last such record, or -1. No later stamp is lower.
    floor: i64,
    /// The wait with which that record would have been in order.
    floor_wait_ms: i64,
    snapshot_size: Option<i64>,
}

impl Watermark {
    pub(in crate::task::input::order) fn new(rules: Rules, time: i64, wall_ms: i64) -> Self {
        Self {
            rules,
            state: if rules.has_written_by {
                State::Reported
            } else {
                State::Idle
            },
            activity: Activity::new(time >= 0),
            time,
            max_fetched_ms: time,
            newest_ms: time,
            wall_ms,
            floor: -1,
            ..Self::default()
        }
    }

    /// Continues the wait of the partition's previous owner, which had fetched up to `fetched_ms`.
    pub(crate) fn resume_wait(&mut self, quiet: i64, fetched_ms: i64) {
        self.activity.resume(quiet, fetched_ms);
    }

    /// Returns what [`resume_wait`](Self::resume_wait) needs, unless a new wait is as good.
    pub(crate) fn committed_wait(&self) -> Option<i64> {
        self.activity.committed(self.newest_ms).filter(|_| self.rules.is_exact)
    }

    pub(in crate::task::input::order) fn rules(&self) -> &Rules {
        &self.rules
    }

    pub(crate) fn time(&self) -> i64 {
        self.time
    }

    pub(crate) fn max_fetched_ms(&self) -> i64 {
        self.max_fetched_ms
    }

    pub(crate) fn newest_ms(&self) -> i64 {
        self.newest_ms
    }

    pub(crate) fn complete_ms(&self) -> i64 {
        self.complete.reached
    }

    /// Returns whether a horizon waits for records that have not been taken.
    pub(crate) fn has_pending_horizon(&self) -> bool {
        self.complete.is_pending()
    }

    pub(in crate::task::input::order) fn seal(&self) -> Seal {
        self.seal
    }

    pub(in crate::task::input::order) fn set_seal(&mut self, seal: Seal) {
        self.seal = seal;
    }

    pub(crate) fn is_sealed(&self) -> bool {
        matches!(self.seal, Seal::Sealed(_))
    }

    pub(crate) fn set_wall_clock(&mut self, wall_ms: i64) {
        self.wall_ms = wall_ms;
    }

    pub(crate) fn promise(&mut self, time: i64) {
        self.complete.reached = self.complete.reached.max(time);
    }

    /// Lets the stamps begin at the cut-over of a warm start.
    pub(crate) fn start_at(&mut self, time: i64) {
        (self.time, self.max_fetched_ms) = (self.time.max(time), self.max_fetched_ms.max(time));
    }

    /// A late record gets its stamp from the journal that it is read from, or else a new one. One that this version would have
    /// awaited is not late.
    #[inline]
    pub(crate) fn expect_head(&mut self, follows: bool, stored: Option<LateClock>) {
        self.restamps_late_records = !follows;
        if let Some(clock) = stored.filter(|clock| clock.applies_with(self.rules.wait_ms) && clock.ms >= self.floor) {
            (self.floor, self.floor_wait_ms) = (clock.ms, clock.wait_ms);
        }
    }

    /// Returns the time of the last stamp, if a late record has raised it above the partition's time.
    pub(crate) fn late_clock(&self) -> Option<LateClock> {
        let (ms, wait_ms) = (self.floor, self.floor_wait_ms);
        (ms > self.time).then_some(LateClock { ms, wait_ms })
    }

    /// Returns the promise to commit. Other inputs may have passed `sorted_ms`, and a longer bound must not take that back.
    pub(crate) fn committed_promise(&self, sorted_ms: Option<i64>) -> Option<i64> {
        let sorted_ms = sorted_ms.map_or(-1, |time| time.saturating_sub(1));
        let promised_ms = (self.complete.reached).max(sorted_ms.min(self.seal.until()).min(self.wall_ms));
        (self.rules.is_exact && promised_ms >= self.time).then_some(promised_ms.max(0))
    }

    fn is_active(&self) -> bool {
        !matches!(self.state, State::Idle | State::Reported)
    }

    fn is_loading(&self) -> bool {
        self.rules.snapshot_ms.is_some() && self.newest_ms <= 0 && self.complete.reached < 0
    }

    /// A snapshot can be written one partition after the other, so a row in any of them shows that it continues.
    pub(crate) fn observe_snapshot_size(&mut self, size: i64) {
        if self.snapshot_size.replace(size) != Some(size) && self.is_loading() {
            self.activity.on_progress();
        }
    }

    fn active_state(&self) -> State {
        match self.rules.bound {
            _ if self.is_loading() => State::Loading,
            Some(_) => State::Sorting,
            None => State::Advancing,
        }
    }

    /// Returns what would let the time advance, and from when the partition is idle unless a record arrives.
    pub(in crate::task::input::order) fn waits_for(&self) -> (Awaited, Option<Duration>) {
        let (idle, until) = (Awaited::IdlePartition(self.rules.max_delay), self.activity.idle_from());
        let bound = self
            .rules
            .bound
            .filter(|bound| !bound.is_zero() && Some(*bound) >= self.rules.max_delay);
        match self.state {
            _ if self.seal.until() < 0 => (Awaited::Promotion, None),
            State::Idle => (bound.map_or(idle, Awaited::Bound), None),
            State::Advancing | State::Sorting => (bound.map_or(idle, Awaited::Bound), until),
            State::Loading => (Awaited::Snapshot(self.rules.snapshot_ms.unwrap_or(0)), None),
            State::Rereading => (Awaited::End, None),
            State::Behind { .. } if self.activity.has_stalled() => (bound.map_or(idle, Awaited::Bound), until),
            State::Behind { .. } => (Awaited::LaggingPartition, until),
            State::Reported => (Awaited::Application, None),
        }
    }

    /// Notes whether the partition is active. Returns whether only newer end offsets can show that it is idle.
    pub(crate) fn check_idleness(&mut self, check: &IdleCheck, is_rereading: bool, now: Duration) -> bool {
        if self.state == State::Reported {
            return false;
        }
        // The partition's highest timestamp is unknown until then.
        if is_rereading && !is_injected("RereadingTakenForIdle") {
            self.state = State::Rereading;
            return false;
        }
        let mut wait = (self.rules.max_delay.unwrap_or(check.max_delay)).max(self.rules.bound.unwrap_or_default());
        if check.has_input_ended {
            wait = wait.min(check.max_delay);
        }
        if self.is_loading() {
            wait = wait.max(SNAPSHOT_WAIT);
            if !check.has_input_ended && Some(self.wall_ms) <= self.rules.snapshot_ms {
                self.activity.on_progress();
            }
        }
        let idle_from = (self.activity).check((self.newest_ms, self.complete.reached), wait, self.is_active(), now);
        // The clock does not wait for the records that return in a cycle.
        let is_awaited =
            (check.awaits_unsorted && !self.rules.is_own_output) || self.rules.bound.is_some() || self.is_loading();
        // A task may notice records late, so the wait ends by the time of the lookup: each record from before it is below the
        // end offset, and is read before the horizon applies.
        self.state = match self.state {
            _ if !is_awaited || idle_from <= Some(check.looked_up_at) => State::Idle,
            behind @ State::Behind { .. } => behind,
            _ => self.active_state(),
        };
        self.is_active() && idle_from <= Some(now)
    }

    /// Notes that no record was left to take at the last check.
    pub(crate) fn observe_caught_up(&mut self) {
        self.activity.on_caught_up();
    }

    /// Advances the promise by a horizon with this `time` and end offset. A sorter has reached `sorted_ms`.
    pub(crate) fn apply_horizon(&mut self, (mut time, end): (i64, i64), position: i64, sorted_ms: Option<i64>) {
        let limit = self.seal.until().max(self.complete.reached);
        let is_in_seconds = time > YEAR_2001_MS && (YEAR_2001_MS / 1_000..YEAR_2001_MS / 10).contains(&self.newest_ms);
        let is_behind = time.saturating_sub(self.newest_ms) > FAR_BEHIND_MS;
        self.state = match self.state {
            State::Idle | State::Reported => self.state,
            _ if is_in_seconds => State::Idle,
            State::Behind { .. } if !is_behind => self.active_state(),
            State::Advancing | State::Sorting if is_behind && position >= end => {
                State::Behind { since_ms: self.wall_ms }
            }
            state => state,
        };
        // A sorter may have taken records since the last check.
        let has_woken = self.state == State::Idle && self.activity.has_timely_record() && !is_in_seconds;
        if (self.is_active() || has_woken) && !is_injected("BehindTakenForIdle") {
            self.complete.forget_pending();
            time = time.min(sorted_ms.unwrap_or(self.time).saturating_sub(1));
        }
        self.complete.advance((time, end), position);
        self.complete.reached = self.complete.reached.min(limit);
    }

    /// Returns the partition's time, if it has delayed results for long enough to be reported.
    pub(crate) fn long_behind_at_ms(&self) -> Option<i64> {
        let is_long = matches!(self.state, State::Behind { since_ms } if self.wall_ms - since_ms > FAR_BEHIND_MS);
        (is_long && !self.activity.has_stalled()).then_some(self.time)
    }

    /// Returns the time up to which it is too late to sort a record.
    #[inline]
    pub(crate) fn passed_ms(&self) -> i64 {
        self.time.max(self.complete.reached).max(self.floor)
    }

    /// Notes the time of a record that a sorter takes.
    #[inline]
    pub(crate) fn observe_held(&mut self, time: i64) {
        (self.max_fetched_ms, self.newest_ms) = (self.max_fetched_ms.max(time), self.newest_ms.max(time));
        self.activity.on_timely_record();
    }

    /// Notes a fast record that a sorter takes. The horizon must reach its time, but the partition has not.
    pub(crate) fn observe_fast(&mut self, time: i64) {
        self.max_fetched_ms = self.max_fetched_ms.max(time);
        self.activity.on_progress();
    }

    /// Notes the times of the partition and of a record that a sorter takes again after a restart.
    pub(crate) fn observe_reread(&mut self, newest_ms: i64, time: i64) {
        (self.max_fetched_ms, self.newest_ms) = (self.max_fetched_ms.max(time), self.newest_ms.max(newest_ms));
    }

    /// Notes a record that is within the bound, but was not held.
    #[inline]
    pub(crate) fn observe_timely(&mut self) {
        self.activity.on_timely_record();
    }

    #[inline]
    pub(crate) fn held_stamp(&self, (time, offset): (i64, i64)) -> Stamp {
        Stamp::new(time.max(self.time), self.rules.origin, offset)
    }

    /// Notes that a record with this sort time has left a sorter.
    #[inline]
    pub(crate) fn released(&mut self, time: i64) {
        self.time = self.time.max(time);
    }

    /// Returns the time of the stamp for a record with this timestamp.
    #[inline]
    pub(crate) fn observe_timestamp(&mut self, timestamp: i64) -> i64 {
        let time = self.time_after(timestamp);
        self.newest_ms = self.newest_ms.max(time);
        if self.restamps_late_records && self.is_late(timestamp, time, 0) && self.is_trusted(self.complete.reached) {
            self.floor = self.floor.max(self.complete.reached + 1);
            let (_, age_ms, pause) = self.lateness(timestamp, time);
            let pause_ms = self.awaits_after(self.complete.reached - time).then_some(millis(pause));
            self.floor_wait_ms = (age_ms.min(pause_ms.unwrap_or(i64::MAX)).max(self.rules.wait_ms)).saturating_add(1);
        }
        let time = time.max(self.floor);
        self.max_fetched_ms = self.max_fetched_ms.max(time);
        time
    }

    /// Advances past a record that needs no stamp, and returns the partition's time.
    #[inline]
    pub(crate) fn pass(&mut self, timestamp: i64) -> i64 {
        self.time = self.observe_timestamp(timestamp);
        self.time
    }

    pub(crate) fn is_trusted(&self, clock: i64) -> bool {
        clock <= self.wall_ms.saturating_add(MAX_SKEW_MS)
    }

    /// The promise also covers the time that it names. A record with that time is late if it is the first, or if a record
    /// that should follow it may have been processed.
    #[inline]
    fn is_late(&self, timestamp: i64, time: i64, slack_ms: i64) -> bool {
        let is_overtaken = || match timestamp < time {
            true => self.rules.bound.is_some() || self.rules.has_written_by,
            false => self.rules.precedes_ties,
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
    pub(crate) fn is_plausible(&self, timestamp: i64, time: i64) -> bool {
        // A partition without a time of its own is compared with the rest of the input, once that is known.
        match if time > 0 { time } else { self.complete.reached } {
            ..=0 => timestamp <= YEAR_3000_MS,
            time => timestamp.saturating_sub(time.max(self.wall_ms)) <= MAX_AHEAD_MS,
        }
    }

    /// Records the timestamp of a record beyond the head.
    pub(crate) fn observe_timestamp_ahead(&mut self, timestamp: i64) -> i64 {
        if timestamp == 0 && self.is_loading() {
            self.activity.on_progress();
        }
        if timestamp.saturating_sub(self.max_fetched_ms.max(self.wall_ms)) <= MAX_AHEAD_MS {
            self.max_fetched_ms = self.max_fetched_ms.max(timestamp);
            self.newest_ms = self.newest_ms.max(timestamp);
        }
        self.max_fetched_ms.min(timestamp)
    }

    #[inline]
    pub(crate) fn stamp(&mut self, timestamp: i64, offset: i64) -> Stamp {
        Stamp::new(self.observe_timestamp(timestamp), self.rules.origin, offset)
    }

    /// Advances past a record from the buffer. It is late if it is older than the promise by more than `slack_ms`.
    #[inline]
    pub(in crate::task::input::order) fn processed(&mut self, stamp: Stamp, timestamp: i64, slack_ms: i64) -> Timing {
        let time = match stamp.time() > self.floor {
            true => stamp.time(),
            false => self.time_after(timestamp),
        };
        // A follower keeps the order if it reaches a late record before its own clock has passed the stored stamp.
        let is_late = self.is_late(timestamp, time, slack_ms)
            && (self.restamps_late_records || self.floor <= self.complete.reached);
        self.time = time;
        if timestamp > time {
            Timing::Implausible
        } else if is_late {
            Timing::Late(self.lateness(timestamp, time))
        } else {
            Timing::InOrder
        }
    }

    fn lateness(&self, timestamp: i64, time: i64) -> (i64, i64, Duration) {
        let age_ms = self.wall_ms.saturating_sub(timestamp);
        (self.complete.reached - time, age_ms, self.activity.pause())
    }

    /// Whether the clock would wait for the partition during a pause that leaves it this far behind.
    fn awaits_after(&self, delay_ms: i64) -> bool {
        self.rules.is_exact && (delay_ms < RECOVERABLE_MS || self.is_active())
    }

    /// Returns a `max_delay` in seconds with which such late records would have been in order. The partition
    /// is awaited while it pauses for less than that, and the horizon is never ahead of the wall clock minus that. The value
    /// is doubled, because the pause may not be over.
    pub(crate) fn sufficient_delay_s(&self, (delay_ms, age_ms, pause): (i64, i64, Duration)) -> i64 {
        let (is_awaited, wait_ms) = (self.awaits_after(delay_ms), millis(self.activity.wait()));
        let from_pause = is_awaited.then_some(millis(pause).max(wait_ms).saturating_mul(2));
        age_ms.max(wait_ms).min(from_pause.unwrap_or(i64::MAX)) / 1_000 + 2
    }

    /// Returns the lowest stamp that a record from `position` on can have.
    pub(crate) fn bound(&self, position: Option<i64>) -> Stamp {
        let mut complete = Stamp::after(self.complete.reached);
        if let Seal::Sealed(promise) = self.seal {
            complete = complete.max(promise);
        }
        match position {
            Some(position) if self.time >= 0 => Stamp::new(self.time, self.rules.origin, position).max(complete),
            _ => complete,
        }
    }
}

#[cfg(test)]
mod tests;
