//! Error handling in a running application.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use crate::support::{
    self, Lines, app, close, cluster, error_of, running_app, start_app, transactional_producer, wait_for_counts,
    word_count,
};
use futures::StreamExt;
use millstream::{
    ErrorKind, State, UncaughtAction,
    cluster::memory::{MemoryCluster, RequestKind},
};

#[tokio::test]
async fn processing_error_stops_the_instance_and_names_the_record() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let app = start_app(app(dir.path()), &cluster, word_count()).await;
    let changes = app.state_changes();
    let mut lines = Lines::new(&cluster);
    lines.send_many(9);
    lines.send_all(&["poison"]);
    let error = error_of(&app).await;
    assert_eq!(error.kind(), ErrorKind::Processing);
    assert_eq!(error.context().topic.as_deref(), Some("lines"));
    assert_eq!((error.context().partition, error.context().offset), (Some(0), Some(3)));
    assert_eq!(error.context().task.as_deref(), Some("0_0"));
    assert_eq!(app.state(), State::Error);
    let states: Vec<State> = changes.collect().await;
    assert_eq!(states.last(), Some(&State::Error));
    assert!(app.until_stopped().await.is_err());
    let is_first_input_partition =
        |o: &millstream::cluster::OffsetToCommit| &*o.partition.topic == "lines" && o.partition.partition == 0;
    let committed = cluster
        .committed_offsets("word-count")
        .into_iter()
        .find(is_first_input_partition)
        .map_or(0, |o| o.offset);
    assert!(committed <= 3, "committed past the failing record: {committed}");
}

#[tokio::test]
async fn replaced_thread_resumes_from_the_last_commit() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let mut lines = Lines::new(&cluster);
    lines.send_many(30);
    let failures = Arc::new(AtomicU32::new(0));
    let failure_counter = failures.clone();
    let starting = app(dir.path()).on_uncaught_error(move |_| {
        failure_counter.fetch_add(1, SeqCst);
        UncaughtAction::ReplaceThread
    });
    let app = running_app(starting, &cluster, support::word_count_failing(3)).await;
    lines.send("flaky");
    lines.send_many(30);
    lines.assert_counted_once(&cluster).await;
    assert_eq!(failures.load(SeqCst), 3);
    assert_eq!(app.metrics().failed_threads, 3);
    close(app).await;
}

#[tokio::test]
async fn one_instance_can_shut_down_the_application() {
    let cluster = cluster();
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut lines = Lines::new(&cluster);
    let stop_all = |_: &millstream::Error| UncaughtAction::ShutdownApplication;
    let first = start_app(app(dirs[0].path()).on_uncaught_error(stop_all), &cluster, word_count()).await;
    let second = start_app(app(dirs[1].path()).on_uncaught_error(stop_all), &cluster, word_count()).await;
    lines.send_all(&["poison"]);
    let mut kinds = [error_of(&first).await.kind(), error_of(&second).await.kind()];
    kinds.sort_by_key(|k| *k == ErrorKind::ShutdownRequested);
    assert_eq!(kinds, [ErrorKind::Processing, ErrorKind::ShutdownRequested]);
}

#[tokio::test]
async fn missing_source_topics_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = MemoryCluster::new();
    let error = app(dir.path())
        .missing_topic_timeout(Duration::from_millis(300))
        .start_on(cluster.clone(), word_count())
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::MissingSourceTopic);
    assert!(error.message().contains("lines"), "{error}");
    // The backoff is at most 500 ms, so waiting for the default timeout of 10 s would take over 20 requests.
    let requests = cluster.requests(RequestKind::Admin);
    assert!(requests < 15, "{requests} requests");
}

#[tokio::test]
async fn instance_recovers_after_its_producer_is_fenced() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let mut lines = Lines::new(&cluster);
    let app = running_app(app(dir.path()), &cluster, word_count()).await;
    let id = format!("word-count-{}-1", app.process_id());
    for round in 0..10 {
        lines.send_many(200);
        tokio::time::sleep(Duration::from_millis(7)).await;
        let _fencing_producer = transactional_producer(&cluster, &id, Duration::from_secs(10));
        lines.send_many(50);
        // A descheduled stream thread would see all rounds as one fencing, so let it recover from the first ones.
        if round < 3 {
            wait_for_counts(&cluster, &lines.words).await;
        }
    }
    lines.assert_counted_once(&cluster).await;
    assert!(app.metrics().aborts >= 2, "{:?}", app.metrics());
    close(app).await;
}

#[tokio::test]
async fn several_threads_share_the_tasks_of_an_instance() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let mut lines = Lines::new(&cluster);
    let app = running_app(app(dir.path()).stream_threads(3), &cluster, word_count()).await;
    for _ in 0..50 {
        lines.send_many(20);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    lines.assert_counted_once(&cluster).await;
    drop(app);
    let app = running_app(self::app(dir.path()).stream_threads(2), &cluster, word_count()).await;
    lines.send_many(20);
    lines.assert_counted_once(&cluster).await;
    let restored = app.metrics().records_restored;
    let on_disk = cfg!(feature = "rocksdb");
    assert_eq!(restored == 0, on_disk, "dropping the handle closes cleanly: {restored}");
    close(app).await;
}

#[tokio::test]
async fn too_many_uncommitted_bytes_force_a_commit() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let mut lines = Lines::new(&cluster);
    let starting = app(dir.path())
        .commit_interval(Duration::from_secs(5))
        .uncommitted_bytes(64 << 10);
    let app = running_app(starting, &cluster, word_count()).await;
    for i in 0..20_000 {
        lines.send(&format!("word-{i}"));
    }
    lines.send_many(1);
    wait_for_counts(&cluster, &lines.words).await;
    assert!(app.metrics().forced_commits > 0, "{:?}", app.metrics());
    close(app).await;
}
