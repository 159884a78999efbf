//! Runs ZooKeeper for brokers before Kafka 3.0, because their KRaft mode does not support producer IDs.
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::error::{Context, HarnessError, Result};
use super::ports::wait_until_open;
use super::server::Server;

const NAME: &str = "ZooKeeper";
const START_LIMIT: Duration = Duration::from_secs(30);

/// The launch parameters of ZooKeeper.
#[derive(Clone, Debug)]
pub(crate) struct ZooKeeperSpec {
    pub(crate) libs: PathBuf,
    pub(crate) dir: PathBuf,
    pub(crate) port: u16,
}

impl ZooKeeperSpec {
    pub(crate) fn command(&self) -> Result<Command> {
        fs::create_dir_all(&self.dir).context(|| format!("creating {}", self.dir.display()))?;
        let settings = self.dir.join("zoo.cfg");
        let (dir, port) = (self.dir.display(), self.port);
        let text = format!("dataDir={dir}\nclientPort={port}\nclientPortAddress=127.0.0.1\nforceSync=no\n");
        fs::write(&settings, text).context(|| format!("writing {}", settings.display()))?;
        let mut java = Command::new("java");
        java.args(["-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"])
            .args(["-Dzookeeper.admin.enableServer=false", "-cp"])
            .arg(format!("{}/*", self.libs.display()))
            .arg("org.apache.zookeeper.server.ZooKeeperServerMain")
            .arg(settings)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Ok(java)
    }

    /// Starts a ZooKeeper that stops with the test.
    pub(crate) fn start(&self) -> Result<Server> {
        let child = self.command()?.spawn().context(|| "starting ZooKeeper".to_owned())?;
        Server::watch_until_ready(NAME, child, self.port, START_LIMIT)
    }

    /// Waits until a detached ZooKeeper accepts connections.
    pub(crate) fn wait_for_port(&self) -> Result<()> {
        wait_until_open(self.port, None, START_LIMIT).map_err(|reason| HarnessError::Server { server: NAME, reason })
    }
}
