//! Invalid records: undeserializable keys and values, nulls, and invalid timestamps. Each either stops the instance
//! with an error that locates the record, or is skipped if so configured. The surrounding records are never lost.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod support;

use millstream::{
    Error, ErrorKind, KafkaStreams, KafkaStreamsBuilder, ProcessingGuarantee,
    client::ClusterExt,
    cluster::{Isolation, memory::MemoryCluster},
    dsl::{prelude::*, topology::Topology},
};
use support::{
    RawWriter, close, cluster, cluster_with, exactly_once_app, log, run_app, skip_unreadable, start_app, until, visit,
};

/// A marker that the bad records contain. It must never appear in logs or errors, which must not leak payloads.
const CANARY: &[u8] = b"canary-4711";

/// A record that is invalid in a stream of string keys and numeric values.
struct BadRecord {
    name: &'static str,
    key: Option<&'static [u8]>,
    value: Option<&'static [u8]>,
    timestamp: i64,
    /// Text that the error message must contain.
    message: &'static str,
}

const NUMBER: &[u8] = &7i64.to_be_bytes();
const BAD_RECORDS: [BadRecord; 5] = [
    BadRecord {
        name: "a key that is no text",
        key: Some(b"canary-4711 \xff\xfe"),
        value: Some(NUMBER),
        timestamp: 5,
        message: "key: ",
    },
    BadRecord {
        name: "a value of the wrong length",
        key: Some(CANARY),
        value: Some(CANARY),
        timestamp: 5,
        message: "value: ",
    },
    BadRecord {
        name: "no key where the type has no null",
        key: None,
        value: Some(NUMBER),
        timestamp: 5,
        message: "key: null",
    },
    BadRecord {
        name: "no value where the type has no null",
        key: Some(CANARY),
        value: None,
        timestamp: 5,
        message: "value: null",
    },
    BadRecord {
        name: "a time before the beginning",
        key: Some(CANARY),
        value: Some(NUMBER),
        timestamp: -1,
        message: "timestamp -1",
    },
];

fn copy_lines(timestamps: TimestampExtractor<String, i64>) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream(Consumed::<String, i64>::topic("lines").timestamps(timestamps))
        .to("counts");
    builder.build().unwrap()
}

fn app(dir: &std::path::Path) -> KafkaStreamsBuilder {
    exactly_once_app("copy", dir, millis(30))
}

/// Writes the bad record at offset 1, between two valid ones.
fn send_between_valid_records(cluster: &MemoryCluster, bad: &BadRecord) {
    let mut writer = RawWriter::new(cluster, "lines");
    let mut send = |key: Option<&[u8]>, value: Option<&[u8]>, timestamp| {
        writer.send(2, key, value, Some(timestamp));
        writer.flush();
    };
    send(Some(b"before"), Some(&1i64.to_be_bytes()), 1);
    send(bad.key, bad.value, bad.timestamp);
    send(Some(b"after"), Some(&2i64.to_be_bytes()), 9);
}

fn read_output(cluster: &MemoryCluster) -> Vec<(String, i64)> {
    let mut all = Vec::new();
    visit(cluster, "counts", Isolation::ReadCommitted, |key, value| {
        let key = String::from_utf8(key.to_vec()).unwrap();
        all.push((key, i64::from_be_bytes(value.try_into().unwrap())));
    });
    all
}

/// Formats an error chain with both `Display` and `Debug`.
fn format_error_chain(error: &Error) -> String {
    let mut text = format!("{error}\n{error:?}");
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        text += &format!("\n{error}\n{error:?}");
        cause = error.source();
    }
    text
}

fn assert_no_payload(name: &str, text: &str) {
    let canary = std::str::from_utf8(CANARY).unwrap();
    let as_list = CANARY.iter().map(u8::to_string).collect::<Vec<_>>().join(", ");
    assert!(
        !text.contains(canary) && !text.contains(&as_list),
        "{name}: a payload in {text}"
    );
}

