//! Metrics agree with the cluster: lag with the offsets, and restored records with the changelog.

use std::time::{Duration, Instant};

use crate::support::{
    self, Lines, PARTITIONS, TIMEOUT, close, cluster, cluster_with, cluster_with_heartbeat, records_in, running_app,
    skip_failed, start_app, until, wait_for_counts, word_count,
};
use millstream::{
    cluster::Isolation,
    metrics::{DropReason, MetricsReport, TaskReport},
    prelude::*,
};

async fn wait_for_report(app: &MetricsHandle, what: &str, condition: impl Fn(&MetricsReport) -> bool) -> MetricsReport {
    let start = Instant::now();
    loop {
        let report = app.report();
        if condition(&report) {
            return report;
        }
        assert!(start.elapsed() < TIMEOUT, "timed out waiting for {what}: {report:#?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Returns the total lag of a topic.
fn lag(report: &MetricsReport, topic: &str) -> u64 {
    let partitions = report.tasks.iter().flat_map(|task| &task.partitions);
    let lags = partitions
        .filter(|p| *p.topic == *topic)
        .map(|p| p.lag_records.unwrap_or(999));
    lags.sum()
}

/// A task with two input partitions waits until both have records. Until then, the records that it has count as lag.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_counts_unprocessed_records() {
    let cluster = cluster_with(&["left", "right", "out"], PARTITIONS);
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<String, String>("left")
        .merge(&builder.stream::<String, String>("right"))
        .to("out");
    let dir = tempfile::tempdir().unwrap();
    let starting = KafkaStreams::builder("lag")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .max_task_idle(Duration::from_secs(3600))
        .commit_interval(Duration::from_millis(30))
        .state_dir(dir.path());
    let app = running_app(starting, &cluster, builder.build().unwrap()).await;
    let metrics = app.metrics_handle();

    let records = |n: i32| (0..n).map(|n| (n.to_string(), "record"));
    cluster.write("left", StringSerde, StringSerde, records(100)).unwrap();
    let waiting = wait_for_report(&metrics, "lag", |r| lag(r, "left") == 100 && lag(r, "right") == 0).await;
    assert_eq!(waiting.lag_records(), 100);
    assert!(
        waiting.lag_seconds() > 0.0 && waiting.lag_seconds() < 60.0,
        "{waiting:#?}"
    );
    assert_eq!(waiting.counters.records_processed, 0);
    let later = wait_for_report(&metrics, "growing lag", |r| r.lag_seconds() > waiting.lag_seconds()).await;
    assert!(later.at_ms > waiting.at_ms);

    // Now the older records of `left` are processed. The records of `right` wait, because `left` is empty again.
    cluster.write("right", StringSerde, StringSerde, records(100)).unwrap();
    let after = wait_for_report(&metrics, "progress", |r| lag(r, "left") == 0 && lag(r, "right") == 100).await;
    assert_eq!(after.counters.records_processed, 100);
    let ends: i64 = partitions(&after, "left").map(|p| p.end.unwrap()).sum();
    assert_eq!(ends, 100);

    let committed = |r: &MetricsReport| partitions(r, "left").all(|p| p.committed == p.end);
    let done = wait_for_report(&metrics, "a commit", committed).await;
    assert!(partitions(&done, "left").all(|p| p.end_to_end_latency.count >= 1 && p.lag_seconds == Some(0.0)));
    assert!(
        partitions(&done, "right").all(|p| p.end_to_end_latency.count == 0),
        "{done:#?}"
    );
    let commits: u64 = done.threads.iter().map(|thread| thread.commits).sum();
    let timed: u64 = done.threads.iter().map(|thread| thread.commit_latency.count).sum();
    assert!(commits > 0 && commits == timed && done.threads[0].last_commit_ms.unwrap() > 0);
    assert!(done.openmetrics().contains(r#"topic="right",partition="0"} "#));
    close(app).await;
    assert!(metrics.report().tasks.is_empty());
}

fn partitions<'a>(
    report: &'a MetricsReport,
    topic: &'a str,
) -> impl Iterator<Item = &'a millstream::metrics::PartitionReport> {
    let all = report.tasks.iter().flat_map(|task: &TaskReport| &task.partitions);
    all.filter(move |p| *p.topic == *topic)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_record_count_matches_the_changelog() {
    let cluster = cluster();
    let mut lines = Lines::new(&cluster);
    lines.send_many(200);
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let first = start_app(support::app(dirs[0].path()), &cluster, word_count()).await;
    wait_for_counts(&cluster, &lines.words).await;
    close(first).await;

    let changelog = records_in(&cluster, "word-count-counts-changelog", Isolation::ReadCommitted) as u64;
    let second = running_app(support::app(dirs[1].path()), &cluster, word_count()).await;
    let report = second.metrics_handle().report();
    assert_eq!(report.stores.len(), PARTITIONS as usize);
    let restored: u64 = report.stores.iter().map(|store| store.restored_records).sum();
    assert_eq!((restored, report.counters.records_restored), (changelog, changelog));
    for store in &report.stores {
        assert_eq!((&*store.store, store.is_copy), ("counts", false));
        assert_eq!((store.remaining_records, store.remaining_seconds), (Some(0), Some(0.0)));
    }
    close(second).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standby_stores_are_reported_separately_from_active_ones() {
    let cluster = cluster_with_heartbeat(200, &["lines", "counts"], PARTITIONS);
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut apps = Vec::new();
    for dir in &dirs {
        let app = support::app(dir.path()).standby_replicas(1);
        apps.push(support::running_app(app, &cluster, word_count()).await);
    }
    // Each instance has standby replicas of the other instance's tasks, so both instances report every store.
    let reports = || -> Vec<_> { apps.iter().map(|app| app.metrics_handle().report()).collect() };
    let standbys = || -> Vec<_> {
        let stores = reports().into_iter().flat_map(|report| report.stores);
        stores.filter(|store| store.is_copy).collect()
    };
    let tasks = PARTITIONS as usize;
    let is_shared = |r: &MetricsReport| (1..tasks).contains(&r.stores.iter().filter(|store| store.is_copy).count());
    let is_balanced = |r: &MetricsReport| r.tasks.len() == tasks && r.stores.len() == tasks && is_shared(r);
    until("the assignment", || {
        reports().iter().all(is_balanced) && standbys().len() == tasks
    })
    .await;
    let mut lines = Lines::new(&cluster);
    lines.send_many(200);
    wait_for_counts(&cluster, &lines.words).await;
    let changes = records_in(&cluster, "word-count-counts-changelog", Isolation::ReadCommitted) as u64;
    let replicated = || standbys().iter().map(|store| store.restored_records).sum::<u64>();
    let is_caught_up = || standbys().iter().all(|store| store.remaining_records == Some(0));
    until("the standby replicas", || replicated() == changes && is_caught_up()).await;
    let text: String = reports().iter().map(MetricsReport::openmetrics).collect();
    assert!(text.contains(r#"role="standby"} "#) && text.contains(r#"role="active"} "#));
    for app in apps {
        close(app).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_records_have_a_reason() {
    let cluster = cluster_with(&["in", "out"], 1);
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<Option<String>, String>("in")
        .try_map_values(|value: &String| value.parse::<i64>())
        .group_by_key()
        .count()
        .to_stream()
        .to("out");
    let dir = tempfile::tempdir().unwrap();
    let starting = KafkaStreams::builder("dropped")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .handlers(skip_failed())
        .state_dir(dir.path());
    let app = start_app(starting, &cluster, builder.build().unwrap()).await;
    let mut values = vec![(None, "1"); 3];
    values.extend([(Some("a".to_owned()), "no number"), (Some("a".to_owned()), "2")]);
    cluster
        .write("in", OptionSerde::new(StringSerde), StringSerde, values)
        .unwrap();
    let metrics = app.metrics_handle();
    let report = wait_for_report(&metrics, "dropped records", |r| r.dropped.total() == 4).await;
    assert_eq!(report.dropped.of(DropReason::Null), 3);
    assert_eq!(report.dropped.of(DropReason::Processing), 1);
    assert_eq!(report.counters.records_dropped, 4);
    assert_eq!(report.tasks[0].dropped, report.dropped);
    close(app).await;
    assert_eq!(metrics.report().dropped.total(), 4, "counters must survive close");
}
