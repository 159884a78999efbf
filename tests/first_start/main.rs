//! A new user's first experience: the log, settings files, store sizes, and an exit without `close`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod aborts;
mod settings;
#[path = "../support/mod.rs"]
mod support;
mod warnings;

use std::sync::Arc;

use millstream::{
    cluster::memory::{MemoryClusterConfig, SystemClock},
    prelude::*,
};

use support::log;

/// Runs `test` in a child process, `times` times, and returns true. In that child it returns false, so the body runs.
fn rerun_in_child_process(test: &str, times: usize) -> bool {
    if std::env::var_os("IS_CHILD").is_some() {
        return false;
    }
    for _ in 0..times {
        let mut command = std::process::Command::new(std::env::current_exe().unwrap());
        let output = command.args([test, "--exact"]).env("IS_CHILD", "1").output().unwrap();
        assert!(
            output.status.success(),
            "{}: {}",
            output.status,
            String::from_utf8_lossy(&output.stdout)
        );
    }
    true
}

/// Starts a windowed count whose input has one late record in each partition.
async fn start(app: KafkaStreamsBuilder, cluster: MemoryCluster) -> KafkaStreams {
    let builder = StreamsBuilder::like_kafka_streams();
    cluster.create_topics(&["in"], 24).unwrap();
    let mut writer = cluster.writer("in", StringSerde, I64Serde).unwrap();
    for (key, time) in (0..400).flat_map(|key| [(key, 200_000), (key, 0)]) {
        writer.send_at(format!("key {key}"), 1, time).unwrap();
    }
    writer.flush().unwrap();
    let keys = builder.stream::<String, i64>("in").group_by_key();
    let _ = keys.windowed_by(TimeWindows::of(minutes(1))).count_with("counts");
    app.start_on(cluster, builder.build().unwrap()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn start_on_many_partitions_logs_few_lines() {
    if rerun_in_child_process("start_on_many_partitions_logs_few_lines", 1) {
        return;
    }
    log::start_capture();
    let dir = tempfile::tempdir().unwrap();
    // Kafka's default delay lets all threads join before the first assignment. Each later one would add a rebalance.
    let config = MemoryClusterConfig {
        initial_rebalance_delay_ms: 3_000,
        ..MemoryClusterConfig::default()
    };
    let app = start(
        KafkaStreams::builder("quiet")
            .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
            .state_dir(dir.path())
            .stream_threads(4),
        MemoryCluster::with(config, Arc::new(SystemClock::new())),
    )
    .await;
    app.until_caught_up(seconds(60)).await.unwrap();
    for delayed_line in ["are running tasks=24", "dropped records"] {
        support::until(delayed_line, || log::captured().contains(delayed_line)).await;
    }
    let text = log::captured();
    let lines = |level| text.lines().filter(|line| line.contains(level)).collect::<Vec<_>>();
    let (info, warnings) = (lines(" INFO "), lines(" WARN "));
    assert!(info.len() <= 10, "{info:#?}");
    assert!(
        info.concat().contains("tasks=24") && info.concat().contains("protocol=Streams"),
        "{info:#?}"
    );
    let dropped: Vec<_> = warnings
        .iter()
        .filter(|line| line.contains("dropped records"))
        .collect();
    assert!(dropped.len() == 1 && !dropped[0].contains("count=1 "), "{warnings:#?}");
    app.close(CloseOptions::default()).await.unwrap();
}

#[cfg(feature = "rocksdb")]
#[tokio::test(flavor = "multi_thread")]
async fn exit_while_databases_open_keeps_its_status() {
    if rerun_in_child_process("exit_while_databases_open_keeps_its_status", 5) {
        return;
    }
    let dir = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("exit");
    std::fs::remove_dir_all(&dir).ok();
    let _app = start(
        KafkaStreams::builder("exit")
            .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
            .state_dir(&dir),
        MemoryCluster::new(),
    )
    .await;
    // RocksDB writes this file in the middle of an open.
    let is_opening = || {
        let mut tasks = std::fs::read_dir(dir.join("exit")).unwrap();
        tasks.any(|task| task.unwrap().path().join("CURRENT").exists())
    };
    let began = std::time::Instant::now();
    while !is_opening() {
        assert!(began.elapsed() < seconds(60), "no database opens");
        tokio::time::sleep(millis(1)).await;
    }
    std::process::exit(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn store_with_many_deletions_reports_its_rows() {
    let cluster = MemoryCluster::new();
    let builder = StreamsBuilder::like_kafka_streams();
    let dir = tempfile::tempdir().unwrap();
    cluster.create_topics(&["in"], 1).unwrap();
    let _ = builder.table::<String, i64>("in").filter_with(|_, _| true, "rows");
    let app = KafkaStreams::builder("rows")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir.path())
        .record_cache_bytes(0);
    let app = app.start_on(cluster.clone(), builder.build().unwrap()).await.unwrap();
    for (keys, value) in [(0..50, Some(1)), (3..100, None)] {
        let rows = keys.map(|key| (key.to_string(), value));
        cluster
            .write("in", StringSerde, OptionSerde::new(I64Serde), rows)
            .unwrap();
        app.until_caught_up(seconds(30)).await.unwrap();
    }
    let stores = app.metrics_handle().report().stores;
    assert!(
        !stores.is_empty() && stores.iter().all(|store| store.rows == Some(3)),
        "{stores:?}"
    );
    app.close(CloseOptions::default()).await.unwrap();
}
