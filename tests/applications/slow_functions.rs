//! Slow user functions, such as service calls. Commits, shutdown and other tasks do not wait for a whole batch of slow
//! records.

use std::time::{Duration, Instant};

use crate::support::{PARTITIONS, RawWriter, TIMEOUT, close, records_in, start_app};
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
    let builder = StreamsBuilder::new();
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
        .transaction_timeout(Duration::from_secs(1))
        .state_dir(dir.path());
    let app = start_app(starting, &cluster, slow_topology(Duration::from_millis(2))).await;
    let start = Instant::now();
    let mut done = 0;
    while done < 3_000 && start.elapsed() < Duration::from_secs(25) {
        tokio::time::sleep(Duration::from_millis(100)).await;
        done = records_in(&cluster, "out", Isolation::ReadCommitted);
    }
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
    let app = KafkaStreams::builder("slow").state_dir(dir.path());
    let app = start_app(app, &cluster, slow_topology(Duration::from_millis(20))).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let start = Instant::now();
    let closed = app.close(CloseOptions::default().timeout(Duration::from_secs(5))).await;
    let (took, committed) = (start.elapsed(), committed(&cluster));
    let what =
        format!("after 2 s of work closing took {took:.1?} and returned {closed:?}; committed offsets: {committed:?}");
    assert!(closed.is_ok() && took < Duration::from_secs(5), "{what}");
    assert!(committed.iter().any(|offset| *offset >= 30), "{what}");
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
        .commit_interval(Duration::from_millis(100))
        .state_dir(dir.path());
    let app = start_app(app, &cluster, slow_topology(Duration::from_millis(10))).await;
    let start = Instant::now();
    while committed(&cluster).len() < 3 && start.elapsed() < Duration::from_secs(10) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let (took, committed) = (start.elapsed(), committed(&cluster));
    app.close(CloseOptions::default().timeout(Duration::ZERO)).await.ok();
    assert_eq!(committed.len(), 3, "after {took:.1?}: {committed:?}");
}
