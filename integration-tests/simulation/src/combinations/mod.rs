//! Runs random combinations of all operators under faults, and compares them with a model of the whole topology.
//!
//! From a seed, `draw` generates a *plan*: a topology and its input as plain data. `build` turns the plan into a real
//! topology, which `case` runs in the simulator. `model` computes the expected results from the same plan, and
//! `compare` checks the output against them.

mod build;
mod case;
mod change;
mod compare;
mod coverage;
mod draw;
mod driver;
mod effects;
mod exact;
mod functions;
mod growth;
mod ingress;
mod model;
mod partitions;
mod plan;
mod replay;
mod sorted;
mod versions;
mod warm_start;

use std::collections::BTreeMap;
use std::ops::Range;

use millstream::testing::{Faults, Run, Simulator};

use super::mutation;
use super::scenarios::{CLASSIC_SEEDS, SeedRng};
use case::{Adjust, Arrival, Case};
pub use change::Verdicts;
pub use coverage::Pairs;
pub use driver::compare_driver_with_replay;
use model::Results;
use plan::{CLOSING_KEY, Contract, Plan};

/// The lowest seed that belongs to a mode. The seed ranges of the modes follow each other from here.
pub const FIRST_SEED: u64 = 3 * CLASSIC_SEEDS;
const SEEDS_PER_MODE: u64 = CLASSIC_SEEDS / 8;
/// The other modes fill the range up to the operator suites, so each of these takes the upper half of what remains of
/// the last mode's seeds.
const LATER_MODES: [Mode; 4] = [Mode::Exact, Mode::Versions, Mode::Partitions, Mode::Sorted];
/// The other modes in the order of their seed ranges. Tests name seeds, so this order must not change.
const MODES_BY_SEED: [Mode; 8] = [
    Mode::Ordered,
    Mode::Replay,
    Mode::AtLeastOnce,
    Mode::Moves,
    Mode::Unordered,
    Mode::Changes,
    Mode::Backfill,
    Mode::History,
];

/// Tests depend on the topologies of this many seeds at the start of each mode, and of `RECORDED_SEEDS`.
const RECORDED_PER_MODE: u64 = 350;
const RECORDED_SEEDS: [u64; 14] = [
    3_435_973_845_572,
    3_435_974_757_033,
    3_710_851_746_376,
    3_985_729_650_708,
    3_985_729_652_290,
    3_985_729_653_275,
    4_294_967_296_468,
    4_294_967_296_652,
    4_294_967_300_585,
    4_294_967_300_927,
    4_329_327_035_188,
    4_329_327_036_164,
    4_329_327_036_634,
    4_329_327_036_928,
];

/// The first seeds of each mode choose among this many exact operators.
const RECORDED_EXACT_OPERATORS: usize = 12;
/// Further seeds that tests depend on, each with the number of exact operators among which it chooses.
const RECORDED_EXACT_SEEDS: [(u64, usize); 19] = [
    (4_269_197_493_618, 12),
    (4_269_197_493_909, 12),
    (4_269_197_493_964, 12),
    (4_277_787_430_488, 12),
    (4_329_327_040_544, 12),
    (4_329_327_045_619, 12),
    (4_329_327_049_860, 12),
    (4_329_327_050_086, 12),
    (4_269_197_492_457, 13),
    (4_269_197_494_671, 13),
    (4_269_197_494_972, 13),
    (4_269_197_503_281, 13),
    (4_269_197_512_336, 13),
    (4_269_197_512_477, 13),
    (4_269_197_517_231, 13),
    (4_294_967_298_374, 13),
    (4_329_327_038_234, 13),
    (4_329_327_055_462, 13),
    (4_329_327_058_538, 13),
];

/// The simulator events that must occur in a large batch of seeds of any mode. Session expiry is not listed, because
/// at-least-once has no fencing. In that mode, the session of a running instance must therefore never expire.
pub(super) const REQUIRED_EVENTS: [&str; 2] = ["record restored", "all instances killed"];

