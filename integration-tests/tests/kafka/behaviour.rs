//! Runs the behaviour suite on the in-memory cluster and on Kafka. If `MILLSTREAM_TEST_BOOTSTRAP` names an external
//! cluster, set `MILLSTREAM_TEST_SESSION_TIMEOUT_MS` to its session timeout for streams groups (default 45000).

use std::{sync::Arc, time::Duration};

use millstream::Client;
use millstream::cluster::memory::{MemoryCluster, MemoryClusterConfig, SystemClock};
use millstream_integration_tests::{
    behaviour::{ALL, KAFKA_CLIENT_ONLY, TestNames},
    kafka::{Access, KafkaServer, ServerConfig},
};

use crate::scenarios::run_all;
use crate::support::{access_for, unique};

#[test]
fn every_scenario_holds_in_memory() {
    let session_timeout = Duration::from_secs(3);
    let config = MemoryClusterConfig {
        session_timeout_ms: 3_000,
        ..MemoryClusterConfig::default()
    };
    let cluster = MemoryCluster::with(config, Arc::new(SystemClock::new()));
    let run = |name: &str| TestNames::new(name, session_timeout);
    run_all(ALL, &cluster, run, 8);
}

#[test]
fn every_scenario_holds_on_real_kafka() {
    every_scenario_holds_with(Client::Native);
}

#[test]
fn every_scenario_holds_on_real_kafka_through_librdkafka() {
    every_scenario_holds_with(Client::Rdkafka);
}

/// The member session timeout of a broker that the test starts.
const SESSION: Duration = Duration::from_secs(6);

fn broker() -> ServerConfig {
    ServerConfig::new(1)
        .streams_session_timeout(SESSION)
        .property("transaction.abort.timed.out.transaction.cleanup.interval.ms", 1_000)
}

fn every_scenario_holds_with(client: Client) {
    let (server, access, session) = match std::env::var("MILLSTREAM_TEST_BOOTSTRAP") {
        Ok(bootstrap) => {
            let configured_ms = std::env::var("MILLSTREAM_TEST_SESSION_TIMEOUT_MS").ok();
            let session_ms = configured_ms.map_or(45_000, |text| text.parse().unwrap());
            (None, Access::plain(bootstrap), Duration::from_millis(session_ms))
        }
        Err(_) => {
            let server = KafkaServer::start_with(&broker()).unwrap();
            let access = access_for(client, &server);
            (Some(server), access, SESSION)
        }
    };
    let cluster = access.connect_with(client, &[]).unwrap();
    let names = |name: &str| TestNames::new(unique(name), session);
    run_all(&[KAFKA_CLIENT_ONLY, ALL].concat(), &cluster, names, 6);
    drop(server);
}
