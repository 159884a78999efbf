//! A test cluster, backed by JVM processes, containers or external brokers.
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use millstream_test_broker::{Containers, HarnessError, JvmCluster, Result, ServerConfig, Signal, start_containers};

use super::{Access, Security, observer::Observer};

/// The environment variable that names a running cluster, in which tests may create and delete data.
const BOOTSTRAP_VARIABLE: &str = "MILLSTREAM_TEST_BOOTSTRAP";
const READY_LIMIT: Duration = Duration::from_secs(60);

/// A Kafka cluster for one test. It stops on drop, including during a panic.
///
/// Brokers are counted from 0.
pub struct KafkaServer {
    kind: Kind,
    bootstrap: String,
    access: Access,
}

enum Kind {
    /// An external cluster, which the harness never stops.
    External,
    Containers(Box<dyn Containers>),
    Jvm(JvmCluster),
}

impl KafkaServer {
    /// Returns a one-broker cluster that concurrent tests share. It stops when the last test drops its reference.
    ///
    /// Tests must use distinct topics, groups and transactional IDs.
    pub fn shared() -> Result<Arc<Self>> {
        static SHARED: Mutex<Weak<KafkaServer>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        let server = shared.upgrade().map_or_else(|| Self::start(1).map(Arc::new), Ok)?;
        *shared = Arc::downgrade(&server);
        Ok(server)
    }

    /// Starts a cluster with the default test settings and waits until it responds.
    pub fn start(brokers: usize) -> Result<Self> {
        Self::start_with(&ServerConfig::new(brokers))
    }

    /// Starts a cluster with `config`, which is ignored for a cluster named by `MILLSTREAM_TEST_BOOTSTRAP`.
    pub fn start_with(config: &ServerConfig) -> Result<Self> {
        if let Some(bootstrap) = std::env::var(BOOTSTRAP_VARIABLE).ok().filter(|v| !v.is_empty()) {
            let observer = Observer::new(&bootstrap)?;
            observer.wait_for_brokers(config.brokers, READY_LIMIT)?;
            return Ok(Self {
                kind: Kind::External,
                access: Access::plain(&*bootstrap),
                bootstrap,
            });
        }
        // A test that configures its own listeners also configures their security.
        let is_secured = Security::is_wanted() && config.listeners.is_empty();
        let security = is_secured.then(|| Security::new(config.brokers)).transpose()?;
        let secured = security.as_ref().map(|security| security.secure(config.clone()));
        let kind = Self::own_cluster(secured.as_ref().unwrap_or(config))?;
        let bootstrap = match &kind {
            Kind::Jvm(cluster) => cluster.bootstrap(),
            Kind::Containers(cluster) => cluster.addresses().join(","),
            Kind::External => String::new(),
        };
        let access = match &security {
            Some(security) => security.access(config.version)?,
            None => Access::plain(&*bootstrap),
        };
        let mut server = Self {
            kind,
            bootstrap,
            access,
        };
        let ready = server
            .observer()
            .and_then(|o| o.wait_for_brokers(config.brokers, READY_LIMIT));
        if ready.is_err() {
            server.keep_logs();
        }
        ready.map(|()| server)
    }

    fn own_cluster(config: &ServerConfig) -> Result<Kind> {
        // Use JVM brokers for extra listeners, which need local files, and for old versions, which have no image.
        if config.listeners.is_empty()
            && !config.version.has_zookeeper()
            && let Some(cluster) = start_containers(config)?
        {
            return Ok(Kind::Containers(cluster));
        }
        JvmCluster::start(config).map(Kind::Jvm)
    }

    /// Returns the `host:port,...` of the listeners without authentication.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Returns the connection settings for applications.
    pub fn access(&self) -> &Access {
        &self.access
    }

    /// Returns a client that is independent of Millstream.
    pub fn observer(&self) -> Result<Observer> {
        Observer::new(&self.bootstrap)
    }

    /// Returns the number of brokers, running or not, or 0 for an external cluster.
    pub fn brokers(&self) -> usize {
        match &self.kind {
            Kind::External => 0,
            Kind::Containers(cluster) => cluster.addresses().len(),
            Kind::Jvm(cluster) => cluster.brokers(),
        }
    }

    /// Returns the process IDs of the JVM brokers that the harness started.
    pub fn pids(&self) -> Vec<u32> {
        match &self.kind {
            Kind::Jvm(cluster) => cluster.pids(),
            _ => Vec::new(),
        }
    }

    /// Returns the log files of the JVM brokers that the harness started.
    pub fn logs(&self) -> Vec<PathBuf> {
        match &self.kind {
            Kind::Jvm(cluster) => cluster.logs(),
            _ => Vec::new(),
        }
    }

    /// Restarts a stopped or killed broker with its previous port and data, and waits until it responds.
    pub fn start_broker(&mut self, index: usize) -> Result<()> {
        match &mut self.kind {
            Kind::Jvm(cluster) => cluster.start_broker(index),
            Kind::Containers(cluster) => {
                cluster.start_broker(index)?;
                Observer::new(&cluster.addresses()[index])?.wait_for_brokers(1, READY_LIMIT)
            }
            Kind::External => Err(external_cluster_error()),
        }
    }

    /// Starts all stopped brokers together and waits until they respond.
    pub fn start_all_brokers(&mut self) -> Result<()> {
        match &mut self.kind {
            Kind::Jvm(cluster) => cluster.start_all(),
            Kind::Containers(cluster) => (0..cluster.addresses().len()).try_for_each(|index| self.start_broker(index)),
            Kind::External => Err(external_cluster_error()),
        }
    }

    /// Shuts a broker down gracefully and waits for it to exit.
    pub fn stop_broker(&mut self, index: usize) -> Result<()> {
        match &mut self.kind {
            Kind::Jvm(cluster) => cluster.stop_broker(index),
            Kind::Containers(cluster) => cluster.stop_broker(index),
            Kind::External => Err(external_cluster_error()),
        }
    }

    /// Kills a broker with SIGKILL.
    pub fn kill_broker(&mut self, index: usize) -> Result<()> {
        match &mut self.kind {
            Kind::Jvm(cluster) => cluster.kill_broker(index),
            Kind::Containers(cluster) => cluster.kill_broker(index),
            Kind::External => Err(external_cluster_error()),
        }
    }

    /// Freezes a broker. Its connections stay open, but it does not respond.
    pub fn pause_broker(&mut self, index: usize) -> Result<()> {
        self.freeze(index, Signal::Pause)
    }

    /// Resumes a paused broker.
    pub fn resume_broker(&mut self, index: usize) -> Result<()> {
        self.freeze(index, Signal::Resume)
    }

    fn freeze(&mut self, index: usize, signal: Signal) -> Result<()> {
        match &mut self.kind {
            Kind::Jvm(cluster) => cluster.signal_broker(index, signal),
            Kind::Containers(cluster) => cluster.freeze(index, signal == Signal::Pause),
            Kind::External => Err(external_cluster_error()),
        }
    }

    /// Stops the cluster and keeps its logs. Call this if a test fails without a panic, which would keep them anyway.
    pub fn keep_logs(&mut self) {
        if let Kind::Jvm(cluster) = &mut self.kind {
            cluster.keep_logs();
        }
    }
}

fn external_cluster_error() -> HarnessError {
    HarnessError::Unsupported(format!("the cluster of {BOOTSTRAP_VARIABLE} is not ours to stop"))
}