/// What is simulated and checked. Each mode has its own range of seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// Strict order and exactly-once: each key gets the model's sequence of results.
    Ordered,
    /// At-least-once, with and without ordering: no input loses its effect.
    AtLeastOnce,
    /// No ordering, one partition and sorted input: the final results are the model's.
    Unordered,
    /// Exactly-once, with table operators that a deployment adds: the final table is the model's.
    Backfill,
    /// A warm start at a random time: the results are those of one uninterrupted run.
    History,
    /// Strict order without caches: a replay writes the same rows to each partition as the live run, with any number of
    /// threads and however many rows it processes at a time.
    Replay,
    /// Up to three random changes are deployed together: they are rejected before any write, or the results are the model's.
    Changes,
    /// The state moves from 2 or 4 to 6 partitions, with crashes: the results are those of a run that never moved.
    Moves,
    /// `exact()` with any topology and faulty producers: after the edits that rejections suggest, the results are the model's.
    Exact,
    /// Two exact topologies are promoted in turn: each result is the model's for the version that was live at its clock.
    Versions,
    /// `exact()` with sorted input: each key gets the results of the test driver, with 1, 3 and 8 partitions.
    Partitions,
    /// `exact()` with `sort_within`, shuffled input and partitions that lag: the results are the model's on the sorted input.
    Sorted,
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 12] = [
        Self::Ordered,
        Self::AtLeastOnce,
        Self::Unordered,
        Self::Backfill,
        Self::History,
        Self::Replay,
        Self::Changes,
        Self::Moves,
        Self::Exact,
        Self::Versions,
        Self::Partitions,
        Self::Sorted,
    ];

    /// Returns the mode that a seed belongs to.
    pub fn of(seed: u64) -> Option<Self> {
        let is_in = |mode: &Self| (mode.first_seed()..FIRST_SEED + CLASSIC_SEEDS).contains(&seed);
        if let Some(mode) = LATER_MODES.into_iter().find(is_in) {
            return Some(mode);
        }
        let index = seed.checked_sub(FIRST_SEED)? / SEEDS_PER_MODE;
        MODES_BY_SEED.get(index as usize).copied()
    }

    /// Returns the first seed of the mode.
    pub fn first_seed(self) -> u64 {
        if let Some(index) = LATER_MODES.iter().position(|mode| *mode == self) {
            return FIRST_SEED + CLASSIC_SEEDS - SEEDS_PER_MODE + (SEEDS_PER_MODE >> (index + 1));
        }
        let earlier = MODES_BY_SEED.iter().take_while(|mode| **mode != self).count();
        FIRST_SEED + earlier as u64 * SEEDS_PER_MODE
    }

    /// Returns the number of operators that existed when tests began to depend on the topology of a seed, if any does.
    fn recorded_operators(self, seed: u64) -> Option<usize> {
        let is_recorded = seed - self.first_seed() < RECORDED_PER_MODE || RECORDED_SEEDS.contains(&seed);
        match self {
            Self::Partitions | Self::Sorted => None,
            Self::Versions => is_recorded.then_some(41),
            _ => is_recorded.then_some(36),
        }
    }

    /// Returns the injected bugs that the mode's seeds must detect.
    pub fn mutants(self) -> &'static [&'static str] {
        match self {
            Self::Ordered => &[
                "PromisePassesDueWork",
                "PromiseWithoutEndOffset",
                "EndOffsetBeforePromise",
                "PromiseAtStableOffset",
                "PromiseBeforeCommit",
                "DueWorkKeepsLastStamp",
                "DueWorkOvertakesCalls",
                "HoldIgnored",
                "RetentionHidesOpenRows",
                "CacheBeforeFilter",
                "ExpiryNotForwarded",
                "TopNNotRefilled",
                "HeldInputNotStored",
            ],
            Self::AtLeastOnce | Self::Backfill | Self::Replay | Self::Moves | Self::Exact => &[],
            Self::Versions | Self::Partitions => &[],
            Self::Sorted => &[
                "SortBoundTooShort",
                "WaitingRecordsCommitted",
                "BehindTakenForIdle",
                "FastClockTrusted",
            ],
            Self::Changes => &["OrderedRouteLost"],
            Self::History => &["HistorySkippedByTimestamp", "OverlapProcessedTwice"],
            Self::Unordered => &["HeldResultsThrottled"],
        }
    }

    /// Runs `seeds` with each injected bug of the mode, and prints a line per bug. Returns whether every bug was
    /// detected. `seeds` are relative to the mode's first seed.
    pub fn detects_all(self, seeds: &Range<u64>) -> bool {
        let run = |n| Combination::of(self.first_seed() + n)?.run(false).err();
        mutation::detects_all(self.mutants(), seeds, &run)
    }

    /// Returns the mode's name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ordered => "ordered combinations",
            Self::Replay => "replayed combinations",
            Self::AtLeastOnce => "at-least-once combinations",
            Self::Unordered => "unordered combinations",
            Self::Backfill => "back-filled combinations",
            Self::History => "warm-started combinations",
            Self::Changes => "changed combinations",
            Self::Moves => "moved combinations",
            Self::Exact => "exact combinations",
            Self::Versions => "promoted combinations",
            Self::Partitions => "partitioned combinations",
            Self::Sorted => "sorted combinations",
        }
    }
}

