//! A broker on loopback, with new topics for each run.
use std::time::{Duration, Instant};

use millstream::{
    cluster::{Admin, Cluster, TopicInfo},
    prelude::*,
};
use millstream_test_broker::{JvmCluster, ServerConfig};

use crate::BROKER_HEAP;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Dropping it stops the broker.
pub struct Broker {
    /// A connection to the broker.
    pub cluster: KafkaCluster,
    server: JvmCluster,
    names_used: u32,
}

impl Broker {
    /// Starts a broker that assigns tasks quickly.
    pub fn start() -> Result<Self, BoxError> {
        let config = with_quick_assignment(1);
        let heap = BROKER_HEAP.into_iter().map(str::to_owned);
        let server = JvmCluster::start(&heap.fold(config, ServerConfig::jvm_option))?;
        Ok(Self {
            cluster: KafkaCluster::connect(&server.bootstrap(), &[])?,
            server,
            names_used: 0,
        })
    }

    /// Returns its address.
    pub fn bootstrap(&self) -> String {
        self.server.bootstrap()
    }

    /// Returns a name for a topic or an application.
    pub fn unique_name(&mut self, kind: &str) -> String {
        self.names_used += 1;
        format!("{kind}-{:04}", self.names_used)
    }

    /// Creates a topic, and returns its name.
    pub fn new_topic(&mut self, partitions: i32, settings: &[(&str, &str)]) -> Result<String, BoxError> {
        let name = self.unique_name("topic");
        create_topic(self.cluster.admin("bench")?.as_mut(), &name, partitions, settings)?;
        Ok(name)
    }
}

/// Returns the settings of brokers for measuring, which assign tasks quickly.
pub fn with_quick_assignment(brokers: usize) -> ServerConfig {
    ServerConfig::new(brokers)
        .for_measuring()
        // Delay the first assignment, so that an application can be paused before it receives tasks.
        .property("group.streams.initial.rebalance.delay.ms", 200)
        .property("group.streams.assignment.interval.ms", 0)
        .property("group.streams.min.heartbeat.interval.ms", 300)
        .property("group.streams.heartbeat.interval.ms", 300)
}

/// Creates a topic, and waits until the broker lists it.
pub fn create_topic(
    admin: &mut dyn Admin,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Result<(), BoxError> {
    let start = Instant::now();
    admin.create_topics(&[TopicInfo::new(name, partitions, -1, settings)], TIMEOUT)?;
    while !admin.topics(TIMEOUT)?.iter().any(|topic| topic == name) {
        if start.elapsed() > TIMEOUT {
            return Err(format!("the broker does not list the new topic {name}").into());
        }
        std::thread::sleep(millis(10));
    }
    Ok(())
}
