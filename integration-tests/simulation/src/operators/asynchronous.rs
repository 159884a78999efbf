//! Checks that async operators give the same results as a sequential loop over the input, although calls fail and hang.

use std::collections::{BTreeMap, BTreeSet};

use millstream::prelude::*;
use millstream::testing::{Run, SeenRecord};

use super::{Case, INPUT, OUTPUT, START_MS, Setup, Suite, compare_results, decode_number};

pub(super) const SUITE: Suite = Suite {
    name: "async",
    case,
    mutants: &["HeldInputNotStored", "StaleResultTaken", "DeletionLoggedEarly"],
};

const FALLBACK: i64 = -1;
const WINDOW_MS: i64 = 1_000;

#[derive(Clone, Copy, PartialEq)]
enum TopologyKind {
    /// Two calls for each record. The results contain the call IDs.
    FanOut,
    /// A batched operator, then a plain one.
    Chained,
    Stateful,
    /// Windows without grace.
    Windowed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    key: i64,
    value: i64,
    timestamp: i64,
}

fn mix(a: i64, b: i64) -> i64 {
    (a * 31 + b + 1) % 1_000_003
}

/// Returns the service's result for a value, or `None` if every attempt fails.
fn score(value: i64) -> Option<i64> {
    (value % 17 != 3).then(|| mix(value, 7))
}

fn mix_with_call_id(value: i64, id: &str) -> i64 {
    id.bytes().map(i64::from).fold(value, mix)
}

async fn service(call: &Call<i64, i64>) -> Result<i64, BoxError> {
    match (call.value % 13, call.attempt) {
        (0, 1) => std::future::pending().await,
        (1, 1) => Err("unavailable".into()),
        _ => score(call.value).ok_or_else(|| "rejected".into()),
    }
}

async fn score_one(call: Call<i64, i64>) -> Result<i64, BoxError> {
    service(&call).await
}

/// Scores a batch. Some calls fail on their first attempt. They fail individually, so the other calls use no retry.
async fn score_batch(calls: Vec<Call<i64, i64>>) -> Result<Vec<Result<i64, BoxError>>, BoxError> {
    let result = |call: &Call<i64, i64>| score(call.value).filter(|_| call.attempt > 1 || call.value % 5 > 0);
    Ok(calls
        .iter()
        .map(|call| result(call).ok_or_else(|| "rejected".into()))
        .collect())
}

struct Fold;

#[async_trait]
impl AsyncProcessor<i64, i64> for Fold {
    type State = i64;
    type Out = i64;

    async fn process(&self, call: Call<i64, i64>, state: &mut Option<i64>) -> Result<Vec<i64>, BoxError> {
        // A failed attempt must not leave the state deleted.
        let before = state.take().unwrap_or(0);
        let after = mix(before, service(&call).await?);
        *state = (after % 7 > 0).then_some(after);
        Ok(vec![before, after])
    }
}

fn options<W>(setup: &mut Setup, name: &str, order: CallOrder, fallback: fn() -> W) -> Async<i64, i64, W>
where
    W: 'static,
{
    Async::named(name)
        .order(order)
        .concurrency(setup.pick(&[1, 4, 64]))
        .hold(setup.pick(&[1, 5, 1_000, 1_000]), setup.pick(&[40, 1 << 20, 1 << 20]))
        .timeout(millis(setup.pick(&[200, 1_000])))
        .retries(2)
        .backoff(millis(20))
        .or_else(move |_, _, _| fallback())
}

