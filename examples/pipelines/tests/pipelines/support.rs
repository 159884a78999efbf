//! Helpers that start a Kafka broker and run the example programs as child processes.
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use millstream::prelude::*;
use millstream_test_broker::{JvmCluster, ServerConfig};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);

/// Starts a broker and creates the input topics. Output topics are auto-created by the broker.
pub(crate) fn kafka(topics: &[&str]) -> (JvmCluster, KafkaCluster) {
    let config = ServerConfig::new(1)
        .streams_session_timeout(seconds(6))
        .property("auto.create.topics.enable", true)
        .property("num.partitions", 3);
    let broker = JvmCluster::start(&config).unwrap();
    let cluster = StreamsConfig::new("test")
        .bootstrap_servers(broker.bootstrap())
        .cluster()
        .unwrap();
    cluster.create_topics(topics, 4).unwrap();
    (broker, cluster)
}

/// An example program that runs as a child process. Dropping it sends SIGKILL.
pub(crate) struct Program(Child);

impl Program {
    pub(crate) fn start(arguments: &[&str], broker: &JvmCluster, state: &Path) -> Self {
        let child = Command::new(env!("CARGO_BIN_EXE_millstream-pipelines"))
            .args(arguments)
            .env("MILLSTREAM_BOOTSTRAP_SERVERS", broker.bootstrap())
            .env("MILLSTREAM_STATE_DIR", state)
            .env_remove("AMQP_USER")
            .env_remove("AMQP_PASSWORD")
            .spawn();
        Self(child.unwrap())
    }

    /// Polls `pending` until it returns `None`. Panics with its last message if the program exits or `TIMEOUT` passes.
    #[track_caller]
    pub(crate) fn wait_while(&mut self, mut pending: impl FnMut() -> Option<String>) {
        let start = Instant::now();
        while let Some(what) = pending() {
            assert_eq!(self.0.try_wait().unwrap(), None, "the program exited: {what}");
            assert!(start.elapsed() < TIMEOUT, "timed out: {what}");
            std::thread::sleep(Duration::from_millis(500));
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
