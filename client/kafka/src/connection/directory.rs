//! The broker addresses that all clients of one cluster share, in the order in which to try them.
use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use kafka_protocol::messages::MetadataResponse;
use millstream_cluster::{
    Result,
    internal::codes::{BROKER_NOT_AVAILABLE, REBOOTSTRAP_REQUIRED},
};

use super::{codes, errors::retry};

/// Host and port.
pub(crate) type Address = (String, u16);

pub(crate) struct Directory {
    bootstrap: Vec<Address>,
    /// Whether to return to the bootstrap servers when a broker responds with REBOOTSTRAP_REQUIRED.
    /// It is `false` if `metadata.recovery.strategy=none`.
    pub(super) rebootstraps: bool,
    known: Mutex<KnownBrokers>,
    rebootstrap_count: AtomicU64,
}

#[derive(Default)]
struct KnownBrokers {
    /// The brokers in the latest Metadata response to any client.
    brokers: Vec<Address>,
    last_good: Option<Address>,
    /// The addresses that have failed, oldest failure first.
    failed: Vec<Address>,
}

impl Directory {
    pub(super) fn new(bootstrap: Vec<Address>, rebootstraps: bool) -> Self {
        Self {
            bootstrap,
            rebootstraps,
            known: Mutex::default(),
            rebootstrap_count: AtomicU64::new(0),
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
            (failed, known.last_good.as_ref() != Some(address))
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

    pub(super) fn mark_reachable(&self, address: Address) {
        let mut known = self.lock_brokers();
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
        known.brokers = brokers;
        Ok(())
    }
}
