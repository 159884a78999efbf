//! Tests on real Kafka which group protocol an application chooses if `group_protocol` is not set.
use millstream::cluster::{Cluster, GroupKind};
use millstream::prelude::*;
use millstream_integration_tests::kafka::{KAFKA_VERSION, KafkaServer, ServerConfig};

/// Starts two instances, checks that both join a group of the `expected` kind, and closes them. If `first` is set,
/// the first instance starts earlier and uses that protocol.
async fn run(server: &KafkaServer, id: &str, first: Option<GroupProtocol>, expected: GroupKind) {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let start = |index: usize, protocol: Option<GroupProtocol>| {
        let builder = StreamsBuilder::new();
        let _ = builder
            .stream::<String, String>("in")
            .group_by_key()
            .count_with("counts");
        let app = server.access().application(id).state_dir(dirs[index].path());
        let app = protocol.into_iter().fold(app, KafkaStreamsBuilder::group_protocol);
        app.start(builder.build().unwrap())
    };
    let apps = match first {
        Some(_) => (start(0, first).await, start(1, None).await),
        None => tokio::join!(start(0, None), start(1, None)),
    };
    let apps = [apps.0.unwrap(), apps.1.unwrap()];
    let mut groups = server.access().connect().unwrap().group_admin("test").unwrap().unwrap();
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