/// Adds snapshots, several `max_delay` values and a fast device, unless the model then has no results.
fn draw_timings(
    seed: u64,
    draw: &mut SeedRng,
    first: (&mut Plan, &mut Results),
    follower: Option<&mut (Plan, Results)>,
) {
    let mut all = Vec::from_iter(
        [first]
            .into_iter()
            .chain(follower.map(|(plan, results)| (plan, results))),
    );
    let mut plans = Vec::from_iter(all.iter().map(|(plan, _)| (**plan).clone()));
    let keeps_rules = plans[0].sorting.as_ref().is_none_or(sorted::Sorting::allows_snapshots);
    let allows_snapshots = keeps_rules && ingress::Ingress::of(seed, &plans[0]).is_none();
    exact::timings::draw(&mut Vec::from_iter(&mut plans), draw, allows_snapshots);
    sorted::add_fast_device(draw, &mut plans[0]);
    plans.iter_mut().for_each(sorted::sort_input);
    if let Some(results) = plans.iter().map(model::run_whole).collect::<Option<Vec<_>>>() {
        for ((plan, known), new) in all.iter_mut().zip(plans.into_iter().zip(results)) {
            (**plan, **known) = new;
        }
    }
}

/// The topology and the input of a seed.
pub struct Combination {
    seed: u64,
    plan: Plan,
    results: Results,
    follower: Option<(Plan, Results)>,
    /// Why an exact topology cannot be run and compared.
    violation: Option<String>,
}

impl Combination {
    /// Returns `None` if the seed belongs to no [`Mode`].
    pub fn of(seed: u64) -> Option<Self> {
        Self::draw(seed, |_| true)
    }

    /// Returns `None` unless the seed draws an operator with this name in the coverage report. Two names with a comma
    /// between them stand for consecutive operators.
    pub fn with_operator(seed: u64, name: &str) -> Option<Self> {
        Self::draw(seed, |plan| match name.split_once(',') {
            Some((first, second)) => Pairs::of(plan).contains(first, second.trim()),
            None => plan.nodes.iter().any(|node| node.name == Some(name)),
        })
    }

