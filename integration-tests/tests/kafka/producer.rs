//! The native producer on Kafka, verified by independent clients: librdkafka and Kafka's console consumer.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use millstream::{
    Client,
    cluster::{Cluster, ErrorClass, Headers, Result, kafka::KafkaCluster},
    internal::cluster::{GroupIdentity, Producer, ProducerConfig, ProducerRecord, Sent, Step},
};
use millstream_integration_tests::kafka::{KafkaServer, Observer, ServerConfig, kafka_libs};

use crate::support::{TIMEOUT, wait_for, waker};

const PARTITIONS: i32 = 3;

fn cluster(server: &KafkaServer, properties: &[(&str, &str)]) -> KafkaCluster {
    server.access().connect_with(Client::Native, properties).unwrap()
}

fn producer(cluster: &KafkaCluster, transactional_id: Option<&str>) -> Box<dyn Producer> {
    let config = ProducerConfig::new("test", transactional_id, Duration::from_secs(20));
    let mut producer = cluster.producer(&config, waker()).unwrap();
    if transactional_id.is_some() {
        until_done(|| producer.poll_init_transactions()).unwrap();
    }
    producer
}

fn until_done(mut step: impl FnMut() -> Result<Step<()>>) -> Result<()> {
    wait_for("the step is done", || match step() {
        Ok(Step::Pending) => None,
        ended => Some(ended.map(drop)),
    })
}

#[test]
fn every_compression_is_read_by_other_clients() {
    let server = KafkaServer::shared().unwrap();
    let observer = server.observer().unwrap();
    let headers = Headers::new();
    headers.add("trace", Some(b"42"));
    headers.add("null", None);
    let long = "lorem ipsum dolor ".repeat(10_000);
    type Case<'a> = (Option<&'a str>, Option<&'a str>, Option<&'a Headers>);
    let cases: [Case<'_>; 5] = [
        (Some("key"), Some("value"), Some(&headers)),
        (None, Some("no key"), None),
        (Some("no value"), None, None),
        (Some(""), Some(""), None),
        (Some("long"), Some(&long), None),
    ];
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        observer.create_topic(codec, 1).unwrap();
        let mut producer = producer(&cluster(&server, &[("compression.type", codec)]), None);
        let topic = producer.topic(codec).unwrap();
        for (at, (key, value, headers)) in (0..).zip(cases) {
            let record = ProducerRecord {
                topic,
                partition: 0,
                key: key.map(str::as_bytes),
                value: value.map(str::as_bytes),
                timestamp: Some(1_000 + at),
                headers,
            };
            assert!(matches!(producer.send(&record).unwrap(), Sent::Queued));
        }
        until_done(|| producer.poll_flush()).unwrap();

        let read = observer.read_committed(codec).unwrap();
        assert_eq!(read.len(), cases.len(), "{codec}");
        for (at, (record, (key, value, headers))) in (0..).zip(read.iter().zip(cases)) {
            assert_eq!(record.key.as_deref(), key.map(str::as_bytes), "{codec}");
            assert_eq!(record.value.as_deref(), value.map(str::as_bytes), "{codec}");
            assert_eq!(
                (record.timestamp_ms, record.headers.len()),
                (1_000 + at, headers.map_or(0, Headers::len))
            );
        }
        let java = console_consumer(server.bootstrap(), codec, cases.len());
        let expected = format!(
            "trace:42,null:null\tkey\tvalue\nNO_HEADERS\tnull\tno key\nNO_HEADERS\tno value\tnull\nNO_HEADERS\t\t\nNO_HEADERS\tlong\t{long}\n"
        );
        assert!(java == expected, "{codec}: Java reads {:.300}", java);
    }
}

fn console_consumer(bootstrap: &str, topic: &str, records: usize) -> String {
    let output = Command::new("java")
        .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"])
        .arg(kafka_libs().unwrap().join("*"))
        .args(["org.apache.kafka.tools.consumer.ConsoleConsumer", "--from-beginning"])
        .args([
            "--bootstrap-server",
            bootstrap,
            "--topic",
            topic,
            "--timeout-ms",
            "30000",
        ])
        .args([
            "--max-messages",
            &records.to_string(),
            "--isolation-level",
            "read_committed",
        ])
        .args([
            "--formatter-property",
            "print.headers=true",
            "--formatter-property",
            "print.key=true",
        ])
        .output()
        .unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// Sends numbered records. After an error it resends everything since the last commit.
struct Writer<'a> {
    cluster: &'a KafkaCluster,
    observer: &'a Observer,
    producer: Box<dyn Producer>,
    transactional_id: Option<&'a str>,
    committed: u64,
}

impl<'a> Writer<'a> {
    fn new(cluster: &'a KafkaCluster, observer: &'a Observer, transactional_id: Option<&'a str>) -> Self {
        Self {
            cluster,
            observer,
            producer: producer(cluster, transactional_id),
            transactional_id,
            committed: 0,
        }
    }

