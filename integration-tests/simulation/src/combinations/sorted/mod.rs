//! Gives the sources of an exact plan `Consumed::sort_within`, and delivers its input out of order.
//!
//! `Plan::input` stays sorted by time, so the model knows nothing of sorting. `arrival` decides in which order and when the
//! records are written, `exceptions` checks input that breaks the rules, and `offline` runs a replay and the test driver.

mod arrival;
mod exceptions;
mod offline;

use millstream::prelude::*;
use millstream::testing::{Faults, Run, Simulator};

use super::super::scenarios::{SeedRng, pick};
use super::case::{Adjust, Arrival, Case};
use super::exact::Exact;
use super::model::{self, Results};
use super::plan::{Defined, Input, OUTPUT, Op, Plan, Tap};
use super::warm_start::WarmStart;
use super::{build, draw, versions};
pub(super) use arrival::{feed, schedule};
pub(super) use exceptions::check;

const BOUNDS_MS: [i64; 8] = [10, 20, 50, 50, 150, 150, 400, 1_500];
const DEFAULT_MAX_DELAY_MS: i64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scenario {
    Plain,
    /// The input has the time of the wall clock, except for the record with the timestamp `time`.
    FastClock {
        time: i64,
        ahead_ms: i64,
    },
    /// Partitions pause for longer than they are awaited.
    LongPauses,
    /// Some records are further behind their partition than its bound.
    LateRecords,
    WarmStart {
        cut_over: i64,
    },
    /// A deployment replaces the other bounds. With a `cut`, it waits between the records up to that time and the rest.
    /// Otherwise the input continues, and may meet either version.
    Deployment {
        cut: Option<i64>,
        is_rolling: bool,
    },
    /// A version with the other bounds follows, and the two are promoted in turn.
    Promotions,
}

#[derive(Clone, Copy, Debug)]
struct FastRecord {
    /// The number of its source.
    source: usize,
    key_and_value: (i64, i64),
    ahead_ms: i64,
}

#[derive(Clone, Debug)]
pub(super) struct Sorting {
    scenario: Scenario,
    max_delay_ms: i64,
    /// The bound of each source, in the order of the nodes. Zero stands for none.
    bounds_ms: Vec<i64>,
    /// Further bounds that the input must keep, such as those of another version.
    other_bounds_ms: Vec<i64>,
    /// Whether a source that loses its bound gets `sort_within(Duration::ZERO)`, as the manual requires.
    keeps_option: bool,
    /// A record whose event time is ahead of its Kafka timestamp.
    fast: Option<FastRecord>,
    /// Determines the delay of each record and the pace of each partition.
    salt: u64,
}

impl Sorting {
    fn draw(draw: &mut SeedRng, plan: &Plan, scenario: Scenario) -> Self {
        let mut bounds_ms = Vec::from_iter(plan.sources().map(|_| pick(draw, &BOUNDS_MS)));
        if bounds_ms.len() > 1 && draw.next_below(3) == 0 {
            let unsorted = draw.next_below(bounds_ms.len() as u64) as usize;
            bounds_ms[unsorted] = 0;
        }
        let other = |bound: &i64| match scenario {
            Scenario::Deployment { cut: Some(_), .. } if draw.next_below(2) == 0 => 0,
            Scenario::Deployment { .. } => pick(draw, &BOUNDS_MS),
            Scenario::Promotions if draw.next_below(2) == 0 => {
                pick(draw, &BOUNDS_MS) * draw.next_below(4).min(1) as i64
            }
            _ => *bound,
        };
        Self {
            scenario,
            other_bounds_ms: bounds_ms.iter().map(other).collect(),
            bounds_ms,
            max_delay_ms: match scenario {
                // The input must last for several promotions.
                Scenario::Promotions => DEFAULT_MAX_DELAY_MS,
                _ => pick(draw, &[50, 200, 200, DEFAULT_MAX_DELAY_MS]),
            },
            keeps_option: true,
            fast: None,
            salt: draw.next_below(1 << 30),
        }
    }

