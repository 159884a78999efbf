//! Runs a plan (a topology with its input, see `plan.rs`) in the simulator, with live input or with a backlog.

use std::time::Duration;

use millstream::prelude::*;
use millstream::testing::{Faults, Run, Simulator};

use super::super::scenarios::{REBALANCE_TIMEOUT, SeedRng, commits_when_idle, guarantee, in_group, pick};
use super::build::{self, MAX_DELAY_MS};
use super::change::discard;
use super::compare::compare;
use super::effects;
use super::exact::producers;
use super::ingress;
use super::model::{self, Results};
use super::plan::{APPLICATION, Contract, Op, Plan, source_topic};
use super::sorted::{self, Sorting};
use super::{Mode, RECORDED_EXACT_SEEDS, RECORDED_PER_MODE};
use crate::planned;

/// The wall clock at the start of a simulation. All windows are aligned with it.
pub(super) const NOW_MS: i64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;
pub(super) const BACKLOG_ORIGIN_MS: i64 = NOW_MS - HOUR_MS;
pub(super) const PAST_ORIGIN_MS: i64 = NOW_MS - 2 * HOUR_MS;
/// A final wait that is long enough for the results of timers and closed windows to pass all repartition topics.
const LONG_WAIT: Duration = Duration::from_secs(8);

/// How long instances restart in a run with only planned events.
const PLANNED_PERIOD: Duration = Duration::from_secs(10);
/// The numbers of instances and standby replicas.
const GROUPS: [(usize, usize); 7] = [(1, 0), (1, 0), (1, 0), (2, 0), (2, 0), (2, 1), (3, 0)];

/// The time at which the input is written to the source topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// While the application runs, in the model's processing order. One partition may lag a little.
    Live,
    /// Before the application starts.
    Backlog,
}

/// Changes a simulator before it runs.
pub(super) type Adjust<'a> = &'a dyn Fn(Simulator) -> Simulator;

pub(super) struct Case<'a> {
    pub(super) seed: u64,
    pub(super) plan: &'a Plan,
    pub(super) results: &'a Results,
    pub(super) arrival: Arrival,
}