fn topology(setup: &mut Setup, kind: TopologyKind, order: CallOrder) -> StreamsBuilder {
    let builder = StreamsBuilder::like_kafka_streams();
    let (input, calls) = (
        builder.stream::<i64, i64>(INPUT),
        options(setup, "score", order, || FALLBACK),
    );
    let output = match kind {
        TopologyKind::FanOut => {
            let sign = |call: Call<i64, i64>| async move {
                service(&call)
                    .await
                    .map(|score| mix_with_call_id(score, &call.id.to_string()))
            };
            input
                .flat_map_values(|value| [*value, value + 1_000])
                .map_values_async(sign, calls)
        }
        TopologyKind::Chained => {
            let batches = options(setup, "batches", order, || FALLBACK).batch(4, millis(setup.pick(&[0, 200])));
            input
                .map_values_batched(score_batch, batches)
                .map_values_async(score_one, calls)
        }
        TopologyKind::Stateful => input.process_async(Fold, options(setup, "fold", order, || vec![FALLBACK])),
        TopologyKind::Windowed => {
            let windows = input
                .map_values_async(score_one, calls)
                .group_by_key()
                .windowed_by(TimeWindows::of(seconds(1)));
            windows
                .aggregate(|| 0, |_, value, all| mix(all, *value))
                .to_stream()
                .map(|window, all| (window.key, all.unwrap_or(0)))
        }
    };
    output.to(OUTPUT);
    builder
}

fn row(record: &SeenRecord) -> Row {
    Row {
        key: decode_number(record.key.as_deref()),
        value: decode_number(record.value.as_deref()),
        timestamp: record.timestamp,
    }
}

fn model(kind: TopologyKind, input: &[SeenRecord]) -> Vec<Row> {
    let scored = |value| score(value).unwrap_or(FALLBACK);
    let (mut states, mut output) = (BTreeMap::new(), Vec::new());
    for record in input {
        let Row { key, value, timestamp } = row(record);
        let state = states
            .entry((key, (kind == TopologyKind::Windowed).then_some(timestamp / WINDOW_MS)))
            .or_insert(0);
        let (before, after) = (*state, mix(*state, scored(value)));
        let values = match kind {
            TopologyKind::FanOut => {
                let id = |n| format!("app/score/{INPUT}/{}/{}/{n}", record.partition, record.offset);
                (0..2)
                    .map(|n| score(value + n * 1_000).map_or(FALLBACK, |score| mix_with_call_id(score, &id(n))))
                    .collect()
            }
            TopologyKind::Chained => vec![scored(scored(value))],
            TopologyKind::Stateful if score(value).is_none() => vec![FALLBACK],
            TopologyKind::Stateful => {
                *state = if after % 7 > 0 { after } else { 0 };
                vec![before, after]
            }
            TopologyKind::Windowed => {
                *state = after;
                vec![after]
            }
        };
        output.extend(values.into_iter().map(|value| Row { key, value, timestamp }));
    }
    output
}

fn case(setup: &mut Setup) -> Result<Case, String> {
    use TopologyKind::{Chained, FanOut, Stateful, Windowed};
    let exactly_once = setup.exactly_once;
    let kinds = [FanOut, Chained, FanOut, Chained, Stateful, Stateful, Windowed];
    // Under at-least-once, a repeated record would change the state twice, so use only the two stateless topologies.
    let kind = setup.pick(&kinds[..if exactly_once { kinds.len() } else { 2 }]);
    let order = match kind {
        Windowed => CallOrder::Input,
        _ => setup.pick(&[CallOrder::Input, CallOrder::Key]),
    };
    setup.cache_bytes = 0;
    let (builder, keys) = (topology(setup, kind, order), setup.pick(&[1, 4, 12]));
    let records: Vec<_> = (0..40)
        .map(|n| (setup.next_below(keys) as i64, n, START_MS + n / 2 * 150))
        .collect();
    let simulator = setup
        .simulator(&builder)?
        .timed_records(INPUT, I64Serde, I64Serde, records);
    Ok(Case::new(simulator, move |run: &Run| {
        let mut rows = [
            run.records(OUTPUT).iter().map(row).collect(),
            model(kind, run.records(INPUT)),
        ];
        for rows in &mut rows {
            if !exactly_once {
                *rows = BTreeSet::from_iter(std::mem::take(rows)).into_iter().collect();
            } else if order == CallOrder::Key {
                rows.sort_by_key(|row| row.key);
            }
        }
        compare_results(&rows[0], &rows[1])
    }))
}
