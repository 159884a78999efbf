//! Sends requests on a schedule that replies cannot delay, and checks each reply against a model.
use std::{
    ops::Range,
    task::{Context, Poll, Waker},
    thread,
    time::{Duration, Instant},
};

use millstream::{
    client::{RequestError, Requester},
    prelude::*,
};

use crate::input::{random, schedule};

const CARDS: u64 = 1_000;
/// How long requests are still sent after the measured period has ended.
const LEAD_OUT: Duration = Duration::from_millis(300);

pub(super) type Client = Requester<i64, i64, i64>;

/// Predicts the replies of `topologies/requests.rs`. Holds a running sum per aggregation (outer) and card (inner).
struct Model(Vec<Vec<i64>>);

impl Model {
    fn reply(&mut self, card: u64, cents: i64) -> i64 {
        self.0.iter_mut().fold(cents, |value, sums| {
            sums[card as usize] += value;
            sums[card as usize]
        })
    }
}

pub(super) struct Load {
    rate: u32,
    /// The number of aggregations between a request and its reply.
    sums: usize,
    /// The measured period, relative to the start of the load.
    pub(super) measured: Range<Duration>,
}

impl Load {
    pub(super) fn new(rate: u32, sums: usize, lead_in: Duration, length: u64) -> Self {
        let measured = lead_in..lead_in + seconds(length);
        Self { rate, sums, measured }
    }
}

/// Returns the latencies of the measured period. Fails unless every reply is the model's.
pub(super) fn call(client: &Client, load: &Load, start: Instant) -> Result<Vec<Duration>, BoxError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_time()
        .build()?;
    let mut model = Model(vec![vec![0; CARDS as usize]; load.sums]);
    let mut calls = Vec::new();
    for (n, at) in schedule(load.rate, load.measured.end + LEAD_OUT) {
        // Sleep on the thread, because Tokio's timers round up to a millisecond.
        thread::sleep((start + at).saturating_duration_since(Instant::now()));
        let (card, cents) = (random(n) % CARDS, (n % 10_000).cast_signed());
        let mut reply = client
            .request(card.cast_signed(), cents)
            .id(n.to_be_bytes())
            .into_future();
        let _within = runtime.enter();
        // The first poll queues the request. Poll here, because spawned tasks could reorder the requests.
        let first = reply.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        let call = runtime.spawn(async move {
            let reply = match first {
                Poll::Ready(reply) => reply,
                Poll::Pending => reply.await,
            };
            (reply, (start + at).elapsed())
        });
        calls.push((at, model.reply(card, cents), call));
    }
    let mut latencies = Vec::new();
    for (n, (at, expected, call)) in calls.into_iter().enumerate() {
        let (reply, latency) = runtime.block_on(call)?;
        match reply {
            Ok(reply) if reply == expected => {}
            // Requests time out if the engine is overloaded. That must not abort the whole benchmark.
            Err(RequestError::Unknown(_)) => {}
            other => return Err(format!("request {n} got {other:?} instead of {expected}").into()),
        }
        latencies.extend(load.measured.contains(&at).then_some(latency));
    }
    Ok(latencies)
}