    pub(super) fn event_time(&self) -> Option<EventTime> {
        let max_delay = millis(self.max_delay_ms.unsigned_abs());
        (self.max_delay_ms != DEFAULT_MAX_DELAY_MS).then(|| EventTime::default().max_delay(max_delay))
    }

    pub(super) fn has_fast_clock(&self) -> bool {
        matches!(self.scenario, Scenario::FastClock { .. })
    }

    pub(super) fn faults(&self) -> Faults {
        Faults {
            // An instance whose own clock is fast cannot recognize a fast record.
            clock_jumps: !self.has_fast_clock(),
            // A leap can carry records from before the cut into the pause of the deployment.
            leaps: !matches!(self.scenario, Scenario::Deployment { cut: Some(_), .. }),
            ..Faults::all()
        }
    }

    pub(super) fn allows_snapshots(&self) -> bool {
        matches!(self.scenario, Scenario::Plain | Scenario::Promotions)
    }

    fn breaks_rules(&self) -> bool {
        matches!(self.scenario, Scenario::LongPauses | Scenario::LateRecords)
    }
}

impl Plan {
    /// Returns the position of a source among all sources. Unlike the index of its node, no edit changes it.
    fn source_number(&self, source: usize) -> usize {
        self.sources().take_while(|n| *n < source).count()
    }

    /// Returns by how much the Kafka timestamps of a source are later than its event times, if it has an extractor.
    fn kafka_delay_ms(&self, source: usize) -> Option<i64> {
        if self.has_table_extractor(source) || self.fast_record(source).is_some() {
            return Some(0);
        }
        let sorting = self.sorting.as_ref()?;
        let mut draw = sorting.random(&[6, self.source_number(source) as i64]);
        let delay_ms = pick(&mut draw, &[None, None, None, None, Some(-600_000), Some(30_000)]);
        // The simulator selects the history by Kafka timestamp.
        delay_ms.map(|ms| {
            if matches!(sorting.scenario, Scenario::WarmStart { .. }) {
                0
            } else {
                ms
            }
        })
    }

    fn fast_record(&self, source: usize) -> Option<FastRecord> {
        (self.sorting.as_ref()?.fast).filter(|fast| fast.source == self.source_number(source))
    }

    /// Returns how far a record is ahead of its arrival, if it comes from the fast device.
    fn ahead_ms(&self, record: &Input) -> Option<i64> {
        let fast = self.fast_record(record.source)?;
        (fast.key_and_value == (record.key, record.value)).then_some(fast.ahead_ms)
    }

    /// Returns the Kafka timestamp of an input record, relative to the origin.
    pub(super) fn kafka_time(&self, record: &Input) -> i64 {
        let delay_ms = self.kafka_delay_ms(record.source).filter(|_| !record.is_snapshot());
        record.time + delay_ms.unwrap_or(0) - self.ahead_ms(record).unwrap_or(0)
    }

    pub(super) fn has_time_in_seconds(&self, source: usize) -> bool {
        let is_table = matches!(self.nodes[source].op, Op::SourceTable { .. });
        self.omissions().unit && is_table && self.kafka_delay_ms(source).is_some()
    }

    pub(super) fn with_sorting_options(&self, source: usize, mut topic: Consumed<i64, i64>) -> Consumed<i64, i64> {
        if !self.nodes[source].inputs.is_empty() {
            return topic;
        }
        if let Some(delay_ms) = self.kafka_delay_ms(source) {
            let unit_ms = if self.has_time_in_seconds(source) { 1_000 } else { 1 };
            let fast = self.fast_record(source);
            topic = topic.timestamps(TimestampExtractor::<i64, i64>::custom(move |row| {
                let fast = fast.filter(|fast| fast.key_and_value == (*row.key, *row.value));
                (row.timestamp - delay_ms + fast.map_or(0, |fast| fast.ahead_ms)) / unit_ms
            }));
            if !self.omissions().tombstone_time {
                topic = topic.tombstone_time(move |tombstone| tombstone.timestamp - delay_ms);
            }
        }
        match self.sort_bound_ms(source) {
            Some(bound_ms) => topic.sort_within(millis(bound_ms.unsigned_abs())),
            None => topic,
        }
    }

