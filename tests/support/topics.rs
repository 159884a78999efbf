//! Creates clusters, and reads, writes and deletes their topics.
use std::{collections::BTreeMap, sync::Arc};

use millstream::{
    cluster::{
        Cluster, Isolation, OffsetToCommit, TopicPartition,
        memory::{MemoryClusterConfig, SystemClock},
    },
    prelude::*,
};

use super::TIMEOUT;

pub fn cluster_with(topics: &[&str], partitions: i32) -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topics(topics, partitions).unwrap();
    cluster
}

/// Returns a cluster whose streams groups have this heartbeat interval, so that they rebalance quickly.
pub fn cluster_with_heartbeat(heartbeat_interval_ms: i32, topics: &[&str], partitions: i32) -> MemoryCluster {
    let config = MemoryClusterConfig {
        heartbeat_interval_ms,
        ..MemoryClusterConfig::default()
    };
    cluster_with_config(config, topics, partitions)
}

pub fn cluster_with_config(config: MemoryClusterConfig, topics: &[&str], partitions: i32) -> MemoryCluster {
    let cluster = MemoryCluster::with(config, Arc::new(SystemClock::new()));
    cluster.create_topics(topics, partitions).unwrap();
    cluster
}

/// Writes (key, value, timestamp) records.
pub fn write_timed<K: Into<String>>(
    cluster: &MemoryCluster,
    topic: &str,
    records: impl IntoIterator<Item = (K, i64, i64)>,
) {
    let mut writer = cluster.writer(topic, StringSerde, I64Serde).unwrap();
    for (key, value, time) in records {
        writer.send_at(key, value, time).unwrap();
    }
    writer.flush().unwrap();
}

/// Like `write_timed`, with numbers as keys.
pub fn write_numbers(cluster: &MemoryCluster, topic: &str, records: impl IntoIterator<Item = (i64, i64, i64)>) {
    let mut writer = cluster.writer(topic, I64Serde, I64Serde).unwrap();
    for (key, value, time) in records {
        writer.send_at(key, value, time).unwrap();
    }
    writer.flush().unwrap();
}

/// Returns the start and end offsets of each partition.
pub fn bounds(cluster: &MemoryCluster, topic: &str, isolation: Isolation) -> Vec<(i64, i64)> {
    let mut admin = cluster.admin("operator").unwrap();
    let partitions = admin.partitions(&[topic.to_owned()], TIMEOUT).unwrap();
    admin.offsets(&partitions, isolation, TIMEOUT).unwrap()
}

/// Deletes the records below these offsets, as retention does.
pub fn delete_records(cluster: &MemoryCluster, below: &[(TopicPartition, i64)]) {
    let mut admin = cluster.admin("operator").unwrap();
    admin.delete_records(below, TIMEOUT).unwrap();
}

/// Returns the last value of each key in the topic `out`.
pub fn latest(cluster: &MemoryCluster) -> BTreeMap<String, i64> {
    BTreeMap::from_iter(cluster.read("out", StringSerde, I64Serde).unwrap())
}

pub fn delete_topic(cluster: &MemoryCluster, topic: &str) {
    let mut admin = cluster.admin("operator").unwrap();
    admin.delete_topics(&[topic.to_owned()], TIMEOUT).unwrap();
}

pub fn set_topic_config(cluster: &MemoryCluster, topic: &str, name: &str, value: &str) {
    let mut admin = cluster.admin("operator").unwrap();
    let config = [(name.to_owned(), value.to_owned())];
    admin.set_topic_configs(topic, &config, TIMEOUT).unwrap();
}

/// Commits offsets from outside the group, as an operator's tool does.
pub fn commit_offsets(cluster: &MemoryCluster, group: &str, offsets: &[OffsetToCommit]) {
    let mut groups = cluster.group_admin("operator").unwrap();
    groups.commit(group, offsets, TIMEOUT).unwrap();
}
