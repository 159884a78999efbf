//! Test helpers that create topics, consumers and producers on the broker that the tests share.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use millstream::{
    cluster::{Admin, Cluster, Isolation, TopicInfo, TopicPartition, kafka::KafkaCluster},
    internal::cluster::{Consumer, ConsumerConfig, Fetched, Producer, ProducerConfig},
};
use millstream_integration_tests::kafka::KafkaServer;

use crate::support::{TIMEOUT, done, unique, waker};

/// A cluster and a connection to it. The server lives as long as the test.
pub(crate) struct Kafka {
    pub(crate) server: Arc<KafkaServer>,
    pub(crate) cluster: KafkaCluster,
    pub(crate) admin: Box<dyn Admin>,
}

impl Kafka {
    pub(crate) fn start() -> Self {
        Self::on(KafkaServer::shared().unwrap())
    }

    pub(crate) fn on(server: Arc<KafkaServer>) -> Self {
        let cluster = server.access().connect().unwrap();
        let admin = cluster.admin("test-admin").unwrap();
        Self { server, cluster, admin }
    }

    /// Creates a topic and returns its name.
    pub(crate) fn topic(&mut self, name: &str, partitions: i32) -> String {
        let name = unique(name);
        let topic = TopicInfo::new(&name, partitions, 0, &[]);
        self.admin.create_topics(&[topic], TIMEOUT).unwrap();
        name
    }

    pub(crate) fn consumer(&self, isolation: Isolation) -> Box<dyn Consumer> {
        let config = ConsumerConfig::new("test-consumer", isolation);
        self.cluster.consumer(&config, waker()).unwrap()
    }

    pub(crate) fn producer(&self, transactional_id: Option<&str>) -> Box<dyn Producer> {
        let config = ProducerConfig::new("test-producer", transactional_id, Duration::from_secs(10));
        let mut producer = self.cluster.producer(&config, waker()).unwrap();
        if transactional_id.is_some() {
            done(|| producer.poll_init_transactions().unwrap());
        }
        producer
    }
}

/// Reads a partition to its end. Returns the values that the isolation level makes visible, and the end position.
pub(crate) fn values(consumer: &mut dyn Consumer, partition: &TopicPartition) -> (Vec<String>, i64) {
    let (start, mut values) = (Instant::now(), Vec::new());
    loop {
        assert!(
            start.elapsed() < TIMEOUT,
            "no end of {partition:?} after {} records",
            values.len()
        );
        consumer.serve().unwrap();
        match consumer.fetch(partition, 100).unwrap() {
            Fetched::Records(batch) => {
                let text = |i| String::from_utf8_lossy(batch.get(i).value.unwrap_or_default()).into_owned();
                values.extend((0..batch.len()).map(text));
            }
            Fetched::End { position } => return (values, position),
            Fetched::Nothing => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}
