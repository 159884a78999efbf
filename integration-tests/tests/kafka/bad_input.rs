//! Tests errors that need a real broker: missing, deleted or recreated topics, and unreadable or oversized records.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millstream::cluster::kafka::Client;
use millstream::dsl::engine::{Handlers, LogAndContinue};
use millstream::prelude::*;
use millstream::{Error, ErrorKind};
use millstream_integration_tests::kafka::{KafkaServer, NewRecord, Observer};
use millstream_simulation::random::Lcg;
use tokio::runtime::Runtime;

use crate::support::{TIMEOUT, access_for, exactly_once, unique, until, wait_for};

/// Bad input must be reported within this time.
const DEADLINE: Duration = Duration::from_secs(30);

fn copy_topology(from: &str, to: &str) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder.stream::<String, i64>(from).to(to);
    builder.build().unwrap()
}

fn app(server: &KafkaServer, id: &str, dir: &tempfile::TempDir) -> KafkaStreamsBuilder {
    exactly_once(server.access(), id, dir.path())
}

fn wait_for_failure(app: &KafkaStreams) -> Error {
    let start = Instant::now();
    while !app.state().is_final() {
        assert!(start.elapsed() < DEADLINE, "still {}", app.state());
        std::thread::sleep(Duration::from_millis(20));
    }
    app.error().unwrap()
}

fn assert_error_mentions(error: &Error, kind: ErrorKind, parts: &[&str]) {
    assert_eq!(error.kind(), kind, "{error}");
    let text = error.to_string();
    for part in parts.iter().chain(&["what to do: "]) {
        assert!(text.contains(part), "no {part:?} in: {text}");
    }
}

fn a_missing_topic(server: &KafkaServer, runtime: &Runtime) {
    let dir = tempfile::tempdir().unwrap();
    let start = Instant::now();
    let started = runtime.block_on(app(server, "missing", &dir).start(copy_topology("nowhere", "nowhere-else")));
    assert!(start.elapsed() < DEADLINE, "{:?}", start.elapsed());
    assert_error_mentions(
        &started.unwrap_err(),
        ErrorKind::MissingSourceTopic,
        &["source topics are missing: nowhere", "create the source topics"],
    );
}

fn deleted_topic(server: &KafkaServer, runtime: &Runtime) {
    let observer = server.observer().unwrap();
    observer.create_topics(&["leaving", "left"], 2).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let app = runtime
        .block_on(app(server, "leaving-app", &dir).start(copy_topology("leaving", "left")))
        .unwrap();
    runtime.block_on(app.until_running(TIMEOUT)).unwrap();
    observer.delete_topic("leaving").unwrap();
    let error = wait_for_failure(&app);
    assert_eq!(error.kind(), ErrorKind::MissingSourceTopic, "{error}");
    assert!(error.to_string().contains("leaving"), "{error}");
}

/// Recreates the source topic. The application must continue, whether or not it has noticed the deletion in between.
fn recreated_topic(server: &KafkaServer, runtime: &Runtime) {
    let observer = server.observer().unwrap();
    observer.create_topics(&["returning", "returned"], 1).unwrap();
    let number = |key: &str, n: i64| NewRecord::new(key, n.to_be_bytes());
    let first = ["a", "b", "c"].map(|key| number(key, 1));
    observer.produce("returning", &first).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let app = runtime
        .block_on(app(server, "returning-app", &dir).start(copy_topology("returning", "returned")))
        .unwrap();
    wait_for_output(&observer, "returned", &["a", "b", "c"]);
    observer.delete_topic("returning").unwrap();
    std::thread::sleep(Duration::from_secs(2));
    observer.create_topic("returning", 1).unwrap();
    // The committed offset is beyond the end of the new topic, so the offset reset policy applies.
    observer.produce("returning", &[number("d", 2)]).unwrap();
    wait_for_output(&observer, "returned", &["a", "b", "c", "d"]);
    runtime.block_on(app.close(CloseOptions::default())).unwrap();
}

