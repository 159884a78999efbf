//! `millstream dead-letters replay` neither repeats work nor invents records.

use millstream::prelude::*;

use crate::support::{run_with_dead_letters, succeed};

fn cluster(values: &[&str]) -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["in", "out", "failed"], 8).unwrap();
    cluster
        .write("in", StringSerde, StringSerde, values.iter().map(|value| ("a", *value)))
        .unwrap();
    cluster
}

/// Processes all input; failed records become dead letters.
async fn process(cluster: &MemoryCluster, define: fn(&KStream<String, String>)) {
    let builder = StreamsBuilder::like_kafka_streams();
    define(&builder.stream("in"));
    run_with_dead_letters(KafkaStreams::builder("shop"), cluster, builder.build().unwrap()).await;
}

/// Returns the values that a replay writes, and its report.
fn replay(cluster: &MemoryCluster, options: &[&str]) -> (Vec<String>, String) {
    let serde = || OptionSerde::new(StringSerde);
    let mut reader = cluster
        .reader("in", serde(), serde(), millstream::cluster::StartOffset::Latest)
        .unwrap();
    let report = succeed(
        cluster,
        &[&["dead-letters", "replay", "failed", "--yes"], options].concat(),
    );
    let mut values = Vec::new();
    reader
        .read_to_end(|record| values.push(record.value.unwrap_or_default()))
        .unwrap();
    (values, report)
}

#[track_caller]
fn assert_skipped(cluster: &MemoryCluster, options: &[&str], reason: &str) {
    let (values, report) = replay(cluster, options);
    assert!(values.is_empty() && report.contains(reason), "{values:?} {report}");
}

fn parse(input: &KStream<String, String>) {
    input.try_map_values(|text| text.parse::<i64>()).to("out");
}

fn parse_items(input: &KStream<String, String>) {
    parse(&input.flat_map_values(|order| order.split(',').map(str::to_owned).collect::<Vec<_>>()));
}

#[tokio::test]
async fn a_record_with_several_letters_is_sent_once() {
    let cluster = cluster(&["1", "x,,z", "x,y", "x,y"]);
    process(&cluster, parse_items).await;
    assert_eq!(replay(&cluster, &["--error", "empty"]).0, ["x,,z"]);
    assert_eq!(replay(&cluster, &[]).0, ["x,y", "x,y"]);
    assert_skipped(&cluster, &["--force"], "0 to write");
}

#[tokio::test]
async fn a_record_with_effects_before_or_after_its_failure_needs_force() {
    type Define = fn(&KStream<String, String>);
    let cases: [(&str, Define); 5] = [
        ("1,x", parse_items),
        ("x,y,1", parse_items),
        ("stored", |input| {
            parse(input);
            let _ = input.group_by_key().count();
        }),
        ("consumed", |input| {
            parse(input);
            input.for_each(|_, _| {});
        }),
        ("cached", |input| {
            parse(&input.group_by_key().count().to_stream().map_values(|_| String::new()))
        }),
    ];
    for (value, define) in cases {
        let cluster = cluster(&[value]);
        process(&cluster, define).await;
        assert_skipped(&cluster, &[], "already had effects");
        assert_skipped(&cluster, &["--include-unknown"], "already had effects");
        assert_eq!(replay(&cluster, &["--force"]).0, [value]);
    }
}

#[tokio::test]
async fn a_record_whose_aggregation_failed_had_no_effects() {
    let cluster = cluster(&["1", "x"]);
    process(&cluster, |input| {
        let last = |_: String, text: &String| text.parse::<i64>().unwrap().to_string();
        let grouped = input.group_by_key();
        let _ = grouped.reduce(last);
        let _ = grouped.windowed_by(TimeWindows::of(hours(1))).reduce(last);
    })
    .await;
    assert_eq!(replay(&cluster, &[]).0, ["x"]);
}

#[tokio::test]
async fn a_result_that_was_suppressed_across_a_restart_is_never_replayed() {
    let cluster = cluster(&[]);
    for time in [1_000, 100_000] {
        let mut writer = cluster.writer("in", StringSerde, StringSerde).unwrap();
        writer.send_at("a", "x", time).unwrap();
        writer.flush().unwrap();
        process(&cluster, |input| {
            let counts = input.group_by_key().windowed_by(TimeWindows::of(minutes(1))).count();
            let closed = counts.suppress(Suppressed::until_window_closes(BufferConfig::unbounded()));
            parse(&closed.to_stream().map(|window, _| (window.key.clone(), String::new())));
        })
        .await;
    }
    assert_skipped(&cluster, &[], "no source record");
    assert_skipped(&cluster, &["--force"], "no source record");
}

#[test]
fn hazardous_letters_are_replayed_only_with_a_flag_and_a_payload() {
    let cluster = cluster(&[]);
    let serde = || OptionSerde::new(StringSerde);
    let mut writer = cluster.writer("failed", serde(), serde()).unwrap();
    for (offset, key, value, header) in [
        ("0", Some("a"), Some("old"), ("trace", "7")),
        ("0", Some("a"), Some("old"), ("trace", "7")),
        // The same offset of a recreated topic.
        ("0", Some("a"), Some("new"), ("trace", "7")),
        ("1", None, None, ("trace", "7")),
        ("2", Some("a"), None, ("millstream.payload.omitted", "value")),
        ("3", Some("a"), Some("fatal"), ("millstream.replay", "task-failed")),
    ] {
        let headers = Headers::new();
        headers.add(header.0, Some(header.1.as_bytes()));
        for (name, text) in [("topic", "in"), ("partition", "0"), ("offset", offset)] {
            headers.add(&format!("__streams.errors.{name}"), Some(text.as_bytes()));
        }
        writer
            .send_with_headers(key.map(str::to_owned), value.map(str::to_owned), None, &headers)
            .unwrap();
    }
    writer.flush().unwrap();
    assert_skipped(&cluster, &[], "--include-unknown");
    assert_eq!(replay(&cluster, &["--include-unknown"]).0, ["old", "new"]);
    assert_skipped(&cluster, &[], "reads the record again");
    assert_eq!(replay(&cluster, &["--force"]).0, ["fatal"]);
    assert_skipped(&cluster, &["--force"], "payload was omitted");
    assert!(succeed(&cluster, &["dead-letters", "list", "failed"]).contains("payload was omitted"));
}

#[test]
fn a_letter_of_a_sink_is_skipped_with_its_danger() {
    let (cluster, headers) = (cluster(&["old", "new"]), Headers::new());
    for (name, text) in [("topic", "in"), ("partition", "0"), ("offset", "0"), ("sink", "table")] {
        headers.add(&format!("__streams.errors.{name}"), Some(text.as_bytes()));
    }
    let mut writer = cluster.writer("failed", StringSerde, StringSerde).unwrap();
    writer.send_with_headers("a", "old", None, &headers).unwrap();
    writer.flush().unwrap();
    assert_skipped(&cluster, &[], "overwrites any newer value");
    assert_eq!(replay(&cluster, &["--force"]).0, ["old"]);
}