    fn write(&mut self, from: u64, to: u64) -> Result<()> {
        let topic = self.producer.topic("t")?;
        if self.transactional_id.is_some() {
            self.producer.begin_transaction()?;
        }
        for number in from..to {
            let text = number.to_string();
            let partition = (number % PARTITIONS as u64) as i32;
            let record = ProducerRecord::new(topic, partition, None, Some(text.as_bytes())).with_timestamp(1);
            while let Sent::Full = self.producer.send(&record)? {
                self.producer.serve()?;
                std::thread::sleep(Duration::from_millis(1));
            }
            if number % 10 == 0 {
                self.producer.serve()?;
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        if self.transactional_id.is_none() {
            return until_done(|| self.producer.poll_flush());
        }
        let non_member = GroupIdentity::non_member("nobody");
        until_done(|| self.producer.poll_commit(&[], &non_member))
    }

    /// Writes `count` records in a transaction, retrying until it commits.
    fn commit(&mut self, count: u64) {
        let to = self.committed + count;
        while let Err(error) = self.write(self.committed, to) {
            let id = self
                .transactional_id
                .unwrap_or_else(|| panic!("a record was lost: {error}"));
            assert!(
                !matches!(error.class, ErrorClass::Fatal | ErrorClass::Migrated),
                "{error}"
            );
            // A new producer with the same transactional ID makes the broker commit or abort the previous transaction.
            self.producer = producer(self.cluster, Some(id));
            if error.class == ErrorClass::Unknown && self.observer.read_committed("t").unwrap().len() as u64 == to {
                break;
            }
        }
        self.committed = to;
    }
}

/// Kills and restarts every broker once while records are written, so each partition's leader moves several times.
fn records_stay_exact_while_brokers_are_killed(transactional_id: Option<&str>) {
    let config = ServerConfig::new(3).property("min.insync.replicas", 2);
    let mut server = KafkaServer::start_with(&config).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topic("t", PARTITIONS).unwrap();
    let cluster = cluster(&server, &[]);
    let mut writer = Writer::new(&cluster, &observer, transactional_id);
    for broker in 0..3 {
        writer.commit(2_000);
        server.kill_broker(broker).unwrap();
        for _ in 0..5 {
            writer.commit(2_000);
        }
        server.start_broker(broker).unwrap();
        let start = Instant::now();
        while !observer.all_in_sync(3).unwrap_or(false) {
            assert!(start.elapsed() < TIMEOUT, "replicas do not catch up");
            writer.commit(200);
        }
    }
    let total = writer.committed;
    let read = observer
        .read_until("t", TIMEOUT, |all| all.len() as u64 >= total)
        .unwrap();
    assert_eq!(read.len() as u64, total);
    let mut next = [0, 1, 2];
    for record in &read {
        let next = &mut next[record.partition as usize];
        assert_eq!(record.value_text(), next.to_string(), "partition {}", record.partition);
        *next += PARTITIONS as u64;
    }
}

#[test]
fn added_partitions_are_visible_after_a_metadata_refresh() {
    let server = KafkaServer::shared().unwrap();
    let observer = server.observer().unwrap();
    observer.create_topic("grown", 1).unwrap();
    let mut producer = producer(&cluster(&server, &[]), None);
    let topic = producer.topic("grown").unwrap();
    assert_eq!(producer.partition_count(topic).unwrap(), 1);
    observer.add_partitions("grown", 3).unwrap();
    assert_eq!(producer.partition_count_now(topic).unwrap(), 3);
    let record = ProducerRecord::new(topic, 2, None, Some(b"new"));
    assert!(matches!(producer.send(&record).unwrap(), Sent::Queued));
    until_done(|| producer.poll_flush()).unwrap();
    assert_eq!(observer.read_committed("grown").unwrap()[0].partition, 2);
}

#[test]
fn oversized_record_is_reported_and_oversized_batch_is_split() {
    let server = KafkaServer::shared().unwrap();
    let observer = server.observer().unwrap();
    observer
        .create_topic_with("limited", 1, &[("max.message.bytes", "1000")])
        .unwrap();
    let cluster = cluster(&server, &[]);
    let mut producer = producer(&cluster, None);
    let topic = producer.topic("limited").unwrap();
    let mut write = |bytes: std::ops::Range<usize>| {
        for length in bytes {
            let value = vec![b'x'; length];
            let record = ProducerRecord::new(topic, 0, None, Some(&value)).with_timestamp(1);
            assert!(matches!(producer.send(&record).unwrap(), Sent::Queued));
        }
        until_done(|| producer.poll_flush())
    };
    write(100..150).unwrap();
    let read = observer.read_committed("limited").unwrap();
    let lengths: Vec<usize> = read.into_iter().map(|record| record.value.unwrap().len()).collect();
    assert_eq!(lengths, (100..150).collect::<Vec<_>>());
    let error = write(1_000..1_001).unwrap_err();
    assert_eq!(error.class, ErrorClass::Fatal);
    assert!(
        error.message.contains("limited-0") && error.message.contains("max.message.bytes"),
        "{error}"
    );
}

mod extended {
    use super::*;

    #[test]
    fn idempotent_records_stay_exact_while_brokers_are_killed() {
        records_stay_exact_while_brokers_are_killed(None);
    }

    #[test]
    fn transactions_stay_exact_while_brokers_are_killed() {
        records_stay_exact_while_brokers_are_killed(Some("writer"));
    }
}