impl Case<'_> {
    /// Runs the case, and returns the run and the number of compared results. If `keeps_trace` is set, an error message
    /// starts with the simulator's trace.
    pub(super) fn run(&self, adjust: Adjust<'_>, keeps_trace: bool) -> Result<(Run, u64), String> {
        let mut draw = SeedRng::new(self.seed ^ (self.arrival as u64 + 1) << 32);
        let is_ever_exact = self.versions().iter().any(|version| version.exact.is_some());
        let origin = if self.plan.sorting.iter().any(Sorting::has_fast_clock) {
            NOW_MS
        } else if self.plan.warm_start.is_some() || is_ever_exact {
            // The cut-over from history to live input must be in the past, even if a fault moves the clock back.
            // So must the valid input of an exact topology, which would otherwise go to the handler.
            PAST_ORIGIN_MS
        } else if self.arrival == Arrival::Live {
            NOW_MS
        } else {
            BACKLOG_ORIGIN_MS
        };
        let instances = pick(&mut draw.clone(), &GROUPS).0;
        let mut simulator = self.simulator(&mut draw, origin)?;
        if self.is_planned() {
            simulator = simulator.faults(planned::faults()).lasting(PLANNED_PERIOD);
        }
        let simulator = adjust(simulator);
        let attempt = |wait: Duration| {
            let (simulator, seed) = (simulator.clone().settling(wait), self.seed ^ self.arrival as u64);
            self.plan.effects.take();
            let run = if keeps_trace {
                simulator.trace(seed)
            } else {
                simulator.run(seed)
            };
            let run = run.map_err(|failure| {
                (
                    failure.trace().unwrap_or_default().to_owned(),
                    failure.violation().to_owned(),
                )
            })?;
            let outcome = sorted::check(self.plan, (&run, origin), || self.compare(&run, origin));
            match outcome.and_then(|compared| self.check_cost(&run, instances).map(|()| compared)) {
                Ok(compared) => Ok((run, compared)),
                Err(difference) => Err((run.trace().unwrap_or_default().to_owned(), difference)),
            }
        };
        // A simulation ends without waiting for work that the wall clock triggers. A long final wait is expensive, so
        // the first attempt waits briefly at most. If it fails, it is repeated with `LONG_WAIT` to confirm the failure.
        let wait_ms = pick(&mut draw, &[0, 0, 0, 0, 0, 0, 0, 500]);
        // A task recomputes its top-N lists on a wall-clock schedule in two cases: after N has changed, and after a
        // crash or a move of the state while some lists were not yet acknowledged. The simulation must wait for the lists.
        let may_rank_again = (self.plan.change.is_some() && self.plan.contract == Contract::Backfill)
            || (self.plan.grows_to.is_some() && !self.plan.exactly_once)
            || self.plan.contract == Contract::Convergence;
        let outcome = attempt(millis(if may_rank_again { 500 } else { wait_ms })).or_else(|(trace, violation)| {
            let outcome = attempt(LONG_WAIT)?;
            match self.plan.closes_when_idle {
                true => Ok(outcome),
                false => Err((trace, format!("the simulation ended too early: {violation}"))),
            }
        });
        outcome.or_else(
            |(trace, violation)| match &self.plan.with_doubled_partitions(&violation) {
                Some(plan) => Case { plan, ..*self }.run(adjust, keeps_trace),
                None => Err(format!("{trace}{:?}: {violation}", self.arrival)),
            },
        )
    }

    /// One exact topology in ten has only planned events.
    fn is_planned(&self) -> bool {
        let is_new = |mode: Mode| mode == Mode::Exact && self.seed - mode.first_seed() >= RECORDED_PER_MODE;
        self.seed % 10 == 8
            && Mode::of(self.seed).is_some_and(is_new)
            && !RECORDED_EXACT_SEEDS.contains(&(self.seed, super::RECORDED_EXACT_OPERATORS))
    }

    fn check_cost(&self, run: &Run, instances: usize) -> Result<(), String> {
        if self.is_planned() {
            planned::check_aborts(run)?;
            // Each instance reads a global table from its input, which counts as restoration.
            if !self
                .plan
                .nodes
                .iter()
                .any(|node| matches!(node.op, Op::GlobalJoin { .. }))
            {
                planned::check_restoration(run, instances)?;
            }
        }
        Ok(())
    }

    fn versions(&self) -> Vec<Plan> {
        let versions = self.plan.change.as_ref().and_then(|change| change.versions(self.plan));
        versions.unwrap_or_else(|| {
            self.plan
                .before_new_bounds()
                .into_iter()
                .chain([self.plan.clone()])
                .collect()
        })
    }

    fn compare(&self, run: &Run, origin: i64) -> Result<u64, String> {
        ingress::check(self.plan, run)?;
        if self.plan.change.is_none() {
            let calls = effects::includes(self.plan, &self.plan.effects.take(), &self.results.effects)?;
            return Ok(calls + compare(self.plan, self.results, run, origin)?);
        }
        let accepted = run.happened().get("deployment accepted").copied().unwrap_or(0);
        let versions = self.versions();
        discard::check(&versions[..=accepted as usize], run)?;
        let last = &versions[accepted as usize];
        let results = model::run(last).ok_or("the last version has no defined results")?;
        compare(last, &results, run, origin).map_err(|difference| format!("in version {accepted}, {difference}"))
    }

    fn config(&self, id: &str, draw: &mut SeedRng) -> StreamsConfig {
        let config = StreamsConfig::new(id)
            .commit_interval(millis(pick(draw, &[30, 100, 100, 300])))
            .commit_when_idle(commits_when_idle(self.seed))
            .rebalance_timeout(REBALANCE_TIMEOUT)
            .repartition_purge_interval(seconds(1))
            .stream_threads(pick(draw, &[1, 1, 1, 2]))
            .buffered_records_per_partition(pick(draw, &[2, 20, 1_000]));
        match (&self.plan.exact, self.plan.caches) {
            (Some(_), _) => config,
            (None, true) => config.record_cache_bytes(pick(draw, &[1 << 10, 1 << 20])),
            (None, false) => config.record_cache_bytes(0),
        }
    }

    fn faults(&self) -> Faults {
        if let Some(sorting) = &self.plan.sorting {
            return sorting.faults();
        }
        match self.plan.contract {
            // When the clock jumps forward, `close_when_idle` closes windows, and the following records would be late.
            Contract::Ordered | Contract::Unordered | Contract::Backfill => Faults {
                clock_jumps: !self.plan.closes_when_idle,
                ..Faults::all()
            },
            // Under at-least-once, a zombie instance is not fenced and could overwrite newer rows. Avoid zombies.
            Contract::NoLoss | Contract::Convergence => crashes(),
        }
    }

    pub(super) fn simulator(&self, draw: &mut SeedRng, origin: i64) -> Result<Simulator, String> {
        let plan = self.plan;
        let (instances, standbys) = pick(draw, &GROUPS);
        let protocol = pick(draw, &[GroupProtocol::Streams, GroupProtocol::Classic]);
        // With a warm start, faults must continue while the history loads and until the live topic is being read.
        let faults_end_ms = pick(draw, &[400, 800, 1_500]) * if plan.warm_start.is_some() { 8 } else { 1 };
        let (config, versions) = (
            in_group(self.config(APPLICATION, draw), protocol, standbys),
            self.versions(),
        );
        let config = |version: &Plan| match version.exact {
            // By default, an exact topology gets a classic group.
            Some(_) if self.seed.is_multiple_of(4) => config.clone(),
            Some(_) => config.clone().group_protocol(protocol),
            None => config.clone().processing_guarantee(guarantee(version.exactly_once)),
        };
        let topology = build::topology(&versions[0], origin)?;
        let mut simulator = match plan.earlier_nodes {
            Some(nodes) => Simulator::new(config(plan), build::earlier_topology(plan, nodes, origin)?)
                .deploy(millis(faults_end_ms / 4 + draw.next_below(faults_end_ms / 2)), topology),
            None => Simulator::new(config(&versions[0]), topology),
        }
        .vary_order_limits();
        let mut at_ms = 0;
        if let Some(change) = &plan.change {
            for (number, version) in versions.iter().enumerate().skip(1) {
                at_ms += draw.next_below(faults_end_ms - at_ms);
                simulator = change.deploy(simulator, at_ms, (&versions, number), config(version), origin)?;
            }
        }
        if let Some(count) = plan.grows_to {
            at_ms = 1 + draw.next_below(faults_end_ms);
            let config = in_group(self.config("grown", draw), protocol, standbys).move_state_from(APPLICATION);
            let topology = build::topology(&plan.with_partitions(count), origin)?;
            simulator = simulator.try_deploy(
                millis(at_ms),
                (config.processing_guarantee(guarantee(plan.exactly_once)), topology),
                false,
            );
            simulator = (plan.sources()).fold(simulator, |simulator, n| {
                simulator.after_growing(source_topic(n), count)
            });
        }
        let mut simulator = simulator
            .instances(instances)
            .standbys(standbys)
            .faults(self.faults())
            .lasting(millis(faults_end_ms));
        if draw.next_below(3) == 0 {
            // If each record is slow, a task may commit between any two steps. After a crash it resumes from there.
            simulator = simulator
                .record_cost(millis(pick(draw, &[10, 30, 60])))
                .faults(crashes());
        }
        let simulator = with_topics(simulator, plan, &versions, origin);
        if plan.sorting.is_some() {
            let simulator = sorted::deploy(simulator, plan, config(plan), origin)?;
            return Ok(sorted::feed(simulator, plan, self.arrival, origin));
        }
        Ok(self.feed(
            ingress::prepare(simulator, plan, origin),
            draw,
            origin,
            (at_ms, faults_end_ms),
        ))
    }

    /// Schedules the input records. `deployed_ms` is the time of the last deployment.
    fn feed(
        &self,
        mut simulator: Simulator,
        draw: &mut SeedRng,
        origin: i64,
        (deployed_ms, faults_end_ms): (u64, u64),
    ) -> Simulator {
        let plan = self.plan;
        let (input, slow_partition) = (model::stamped_input(plan), draw.next_below(3) as i32);
        for (number, (time, partition, record)) in input.iter().enumerate() {
            let live_ms = faults_end_ms * input.partition_point(|(other, ..)| other < time) as u64 / input.len() as u64;
            let written_ms = match self.arrival {
                Arrival::Backlog if plan.grows_to.is_some() && live_ms > deployed_ms => deployed_ms + 1,
                Arrival::Backlog => 0,
                Arrival::Live if plan.closes_when_idle => time.unsigned_abs(),
                Arrival::Live => live_ms,
            };
            // A deployment postpones the input. If a partition lagged as well, its delay would exceed `MAX_DELAY_MS`.
            let is_deployed = plan.change.is_some() || plan.grows_to.is_some();
            let is_slow = self.arrival == Arrival::Live && !is_deployed && *partition == slow_partition;
            let written = millis(written_ms + if is_slow { MAX_DELAY_MS.unsigned_abs() - 10 } else { 0 });
            let written = match &plan.warm_start {
                Some(_) if plan.closes_when_idle => Duration::ZERO,
                Some(start) => start
                    .written_ms((*time, record), draw, faults_end_ms)
                    .map_or(written, millis),
                None => written,
            };
            let node = &plan.nodes[record.source];
            if matches!(node.op, Op::Source { .. }) {
                simulator = ingress::feed(simulator, plan, (number, record), (origin, written));
                continue;
            }
            if plan.exact.is_some() {
                simulator = producers::feed(simulator, plan, record, (origin, written));
                continue;
            }
            let value = node.algebra.row(record.key, record.value);
            let record_at = [(record.key, value, origin + record.time)];
            simulator = simulator
                .timed_records(
                    &source_topic(record.source),
                    I64Serde,
                    OptionSerde::new(I64Serde),
                    record_at,
                )
                .written_at(written);
        }
        simulator
    }
}

/// Creates the input and output topics of all `versions` of a plan, and fills its global tables.
pub(super) fn with_topics(mut simulator: Simulator, plan: &Plan, versions: &[Plan], origin: i64) -> Simulator {
    let outputs = versions.iter().map(|version| version.with_branch().outputs());
    for (_, topic, _) in outputs.max_by_key(Vec::len).unwrap_or_default() {
        simulator = simulator.topic(topic, plan.output_partitions);
    }
    if versions[0].counter.is_some() {
        simulator = simulator.topic(discard::COUNTS, 1);
    }
    for source in plan.sources() {
        simulator = simulator.topic(source_topic(source), plan.partitions_of(source));
        if plan.has_snapshot(source) {
            simulator = simulator.compacted(source_topic(source));
        }
        if let Some(topic) = plan.audit_topic(source) {
            simulator = simulator.topic(topic, 1);
        }
    }
    producers::fill_global_tables(simulator, plan, origin)
}

fn crashes() -> Faults {
    Faults {
        kills: true,
        power_cuts: true,
        erased_disks: true,
        restarts: true,
        moves: true,
        disk_errors: true,
        ..Faults::none()
    }
}
