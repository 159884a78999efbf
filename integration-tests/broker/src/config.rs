//! How a test's cluster is to be: size and broker settings.
use std::path::Path;
use std::time::Duration;

use super::version::Version;

/// Settings of a cluster. `ServerConfig::new(1)` is right for most tests.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// From 1 to 3.
    pub brokers: usize,
    /// Of Apache Kafka.
    pub version: Version,
    /// Heap of each.
    pub heap_mib: u32,
    pub(crate) short_lived: bool,
    /// Of the first broker; the others follow. `None`: free ones.
    pub first_port: Option<u16>,
    /// Beside the first one of each broker.
    pub listeners: Vec<Listener>,
    pub(crate) properties: Vec<(String, String)>,
    /// Index of the broker, name and value.
    pub(crate) broker_properties: Vec<(usize, String, String)>,
    pub(crate) disks: usize,
    pub(crate) jvm_options: Vec<String>,
    /// More arguments for `StorageTool format`.
    pub(crate) format: Vec<String>,
}

/// A further port of a broker for clients.
#[derive(Clone, Debug)]
pub struct Listener {
    /// From 0.
    pub broker: usize,
    /// As in `listener.name.NAME.` of its settings.
    pub name: String,
    /// Kafka's name of how it is spoken to.
    pub protocol: &'static str,
    /// On 127.0.0.1.
    pub port: u16,
    /// `host:port` that clients are told.
    pub advertised: String,
}

impl ServerConfig {
    /// A cluster of 1 to 3 brokers, each a controller as well. Of two, only the first is one, so that the second may fail.
    pub fn new(brokers: usize) -> Self {
        Self {
            brokers,
            version: Version::default(),
            heap_mib: 384,
            short_lived: true,
            first_port: None,
            listeners: Vec::new(),
            properties: Vec::new(),
            broker_properties: Vec::new(),
            disks: 1,
            jvm_options: Vec::new(),
            format: Vec::new(),
        }
    }

    /// Another version of Apache Kafka than [`KAFKA_VERSION`](crate::KAFKA_VERSION).
    #[must_use]
    pub fn version(mut self, version: Version) -> Self {
        self.version = version;
        self
    }

    /// Heap of each broker in MiB (default 384).
    #[must_use]
    pub fn heap_mib(mut self, mib: u32) -> Self {
        self.heap_mib = mib;
        self
    }

    /// A cluster to measure with: the JVM compiles fully and the broker has its usual number of threads.
    /// Tests start sooner without.
    #[must_use]
    pub fn for_measuring(mut self) -> Self {
        self.short_lived = false;
        self.heap_mib = 1024;
        self
    }

    /// Listen on this port and the following ones (default: free ports).
    #[must_use]
    pub fn first_port(mut self, port: u16) -> Self {
        self.first_port = Some(port);
        self
    }

    /// The next broker listens on `port` as well, and tells clients that come this way to use `advertised` instead: a proxy.
    /// Brokers among themselves use the first port. Once for each broker, or not at all.
    #[must_use]
    pub fn second_listener(mut self, port: u16, advertised: u16) -> Self {
        let broker = self.listeners.iter().filter(|l| l.name == "SECOND").count();
        self.listeners.push(Listener {
            broker,
            name: "SECOND".to_owned(),
            protocol: "PLAINTEXT",
            port,
            advertised: format!("127.0.0.1:{advertised}"),
        });
        self
    }

    /// A further port of a broker.
    #[must_use]
    pub fn listener(mut self, listener: Listener) -> Self {
        self.listeners.push(listener);
        self
    }

    /// A further option of each broker's Java.
    #[must_use]
    pub fn jvm_option(mut self, option: String) -> Self {
        self.jvm_options.push(option);
        self
    }

    /// A further argument for `StorageTool format`, which makes users.
    #[must_use]
    pub fn format_argument(mut self, argument: String) -> Self {
        self.format.push(argument);
        self
    }

    /// The first broker speaks TLS on `port`, too, and shows this certificate (a PEM file with its key).
    #[must_use]
    pub fn tls_listener(mut self, port: u16, certificate: &Path) -> Self {
        let name = format!("TLS{port}");
        let prefix = format!("listener.name.{}.ssl.keystore", name.to_lowercase());
        self.listeners.push(Listener {
            broker: 0,
            name,
            protocol: "SSL",
            port,
            advertised: format!("localhost:{port}"),
        });
        self.property(&format!("{prefix}.type"), "PEM")
            .property(&format!("{prefix}.location"), certificate.display())
    }

    /// A broker setting; wins over the harness's own.
    #[must_use]
    pub fn property(mut self, name: &str, value: impl ToString) -> Self {
        self.properties.push((name.to_owned(), value.to_string()));
        self
    }

    /// Sets a property of one broker, counted from 0.
    #[must_use]
    pub fn broker_property(mut self, broker: usize, name: &str, value: impl ToString) -> Self {
        self.broker_properties
            .push((broker, name.to_owned(), value.to_string()));
        self
    }

    /// Sets the number of `log.dirs` of each broker (default 1). The first one holds the metadata log.
    #[must_use]
    pub fn disks(mut self, disks: usize) -> Self {
        self.disks = disks;
        self
    }

    /// How long a member of a streams group may be silent. Kafka's lower bound of 45 s is moved out of the way.
    /// Heartbeats are asked for every third of it.
    #[must_use]
    pub fn streams_session_timeout(self, timeout: Duration) -> Self {
        let session_ms = timeout.as_millis();
        let heartbeat_ms = (session_ms / 3).max(1);
        self.property("group.streams.min.session.timeout.ms", session_ms)
            .property("group.streams.session.timeout.ms", session_ms)
            .property("group.streams.min.heartbeat.interval.ms", heartbeat_ms)
            .property("group.streams.heartbeat.interval.ms", heartbeat_ms)
    }
}
