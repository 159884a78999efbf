//! Runs a plan on the test driver, and compares that with a replay that has one partition.

use std::ops::Range;

use millstream::prelude::*;

use super::super::scenarios::SeedRng;
use super::case::BACKLOG_ORIGIN_MS as ORIGIN;
use super::compare::{Written, decode_number};
use super::plan::{GLOBAL_LEAD_MS, GLOBAL_VERSIONS, Input, Op, Plan, source_topic};
use super::replay::{Rows, replay, same_rows};
use super::{build, draw, model};

/// Compares the output of a random ordered topology for each seed. Returns the number of rows, and the number of
/// topologies in which an input meets records that derive from itself.
///
/// # Errors
/// Returns the number of seeds that differ, and describes the one with the fewest operators.
pub fn compare_driver_with_replay(seeds: Range<u64>) -> Result<(u64, u64), String> {
    let (mut rows, mut cycles, mut failures) = (0, 0, Vec::new());
    for seed in seeds {
        let plan = draw::sequential_plan(&mut SeedRng::new(
            seed.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29),
        ));
        cycles += u64::from(draw::has_cycle(&plan));
        match compare(&plan) {
            Ok(count) => rows += count,
            Err(error) => failures.push((plan.nodes.len(), format!("seed {seed}: {error}\n{plan}"))),
        }
    }
    match failures.iter().min() {
        Some((_, smallest)) => Err(format!("{} seeds differ, such as {smallest}", failures.len())),
        None => Ok((rows, cycles)),
    }
}

fn compare(plan: &Plan) -> Result<u64, BoxError> {
    let (mut compared, both) = (0, run(plan, ORIGIN)?.into_iter().zip(replay(plan, 1, 8192, false)?));
    for ((_, topic, _), (driven, replayed)) in plan.outputs().into_iter().zip(both) {
        let driven = Rows::from_iter(driven.into_iter().map(|record| (0, record)));
        compared += same_rows(&driven, &replayed).map_err(|row| format!("in {topic}, {row}"))?;
    }
    Ok(compared)
}

/// Returns the records of each of the plan's output topics.
pub(super) fn run(plan: &Plan, origin: i64) -> Result<Vec<Written>, BoxError> {
    let input = Vec::from_iter(model::stamped_input(plan).into_iter().map(|(.., record)| record));
    run_until(plan, &input, origin, |_| Ok::<_, BoxError>(()))
}

/// Like [`run`], but pipes `input` in its own order, and then calls `end`.
pub(super) fn run_until<E: Into<BoxError>>(
    plan: &Plan,
    input: &[Input],
    origin: i64,
    end: impl FnOnce(&TopologyTestDriver) -> Result<(), E>,
) -> Result<Vec<Written>, BoxError> {
    let driver = TopologyTestDriver::new(&build::topology(plan, origin)?)?;
    for n in (0..plan.nodes.len()).filter(|n| matches!(plan.nodes[*n].op, Op::GlobalJoin { .. })) {
        for (row, time) in (1_i64..).zip(GLOBAL_VERSIONS) {
            driver.pipe_at(&source_topic(n), 0_i64, Some(row), origin + time - GLOBAL_LEAD_MS)?;
        }
    }
    for record in input {
        let node = &plan.nodes[record.source];
        let value = match node.op {
            Op::SourceTable { .. } => node.algebra.row(record.key, record.value),
            _ => Some(record.value),
        };
        driver.pipe_at(
            &source_topic(record.source),
            record.key,
            value,
            origin + plan.kafka_time(record),
        )?;
    }
    end(&driver).map_err(Into::into)?;
    let written = |(_, topic, _): (_, String, _)| {
        Vec::from_iter(driver.produced_to(&topic).into_iter().map(|record| {
            let [key, value] = [record.key.as_deref(), record.value.as_deref()].map(decode_number);
            (key, value, record.timestamp.unwrap_or(0) - origin)
        }))
    };
    Ok(plan.outputs().into_iter().map(written).collect())
}
