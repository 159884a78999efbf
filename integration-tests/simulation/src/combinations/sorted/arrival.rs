//! Decides in which order and at which real time the records of a sorted plan are written.
//!
//! Each record has a *delay* within the bound of its source, and a partition is ordered by timestamp plus delay. Each
//! partition also has a *pace*, which it may leave only to keep the rule for idle partitions: a record must be written
//! before its partition is idle, or else soon enough after the first record with the same or a later timestamp.
//!
//! All of this is a function of the plan, so that a failing plan can be shrunk and printed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use millstream::prelude::millis;
use millstream::testing::Simulator;

use super::super::super::scenarios::{SeedRng, pick};
use super::super::case::Arrival;
use super::super::exact::producers;
use super::super::plan::{Input, Plan};
use super::{Scenario, Sorting};

/// How long before its deadline the latest record is written.
const MARGIN_MS: i64 = 10;
/// For how many waits records that do not advance a sorted partition keep it from being idle.
const MAX_WAITS: i64 = 10;
/// Simulated time is expensive, so no pace lags by more.
const MAX_LAG_MS: i64 = 5_000;
const PROMOTIONS_MS: i64 = 10_000;

/// The records in the order of writing, each with its real time in milliseconds.
type Schedule = Vec<(i64, Input)>;

/// A source partition whose records are being scheduled.
struct Partition {
    /// The unwritten records, each with the time at which the pace would write it.
    pending: VecDeque<(i64, Input)>,
    /// How long the partition is awaited.
    wait_ms: i64,
    is_sorted: bool,
    /// The highest timestamp, and the time at which it was written.
    highest: Option<(i64, i64)>,
    idle_at: i64,
}

impl Partition {
    fn write(&mut self, now: i64) -> Option<Input> {
        let (_, record) = self.pending.pop_front()?;
        let highest = self.highest.filter(|(time, _)| *time >= record.time);
        let (_, advanced_at) = *self.highest.insert(highest.unwrap_or((record.time, now)));
        let waits = if self.is_sorted { MAX_WAITS } else { 1 };
        self.idle_at = (now + self.wait_ms).min(advanced_at + waits * self.wait_ms);
        Some(record)
    }
}

impl Sorting {
    /// Returns a generator that depends only on the salt and on `numbers`.
    pub(super) fn random(&self, numbers: &[i64]) -> SeedRng {
        let mix = |hash: u64, n: &i64| {
            (hash ^ n.cast_unsigned())
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                .rotate_left(29)
        };
        SeedRng::new(numbers.iter().fold(self.salt, mix))
    }

    /// Returns the lowest bound of the versions that can meet the record.
    fn bound_ms(&self, plan: &Plan, record: &Input) -> i64 {
        let source = plan.source_number(record.source);
        match self.scenario {
            Scenario::Deployment { cut: Some(cut), .. } if record.time > cut => self.bounds_ms[source],
            _ => self.bounds_ms[source].min(self.other_bounds_ms[source]),
        }
    }

    pub(super) fn delay_ms(&self, plan: &Plan, record: &Input) -> i64 {
        let (bound_ms, mut draw) = (self.bound_ms(plan, record), self.random(&[record.key, record.value]));
        if let Some(ahead_ms) = plan.ahead_ms(record) {
            return -ahead_ms;
        }
        match (self.scenario, draw.next_below(8)) {
            _ if record.is_snapshot() => 0,
            (Scenario::FastClock { time, ahead_ms }, _) if record.time == time => -ahead_ms,
            (Scenario::LateRecords, 7) if bound_ms > 0 => bound_ms + pick(&mut draw, &[1, 10, 50, 200]),
            (_, 0..3) => 0,
            (_, 3..5) => bound_ms,
            _ => draw.next_below(bound_ms.unsigned_abs() + 1).cast_signed(),
        }
    }

    /// Returns the time in which a partition that does not lag gets its records.
    fn span_ms(&self) -> i64 {
        match self.scenario {
            Scenario::Promotions => PROMOTIONS_MS,
            _ => pick(&mut self.random(&[0]), &[400, 800, 1_500]),
        }
    }

