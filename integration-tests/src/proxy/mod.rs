//! A proxy between applications and brokers that parses enough of the Kafka protocol to inject targeted faults.
//!
//! Each broker advertises a proxy port (`ServerConfig::second_listener`), so all application traffic passes through the
//! proxy without address rewriting. The proxy terminates TLS, so that it can parse each request and response (*frame*).
//! A [`Rule`] matches frames by API, client and broker, and drops, cuts, delays, holds or rewrites them.
//! A [`NetworkPartition`] blocks whole connections. Use [`RuleGuard::matched`] to confirm that a fault was injected.

mod connection;
mod frame;
mod rewrite;
mod rules;
mod spy;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use crate::kafka::{self, KafkaServer, ServerConfig, free_ports};
pub use frame::api;
use rules::ActiveRule;
pub use rules::{Action, NetworkPartition, Rule, RuleGuard, Side, SlowLink};
use spy::TrafficStats;

struct Shared {
    rules: Mutex<Vec<Arc<ActiveRule>>>,
    partitions: watch::Sender<Vec<(u64, NetworkPartition)>>,
    stats: Mutex<TrafficStats>,
}

impl Shared {
    fn stats<T>(&self, f: impl FnOnce(&mut TrafficStats) -> T) -> T {
        f(&mut self.stats.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn remove_rule(&self, rule: &Arc<ActiveRule>) {
        let mut rules = self.rules.lock().unwrap_or_else(PoisonError::into_inner);
        rules.retain(|r| !Arc::ptr_eq(r, rule));
    }
}

/// A proxy port and the broker port to which it forwards.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// Port applications connect to.
    pub listen: u16,
    /// Port of the broker.
    pub broker: u16,
}

/// A running proxy. Dropping it closes all its connections.
pub struct Proxy {
    shared: Arc<Shared>,
    routes: Vec<Route>,
    // Dropping the runtime cancels all connection tasks.
    _runtime: tokio::runtime::Runtime,
}

impl Proxy {
    /// Listens on the port of every route. A broker's index is the position of its route, and the broker need not be
    /// running yet. If `tls` is set, the proxy accepts TLS from clients and talks plaintext to the brokers.
    ///
    /// # Errors
    /// When a port is taken.
    pub fn start(routes: &[Route], tls: Option<&TlsAcceptor>) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("proxy")
            .enable_all()
            .build()?;
        let shared = Arc::new(Shared {
            rules: Mutex::default(),
            partitions: watch::Sender::new(Vec::new()),
            stats: Mutex::default(),
        });
        for (broker, route) in routes.iter().copied().enumerate() {
            let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, route.listen)))?;
            let upstream = SocketAddr::from((Ipv4Addr::LOCALHOST, route.broker));
            let (shared, tls) = (Arc::clone(&shared), tls.cloned());
            runtime.spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(connection::serve(
                        client,
                        tls.clone(),
                        upstream,
                        broker,
                        Arc::clone(&shared),
                    ));
                }
            });
        }
        Ok(Self {
            shared,
            routes: routes.to_vec(),
            _runtime: runtime,
        })
    }

    /// Starts the one broker of `config`, and a plaintext proxy for it.
    ///
    /// # Errors
    /// When either does not start.
    pub fn with_broker(config: ServerConfig) -> kafka::Result<(KafkaServer, Self)> {
        let ports = free_ports(2)?;
        let (broker, listen) = (ports[0], ports[1]);
        let server = KafkaServer::start_with(&config.second_listener(broker, listen))?;
        let proxy = Self::start(&[Route { listen, broker }], None).map_err(|error| kafka::HarnessError::Server {
            server: "the proxy",
            reason: error.to_string(),
        })?;
        Ok((server, proxy))
    }

    /// Returns the bootstrap servers for applications, as `host:port,...`.
    pub fn bootstrap(&self) -> String {
        let one = |r: &Route| format!("127.0.0.1:{}", r.listen);
        self.routes.iter().map(one).collect::<Vec<_>>().join(",")
    }

    /// Activates a rule until the returned value is dropped. If several rules match a frame, the oldest one applies.
    pub fn arm(&self, rule: Rule) -> RuleGuard {
        let active = Arc::new(ActiveRule::new(rule));
        let mut rules = self.shared.rules.lock().unwrap_or_else(PoisonError::into_inner);
        rules.push(Arc::clone(&active));
        RuleGuard::new(active, Arc::clone(&self.shared))
    }

    /// Blocks traffic until the returned value is dropped. New connections are accepted but receive nothing.
    pub fn block_traffic(&self, partition: NetworkPartition) -> PartitionGuard {
        let id = self.shared.stats(TrafficStats::add_partition);
        self.shared
            .partitions
            .send_modify(|partitions| partitions.push((id, partition)));
        PartitionGuard {
            id,
            shared: Arc::clone(&self.shared),
        }
    }

    /// Returns the number of requests of an API that the proxy has seen.
    pub fn seen(&self, api_key: i16) -> u64 {
        self.shared.stats(|stats| stats.seen(api_key))
    }

    /// Returns the size of all requests that the proxy has seen from a client.
    pub fn request_bytes(&self, client: &str) -> u64 {
        self.shared.stats(|stats| stats.request_bytes(client))
    }

    /// Returns the number and the size of all requests that the proxy has seen.
    pub fn totals(&self) -> (u64, u64) {
        self.shared.stats(|stats| stats.totals())
    }

    /// Resets the counts of requests and their bytes.
    pub fn forget_requests(&self) {
        self.shared.stats(|stats| stats.forget_requests());
    }

    /// Returns whether a producer whose client ID starts with `client` has an open transaction.
    pub fn in_transaction(&self, client: &str) -> bool {
        self.shared.stats(|stats| stats.in_transaction(client))
    }
}

/// The guard of an active [`NetworkPartition`]. Dropping it unblocks the traffic.
pub struct PartitionGuard {
    id: u64,
    shared: Arc<Shared>,
}

impl PartitionGuard {
    /// Returns the number of frames blocked so far.
    pub fn matched(&self) -> u64 {
        self.shared.stats(|stats| stats.blocked_frames(self.id))
    }
}

impl Drop for PartitionGuard {
    fn drop(&mut self) {
        self.shared
            .partitions
            .send_modify(|partitions| partitions.retain(|(id, _)| *id != self.id));
    }
}