#[tokio::test]
async fn bad_record_stops_the_instance_with_its_location_and_loses_no_neighbours() {
    log::start_capture();
    for bad in &BAD_RECORDS {
        let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
        let broken = start_app(app(dir.path()), &cluster, copy_lines(TimestampExtractor::Record)).await;
        // Write the records after start-up. Otherwise `start_on` might itself fail with the error.
        send_between_valid_records(&cluster, bad);
        until(bad.name, || broken.state().is_final()).await;
        let error = broken.error().unwrap();
        assert_eq!(error.kind(), ErrorKind::Processing, "{}: {error}", bad.name);
        let ctx = error.context();
        assert_eq!(
            (ctx.topic.as_deref(), ctx.partition, ctx.offset, ctx.task.as_deref()),
            (Some("lines"), Some(2), Some(1), Some("0_2")),
            "{}",
            bad.name
        );
        let text = error.to_string();
        assert!(ctx.operator.as_deref() == Some("KSTREAM-SOURCE-0000000000"), "{text}");
        assert!(text.contains(bad.message), "{}: {text}", bad.name);
        assert!(
            text.contains("what to do: correct the") && text.contains("skip such records"),
            "{text}"
        );
        assert_no_payload(bad.name, &format_error_chain(&error));
        drop(broken);
        // An instance that skips the record continues after it and does not repeat earlier records.
        let starting = app(dir.path()).handlers(skip_unreadable(None));
        let repaired = start_app(starting, &cluster, copy_lines(TimestampExtractor::LogAndSkip)).await;
        until(bad.name, || read_output(&cluster).len() >= 2).await;
        assert_eq!(
            read_output(&cluster),
            [("before".into(), 1), ("after".into(), 2)],
            "{}",
            bad.name
        );
        assert_eq!(repaired.metrics().records_dropped, 1, "{}", bad.name);
        close(repaired).await;
    }
    let log = log::captured();
    assert!(log.contains("a stream thread has failed"), "the log was not captured");
    assert_no_payload("the log", &log);
}

#[tokio::test]
async fn missing_timestamp_uses_partition_time_if_configured() {
    log::start_capture();
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    send_between_valid_records(&cluster, &BAD_RECORDS[4]);
    let app = start_app(app(dir.path()), &cluster, copy_lines(TimestampExtractor::PartitionTime)).await;
    until("three records", || read_output(&cluster).len() >= 3).await;
    let mut times = Vec::new();
    support::visit_records(&cluster, "counts", Isolation::ReadCommitted, |r| {
        times.push(r.timestamp)
    });
    assert_eq!(times, [1, 1, 9]);
    close(app).await;
}

/// Writes a number for each key, round-robin over the partitions, like a producer with a different partitioner.
fn write_with_other_partitioner(cluster: &MemoryCluster, topic: &str, keys: &[String]) {
    let mut writer = RawWriter::new(cluster, topic);
    for (partition, key) in (0..4).cycle().zip(keys) {
        writer.send(partition, Some(key.as_bytes()), Some(NUMBER), Some(1_795_000_000_000));
    }
    writer.flush();
}

#[tokio::test(flavor = "multi_thread")]
async fn join_of_differently_partitioned_topics_is_reported() {
    log::start_capture();
    let keys: Vec<String> = (0..2_000).map(|n| format!("key {n}")).collect();
    let cluster = cluster_with(&["orders", "customers"], 4);
    let orders = keys.iter().map(|key| (key.clone(), 7_i64));
    cluster.write("orders", StringSerde, I64Serde, orders).unwrap();
    write_with_other_partitioner(&cluster, "customers", &keys);
    let builder = StreamsBuilder::like_kafka_streams();
    let customers = builder.table::<String, i64>("customers");
    builder
        .stream::<String, i64>("orders")
        .join(&customers, |a, b| a + b)
        .to("sums");
    cluster.create_topics(&["sums"], 4).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("disagree").state_dir(dir.path());
    run_app(app, &cluster, builder.build().unwrap()).await;
    let warnings = log::captured();
    let warnings: Vec<&str> = warnings
        .lines()
        .filter(|line| line.contains("a join misses records") && !line.contains("spaced"))
        .collect();
    assert_eq!(warnings.len(), 1);
    assert!(
        warnings[0].contains("customers") && warnings[0].contains("murmur2_random"),
        "{}",
        warnings[0]
    );
}

