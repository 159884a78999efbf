//! The native clients against a mock cluster on loopback, for faults that a real broker does not produce on demand.
mod broker_errors;
mod java_client;
mod mock;
mod network;
mod security;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use millstream_cluster::{
    Cluster, GroupClient, GroupIdentity, GroupRequest, NoopWaker, OffsetToCommit, Producer, ProducerConfig,
    ProducerRecord, Result, Sent, Step, TopicPartition,
};

use crate::cluster::KafkaCluster;

const LIMIT: Duration = Duration::from_secs(20);

fn owned(properties: &[(&str, &str)]) -> Vec<(String, String)> {
    properties
        .iter()
        .map(|&(name, value)| (name.into(), value.into()))
        .collect()
}

fn wait<T>(mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(start.elapsed() < LIMIT, "no result within {LIMIT:?}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn finish(mut step: impl FnMut() -> Result<Step<()>>) -> Result<()> {
    wait(|| match step() {
        Ok(Step::Pending) => None,
        other => Some(other.map(drop)),
    })
}

fn producer(cluster: &KafkaCluster, transactional_id: Option<&str>) -> Box<dyn Producer> {
    let config = ProducerConfig::new("c", transactional_id, Duration::from_secs(60));
    cluster.producer(&config, Arc::new(NoopWaker)).unwrap()
}

/// Writes records of 1,000 bytes to the partitions of topic `t` in turn, and flushes them.
fn write(producer: &mut dyn Producer, records: i32) -> Result<()> {
    let topic = producer.topic("t")?;
    for number in 0..records {
        let record = ProducerRecord::new(topic, number % mock::PARTITIONS, None, Some(&[0; 1_000])).with_timestamp(1);
        assert!(matches!(producer.send(&record)?, Sent::Queued));
    }
    finish(|| producer.poll_flush())
}

fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn offsets() -> Vec<OffsetToCommit> {
    vec![OffsetToCommit::new(partition(), 1, "")]
}

fn group(cluster: &KafkaCluster) -> Box<dyn GroupClient> {
    cluster.group("c", "g", Arc::new(NoopWaker)).unwrap()
}

fn commit(group: &mut dyn GroupClient) -> Result<()> {
    group.send(GroupRequest::CommitOffsets {
        identity: GroupIdentity::non_member("g"),
        offsets: offsets(),
    });
    wait(|| group.poll()).1.map(drop)
}
