//! The behaviour suite on real Kafka: a broker started here, or the one that `MILLSTREAM_TEST_BOOTSTRAP` names (its
//! streams groups then have the session time-out `MILLSTREAM_TEST_SESSION_TIMEOUT_MS`, default 45000).
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use millstream::{Client, cluster::kafka::KafkaCluster};
use millstream_integration_tests::{
    behaviour::{ALL, OVER_A_NETWORK, TestNames},
    kafka::{Access, KafkaServer, ServerConfig},
};

mod support;

#[test]
fn every_scenario_holds_on_real_kafka() {
    every_scenario_holds_with(Client::Native);
}

#[test]
fn every_scenario_holds_on_real_kafka_through_librdkafka() {
    every_scenario_holds_with(Client::Rdkafka);
}

/// Of members, on a broker that is started here.
const SESSION: Duration = Duration::from_secs(6);

fn broker() -> ServerConfig {
    ServerConfig::new(1)
        .streams_session_timeout(SESSION)
        .property("transaction.abort.timed.out.transaction.cleanup.interval.ms", 1_000)
}

fn every_scenario_holds_with(client: Client) {
    let (server, access, session) = match std::env::var("MILLSTREAM_TEST_BOOTSTRAP") {
        Ok(bootstrap) => {
            let given = std::env::var("MILLSTREAM_TEST_SESSION_TIMEOUT_MS").ok();
            let session_ms = given.map_or(45_000, |text| text.parse().unwrap());
            (None, Access::plain(bootstrap), Duration::from_millis(session_ms))
        }
        Err(_) => {
            let server = KafkaServer::start_with(&broker()).unwrap();
            let access = match client {
                // Tests build it without TLS, which takes minutes to compile.
                Client::Rdkafka => Access::plain(server.bootstrap()),
                _ => server.access().clone(),
            };
            (Some(server), access, SESSION)
        }
    };
    let cluster = access.connect_with(client, &[]).unwrap();
    run_all(&format!("{client:?}"), &cluster, session);
    drop(server);
}

fn run_all(by: &str, cluster: &KafkaCluster, session: Duration) {
    // A cluster that outlives the test may have seen these names before.
    let run = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let names = |name: &str| TestNames::new(format!("{run}-{by}-{name}"), session);
    support::run_all(&[OVER_A_NETWORK, ALL].concat(), cluster, names, 6);
}
