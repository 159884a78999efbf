//! Checks that commits succeed despite the broker's size limit for an offset commit, and despite a producer quota.

use std::time::{Duration, Instant};

use millstream::prelude::*;
use millstream_integration_tests::kafka::{KafkaServer, NewRecord};

use crate::support::{exactly_once, kafka_tool};

const LIMIT: Duration = Duration::from_secs(400);

/// Runs an exactly-once application until it has caught up, and returns its metrics.
fn run(server: &KafkaServer, topology: Topology) -> MetricsSnapshot {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let app = exactly_once(server.access(), "limits", dir.path());
    let app = app.client_id("limits").stream_threads(1);
    runtime.block_on(async {
        let app = app.start(topology).await.unwrap();
        let (caught_up, metrics) = (app.until_caught_up(LIMIT).await, app.metrics());
        println!("{} commits, {} aborts", metrics.commits, metrics.aborts);
        caught_up.unwrap();
        app.close(CloseOptions::default()).await.unwrap();
        metrics
    })
}

#[test]
fn one_thread_commits_2000_partitions() {
    commit_2000_partitions(StreamsBuilder::like_kafka_streams());
}

#[test]
fn one_thread_commits_2000_ordered_partitions() {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.event_time(EventTime::ordered());
    commit_2000_partitions(builder);
}

fn commit_2000_partitions(builder: StreamsBuilder) {
    let server = KafkaServer::start(1).unwrap();
    let observer = server.observer().unwrap();
    let topics: Vec<String> = (0..50).map(|n| format!("in-{n}")).collect();
    let records: Vec<_> = (0..40)
        .map(|n| NewRecord::new(format!("k{n}"), "v").to_partition(n))
        .collect();
    for topic in &topics {
        observer.create_topic(topic, 40).unwrap();
        observer.produce(topic, &records).unwrap();
    }
    let input = builder.stream::<String, String>(Consumed::topics(topics.clone()));
    let _counts = input.group_by_key().count_with("counts");
    assert_eq!(run(&server, builder.build().unwrap()).records_processed, 2000);
    for topic in &topics {
        for (offset, metadata) in observer
            .committed("limits", topic)
            .unwrap()
            .into_iter()
            .map(Option::unwrap)
        {
            assert!(offset == 1 && metadata.len() <= 300, "{topic}: {offset} {metadata}");
        }
    }
}

#[test]
fn few_transactions_abort_under_a_tight_producer_quota() {
    const RECORDS: usize = 20_000;
    let server = KafkaServer::start(1).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topics(&["in", "out"], 2).unwrap();
    let records: Vec<_> = (0..RECORDS)
        .map(|n| NewRecord::new(n.to_string(), "v".repeat(1000)))
        .collect();
    observer.produce("in", &records).unwrap();
    let client = [
        "--entity-type",
        "clients",
        "--entity-name",
        "limits-StreamThread-1-producer",
    ];
    let quota = ["--alter", "--add-config", "producer_byte_rate=200000"];
    kafka_tool(&server, "ConfigCommand", &[&client[..], &quota].concat());
    let builder = StreamsBuilder::like_kafka_streams();
    // At a millisecond per record, the output is 1 MB per second.
    let work = |_: &String, _: &String| std::thread::sleep(Duration::from_millis(1));
    builder.stream::<String, String>("in").peek(work).to("out");
    let start = Instant::now();
    let metrics = run(&server, builder.build().unwrap());
    assert!(start.elapsed() > Duration::from_secs(70), "the quota had no effect");
    assert!(metrics.aborts * 20 < metrics.commits + metrics.aborts);
    assert_eq!(observer.read_committed("out").unwrap().len(), RECORDS);
}