    /// Whether a source has a part in the clock because it is sorted, or because its scenario gives it a journal or a history.
    pub(super) fn is_ordered_by_sorting(&self, source: usize) -> bool {
        let orders_all = |sorting: &Sorting| sorting.scenario == Scenario::Promotions || self.warm_start.is_some();
        self.sorting.as_ref().is_some_and(orders_all) || self.sort_bound_ms(source).is_some()
    }

    fn sort_bound_ms(&self, source: usize) -> Option<i64> {
        let states_zero = self.kafka_delay_ms(source).is_some() && !self.omissions().bounds;
        self.needed_bound_ms(source).or(states_zero.then_some(0))
    }

    /// Returns the bound that the input of a source or a deployment needs.
    fn needed_bound_ms(&self, source: usize) -> Option<i64> {
        let (sorting, number) = (self.sorting.as_ref()?, self.source_number(source));
        let (bound_ms, other_ms) = (sorting.bounds_ms[number], sorting.other_bounds_ms[number]);
        // The rejections of only one version are followed, so the other states the bound that an extractor may need.
        let keeps_option = sorting.keeps_option || self.kafka_delay_ms(source).is_some();
        (bound_ms > 0 || (other_ms > 0 && keeps_option)).then_some(bound_ms)
    }

    pub(super) fn with_other_bounds(&self) -> Self {
        let mut plan = self.clone();
        if let Some(sorting) = &mut plan.sorting {
            std::mem::swap(&mut sorting.bounds_ms, &mut sorting.other_bounds_ms);
        }
        plan
    }

    /// Returns the version that runs first, if a deployment changes the bounds.
    pub(super) fn before_new_bounds(&self) -> Option<Self> {
        let mut plan =
            matches!(self.sorting.as_ref()?.scenario, Scenario::Deployment { .. }).then(|| self.with_other_bounds())?;
        plan.sorting.as_mut()?.keeps_option = false;
        Some(plan)
    }
}

/// Returns a plan with sorted input, the model's results, and the follower if the seed has promotions.
pub(super) fn plans(draw: &mut SeedRng) -> ((Plan, Results), Option<(Plan, Results)>) {
    let kind = draw.next_below(32);
    if kind >= 2 {
        return (plan(draw, kind), None);
    }
    let [first, (follower, results)] = versions::plans(draw, |draw| plan(draw, kind).0);
    (first, Some((follower.with_other_bounds(), results)))
}

fn plan(draw: &mut SeedRng, kind: u64) -> (Plan, Results) {
    loop {
        let mut plan = draw::exact_plan(draw).0;
        if draw.next_below(5) == 0 {
            plan = plan.with_partitions(pick(draw, &[4, 6]));
        }
        plan.input.sort_by_key(|record| record.time);
        let at = draw.next_below(plan.input.len() as u64) as usize;
        let time = plan.input[at].time;
        let scenario = match kind {
            0..2 => Scenario::Promotions,
            2..5 => Scenario::WarmStart { cut_over: time },
            5..9 => Scenario::Deployment {
                cut: (kind < 7).then_some(time),
                is_rolling: kind == 8,
            },
            9..12 => Scenario::LongPauses,
            12..15 => Scenario::LateRecords,
            _ => Scenario::Plain,
        };
        let mut sorting = Sorting::draw(draw, &plan, scenario);
        match kind {
            // The simulator partitions history by key, and does not filter it.
            2..5 => plan.exact = Some(Exact::default()),
            15..18 => add_fast_clock(draw, &mut plan, &mut sorting, at / 2),
            _ => {}
        }
        plan.sorting = Some(sorting);
        sort_input(&mut plan);
        if let Some(results) = draw::results(&plan).filter(|results| !results.output.is_empty()) {
            return (plan, results);
        }
    }
}

