//! Writes serialized records to chosen partitions, with or without a transaction.
use std::{sync::Arc, time::Duration};

use millstream::{
    cluster::Cluster,
    internal::cluster::{GroupIdentity, NoopWaker, Producer, ProducerConfig, ProducerRecord, Sent, Step, TopicHandle},
};

use super::plain_producer;

/// Returns an initialised producer, which has fenced any earlier one with this transactional ID.
pub fn transactional_producer(cluster: &dyn Cluster, id: &str, transaction_timeout: Duration) -> Box<dyn Producer> {
    let config = ProducerConfig::new("test", Some(id), transaction_timeout);
    let mut producer = cluster.producer(&config, Arc::new(NoopWaker)).unwrap();
    while let Step::Pending = producer.poll_init_transactions().unwrap() {}
    producer
}

/// A producer for one topic.
pub struct RawWriter {
    producer: Box<dyn Producer>,
    topic: TopicHandle,
}

impl RawWriter {
    pub fn new(cluster: &dyn Cluster, topic: &str) -> Self {
        let mut producer = plain_producer(cluster);
        let topic = producer.topic(topic).unwrap();
        Self { producer, topic }
    }

    pub fn in_transaction(cluster: &dyn Cluster, topic: &str, timeout: Duration) -> Self {
        let mut producer = transactional_producer(cluster, "test", timeout);
        producer.begin_transaction().unwrap();
        let topic = producer.topic(topic).unwrap();
        Self { producer, topic }
    }

    pub fn send(&mut self, partition: i32, key: Option<&[u8]>, value: Option<&[u8]>, timestamp: Option<i64>) {
        let record = ProducerRecord {
            timestamp,
            ..ProducerRecord::new(self.topic, partition, key, value)
        };
        while let Sent::Full = self.producer.send(&record).unwrap() {
            self.producer.serve().unwrap();
        }
    }

    /// Waits until all sent records are in the topic.
    pub fn flush(&mut self) {
        while let Step::Pending = self.producer.poll_flush().unwrap() {}
    }

    pub fn commit(mut self) {
        let identity = GroupIdentity::non_member("test");
        while let Step::Pending = self.producer.poll_commit(&[], &identity).unwrap() {}
    }

    pub fn abort(mut self) {
        while let Step::Pending = self.producer.poll_abort().unwrap() {}
    }
}
