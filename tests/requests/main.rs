//! Request and reply: in the test driver, through the client on the in-process cluster, and over HTTP.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod client;
mod driver;
#[cfg(feature = "http")]
mod http;
#[expect(unreachable_pub, reason = "other tests have it in a public module")]
#[path = "../support/log.rs"]
mod log;

use millstream::prelude::*;

const REQUESTS: &str = "payments";
const REPLIES: &str = "totals";

/// Replies with the sum of the payments of a card, after `repartitions` repartition topics.
fn totals(repartitions: usize, event_time: EventTime, replies: impl Into<Replies>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(event_time);
    let mut payments = builder.requests::<String, i64>(REQUESTS, replies);
    for _ in 0..repartitions {
        payments = payments.select_key(|card, _| format!("{card}+")).repartition();
    }
    payments.group_by_key().reduce(|a, b| a + b).to_stream().reply();
    builder.build().unwrap()
}

fn cluster() -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&[REQUESTS, REPLIES], 3).unwrap();
    cluster
}

fn application(dir: &tempfile::TempDir) -> KafkaStreamsBuilder {
    KafkaStreams::builder("cards")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .commit_interval(millis(10))
        .state_dir(dir.path())
}
