//! Runs two plans as versions of one service. The model runs each over all input, and takes only the cuts from the promotions.
mod service;

use std::collections::BTreeSet;

use millstream::prelude::*;
use millstream::testing::{Run, Simulator};
use millstream::versions::InDoubt;

use super::super::scenarios::{SeedRng, commits_when_idle, pick};
use super::super::versions::{FOLLOWER, INPUT_MS, ORIGIN, called, simulator};
use super::case::{Adjust, Arrival, with_topics};
use super::compare::{difference, expected, found, sequences};
use super::exact::{edit_until_accepted, producers};
use super::model::{self, Results};
use super::plan::{Defined, OUTPUT, Op, Plan};
use super::{build, draw, sorted};

type Both<'a> = [(&'a Plan, &'a Results); 2];

/// Returns two accepted plans that read the same topics. `draw_first` draws a candidate for the first.
pub(super) fn plans(draw: &mut SeedRng, draw_first: impl Fn(&mut SeedRng) -> Plan) -> [(Plan, Results); 2] {
    // The mode `exact` reports a plan that no edit can help.
    let accepted = |mut plan: Plan| {
        plan.has_journal = true;
        edit_until_accepted(&mut plan).ok().map(|results| (plan, results))
    };
    let globals = |plan: &Plan| {
        BTreeSet::from_iter((0..plan.nodes.len()).filter(|n| matches!(plan.nodes[*n].op, Op::GlobalJoin { .. })))
    };
    loop {
        let Some(first) = accepted(draw_first(draw)) else {
            continue;
        };
        let mut siblings = (0..10).filter_map(|_| accepted(draw::sibling(draw, &first.0)?));
        let second = siblings.find(|(plan, results)| {
            plan.sources().eq(first.0.sources())
                && globals(plan).is_subset(&globals(&first.0))
                && !results.output.is_empty()
        });
        if let Some(second) = second {
            return [first, second];
        }
    }
}

/// Runs the two plans, and then a service.
pub(super) fn run(seed: u64, both: Both<'_>, adjust: Adjust<'_>, keeps_trace: bool) -> Result<[(Run, u64); 2], String> {
    let (topologies, mut draw) = run_topologies(seed, both, adjust, keeps_trace)?;
    let service = service::Service::draw(&mut draw);
    let simulator = adjust(service.simulator(seed, &mut draw)?);
    let check = |run: &Run| service.check(run);
    let second = run_checked(&format!("{service:?}"), &simulator, (seed, keeps_trace), &check)?;
    Ok([topologies, second])
}

fn run_checked(
    name: &str,
    simulator: &Simulator,
    (seed, keeps_trace): (u64, bool),
    check: &dyn Fn(&Run) -> Result<u64, String>,
) -> Result<(Run, u64), String> {
    let run = if keeps_trace {
        simulator.trace(seed)
    } else {
        simulator.run(seed)
    };
    let run =
        run.map_err(|failure| format!("{}{name}: {}", failure.trace().unwrap_or_default(), failure.violation()))?;
    let switches = Vec::from_iter(run.switches().iter().map(|s| (s.clock, s.force, s.in_doubt_from)));
    let compared =
        check(&run).map_err(|text| format!("{}{name}: {text}, after {switches:?}", run.trace().unwrap_or_default()))?;
    Ok((run, compared))
}

/// Runs the two plans. Also returns the generator, from which the seed's next run draws.
pub(super) fn run_topologies(
    seed: u64,
    both: Both<'_>,
    adjust: Adjust<'_>,
    keeps_trace: bool,
) -> Result<((Run, u64), SeedRng), String> {
    let (mut draw, [(first, _), (second, _)]) = (
        SeedRng::new(seed.wrapping_mul(0xd6e8_feb8_6659_fd93).rotate_left(31)),
        both,
    );
    let mut simulator = with_topics(
        simulator(commits_when_idle(seed), &mut draw, build::topology(first, ORIGIN)?),
        first,
        std::slice::from_ref(first),
        ORIGIN,
    );
    for topic in topics(second).difference(&topics(first)) {
        simulator = simulator.topic(topic, 1);
    }
    // Some of the input is a backlog.
    let (input, backlog_ms) = (model::stamped_input(first), pick(&mut draw, &[0, 0, 0, INPUT_MS / 2]));
    if first.sorting.is_some() {
        // A pause in the input would make its partitions idle.
        simulator = sorted::feed(simulator, first, Arrival::Live, ORIGIN).with_steady_input();
    }
    for (time, _, record) in input.iter().filter(|_| first.sorting.is_none()) {
        let written_ms = INPUT_MS * input.partition_point(|(other, ..)| other < time) as u64 / input.len() as u64;
        simulator = producers::feed(
            simulator,
            first,
            record,
            (ORIGIN, millis(if written_ms < backlog_ms { 0 } else { written_ms })),
        );
    }
    let is_table = defined(both, OUTPUT) == Defined::LastValues || draw.next_below(8) == 0;
    let force = pick(
        &mut draw,
        &[None, None, None, None, Some(InDoubt::Repeat), Some(InDoubt::Omit)],
    );
    let tables = Vec::from_iter(is_table.then(|| OUTPUT.to_owned()));
    let simulator = simulator.with_follower((FOLLOWER, build::topology(second, ORIGIN)?), force, tables);
    let compare = |run: &Run| {
        let all = &topics(first) | &topics(second);
        all.iter()
            .map(|topic| compare(both, run, topic, is_table && topic == OUTPUT))
            .sum::<Result<u64, String>>()
    };
    let check = |run: &Run| sorted::check(first, (run, ORIGIN), || compare(run));
    Ok((
        run_checked("topologies", &adjust(simulator), (seed, keeps_trace), &check)?,
        draw,
    ))
}

