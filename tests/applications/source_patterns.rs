//! Pattern subscriptions, including topics created while the application runs.

use std::time::{Duration, Instant};

use crate::support::{self, TIMEOUT, close, cluster_with, drain};
use millstream::{ErrorKind, cluster::memory::MemoryCluster, prelude::*};

fn pattern_topology() -> Topology {
    let builder = StreamsBuilder::like_kafka_streams();
    builder
        .stream(Consumed::<Option<String>, String>::pattern("log-.*"))
        .to("gathered");
    builder.build().unwrap()
}

fn write(cluster: &MemoryCluster, topic: &str, values: &[&str]) {
    let records = values.iter().map(|value| ("k", *value));
    cluster.write(topic, StringSerde, StringSerde, records).unwrap();
}

async fn until_output_is(cluster: &MemoryCluster, wanted: &[&str]) {
    let start = Instant::now();
    loop {
        let records = cluster.read("gathered", StringSerde, StringSerde).unwrap();
        let mut values: Vec<String> = records.into_iter().map(|(_, value)| value).collect();
        values.sort();
        if values == wanted {
            return;
        }
        assert!(start.elapsed() < TIMEOUT, "{values:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn new_matching_topics_are_read_by_existing_and_new_tasks() {
    support::init_logging();
    let cluster = cluster_with(&["log-web", "gathered"], 1);
    write(&cluster, "log-web", &["a", "b"]);
    let dir = tempfile::tempdir().unwrap();
    let app = || {
        KafkaStreams::builder("logs")
            .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
            .group_protocol(GroupProtocol::Classic)
            .commit_interval(Duration::from_millis(30))
            .metadata_max_age(Duration::from_millis(50))
            .state_dir(dir.path())
            .start_on(cluster.clone(), pattern_topology())
    };
    let running = app().await.unwrap();
    until_output_is(&cluster, &["a", "b"]).await;

    cluster.create_topics(&["log-mail"], 2).unwrap();
    write(&cluster, "log-mail", &["c", "d", "e"]);
    write(&cluster, "log-web", &["f"]);
    until_output_is(&cluster, &["a", "b", "c", "d", "e", "f"]).await;
    drain(running).await;

    write(&cluster, "log-mail", &["g"]);
    let restarted = app().await.unwrap();
    until_output_is(&cluster, &["a", "b", "c", "d", "e", "f", "g"]).await;
    close(restarted).await;
}

#[tokio::test]
async fn streams_group_rejects_patterns_with_advice() {
    let cluster = MemoryCluster::new();
    let dir = tempfile::tempdir().unwrap();
    let app = KafkaStreams::builder("logs")
        .processing_guarantee(ProcessingGuarantee::AtLeastOnce)
        .state_dir(dir.path());
    let rejected = app.start_on(cluster, pattern_topology()).await.err().unwrap();
    assert_eq!(rejected.kind(), ErrorKind::Topology);
    assert!(rejected.message().contains("GroupProtocol::Classic"), "{rejected}");
}
