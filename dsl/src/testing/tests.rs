//! Tests of graphs that run with other options than the standalone ones.
use super::{GraphOptions, GraphPart, Runner};
use crate::prelude::*;

/// No commit can happen during a record, so what a record deletes by itself bounds the memory.
#[test]
fn a_record_leaves_most_of_a_large_expiry_to_the_time_hook() {
    let keys = 15_000_i64;
    let mut features = Rolling::named("card").grace(millis(0));
    let [spent] = features.sum("spent", [seconds(1)], |cents: &i64| *cents);
    let builder = StreamsBuilder::exact();
    let cards = builder.stream::<i64, i64>("in").group_by_key();
    cards.rolling(features, move |_, totals| totals[spent]).to("out");
    let options = GraphOptions {
        inline_rows: Some(4_096),
        ..GraphOptions::standalone(GraphPart::All)
    };
    let runner = Runner::with_options(&builder.build().unwrap(), Handlers::default(), 0, options).unwrap();
    let graph = runner.graph();
    (0..keys).for_each(|card| runner.pipe_at("in", card, 1_i64, 0).unwrap());
    runner.pipe_at("in", -1_i64, 1_i64, 50_000).unwrap();
    let mut left = 0;
    assert!(graph.is_emitting());
    let count = &mut || {
        left += 1;
        true
    };
    graph.clocks().advance_time(&[], 0, count).unwrap();
    assert!(!graph.is_emitting());
    assert!(left >= keys - 5_000, "{left} steps were left");
}
