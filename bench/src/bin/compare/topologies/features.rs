//! Async calls, rolling features, timers and TTL. `Workarounds.java` has their Kafka Streams equivalents.
use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use millstream::prelude::*;
use millstream_bench::recommendations::{self, Neighbours};
use serde::{Deserialize, Serialize};

use super::App;
use crate::input::Payment;

const CONCURRENCY: usize = 256;

/// The start and the latency of each completed call.
static CALLS: Mutex<Vec<(Instant, Duration)>> = Mutex::new(Vec::new());

async fn score(payment: Payment) -> Result<i64, BoxError> {
    let start = Instant::now();
    tokio::time::sleep(millis(if payment.id % 100 == 0 { 1_000 } else { 10 })).await;
    CALLS
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .push((start, start.elapsed()));
    Ok(payment.id + payment.cents)
}

/// Summarises the async calls, if there were any. Each call occupies one of `CONCURRENCY` slots. By Little's law, the
/// fraction of busy slots equals the fraction of the highest possible throughput that was achieved. The fraction is
/// measured only until the last call starts, because afterwards there is no input to fill the slots.
pub(crate) fn service_note() -> String {
    let calls = CALLS.lock().unwrap_or_else(PoisonError::into_inner);
    let starts = || calls.iter().map(|(start, _)| *start);
    let Some((first, last)) = starts().min().zip(starts().max()) else {
        return String::new();
    };
    let total: Duration = calls.iter().map(|(_, latency)| *latency).sum();
    let busy: Duration = calls.iter().map(|&(start, latency)| latency.min(last - start)).sum();
    format!(
        "; {} calls, mean {:.1} ms, {:.1} % of {CONCURRENCY} slots busy",
        calls.len(),
        1e3 * total.as_secs_f64() / calls.len() as f64,
        100.0 * busy.div_duration_f64(last - first) / CONCURRENCY as f64
    )
}

pub(super) fn scores(app: &App<'_>) {
    app.stream::<Payment>(0)
        .map_values_async(|call| score(call.value), Async::named("score").concurrency(CONCURRENCY))
        .to(app.output());
}

/// Count, sum and maximum for each horizon.
#[derive(Serialize, Deserialize)]
struct CardFeatures {
    id: i64,
    horizons: [(i64, i64, Option<i64>); 4],
}

pub(super) fn rolling(app: &App<'_>) {
    app.use_json::<CardFeatures>();
    let horizons = [minutes(1), minutes(10), hours(1), days(1)];
    let mut features = Rolling::<Payment>::named("card").grace(hours(1));
    let counts = features.count("payments", horizons);
    let sums = features.sum("spent", horizons, |payment| payment.cents);
    let maxima = features.max("largest", horizons, |payment| payment.cents);
    app.stream::<Payment>(0)
        .group_by_key()
        .rolling(features, move |payment: &Payment, values: &Features| CardFeatures {
            id: payment.id,
            horizons: std::array::from_fn(|i| (values[counts[i]], values[sums[i]], values[maxima[i]])),
        })
        .to(app.output());
}

fn numbers(app: &App<'_>, input: usize) -> KStream<i64, i64> {
    app.builder.stream(app.job.inputs[input].as_str())
}

pub(super) fn timers(app: &App<'_>) {
    numbers(app, 0)
        .merge(&numbers(app, 1))
        .process_keyed::<(), i64>("deadlines", |_, event, context| match event {
            KeyedEvent::Record(deadline) => context.set_timer("due", At::StreamTime(*deadline)),
            KeyedEvent::Timer(_) => context.emit(context.timestamp()),
        })
        .to(app.output());
}

pub(super) fn count(app: &App<'_>, store: Materialized<i64, i64>) {
    numbers(app, 0)
        .group_by_key()
        .count_with(store)
        .to_stream()
        .to(app.output());
}

pub(super) fn neighbours(app: &App<'_>) {
    app.use_json::<Neighbours>();
    recommendations::neighbours(&app.builder, &app.job.inputs[0])
        .to_stream()
        .to(app.output());
}
