//! Sources and sinks between simulated systems and the topics. The simulator compares each system with its topic.

use millstream::prelude::*;

use super::{Case, INPUT, OUTPUT, START_MS, Setup, Suite, asynchronous, requests, rolling, same, timers};

pub(super) const SUITE: Suite = Suite {
    name: "connectors",
    case,
    mutants: &[
        "AcknowledgedBeforeCommit",
        "InheritedIdsExpire",
        "SinkOffsetBeforeWrite",
    ],
};

const MESSAGES: i64 = 60;

/// One case in five is that of another suite, whose results must not change.
fn case(setup: &mut Setup) -> Result<Case, String> {
    if setup.below(5) > 0 {
        return copy(setup);
    }
    let others = [asynchronous::SUITE, timers::SUITE, rolling::SUITE, requests::SUITE];
    let Case { simulator, check } = (setup.pick(&others.map(|suite| suite.case)))(setup)?;
    Ok(Case::new(simulator.through_adapters(&[OUTPUT], true), check))
}

fn copy(setup: &mut Setup) -> Result<Case, String> {
    let builder = StreamsBuilder::new();
    let input = builder.stream::<i64, i64>(INPUT);
    match setup.below(4) {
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
        same(&found, &Vec::from_iter(0..MESSAGES))
    }))
}
