//! A cluster of JVM brokers on loopback.
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tempfile::TempDir;

use super::config::ServerConfig;
use super::error::{Context, HarnessError, Result};
use super::jars::kafka_libs_of;
use super::node::{Node, NodeSpec, QUICK_START};
use super::ports::free_ports;
use super::process::Signal;
use super::properties::{NodePorts, for_loopback, log_dirs};
use super::server::Server;
use super::version::Version;
use super::zookeeper::ZooKeeperSpec;

const STOP_LIMIT: Duration = Duration::from_secs(30);
/// The number of start attempts. Another process may take a port between the check and the broker's bind.
const ATTEMPTS: usize = 3;

/// The processes to start. ZooKeeper starts first.
pub(crate) struct ClusterSpec {
    pub(crate) zookeeper: Option<ZooKeeperSpec>,
    pub(crate) brokers: Vec<NodeSpec>,
}

/// Writes the settings of a cluster and formats its data directories.
pub(crate) fn prepare(config: &ServerConfig, dir: &Path) -> Result<ClusterSpec> {
    if !matches!(config.brokers, 1..=3) {
        return Err(HarnessError::Unsupported(format!(
            "a cluster has 1 to 3 brokers, not {}",
            config.brokers
        )));
    }
    let libs = kafka_libs_of(config.version)?;
    let ports = ports(config)?;
    let zookeeper = match config.version.has_zookeeper() {
        true => Some(ZooKeeperSpec {
            libs: libs.clone(),
            dir: dir.join("zookeeper"),
            port: free_ports(1)?[0],
        }),
        false => None,
    };
    let zookeeper_port = zookeeper.as_ref().map(|spec| spec.port);
    let cluster_id = cluster_id();
    let mut specs = Vec::with_capacity(config.brokers);
    for (index, node_ports) in ports.iter().enumerate() {
        let spec = NodeSpec {
            id: index + 1,
            libs: libs.clone(),
            dir: dir.join(format!("broker-{}", index + 1)),
            port: node_ports.client,
            jvm_options: jvm_options(config),
            format: config.format.clone(),
            has_zookeeper: zookeeper.is_some(),
            disks: config.disks,
        };
        let properties = for_loopback(config, index, &ports, &spec.data(), zookeeper_port);
        spec.prepare(&properties, &cluster_id)?;
        specs.push(spec);
    }
    Ok(ClusterSpec {
        zookeeper,
        brokers: specs,
    })
}

fn ports(config: &ServerConfig) -> Result<Vec<NodePorts>> {
    if let Some(first) = config.first_port {
        let controllers = free_ports(config.brokers)?;
        return Ok((first..)
            .zip(controllers)
            .map(|(client, controller)| NodePorts { client, controller })
            .collect());
    }
    let all = free_ports(2 * config.brokers)?;
    let node = |&[client, controller]: &[u16; 2]| NodePorts { client, controller };
    Ok(all.as_chunks().0.iter().map(node).collect())
}

fn jvm_options(config: &ServerConfig) -> Vec<String> {
    let mut options = vec![format!("-Xmx{}m", config.heap_mib), "-XX:+UseSerialGC".to_owned()];
    if config.short_lived {
        options.extend(QUICK_START.map(str::to_owned));
    }
    options.extend(config.jvm_options.iter().cloned());
    options
}

/// Returns a unique cluster ID (16 bytes in base64url). Mirroring tests need the two clusters to have different IDs.
fn cluster_id() -> String {
    use base64::Engine;
    static CLUSTERS: AtomicU32 = AtomicU32::new(0);
    let mut bytes = *b"millstream-test!";
    bytes[12..].copy_from_slice(&CLUSTERS.fetch_add(1, Ordering::Relaxed).to_be_bytes());
    for (byte, pid) in bytes.iter_mut().zip(std::process::id().to_be_bytes()) {
        *byte = pid;
    }
    base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes)
}

/// Returns the bootstrap servers, as `host:port,...`.
pub(crate) fn bootstrap(specs: &[NodeSpec]) -> String {
    let addresses: Vec<String> = specs.iter().map(|s| format!("127.0.0.1:{}", s.port)).collect();
    addresses.join(",")
}

/// The brokers of a test, which are stopped on drop. Their logs are kept if the test fails.
pub struct JvmCluster {
    /// Declared first, so that the brokers stop before the other fields are dropped.
    nodes: Vec<Node>,
    _zookeeper: Option<Server>,
    dir: Option<TempDir>,
}

fn no_broker(index: usize, size: usize) -> HarnessError {
    HarnessError::Unsupported(format!("no broker {index} of {size}"))
}

