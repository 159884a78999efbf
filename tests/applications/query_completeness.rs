//! An interactive query either returns a correct result or fails: with any partitioner, and during start, restoration,
//! rebalance and shutdown.

use millstream::{ErrorKind, GroupProtocol, prelude::*, queries::Local};
use tempfile::tempdir;

use crate::{
    shop::app,
    support::{
        RawWriter, TIMEOUT, caught_up_app, close, cluster_with_heartbeat, optimized_builder, run_app, start_app, until,
    },
};

const PARTITIONS: i32 = 8;

fn key(n: i32) -> String {
    format!("key-{n}")
}

/// Writes the value 1 for each key to the given partition.
fn write(cluster: &MemoryCluster, records: impl IntoIterator<Item = (String, i32)>) {
    let (mut writer, one) = (RawWriter::new(cluster, "in"), 1_i64.to_be_bytes());
    for (key, partition) in records {
        writer.send(partition, Some(key.as_bytes()), Some(&one), Some(1_000));
    }
    writer.flush();
}

/// Returns a cluster whose input has key `n` in partition `n % partitions`, instead of where murmur2 would put it.
fn cluster(partitions: i32, keys: i32) -> MemoryCluster {
    let cluster = cluster_with_heartbeat(100, &["in"], partitions);
    write(&cluster, (0..keys).map(|n| (key(n), n % partitions)));
    cluster
}

fn counting() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let _ = builder.stream::<String, i64>("in").group_by_key().count_with("counts");
    builder.build().unwrap()
}

fn every_store_type() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    let input = builder.stream::<String, i64>("in").group_by_key();
    let _ = input.count_with("counts");
    let _ = input.count_with(Materialized::named("versions").versioned(hours(1)));
    let _ = input.windowed_by(TimeWindows::of(minutes(1))).count_with("windows");
    let _ = input.windowed_by(SessionWindows::of(minutes(1))).count_with("sessions");
    builder.build().unwrap()
}

fn table(app: &KafkaStreams, name: &str) -> Local<String, i64> {
    app.local(&app.store(name).unwrap()).unwrap()
}

fn count_rows(table: &Local<String, i64>) -> millstream::Result<usize> {
    table.all().try_fold(0, |rows, row| row.map(|_| rows + 1))
}

#[tokio::test]
async fn every_store_type_finds_a_key_whichever_partitioner_wrote_it() {
    let (cluster, dir) = (cluster(PARTITIONS, 40), tempdir().unwrap());
    let app = caught_up_app(app(&dir), &cluster, every_store_type()).await;
    let (counts, versions) = (table(&app, "counts"), table(&app, "versions"));
    for key in (0..40).map(key) {
        assert_eq!(*counts.get(&key).unwrap(), Some(1), "{key}");
        assert_eq!(versions.get_as_of(&key, 2_000).unwrap().unwrap().value, 1);
        assert_eq!(versions.history(&key, 0, 2_000).unwrap().len(), 1);
        for name in ["windows", "sessions"] {
            let store = app.local(&app.handle().windows::<String, i64>(name).unwrap()).unwrap();
            let (window, _) = store.fetch(&key, 0, 2_000).unwrap()[0];
            let key = key.clone();
            assert_eq!(*store.get(&Windowed { key, window }).unwrap(), Some(1));
        }
    }
    assert_eq!(*counts.get(&key(40)).unwrap(), None);

    // murmur2 assigns this key to partition 4. It is written to partitions 1 and 2, so a lookup is ambiguous.
    let split = "21".to_owned();
    write(&cluster, [1, 2, 2].map(|partition| (split.clone(), partition)));
    app.until_caught_up(TIMEOUT).await.unwrap();
    let error = counts.get(&split).unwrap_err();
    assert!(error.message().contains("partitions 1 and 2"), "{error}");
    assert_eq!(*counts.in_partition(2).get(&split).unwrap(), Some(2));
    close(app).await;
}

#[tokio::test]
async fn a_scan_fails_after_close() {
    let (cluster, dir) = (cluster(2, 2), tempdir().unwrap());
    let app = caught_up_app(app(&dir), &cluster, counting()).await;
    let counts = table(&app, "counts");
    let mut open_scan = counts.all();
    open_scan.next().unwrap().unwrap();
    close(app).await;
    assert!(open_scan.next().unwrap().is_err());
    assert!(count_rows(&counts).unwrap_err().message().contains("closed"));
    assert!(count_rows(&counts.in_partition(0)).is_err());
}

#[tokio::test]
async fn a_scan_during_restoration_is_complete_or_fails() {
    let (cluster, first, second) = (cluster(PARTITIONS, 4_000), tempdir().unwrap(), tempdir().unwrap());
    run_app(app(&first), &cluster, counting()).await;
    let starting = app(&second).restore_batch_records(10);
    let app = start_app(starting, &cluster, counting()).await;
    let counts = table(&app, "counts");
    until("the store is restored", || {
        let complete = count_rows(&counts).map(|rows| assert_eq!(rows, 4_000)).is_ok();
        assert!(!counts.get(&key(3_999)).is_ok_and(|count| count.is_none()));
        complete
    })
    .await;
    close(app).await;
}

