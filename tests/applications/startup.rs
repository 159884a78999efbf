//! An invalid setup makes `start` fail quickly with a typed, actionable error, and a valid one does not wait.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::support::{
    TIMEOUT, assert_error, cluster, cluster_with, end_txn::EndTxnGate, old_broker, start_app, word_count,
};
use millstream::{
    Error, ErrorKind, KafkaStreams, KafkaStreamsBuilder, ProcessingGuarantee,
    client::ClusterExt,
    cluster::{Cluster, memory::MemoryCluster},
    dsl::prelude::*,
};

/// `start` must detect any invalid setup within this time.
const START_TIMEOUT: Duration = Duration::from_secs(30);

fn app(dir: &std::path::Path) -> KafkaStreamsBuilder {
    KafkaStreams::builder("word-count")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir)
}

fn assert_error_mentions(error: &Error, kind: ErrorKind, parts: &[&str]) {
    for part in parts.iter().chain(&["what to do: "]) {
        assert_error(error, kind, part);
    }
}

async fn start_error(port: u16, guarantee: ProcessingGuarantee, startup_limit: Duration) -> Error {
    let dir = tempfile::tempdir().unwrap();
    let start = Instant::now();
    let error = app(dir.path())
        .bootstrap_servers(format!("127.0.0.1:{port}"))
        .processing_guarantee(guarantee)
        .startup_timeout(startup_limit)
        .start(word_count())
        .await
        .unwrap_err();
    assert!(start.elapsed() < START_TIMEOUT, "{:?}: {error}", start.elapsed());
    error
}

#[tokio::test]
async fn unreachable_broker_fails_start() {
    let port = millstream_test_broker::free_ports(1).unwrap()[0];
    let error = start_error(port, ProcessingGuarantee::AtLeastOnce, Duration::from_secs(2)).await;
    let address = format!("127.0.0.1:{port}");
    assert_error_mentions(
        &error,
        ErrorKind::BrokerUnavailable,
        &[&address, "check bootstrap_servers"],
    );
}

#[tokio::test]
async fn unresponsive_broker_fails_start() {
    let port = old_broker::start_silent();
    let error = start_error(port, ProcessingGuarantee::AtLeastOnce, Duration::from_secs(2)).await;
    assert_error_mentions(&error, ErrorKind::BrokerUnavailable, &["check bootstrap_servers"]);
}

#[tokio::test]
async fn unreachable_broker_fails_start_with_the_default_timeout() {
    let port = old_broker::start_silent();
    let error = start_error(port, ProcessingGuarantee::ExactlyOnce, Duration::from_secs(25)).await;
    assert_error_mentions(&error, ErrorKind::BrokerUnavailable, &["check bootstrap_servers"]);
}

#[tokio::test]
async fn broker_without_streams_groups_fails_start() {
    for early_access in [false, true] {
        for guarantee in [ProcessingGuarantee::AtLeastOnce, ProcessingGuarantee::ExactlyOnce] {
            let port = old_broker::start(early_access);
            let error = start_error(port, guarantee, Duration::from_secs(25)).await;
            assert_error_mentions(
                &error,
                ErrorKind::UnsupportedBroker,
                &[
                    "needs Kafka 4.2 or newer with streams groups enabled",
                    "use Apache Kafka 4.2 or newer",
                    "use Kafka 4.2 or newer with streams groups enabled",
                    "group_protocol(GroupProtocol::Classic)",
                ],
            );
        }
    }
}

#[tokio::test]
async fn missing_source_topic_fails_start() {
    let dir = tempfile::tempdir().unwrap();
    let start = Instant::now();
    let error = app(dir.path())
        .start_on(MemoryCluster::new(), word_count())
        .await
        .unwrap_err();
    assert!(start.elapsed() < START_TIMEOUT, "start failed too slowly");
    assert_error_mentions(
        &error,
        ErrorKind::MissingSourceTopic,
        &["source topics are missing: lines", "create the source topics"],
    );
}

#[tokio::test]
async fn joined_topics_with_different_partition_counts_fail_start() {
    let cluster = cluster();
    cluster.create_topic("two", 2, &[]).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    let table = builder.table::<String, String>("two");
    builder
        .stream::<String, String>("lines")
        .join(&table, |l, r| format!("{l}{r}"))
        .to("counts");
    let error = app(dir.path())
        .start_on(cluster, builder.build().unwrap())
        .await
        .unwrap_err();
    assert_error_mentions(
        &error,
        ErrorKind::IncorrectlyPartitioned,
        &[
            "lines has 3",
            "two has 2",
            "give joined topics the same number of partitions",
        ],
    );
}

