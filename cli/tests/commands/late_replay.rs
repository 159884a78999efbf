//! A dead letter outlives the retention of its record, and a replay that comes too late leaves another.

use std::time::UNIX_EPOCH;

use millstream::{
    cluster::{Cluster, StartOffset},
    prelude::*,
};

use crate::support::{command, run_with_dead_letters, succeed};

const MINUTE_MS: i64 = 60_000;

fn minutes_ago(minutes: i64) -> i64 {
    (UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 / MINUTE_MS - minutes) * MINUTE_MS
}

fn cluster(letters: (&str, &str), records: &[(Option<&str>, &str, i64)]) -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topics(&["in", "out", "all"], 1).unwrap();
    cluster.create_topic("failed", 1, &[letters]).unwrap();
    let writer = cluster.writer::<Option<String>, String>("in", OptionSerde::new(StringSerde), StringSerde);
    let mut writer = writer.unwrap();
    for (key, value, time) in records {
        writer.send_at(key.map(str::to_owned), *value, *time).unwrap();
    }
    writer.flush().unwrap();
    cluster
}

fn replay(cluster: &MemoryCluster) -> String {
    succeed(cluster, &["dead-letters", "replay", "failed", "--yes"])
}

fn values(cluster: &MemoryCluster, topic: &str) -> Vec<String> {
    let records = cluster.read(topic, OptionSerde::new(StringSerde), StringSerde).unwrap();
    records.into_iter().map(|(_, value)| value).collect()
}

#[tokio::test]
async fn a_letter_is_kept_and_replayed_with_the_key_and_time_of_its_record() {
    let old = minutes_ago(30 * 24 * 60);
    for settings in [("retention.ms", "604800000"), ("cleanup.policy", "compact")] {
        let cluster = cluster(settings, &[(None, "x", old), (None, "y", old + 1)]);
        let builder = StreamsBuilder::exact();
        let input = builder.stream::<Option<String>, String>("in");
        input.try_map_values(|text| text.parse::<i64>()).to("out");
        run_with_dead_letters(KafkaStreams::builder("shop"), &cluster, builder.build().unwrap()).await;
        cluster.clean_logs();
        let reader = cluster.reader("in", OptionSerde::new(StringSerde), StringSerde, StartOffset::Latest);
        let (mut reader, mut replayed) = (reader.unwrap(), Vec::new());
        replay(&cluster);
        let keep = |record: millstream::client::ReceivedRecord<_, _>| {
            replayed.push((record.key, record.value, record.timestamp_ms))
        };
        reader.read_to_end(keep).unwrap();
        assert_eq!(replayed, [(None, "x".to_owned(), old), (None, "y".to_owned(), old + 1)]);
    }
}

/// The amount `"7 "` fails until the program is corrected.
async fn sum_amounts(cluster: &MemoryCluster, is_corrected: bool, has_other_output: bool) {
    let builder = StreamsBuilder::exact();
    let parse = move |text: &String| (if is_corrected { text.trim() } else { text }).parse::<i64>();
    let amounts = builder.stream::<String, String>("in").try_map_values(parse);
    let windows = TimeWindows::of(minutes(1)).grace(seconds(10));
    let sums = amounts.group_by_key().windowed_by(windows).reduce(|a, b| a + b);
    let texts = sums.updates().map_values(i64::to_string);
    texts.to_keyed_by("out", |key| key.window.start.to_string());
    if has_other_output {
        amounts.to("all");
    }
    run_with_dead_letters(KafkaStreams::builder("shop"), cluster, builder.build().unwrap()).await;
}

/// Fails, corrects the program and replays. Returns the cluster after the corrected program has run.
async fn replay_after(next_record_ms: i64, has_other_output: bool) -> MemoryCluster {
    let (first, key) = (minutes_ago(10), Some("a"));
    let records = [
        (key, "5", first),
        (key, "7 ", first + 1),
        (key, "0", first + next_record_ms),
    ];
    let cluster = cluster(("retention.ms", "-1"), &records);
    sum_amounts(&cluster, false, has_other_output).await;
    replay(&cluster);
    sum_amounts(&cluster, true, has_other_output).await;
    cluster
}

#[tokio::test]
async fn a_replayed_record_counts_while_its_window_is_open() {
    let cluster = replay_after(2_000, false).await;
    assert_eq!(values(&cluster, "out").last().unwrap(), "12");
    assert_eq!(values(&cluster, "failed"), ["7 "]);
}

#[tokio::test]
async fn a_replayed_record_that_is_late_becomes_a_dead_letter_again() {
    for (has_other_output, report) in [(false, "1 to write"), (true, "--force repeats them")] {
        let cluster = replay_after(5 * MINUTE_MS, has_other_output).await;
        assert_eq!(values(&cluster, "failed"), ["7 ", "7 "]);
        let again = replay(&cluster);
        assert!(again.contains(report), "{again}");
    }
}

#[tokio::test]
async fn a_record_that_its_topic_would_not_keep_is_replayed_only_with_a_flag() {
    let cluster = cluster(("retention.ms", "-1"), &[(Some("a"), "7 ", minutes_ago(120))]);
    sum_amounts(&cluster, false, false).await;
    let (mut admin, one_hour) = (
        cluster.admin("test").unwrap(),
        ("retention.ms".to_owned(), "3600000".to_owned()),
    );
    admin.set_topic_configs("in", &[one_hour], seconds(1)).unwrap();
    let (outcome, _) = command(&cluster, &["dead-letters", "replay", "failed", "--yes"]);
    assert!(outcome.unwrap_err().to_string().contains("--accept-expired"));
    assert_eq!(values(&cluster, "in").len(), 1);
    succeed(
        &cluster,
        &["dead-letters", "replay", "failed", "--yes", "--accept-expired"],
    );
    assert_eq!(values(&cluster, "in").len(), 2);
}

#[tokio::test]
async fn a_replayed_record_that_deduplicate_forwards_leaves_no_letter() {
    let records = [(Some("a"), "7 ", minutes_ago(30)), (Some("a"), "1", minutes_ago(0))];
    let cluster = cluster(("retention.ms", "-1"), &records);
    for is_corrected in [false, true] {
        let builder = StreamsBuilder::exact();
        let parse = move |text: &String| (if is_corrected { text.trim() } else { text }).parse::<i64>();
        let amounts = builder.stream::<String, String>("in").try_map_values(parse);
        let distinct = amounts.deduplicate(|_, amount| *amount, minutes(1));
        distinct.map_values(i64::to_string).to("out");
        run_with_dead_letters(KafkaStreams::builder("shop"), &cluster, builder.build().unwrap()).await;
        replay(&cluster);
    }
    assert_eq!(
        [values(&cluster, "out"), values(&cluster, "failed")],
        [&["1", "7"][..], &["7 "]]
    );
}