#[tokio::test]
async fn a_scan_is_complete_or_fails_while_tasks_move_between_threads() {
    for protocol in [GroupProtocol::Streams, GroupProtocol::Classic] {
        let (cluster, dir) = (cluster(PARTITIONS, 40), tempdir().unwrap());
        let app = caught_up_app(app(&dir).group_protocol(protocol), &cluster, counting()).await;
        let counts = table(&app, "counts");
        let is_complete = || count_rows(&counts).map(|rows| assert_eq!(rows, 40)).is_ok();
        for threads in [2, 1] {
            let restored = app.metrics().tasks_restored;
            app.handle().set_stream_threads(threads).unwrap();
            until("half of the tasks have moved", || {
                is_complete() && app.metrics().tasks_restored >= restored + 4
            })
            .await;
        }
        close(app).await;
    }
}

#[tokio::test]
async fn an_instance_with_only_standby_replicas_serves_them_once_they_have_caught_up() {
    let (cluster, first, second) = (cluster(1, 2_000), tempdir().unwrap(), tempdir().unwrap());
    let active = caught_up_app(app(&first).standby_replicas(1), &cluster, counting()).await;
    let starting = app(&second).standby_replicas(1).restore_batch_records(10);
    let standby_app = start_app(starting, &cluster, counting()).await;
    let standby = table(&standby_app, "counts").with_standbys();
    until("the standby replica has caught up", || {
        assert!(!standby.get(&key(1_999)).is_ok_and(|count| count.is_none()));
        count_rows(&standby).map(|rows| assert_eq!(rows, 2_000)).is_ok()
    })
    .await;
    assert_eq!(*standby.get(&key(7)).unwrap(), Some(1));
    assert_eq!(*standby.get(&key(2_000)).unwrap(), None);
    until("a scan of active tasks is rejected", || {
        count_rows(&table(&standby_app, "counts")).unwrap_err().kind() == ErrorKind::NotHere
    })
    .await;
    for app in [standby_app, active] {
        close(app).await;
    }
}

#[cfg(feature = "http")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_instances_find_a_key_whichever_partitioner_wrote_it() {
    use crate::http::{free_port, get, request};

    for protocol in [GroupProtocol::Streams, GroupProtocol::Classic] {
        let cluster = cluster(PARTITIONS, 16);
        let instances = [(); 2].map(|()| (free_port(), tempdir().unwrap()));
        let mut apps = Vec::new();
        for (port, dir) in &instances {
            let starting = app(dir).group_protocol(protocol).stream_threads(2);
            let starting = starting.application_server("127.0.0.1", *port);
            tokio::spawn(millstream::http::HttpService::new(starting.handle()).serve(*port));
            apps.push(starting.start_on(cluster.clone(), every_store_type()).await.unwrap());
        }
        let has_half = |app| count_rows(&table(app, "counts")).is_ok_and(|rows| rows == 8);
        until("each instance hosts half", || apps.iter().all(has_half)).await;
        let (app, port) = (&apps[0], instances[0].0);
        let local = table(app, "counts");
        let remote = app.remote(&app.store::<String, i64>("counts").unwrap()).unwrap();
        for key in (0..16).map(key) {
            assert_eq!(*remote.get(&key).await.unwrap(), Some(1), "{key}");
            let here = local.get(&key).map(|count| count.value).map_err(|error| error.kind());
            assert!(matches!(here, Ok(Some(1)) | Err(ErrorKind::NotHere)), "{here:?}");
            for store in ["counts", "versions", "windows", "sessions"] {
                let (status, body) = get(port, &format!("/tables/{store}/{key}"), "").await;
                assert!(status == 200 && body.contains("\"value\":1"), "{store}: {body}");
            }
        }
        assert_eq!(*remote.get(&key(16)).await.unwrap(), None);
        assert_eq!(local.get(&key(16)).unwrap_err().kind(), ErrorKind::NotHere);
        for (path, status) in [
            ("/tables/counts/key-16", 404),
            ("/tables/counts/key-3?partition=3", 200),
            ("/tables/counts/key-3?partition=2", 404),
            ("/tables/versions", 404),
        ] {
            assert_eq!(get(port, path, "").await.0, status, "{path}");
        }
        let absent = |app: &&KafkaStreams| table(app, "counts").assume_default_partitioner().get(&key(16)).is_ok();
        assert_eq!(apps.iter().filter(absent).count(), 1);
        let missing = local.all().missing_partitions().unwrap();
        assert_eq!(missing.len(), 4);
        assert!(count_rows(&local.in_partition(missing[0])).is_err());
        let head = request(port, "/tables/counts?limit=7", "").await.replace(' ', "");
        let expected = format!("millstream-missing-partitions:{missing:?}").replace(' ', "");
        assert!(
            head.contains(&expected) && head.contains("millstream-truncated:true"),
            "{head}"
        );
        for app in apps {
            close(app).await;
        }
    }
}

#[tokio::test]
async fn a_standby_replica_of_an_optimized_source_table_serves_queries() {
    let builder = optimized_builder();
    let _ = builder.table_with::<String, i64>("in", Materialized::named("rows"));
    let topology = builder.build().unwrap();
    let (cluster, first, second) = (cluster(1, 40), tempdir().unwrap(), tempdir().unwrap());
    let classic = |dir| app(dir).group_protocol(GroupProtocol::Classic).standby_replicas(1);
    let active = caught_up_app(classic(&first), &cluster, topology.clone()).await;
    let standby_app = caught_up_app(classic(&second), &cluster, topology).await;
    let standby = table(&standby_app, "rows").with_standbys();
    until("the standby replica has caught up", || {
        count_rows(&standby).map(|rows| assert_eq!(rows, 40)).is_ok()
    })
    .await;
    for app in [standby_app, active] {
        close(app).await;
    }
}
