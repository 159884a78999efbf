//! Tests topic creation and a rolling broker upgrade on clusters with ZooKeeper.
use std::fs;

use millstream::prelude::*;
use millstream_integration_tests::kafka::{Observer, ServerConfig, Version};
use millstream_test_broker::JvmCluster;

use super::counting::{Counting, PARTITIONS, wait_until_in_sync};

/// Starts two brokers and the applications. In `bootstrap.servers`, the controller is at index `controller_at`.
fn start(version: Version, controller_at: usize) -> (JvmCluster, Observer, Counting) {
    let brokers = JvmCluster::start(&ServerConfig::new(2).version(version)).unwrap();
    let bootstrap = brokers.bootstrap();
    let observer = Observer::new(&bootstrap).unwrap();
    wait_until_in_sync(&observer);
    observer.create_topic("in", PARTITIONS).unwrap();
    let was_elected = |log| {
        fs::read_to_string(log)
            .unwrap()
            .contains("successfully elected as the controller")
    };
    let controller = brokers.logs().into_iter().position(was_elected).unwrap();
    let mut servers: Vec<&str> = bootstrap.split(',').collect();
    servers.swap(controller, controller_at);
    let counting = Counting::start(&servers.join(","), "in", OffsetReset::Earliest, |app| {
        app.group_protocol(GroupProtocol::Classic)
    });
    (brokers, observer, counting)
}

#[test]
fn internal_topics_are_created_when_the_controller_is_the_second_bootstrap_server() {
    let (_brokers, _, mut counting) = start("2.8.2".parse().unwrap(), 1);
    counting.count(20);
    counting.finish();
}

/// After the first rolling restart, the brokers offer Fetch by topic ID. But topics get IDs only in the second restart.
#[test]
fn a_rolling_upgrade_that_introduces_topic_ids_counts_every_record_once() {
    let (mut brokers, observer, mut counting) = start(Version::WITHOUT_TOPIC_IDS, 0);
    counting.count(20);
    for protocol in ["2.5", "3.9"] {
        for broker in 0..2 {
            counting.write(2);
            let settings = [("inter.broker.protocol.version", protocol)];
            brokers
                .upgrade_broker(broker, "3.9.1".parse().unwrap(), &settings)
                .unwrap();
            wait_until_in_sync(&observer);
            counting.count(2);
        }
    }
    counting.finish();
}
