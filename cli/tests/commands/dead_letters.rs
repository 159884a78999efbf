//! Tests of `millstream dead-letters`: escaped listing and exactly-once replay.

use std::time::Duration;

use crate::support::{TIMEOUT, fail, run_with_dead_letters, succeed};
use millstream::{
    client::ReceivedRecord,
    cluster::{Cluster, StartOffset},
    prelude::*,
};
use millstream_cli::Exit;

const ANSI: &str = "evil\u{1b}[2J\u{9b}31m";

type Text = Option<String>;

/// Runs an application that accepts only numbers, so that other records become dead letters.
async fn cluster_with_dead_letters() -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["text", "numbers", "failed"], 2).unwrap();
    let mut text = cluster.writer("text", StringSerde, StringSerde).unwrap();
    let headers = Headers::new();
    headers.add("trace", Some(b"7"));
    for (at, (key, value)) in [("a", "1"), ("a", "one"), (ANSI, "two"), ("b", "three"), ("b", "2")]
        .iter()
        .enumerate()
    {
        let time = 1_000 * (i64::try_from(at).unwrap() + 1);
        text.send_with_headers(*key, *value, Some(time), &headers).unwrap();
    }
    text.flush().unwrap();

    let builder = StreamsBuilder::like_kafka_streams();
    let stream = builder.stream::<String, String>("text");
    stream.try_map_values(|text| text.parse::<i64>()).to("numbers");
    let app = KafkaStreams::builder("parse")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .commit_interval(Duration::from_millis(30));
    run_with_dead_letters(app, &cluster, builder.build().unwrap()).await;
    cluster
}

/// Returns the records in the source topic after the five original ones.
fn replayed_records(cluster: &MemoryCluster) -> Vec<ReceivedRecord<Text, Text>> {
    let serde = || OptionSerde::new(StringSerde);
    let mut reader = cluster.reader("text", serde(), serde(), StartOffset::Earliest).unwrap();
    let mut records = Vec::new();
    reader.read_to_end(|record| records.push(record)).unwrap();
    records.sort_by_key(|record| (record.timestamp_ms, record.offset));
    // The first record with each timestamp is the original.
    let mut seen = std::collections::BTreeSet::new();
    records.retain(|record| !seen.insert(record.timestamp_ms));
    records
}

fn values(cluster: &MemoryCluster) -> Vec<String> {
    replayed_records(cluster)
        .into_iter()
        .filter_map(|record| record.value)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn listed_letters_are_escaped() {
    let cluster = cluster_with_dead_letters().await;
    let text = succeed(&cluster, &["dead-letters", "list", "failed"]);
    assert!(text.contains(r"key evil\u{1b}[2J\u{9b}31m"), "{text}");
    assert!(
        text.contains("from text-") && text.contains("dead letters: 3"),
        "{text}"
    );
    assert!(!text.chars().any(|c| c.is_control() && c != '\n'), "{text}");
    assert!(!text.contains("three"), "value printed without --values: {text}");
    assert!(succeed(&cluster, &["dead-letters", "list", "failed", "--values"]).contains("value three"));

    let json = succeed(&cluster, &["--json", "dead-letters", "list", "failed", "--key", ANSI]);
    assert!(!json.chars().any(|c| c.is_control() && c != '\n'), "{json}");
    let value: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(
        (&value["key"], &value["source"]["topic"]),
        (&ANSI.into(), &"text".into())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filters_select_matching_letters() {
    let cluster = cluster_with_dead_letters().await;
    for (filter, count) in [
        (&["--key", "b"][..], 1),
        (&["--error", "INVALID digit"], 3),
        (&["--error", "no such error"], 0),
        (&["--since", "1970-01-01T00:00:03Z"], 2),
        (
            &["--since", "1970-01-01T00:00:03Z", "--until", "1970-01-01T00:00:04Z"],
            1,
        ),
    ] {
        let text = succeed(&cluster, &[&["dead-letters", "list", "failed"], filter].concat());
        assert!(text.contains(&format!("dead letters: {count}")), "{filter:?}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_letter_is_replayed_once_across_runs_and_filters() {
    let cluster = cluster_with_dead_letters().await;
    succeed(&cluster, &["dead-letters", "replay", "failed", "--dry-run"]);
    let failure = fail(&cluster, &["dead-letters", "replay", "failed"]);
    assert_eq!(failure.exit, Exit::Refused, "not confirmed");
    assert_eq!(values(&cluster), Vec::<String>::new());

    for _ in 0..2 {
        succeed(&cluster, &["dead-letters", "replay", "failed", "--yes", "--key", "b"]);
        assert_eq!(values(&cluster), ["three"]);
    }
    for _ in 0..2 {
        succeed(&cluster, &["dead-letters", "replay", "failed", "--yes"]);
        assert_eq!(values(&cluster), ["one", "two", "three"]);
    }
    let replayed = replayed_records(&cluster);
    assert_eq!(replayed[1].key.as_deref(), Some(ANSI));
    assert_eq!(replayed[1].timestamp_ms, 3_000);
    assert_eq!(
        replayed[1].headers,
        [("trace", "7"), ("millstream.replayed", "")].map(|(name, value)| (name.to_owned(), Some(value.into())))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn letters_of_deleted_topic_are_not_replayed() {
    let cluster = cluster_with_dead_letters().await;
    let mut admin = cluster.admin("test").unwrap();
    admin.delete_topics(&["text".to_owned()], TIMEOUT).unwrap();
    let text = succeed(&cluster, &["dead-letters", "replay", "failed", "--yes"]);
    assert!(text.contains("the topic does not exist"), "{text}");
    cluster.create_topics(&["text"], 1).unwrap();
    succeed(&cluster, &["dead-letters", "replay", "failed", "--yes"]);
    assert_eq!(cluster.read("text", StringSerde, StringSerde).unwrap().len(), 3);
}

#[test]
fn missing_topic_is_named_in_the_error() {
    let failure = fail(&MemoryCluster::new(), &["dead-letters", "list", "fialed"]);
    assert_eq!(failure.exit, Exit::Missing);
    assert!(failure.message.contains("fialed"), "{failure}");
}
