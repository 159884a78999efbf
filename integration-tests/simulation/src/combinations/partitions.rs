//! Compares an exact topology on the test driver with the same on 1, 3 and 8 partitions. No model takes part.
//!
//! The input is sorted and has no equal timestamps. With one partition, everything that `docs/exact.md` defines must be
//! equal. With more, `exact/ties.rs` exempts what that page allows to depend on the partition count.

use millstream::testing::{Faults, Run};

use super::super::scenarios::{SeedRng, pick};
use super::case::{Adjust, Arrival, Case, PAST_ORIGIN_MS as ORIGIN};
use super::compare::{difference, found, sequences};
use super::exact::{Exact, edit_until_accepted};
use super::model::Results;
use super::plan::{Defined, Plan};
use super::{draw, driver, effects};

/// Returns an exact plan with correct producers. The model only limits its size, and avoids an empty output.
pub(super) fn plan(draw: &mut SeedRng) -> (Plan, Results) {
    loop {
        let mut plan = draw::exact_plan(draw).0.with_partitions(1);
        plan.exact = Some(Exact::without_model());
        plan.make_timestamps_increase();
        if let Some(results) = draw::results(&plan).filter(|results| !results.output.is_empty()) {
            return (plan, results);
        }
    }
}

/// Returns a copy of an accepted plan in which only what is independent of the partition count is defined.
fn without_ties(plan: &Plan) -> Result<Plan, String> {
    let mut plan = plan.clone();
    plan.exact.get_or_insert_default().exempts_ties = true;
    edit_until_accepted(&mut plan).map(|_| plan)
}

/// Says how much of a plan's output is compared with several partitions.
pub(super) fn exemption(plan: &Plan) -> Option<String> {
    let exempted = without_ties(plan).ok()?;
    let compared = match exempted.output_node() == plan.output_node() {
        true if exempted.outputs() == plan.outputs() => "nothing is exempt",
        true => "some order or side topic is exempt",
        false => "an earlier operator is compared",
    };
    Some(format!("several partitions: {compared}"))
}

/// Returns the runs with 1 and 8 partitions. The results that were compared with 3 partitions count for the second.
pub(super) fn run(seed: u64, plan: &Plan, adjust: Adjust<'_>, keeps_trace: bool) -> Result<[(Run, u64); 2], String> {
    let (mut draw, exempted) = (SeedRng::new(seed.rotate_left(17)), without_ties(plan)?);
    let mut run = |plan: &Plan, count| {
        let case = Case {
            seed,
            plan: &plan.with_partitions(count),
            results: &Results::default(),
            arrival: pick(&mut draw, &[Arrival::Live, Arrival::Backlog]),
        };
        compare_with_driver(&case, &mut draw, adjust, keeps_trace)
            .map_err(|error| format!("{error} ({:?}, partitions: {count})", case.arrival))
    };
    let (one, three, eight) = (run(plan, 1)?, run(&exempted, 3)?, run(&exempted, 8)?);
    Ok([one, (eight.0, three.1 + eight.1)])
}

fn compare_with_driver(
    case: &Case<'_>,
    draw: &mut SeedRng,
    adjust: Adjust<'_>,
    keeps_trace: bool,
) -> Result<(Run, u64), String> {
    let plan = case.plan;
    plan.effects.take();
    let driven = driver::run(plan, ORIGIN).map_err(|error| format!("the test driver failed: {error}"))?;
    let driven_calls = plan.effects.take();
    // The mode `exact` has the faults. Without them, a side effect has no excuse to differ.
    let simulator = adjust(case.simulator(draw, ORIGIN)?).faults(Faults::none());
    let run = match keeps_trace {
        true => simulator.trace(case.seed),
        false => simulator.run(case.seed),
    };
    let run = run.map_err(|failure| format!("{}{}", failure.trace().unwrap_or_default(), failure.violation()))?;
    let calls = plan.effects.take();
    effects::includes(plan, &driven_calls, &calls)?;
    let mut compared = effects::includes(plan, &calls, &driven_calls)?;
    let outputs = plan.outputs().into_iter().zip(driven);
    for ((_, topic, defined), driven) in outputs.filter(|((.., defined), _)| *defined != Defined::Nothing) {
        let [found, driven] = [found(&run, &topic, ORIGIN), driven].map(|all| sequences(all, defined, i64::MAX));
        if let Some(difference) = difference(&found, &driven) {
            let trace = run.trace().unwrap_or_default();
            return Err(format!(
                "{trace}{topic} differs from the test driver ({defined:?}): {difference}"
            ));
        }
        compared += driven.values().map(|sequence| sequence.len() as u64).sum::<u64>();
    }
    Ok((run, compared))
}