    /// Returns the time at which a partition would write a record, if the input as a whole gets there at `at_ms`.
    fn paced_ms(&self, (source, partition): (usize, i32), at_ms: i64, span_ms: i64) -> i64 {
        let mut draw = self.random(&[1, source as i64, partition.into()]);
        let lag_ms = (pick(&mut draw, &[1, 3, 6, 20]) * self.max_delay_ms).min(MAX_LAG_MS);
        let pauses_at = draw.next_below(span_ms.unsigned_abs()).cast_signed();
        match draw.next_below(8) {
            0..3 => at_ms,
            // It falls further and further behind.
            3 => at_ms + lag_ms * at_ms / span_ms,
            // It trickles as slowly as it may, and then catches up.
            4 => at_ms + lag_ms,
            // It pauses in the middle.
            5 => at_ms + if at_ms >= pauses_at { lag_ms } else { 0 },
            // It writes in bursts.
            6 => at_ms + (-at_ms).rem_euclid(span_ms / 3 + 1),
            // It runs ahead of the others, which a record with the time of the wall clock cannot.
            _ if self.has_fast_clock() => at_ms,
            _ => at_ms / 8,
        }
    }

    /// Schedules `records`, which are in the order of arrival. Timestamps up to `known` count as written at the start.
    fn pace(&self, plan: &Plan, records: &[Input], known: i64) -> Schedule {
        let mut partitions = BTreeMap::new();
        for (n, record) in (0..).zip(records) {
            let (at_ms, span_ms) = match self.has_fast_clock() {
                true => (record.time + self.delay_ms(plan, record), 2_000),
                false => (self.span_ms() * n / records.len() as i64, self.span_ms()),
            };
            let place = (plan.source_number(record.source), plan.source_partition(record));
            let bound_ms = self.bound_ms(plan, record);
            let partition = partitions.entry(place).or_insert_with(|| Partition {
                pending: VecDeque::new(),
                wait_ms: bound_ms.max(plan.own_delay_ms(record.source).unwrap_or(self.max_delay_ms)),
                is_sorted: bound_ms > 0,
                highest: None,
                idle_at: 0,
            });
            partition
                .pending
                .push_back((self.paced_ms(place, at_ms, span_ms), *record));
        }
        let (mut schedule, mut now) = (Schedule::new(), 0);
        loop {
            let next = partitions
                .values_mut()
                .filter_map(|partition| Some((self.next_ms(partition, &schedule, known)?, partition)));
            let Some((at_ms, partition)) = next.min_by_key(|(at_ms, _)| *at_ms) else {
                return schedule;
            };
            now = at_ms.max(now);
            schedule.extend(partition.write(now).map(|record| (now, record)));
        }
    }

    /// Returns when a partition writes its next record, unless another partition writes first.
    fn next_ms(&self, partition: &Partition, written: &Schedule, known: i64) -> Option<i64> {
        let (paced_ms, _) = *partition.pending.front()?;
        let oldest = partition.pending.iter().map(|(_, record)| record.time).min()?;
        let passing = written.iter().find(|(_, record)| record.time >= oldest);
        let passed_at = (oldest <= known).then_some(0).or(passing.map(|(at_ms, _)| *at_ms));
        let passed_at = match (self.scenario, passed_at) {
            (Scenario::LongPauses, _) | (_, None) => return Some(paced_ms),
            // A timestamp does not count before the wall clock has reached it.
            (Scenario::FastClock { .. }, Some(at_ms)) => at_ms.max(oldest),
            (_, Some(at_ms)) => at_ms,
        };
        Some(paced_ms.min((passed_at + partition.wait_ms).max(partition.idle_at) - MARGIN_MS))
    }

    pub(super) fn deployed_at(&self, plan: &Plan) -> Duration {
        let (schedule, mut draw) = (schedule(plan), self.random(&[2]));
        let last_ms = |until: i64| {
            let earlier = schedule.iter().filter(|(_, record)| record.time <= until);
            earlier.map(|(at_ms, _)| at_ms.unsigned_abs()).max().unwrap_or(0)
        };
        millis(match self.scenario {
            Scenario::Deployment { cut: Some(cut), .. } => last_ms(cut) + MARGIN_MS.unsigned_abs(),
            _ => draw.next_below(last_ms(i64::MAX) + 1),
        })
    }
}

