//! When a topic is recreated or truncated, or a committed offset expires, no input is applied twice or skipped.

mod offsets;
mod sources;
mod stores;
mod without_ids;

use std::sync::Arc;

use millstream::{
    Error, ErrorKind,
    cluster::{Cluster, Isolation, OffsetToCommit, TopicPartition},
    prelude::*,
};
use tempfile::{TempDir, tempdir};

use crate::{
    shop::app,
    support::{
        self, TIMEOUT, assert_error, cluster_with_heartbeat, commit_offsets, delete_topic, drain, latest,
        optimized_builder, running_app, until,
    },
};

const CHANGELOG: &str = "shop-sums-changelog";

fn setup(partitions: i32) -> (MemoryCluster, TempDir) {
    support::init_logging();
    let cluster = cluster_with_heartbeat(100, &["in", "prices", "out"], partitions);
    (cluster, tempdir().unwrap())
}

async fn start(
    app: KafkaStreamsBuilder,
    cluster: &(impl Cluster + Clone + 'static),
    topology: Topology,
) -> KafkaStreams {
    let app = running_app(app, cluster, topology).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    app
}

async fn run(dir: &TempDir, cluster: &(impl Cluster + Clone + 'static), topology: Topology) {
    drain(start(app(dir), cluster, topology).await).await;
}

async fn error_of(app: KafkaStreams) -> Error {
    let error = support::error_of(&app).await;
    let _same = app.close(CloseOptions::default()).await;
    error
}

async fn run_to_error(dir: &TempDir, cluster: &MemoryCluster, topology: Topology) -> Error {
    match app(dir).start_on(cluster.clone(), topology).await {
        Ok(app) => error_of(app).await,
        Err(error) => error,
    }
}

async fn assert_offsets_lost(dir: &TempDir, cluster: &MemoryCluster, topology: Topology, text: &str) {
    assert_error(
        &run_to_error(dir, cluster, topology).await,
        ErrorKind::OffsetsLost,
        text,
    );
}

fn write<K: Into<String>>(cluster: &MemoryCluster, topic: &str, records: impl IntoIterator<Item = (K, i64)>) {
    cluster.write(topic, StringSerde, I64Serde, records).unwrap();
}

fn write_ones(cluster: &MemoryCluster, topic: &str, count: usize) {
    write(cluster, topic, (0..count).map(|n| (format!("key {n}"), 1)));
}

fn total(cluster: &MemoryCluster) -> i64 {
    latest(cluster).values().sum()
}

fn end_offset(cluster: &MemoryCluster, partition: TopicPartition) -> i64 {
    support::bounds(cluster, &partition.topic, Isolation::ReadUncommitted)[partition.partition as usize].1
}

fn recreate_topic(cluster: &MemoryCluster, topic: &str, partitions: i32) {
    delete_topic(cluster, topic);
    cluster.create_topic(topic, partitions, &[]).unwrap();
}

/// Commits an offset without metadata, as Kafka's `--reset-offsets` does.
fn set_offset(cluster: &MemoryCluster, partition: TopicPartition, offset: i64) {
    commit_offsets(cluster, "shop", &[OffsetToCommit::new(partition, offset, "")]);
}

/// Does what `millstream reset shop --from latest` does.
fn reset(cluster: &MemoryCluster) {
    cluster.delete_group("shop").unwrap();
    delete_topic(cluster, CHANGELOG);
    let input = TopicPartition::new("in", 0);
    set_offset(cluster, input.clone(), end_offset(cluster, input));
}

/// Sums the values of each key of a stream into the store `sums` and the topic `out`.
fn sums_of(source: impl FnOnce(&StreamsBuilder) -> KStream<String, i64>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    source(&builder)
        .group_by_key()
        .reduce_with(|sum, n| sum + n, "sums")
        .to_stream()
        .to("out");
    builder.build().unwrap()
}

fn sums() -> Topology {
    sums_of(|builder| builder.stream("in"))
}

fn sums_from(reset: OffsetReset) -> Topology {
    sums_of(|builder| builder.stream(Consumed::topic("in").offset_reset(reset)))
}
