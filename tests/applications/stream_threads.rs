//! Adding and removing stream threads at runtime loses and duplicates nothing.

use std::time::{Duration, Instant};

use crate::support::{self, Lines, PARTITIONS, TIMEOUT, close, start_app, word_count};
use millstream::prelude::*;

/// Waits until the instance has this many active threads and all tasks are running.
async fn until_thread_count(app: &KafkaStreams, threads: usize) {
    let start = Instant::now();
    loop {
        let report = app.metrics_handle().report();
        let mut busy: Vec<usize> = report.tasks.iter().map(|task| task.thread).collect();
        busy.sort_unstable();
        busy.dedup();
        let all_run = report.tasks.len() == 2 * PARTITIONS as usize && report.tasks.iter().all(|task| task.is_running);
        if all_run && busy.len() == threads && app.state() == State::Running {
            return;
        }
        assert!(start.elapsed() < TIMEOUT, "{threads}: {busy:?} {}", app.state());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counts_stay_exact_while_threads_are_added_and_removed() {
    let cluster = support::cluster();
    let dir = tempfile::tempdir().unwrap();
    let app = start_app(support::app(dir.path()), &cluster, word_count()).await;
    let handle = app.handle();
    assert!(handle.set_stream_threads(0).is_err());
    let mut lines = Lines::new(&cluster);
    for threads in [1, 3, 2, 4, 1, 2] {
        handle.set_stream_threads(threads).unwrap();
        lines.send_many(100);
        until_thread_count(&app, threads).await;
    }
    lines.assert_counted_once(&cluster).await;
    close(app).await;
}
