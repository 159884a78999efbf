//! A deleted row stays deleted on every instance, however old its local state is.

use std::{path::Path, time::Duration};

use crate::support::{PARTITIONS, RawWriter, close, start_app, until, visit};
use millstream::{
    KafkaStreams,
    cluster::{Isolation, memory::MemoryCluster},
    dsl::{prelude::*, topology::Topology},
};

fn write(cluster: &MemoryCluster, topic: &str, key: &str, value: Option<&str>) {
    let mut writer = RawWriter::new(cluster, topic);
    writer.send(0, Some(key.as_bytes()), value.map(str::as_bytes), None);
    writer.flush();
}

fn name_of(name: Option<&String>) -> String {
    name.cloned().unwrap_or_else(|| "nobody".to_owned())
}

fn table() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    // Shorten tombstone retention from a day to a millisecond.
    let store = Materialized::<String, String>::named("customers").topic_config("delete.retention.ms", "1");
    let customers = builder.table_with("customers", store);
    let calls = builder.stream::<String, String>("calls");
    calls.left_join(&customers, |_, name| name_of(name)).to("answers");
    builder.build().unwrap()
}

fn global_table() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let customers = builder.global_table_with::<String, String>("customers", "customers");
    let calls = builder.stream::<String, String>("calls");
    calls
        .left_join_global(&customers, |key, _| key.clone(), |_, name| name_of(name))
        .to("answers");
    builder.build().unwrap()
}

/// Starts an instance, writes `rows`, and returns the name that the join finds for the customer `ann`.
/// `tasks_read_rows` is false for a global table, whose rows are not counted in `records_processed`.
async fn look_up(
    cluster: &MemoryCluster,
    topology: Topology,
    tasks_read_rows: bool,
    dir: &Path,
    rows: &[(&str, Option<&str>)],
) -> String {
    let starting = KafkaStreams::builder("calls")
        .processing_guarantee(millstream::ProcessingGuarantee::AtLeastOnce)
        .commit_interval(Duration::from_millis(50))
        .state_dir(dir);
    let app = start_app(starting, cluster, topology).await;
    for (key, row) in rows {
        write(cluster, "customers", key, *row);
    }
    let processed = || app.metrics().records_processed;
    let task_rows = if tasks_read_rows { rows.len() as u64 } else { 0 };
    until("the task has read the rows", || processed() >= task_rows).await;
    if !tasks_read_rows && let Some(&(key, row)) = rows.last() {
        let customers = app.local(&app.store::<String, String>("customers").unwrap()).unwrap();
        let key = key.to_owned();
        let has_row = || customers.get(&key).is_ok_and(|found| found.value.as_deref() == row);
        until("the global table has the last row", has_row).await;
    }
    write(cluster, "calls", "ann", Some("a call"));
    until("the call is processed", || processed() > task_rows).await;
    close(app).await;
    let mut result = String::new();
    visit(cluster, "answers", Isolation::ReadCommitted, |_, value| {
        result = String::from_utf8(value.to_vec()).unwrap();
    });
    result
}

async fn delete_row_while_an_instance_is_stopped(topology: fn() -> Topology, tasks_read_rows: bool) {
    let cluster = MemoryCluster::new();
    let short_tombstone_retention = [("cleanup.policy", "compact"), ("delete.retention.ms", "1")];
    cluster
        .create_topic("customers", 1, &short_tombstone_retention)
        .unwrap();
    cluster.create_topic("calls", 1, &[]).unwrap();
    cluster.create_topic("answers", PARTITIONS, &[]).unwrap();
    let (first, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let rows = [("ann", Some("Ann Lee")), ("bob", Some("Bob Ray"))];
    let result = look_up(&cluster, topology(), tasks_read_rows, first.path(), &rows).await;
    assert_eq!(result, "Ann Lee");
    let rows = [("ann", None), ("cid", Some("Cid Fox"))];
    let result = look_up(&cluster, topology(), tasks_read_rows, second.path(), &rows).await;
    assert_eq!(result, "nobody");
    // Simulate a day passing, in which compaction removes the row and its tombstone.
    for _ in 0..2 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        cluster.clean_logs();
    }
    let result = look_up(&cluster, topology(), tasks_read_rows, first.path(), &[]).await;
    assert_eq!(result, "nobody", "the deleted row has reappeared");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_table_does_not_resurrect_a_deleted_row() {
    delete_row_while_an_instance_is_stopped(table, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_global_table_does_not_resurrect_a_deleted_row() {
    delete_row_while_an_instance_is_stopped(global_table, false).await;
}
