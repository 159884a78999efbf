//! Standby replicas follow their changelogs and are promoted on failover.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use crate::support::{
    self, Lines, PARTITIONS, TIMEOUT, close, cluster_with_config, records_in, running_app, start_app, until,
    wait_for_counts, word_count,
};
use millstream::{
    cluster::{
        Isolation,
        memory::{MemoryCluster, MemoryClusterConfig},
    },
    prelude::*,
};

const CHANGELOG: &str = "word-count-counts-changelog";

fn cluster() -> MemoryCluster {
    support::init_logging();
    let config = MemoryClusterConfig {
        heartbeat_interval_ms: 200,
        ..MemoryClusterConfig::default()
    };
    cluster_with_config(config, &["lines", "counts"], PARTITIONS)
}

fn app(dir: &Path) -> KafkaStreamsBuilder {
    support::app(dir).standby_replicas(1)
}

fn send(lines: &mut Lines, words: i32) {
    for word in 0..words {
        lines.send(&format!("word-{word}"));
    }
    lines.flush();
}

#[tokio::test]
async fn standby_is_promoted_without_restoration() {
    assert_standby_promotion(GroupProtocol::Streams).await;
}

#[tokio::test]
async fn standby_is_promoted_without_restoration_in_a_classic_group() {
    assert_standby_promotion(GroupProtocol::Classic).await;
}

async fn assert_standby_promotion(protocol: GroupProtocol) {
    // This is the shortest session timeout that brokers allow. With a shorter timeout, an instance could lose its tasks
    // on a busy machine.
    let session = Duration::from_secs(6);
    let app = |dir: &Path| app(dir).group_protocol(protocol).session_timeout(session);
    let cluster = cluster();
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let first = running_app(app(dirs[0].path()), &cluster, word_count()).await;
    let second = start_app(app(dirs[1].path()), &cluster, word_count()).await;
    let mut lines = Lines::new(&cluster);
    let start = Instant::now();
    // A zombie also processes records. Only a record in a standby replica proves that the other instance has committed.
    let has_work = |app: &KafkaStreams| app.metrics().records_processed > 0 && app.metrics().standby_records > 0;
    while !has_work(&first) || !has_work(&second) {
        assert!(start.elapsed() < TIMEOUT, "an instance has no work");
        send(&mut lines, 30);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    send(&mut lines, 20_000);
    wait_for_counts(&cluster, &lines.words).await;
    // Each change was processed by one instance and either replicated or restored by the other.
    let changes = records_in(&cluster, CHANGELOG, Isolation::ReadCommitted) as u64;
    assert!(changes >= 20_000);
    until("the standbys have caught up", || {
        let read = [&first, &second].map(|app| app.metrics().standby_records + app.metrics().records_restored);
        read.iter().sum::<u64>() >= changes
    })
    .await;
    let before = second.metrics();
    assert!(before.standby_records > 1_000, "{before:?}");
    // Stop without leaving the group. The group coordinator notices this only after the session timeout.
    first.close(CloseOptions::default().timeout(Duration::ZERO)).await.ok();
    send(&mut lines, 300);
    lines.assert_counted_once(&cluster).await;
    let after = second.metrics();
    assert!(after.tasks_restored > before.tasks_restored, "{after:?}");
    let restored = after.records_restored - before.records_restored;
    assert!(
        restored < before.standby_records / 20,
        "{restored} of {}",
        before.standby_records
    );

    // Fail back: the returning instance reuses its local state.
    let third = running_app(app(dirs[0].path()), &cluster, word_count()).await;
    send(&mut lines, 300);
    lines.assert_counted_once(&cluster).await;
    close(third).await;
    close(second).await;
}

#[tokio::test]
async fn a_store_in_memory_without_a_changelog_starts_empty_when_its_task_returns() {
    let (cluster, root) = (
        support::cluster_with_heartbeat(200, &["in"], 2),
        tempfile::tempdir().unwrap(),
    );
    let builder = StreamsBuilder::like_kafka_streams();
    let records = builder.stream::<i64, i64>("in").group_by_key();
    drop(records.clone().count_with("logged"));
    let unlogged = records
        .count_with(Materialized::named("unlogged").in_memory().logging(false))
        .queryable();
    let topology = builder.build().unwrap();
    let start = |dir| running_app(app(&root.path().join(dir)), &cluster, topology.clone());
    let first = start("a").await;
    cluster
        .write::<i64, i64>("in", I64Serde, I64Serde, (0..20).map(|n| (n, n)))
        .unwrap();
    first.until_caught_up(TIMEOUT).await.unwrap();
    let unlogged = first.local(&unlogged).unwrap();
    let rows = || {
        (0..20)
            .filter(|key| unlogged.get(key).is_ok_and(|row| row.is_some()))
            .count()
    };
    let running = || {
        first
            .metrics_handle()
            .report()
            .tasks
            .iter()
            .filter(|task| task.is_running)
            .count()
    };
    assert_eq!(rows(), 20);
    let second = start("b").await;
    until("a task has moved", || running() == 1 && (1..20).contains(&rows())).await;
    let kept = rows();
    close(second).await;
    until("the task is back", || running() == 2 && unlogged.get(&-1).is_ok()).await;
    assert_eq!(rows(), kept);
    close(first).await;
}
