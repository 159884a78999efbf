//! Tests the client calls for classic consumer groups on several broker versions. Each member has its own connection,
//! and offset commits are fenced by the group's generation.
mod membership;
pub(crate) mod narrowed;
mod offsets;
mod records;
mod support;
mod topics;

use millstream::cluster::kafka::KafkaCluster;
use millstream_integration_tests::kafka::{Access, KafkaServer, ServerConfig, free_ports};

type Scenario = fn(&KafkaCluster);

const COMMON_SCENARIOS: [(&str, Scenario); 9] = [
    (
        "named",
        membership::first_member_becomes_leader_and_receives_its_assignment,
    ),
    ("two", membership::a_pending_join_does_not_block_other_members),
    ("leaving", membership::a_pending_join_does_not_block_leaving),
    ("static", membership::static_member_rejoins_without_a_rebalance),
    ("refused", membership::rejections_are_actionable),
    ("offsets", offsets::commits_are_fenced_by_the_generation),
    ("topics", topics::topics_are_created_altered_and_deleted),
    ("records", records::records_are_produced_and_consumed),
    ("transaction", records::a_transaction_commits_records_and_offsets),
];

fn run(access: &Access, scenarios: impl IntoIterator<Item = (&'static str, Scenario)>) -> KafkaCluster {
    let kafka = access.connect().unwrap();
    for (name, scenario) in scenarios {
        eprintln!("{name}");
        scenario(&kafka);
    }
    kafka
}

#[test]
fn scenarios_pass_on_the_default_broker() {
    let server = KafkaServer::shared().unwrap();
    run(server.access(), COMMON_SCENARIOS);
}

mod extended {
    use super::*;

    fn config(version: &str) -> ServerConfig {
        ServerConfig::new(1).version(version.parse().unwrap())
    }

    #[test]
    fn scenarios_pass_on_kafka_2_8() {
        let server = KafkaServer::start_with(&config("2.8.2")).unwrap();
        run(server.access(), COMMON_SCENARIOS);
    }

    #[test]
    fn scenarios_pass_on_kafka_3_9() {
        let mut server = KafkaServer::start_with(&config("3.9.1")).unwrap();
        let kafka = run(server.access(), COMMON_SCENARIOS);
        membership::a_join_may_outlast_the_request_timeout(&kafka);
        membership::coordinator_is_rediscovered_after_a_restart(&kafka, || {
            server.stop_broker(0).unwrap();
            server.start_broker(0).unwrap();
        });
    }

    #[test]
    fn scenarios_pass_on_kafka_4_3() {
        let server = KafkaServer::start_with(&config("4.3.1")).unwrap();
        run(server.access(), COMMON_SCENARIOS);
    }

    fn run_with_max_versions(highest: &'static [(i16, i16)]) {
        let ports = free_ports(2).unwrap();
        let (broker, relay) = (ports[0], ports[1]);
        let _server = KafkaServer::start_with(&config("3.9.1").second_listener(broker, relay)).unwrap();
        narrowed::relay(relay, broker, highest);
        run(&Access::plain(format!("127.0.0.1:{relay}")), COMMON_SCENARIOS);
    }

    #[test]
    fn scenarios_pass_with_the_api_versions_of_kafka_2_8_and_zookeeper() {
        run_with_max_versions(&narrowed::KAFKA_2_8);
    }

    #[test]
    fn scenarios_pass_with_the_api_versions_of_redpanda_24_3() {
        run_with_max_versions(&narrowed::REDPANDA_24_3);
    }
}
