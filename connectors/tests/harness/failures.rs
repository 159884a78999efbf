//! Copies numbered messages while instances and the server fail, and counts what arrives.

use std::{collections::BTreeSet, ops::Range, os::unix::process::ExitStatusExt, time::Instant};

use millstream::{
    client::{Reader, Writer},
    prelude::*,
};
use millstream_test_broker::ServerConfig;
use tokio::time::sleep;

use super::{
    Server, SinkSystem, SourceSystem,
    instances::{INPUT, Instance, Kafka, OUTPUT, POLL_INTERVAL, TIMEOUT, serve_if_child},
    number_of, record, source_options,
};

const MESSAGES: u64 = 10_000;
const PARTITIONS: i32 = 2;
const SIGABRT: i32 = 6;
const SOURCE_FAILPOINTS: &[&str] = &["source-read", "source-sent", "source-committed", "source-acknowledged"];
const SINK_FAILPOINTS: &[&str] = &["sink-written", "sink-committed"];

/// The input and the output of the application under test.
trait Pipeline {
    async fn send(&mut self, numbers: Range<u64>);
    async fn arrived(&mut self) -> Vec<u64>;
    fn server(&mut self) -> &mut impl Server;
}

struct IntoKafka<S> {
    system: S,
    output: Reader<Option<Vec<u8>>, String>,
    arrived: Vec<u64>,
}

impl<S: SourceSystem> Pipeline for IntoKafka<S> {
    async fn send(&mut self, numbers: Range<u64>) {
        self.system.publish(numbers.map(|n| record(n).1).collect()).await;
    }

    async fn arrived(&mut self) -> Vec<u64> {
        let each = |r: millstream::client::ReceivedRecord<_, String>| self.arrived.push(number_of(&r.value).unwrap());
        self.output.read_to_end(each).unwrap();
        self.arrived.clone()
    }

    fn server(&mut self) -> &mut impl Server {
        &mut self.system
    }
}

struct OutOfKafka<S> {
    system: S,
    input: Writer<String, String>,
}

impl<S: SinkSystem> Pipeline for OutOfKafka<S> {
    async fn send(&mut self, numbers: Range<u64>) {
        for (key, value) in numbers.map(record) {
            self.input.send(key, value).unwrap();
        }
        self.input.flush().unwrap();
    }

    async fn arrived(&mut self) -> Vec<u64> {
        self.system.read_back().await
    }

    fn server(&mut self) -> &mut impl Server {
        &mut self.system
    }
}

pub(crate) async fn source<S: SourceSystem>(test: &str) {
    serve_if_child(|builder, url| builder.source(INPUT, source_options(S::source(url)))).await;
    let kafka = Kafka::start(ServerConfig::new(1), PARTITIONS);
    let key = OptionSerde::new(BytesSerde);
    let output = kafka.client.reader(OUTPUT, key, StringSerde, StartOffset::Earliest);
    let pipeline = IntoKafka {
        system: S::start().await,
        output: output.unwrap(),
        arrived: Vec::new(),
    };
    Run::new(&kafka, test, pipeline)
        .run_failure_scenarios(SOURCE_FAILPOINTS, S::IS_EXACTLY_ONCE)
        .await;
}

pub(crate) async fn sink<S: SinkSystem>(test: &str) {
    serve_if_child(|builder, url| builder.sink(OUTPUT, S::sink(url))).await;
    let kafka = Kafka::start(ServerConfig::new(1), PARTITIONS);
    let pipeline = OutOfKafka {
        system: S::start().await,
        input: kafka.client.writer(INPUT, StringSerde, StringSerde).unwrap(),
    };
    Run::new(&kafka, test, pipeline)
        .run_failure_scenarios(SINK_FAILPOINTS, S::IS_EXACTLY_ONCE)
        .await;
}

struct Run<'a, E> {
    kafka: &'a Kafka,
    test: &'a str,
    pipeline: E,
    sent: u64,
    start: Instant,
}

impl<'a, E: Pipeline> Run<'a, E> {
    fn new(kafka: &'a Kafka, test: &'a str, pipeline: E) -> Self {
        Self {
            kafka,
            test,
            pipeline,
            sent: 0,
            start: Instant::now(),
        }
    }

    async fn run_failure_scenarios(mut self, failpoints: &[&str], exactly_once: bool) {
        let messages_per_step = MESSAGES / (failpoints.len() as u64 + 3);
        for failpoint in failpoints {
            self.send(messages_per_step).await;
            self.kill_both_at(failpoint).await;
        }
        let mut instances = self.spawn(None);
        self.wait_for_all_messages(&mut instances).await;
        // Restart without waiting, so that the server dies with messages in flight.
        self.send(messages_per_step).await;
        self.pipeline.server().restart().await;
        self.log_event("restarted the server");
        self.send(MESSAGES.saturating_sub(self.sent).max(messages_per_step))
            .await;
        self.wait_for_all_messages(&mut instances).await;
        // Wait for duplicates, which would arrive last.
        sleep(seconds(1)).await;
        for instance in instances {
            instance.close().await;
        }
        let arrived = self.pipeline.arrived().await;
        let distinct: BTreeSet<u64> = arrived.iter().copied().collect();
        assert!(distinct.into_iter().eq(0..self.sent), "unexpected messages arrived");
        let duplicates = arrived.len() as u64 - self.sent;
        self.log_event(&format!("{duplicates} duplicates"));
        assert!(!exactly_once || duplicates == 0, "{duplicates} messages are duplicated");
    }

    /// Starts two instances that abort at `failpoint`, and sends messages until both have aborted.
    async fn kill_both_at(&mut self, failpoint: &str) {
        let mut instances = self.spawn(Some(&format!("{failpoint}:2")));
        let start = Instant::now();
        loop {
            let statuses = instances.each_mut().map(Instance::exit_status);
            for status in statuses.iter().flatten() {
                assert_eq!(status.signal(), Some(SIGABRT), "an instance failed before {failpoint}");
            }
            if statuses.iter().all(Option::is_some) {
                return self.log_event(&format!("both instances died at {failpoint}"));
            }
            assert!(start.elapsed() < TIMEOUT, "timed out waiting for {failpoint}");
            self.send(5).await;
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn wait_for_all_messages(&mut self, instances: &mut [Instance]) {
        let (mut count, mut progress_at) = (0, Instant::now());
        loop {
            instances.iter_mut().for_each(Instance::assert_running);
            let arrived: BTreeSet<u64> = self.pipeline.arrived().await.into_iter().collect();
            let Some(first) = (0..self.sent).find(|number| !arrived.contains(number)) else {
                return self.log_event("all have arrived");
            };
            if arrived.len() > count {
                (count, progress_at) = (arrived.len(), Instant::now());
            }
            let is_active = progress_at.elapsed() < TIMEOUT / 2;
            assert!(is_active, "{count} of {} messages arrived; {first} is lost", self.sent);
            sleep(POLL_INTERVAL * 4).await;
        }
    }

    fn spawn(&mut self, failpoint: Option<&str>) -> [Instance; 2] {
        let url = self.pipeline.server().url();
        [0, 1].map(|number| self.kafka.spawn(self.test, number, &url, failpoint))
    }

    async fn send(&mut self, count: u64) {
        self.sent += count;
        self.pipeline.send(self.sent - count..self.sent).await;
    }

    fn log_event(&self, event: &str) {
        eprintln!("{:5.1?}, {} sent: {event}", self.start.elapsed(), self.sent);
    }
}