    /// Tests `is_wanted` before an exact plan is edited, which takes far longer than to draw it.
    fn draw(seed: u64, is_wanted: impl Fn(&Plan) -> bool) -> Option<Self> {
        let mode = Mode::of(seed)?;
        let contract = match mode {
            Mode::Ordered
            | Mode::Replay
            | Mode::History
            | Mode::Changes
            | Mode::Moves
            | Mode::Exact
            | Mode::Versions
            | Mode::Partitions
            | Mode::Sorted => Contract::Ordered,
            Mode::AtLeastOnce if seed.is_multiple_of(5) => Contract::Convergence,
            Mode::AtLeastOnce => Contract::NoLoss,
            Mode::Unordered => Contract::Unordered,
            Mode::Backfill => Contract::Backfill,
        };
        // Neighbouring seeds would start with correlated random numbers, so scramble the seed.
        let mut draw = SeedRng::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29));
        draw.recorded_operators = mode.recorded_operators(seed);
        let listed = RECORDED_EXACT_SEEDS.iter().find(|(recorded, _)| *recorded == seed);
        let first = (seed - mode.first_seed() < RECORDED_PER_MODE).then_some(RECORDED_EXACT_OPERATORS);
        draw.recorded_exact_operators = listed.map(|(_, count)| *count).or(first);
        let mut follower = None;
        let (mut plan, mut results) = match mode {
            Mode::History => warm_start::plan(&mut draw),
            Mode::Changes => change::plan(&mut draw, seed - mode.first_seed()),
            Mode::Moves => growth::plan(&mut draw),
            Mode::Versions => {
                let [first, second] = versions::plans(&mut draw, |draw| draw::exact_plan(draw).0);
                follower = Some(second);
                first
            }
            Mode::Sorted => {
                let first;
                (first, follower) = sorted::plans(&mut draw);
                first
            }
            Mode::Partitions => partitions::plan(&mut draw),
            Mode::Exact => draw::exact_plan(&mut draw),
            _ => draw::plan(&mut draw, contract),
        };
        // A replay has no caches, and its input is never idle.
        while mode == Mode::Replay && (plan.caches || plan.closes_when_idle) {
            (plan, results) = draw::plan(&mut draw, contract);
        }
        if mode == Mode::Replay {
            plan.output_partitions = plan.partitions;
        }
        // The plans of a promotion have been edited already.
        if matches!(mode, Mode::Exact | Mode::Sorted) && follower.is_none() {
            plan.draw_omissions(seed);
        }
        if matches!(mode, Mode::Exact | Mode::Versions | Mode::Sorted)
            && draw.recorded_exact_operators.is_none()
            && !RECORDED_SEEDS.contains(&seed)
        {
            draw_timings(seed, &mut draw, (&mut plan, &mut results), follower.as_mut());
        }
        is_wanted(&plan).then(|| match follower {
            Some(_) => Self {
                seed,
                plan,
                results,
                follower,
                violation: None,
            },
            None => Self::new(seed, plan, results),
        })
    }

    fn new(seed: u64, mut plan: Plan, mut results: Results) -> Self {
        let violation = match plan.is_only_exact() {
            true => exact::edit_until_accepted(&mut plan)
                .map(|edited| results = edited)
                .err(),
            false => None,
        };
        Self {
            seed,
            plan,
            results,
            follower: None,
            violation,
        }
    }

    /// Returns a count of one for each edit, accepted risk and kind of input of an exact topology.
    pub fn outcomes(&self) -> BTreeMap<String, u64> {
        let mut outcomes = exact::outcomes(&self.plan, &self.results);
        if Mode::of(self.seed) == Some(Mode::Partitions) {
            outcomes.extend(partitions::exemption(&self.plan));
        }
        outcomes.extend(sorted::properties(&self.plan));
        outcomes
            .into_iter()
            .filter(|_| self.plan.is_only_exact())
            .map(|outcome| (outcome, 1))
            .collect()
    }

    /// Returns the pairs of consecutive operators in the topology.
    pub fn pairs(&self) -> Pairs {
        Pairs::of(&self.plan)
    }

    /// Returns the verdicts on the deployments of one of its runs.
    pub fn verdicts(&self, run: &Run) -> Verdicts {
        Verdicts::of(&self.plan, run)
    }

    /// Runs the topology with live input and with a backlog. Returns each run with the number of compared results.
    ///
    /// # Errors
    /// Returns a description of the violation. With `keeps_trace`, the simulator's trace precedes it.
    pub fn run(&self, keeps_trace: bool) -> Result<[(Run, u64); 2], String> {
        self.run_with(&|simulator| simulator, keeps_trace)
    }

    pub(super) fn run_with(&self, adjust: Adjust<'_>, keeps_trace: bool) -> Result<[(Run, u64); 2], String> {
        match &self.follower {
            Some((plan, results)) if self.plan.sorting.is_none() => versions::run(
                self.seed,
                [(&self.plan, &self.results), (plan, results)],
                adjust,
                keeps_trace,
            ),
            _ => self.run_cases(adjust, keeps_trace),
        }
    }

    fn run_cases(&self, adjust: Adjust<'_>, keeps_trace: bool) -> Result<[(Run, u64); 2], String> {
        let Self {
            seed, plan, results, ..
        } = self;
        let describe = |violation: String| match (&plan.change, &plan.exact) {
            (Some(change), _) => format!("{violation} [{:?}: {change}]", plan.contract),
            (_, Some(_)) => format!(
                "{violation} [{}]",
                Vec::from_iter(
                    sorted::properties(plan)
                        .into_iter()
                        .chain(exact::properties(plan, results))
                )
                .join("; ")
            ),
            _ => violation,
        };
        if let Some(violation) = &self.violation {
            return Err(describe(violation.clone()));
        }
        if Mode::of(*seed) == Some(Mode::Partitions) {
            return partitions::run(*seed, plan, adjust, keeps_trace).map_err(describe);
        }
        if plan.sorting.is_some() {
            return sorted::run(*seed, (plan, results), self.follower.as_ref(), (adjust, keeps_trace))
                .map_err(describe);
        }
        let run = |arrival| {
            Case {
                seed: *seed,
                plan,
                results,
                arrival,
            }
            .run(adjust, keeps_trace)
            .map_err(describe)
        };
        let (mut live, mut backlog) = (run(Arrival::Live)?, run(Arrival::Backlog)?);
        if Mode::of(*seed) == Some(Mode::Replay) {
            [live.1, backlog.1] = replay::compare(plan, [&live.0, &backlog.0], *seed)?;
        }
        if let Some(ingress) = ingress::Ingress::of(*seed, plan) {
            let third = Self::new(*seed, ingress.apply(plan), results.clone());
            let case = Case {
                seed: *seed,
                plan: &third.plan,
                results: &third.results,
                // The timestamps of live input are ahead of the wall clock. A source connector or a join with a
                // versioned global table would wait until the clock has reached them.
                arrival: if ingress.rules || ingress.adapters {
                    Arrival::Backlog
                } else {
                    Arrival::Live
                },
            };
            let outcome = third
                .violation
                .clone()
                .map_or_else(|| case.run(adjust, keeps_trace), Err);
            outcome.map_err(|violation| describe(format!("{violation}, with {ingress:?}")))?;
        }
        Ok([live, backlog])
    }

    /// Describes the plan. If the plan fails, also shrinks it and describes the smallest plan that still fails.
    pub fn explain(self) -> String {
        let text = self.plan.to_string();
        if let Some((follower, _)) = &self.follower {
            return format!(
                "{text}\nfollower: {follower}{}",
                self.run(false).err().unwrap_or_else(|| "passed".to_owned())
            );
        }
        let without_faults = |simulator: Simulator| simulator.faults(Faults::none());
        let (adjust, faults): (Adjust<'_>, _) = match self.run_with(&without_faults, false) {
            Err(_) => (&without_faults, "without"),
            Ok(_) => (&|simulator| simulator, "with"),
        };
        let Err(mut violation) = self.run_with(adjust, false) else {
            return format!("{text}passed");
        };
        let (seed, mut plan) = (self.seed, self.plan);
        let mut fails = |plan: &Plan| {
            let Some(results) = draw::results(plan) else {
                return false;
            };
            let outcome = Self::new(seed, plan.clone(), results).run_with(adjust, false);
            outcome.map_err(|smaller| violation = smaller).is_err()
        };
        let prefixes = (1..plan.nodes.len())
            .filter(|length| plan.nodes[length - 1].can_end())
            .map(|length| {
                let mut prefix = plan.clone();
                prefix.nodes.truncate(length);
                prefix.input.retain(|record| record.source < length);
                prefix
            });
        plan = prefixes.into_iter().find(&mut fails).unwrap_or(plan);
        for _ in 0..2 {
            for n in (0..plan.input.len()).rev() {
                let mut shorter = plan.clone();
                if shorter.input.remove(n).key < CLOSING_KEY && fails(&shorter) {
                    plan = shorter;
                }
            }
        }
        format!("{text}\nminimal case, {faults} faults: {plan}FAILED: {violation}")
    }
}
