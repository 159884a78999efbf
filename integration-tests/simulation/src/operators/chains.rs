//! Runs three applications, each of which reads the output of the one before it with `Consumed::written_by`.
//!
//! The model applies their operators to the input in time order. Each value has its time in its upper digits, and a digest of
//! the values from which it derives in the lower three, so any other order changes it.

use std::collections::BTreeMap;

use millstream::{internal::Stage, prelude::*, testing::Simulator};

use super::{Case, START_MS, Setup, Suite, compare_results};
use crate::scenarios::{REBALANCE_TIMEOUT, in_group};

pub(super) const SUITE: Suite = Suite {
    name: "chains",
    case,
    mutants: &["OutputHoldIgnored", "OutputTimeBeforeCommit"],
};

/// The input of each application, and the output of the last.
const TOPICS: [&str; 4] = ["in", "first.out", "second.out", "out"];
const APPLICATIONS: [&str; 3] = ["first", "second", "third"];
/// A further input of the last application.
const EXTRA: &str = "extra";
const WINDOW_MS: i64 = 200;
/// Records from this time on only close windows.
const END_MS: i64 = 10_000;

/// A key and a value.
type Row = (i64, i64);

#[derive(Clone, Copy, Debug)]
enum Step {
    /// These two need no lane in the first application.
    Copy,
    Fold,
    Regroup,
    FinalWindows,
}

fn time(value: i64) -> i64 {
    value / 1_000
}

fn fold(digest: i64, value: i64) -> i64 {
    time(value) * 1_000 + (digest % 1_000 * 31 + value % 1_000) % 997
}

fn group(value: i64) -> i64 {
    value % 1_000 % 3
}

impl Step {
    fn apply(self, input: &KStream<i64, i64>) -> KStream<i64, i64> {
        let regrouped = || input.group_by(|_, value| group(*value));
        let add = |_: &i64, value: &i64, digest: i64| fold(digest, *value);
        let updates = match self {
            Self::Copy => return input.map_values(|value| fold(1, *value)),
            Self::Fold => input.group_by_key().aggregate(|| 0, add).to_stream(),
            Self::Regroup => regrouped().aggregate(|| 0, add).to_stream(),
            Self::FinalWindows => {
                let windows =
                    regrouped().windowed_by(TimeWindows::of(millis(WINDOW_MS.unsigned_abs())).grace(millis(0)));
                let results = windows.emit(EmitStrategy::OnWindowClose).aggregate(|| 0, add);
                results.to_stream().select_key(|window, _| window.key)
            }
        };
        updates.flat_map_values(|value| *value)
    }

    fn model(self, mut rows: Vec<Row>) -> Vec<Row> {
        rows.sort_by_key(|(_, value)| *value);
        let mut state = BTreeMap::new();
        let update = |(key, value): Row| {
            let (key, window) = match self {
                Self::Copy => return (key, fold(1, value)),
                Self::Fold => (key, 0),
                Self::Regroup => (group(value), 0),
                Self::FinalWindows => (group(value), time(value) / WINDOW_MS),
            };
            let digest = state.entry((key, window)).or_insert(0);
            *digest = fold(*digest, value);
            (key, *digest)
        };
        let updates = rows.into_iter().map(update).collect();
        match self {
            Self::FinalWindows => state.into_iter().map(|((key, _), digest)| (key, digest)).collect(),
            _ => updates,
        }
    }
}

fn application(
    setup: &mut Setup,
    number: usize,
    (step, merges): (Step, bool),
    standbys: usize,
) -> Result<(StreamsConfig, Topology), String> {
    let builder = StreamsBuilder::exact();
    builder.event_time(EventTime::default().max_delay(millis(setup.pick(&[100, 1_000]))));
    let source = Consumed::<i64, i64>::from(TOPICS[number]);
    let mut input = builder.stream(match number.checked_sub(1) {
        Some(before) => source.written_by(APPLICATIONS[before]),
        None => source,
    });
    if merges {
        input = input.merge(&builder.stream::<i64, i64>(EXTRA));
    }
    step.apply(&input).to(TOPICS[number + 1]);
    let config = StreamsConfig::new(APPLICATIONS[number])
        .commit_interval(millis(setup.pick(&[50, 100, 500])))
        .commit_when_idle(setup.commits_when_idle)
        .rebalance_timeout(REBALANCE_TIMEOUT)
        .stream_threads(setup.pick(&[1, 1, 2]));
    let protocol = setup.pick(&[GroupProtocol::Streams, GroupProtocol::Classic]);
    Ok((
        in_group(config, protocol, standbys),
        builder.build().map_err(|error| error.to_string())?,
    ))
}