fn wait_for_output(observer: &Observer, topic: &str, expected: &[&str]) {
    let read = || observer.read_committed(topic).unwrap();
    until(&format!("{topic} has {expected:?}"), || read().len() >= expected.len());
    assert_eq!(read().iter().map(|r| r.key_text()).collect::<Vec<_>>(), expected);
}

fn undeserializable_record(server: &KafkaServer, runtime: &Runtime) {
    let observer = server.observer().unwrap();
    observer.create_topics(&["unread", "read"], 1).unwrap();
    let number = |key: &str, n: i64| NewRecord::new(key, n.to_be_bytes());
    let records = [
        number("before", 1),
        NewRecord::new("canary", "canary"),
        number("after", 2),
    ];
    observer.produce("unread", &records).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let broken = runtime
        .block_on(app(server, "unread-app", &dir).start(copy_topology("unread", "read")))
        .unwrap();
    let error = wait_for_failure(&broken);
    assert_error_mentions(
        &error,
        ErrorKind::Processing,
        &["value: ", "task 0_0", "topic unread", "partition 0", "offset 1"],
    );
    assert!(!format!("{error} {error:?}").contains("canary"), "{error:?}");
    drop(broken);
    let skipping = Handlers {
        deserialization: Arc::new(LogAndContinue),
        ..Handlers::default()
    };
    let repaired = app(server, "unread-app", &dir).handlers(skipping);
    let repaired = runtime
        .block_on(repaired.start(copy_topology("unread", "read")))
        .unwrap();
    wait_for_output(&observer, "read", &["before", "after"]);
    runtime.block_on(repaired.close(CloseOptions::default())).unwrap();
}

/// Stores bytes in a table whose changelog limits batches to 10,000 bytes, and writes each row's length to `<id>-out`.
fn limited_table(id: &str, topic_codec: &str) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let store = Materialized::<String, Vec<u8>>::named("rows")
        .topic_config("max.message.bytes", "10000")
        .topic_config("compression.type", topic_codec);
    let rows = builder.stream::<String, Vec<u8>>("sizes").to_table_with(store);
    rows.map_values(|row| row.len() as i64)
        .to_stream()
        .to(format!("{id}-out").as_str());
    builder.build().unwrap()
}

fn rows_and_dead_letters_that_are_too_large(server: &KafkaServer, runtime: &Runtime) {
    let observer = server.observer().unwrap();
    observer
        .create_topic_with("sizes", 1, &[("max.message.bytes", "2000000")])
        .unwrap();
    let (mut random, mut generator) = (vec![0], Lcg::new(1, 1));
    random.resize_with(20_000, || (generator.step() >> 56) as u8);
    // With a key of four bytes, a value of 9,924 bytes makes an uncompressed batch of exactly 10,000.
    let records = [
        NewRecord::new("fits", vec![0; 9_924]),
        NewRecord::new("over", vec![0; 9_925]),
        NewRecord::new("random", random),
        NewRecord::new("zeros", vec![0; 50_000]),
        NewRecord::new("huge", vec![0; 1_200_000]),
        NewRecord::new("last", [0]),
    ];
    observer.produce("sizes", &records).unwrap();
    let (plain, compressed) = (&["fits", "last"][..], &["fits", "over", "zeros", "last"][..]);
    for (id, client, codec, topic_codec, expected) in [
        ("native", Client::Native, "none", "producer", plain),
        ("native-lz4", Client::Native, "lz4", "producer", compressed),
        ("recompressed", Client::Native, "lz4", "uncompressed", plain),
        ("rdkafka", Client::Rdkafka, "none", "producer", plain),
        ("rdkafka-lz4", Client::Rdkafka, "lz4", "producer", compressed),
    ] {
        let (out, dead, dir) = (format!("{id}-out"), format!("{id}-dead"), tempfile::tempdir().unwrap());
        observer.create_topic(&out, 1).unwrap();
        observer
            .create_topic_with(&dead, 1, &[("max.message.bytes", "10000")])
            .unwrap();
        let handlers = Handlers {
            production: Arc::new(LogAndContinue),
            dead_letter_topic: Some(dead.as_str().into()),
            ..Handlers::default()
        };
        let app = exactly_once(&access_for(client, server), id, dir.path())
            .client(client)
            .property("compression.type", codec)
            .handlers(handlers);
        let app = runtime.block_on(app.start(limited_table(id, topic_codec))).unwrap();
        let caught_up = runtime.block_on(app.until_caught_up(TIMEOUT));
        assert!(caught_up.is_ok(), "{id}: {caught_up:?}");
        runtime.block_on(app.close(CloseOptions::default())).unwrap();
        wait_for_output(&observer, &out, expected);
        let changelog = observer.read_committed(&format!("{id}-rows-changelog")).unwrap();
        assert!(changelog.iter().all(|row| expected.contains(&row.key_text())), "{id}");
        let letters = observer.read_committed(&dead).unwrap();
        assert_eq!(letters.len(), records.len() - expected.len(), "{id}");
        for letter in letters {
            let has_omission_header = letter
                .headers
                .iter()
                .any(|(name, _)| name == "millstream.payload.omitted");
            assert_eq!(letter.value.is_none(), has_omission_header, "{id}");
        }
    }
}

