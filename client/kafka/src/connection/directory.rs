//! What all clients of one cluster know about its brokers: their addresses, the order in which to try them, and which have left.
//!
//! A broker that loses power or its network closes no connection. So a client with an overdue request lets the directory ask
//! another broker (`probe.rs`), and gives the request up as soon as the cluster no longer lists its broker.
use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use kafka_protocol::messages::MetadataResponse;
use millstream_cluster::{
    ClusterError, ErrorClass, Result,
    internal::codes::{BROKER_NOT_AVAILABLE, REBOOTSTRAP_REQUIRED, TIMED_OUT},
};
use tokio::{sync::Notify, time::sleep};

use super::{codes, errors::retry, outage::Outage};

/// A request that has had no response for this long is overdue.
pub(crate) const OVERDUE: Duration = Duration::from_secs(2);
/// How often the broker of an overdue request is checked.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How many former addresses are remembered. Brokers that get a new one at each start would add them for ever.
const MAX_DEPARTED: usize = 64;

/// Host and port.
pub(crate) type Address = (String, u16);

pub(crate) struct Directory {
    bootstrap: Vec<Address>,
    /// Whether to return to the bootstrap servers when a broker responds with REBOOTSTRAP_REQUIRED.
    /// It is `false` if `metadata.recovery.strategy=none`.
    pub(super) rebootstraps: bool,
    known: Mutex<KnownBrokers>,
    rebootstrap_count: AtomicU64,
    departure_count: AtomicU64,
    /// Asks for a probe.
    pub(super) doubt: Notify,
}

#[derive(Default)]
struct KnownBrokers {
    /// The brokers in the latest Metadata response to any client.
    brokers: Vec<Address>,
    last_good: Option<Address>,
    /// The addresses that have failed, oldest failure first.
    failed: Vec<Address>,
    /// The addresses that the cluster has listed before, but no longer does.
    departed: Vec<Address>,
    outage: Outage,
}

impl Directory {
    pub(super) fn new(bootstrap: Vec<Address>, rebootstraps: bool) -> Self {
        Self {
            bootstrap,
            rebootstraps,
            known: Mutex::default(),
            rebootstrap_count: AtomicU64::new(0),
            departure_count: AtomicU64::new(0),
            doubt: Notify::new(),
        }
    }

    fn lock_brokers(&self) -> MutexGuard<'_, KnownBrokers> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the addresses to try for a request that any broker can serve. The last one that worked comes first, and
    /// the one that failed most recently comes last.
    pub(crate) fn candidates(&self) -> Vec<Address> {
        let known = self.lock_brokers();
        let bootstrap = self.bootstrap.iter().filter(|address| !known.brokers.contains(address));
        let mut all: Vec<Address> = known.brokers.iter().chain(bootstrap).cloned().collect();
        all.sort_by_cached_key(|address| {
            let failed = known.failed.iter().position(|failed| failed == address);
            (
                known.departed.contains(address),
                failed,
                known.last_good.as_ref() != Some(address),
            )
        });
        all
    }

    pub(crate) fn knows_brokers(&self) -> bool {
        !self.lock_brokers().brokers.is_empty()
    }

    /// Returns how often the clients have returned to the bootstrap servers (KIP-1102). When the count increases,
    /// clients must discard all connections and broker addresses that they obtained earlier.
    pub(crate) fn rebootstrap_count(&self) -> u64 {
        self.rebootstrap_count.load(Relaxed)
    }

    /// Returns how often the cluster has stopped listing a broker. Leaders and coordinators have then moved.
    pub(crate) fn departure_count(&self) -> u64 {
        self.departure_count.load(Relaxed)
    }

    pub(crate) fn has_departed(&self, address: &Address) -> bool {
        self.lock_brokers().departed.contains(address)
    }

    /// Fails if the broker of an overdue request has left the cluster. Otherwise lets a probe find out.
    pub(crate) fn check_overdue(&self, address: &Address) -> Result<()> {
        if self.has_departed(address) {
            let (host, port) = address;
            return Err(retry(
                TIMED_OUT,
                format!("{host}:{port} does not respond, and has left the cluster"),
            ));
        }
        self.doubt.notify_one();
        Ok(())
    }

    /// Completes once a request that is sent now is overdue, and its broker has left the cluster.
    pub(super) async fn departure(&self, address: &Address) -> ClusterError {
        sleep(OVERDUE).await;
        loop {
            match self.check_overdue(address) {
                Ok(()) => sleep(CHECK_INTERVAL).await,
                Err(error) => return error,
            }
        }
    }

    /// Records that an attempt to connect, which began at `since`, has failed.
    pub(super) fn connection_failed(&self, address: &Address, error: &ClusterError, since: Instant) {
        self.mark_unreachable(address.clone());
        let mut known = self.lock_brokers();
        // The caller reports any other error. A broker that has left, or a spare bootstrap server, is not needed.
        if error.class == ErrorClass::Retry && (known.brokers.is_empty() || known.brokers.contains(address)) {
            known.outage.failed(address, error, since, Instant::now());
        }
    }

    pub(super) fn mark_reachable(&self, address: Address) {
        let mut known = self.lock_brokers();
        known.departed.retain(|departed| *departed != address);
        known.outage.retain(|failing| *failing != address, Instant::now());
        known.failed.retain(|failed| *failed != address);
        known.last_good = Some(address);
    }

    pub(crate) fn mark_unreachable(&self, address: Address) {
        let mut known = self.lock_brokers();
        known.failed.retain(|failed| *failed != address);
        known.failed.push(address);
    }

    /// Stores the brokers of a Metadata response.
    ///
    /// # Errors
    /// `Retry` if the response does not describe the cluster. The caller must ignore its topics and try another broker.
    pub(crate) fn update(&self, response: &MetadataResponse) -> Result<()> {
        let mut known = self.lock_brokers();
        let code = match i32::from(response.error_code) {
            // A broker that is starting knows no brokers, and reports every topic as unknown.
            0 if response.brokers.is_empty() => BROKER_NOT_AVAILABLE,
            code => code,
        };
        if code == REBOOTSTRAP_REQUIRED && self.rebootstraps && !known.brokers.is_empty() {
            tracing::info!("REBOOTSTRAP_REQUIRED: closing all connections and returning to the bootstrap servers");
            *known = KnownBrokers::default();
            self.rebootstrap_count.fetch_add(1, Relaxed);
        }
        if code != 0 {
            let message = format!("fetching cluster metadata: {} ({code})", codes::name(code));
            return Err(retry(code, message));
        }
        let brokers = response.brokers.iter();
        let brokers = brokers.filter_map(|broker| Some((broker.host.to_string(), broker.port.try_into().ok()?)));
        let brokers: Vec<Address> = brokers.collect();
        known
            .failed
            .retain(|failed| brokers.contains(failed) || self.bootstrap.contains(failed));
        known.outage.retain(|failing| brokers.contains(failing), Instant::now());
        known.departed.retain(|departed| !brokers.contains(departed));
        let mut departed = std::mem::replace(&mut known.brokers, brokers);
        departed.retain(|former| !known.brokers.contains(former));
        self.departure_count.fetch_add(departed.len() as u64, Relaxed);
        known.departed.splice(..0, departed);
        known.departed.truncate(MAX_DEPARTED);
        Ok(())
    }
}
