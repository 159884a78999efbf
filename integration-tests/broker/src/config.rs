//! Test cluster configuration: size and broker settings.
use std::path::Path;
use std::time::Duration;

use super::version::Version;

/// Settings of a cluster. `ServerConfig::new(1)` is right for most tests.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The number of brokers, from 1 to 3.
    pub brokers: usize,
    /// The Apache Kafka version.
    pub version: Version,
    /// The heap size of each broker.
    pub heap_mib: u32,
    pub(crate) short_lived: bool,
    /// The port of the first broker; the others use the following ports. `None` picks free ports.
    pub first_port: Option<u16>,
    /// Listeners in addition to each broker's default listener.
    pub listeners: Vec<Listener>,
    pub(crate) properties: Vec<(String, String)>,
    /// Properties that apply to a single broker, as `(broker index, name, value)`.
    pub(crate) broker_properties: Vec<(usize, String, String)>,
    pub(crate) disks: usize,
    pub(crate) jvm_options: Vec<String>,
    /// More arguments for `StorageTool format`.
    pub(crate) format: Vec<String>,
}

/// An additional client listener of a broker.
#[derive(Clone, Debug)]
pub struct Listener {
    /// The zero-based broker index.
    pub broker: usize,
    /// The listener name, as in `listener.name.NAME.` settings.
    pub name: String,
    /// The security protocol, such as `SASL_SSL`.
    pub protocol: &'static str,
    /// The port on 127.0.0.1.
    pub port: u16,
    /// The `host:port` advertised to clients.
    pub advertised: String,
}

impl ServerConfig {
    /// Configures a cluster of 1 to 3 brokers. Each broker is also a KRaft controller. The exception is a cluster of
    /// two, where only the first broker is a controller, so that the quorum survives the loss of the second.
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

    /// Overrides the default Apache Kafka version, [`KAFKA_VERSION`](crate::KAFKA_VERSION).
    #[must_use]
    pub fn version(mut self, version: Version) -> Self {
        self.version = version;
        self
    }

    /// Sets the heap size of each broker in MiB (default 384).
    #[must_use]
    pub fn heap_mib(mut self, mib: u32) -> Self {
        self.heap_mib = mib;
        self
    }

    /// Enables full JIT compilation and the default broker thread counts, for benchmarks. This slows start-up.
    #[must_use]
    pub fn for_measuring(mut self) -> Self {
        self.short_lived = false;
        self.heap_mib = 1024;
        self
    }

    /// Sets the port of the first broker; the others use the following ports (default: free ports).
    #[must_use]
    pub fn first_port(mut self, port: u16) -> Self {
        self.first_port = Some(port);
        self
    }

    /// Adds a listener on `port` that advertises the port `advertised`, so that clients connect through a proxy there.
    /// The n-th call applies to the n-th broker. Call this once per broker or not at all. Inter-broker traffic uses the
    /// default listener.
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

    /// Adds a listener to a broker.
    #[must_use]
    pub fn listener(mut self, listener: Listener) -> Self {
        self.listeners.push(listener);
        self
    }

    /// Adds a JVM option for every broker.
    #[must_use]
    pub fn jvm_option(mut self, option: String) -> Self {
        self.jvm_options.push(option);
        self
    }

    /// Adds an argument for `StorageTool format`, for example to create users.
    #[must_use]
    pub fn format_argument(mut self, argument: String) -> Self {
        self.format.push(argument);
        self
    }

    /// Adds a TLS listener on `port` to the first broker. `certificate` is a PEM file that includes the key.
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

    /// Sets a broker property, overriding the harness default.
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

    /// Sets the session timeout of streams groups and lowers Kafka's 45 s minimum. The heartbeat interval is a third of
    /// the timeout.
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
