//! The contents and cleanup of the state directory, and applications that need none.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use crate::support::{PARTITIONS, RawWriter, TIMEOUT, close, cluster_with, start_app, until, visit};
use millstream::{
    Error, KafkaStreams, KafkaStreamsBuilder,
    cluster::{Isolation, memory::MemoryCluster},
    dsl::{prelude::*, topology::Topology},
};

const TASKS: i32 = 6;
const PAGES: i32 = 6_000;

fn stateless_topology() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let words = builder.stream::<Option<String>, String>("words");
    words.map_values(|word| word.to_uppercase()).to("loud");
    builder.build().unwrap()
}

fn cluster_with_words() -> MemoryCluster {
    cluster_with(&["words", "loud"], 2)
}

async fn start_stateless(cluster: &MemoryCluster, dir: &Path) -> Result<KafkaStreams, Error> {
    let app = KafkaStreams::builder("shouting")
        .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir);
    let app = app.start_on(cluster.clone(), stateless_topology()).await?;
    app.until_running(TIMEOUT).await?;
    Ok(app)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stateless_application_runs_without_a_writable_directory() {
    let dir = tempfile::tempdir().unwrap();
    // Even root cannot create a directory under a file.
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();
    if let Err(error) = start_stateless(&cluster_with_words(), &file.join("state")).await {
        panic!("a stateless start failed: {error}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_stateless_instances_run_side_by_side() {
    let (cluster, dir) = (cluster_with_words(), tempfile::tempdir().unwrap());
    let first = start_stateless(&cluster, dir.path()).await.unwrap();
    let second = match start_stateless(&cluster, dir.path()).await {
        Ok(second) => second,
        Err(error) => panic!("a stateless start failed: {error}"),
    };
    assert_ne!(first.process_id(), second.process_id());
}

/// Counts visits per page.
fn visits(dir: &Path) -> (KafkaStreamsBuilder, Topology) {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream::<String, String>("visits")
        .group_by_key()
        .count_with("per-page")
        .to_stream()
        .to("counts");
    let app = KafkaStreams::builder("visits")
        .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
        .commit_interval(Duration::from_millis(50))
        .record_cache_bytes(0)
        .state_cleanup_delay(Duration::from_secs(1))
        .state_dir(dir);
    (app, builder.build().unwrap())
}

async fn start(cluster: &MemoryCluster, dir: &Path) -> KafkaStreams {
    let (app, topology) = visits(dir);
    let app = start_app(app, cluster, topology).await;
    until("a task is restored", || app.metrics().tasks_restored > 0).await;
    app
}

fn cluster_with_visits() -> MemoryCluster {
    let cluster = MemoryCluster::new();
    cluster.create_topic("visits", TASKS, &[]).unwrap();
    cluster.create_topic("counts", PARTITIONS, &[]).unwrap();
    visit_each_page(&cluster);
    cluster
}

fn visit_each_page(cluster: &MemoryCluster) {
    let mut writer = RawWriter::new(cluster, "visits");
    for number in 0..PAGES {
        let page = format!("page {number}");
        writer.send(number % TASKS, Some(page.as_bytes()), Some(b"seen"), None);
    }
    writer.flush();
}

fn task_directory_count(dir: &Path) -> usize {
    let tasks = (0..TASKS).filter(|task| dir.join("visits").join(format!("0_{task}")).exists());
    tasks.count()
}

fn counts(cluster: &MemoryCluster) -> BTreeMap<Vec<u8>, i64> {
    let mut counts = BTreeMap::new();
    visit(cluster, "counts", Isolation::ReadCommitted, |key, value| {
        counts.insert(key.to_vec(), i64::from_be_bytes(value.try_into().unwrap()));
    });
    counts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_of_unassigned_tasks_is_deleted() {
    let cluster = cluster_with_visits();
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let first = start(&cluster, dirs[0].path()).await;
    until("pages are read", || first.metrics().records_processed >= PAGES as u64).await;
    let second = start(&cluster, dirs[1].path()).await;
    let both = || task_directory_count(dirs[0].path()) + task_directory_count(dirs[1].path());
    if cfg!(feature = "rocksdb") {
        until("the state of revoked tasks is deleted", || both() == TASKS as usize).await;
    }
    // Only the state of assigned tasks remains, and none of it needs to be restored.
    let restored = first.metrics().tasks_restored;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(first.metrics().tasks_restored, restored);
    close(first).await;
    close(second).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_gets_fresh_state() {
    let dir = tempfile::tempdir().unwrap();
    for run in 1..=2 {
        let cluster = cluster_with_visits();
        let app = start(&cluster, dir.path()).await;
        until("all pages are counted", || counts(&cluster).len() == PAGES as usize).await;
        close(app).await;
        assert!(counts(&cluster).values().all(|count| *count == 1), "run {run}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_is_restored_after_clean_up() {
    let (cluster, dir) = (cluster_with_visits(), tempfile::tempdir().unwrap());
    let app = start(&cluster, dir.path()).await;
    until("all pages are counted", || counts(&cluster).len() == PAGES as usize).await;
    if cfg!(feature = "rocksdb") {
        let rejected = visits(dir.path()).0.clean_up().unwrap_err();
        assert_eq!(rejected.kind(), millstream::ErrorKind::StateLocked);
    }
    close(app).await;
    visits(dir.path()).0.clean_up().unwrap();
    assert_eq!(task_directory_count(dir.path()), 0);
    let app = start(&cluster, dir.path()).await;
    visit_each_page(&cluster);
    until("all pages are counted", || {
        counts(&cluster).values().all(|count| *count == 2)
    })
    .await;
    assert_eq!(app.metrics().records_restored, PAGES as u64);
    close(app).await;
}
