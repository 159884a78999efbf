//! A build without RocksDB keeps state in memory, restores it from the changelogs, and logs that once. Other
//! builds must not log it.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod support;

use std::collections::BTreeMap;

use support::{Lines, app, assert_exactly_once, close, cluster, log, start_app, wait_for_counts, word_count};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_restores_counts_and_logs_if_state_is_in_memory() {
    log::start_capture();
    let (cluster, dir) = (cluster(), tempfile::tempdir().unwrap());
    let mut lines = Lines::new(&cluster);
    for run in 1..=2 {
        let app = start_app(app(dir.path()), &cluster, word_count()).await;
        lines.send_all(&["again"]);
        let words = BTreeMap::from([("again".to_owned(), run)]);
        assert_exactly_once(&wait_for_counts(&cluster, &words).await, &words);
        close(app).await;
        let said = log::captured().matches("state is kept in memory").count();
        assert_eq!(
            said as i64,
            if cfg!(feature = "rocksdb") { 0 } else { run },
            "once a start"
        );
    }
}