#[test]
fn bad_input_errors_name_the_location_and_the_remedy() {
    let server = KafkaServer::shared().unwrap();
    let runtime = Runtime::new().unwrap();
    rows_and_dead_letters_that_are_too_large(&server, &runtime);
    a_missing_topic(&server, &runtime);
    undeserializable_record(&server, &runtime);
    deleted_topic(&server, &runtime);
    recreated_topic(&server, &runtime);
}

#[test]
fn small_records_reach_a_topic_that_rejects_batches_of_the_default_size() {
    let (server, runtime) = (KafkaServer::shared().unwrap(), Runtime::new().unwrap());
    let (observer, input) = (server.observer().unwrap(), unique("small"));
    observer.create_topic(&input, 1).unwrap();
    let keys: Vec<String> = (0..20_000).map(|n| n.to_string()).collect();
    let records: Vec<_> = keys.iter().map(|key| NewRecord::new(key.as_str(), [0; 8])).collect();
    observer.produce(&input, &records).unwrap();
    for client in [Client::Native, Client::Rdkafka] {
        for guarantee in [ProcessingGuarantee::ExactlyOnce, ProcessingGuarantee::AtLeastOnce] {
            let (id, dir) = (unique("small"), tempfile::tempdir().unwrap());
            observer
                .create_topic_with(&id, 1, &[("max.message.bytes", "10000")])
                .unwrap();
            let app = exactly_once(&access_for(client, &server), &id, dir.path());
            let app = app.client(client).processing_guarantee(guarantee);
            let app = app.property("compression.type", "none");
            let app = runtime.block_on(app.start(copy_topology(&input, &id))).unwrap();
            let caught_up = runtime.block_on(app.until_caught_up(TIMEOUT));
            assert!(caught_up.is_ok(), "{client:?}, {guarantee:?}: {caught_up:?}");
            runtime.block_on(app.close(CloseOptions::default())).unwrap();
            let written = wait_for("the last key is committed", || {
                let written = observer.read_committed(&id).unwrap();
                (written.last()?.key_text() == keys.last()?).then_some(written)
            });
            let mut written: Vec<_> = written.iter().map(|record| record.key_text()).collect();
            if guarantee == ProcessingGuarantee::AtLeastOnce {
                // An aborted attempt can have gaps, so the order is that of the last copies.
                let mut seen = HashSet::new();
                written = written.into_iter().rev().filter(|key| seen.insert(*key)).collect();
                written.reverse();
            }
            assert!(written == keys, "{client:?}, {guarantee:?}: {} keys", written.len());
        }
    }
}
