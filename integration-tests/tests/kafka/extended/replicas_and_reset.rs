//! The internal topics on three brokers with Kafka's default of one replica: their replicas, and what a reset deletes.

use millstream::{
    cluster::{Cluster, TopicInfo},
    prelude::*,
};
use millstream_cli::Exit;
use millstream_integration_tests::kafka::{KafkaServer, ServerConfig};

use crate::support::{TIMEOUT, command, until};

const INPUT: &str = "shop-orders-changelog";

fn count(server: &KafkaServer, id: &str, protocol: GroupProtocol) {
    let (builder, state) = (StreamsBuilder::exact(), tempfile::tempdir().unwrap());
    let orders = builder.stream::<String, i64>(INPUT);
    drop(orders.group_by(|key, _| key.to_uppercase()).count_with("counts"));
    let app = server.access().application(id).state_dir(state.path());
    let app = app.group_protocol(protocol).startup_timeout(TIMEOUT);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let app = app.start(builder.build().unwrap()).await.unwrap();
        app.until_caught_up(TIMEOUT).await.unwrap();
        app.close(CloseOptions::default()).await.unwrap();
    });
}

#[test]
fn internal_topics_get_three_replicas_and_a_reset_deletes_only_its_own() {
    let config = ServerConfig::new(3).property("default.replication.factor", 1);
    let server = KafkaServer::start_with(&config.property("min.insync.replicas", 1)).unwrap();
    let (cluster, observer) = (server.access().connect().unwrap(), server.observer().unwrap());
    let mut admin = cluster.admin("test").unwrap();
    (admin.create_topics(&[TopicInfo::new(INPUT, 2, 2, &[])], TIMEOUT)).unwrap();
    cluster.write(INPUT, StringSerde, I64Serde, [("ann", 1)]).unwrap();
    count(&server, "shop", GroupProtocol::Classic);
    count(&server, "shop-eu", GroupProtocol::Streams);

    let topics = |prefix: &str| {
        let mut topics = observer.topics().unwrap();
        topics.retain(|topic| topic.starts_with(prefix) && topic != INPUT);
        topics.sort();
        topics
    };
    let (internal, others) = (topics("shop-"), topics("shop-eu-"));
    assert!(others.len() >= 3 && internal.len() == 2 * others.len(), "{internal:?}");
    let replicas = admin.replication(&internal, TIMEOUT).unwrap().replicas;
    assert!(
        replicas.len() == internal.len() && replicas.iter().all(|(_, count)| *count == 3),
        "{replicas:?}"
    );
    let in_sync = admin.topic_setting(&internal, "min.insync.replicas", TIMEOUT).unwrap();
    assert_eq!(in_sync, vec![Some("2".to_owned()); internal.len()]);

    // The group of the other application has expired.
    cluster.group_admin("test").unwrap().delete("shop-eu", TIMEOUT).unwrap();
    let (outcome, text) = command(server.access(), &["reset", "shop", "--yes"]);
    assert_eq!(outcome, Ok(Exit::Done), "{text}");
    until("only the other application has topics", || topics("shop-") == others);
    assert_eq!(cluster.read(INPUT, StringSerde, I64Serde).unwrap().len(), 1);
}
