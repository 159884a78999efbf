//! Closing, dropping and restarting an instance. No executor thread blocks, and a successor takes over immediately.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use crate::support::{
    Lines, PARTITIONS, TIMEOUT, close, cluster, cluster_with_config, records_in, running_app, start_app, until,
    wait_for_requests,
};
use millstream::{
    CloseOptions, ErrorKind, KafkaStreams, KafkaStreamsBuilder,
    cluster::{
        Isolation,
        memory::{MemoryCluster, MemoryClusterConfig, RequestKind},
    },
    dsl::prelude::*,
};

fn app(dir: &tempfile::TempDir) -> KafkaStreamsBuilder {
    KafkaStreams::builder("copies")
        .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir.path())
}

/// Returns a topology that copies the topic `lines` to `counts`, and calls `on_line` for every line.
fn copy_topology(on_line: impl Fn() + Send + Sync + 'static) -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let lines = builder.stream::<Option<String>, String>("lines");
    lines.peek(move |_, _| on_line()).to("counts");
    builder.build().unwrap()
}

async fn until_copied(cluster: &MemoryCluster, lines: usize) {
    let count = || records_in(cluster, "counts", Isolation::ReadCommitted);
    until("the lines are copied", || count() >= lines).await;
}

/// Returns an instance that is blocked in its user function, and a sender that releases it. The send fails if the
/// function has stopped waiting.
async fn start_blocked_app(cluster: &MemoryCluster, dir: &tempfile::TempDir) -> (KafkaStreams, mpsc::Sender<()>) {
    let (release, released) = mpsc::channel();
    let gate = Arc::new(Mutex::new(Some(released)));
    let entered = gate.clone();
    let topology = copy_topology(move || {
        let released = gate.lock().unwrap().take();
        let _ = released.map(|released| released.recv_timeout(TIMEOUT / 3));
    });
    let app = start_app(app(dir), cluster, topology).await;
    Lines::new(cluster).send_many(30);
    until("the function is called", || entered.lock().unwrap().is_none()).await;
    (app, release)
}

/// This test only checks that the takeover happens. Tests in `core/src/membership` check that it takes one second.
#[tokio::test]
async fn tasks_move_after_a_clean_shutdown_without_waiting_for_the_heartbeat_interval() {
    let config = MemoryClusterConfig {
        heartbeat_interval_ms: 600_000,
        session_timeout_ms: 1_800_000,
        ..MemoryClusterConfig::default()
    };
    let cluster = cluster_with_config(config, &["lines", "counts"], PARTITIONS);
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = running_app(app(&dirs[0]), &cluster, copy_topology(|| ())).await;
    let second = running_app(app(&dirs[1]), &cluster, copy_topology(|| ())).await;
    // Wait until the members have returned to the normal heartbeat interval.
    tokio::time::sleep(Duration::from_secs(7)).await;
    close(first).await;
    let mut lines = Lines::new(&cluster);
    lines.send_many(30);
    until_copied(&cluster, 30).await;
    close(second).await;
}

/// Uses a single-threaded runtime, so a blocking drop would stall every other task.
#[tokio::test]
async fn drop_commits_without_blocking_the_executor() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let (app, release) = start_blocked_app(&cluster, &dir).await;
    drop(app);
    assert!(release.send(()).is_ok(), "dropping waited for the function");
    let is_committed = || cluster.committed_offsets("copies").iter().any(|o| o.offset > 0);
    until("the line is committed", is_committed).await;
}

#[test]
fn instance_can_be_dropped_at_program_exit() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let _app = running_app(self::app(&dir), &cluster, copy_topology(|| ())).await;
        Lines::new(&cluster).send_many(30);
        until_copied(&cluster, 30).await;
    });
    drop(runtime);
    let committed: i64 = cluster.committed_offsets("copies").iter().map(|o| o.offset).sum();
    assert_eq!(committed, 30);
}

#[tokio::test]
async fn close_times_out_when_a_function_hangs() {
    let cluster = cluster();
    let dir = tempfile::tempdir().unwrap();
    let (app, release) = start_blocked_app(&cluster, &dir).await;
    let error = app
        .close(CloseOptions::default().timeout(Duration::from_secs(1)))
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Timeout);
    assert!(release.send(()).is_ok(), "closing waited for the function");
    assert!(error.to_string().contains("function of the topology"), "{error}");
}

/// While an instance restarts, its tasks stay assigned to it. They do not move to another instance and back.
#[tokio::test]
async fn an_instance_that_remains_in_the_group_commits_and_keeps_its_tasks() {
    let cluster = cluster();
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = start_app(app(&dirs[0]), &cluster, copy_topology(|| ())).await;
    let second = start_app(app(&dirs[1]), &cluster, copy_topology(|| ())).await;
    let mut lines = Lines::new(&cluster);
    lines.send_many(30);
    until_copied(&cluster, 30).await;
    let running = |app: &KafkaStreams| {
        let tasks = app.metrics_handle().report().tasks;
        tasks.iter().filter(|task| task.is_running).count()
    };
    let are_shared = || matches!((running(&first), running(&second)), (1, 2) | (2, 1));
    until("the tasks are shared", are_shared).await;
    let before = second.metrics().tasks_restored;
    first.close(CloseOptions::default().remain_in_group()).await.unwrap();
    // A new assignment would arrive in the response to a heartbeat.
    wait_for_requests(&cluster, RequestKind::Heartbeat, 3).await;
    assert_eq!(second.metrics().tasks_restored, before, "tasks must not move");
    lines.send_many(30);
    until_copied(&cluster, 30 + 10 * running(&second)).await;
    let waiting = 60 - records_in(&cluster, "counts", Isolation::ReadCommitted);
    assert!(waiting > 0, "the stopped instance's tasks must stay paused");
    if cfg!(feature = "rocksdb") {
        // The state directory stores the instance's identity.
        let restarted = start_app(app(&dirs[0]), &cluster, copy_topology(|| ())).await;
        until_copied(&cluster, 60).await;
        assert_eq!(second.metrics().tasks_restored, before, "tasks must not move");
        close(restarted).await;
    }
    close(second).await;
}
