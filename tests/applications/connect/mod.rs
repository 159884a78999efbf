//! Sources and sinks on the in-process cluster, with adapters for systems in memory. A *split* is a part of a source
//! that one reader reads, like a partition.
#![allow(clippy::expect_used, reason = "a test fails by panicking")]

mod adapter_checks;
mod deployments;
mod event_time;
mod fakes;
mod monitoring;
mod outages;
mod sink_failures;
mod sink_flow;
mod sinks;
mod sources;

use std::sync::Arc;

use fakes::{Broker, Target, message, sorted};
use millstream::{
    Error, ErrorKind,
    cluster::{Headers, Isolation},
    connect::*,
    prelude::*,
};

use crate::support::{
    self, PARTITIONS, TIMEOUT, assert_error, close, cluster_with_heartbeat, error_of, exactly_once_app, run_app,
    start_app, until,
};

fn up_to(end: usize) -> Vec<usize> {
    (0..end).collect()
}

/// Counts the splits and sink partitions that have reported an error.
fn parts_with_errors(app: &KafkaStreams) -> usize {
    let parts = app.metrics_handle().report().connectors;
    parts.iter().filter(|part| part.last_error.is_some()).count()
}

fn copy_topology() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, String>("in").to("out");
    builder.build().unwrap()
}

struct TopicRecord {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    timestamp: i64,
    headers: Headers,
}

impl TopicRecord {
    fn header(&self, name: &str) -> String {
        let value = self.headers.last(name).and_then(|header| header.value);
        String::from_utf8_lossy(value.as_deref().unwrap_or_default()).into_owned()
    }
}

/// A cluster with the topics `in`, `out` and `dead`.
struct TestEnv {
    cluster: MemoryCluster,
    dir: tempfile::TempDir,
}

impl TestEnv {
    fn new() -> Self {
        Self::with_input(&[])
    }

    fn with_input(settings: &[(&str, &str)]) -> Self {
        support::init_logging();
        let cluster = cluster_with_heartbeat(50, &["out", "dead"], PARTITIONS);
        cluster.create_topic("in", PARTITIONS, settings).unwrap();
        let dir = tempfile::tempdir().unwrap();
        Self { cluster, dir }
    }

    fn app(&self, instance: &str) -> KafkaStreamsBuilder {
        exactly_once_app("app", &self.dir.path().join(instance), millis(20))
    }

    async fn start(&self, app: KafkaStreamsBuilder) -> KafkaStreams {
        start_app(app, &self.cluster, copy_topology()).await
    }

    /// Runs an instance until it has caught up.
    async fn run(&self, app: KafkaStreamsBuilder) {
        run_app(app, &self.cluster, copy_topology()).await;
    }

    /// Returns the error with which the start fails, or else the error that stops the running instance.
    async fn run_until_failure(&self, app: KafkaStreamsBuilder) -> Error {
        match app.start_on(self.cluster.clone(), copy_topology()).await {
            Ok(app) => error_of(&app).await,
            Err(error) => error,
        }
    }

    fn write(&self, values: impl IntoIterator<Item = impl ToString>) {
        let mut writer = self.cluster.writer("in", StringSerde, StringSerde).unwrap();
        for (n, value) in values.into_iter().enumerate() {
            writer.send(format!("card-{}", n % 7), value.to_string()).unwrap();
        }
        writer.flush().unwrap();
    }

    fn records(&self, topic: &str) -> Vec<TopicRecord> {
        let mut all = Vec::new();
        support::visit_records(&self.cluster, topic, Isolation::ReadCommitted, |record| {
            let headers = Headers::new();
            record.headers.read_into(&headers);
            all.push(TopicRecord {
                key: record.key.map(<[u8]>::to_vec),
                value: record.value.map(<[u8]>::to_vec),
                timestamp: record.timestamp,
                headers,
            });
        });
        all
    }

