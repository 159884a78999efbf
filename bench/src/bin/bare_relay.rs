//! The `relay` workload as a plain loop over the clients, to measure the overhead of Millstream's runtime.
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use millstream::cluster::rdkafka::KafkaCluster;
use millstream::cluster::{
    Cluster, Consumer, ConsumerConfig, Fetched, GroupIdentity, Isolation, OffsetToCommit, Producer, ProducerConfig,
    ProducerRecord, Sent, StartOffset, Step, TopicHandle, TopicPartition, Waker,
};
use millstream_bench::BoxError;
use millstream_bench::input::extent;
use millstream_bench::measure::{Results, Stopwatch, since_process_start_ms};
use millstream_bench::transform::{passes, triple};

#[derive(Parser)]
#[command(about = "The relay workload as a bare loop over librdkafka")]
struct Arguments {
    /// Always `relay`. Accepted so that the command line matches the application's.
    #[arg(value_parser = ["relay"])]
    workload: String,
    #[arg(long, value_enum, default_value = "alos")]
    mode: Mode,
    #[arg(long, default_value = "127.0.0.1:19092")]
    bootstrap: String,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mode {
    Alos,
    Eos,
}

const BATCH: usize = 1000;
const LIMIT: Duration = Duration::from_secs(20);
/// The application's exactly-once commit interval. Under at-least-once, this loop commits only at the end, which is
/// less often than the application.
const COMMIT_EVERY: Duration = Duration::from_millis(100);

struct NoWaker;

impl Waker for NoWaker {
    fn wake(&self) {}
}

struct Relay {
    consumer: Box<dyn Consumer>,
    producer: Box<dyn Producer>,
    source: TopicPartition,
    sink: TopicHandle,
    partitions: i32,
    next: i64,
    transactional: bool,
    open: bool,
}

fn main() -> Result<(), BoxError> {
    let arguments = Arguments::parse();
    let mut relay = Relay::connect(&arguments)?;
    let cluster = KafkaCluster::connect(&arguments.bootstrap, &[])?;
    let (_, total) = extent(&cluster, &[relay.source.topic.to_string()])?;
    let mut results = Results::default();
    results.put("command", "bare");
    results.number("startup_ms", since_process_start_ms()?);
    let mut stopwatch = Stopwatch::start(total)?;
    relay.run(&mut stopwatch)?;
    stopwatch.finish(&mut results)?;
    results.print()
}

impl Relay {
    fn connect(arguments: &Arguments) -> Result<Self, BoxError> {
        let cluster = KafkaCluster::connect(&arguments.bootstrap, &[])?;
        let transactional = arguments.mode == Mode::Eos;
        let consumer = ConsumerConfig {
            client_id: "bare".to_owned(),
            isolation: Isolation::ReadCommitted,
        };
        let mut consumer = cluster.consumer(&consumer, Arc::new(NoWaker))?;
        let mut producer = cluster.producer(
            &ProducerConfig {
                client_id: "bare".to_owned(),
                transactional_id: transactional.then(|| "bare".to_owned()),
                transaction_timeout: Duration::from_secs(10),
            },
            Arc::new(NoWaker),
        )?;
        if transactional {
            until_done(|| Ok(producer.poll_init_transactions()?))?;
        }
        let source = TopicPartition {
            topic: "relay-in".into(),
            partition: 0,
        };
        consumer.assign(&source, StartOffset::Earliest)?;
        let sink = producer.topic("relay-out")?;
        let partitions = producer.partition_count(sink)?;
        Ok(Self {
            consumer,
            producer,
            source,
            sink,
            partitions,
            next: 0,
            transactional,
            open: false,
        })
    }

    fn run(&mut self, stopwatch: &mut Stopwatch) -> Result<(), BoxError> {
        let mut done = 0;
        let mut committed = Instant::now();
        while stopwatch.record_progress(done)? {
            self.consumer.serve()?;
            match self.consumer.fetch(&self.source, BATCH)? {
                Fetched::Records(batch) => {
                    self.begin()?;
                    for index in 0..batch.len() {
                        let record = batch.get(index);
                        self.next = record.offset + 1;
                        self.relay(
                            record.key.unwrap_or_default(),
                            record.value.unwrap_or_default(),
                            record.timestamp,
                        )?;
                    }
                    done += batch.len() as u64;
                    self.producer.serve()?;
                }
                Fetched::End { .. } | Fetched::Nothing => {
                    self.producer.serve()?;
                    thread::sleep(Duration::from_millis(1));
                }
            }
            if self.transactional && committed.elapsed() >= COMMIT_EVERY {
                self.commit()?;
                committed = Instant::now();
            }
        }
        if self.transactional {
            self.commit()
        } else {
            until_done(|| Ok(self.producer.poll_flush()?))
        }
    }

    fn begin(&mut self) -> Result<(), BoxError> {
        if self.transactional && !self.open {
            self.producer.begin_transaction()?;
            self.open = true;
        }
        Ok(())
    }

    /// Does the same work as the application: validates key and value as UTF-8, and copies the key.
    fn relay(&mut self, key: &[u8], value: &[u8], timestamp: i64) -> Result<(), BoxError> {
        let (key, value) = (std::str::from_utf8(key)?.to_owned(), std::str::from_utf8(value)?);
        if !passes(value) {
            return Ok(());
        }
        let changed = triple(value);
        let record = ProducerRecord {
            topic: self.sink,
            partition: millstream::partition_of(key.as_bytes(), self.partitions),
            key: Some(key.as_bytes()),
            value: Some(changed.as_bytes()),
            timestamp: Some(timestamp),
            headers: None,
        };
        while let Sent::Full = self.producer.send(&record)? {
            self.producer.serve()?;
            thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    fn commit(&mut self) -> Result<(), BoxError> {
        if !self.open {
            return Ok(());
        }
        let offsets = [OffsetToCommit {
            partition: self.source.clone(),
            offset: self.next,
            metadata: String::new(),
        }];
        // Commits without joining the group, which has no other members.
        let group = GroupIdentity {
            group_id: "bare".to_owned(),
            member_id: String::new(),
            member_epoch: -1,
        };
        until_done(|| Ok(self.producer.poll_commit(&offsets, &group)?))?;
        self.open = false;
        Ok(())
    }
}

fn until_done(mut step: impl FnMut() -> Result<Step<()>, BoxError>) -> Result<(), BoxError> {
    let start = Instant::now();
    while let Step::Pending = step()? {
        if start.elapsed() > LIMIT {
            return Err("the broker does not respond".into());
        }
        thread::sleep(Duration::from_micros(200));
    }
    Ok(())
}
