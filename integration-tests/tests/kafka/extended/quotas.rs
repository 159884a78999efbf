//! Quotas slow an application down, and do nothing else.

use std::time::{Duration, Instant};

use millstream::{Client, cluster::Cluster, prelude::*};
use millstream_integration_tests::kafka::{KafkaServer, NewRecord};

use crate::support::{capture_warnings, kafka_tool};

const LIMIT: Duration = Duration::from_secs(400);

/// Sets a quota for each user, which all clients of that user share.
fn set_quota(server: &KafkaServer, quota: &str) {
    let user = ["--entity-type", "users", "--entity-default"];
    kafka_tool(
        server,
        "ConfigCommand",
        &[&user[..], &["--alter", "--add-config", quota]].concat(),
    );
}

/// Starts an exact count with a short `startup_timeout`, and checks that it counts all `records`.
fn count(cluster: &KafkaCluster, app: KafkaStreamsBuilder, records: u64) {
    let builder = StreamsBuilder::exact();
    let _counts = builder
        .stream::<String, String>("in")
        .group_by_key()
        .count_with("counts");
    let (dir, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let app = app.state_dir(dir.path()).startup_timeout(seconds(15));
    runtime.block_on(async {
        let app = app.start_on(cluster.clone(), builder.build().unwrap()).await.unwrap();
        let start = Instant::now();
        while app.until_caught_up(seconds(1)).await.is_err() {
            assert!(app.error().is_none() && start.elapsed() < LIMIT, "{:?}", app.error());
            assert!(app.stall().is_none_or(|stall| stall.unreadable.is_empty()));
        }
        assert!(app.metrics().records_processed >= records);
        app.close(CloseOptions::default()).await.unwrap();
    });
}

fn fill(server: &KafkaServer, partitions: i32, records: u64) {
    let observer = server.observer().unwrap();
    observer.create_topic("in", partitions).unwrap();
    let mut writer = (server.access().connect().unwrap())
        .writer::<String, String>("in", StringSerde, StringSerde)
        .unwrap();
    (0..records).for_each(|n| writer.send(format!("k{}", n % 1_000), "v".repeat(1_000)).unwrap());
    writer.flush().unwrap();
}

#[test]
fn an_exact_topology_starts_and_catches_up_under_a_fetch_quota() {
    let (server, has_warned) = (KafkaServer::start(1).unwrap(), capture_warnings());
    fill(&server, 24, 72_000);
    set_quota(&server, "consumer_byte_rate=1048576");
    let cluster = server.access().connect().unwrap();
    let stopwatch = cluster.throttling().stopwatch();
    count(&cluster, KafkaStreams::builder("counts"), 72_000);
    assert!(stopwatch.throttled() > seconds(20), "the quota had no effect");
    assert!(has_warned("consumer_byte_rate") && !has_warned("omits the partition"));
}

#[test]
fn a_journal_starts_under_a_tight_fetch_quota_with_either_client() {
    let server = KafkaServer::start(1).unwrap();
    fill(&server, 3, 9_000);
    set_quota(&server, "consumer_byte_rate=300000");
    for (id, client) in [("native", Client::Native), ("rdkafka", Client::Rdkafka)] {
        let cluster = KafkaCluster::connect_with(client, server.bootstrap(), &[]).unwrap();
        let stopwatch = cluster.throttling().stopwatch();
        count(&cluster, KafkaStreams::builder(id).journal(days(1)), 9_000);
        assert!(stopwatch.throttled() > seconds(5), "the quota had no effect on {id}");
    }
}

/// The quota admits 11 partitions at once, and then one per second.
#[test]
fn topics_are_created_under_a_controller_mutation_quota() {
    let server = KafkaServer::start(1).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topic("in", 12).unwrap();
    observer.produce("in", &[NewRecord::new("k", "v")]).unwrap();
    set_quota(&server, "controller_mutation_rate=1");
    let cluster = KafkaCluster::connect(server.bootstrap(), &[]).unwrap();
    let builder = StreamsBuilder::exact();
    let grouped = builder.stream::<String, String>("in").group_by_key();
    let _counts = ["a", "b", "c", "d", "e"].map(|name| grouped.count_with(name));
    let (dir, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let app = KafkaStreams::builder("counts").group_protocol(GroupProtocol::Classic);
    let (app, start) = (app.state_dir(dir.path()), Instant::now());
    runtime.block_on(async {
        let app = app.start_on(cluster, builder.build().unwrap()).await.unwrap();
        app.until_caught_up(LIMIT).await.unwrap();
        app.close(CloseOptions::default()).await.unwrap();
    });
    assert!(start.elapsed() > seconds(30), "the quota had no effect");
}
