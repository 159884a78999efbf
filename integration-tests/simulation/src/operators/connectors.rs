//! Tests source and sink connectors on simulated external systems. The simulator compares each system with its topic.

use std::collections::BTreeMap;

use millstream::{prelude::*, testing::Faults};

use super::{Case, INPUT, OUTPUT, START_MS, Setup, Suite, asynchronous, compare_results, requests, rolling, timers};

pub(super) const SUITE: Suite = Suite {
    name: "connectors",
    case,
    mutants: &[
        "AcknowledgedBeforeCommit",
        "InheritedIdsExpire",
        "SinkOffsetBeforeWrite",
        "SourceNotFenced",
        "SourceTimeIgnored",
    ],
};

const MESSAGES: i64 = 60;

/// Chooses a case. One in five comes from another suite, and must give the same results when it runs with connectors.
fn case(setup: &mut Setup) -> Result<Case, String> {
    match setup.next_below(5) {
        0 => {}
        1 => return windows(setup),
        _ => return copy(setup),
    }
    let others = [asynchronous::SUITE, timers::SUITE, rolling::SUITE, requests::SUITE];
    let Case { simulator, check, .. } = (setup.pick(&others.map(|suite| suite.case)))(setup)?;
    Ok(Case::new(simulator.through_adapters(&[OUTPUT], true), check))
}

fn copy(setup: &mut Setup) -> Result<Case, String> {
    let builder = StreamsBuilder::like_kafka_streams();
    let input = builder.stream::<i64, i64>(INPUT);
    match setup.next_below(4) {
        0 => input.select_key(|_, n| n % 5).repartition().to(OUTPUT),
        _ => input.to(OUTPUT),
    };
    let messages = (0..MESSAGES).map(|n| (n % 7, n, START_MS + n));
    let simulator = setup
        .simulator(&builder)?
        .timed_records(INPUT, I64Serde, I64Serde, messages);
    let exactly_once = setup.exactly_once;
    Ok(Case::new(simulator.through_adapters(&[OUTPUT], false), move |run| {
        let output = run
            .read(OUTPUT, I64Serde, I64Serde)
            .map_err(|error| error.to_string())?;
        let mut found: Vec<i64> = output.into_iter().map(|(_, n)| n).collect();
        found.sort_unstable();
        found.dedup_by(|a, b| a == b && !exactly_once);
        compare_results(&found, &Vec::from_iter(0..MESSAGES))
    }))
}

/// Merges two live sources into short windows without a grace period. No outage or failover may make a record late.
fn windows(setup: &mut Setup) -> Result<Case, String> {
    const OTHER: &str = "other";
    let builder = StreamsBuilder::like_kafka_streams();
    let time = EventTime::ordered().max_delay(millis(100));
    builder.event_time(setup.pick(&[time, time.close_when_idle(millis(200))]));
    let [first, second] = [INPUT, OTHER].map(|topic| builder.stream::<i64, i64>(topic));
    let all = first.merge(&second).group_by(|_, n| n % 2);
    let counts = all.windowed_by(TimeWindows::of(millis(200))).count().to_stream();
    let counts = counts.map(|window, count| (window.window.start + window.key, count.unwrap_or(0)));
    counts.to(OUTPUT);
    setup.exactly_once = true;
    // A source that has caught up relies on the wall clock, so the clock must not jump.
    let mut faults = Faults::all();
    faults.clock_jumps = false;
    let mut simulator = setup.simulator(&builder)?.topic(OTHER, setup.partitions).faults(faults);
    for topic in [INPUT, OTHER] {
        simulator = simulator.records(topic, I64Serde, I64Serde, (0..MESSAGES).map(|n| (n % 7, n)));
    }
    Ok(Case::new(simulator.through_adapters(&[OUTPUT], true), |run| {
        let output = run
            .read(OUTPUT, I64Serde, I64Serde)
            .map_err(|error| error.to_string())?;
        let counted: i64 = BTreeMap::from_iter(output).values().sum();
        compare_results(&[counted], &[2 * MESSAGES])
    }))
}