fn case(setup: &mut Setup) -> Result<Case, String> {
    let steps = [(); 3].map(|()| setup.pick(&[Step::Copy, Step::Fold, Step::Regroup, Step::FinalWindows]));
    let merges = setup.next_below(2) == 0;
    let (instances, standbys) = setup.pick(&[(3, 0), (4, 0), (6, 0), (6, 1)]);
    let applications = (0..3).map(|n| application(setup, n, (steps[n], merges && n == 2), standbys));
    let applications = applications.collect::<Result<Vec<_>, _>>()?;
    let lasting = seconds(setup.pick(&[3, 8, 15]));
    let (config, topology) = applications[0].clone();
    let mut simulator = Simulator::new(config, topology)
        .instances(instances)
        .standbys(standbys)
        .lasting(lasting);
    for topic in TOPICS.into_iter().chain([EXTRA]) {
        let is_merged = merges && [TOPICS[2], EXTRA].contains(&topic);
        let partitions = if is_merged {
            setup.partitions
        } else {
            setup.pick(&[1, 2, 5])
        };
        simulator = simulator.topic(topic, partitions);
    }
    let (mut expected, mut extra, mut time_ms) = (Vec::new(), Vec::new(), 0);
    for n in 0..65 {
        time_ms = if n < 60 {
            time_ms + setup.pick(&[1, 7, 40, 150])
        } else {
            END_MS * (n - 59)
        };
        let (key, value) = (setup.pick(&[0, 0, 1, 2, 3, 4]), time_ms * 1_000 + n * 13 % 997);
        let is_extra = merges && time_ms < END_MS && setup.next_below(4) == 0;
        let (topic, rows) = if is_extra {
            (EXTRA, &mut extra)
        } else {
            (TOPICS[0], &mut expected)
        };
        rows.push((key, value));
        simulator = simulator.timed_records(topic, I64Serde, I64Serde, [(key, value, START_MS + time_ms)]);
    }
    expected = steps[1].model(steps[0].model(expected));
    let expected = before_end(steps[2].model([expected, extra].concat()));
    let compared = expected.len() as u64;
    let script = move |stage: &mut Stage<'_>| {
        stage.record("chain of applications", || format!("{steps:?}, merges: {merges}"));
        for (instance, (config, topology)) in (0..instances).zip(applications.iter().cycle()) {
            stage.start_application(instance, config.clone(), topology);
        }
        advance(stage, lasting)?;
        stage.end_faults();
        let read = |stage: &Stage<'_>| {
            stage
                .cluster()
                .read(TOPICS[3], I64Serde, I64Serde)
                .map_err(|e| e.to_string())
        };
        // The first result from the end shows that the chain has drained, apart from the other tasks of its last stage.
        for _ in 0..120 {
            let found: Vec<Row> = read(stage)?;
            if found.iter().any(|(_, value)| time(*value) >= END_MS) && before_end(found).len() >= expected.len() {
                break;
            }
            advance(stage, seconds(1))?;
        }
        let outcome = compare_results(&before_end(read(stage)?), &expected);
        outcome
            .map(drop)
            .map_err(|difference| format!("{steps:?}: {difference}"))
    };
    Ok(Case {
        script: Some(Box::new(script)),
        ..Case::new(simulator, move |_| Ok(compared))
    })
}

fn advance(stage: &mut Stage<'_>, by: std::time::Duration) -> Result<(), String> {
    match stage.advance(by)?.first() {
        Some((instance, error)) => Err(format!("instance {instance} stopped because of an error: {error}")),
        None => Ok(()),
    }
}

fn before_end(mut rows: Vec<Row>) -> Vec<Row> {
    rows.retain(|(_, value)| time(*value) < END_MS);
    rows.sort_by_key(|(_, value)| *value);
    rows
}
