//! An exact application without stores whose committed offsets have expired.

use millstream::{ErrorKind, cluster::TopicPartition, prelude::*};

use crate::support::{
    assert_error,
    site::{TestEnv, now_ms},
};

fn copy(source: Consumed<String, i64>) -> Topology {
    let builder = StreamsBuilder::exact();
    builder.stream(source).to("out");
    builder.build().unwrap()
}

/// Copies eight records, and lets the offsets of these of the two partitions expire.
async fn after_a_pause(protocol: GroupProtocol, expired: &[i32]) -> TestEnv {
    let env = TestEnv::new(&["in", "out"], 2);
    env.write("in", (0..8).map(|n| (format!("key-{n}"), n, now_ms())));
    let app = env.app().group_protocol(protocol);
    env.run_as(app, copy(Consumed::topic("in"))).await.unwrap();
    let expired = Vec::from_iter(expired.iter().map(|partition| TopicPartition::new("in", *partition)));
    env.cluster.expire_offsets("shop", &expired);
    env
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_offsets_do_not_repeat_the_output_of_an_exact_application() {
    for protocol in [GroupProtocol::Classic, GroupProtocol::Streams] {
        let env = after_a_pause(protocol, &[0, 1]).await;
        let error = env.run(copy(Consumed::topic("in"))).await.unwrap_err();
        assert_error(&error, ErrorKind::OffsetsLost, "expired");
        assert!(error.to_string().contains("offset_reset"), "{error}");
        assert_eq!(env.read("out").len(), 8);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explicit_offset_reset_continues_after_expired_offsets() {
    for (policy, records) in [(OffsetReset::Latest, 8), (OffsetReset::Earliest, 16)] {
        let env = after_a_pause(GroupProtocol::Classic, &[0, 1]).await;
        env.run(copy(Consumed::topic("in").offset_reset(policy))).await.unwrap();
        assert_eq!(env.read("out").len(), records);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_is_not_mistaken_for_expired_offsets() {
    let env = TestEnv::new(&["in", "out"], 2);
    for records in 0..3 {
        env.run(copy(Consumed::topic("in"))).await.unwrap();
        assert_eq!(env.read("out").len(), records);
        env.write("in", [("ann", 1, now_ms())]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_expired_offset_of_one_partition_stops_an_exact_application() {
    let env = after_a_pause(GroupProtocol::Classic, &[1]).await;
    let error = env.run(copy(Consumed::topic("in"))).await.unwrap_err();
    assert_error(&error, ErrorKind::OffsetsLost, "in-1");
    assert_eq!(env.read("out").len(), 8);
}
