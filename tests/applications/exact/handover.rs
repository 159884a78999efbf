//! Adding or closing an instance does not make an exact topology wait for a restoration.

use std::path::Path;

use millstream::{
    cluster::{Cluster, GroupKind, memory::RequestKind},
    prelude::*,
};

use crate::support::{TIMEOUT, close, cluster_with, run_app, running_app, until};

const KEYS: i64 = 2_000;
const ACCEPTABLE_LAG: u64 = 50;

/// Counts the records of each value, in a store with this name.
fn counts(stores: &[&str]) -> Topology {
    let builder = StreamsBuilder::exact();
    let values = builder.stream::<i64, i64>("in").group_by(|_, value| *value);
    for store in stores {
        values.clone().count_with(*store).to_stream().to(*store);
    }
    builder.build().unwrap()
}

fn app(dir: &Path) -> KafkaStreamsBuilder {
    let app = KafkaStreams::builder("counts").state_dir(dir);
    app.acceptable_recovery_lag(ACCEPTABLE_LAG).probing_interval(seconds(1))
}

/// Writes each value once more, and waits until all have this count.
async fn count_to(cluster: &MemoryCluster, count: i64) {
    let records = (0..KEYS).map(|n| (n, n));
    cluster.write::<i64, i64>("in", I64Serde, I64Serde, records).unwrap();
    let counts = || cluster.read::<i64, i64>("out", I64Serde, I64Serde).unwrap();
    until("the records are counted", || counts().len() as i64 >= count * KEYS).await;
    assert_eq!(counts().iter().filter(|(_, n)| *n == count).count() as i64, KEYS);
}

fn protocol(cluster: &MemoryCluster) -> Option<GroupKind> {
    let mut groups = cluster.group_admin("test").unwrap();
    groups.protocol("counts", TIMEOUT).unwrap()
}

/// Fencing it would abort the first transaction of an instance that returns at once.
#[tokio::test(flavor = "multi_thread")]
async fn an_instance_that_has_closed_cleanly_is_not_fenced() {
    let (cluster, root) = (cluster_with(&["in", "out"], 2), tempfile::tempdir().unwrap());
    let start = |dir| running_app(app(&root.path().join(dir)), &cluster, counts(&["out"]));
    let (first, second) = (start("a").await, start("b").await);
    count_to(&cluster, 1).await;
    let producers = || cluster.requests(RequestKind::InitProducerId);
    let before = producers();
    close(second).await;
    count_to(&cluster, 2).await;
    tokio::time::sleep(seconds(1)).await;
    assert_eq!(producers(), before + 1, "only this test has created a producer");
    close(first).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_move_to_an_added_instance_and_from_a_closing_one_after_a_warm_up() {
    let (cluster, root) = (cluster_with(&["in", "out"], 2), tempfile::tempdir().unwrap());
    // With the default, a busy machine could expire a session, and the task would move without a warm-up.
    let start = |dir| {
        running_app(
            app(&root.path().join(dir)).session_timeout(seconds(30)),
            &cluster,
            counts(&["out"]),
        )
    };
    let first = start("a").await;
    count_to(&cluster, 1).await;
    let second = start("b").await;
    until("a count has moved", || {
        let tasks = second.metrics_handle().report().tasks;
        tasks.iter().any(|task| task.is_running && task.task.starts_with("1_"))
    })
    .await;
    count_to(&cluster, 2).await;
    first.close(CloseOptions::default().timeout(minutes(2))).await.unwrap();
    count_to(&cluster, 3).await;
    let restored = second.metrics().records_restored;
    assert!(
        restored <= 2 * ACCEPTABLE_LAG,
        "{restored} records were restored while a task was stopped"
    );
    close(second).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_that_close_together_do_not_wait_for_each_other() {
    let (cluster, root) = (cluster_with(&["in", "out"], 4), tempfile::tempdir().unwrap());
    let start = |dir| {
        running_app(
            app(&root.path().join(dir)).stream_threads(2),
            &cluster,
            counts(&["out"]),
        )
    };
    let (first, second) = tokio::join!(start("a"), start("b"));
    count_to(&cluster, 1).await;
    let options = CloseOptions::default().timeout(hours(1));
    let closing = futures::future::try_join(first.close(options), second.close(options));
    tokio::time::timeout(TIMEOUT, closing).await.unwrap().unwrap();
}

/// A streams group is deleted and created again for another topology.
#[tokio::test(flavor = "multi_thread")]
async fn an_existing_streams_group_keeps_its_protocol_when_the_topology_changes() {
    let (cluster, dir) = (cluster_with(&["in", "out", "more"], 1), tempfile::tempdir().unwrap());
    let app = || KafkaStreams::builder("counts").state_dir(dir.path());
    let earlier = running_app(app().group_protocol(GroupProtocol::Streams), &cluster, counts(&["out"])).await;
    count_to(&cluster, 1).await;
    close(earlier).await;
    run_app(app(), &cluster, counts(&["out", "more"])).await;
    assert_eq!(protocol(&cluster), Some(GroupKind::Streams));
}