/// Records with equal timestamps are processed in offset order, so the model must get them in that order.
pub(super) fn sort_input(plan: &mut Plan) {
    if let Some(sorting) = &plan.sorting {
        let mut input = plan.input.clone();
        input.sort_by_key(|record| (record.time, sorting.delay_ms(plan, record)));
        plan.input = input;
    }
}

/// Gives one record of a stream an event time that no bound covers. An earlier record of its partition is punctual.
pub(super) fn add_fast_device(draw: &mut SeedRng, plan: &mut Plan) {
    let at = draw.next_below(plan.input.len() as u64) as usize;
    let (record, ahead_ms) = (plan.input[at], pick(draw, &[1_001, 1_600, 40_000]));
    let Some(sorting) = plan
        .sorting
        .as_ref()
        .filter(|sorting| sorting.scenario == Scenario::Plain)
    else {
        return;
    };
    let of_source = || plan.input.iter().filter(|other| other.source == record.source);
    let precedes = |other: &Input| {
        plan.source_partition(other) == plan.source_partition(&record)
            && other.time + sorting.delay_ms(plan, other) < record.time
    };
    let is_unique = of_source()
        .filter(|other| (other.key, other.value) == (record.key, record.value))
        .count()
        == 1;
    let is_stream = matches!(plan.nodes[record.source].op, Op::Source { .. });
    let is_sorted = plan.needed_bound_ms(record.source).is_some() || !plan.omissions().bounds;
    let fast = FastRecord {
        source: plan.source_number(record.source),
        key_and_value: (record.key, record.value),
        ahead_ms,
    };
    if is_stream && is_sorted && is_unique && of_source().any(precedes) && draw.next_below(2) == 0 {
        plan.input[at].time += ahead_ms;
        plan.sorting.iter_mut().for_each(|sorting| sorting.fast = Some(fast));
    }
}

/// Dates the record at `at` after all others. Either the bound of its source covers that, or its partition ends with it.
fn add_fast_clock(draw: &mut SeedRng, plan: &mut Plan, sorting: &mut Sorting, at: usize) {
    let (fast, last) = (plan.input[at], plan.input[plan.input.len() - 1]);
    let is_covered = draw.next_below(3) == 0;
    let beyond_ms = match is_covered {
        true => 1_000,
        false => pick(draw, &[1_500, 1_500, 3_000, 3_000, 3_000, 20_000]),
    };
    let (time, ahead_ms) = (last.time + beyond_ms, last.time + beyond_ms - fast.time);
    (plan.input[at].time, sorting.scenario) = (time, Scenario::FastClock { time, ahead_ms });
    if is_covered {
        sorting.bounds_ms[plan.source_number(fast.source)] += ahead_ms;
        return;
    }
    let place = |record| (plan.source_partition(record), record.source);
    let precedes = |record: &Input| record.time + sorting.delay_ms(plan, record) < fast.time;
    let stays = |record| place(record) != place(&fast) || precedes(record) || record.time == time;
    plan.input = plan.input.iter().filter(|record| stays(record)).copied().collect();
}

/// Returns the plan with the warm start of its scenario, unless an operator cannot have history.
fn warm_started(plan: &Plan) -> Option<Plan> {
    let Scenario::WarmStart { cut_over } = plan.sorting.as_ref()?.scenario else {
        return None;
    };
    let misses_history = |op| matches!(op, Op::GlobalJoin { .. } | Op::Tap(Tap::ForEach | Tap::ForEachAsync));
    // Only the output topic can opt in to the results of the history, which a final table needs.
    let is_side_table = |(_, topic, defined): &(_, String, _)| topic != OUTPUT && *defined == Defined::LastValues;
    if plan.nodes.iter().any(|node| misses_history(node.op)) || plan.outputs().iter().any(is_side_table) {
        return None;
    }
    Some(Plan {
        warm_start: Some(WarmStart::of_all_sources(plan, cut_over)),
        ..plan.clone()
    })
}

