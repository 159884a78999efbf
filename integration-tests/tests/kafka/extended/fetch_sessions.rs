//! The native consumer on brokers with few or no slots for fetch sessions.

use std::time::{Duration, Instant};

use millstream::{
    cluster::{Cluster, ClusterError, Isolation, StartOffset, TopicPartition, kafka::KafkaCluster},
    internal::cluster::{Consumer, ConsumerConfig, Fetched, ProducerConfig},
};
use millstream_integration_tests::{
    kafka::{KafkaServer, NewRecord, Observer, ServerConfig},
    proxy::{Action, Proxy, Rule, Side, api},
};

use crate::support::{TIMEOUT, done, send, until, waker};

const CLIENT: &str = "reader";
const PARTITIONS: i32 = 120;

struct Reader {
    consumer: Box<dyn Consumer>,
    /// For each partition, the number of records read and the last reported end.
    read: Vec<(usize, Option<i64>)>,
}

fn key(partition: i32) -> TopicPartition {
    TopicPartition::new("in", partition)
}

impl Reader {
    fn open(cluster: &KafkaCluster) -> Self {
        let config = ConsumerConfig::new(CLIENT, Isolation::ReadCommitted);
        let mut consumer = cluster.consumer(&config, waker()).unwrap();
        (0..PARTITIONS).for_each(|partition| consumer.assign(&key(partition), StartOffset::At(0)).unwrap());
        let read = vec![(0, None); PARTITIONS as usize];
        Self { consumer, read }
    }

    fn poll(&mut self) {
        self.consumer.serve().unwrap();
        for (partition, (records, end)) in (0..).zip(&mut self.read) {
            match self.consumer.fetch(&key(partition), 100).unwrap() {
                Fetched::Records(batch) => *records += batch.len(),
                Fetched::End { position } => *end = Some(position),
                Fetched::Nothing => {}
            }
        }
    }

    #[track_caller]
    fn until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        until(what, || {
            self.poll();
            is_done(self)
        });
    }

    /// Returns the bytes per second that the consumer sends, and the bytes per Fetch request.
    fn traffic(&mut self, proxy: &Proxy, time: Duration) -> (u64, u64) {
        proxy.forget_requests();
        let start = Instant::now();
        while start.elapsed() < time {
            self.poll();
            std::thread::sleep(Duration::from_millis(5));
        }
        let bytes = proxy.request_bytes(CLIENT);
        (bytes / time.as_secs(), bytes / proxy.seen(api::FETCH).max(1))
    }

    #[track_caller]
    fn await_session(&mut self, proxy: &Proxy) {
        let is_incremental = |_| (1..200).contains(&self.traffic(proxy, Duration::from_secs(1)).1);
        assert!((0..60).any(is_incremental), "requests are not incremental");
    }
}

fn start(slots: usize) -> (KafkaServer, Proxy, Observer, KafkaCluster) {
    let config = ServerConfig::new(1).property("max.incremental.fetch.session.cache.slots", slots);
    let (server, proxy) = Proxy::with_broker(config).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topic("in", PARTITIONS).unwrap();
    let cluster = KafkaCluster::connect(&proxy.bootstrap(), &[]).unwrap();
    (server, proxy, observer, cluster)
}

fn append(observer: &Observer, partition: i32) {
    let record = NewRecord::new("k", "v").to_partition(partition);
    observer.produce("in", &[record]).unwrap();
}

#[test]
fn a_broker_that_refuses_sessions_gets_full_requests() {
    let (_server, proxy, observer, cluster) = start(0);
    let mut reader = Reader::open(&cluster);
    for count in 1..=3 {
        append(&observer, 0);
        reader.until("all is read", |reader| {
            reader.read[0] == (count, Some(count as i64)) && reader.read.iter().all(|(_, end)| end.is_some())
        });
    }
    let (per_second, per_request) = reader.traffic(&proxy, Duration::from_secs(10));
    println!("without a session: {per_second} bytes per second, {per_request} per request");
    assert!(per_request > 1_000);
}

#[test]
fn an_idle_consumer_sends_little_and_misses_no_change() {
    // The broker divides its slots among eight shards.
    let (_server, proxy, observer, cluster) = start(8);
    // It evicts no session for two minutes, so each consumer must close its own.
    (0..9).for_each(|_| Reader::open(&cluster).await_session(&proxy));
    let mut reader = Reader::open(&cluster);
    reader.await_session(&proxy);
    let (per_second, per_request) = reader.traffic(&proxy, Duration::from_secs(10));
    println!("with a session: {per_second} bytes per second, {per_request} per request");
    assert!(per_request < 100);

    reader.consumer.seek(&key(1), 0).unwrap();
    reader.read[1] = (0, None);
    reader.until("the end follows a seek", |reader| reader.read[1] == (0, Some(0)));

    let config = ProducerConfig::new("writer", Some("writer"), TIMEOUT);
    let mut producer = cluster.producer(&config, waker()).unwrap();
    done(|| producer.poll_init_transactions().unwrap());
    let topic = producer.topic("in").unwrap();
    reader.await_session(&proxy);
    producer.begin_transaction().unwrap();
    send(&mut *producer, topic, 2, "v");
    done(|| producer.poll_flush().unwrap());
    let ends = |reader: &Reader| (reader.consumer.end(&key(2)), reader.consumer.high_watermark(&key(2)));
    reader.until("the open transaction shows", |reader| {
        ends(reader) == (Some(0), Some(1))
    });
    done(|| producer.poll_abort().unwrap());
    reader.until("the abort shows", |reader| {
        ends(reader) == (Some(2), Some(2)) && reader.read[2] == (0, Some(2))
    });

    for (partition, side) in [(3, Side::Request), (4, Side::Response)] {
        reader.await_session(&proxy);
        let cut = proxy.arm(Rule::new(api::FETCH, side, Action::Cut).client(CLIENT));
        append(&observer, partition);
        reader.until("the record is read once", |reader| {
            cut.matched() == 1 && reader.read[partition as usize] == (1, Some(1))
        });
    }

    reader.await_session(&proxy);
    observer.delete_topic("in").unwrap();
    observer.create_topic("in", PARTITIONS).unwrap();
    append(&observer, 5);
    for partition in 0..PARTITIONS {
        until("the recreation is reported", || {
            let fetched = reader.consumer.fetch(&key(partition), 100);
            assert!(!matches!(fetched, Ok(Fetched::Records(_))));
            fetched.is_err_and(|error| error.code == ClusterError::TOPIC_RECREATED)
        });
        reader.consumer.assign(&key(partition), StartOffset::At(0)).unwrap();
    }
    reader.until("the new topic is read", |reader| reader.read[5] == (1, Some(1)));
    reader.await_session(&proxy);
}
