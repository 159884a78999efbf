//! Producing and consuming from outside an application, and waiting for it to catch up.
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use millstream::{
    ErrorKind,
    cluster::{Cluster, StartOffset, memory::MemoryCluster},
    internal::cluster::{GroupIdentity, NoopWaker, Producer, ProducerConfig, ProducerRecord, Step},
    partition_of,
    prelude::*,
    testing::Simulator,
};

use crate::support::{TIMEOUT, cached_word_count, caught_up_app, close, cluster_with, gated_word_count, start_app};

fn lines() -> impl Iterator<Item = (&'static str, &'static str)> {
    ["a b", "b", "b a"].into_iter().map(|line| ("poem", line))
}

#[test]
fn keys_are_partitioned_like_kafka_streams_and_null_keys_are_spread() {
    let cluster = cluster_with(&["words"], 3);
    let mut writer = cluster
        .writer("words", OptionSerde::new(StringSerde), I64Serde)
        .unwrap();
    let headers = Headers::new();
    headers.add("trace", Some(b"x"));
    for n in 0..30 {
        let key = format!("key {n}");
        writer.send_with_headers(key, n, Some(1_000 + n), &headers).unwrap();
    }
    // More records than the sticky partitioner sends to one partition in a row.
    for _ in 0..10_000 {
        writer.send(None, 0).unwrap();
    }
    writer.flush().unwrap();

    let mut reader = cluster
        .reader("words", OptionSerde::new(StringSerde), I64Serde, StartOffset::Earliest)
        .unwrap();
    let (mut with_key, mut keyless) = (0, [0; 3]);
    reader
        .read_to_end(|record| match record.key {
            Some(key) => {
                assert_eq!(record.partition, partition_of(key.as_bytes(), 3), "{key}");
                assert_eq!(record.timestamp_ms, 1_000 + record.value);
                assert_eq!(record.headers, [("trace".to_owned(), Some(b"x".to_vec()))]);
                with_key += 1;
            }
            None => keyless[usize::try_from(record.partition).unwrap()] += 1,
        })
        .unwrap();
    assert_eq!((with_key, keyless.iter().sum::<i32>()), (30, 10_000));
    assert!(keyless.iter().all(|count| *count > 0), "{keyless:?}");
}

#[test]
fn reader_resumes_at_its_position_and_a_late_reader_sees_only_new_records() {
    let cluster = cluster_with(&["words"], 3);
    cluster.write("words", StringSerde, I64Serde, [("a", 1)]).unwrap();
    let mut early = cluster
        .reader("words", StringSerde, I64Serde, StartOffset::Earliest)
        .unwrap();
    let mut late = cluster
        .reader("words", StringSerde, I64Serde, StartOffset::Latest)
        .unwrap();
    let next = |reader: &mut millstream::client::Reader<String, i64>| {
        reader
            .next(Duration::from_millis(50))
            .unwrap()
            .map(|record| record.value)
    };
    assert_eq!((next(&mut early), next(&mut late)), (Some(1), None));
    cluster.write("words", StringSerde, I64Serde, [("a", 2)]).unwrap();
    assert_eq!((next(&mut early), next(&mut late)), (Some(2), Some(2)));
    assert_eq!((next(&mut early), next(&mut late)), (None, None));
}

#[test]
fn read_and_write_errors_name_their_location() {
    let cluster = cluster_with(&["words"], 3);
    let missing = cluster.write("word", StringSerde, I64Serde, [("a", 1)]).unwrap_err();
    assert_eq!(missing.kind(), ErrorKind::MissingSourceTopic);
    let missing = cluster.read("word", StringSerde, I64Serde).unwrap_err();
    assert_eq!(missing.kind(), ErrorKind::MissingSourceTopic);
    assert!(format!("{missing:?}").contains("`word`"), "{missing:?}");

    cluster
        .write("words", StringSerde, StringSerde, [("a", "canary")])
        .unwrap();
    let serde_error = cluster.read("words", StringSerde, I64Serde).unwrap_err();
    assert_eq!(serde_error.kind(), ErrorKind::Processing);
    assert_eq!(
        (serde_error.context().topic.as_deref(), serde_error.context().offset),
        (Some("words"), Some(0))
    );
    assert!(!format!("{serde_error:?}").contains("canary"));
}

#[tokio::test]
async fn results_can_be_read_when_the_application_has_caught_up() {
    let cluster = cluster_with(&["lines", "counts"], 3);
    cluster.write("lines", StringSerde, StringSerde, lines()).unwrap();
    let folder = tempfile::tempdir().unwrap();
    // No periodic commit falls within the test, so `until_caught_up` returns only if it requests one.
    let app = KafkaStreams::builder("word-count")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .commit_interval(hours(1))
        .state_dir(folder.path());
    let gate = Arc::default();
    let app = start_app(app, &cluster, gated_word_count(Arc::clone(&gate))).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(app.lag().await.unwrap(), 0);
    let counts = BTreeMap::from_iter(cluster.read("counts", StringSerde, I64Serde).unwrap());
    assert_eq!(counts, BTreeMap::from([("a".to_owned(), 2), ("b".to_owned(), 3)]));

    // `until_caught_up` can leave a commit request pending, which would commit the new lines before the lag is read.
    let closed = gate.write().await;
    cluster.write("lines", StringSerde, StringSerde, lines()).unwrap();
    assert!(app.lag().await.unwrap() > 0, "nothing is committed yet");
    drop(closed);
    app.until_caught_up(TIMEOUT).await.unwrap();
    let counts = cluster.read("counts", StringSerde, I64Serde).unwrap();
    assert!(counts.contains(&("b".to_owned(), 6)), "{counts:?}");
    close(app).await;
}