#[tokio::test]
async fn abort_warning_names_the_operator_that_exceeded_the_transaction_timeout() {
    log::start_capture();
    let cluster = cluster_with(&["photos", "thumbnails"], 1);
    cluster
        .write("photos", StringSerde, I64Serde, [("a", 0), ("b", 1), ("c", 0)])
        .unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    let photos = builder.stream::<String, i64>("photos");
    // This large value fills a producer batch. Sending it begins the transaction, before `resize` starts to sleep.
    photos.map_values(|_| "x".repeat(300_000)).to("thumbnails");
    let resize = |_: &String, size: &i64| std::thread::sleep(millis(1_500) * u32::try_from(*size).unwrap());
    photos.peek_with(resize, "resize").to("thumbnails");
    let dir = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("photos")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .transaction_timeout(seconds(1))
        .state_dir(dir.path());
    let _app = start_app(app, &cluster, builder.build().unwrap()).await;
    let location = "task 0_0, operator resize, topic photos, partition 0, offset 1";
    let is_warning = |line: &str| line.contains("WARN") && line.contains(location);
    until("a warning names the operator", || {
        log::captured().lines().any(is_warning)
    })
    .await;
}

#[tokio::test]
async fn records_that_return_to_their_task_are_not_reported_as_a_join() {
    log::start_capture();
    let (cluster, dir) = (cluster_with(&["clicks", "distinct"], 4), tempfile::tempdir().unwrap());
    let clicks = (0..2_000_i64).map(|n| (format!("key {n}"), n));
    cluster.write("clicks", StringSerde, I64Serde, clicks).unwrap();
    let builder = StreamsBuilder::exact();
    let clicks = builder.stream::<String, i64>("clicks");
    clicks.deduplicate_with(|_, id| *id, hours(1), "seen").to("distinct");
    let app = KafkaStreams::builder("returns").state_dir(dir.path());
    let app = app.start_on(cluster.clone(), builder.build().unwrap()).await.unwrap();
    app.finish(seconds(60)).await.unwrap();
    assert_eq!(cluster.read("distinct", StringSerde, I64Serde).unwrap().len(), 2_000);
    let is_false_alarm = |line: &&str| line.contains("a join misses records") && line.contains("seen-return");
    assert_eq!(log::captured().lines().find(is_false_alarm), None);
}

#[tokio::test]
async fn a_join_of_topics_with_different_key_encodings_is_reported() {
    log::start_capture();
    let cluster = MemoryCluster::new();
    let builder = StreamsBuilder::like_kafka_streams();
    let dir = tempfile::tempdir().unwrap();
    cluster.create_topics(&["compact", "spaced"], 4).unwrap();
    for (topic, space) in [("compact", ""), ("spaced", " ")] {
        let records = (0..400_i64).map(|n| (format!("[1,{space}{n}]"), n));
        cluster.write(topic, StringSerde, I64Serde, records).unwrap();
    }
    let topic = |name: &str| Consumed::topic(name).with(json::<Vec<i64>>(), I64Serde);
    let _ = builder
        .stream(topic("compact"))
        .join(&builder.table(topic("spaced")), |a, b| a + b);
    let app = KafkaStreams::builder("encodings").state_dir(dir.path());
    run_app(app, &cluster, builder.build().unwrap()).await;
    assert!(
        log::captured()
            .lines()
            .any(|line| line.contains("a join misses records") && line.contains("spaced"))
    );
}

#[tokio::test]
async fn skipped_records_are_logged_once_with_a_count_and_the_first_error() {
    log::start_capture();
    let (cluster, dir) = (
        cluster_with(&["flood", "flood-letters"], 1),
        tempfile::tempdir().unwrap(),
    );
    cluster
        .write("flood", StringSerde, StringSerde, vec![("a", "bad"); 500])
        .unwrap();
    let builder = StreamsBuilder::exact();
    builder
        .stream(Consumed::<String, i64>::topic("flood").named("flood"))
        .for_each(|_, _| {});
    let app = KafkaStreams::builder("flooded").state_dir(dir.path());
    run_app(
        app.handlers(skip_unreadable(Some("flood-letters"))),
        &cluster,
        builder.build().unwrap(),
    )
    .await;
    let log = log::captured();
    let warnings = Vec::from_iter(
        log.lines()
            .filter(|line| line.contains("WARN") && line.contains("flood")),
    );
    // Closing the instance logs the rest.
    assert!((1..=2).contains(&warnings.len()), "{warnings:?}");
    for part in [
        "count=",
        "flood-0 offset 0",
        "value: ",
        "they are in the dead-letter topic",
    ] {
        assert!(warnings[0].contains(part), "{part}: {warnings:?}");
    }
}
