//! Tests the in-process cluster through its clients. These tests need a manual clock or special broker settings, so
//! they cannot be part of the shared behaviour suite, which also runs against real Kafka.
mod classic;
mod cleanup;
mod groups;
mod standbys;
mod transactions;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use millstream_cluster::{
    Cluster, Isolation, StartOffset, TopicPartition,
    internal::{
        Consumer, ConsumerConfig, Fetched, GroupIdentity, Producer, ProducerConfig, ProducerRecord, Step, Waker,
    },
};

use crate::{
    ManualClock, MemoryCluster, MemoryClusterConfig, producer_requests::InitProducer, transactions::ProducerIdentity,
};

#[derive(Default)]
struct WakeCounter(AtomicU64);

impl Waker for WakeCounter {
    fn wake(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

struct World {
    cluster: MemoryCluster,
    clock: Arc<ManualClock>,
    wakes: Arc<WakeCounter>,
}

impl World {
    fn new(config: MemoryClusterConfig) -> Self {
        let clock = Arc::new(ManualClock::at(1_000_000));
        World {
            cluster: MemoryCluster::with(config, clock.clone()),
            clock,
            wakes: Arc::default(),
        }
    }

    fn with_topic(partitions: i32, configs: &[(&str, &str)]) -> Self {
        let world = World::new(MemoryClusterConfig::default());
        world.cluster.create_topic("t", partitions, configs).unwrap();
        world
    }

    fn producer(&self, id: Option<&str>) -> Box<dyn Producer> {
        let config = ProducerConfig::new("test", id, Duration::from_secs(10));
        let mut producer = self.cluster.producer(&config, self.wakes.clone()).unwrap();
        if id.is_some() {
            assert!(matches!(producer.poll_init_transactions(), Ok(Step::Done(()))));
        }
        producer
    }

    /// Initializes the transactional ID `id` without a client.
    fn init_producer(&self) -> ProducerIdentity {
        let init = InitProducer {
            transactional_id: Some("id".into()),
            timeout_ms: 10_000,
        };
        self.cluster.apply(init).unwrap()
    }

    fn consumer(&self, isolation: Isolation) -> Box<dyn Consumer> {
        let config = ConsumerConfig::new("test", isolation);
        let mut consumer = self.cluster.consumer(&config, self.wakes.clone()).unwrap();
        consumer.assign(&partition(0), StartOffset::Earliest).unwrap();
        consumer
    }

    /// Returns the offset, key and value of every record that a new consumer sees.
    fn read(&self, isolation: Isolation) -> Vec<(i64, String, Option<String>)> {
        drain(&mut *self.consumer(isolation))
    }

    fn wakes(&self) -> u64 {
        self.wakes.0.load(Ordering::SeqCst)
    }
}

fn partition(partition: i32) -> TopicPartition {
    TopicPartition::new("t", partition)
}

fn drain(consumer: &mut dyn Consumer) -> Vec<(i64, String, Option<String>)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut seen = Vec::new();
    while let Fetched::Records(batch) = consumer.fetch(&partition(0), 3).unwrap() {
        for index in 0..batch.len() {
            let record = batch.get(index);
            seen.push((
                record.offset,
                record.key.map_or_else(String::new, text),
                record.value.map(text),
            ));
        }
    }
    seen
}

fn send(producer: &mut dyn Producer, key: &str, value: Option<&str>, timestamp: i64) {
    let topic = producer.topic("t").unwrap();
    let record =
        ProducerRecord::new(topic, 0, Some(key.as_bytes()), value.map(str::as_bytes)).with_timestamp(timestamp);
    producer.send(&record).unwrap();
}

fn no_member() -> GroupIdentity {
    GroupIdentity::non_member("g")
}

#[test]
fn two_clusters_give_the_same_topic_different_ids() {
    let id = || {
        let mut admin = World::with_topic(1, &[]).cluster.admin("test").unwrap();
        admin.topic_ids(&["t".to_owned()], Duration::ZERO).unwrap()[0].unwrap()
    };
    assert_ne!(id(), id());
}