impl JvmCluster {
    /// Starts the cluster and waits until every broker accepts connections.
    pub fn start(config: &ServerConfig) -> Result<Self> {
        // A starting JVM saturates a core. Starting many in parallel would expire the group sessions of running tests.
        static STARTING: Mutex<()> = Mutex::new(());
        let _turn = STARTING.lock();
        let mut attempt = 1;
        loop {
            match Self::try_start(config) {
                Err(HarnessError::Broker { log, .. }) if attempt < ATTEMPTS && port_was_taken(&log) => attempt += 1,
                other => return other,
            }
        }
    }

    fn try_start(config: &ServerConfig) -> Result<Self> {
        let dir = TempDir::with_prefix("millstream-kafka-").context(|| "creating the brokers' directory".to_owned())?;
        let prepared = match prepare(config, dir.path()) {
            Ok(prepared) => prepared,
            Err(error) => {
                let _kept = dir.keep();
                return Err(error);
            }
        };
        let mut cluster = Self {
            _zookeeper: prepared.zookeeper.as_ref().map(ZooKeeperSpec::start).transpose()?,
            nodes: prepared.brokers.into_iter().map(Node::new).collect(),
            dir: Some(dir),
        };
        let launched = cluster.start_all();
        if launched.is_err() {
            cluster.keep_logs();
        }
        launched.map(|()| cluster)
    }

    /// Returns the bootstrap servers, as `host:port,...`.
    pub fn bootstrap(&self) -> String {
        bootstrap(&self.nodes.iter().map(|n| n.spec.clone()).collect::<Vec<_>>())
    }

    /// Returns the number of brokers, running or not.
    pub fn brokers(&self) -> usize {
        self.nodes.len()
    }

    fn node(&mut self, index: usize) -> Result<&mut Node> {
        let size = self.nodes.len();
        self.nodes.get_mut(index).ok_or_else(|| no_broker(index, size))
    }

    /// Returns the process IDs of the running brokers.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(Node::pid).collect()
    }

    /// Returns the log file of each broker.
    pub fn logs(&self) -> Vec<PathBuf> {
        self.nodes.iter().map(|n| n.spec.log()).collect()
    }

    /// Restarts a stopped or killed broker with its previous port and data.
    pub fn start_broker(&mut self, index: usize) -> Result<()> {
        let node = self.node(index)?;
        node.launch()?;
        node.wait_ready()
    }

    /// Restarts a broker with another Kafka version and changed settings. A ZooKeeper cluster keeps using ZooKeeper.
    pub fn upgrade_broker(&mut self, index: usize, version: Version, properties: &[(&str, &str)]) -> Result<()> {
        let libs = kafka_libs_of(version)?;
        self.stop_broker(index)?;
        let spec = &mut self.node(index)?.spec;
        spec.libs = libs;
        spec.set(properties)?;
        self.start_broker(index)
    }

    /// Returns the `log.dirs` of a broker.
    pub fn log_dirs(&self, index: usize) -> Result<Vec<PathBuf>> {
        let node = self.nodes.get(index);
        let spec = &node.ok_or_else(|| no_broker(index, self.nodes.len()))?.spec;
        Ok(log_dirs(&spec.data(), spec.disks))
    }

    /// Launches all stopped brokers before waiting for any, because a single broker has no controller quorum.
    pub fn start_all(&mut self) -> Result<()> {
        for node in &mut self.nodes {
            node.launch()?;
        }
        self.nodes.iter_mut().try_for_each(Node::wait_ready)
    }

    /// Shuts a broker down gracefully and waits for it to exit.
    pub fn stop_broker(&mut self, index: usize) -> Result<()> {
        self.node(index)?.stop(STOP_LIMIT)
    }

    /// Kills a broker with SIGKILL.
    pub fn kill_broker(&mut self, index: usize) -> Result<()> {
        self.node(index)?.kill();
        Ok(())
    }

    /// Sends a signal to a broker.
    pub fn signal_broker(&mut self, index: usize, signal: Signal) -> Result<()> {
        self.node(index)?.signal(signal)
    }

    /// Stops the brokers and returns the directory with their logs. The data is deleted, because it can be large.
    pub fn keep_logs(&mut self) -> Option<PathBuf> {
        for node in &mut self.nodes {
            node.kill();
            let _ = fs::remove_dir_all(node.spec.data());
        }
        let kept = self.dir.take()?.keep();
        eprintln!("broker logs are kept in {}", kept.display());
        Some(kept)
    }
}

fn port_was_taken(log: &Path) -> bool {
    fs::read_to_string(log).is_ok_and(|text| text.contains("Address already in use"))
}

impl Drop for JvmCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.keep_logs();
        }
    }
}
