//! One stream thread gives the same results from a backlog as from live input.

use millstream::prelude::*;

use crate::support::{self, cluster_with, latest, run_app, write_numbers};

const RECORDS: i64 = 3_000;
const GUARANTEES: [ProcessingGuarantee; 2] = [ProcessingGuarantee::ExactlyOnce, ProcessingGuarantee::AtLeastOnce];

fn cluster() -> MemoryCluster {
    support::init_logging();
    cluster_with(&["in", "other", "out"], 6)
}

/// Writes each number `n` with a timestamp of `n` seconds.
fn write(cluster: &MemoryCluster, topic: &str, numbers: std::ops::Range<i64>, key: fn(i64) -> i64) {
    write_numbers(cluster, topic, numbers.map(|n| (key(n), n, n * 1_000)));
}

/// Processes the backlog with empty state directories, and returns the sum of the last result of each key.
async fn total(cluster: &MemoryCluster, builder: &StreamsBuilder, guarantee: ProcessingGuarantee) -> i64 {
    let dir = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("backlog").state_dir(dir.path());
    let app = app.processing_guarantee(guarantee).commit_interval(millis(50));
    run_app(app, cluster, builder.build().unwrap()).await;
    latest(cluster).values().sum()
}

/// Applies `before` to the input, groups its results by a new key, and counts them in windows without a grace period.
fn counting(before: fn(KStream<i64, i64>) -> KStream<i64, i64>) -> StreamsBuilder {
    let builder = StreamsBuilder::like_kafka_streams();
    before(builder.stream::<i64, i64>("in"))
        .group_by(|_, n| n % 10)
        .windowed_by(TimeWindows::of(minutes(1)))
        .count()
        .to_stream()
        .map(|window, count| (format!("{window:?}"), count.unwrap_or(0)))
        .to("out");
    builder
}

async fn assert_complete(key: fn(i64) -> i64, before: fn(KStream<i64, i64>) -> KStream<i64, i64>) {
    for guarantee in GUARANTEES {
        let cluster = cluster();
        write(&cluster, "in", 0..RECORDS, key);
        assert_eq!(
            total(&cluster, &counting(before), guarantee).await,
            RECORDS,
            "{guarantee:?}"
        );
    }
}

fn through_a_table(stream: KStream<i64, i64>) -> KStream<i64, i64> {
    let table = stream.to_table_with(Materialized::named("rows"));
    table.to_stream().map_values(|n| n.unwrap_or(0))
}

#[tokio::test]
async fn hot_and_empty_partitions_lose_nothing() {
    assert_complete(|n| if n % 10 == 0 { n % 3 } else { 7 }, |stream| stream).await;
}

#[tokio::test]
async fn chained_repartitions_lose_nothing() {
    assert_complete(|n| n, |stream| stream.select_key(|_, n| n % 23).repartition()).await;
}

#[tokio::test]
async fn a_record_cache_before_the_repartition_loses_nothing() {
    assert_complete(|n| n, through_a_table).await;
}

#[tokio::test]
async fn a_sub_topology_that_feeds_itself_loses_nothing() {
    assert_complete(
        |n| n,
        |stream| {
            let table = stream.to_table_with(Materialized::named("rows"));
            stream.select_key(|_, n| n / 2).left_join(&table, |n, _| *n)
        },
    )
    .await;
}

#[tokio::test]
async fn tasks_wait_for_a_task_that_is_still_restoring() {
    let (cluster, guarantee) = (cluster(), ProcessingGuarantee::ExactlyOnce);
    // All of this state belongs to one task.
    let keys = (RECORDS..).filter(|key| millstream::partition_of(&key.to_be_bytes(), 6) == 5);
    write_numbers(&cluster, "in", keys.take(5_000).map(|key| (key, key, 0)));
    assert_eq!(total(&cluster, &counting(through_a_table), guarantee).await, 5_000);
    write(&cluster, "in", 0..RECORDS, |n| n);
    assert_eq!(
        total(&cluster, &counting(through_a_table), guarantee).await,
        5_000 + RECORDS
    );
}

#[tokio::test]
async fn a_join_waits_for_its_repartitioned_side() {
    for guarantee in GUARANTEES {
        let cluster = cluster();
        write(&cluster, "in", 0..RECORDS, |n| n % 50);
        write(&cluster, "other", 0..RECORDS, |n| n);
        let builder = StreamsBuilder::like_kafka_streams();
        let rekeyed = builder.stream::<i64, i64>("in").select_key(|_, n| *n);
        let other = builder.stream::<i64, i64>("other");
        let pairs = rekeyed.join_stream(&other, |_, _| 1_i64, JoinWindows::of(seconds(5)));
        pairs.select_key(|n, _| n.to_string()).to("out");
        assert_eq!(total(&cluster, &builder, guarantee).await, RECORDS, "{guarantee:?}");
    }
}

#[test]
fn topologies_that_do_not_depend_on_the_order_of_tasks_are_not_interleaved() {
    assert!(support::cached_word_count().plan().interleaving().is_empty());
    let builder = StreamsBuilder::like_kafka_streams();
    let _ = builder
        .stream::<i64, i64>("in")
        .group_by_key()
        .windowed_by(TimeWindows::of(minutes(1)))
        .count();
    assert!(builder.build().unwrap().plan().interleaving().is_empty());
}