/// Writes a record and leaves its transaction open. This simulates a topic that has no commit marker yet.
fn write_in_open_transaction(cluster: &MemoryCluster, topic: &str) -> Box<dyn Producer> {
    let config = ProducerConfig::new("coordinator", Some(&format!("late in {topic}")), TIMEOUT);
    let mut producer = cluster.producer(&config, Arc::new(NoopWaker)).unwrap();
    assert!(matches!(producer.poll_init_transactions(), Ok(Step::Done(()))));
    let topic = producer.topic(topic).unwrap();
    producer.begin_transaction().unwrap();
    let record = ProducerRecord::new(topic, 0, Some(b"b"), Some(b"b")).with_timestamp(0);
    producer.send(&record).unwrap();
    assert!(matches!(producer.poll_flush(), Ok(Step::Done(()))));
    producer
}

fn commit_transaction(mut producer: Box<dyn Producer>) {
    while let Step::Pending = producer.poll_commit(&[], &GroupIdentity::non_member("late")).unwrap() {}
}

/// The offsets of a transaction can become visible before its output records are readable.
#[tokio::test]
async fn catching_up_waits_until_results_are_readable() {
    let cluster = cluster_with(&["lines", "counts", "of-b"], 3);
    cluster.write("lines", StringSerde, StringSerde, lines()).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    let grouped = builder
        .stream::<String, String>("lines")
        .repartition_with(Repartitioned::named("spread"));
    grouped.to("counts");
    grouped.to_dynamic(|_: &String, _: &String| "of-b".to_owned());
    let folder = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("late")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(folder.path());
    let app = app.processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let app = caught_up_app(app, &cluster, builder.build().unwrap()).await;
    for topic in ["late-spread-repartition", "counts", "of-b"] {
        let results = write_in_open_transaction(&cluster, topic);
        let expected_lag = u64::from(topic.starts_with("late-"));
        assert_eq!(app.lag().await.unwrap(), expected_lag, "{topic}");
        let short_wait = tokio::time::timeout(Duration::from_millis(300), app.until_caught_up(TIMEOUT));
        assert!(short_wait.await.is_err(), "the records of {topic} are not readable yet");
        commit_transaction(results);
        app.until_caught_up(TIMEOUT).await.unwrap();
    }
    let copied = cluster.read("of-b", StringSerde, StringSerde).unwrap();
    assert_eq!(copied.len(), lines().count() + 2, "{copied:?}");
    close(app).await;
}

#[tokio::test]
async fn catching_up_ignores_records_before_a_latest_reset() {
    let cluster = cluster_with(&["lines", "counts"], 3);
    cluster.write("lines", StringSerde, StringSerde, lines()).unwrap();
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream(Consumed::<String, String>::topic("lines").offset_reset(OffsetReset::Latest))
        .to("counts");
    let folder = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("copy")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(folder.path());
    let app = caught_up_app(app, &cluster, builder.build().unwrap()).await;
    cluster
        .write("lines", StringSerde, StringSerde, [("poem", "new")])
        .unwrap();
    app.until_caught_up(TIMEOUT).await.unwrap();
    let copied = cluster.read("counts", StringSerde, StringSerde).unwrap();
    assert_eq!(copied, [("poem".to_owned(), "new".to_owned())]);
}

#[test]
fn simulator_accepts_old_timestamps() {
    let lines = (0..60).map(|n| ("poem".to_owned(), "a b".to_owned(), n * 1_000));
    let config = StreamsConfig::new("word-count").processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    let simulator = Simulator::new(config, cached_word_count())
        .topic("lines", 2)
        .topic("counts", 2)
        .timed_records("lines", StringSerde, StringSerde, lines);
    let mut compacted = 0;
    for seed in 0..200 {
        // Compaction is a rare fault, and any change to the start-up requests changes which seeds trigger it.
        if seed >= 20 && compacted > 0 {
            break;
        }
        let run = simulator.run(seed).unwrap();
        compacted += run.happened().get("topics compacted").copied().unwrap_or(0);
        let counts = run.read("counts", StringSerde, I64Serde).unwrap();
        assert_eq!(counts.iter().map(|(_, count)| *count).max(), Some(60), "seed {seed}");
    }
    assert!(compacted > 0);
}

#[test]
fn failed_simulation_has_a_readable_message() {
    let lines = (0..200).map(|n| ("poem".to_owned(), format!("word {n}")));
    let config = StreamsConfig::new("word-count").processing_guarantee(ProcessingGuarantee::AtLeastOnce);
    let failure = Simulator::new(config, cached_word_count())
        .topic("lines", 2)
        .topic("counts", 2)
        .records("lines", StringSerde, StringSerde, lines)
        .watch("counts", || {
            |record: &_| match record {
                millstream::testing::SeenRecord { offset: 20.., .. } => Err("too many".to_owned()),
                _ => Ok(()),
            }
        })
        .run(1)
        .unwrap_err();
    assert!(!failure.observed().is_empty());
    let text = format!("{failure:?}");
    assert!(
        text.len() < 300 && text.contains("too many") && text.contains("trace(1)"),
        "{text}"
    );
}