/// The repartition topic has an explicit, different partition count, which only the group coordinator can detect.
#[tokio::test]
async fn join_with_a_mismatched_repartition_topic_fails() {
    let dir = tempfile::tempdir().unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    let table = builder.table::<String, String>("counts");
    builder
        .stream::<String, String>("lines")
        .repartition_with(Repartitioned::named("again").partitions(2))
        .join(&table, |l, r| format!("{l}{r}"))
        .for_each(|_, _| {});
    let start = Instant::now();
    let app = app(dir.path()).start_on(cluster(), builder.build().unwrap()).await;
    let error = match app {
        Err(error) => error,
        Ok(app) => app.until_running(START_TIMEOUT).await.unwrap_err(),
    };
    assert!(start.elapsed() < START_TIMEOUT, "{error}");
    assert_error_mentions(
        &error,
        ErrorKind::IncorrectlyPartitioned,
        &[
            "counts",
            "word-count-again-repartition",
            "give joined topics the same number of partitions",
        ],
    );
}

#[tokio::test]
async fn rule_violations_are_reported_first() {
    let dir = tempfile::tempdir().unwrap();
    let error = app(dir.path())
        .property("group.id", "mine")
        .stream_threads(0)
        .start(word_count())
        .await
        .unwrap_err();
    let parts = [
        "group.id is reserved",
        "stream_threads",
        "bootstrap_servers",
        "correct the configuration",
    ];
    assert_error_mentions(&error, ErrorKind::Configuration, &parts);
}

#[tokio::test]
async fn unknown_property_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    for (name, value) in [("no.such.property", "canary"), ("fetch.min.bytes", "canary")] {
        let error = app(dir.path())
            .bootstrap_servers(format!("127.0.0.1:{}", old_broker::start(false)))
            .property(name, value)
            .start(word_count())
            .await
            .unwrap_err();
        assert_error_mentions(&error, ErrorKind::Configuration, &[name, "correct the configuration"]);
        assert!(
            !format!("{error} {error:?}").contains("canary"),
            "the value may be a secret: {error:?}"
        );
    }
}

#[test]
fn duplicate_store_name_is_rejected() {
    let builder = StreamsBuilder::like_kafka_streams();
    let words = builder.stream::<String, String>("lines");
    let _ = words.group_by_key().count_with(Materialized::named("twice"));
    builder.table_with::<String, i64>("counts", Materialized::named("twice"));
    let error = builder.build().unwrap_err();
    let text = error.to_string();
    assert!(
        text.contains("twice") && text.contains("there is already another store of this name"),
        "{text}"
    );
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, String>("lines").to("counts");
    builder.add_state_store(Store::<String, i64>::key_value("twice"));
    builder.add_state_store(Store::<String, i64>::key_value("twice"));
    let text = builder.build().unwrap_err().to_string();
    assert!(
        text.contains("twice") && text.contains("there is already a store of this name"),
        "{text}"
    );
}

/// Released programs can rely on this, and the list of the public API does not show it.
#[test]
fn the_futures_of_an_instance_are_send_and_sync() {
    fn shared<T: Send + Sync>(_: T) {}
    let _never_called = |app: fn() -> KafkaStreamsBuilder, running: fn() -> KafkaStreams| {
        let options = millstream::CloseOptions::default();
        shared((app().start(word_count()), app().start_on(cluster(), word_count())));
        shared((app().dry_run(word_count()), app().run(word_count(), options)));
        shared((running().close(options), running().until_stopped()));
    };
}

/// A crash during a commit leaves offsets pending until a successor has fenced the transaction, or it has timed out.
#[tokio::test]
async fn an_open_transaction_does_not_delay_the_start_of_the_same_version() {
    let topology = || {
        let builder = StreamsBuilder::exact();
        let totals = builder.stream::<String, i64>("in").group_by_key().count();
        let by_total = totals.group_by(|_, total| (*total, *total));
        by_total.count().to_stream().to("out");
        builder.build().unwrap()
    };
    let (cluster, gate) = (cluster_with(&["in", "out"], 1), Arc::new(EndTxnGate::default()));
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [first, second] = (dirs.each_ref()).map(|dir| {
        let builder = KafkaStreams::builder("totals").state_dir(dir.path());
        builder.transaction_timeout(minutes(2))
    });
    let write = || cluster.write("in", StringSerde, I64Serde, [("a".to_owned(), 1)]);
    write().unwrap();
    let crashed = start_app(first, &cluster.through(gate.clone()), topology()).await;
    crashed.until_caught_up(TIMEOUT).await.unwrap();
    let mut groups = cluster.group_admin("test").unwrap();
    let commit = loop {
        gate.arm();
        write().unwrap();
        let mut commit = gate.request().await;
        if groups.committed("totals", TIMEOUT).is_err() {
            break commit;
        }
        commit.arrive().unwrap();
        commit.answer();
    };
    let started = tokio::time::timeout(TIMEOUT, start_app(second, &cluster, topology())).await;
    assert!(
        groups.committed("totals", TIMEOUT).is_err(),
        "the transaction has ended"
    );
    let _successor = started.expect("start-up waits for the transaction");
    drop(commit);
}