/// Returns the input in the order in which one producer would write all of it.
pub(super) fn in_arrival_order(plan: &Plan) -> Vec<Input> {
    let mut input = plan.input.clone();
    if let Some(sorting) = &plan.sorting {
        // The later timestamp goes first, so that some records are exactly at the bound.
        input.sort_by_key(|record| {
            (
                record.time + sorting.delay_ms(plan, record),
                Reverse(record.time),
                record.source,
            )
        });
    }
    input
}

/// Returns the schedule of live input, or an empty one if the plan sorts nothing.
pub(in super::super) fn schedule(plan: &Plan) -> Schedule {
    let Some(sorting) = &plan.sorting else {
        return Schedule::new();
    };
    let split = |time: i64| -> (Vec<_>, Vec<_>) {
        in_arrival_order(plan)
            .into_iter()
            .partition(|record| record.time <= time)
    };
    match sorting.scenario {
        Scenario::Deployment { cut: Some(cut), .. } => {
            let (before, after) = split(cut);
            let before = sorting.pace(plan, &before, i64::MIN);
            let resumed_ms = before.last().map_or(0, |(at_ms, _)| *at_ms) + 2 * MARGIN_MS;
            let after = sorting.pace(plan, &after, i64::MIN).into_iter();
            before
                .into_iter()
                .chain(after.map(|(at_ms, record)| (resumed_ms + at_ms, record)))
                .collect()
        }
        // The topics also have the history. It is skipped there, so it may be anywhere among the live records.
        Scenario::WarmStart { cut_over } => {
            let (history, live) = split(cut_over - 1);
            let overlap_ms = pick(&mut sorting.random(&[3]), &[0, 10]);
            let history = (0..).zip(history).map(|(n, record)| (n * overlap_ms, record));
            let is_skipped = super::warm_started(plan).is_some();
            let mut all = match is_skipped {
                true => Vec::from_iter(history.chain(sorting.pace(plan, &live, cut_over))),
                false => sorting.pace(plan, &in_arrival_order(plan), i64::MIN),
            };
            all.sort_by_key(|(at_ms, _)| *at_ms);
            all
        }
        _ => sorting.pace(plan, &in_arrival_order(plan), i64::MIN),
    }
}

/// Schedules the input, and lets faults last as long as live input does.
pub(in super::super) fn feed(mut simulator: Simulator, plan: &Plan, arrival: Arrival, origin: i64) -> Simulator {
    let Some(sorting) = &plan.sorting else {
        return simulator;
    };
    let mut end_ms = sorting.span_ms();
    for (at_ms, record) in schedule(plan) {
        let at_ms = match (arrival, sorting.scenario) {
            (Arrival::Live, _) => at_ms,
            // The earlier version must not get the disorder that only the later one covers.
            (_, Scenario::Deployment { cut: Some(cut), .. }) if record.time > cut => {
                sorting.deployed_at(plan).as_millis() as i64 + MARGIN_MS
            }
            _ => 0,
        };
        simulator = producers::feed(simulator, plan, &record, (origin, millis(at_ms.unsigned_abs())));
        end_ms = end_ms.max(at_ms);
    }
    // The last records are still held after they are written.
    let held_ms = pick(&mut sorting.random(&[4]), &[MARGIN_MS, 500]);
    let end = millis((end_ms + held_ms).unsigned_abs());
    simulator.lasting(match sorting.scenario {
        Scenario::Deployment { .. } => end.max(sorting.deployed_at(plan)),
        _ => end,
    })
}

/// Returns the number of records that are more than the `bound_ms` of their source behind their partition.
pub(super) fn count_behind(plan: &Plan, bound_ms: impl Fn(usize) -> i64) -> u64 {
    let mut highest = BTreeMap::new();
    let is_behind = |(_, record): &(i64, Input)| {
        let highest = highest
            .entry((record.source, plan.source_partition(record)))
            .or_insert(record.time);
        *highest = record.time.max(*highest);
        *highest - record.time > bound_ms(plan.source_number(record.source))
    };
    schedule(plan).into_iter().filter(is_behind).count() as u64
}

/// Returns the longest real time by which a live record follows one with a later timestamp.
pub(super) fn longest_lag_ms(plan: &Plan) -> i64 {
    let schedule = schedule(plan);
    let lag_ms =
        |(at_ms, record): &(i64, Input)| Some(at_ms - schedule.iter().find(|(_, other)| other.time > record.time)?.0);
    schedule.iter().filter_map(lag_ms).max().unwrap_or(0)
}
