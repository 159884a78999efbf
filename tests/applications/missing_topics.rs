//! Source topics that are deleted while they are being read.

use std::time::{Duration, Instant};

use crate::support::{
    Lines, PARTITIONS, app, close, cluster, delete_topic, running_app, wait_for_counts, wait_until_stopped, word_count,
};
use millstream::ErrorKind;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recreated_topic_is_read_again() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let mut lines = Lines::new(&cluster);
    let app = running_app(app(dir.path()), &cluster, word_count()).await;
    lines.send_many(30);
    wait_for_counts(&cluster, &lines.words).await;

    delete_topic(&cluster, "lines");
    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster.create_topic("lines", PARTITIONS, &[]).unwrap();
    // The new topic is shorter than the committed offsets, so the reset policy applies.
    lines.send_many(6);
    lines.assert_counted_once(&cluster).await;
    close(app).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_topic_is_named_in_the_error() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let timeout = Duration::from_millis(1500);
    let app = app(dir.path()).missing_topic_timeout(timeout);
    let app = running_app(app, &cluster, word_count()).await;

    let start = Instant::now();
    delete_topic(&cluster, "lines");
    wait_until_stopped(&app).await;
    assert!(start.elapsed() >= timeout, "{:?}", start.elapsed());
    let error = app.error().unwrap();
    assert_eq!(error.kind(), ErrorKind::MissingSourceTopic, "{error}");
    assert!(error.to_string().contains("lines"), "{error}");
}