/// Schedules the deployment of the plan's own bounds, if its scenario has one.
pub(super) fn deploy(
    simulator: Simulator,
    plan: &Plan,
    config: StreamsConfig,
    origin: i64,
) -> Result<Simulator, String> {
    let Some(
        sorting @ Sorting {
            scenario: Scenario::Deployment { cut, is_rolling },
            ..
        },
    ) = &plan.sorting
    else {
        return Ok(simulator);
    };
    let (at, version) = (sorting.deployed_at(plan), (config, build::topology(plan, origin)?));
    let simulator = simulator
        .try_deploy(at, version, *is_rolling)
        .expecting_acceptance(Vec::new());
    Ok(if cut.is_none() {
        simulator.with_steady_input()
    } else {
        simulator
    })
}

/// Returns the run with live input and that with a backlog. Results that were compared offline count for the second.
pub(super) fn run(
    seed: u64,
    (plan, results): (&Plan, &Results),
    follower: Option<&(Plan, Results)>,
    (adjust, keeps_trace): (Adjust<'_>, bool),
) -> Result<[(Run, u64); 2], String> {
    let offline = offline::compare(plan)?;
    let warm = warm_started(plan).and_then(|plan| Some((model::run(&plan)?, plan)));
    let (results, plan) = warm.as_ref().map_or((results, plan), |(results, plan)| (results, plan));
    let run = |arrival| {
        Case {
            seed,
            plan,
            results,
            arrival,
        }
        .run(adjust, keeps_trace)
    };
    let live = match follower {
        Some((next, of_next)) => {
            versions::run_topologies(seed, [(plan, results), (next, of_next)], adjust, keeps_trace)?.0
        }
        None => run(Arrival::Live)?,
    };
    let (backlog, compared) = run(Arrival::Backlog)?;
    Ok([live, (backlog, compared + offline)])
}

/// Lists what the scenario and the input of a plan cover.
pub(super) fn properties(plan: &Plan) -> Vec<String> {
    let Some(sorting) = &plan.sorting else {
        return Vec::new();
    };
    let scenario = match sorting.scenario {
        Scenario::FastClock { .. } => "fast clock",
        Scenario::LongPauses => "long pauses",
        Scenario::LateRecords => "records later than the bound",
        Scenario::WarmStart { .. } if warm_started(plan).is_some() => "warm start",
        Scenario::Deployment { .. } if sorting.other_bounds_ms.contains(&0) => "bound added",
        Scenario::Deployment { .. } => "bound changed",
        Scenario::Promotions => "promotions",
        Scenario::Plain | Scenario::WarmStart { .. } => "plain",
    };
    let has_tombstone_time =
        |n: usize| matches!(plan.nodes[n].op, Op::SourceTable { .. }) && plan.kafka_delay_ms(n).is_some();
    let all = [
        (true, scenario),
        (sorting.fast.is_some(), "a fast device"),
        (sorting.bounds_ms.contains(&0), "a source without a bound"),
        (plan.sources().any(has_tombstone_time), "tombstone_time"),
        (arrival::count_behind(plan, |_| 0) > 0, "a partition out of order"),
        (
            arrival::longest_lag_ms(plan) > 2 * sorting.max_delay_ms,
            "a lag above twice max_delay",
        ),
        (offline::has_replay(plan), "replay"),
        (offline::has_driver(plan), "test driver"),
    ];
    let all = all.into_iter().filter(|(applies, _)| *applies);
    all.map(|(_, name)| format!("sorted: {name}")).collect()
}
