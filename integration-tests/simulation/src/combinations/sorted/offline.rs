//! Gives the input of a sorted plan to a replay and to the test driver, in the order of arrival.

use millstream::prelude::*;

use super::super::super::scenarios::pick;
use super::super::case::BACKLOG_ORIGIN_MS as ORIGIN;
use super::super::compare::{Written, difference, expected, sequences};
use super::super::model;
use super::super::plan::{Defined, Op, Plan, partition};
use super::super::{driver, replay};
use super::Scenario;
use super::arrival::in_arrival_order;

pub(super) fn has_driver(plan: &Plan) -> bool {
    plan.sorting.iter().any(|sorting| sorting.scenario == Scenario::Plain)
}

/// A replay of this generator has no global tables, and partitions by key.
pub(super) fn has_replay(plan: &Plan) -> bool {
    let mut input = plan.input.iter();
    has_driver(plan)
        && input.all(|record| plan.source_partition(record) == partition(record.key, plan.partitions))
        && !plan.nodes.iter().any(|node| matches!(node.op, Op::GlobalJoin { .. }))
}

/// Returns the number of compared results.
pub(super) fn compare(plan: &Plan) -> Result<u64, String> {
    let mut compared = 0;
    if let Some(sorting) = plan.sorting.as_ref().filter(|_| has_replay(plan)) {
        let (mut draw, input) = (sorting.random(&[5]), in_arrival_order(plan));
        let (threads, round_rows) = (pick(&mut draw, &[1, 1, 2, 3]), pick(&mut draw, &[1, 2, 7, 30, 8192]));
        let topics = replay::replay(
            &Plan { input, ..plan.clone() },
            threads,
            round_rows,
            draw.next_below(2) == 0,
        )?;
        let topics = topics
            .into_iter()
            .map(|rows| rows.into_iter().map(|(_, row)| row).collect());
        compared += same(plan, topics.collect(), of_model(plan)?)
            .map_err(|text| format!("a replay with {threads} threads and rounds of {round_rows} rows: {text}"))?;
    }
    if has_driver(plan) {
        compared += compare_driver(&plan.with_partitions(1)).map_err(|text| format!("the test driver: {text}"))?;
    }
    Ok(compared)
}

fn compare_driver(plan: &Plan) -> Result<u64, BoxError> {
    let input = in_arrival_order(plan);
    let last = ORIGIN + plan.input.last().map_or(0, |record| record.time);
    let advanced = driver::run_until(plan, &input, ORIGIN, |driver| driver.advance_stream_time(last))?;
    let compared = same(plan, advanced, of_model(plan)?)?;
    // The model has no `finish`, so the same topology without bounds takes its place.
    let unsorted = plan.without_bounds();
    let sorted_input = Vec::from_iter(model::stamped_input(plan).into_iter().map(|(.., record)| record));
    let finished = driver::run_until(plan, &input, ORIGIN, TopologyTestDriver::finish)?;
    let expected = driver::run_until(&unsorted, &sorted_input, ORIGIN, TopologyTestDriver::finish)?;
    Ok(compared + same(plan, finished, expected).map_err(|text| format!("after finish(), {text}"))?)
}

impl Plan {
    fn without_bounds(&self) -> Self {
        let mut plan = self.clone();
        if let Some(sorting) = &mut plan.sorting {
            sorting.bounds_ms.fill(0);
            // Only the option keeps a source in the clock that no sink has to wait for.
            sorting.keeps_option = self.accepts(Risk::OutputOrder);
        }
        plan
    }
}

/// A replay and `advance_stream_time` move the clock to the last record of any source, as if each were sorted.
fn of_model(plan: &Plan) -> Result<Vec<Written>, String> {
    let mut all_sorted = plan.clone();
    (all_sorted.sorting.iter_mut()).for_each(|sorting| sorting.other_bounds_ms.fill(1));
    let results = model::run_whole(&all_sorted).ok_or("the model has no results")?;
    let outputs = plan.outputs().into_iter();
    Ok(outputs
        .map(|(node, topic, _)| expected(plan, &results, node, &topic))
        .collect())
}

/// Compares what is defined about each output topic.
fn same(plan: &Plan, found: Vec<Written>, expected: Vec<Written>) -> Result<u64, String> {
    let (mut compared, topics) = (0, plan.outputs().into_iter().zip(found.into_iter().zip(expected)));
    for ((_, topic, defined), (found, expected)) in topics.filter(|((.., defined), _)| *defined != Defined::Nothing) {
        let [found, expected] = [found, expected].map(|records| sequences(records, defined, i64::MAX));
        if let Some(difference) = difference(&found, &expected) {
            return Err(format!("{topic} differs ({defined:?}): {difference}"));
        }
        compared += expected.values().map(|sequence| sequence.len() as u64).sum::<u64>();
    }
    Ok(compared)
}
