//! The replicas of internal topics, and of those that `create_topics` makes.

use millstream::{
    cluster::{Cluster, TopicInfo, memory::MemoryClusterConfig},
    prelude::*,
};

use crate::support::{TIMEOUT, cluster_with_config, site::TestEnv};

fn site(brokers: usize, input_replicas: i16) -> TestEnv {
    let mut env = TestEnv::new(&[], 1);
    let config = MemoryClusterConfig {
        brokers,
        heartbeat_interval_ms: 50,
        ..MemoryClusterConfig::default()
    };
    env.cluster = cluster_with_config(config, &["out"], 1);
    let input = TopicInfo::new("in", 2, input_replicas, &[]);
    (env.cluster.admin("test").unwrap().create_topics(&[input], TIMEOUT)).unwrap();
    env.write("in", [("ann", 1, crate::support::site::now_ms())]);
    env
}

fn counts() -> Topology {
    let builder = StreamsBuilder::exact();
    let groups = builder
        .stream::<String, i64>("in")
        .group_by(|key, _| key.to_uppercase());
    groups.count_with("counts").to_stream().to("out");
    builder.build().unwrap()
}

/// Asserts the replicas and the `min.insync.replicas` of every internal topic.
#[track_caller]
fn assert_replicas(env: &TestEnv, expected: (usize, Option<&str>)) {
    let (mut topics, mut admin) = (env.cluster.topics(), env.cluster.admin("test").unwrap());
    topics.retain(|topic| topic.starts_with("shop-"));
    assert!(topics.len() >= 3, "{topics:?}");
    let in_sync = admin.topic_setting(&topics, "min.insync.replicas", TIMEOUT).unwrap();
    for ((topic, replicas), in_sync) in admin
        .replication(&topics, TIMEOUT)
        .unwrap()
        .replicas
        .iter()
        .zip(in_sync)
    {
        assert_eq!((*replicas, in_sync.as_deref()), expected, "{topic}");
    }
}

#[test]
fn the_topics_of_a_program_survive_the_loss_of_a_broker() {
    for (brokers, expected) in [(1, (1, None)), (2, (2, None)), (5, (3, Some("2")))] {
        let env = site(brokers, 1);
        env.cluster.create_topics(&["shop-a", "shop-b"], 2).unwrap();
        env.cluster.create_request_topics(&["shop-requests"], 2).unwrap();
        assert_replicas(&env, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_topics_are_at_least_as_durable_as_the_input() {
    for (brokers, input, expected) in [
        (2, 2, (2, None)),
        (1, 1, (1, None)),
        (5, 1, (3, Some("2"))),
        // One of three brokers is down.
        (2, 3, (3, Some("2"))),
        (6, 4, (4, None)),
    ] {
        for protocol in [GroupProtocol::Classic, GroupProtocol::Streams] {
            let env = site(brokers, input);
            env.run_as(env.app().group_protocol(protocol), counts()).await.unwrap();
            assert_replicas(&env, expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explicit_single_replica_is_created_and_still_opens_without_the_setting() {
    let env = site(3, 3);
    for app in [env.app().replication_factor(1), env.app()] {
        env.run_as(app, counts()).await.unwrap();
        assert_replicas(&env, (1, None));
    }
    assert_eq!(env.values("out", "ANN"), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_names_the_replicas() {
    let env = site(3, 3);
    let plan = env.app().dry_run_on(env.cluster.clone(), counts()).await.unwrap();
    let json: serde_json::Value = serde_json::from_str(&plan.to_json()).unwrap();
    for topic in json["topics"].as_array().unwrap() {
        assert_eq!(topic["replication_factor"], 3, "{topic}");
        assert_eq!(topic["preferred"]["min.insync.replicas"], "2", "{topic}");
    }
    assert!(plan.to_string().contains("and 3 replicas"), "{plan}");
}