fn topics(plan: &Plan) -> BTreeSet<String> {
    plan.outputs().into_iter().map(|(_, topic, _)| topic).collect()
}

/// Returns what both plans define about a topic.
fn defined(both: Both<'_>, topic: &str) -> Defined {
    let outputs = both.iter().flat_map(|(plan, _)| plan.outputs());
    outputs
        .filter(|output| output.1 == topic)
        .map(|output| output.2)
        .max()
        .unwrap_or(Defined::Nothing)
}

/// Where the results of a version begin.
#[derive(Clone, Copy)]
struct Start {
    clock: i64,
    /// Earlier results count too if they are after this timestamp, and the version has withheld them.
    timestamp: i64,
    withheld_after: i64,
}

impl Start {
    fn at(clock: i64) -> Self {
        Self {
            clock,
            timestamp: i64::MAX,
            withheld_after: i64::MIN,
        }
    }
}

/// Returns the model's records of a topic from `start` up to the clock `until`.
fn between((plan, results): (&Plan, &Results), topic: &str, (start, until): (Start, i64)) -> Vec<(i64, i64, i64)> {
    let is_within = |clock: &i64, time: i64| {
        let (clock, time) = (ORIGIN + clock, ORIGIN + time);
        (clock > start.clock || time > start.timestamp) && clock > start.withheld_after && clock <= until
    };
    let (mut part, [mut output, mut side]) = (results.clone(), results.clocks.each_ref().map(|clocks| clocks.iter()));
    (part.output).retain(|record| output.next().is_some_and(|clock| is_within(clock, record.time)));
    (part.side).retain(|(_, record)| side.next().is_some_and(|clock| is_within(clock, record.time)));
    let writers = plan.outputs().into_iter().filter(|output| output.1 == topic);
    writers
        .flat_map(|(node, ..)| expected(plan, &part, node, topic))
        .collect()
}

/// The model does not say which results of a join or a TTL are delayed. Those that both plans have must be there anyway, and
/// none more often than in either.
fn compare_without_cut(both: Both<'_>, run: &Run, topic: &str) -> Result<u64, String> {
    if defined(both, topic) > Defined::Records {
        return Ok(0);
    }
    let doubt = (run.switches().iter()).find_map(|switch| switch.in_doubt_from.and(switch.force));
    let [first, second] = both.map(|version| between(version, topic, (Start::at(i64::MIN), i64::MAX)));
    let found = found(run, topic, ORIGIN);
    for record in found.iter().chain(&first) {
        let [count, a, b] = [&found, &first, &second].map(|all| all.iter().filter(|other| *other == record).count());
        let is_repeated = count > a.max(b) && (doubt != Some(InDoubt::Repeat) || a + b == 0);
        if is_repeated || (count < a.min(b) && doubt != Some(InDoubt::Omit)) {
            return Err(format!(
                "{topic} has {record:?} {count} times, and the models {a} and {b} times"
            ));
        }
    }
    Ok(found.len() as u64)
}

fn compare(both: Both<'_>, run: &Run, topic: &str, is_table: bool) -> Result<u64, String> {
    let (found, last) = (found(run, topic, ORIGIN), both[run.switches().len() % 2]);
    let mut cuts = run
        .switches()
        .iter()
        .filter_map(|switch| switch.plan.as_ref()?.cuts.get(topic));
    if cuts.any(|cut| cut.delayed.is_some()) {
        return compare_without_cut(both, run, topic);
    }
    let (mut before, mut in_doubt, mut from) = (Vec::new(), Vec::new(), Start::at(i64::MIN));
    let mut previous = i64::MIN;
    for (n, switch) in run.switches().iter().enumerate().filter(|_| !is_table) {
        let certain = (switch.in_doubt_from).map_or(switch.clock, |first| from.clock.max(first - 1));
        before.extend(between(both[n % 2], topic, (from, certain.min(switch.clock))));
        in_doubt = between(both[n % 2], topic, (Start::at(certain), switch.clock));
        from = match switch.plan.as_ref().and_then(|plan| plan.cuts.get(topic)) {
            Some(cut) => Start {
                clock: cut.clock,
                timestamp: cut.timestamp,
                withheld_after: previous,
            },
            None if switch.force == Some(InDoubt::Repeat) => Start::at(certain.min(switch.clock)),
            None => Start::at(switch.clock),
        };
        previous = switch.clock;
    }
    let defined = match (is_table, defined(if is_table { [last; 2] } else { both }, topic)) {
        (true, Defined::Sequence | Defined::LastValues) => Defined::LastValues,
        (false, defined @ (Defined::Sequence | Defined::Records)) => defined,
        _ => return Ok(0),
    };
    // The dead version has written those results in doubt that the topic has beyond the certain ones.
    let (after, mut surplus) = (between(last, topic, (from, i64::MAX)), found.clone());
    let mut take = |record: &(i64, i64, i64)| {
        surplus
            .iter()
            .position(|other| other == record)
            .map(|n| surplus.remove(n))
            .is_some()
    };
    before.iter().chain(&after).for_each(|record| _ = take(record));
    in_doubt.retain(take);
    let [found, expected] =
        [found, [before, in_doubt, after].concat()].map(|records| sequences(records, defined, i64::MAX));
    match difference(&found, &expected) {
        Some(difference) => Err(format!("{topic} differs from the model ({defined:?}): {difference}")),
        None => Ok(expected.values().map(|sequence| sequence.len() as u64).sum()),
    }
}
