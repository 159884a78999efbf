//! Tests on real Kafka which group protocol an application chooses if `group_protocol` is not set.
use std::process::Command;

use millstream::cluster::{Cluster, GroupKind};
use millstream::prelude::*;
use millstream_integration_tests::kafka::{KAFKA_VERSION, KafkaServer, NewRecord, ServerConfig, kafka_libs};

use crate::support::{TIMEOUT, committed_counts, count_by_key, until};

/// Starts two instances, checks that both join a group of the `expected` kind, and closes them. If `first` is set,
/// the first instance starts earlier and uses that protocol.
async fn run(server: &KafkaServer, id: &str, first: Option<GroupProtocol>, expected: GroupKind) {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let start = |index: usize, protocol: Option<GroupProtocol>| {
        let builder = StreamsBuilder::like_kafka_streams();
        let _ = builder
            .stream::<String, String>("in")
            .group_by_key()
            .count_with("counts");
        let app = server
            .access()
            .application(id)
            .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
            .state_dir(dirs[index].path());
        let app = protocol.into_iter().fold(app, KafkaStreamsBuilder::group_protocol);
        app.start(builder.build().unwrap())
    };
    let apps = match first {
        Some(_) => (start(0, first).await, start(1, None).await),
        None => tokio::join!(start(0, None), start(1, None)),
    };
    let apps = [apps.0.unwrap(), apps.1.unwrap()];
    let mut groups = server.access().connect().unwrap().group_admin("test").unwrap();
    let group = groups.members(id, seconds(10)).unwrap().unwrap();
    assert_eq!((group.kind, group.members.len()), (expected, 2));
    assert!(groups.groups(seconds(10)).unwrap().contains(&id.to_owned()));
    for app in apps {
        app.close(CloseOptions::default()).await.unwrap();
    }
}

fn server(version: &str) -> KafkaServer {
    let server = KafkaServer::start_with(&ServerConfig::new(1).version(version.parse().unwrap())).unwrap();
    server.observer().unwrap().create_topic("in", 2).unwrap();
    server
}

#[test]
fn protocol_follows_the_group_or_else_the_cluster() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(run(&server("3.9.1"), "new", None, GroupKind::Classic));
    run_with_streams_groups(KAFKA_VERSION);
}

#[test]
fn protocol_follows_the_group_on_kafka_4_3() {
    run_with_streams_groups("4.3.1");
}

fn run_with_streams_groups(version: &str) {
    let server = server(version);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        run(&server, "new", None, GroupKind::Streams).await;
        run(&server, "old", Some(GroupProtocol::Classic), GroupKind::Classic).await;
        // The group is empty now.
        run(&server, "old", None, GroupKind::Classic).await;
    });
}

/// The brokers reject the default session timeout of an exact topology.
#[test]
fn an_exact_topology_gets_a_classic_group_and_hands_its_tasks_over() {
    const KEYS: usize = 60_000;
    let server =
        KafkaServer::start_with(&ServerConfig::new(1).property("group.min.session.timeout.ms", 10_000)).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topics(&["in", "out"], 2).unwrap();
    let (runtime, root) = (tokio::runtime::Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let start = |dir| {
        let builder = StreamsBuilder::exact();
        let values = builder
            .stream::<String, String>("in")
            .group_by(|_, value| value.clone());
        values.count().to_stream().to("out");
        let app = server.access().application("exact").state_dir(root.path().join(dir));
        runtime.block_on(app.start(builder.build().unwrap())).unwrap()
    };
    let count_to = |count| {
        let records = Vec::from_iter((0..KEYS).map(|n| NewRecord::new(format!("k{n}"), format!("v{n}"))));
        observer.produce("in", &records).unwrap();
        until("the records are counted", || {
            observer.read_committed("out").unwrap().len() >= count * KEYS
        });
    };
    let first = start("a");
    count_to(1);
    let second = start("b");
    runtime
        .block_on(first.close(CloseOptions::default().timeout(TIMEOUT)))
        .unwrap();
    count_to(2);
    assert!(
        committed_counts(&observer, "out")
            .values()
            .all(|counts| *counts == [1, 2])
    );
    // Each of the two tasks may be `acceptable_recovery_lag` behind.
    assert!(second.metrics().records_restored <= 20_000, "{:?}", second.metrics());
    runtime.block_on(second.close(CloseOptions::default())).unwrap();
}

#[test]
fn a_standby_replica_reports_its_offsets_to_a_streams_group() {
    let config = ServerConfig::new(1)
        .property("group.streams.min.task.offset.interval.ms", 1_000)
        .property("group.streams.task.offset.interval.ms", 1_000);
    let server = KafkaServer::start_with(&config).unwrap();
    let observer = server.observer().unwrap();
    observer.create_topics(&["in", "out"], 1).unwrap();
    let (runtime, root) = (tokio::runtime::Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    let _apps = ["a", "b"].map(|dir| {
        let app = server
            .access()
            .application("offsets")
            .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
            .state_dir(root.path().join(dir));
        runtime
            .block_on(app.standby_replicas(1).start(count_by_key("in", "out")))
            .unwrap()
    });
    let records = Vec::from_iter((0..25).map(|n| NewRecord::new(format!("k{n}"), "")));
    observer.produce("in", &records).unwrap();
    until("the Java client sees the offsets", || {
        let mut java = Command::new("java");
        java.arg("-cp").arg(kafka_libs().unwrap().join("*"));
        java.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/java/TaskOffsets.java"));
        let output = java.args([server.bootstrap(), "offsets"]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).contains("offset 25\nend 25\n")
    });
}
