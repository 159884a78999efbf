//! Compares replays of a plan (a topology with its input) with its ordered run in the simulator, and with each other.
//!
//! A replay runs the topology over finite input without a broker, and processes the rows in batches called *rounds*.

use millstream::replay::{MemoryInput, MemoryOutput, Replay, Row, RowOrder};
use millstream::testing::Run;

use super::super::scenarios::{SeedRng, pick};
use super::build;
use super::case::{BACKLOG_ORIGIN_MS as ORIGIN, NOW_MS};
use super::compare::{decode_number, difference, sequences};
use super::functions::DELETED;
use super::plan::{Defined, Op, Plan, source_topic};

/// The rows of a topic, as `(partition, (key, value, time))`.
pub(super) type Rows = Vec<(i32, (i64, i64, i64))>;

/// Compares replays with two simulator runs: `runs[0]` had live input, and `runs[1]` a backlog. Returns the number of
/// rows that were compared with each run.
pub(super) fn compare(plan: &Plan, runs: [&Run; 2], seed: u64) -> Result<[u64; 2], String> {
    let mut draw = SeedRng::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let (threads, round_rows) = (pick(&mut draw, &[2, 3, 4]), pick(&mut draw, &[1, 2, 7, 30]));
    let evicts = pick(&mut draw, &[false, true]);
    let (whole, divided) = (
        replay(plan, 1, 8192, false)?,
        replay(plan, threads, round_rows, evicts)?,
    );
    let mut compared = [0; 2];
    for (((node, topic, _), mut whole), divided) in plan.outputs().into_iter().zip(whole).zip(divided) {
        same_rows(&divided, &whole)
            .map_err(|row| format!("with {threads} threads and rounds of {round_rows} rows, {topic} differs: {row}"))?;
        whole.sort_by_key(|(partition, _)| *partition);
        for ((run, origin), compared) in runs.into_iter().zip([NOW_MS, ORIGIN]).zip(&mut compared) {
            let live = run.records(&topic).iter().map(|r| {
                let (key, value) = (decode_number(r.key.as_deref()), decode_number(r.value.as_deref()));
                (r.partition, (key, value, r.timestamp - origin))
            });
            // In a live run, the intermediate results of a foreign-key join depend on how soon its responses return.
            let outcome = match plan.nodes[node].defined {
                Defined::Sequence => same_rows(&whole, &live.collect()),
                _ => same_table(&whole, &live.collect()),
            };
            *compared += outcome.map_err(|row| format!("the replay of {topic} differs from the live run: {row}"))?;
        }
    }
    Ok(compared)
}

pub(super) fn same_rows(found: &Rows, expected: &Rows) -> Result<u64, String> {
    match (0..found.len().max(expected.len())).find(|n| found.get(*n) != expected.get(*n)) {
        Some(n) => Err(format!(
            "row {n} is {:?} instead of {:?}",
            found.get(n),
            expected.get(n)
        )),
        None => Ok(expected.len() as u64),
    }
}

fn same_table(found: &Rows, expected: &Rows) -> Result<u64, String> {
    let table = |rows: &Rows| {
        sequences(
            rows.iter().map(|(_, row)| *row).collect(),
            Defined::LastValues,
            i64::MAX,
        )
    };
    let expected = table(expected);
    difference(&table(found), &expected).map_or(Ok(expected.len() as u64), Err)
}

/// Returns the rows of each output topic.
pub(super) fn replay(plan: &Plan, threads: usize, round_rows: usize, evicts: bool) -> Result<Vec<Rows>, String> {
    let replay = Replay::new(&build::topology(plan, ORIGIN)?)
        .partitions(plan.output_partitions)
        .threads(threads)
        .round_rows(round_rows)
        .always_evict(evicts);
    let mut replay = replay
        .state_in_memory(true)
        .close_windows(false)
        .allow_async_calls()
        .show_progress(false);
    for source in plan.sources() {
        let (node, topic) = (&plan.nodes[source], source_topic(source));
        let records = plan.input.iter().filter(|record| record.source == source);
        let records = records.map(|record| match node.op {
            Op::SourceTable { .. } => (
                record.key,
                node.algebra.row(record.key, record.value),
                plan.kafka_time(record),
            ),
            _ => (record.key, Some(record.value), plan.kafka_time(record)),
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
        let (key, value) = (row.key.unwrap_or(DELETED), row.value.unwrap_or(DELETED));
        (row.partition.unwrap_or(-1), (key, value, row.timestamp - ORIGIN))
    };
    Ok(outputs
        .iter()
        .map(|output| output.take().into_iter().map(numbers).collect())
        .collect())
}
