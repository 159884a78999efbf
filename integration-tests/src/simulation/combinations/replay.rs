//! Compares replays of a plan with its ordered run in the simulator, and with each other.

use millstream::replay::{MemoryInput, MemoryOutput, Replay, Row, RowOrder};
use millstream::testing::Run;

use super::super::scenarios::{Draw, pick};
use super::build;
use super::case::BACKLOG_ORIGIN_MS as ORIGIN;
use super::compare::{difference, number, sequences};
use super::functions::DELETED;
use super::plan::{Op, Plan, source_topic};

/// The key, the value and the time of each row of a topic.
type Rows = Vec<(i64, i64, i64)>;

/// Returns the number of rows that were compared. `run` has processed the input as a backlog.
pub(super) fn compare(plan: &Plan, run: &Run, seed: u64) -> Result<u64, String> {
    let mut draw = Draw::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let (threads, round_rows) = (pick(&mut draw, &[2, 3, 4]), pick(&mut draw, &[1, 2, 7, 30]));
    let (whole, divided) = (replay(plan, 1, 8192)?, replay(plan, threads, round_rows)?);
    let mut compared = 0;
    for (((_, topic, defined), whole), divided) in plan.outputs().into_iter().zip(whole).zip(divided) {
        if let Some(n) = (0..whole.len().max(divided.len())).find(|n| whole.get(*n) != divided.get(*n)) {
            let (found, expected) = (divided.get(n), whole.get(n));
            return Err(format!(
                "with {threads} threads and rounds of {round_rows} rows, row {n} of {topic} is {found:?} instead of {expected:?}"
            ));
        }
        let live = run.records(&topic).iter();
        let live = live.map(|r| {
            (
                number(r.key.as_deref()),
                number(r.value.as_deref()),
                r.timestamp - ORIGIN,
            )
        });
        // All tasks write to the one partition of the topic, so the live run defines the order only for each key.
        let [found, expected] = [whole, live.collect()].map(|rows| sequences(rows, defined, i64::MAX));
        if let Some(difference) = difference(&found, &expected) {
            return Err(format!(
                "the replay of {topic} differs from the live run ({defined:?}): {difference}"
            ));
        }
        compared += expected.values().map(|sequence| sequence.len() as u64).sum::<u64>();
    }
    Ok(compared)
}

/// Returns the rows of each output topic.
fn replay(plan: &Plan, threads: usize, round_rows: usize) -> Result<Vec<Rows>, String> {
    let replay = Replay::new(&build::topology(plan, ORIGIN)?)
        .threads(threads)
        .round_rows(round_rows);
    let mut replay = replay
        .state_in_memory(true)
        .close_windows(false)
        .allow_async_calls()
        .show_progress(false);
    for source in plan.sources() {
        let (node, topic) = (&plan.nodes[source], source_topic(source));
        let records = plan.input.iter().filter(|record| record.source == source);
        let records = records.map(|record| match node.op {
            Op::SourceTable { .. } => (record.key, node.algebra.row(record.key, record.value), record.time),
            _ => (record.key, Some(record.value), record.time),
        });
        let rows = Vec::from_iter(records).into_iter();
        let rows = rows.map(|(key, value, time)| Row::new(Some(key), value, ORIGIN + time));
        let input = MemoryInput::<_, i64, i64>::new(rows).row_order(RowOrder::Arrival);
        replay = replay
            .partitions_of(&topic, plan.partitions_of(source))
            .input(&topic, input);
    }
    let mut outputs = Vec::new();
    for (_, topic, _) in plan.outputs() {
        let output = MemoryOutput::<i64, i64>::new();
        replay = replay.output(&topic, output.clone());
        outputs.push(output);
    }
    replay.run().map_err(|error| format!("the replay failed: {error}"))?;
    let numbers = |row: Row<i64, i64>| {
        (
            row.key.unwrap_or(DELETED),
            row.value.unwrap_or(DELETED),
            row.timestamp - ORIGIN,
        )
    };
    Ok(outputs
        .iter()
        .map(|output| output.take().into_iter().map(numbers).collect())
        .collect())
}
