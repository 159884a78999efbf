//! Slow user functions, such as service calls. Commits, shutdown and other tasks do not wait for a whole batch of slow
//! records.

use std::time::Duration;

use crate::support::{PARTITIONS, RawWriter, TIMEOUT, close, records_in, start_app, until};
use millstream::{
    CloseOptions, KafkaStreams, ProcessingGuarantee,
    cluster::{Isolation, memory::MemoryCluster},
    dsl::prelude::*,
};

/// Returns a cluster with `records` records in each partition of `in`, and an empty topic `out`.
fn cluster(partitions: i32, records: usize) -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topic("in", partitions, &[]).unwrap();
    cluster.create_topic("out", PARTITIONS, &[]).unwrap();
    let mut writer = RawWriter::new(&cluster, "in");
    for n in 0..partitions * i32::try_from(records).unwrap() {
        writer.send(n % partitions, None, Some(b"Main Street 1"), None);
    }
    writer.flush();
    cluster
}

/// Returns a topology that sleeps for `delay` per record. Its results are large enough to fill producer batches, so the
/// transaction begins long before the commit.
fn slow_topology(delay: Duration) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<Option<String>, String>("in")
        .map_values(move |address| {
            std::thread::sleep(delay);
            address.repeat(300)
        })
        .to("out");
    builder.build().unwrap()
}

fn committed(cluster: &MemoryCluster) -> Vec<i64> {
    cluster.committed_offsets("slow").iter().map(|o| o.offset).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backlog_of_slow_records_is_committed_incrementally() {
    let cluster = cluster(1, 3_000);
    let dir = tempfile::tempdir().unwrap();
    // 1000 records take twice the transaction timeout.
    let starting = KafkaStreams::builder("slow")
        .processing_guarantee(ProcessingGuarantee::ExactlyOnce)
        .transaction_timeout(Duration::from_secs(3))
        .state_dir(dir.path());
    let app = start_app(starting, &cluster, slow_topology(Duration::from_millis(6))).await;
    for offset in [1_000, 2_000, 3_000] {
        let is_committed = || committed(&cluster).iter().sum::<i64>() >= offset;
        until("1000 more records are committed", is_committed).await;
    }
    let done = records_in(&cluster, "out", Isolation::ReadCommitted);
    let metrics = app.metrics();
    app.close(CloseOptions::default().timeout(Duration::ZERO)).await.ok();
    assert_eq!(done, 3_000, "results are missing: {metrics:?}");
    assert_eq!(metrics.aborts, 0, "{metrics:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn until_caught_up_does_not_interrupt_a_backlog_with_commits() {
    let cluster = cluster(1, 400);
    let dir = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("slow")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .commit_interval(Duration::from_secs(3_600))
        .state_dir(dir.path());
    let app = start_app(app, &cluster, slow_topology(Duration::from_millis(5))).await;
    app.until_caught_up(TIMEOUT).await.unwrap();
    assert_eq!(committed(&cluster), [400]);
    // A request from before the first fetch causes a commit too.
    let commits = app.metrics().commits;
    assert!(commits <= 3, "{commits} commits");
    close(app).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_finishes_the_current_record_and_commits() {
    let cluster = cluster(1, 1_000);
    let dir = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("slow")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir.path());
    let app = start_app(app, &cluster, slow_topology(Duration::from_millis(20))).await;
    until("records are processed", || app.metrics().records_processed >= 30).await;
    close(app).await;
    let committed = committed(&cluster);
    // Finishing the fetched batch would commit all 1000 records.
    assert!(matches!(committed[..], [30..350]), "{committed:?}");
    let written = records_in(&cluster, "out", Isolation::ReadCommitted);
    assert_eq!(
        committed,
        [i64::try_from(written).unwrap()],
        "the committed offset must equal the number of results"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_tasks_of_one_thread_do_not_starve_each_other() {
    let cluster = cluster(3, 1_000);
    let dir = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("slow")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .commit_interval(Duration::from_millis(100))
        .state_dir(dir.path());
    let app = start_app(app, &cluster, slow_topology(Duration::from_millis(10))).await;
    let served_tasks = || committed(&cluster).into_iter().filter(|offset| *offset > 0).count();
    until("every task has committed a record", || served_tasks() == 3).await;
    let committed = committed(&cluster);
    app.close(CloseOptions::default().timeout(Duration::ZERO)).await.ok();
    // A task that kept the thread for its whole backlog would account for 1000 records.
    assert!(committed.iter().sum::<i64>() < 1_000, "{committed:?}");
}