    fn numbers(&self, topic: &str) -> Vec<usize> {
        let number = |record: TopicRecord| String::from_utf8(record.value.unwrap()).unwrap().parse().unwrap();
        sorted(self.records(topic).into_iter().map(number))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_delivered_once_under_each_guarantee_and_protocol_across_a_restart() {
    use {GroupProtocol::*, ProcessingGuarantee::*};
    for (guarantee, protocol, broker) in [
        (ExactlyOnce, Streams, Broker::queue()),
        (AtLeastOnce, Classic, Broker::new(Recovery::Position, 5)),
    ] {
        let (env, target) = (TestEnv::new(), Target::default());
        for round in 1..=2 {
            broker.publish((300 * round - 300..300 * round).map(message));
            let app = env.app("a").processing_guarantee(guarantee).group_protocol(protocol);
            let app = env
                .start(app.source("in", broker.clone()).sink("out", target.clone()))
                .await;
            app.until_caught_up(TIMEOUT).await.unwrap();
            assert_eq!(target.numbers(), up_to(300 * round));
            close(app).await;
            assert_eq!(broker.lock().acknowledged, 300 * round);
            until("the readers are dropped", || broker.lock().readers == 0).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn splits_and_partitions_move_with_their_tasks() {
    let (env, broker, target) = (
        TestEnv::new(),
        Broker::new(Recovery::Position, 6),
        Target::with_offsets(),
    );
    let app = |name| env.app(name).source("in", broker.clone()).sink("out", target.clone());
    let first = env.start(app("a")).await;
    broker.publish((0..600).map(message));
    until("the first instance has all splits", || broker.lock().readers == 6).await;
    let second = env.start(app("b")).await;
    broker.publish((600..1200).map(message));
    until("splits have moved", || broker.lock().opened > 6).await;
    broker.publish((1200..1800).map(message));
    second.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(target.numbers(), up_to(1800));
    assert_eq!(broker.lock().readers, 6);
    broker.publish((1800..2400).map(message));
    close(first).await;
    second.finish(TIMEOUT).await.unwrap();
    assert_eq!(target.numbers(), up_to(2400));
}

#[tokio::test]
async fn invalid_setups_fail_at_start_up() {
    let (env, broker, target) = (TestEnv::new(), Broker::queue(), Target::default());
    let assert_fails = async |app: KafkaStreamsBuilder, kind, text| {
        assert_error(
            &app.start_on(env.cluster.clone(), copy_topology()).await.unwrap_err(),
            kind,
            text,
        );
    };
    let source = || env.app("a").source("in", broker.clone());
    let sink = || env.app("a").sink("out", target.clone());
    let invalid = ErrorKind::Configuration;
    assert_fails(source().source("in", broker.clone()), invalid, "same name").await;
    assert_fails(
        sink().sink("out", SinkOptions::new(target.clone()).named("a/b")),
        invalid,
        "name is invalid",
    )
    .await;
    let uncommitted = source().processing_guarantee(ProcessingGuarantee::AtLeastOnce);
    assert_fails(uncommitted.read_committed(false), invalid, "aborted").await;
    assert_fails(
        source().source("dead", SourceOptions::new(broker.clone()).max_lag(9)),
        invalid,
        "max_lag",
    )
    .await;
    assert_fails(
        sink().sink("typo", target.clone()),
        ErrorKind::MissingSourceTopic,
        "typo",
    )
    .await;
    let split = SourceOptions::new(Broker::new(Recovery::Position, 99)).partition_per_split();
    assert_fails(env.app("a").source("in", split), invalid, "has 99 splits").await;
    assert_fails(sink().sink("app-x-changelog", target.clone()), invalid, "internal").await;
    broker.lock().error = Some(ConnectError::fatal("wrong password"));
    assert_fails(
        source(),
        invalid,
        "the source in (a test broker) cannot start: wrong password",
    )
    .await;
    broker.lock().error = Some(ConnectError::unavailable("connection refused"));
    assert_fails(source().startup_timeout(seconds(1)), invalid, "connection refused").await;
    target.lock().error = Some(ConnectError::fatal("no such table"));
    assert_fails(
        sink(),
        invalid,
        "the sink out (a test target) cannot start: no such table",
    )
    .await;
}

#[tokio::test]
async fn repartition_topic_cannot_be_published() {
    let (env, builder) = (TestEnv::new(), StreamsBuilder::like_kafka_streams());
    builder.event_time(EventTime::ordered());
    let by_value = builder
        .stream::<String, String>("in")
        .group_by(|_, value| value.clone());
    by_value.count().to_stream().to("out");
    let topology = builder.build().unwrap();
    let sources = topology.subtopologies().iter().flat_map(|s| &s.sources);
    let internal = sources.map(|topic| topic.full_name("app")).find(|name| name != "in");
    let app = env.app("a").sink(internal.unwrap(), Target::default());
    let error = app.start_on(env.cluster.clone(), topology).await.unwrap_err();
    assert_error(&error, ErrorKind::Configuration, "ordering markers");
}
