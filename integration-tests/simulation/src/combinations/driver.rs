//! Compares the test driver with a replay that has one partition.

use std::ops::Range;

use millstream::prelude::*;

use super::super::scenarios::SeedRng;
use super::case::BACKLOG_ORIGIN_MS as ORIGIN;
use super::compare::decode_number;
use super::plan::{Op, Plan, source_topic};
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
    let driver = TopologyTestDriver::new(&build::topology(plan, ORIGIN)?)?;
    for (.., record) in model::stamped_input(plan) {
        let node = &plan.nodes[record.source];
        let value = match node.op {
            Op::SourceTable { .. } => node.algebra.row(record.key, record.value),
            _ => Some(record.value),
        };
        driver.pipe_at(&source_topic(record.source), record.key, value, ORIGIN + record.time)?;
    }
    let mut compared = 0;
    for ((_, topic, _), replayed) in plan.outputs().into_iter().zip(replay(plan, 1, 8192, false)?) {
        let driven = driver.produced_to(&topic).into_iter().map(|record| {
            let (key, value) = (
                decode_number(record.key.as_deref()),
                decode_number(record.value.as_deref()),
            );
            (0, (key, value, record.timestamp.unwrap_or(0) - ORIGIN))
        });
        compared += same_rows(&Rows::from_iter(driven), &replayed).map_err(|row| format!("in {topic}, {row}"))?;
    }
    Ok(compared)
}
