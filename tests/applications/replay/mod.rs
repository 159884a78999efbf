//! Tests `Replay`, which runs a topology over finite input without a broker. Here the input and output are in memory.
//! A replay cuts its input into batches, called *rounds*, and processes one round after the other.

mod cycles;
mod errors;
mod foreign_keys;
mod operators;
mod order;

use millstream::{
    prelude::*,
    replay::{Input, MemoryInput, MemoryOutput, Replay, Report},
};

/// A key, a value and a timestamp.
type Triple = (i64, i64, i64);

fn ordered(define: impl FnOnce(&StreamsBuilder)) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    define(&builder);
    builder.build().unwrap()
}

fn input(rows: &[Triple]) -> impl Input<Key = i64, Value = i64> {
    MemoryInput::new(Vec::from(rows))
}

/// Returns the rows of the topic `out`.
fn run(replay: Replay) -> (Vec<Triple>, Report) {
    let output = MemoryOutput::<i64, i64>::new();
    let report = replay.output("out", output.clone()).run().unwrap();
    let rows = output.take().into_iter();
    let rows = rows.map(|row| (row.key.unwrap(), row.value.unwrap_or(-1), row.timestamp));
    (rows.collect(), report)
}

/// Replays with different thread counts and round sizes, asserts equal results, and returns the rows of
/// `out`.
fn results(topology: &Topology, inputs: &[(&str, &[Triple])]) -> Vec<Triple> {
    let [first, second, third] = [(1, 8192), (3, 1), (2, 3)].map(|(threads, rows)| {
        let replay = Replay::new(topology).partitions(3).threads(threads).round_rows(rows);
        let replay = replay.state_in_memory(true).allow_async_calls().always_evict(rows == 3);
        run(inputs
            .iter()
            .fold(replay, |replay, (topic, rows)| replay.input(topic, input(rows))))
        .0
    });
    assert_eq!(first, second);
    assert_eq!(first, third);
    first
}
