//! Simulation results: committed records, event counts and violations.

use std::{collections::BTreeMap, fmt, sync::Arc};

use super::observation::Observed;
use crate::{
    client::decode,
    dsl::{
        prelude::Headers,
        serde::{IntoSerde, SerdeContext},
    },
    error::Result,
    runtime::versions::service::Switch,
};

/// A record as a `read_committed` consumer sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenRecord {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
    /// The timestamp, in milliseconds since the epoch.
    pub timestamp: i64,
    /// Serialized key.
    pub key: Option<Vec<u8>>,
    /// Serialized value.
    pub value: Option<Vec<u8>>,
}

/// Committed records by topic.
pub(super) type Records = BTreeMap<Arc<str>, Vec<SeenRecord>>;

/// A successful simulation: all input was processed, no transaction was left open, and every record that consumers saw
/// during the faults still existed afterwards.
#[derive(Clone, Debug)]
pub struct Run {
    pub(super) seed: u64,
    pub(super) records: Records,
    pub(super) happened: BTreeMap<&'static str, u64>,
    pub(super) fingerprint: u64,
    pub(super) steps: u64,
    pub(super) virtual_ms: u64,
    pub(super) recovery_ms: u64,
    pub(super) switches: Vec<Switch>,
    pub(super) observed: Vec<Observed>,
    pub(super) trace: Option<String>,
}

impl Run {
    /// Returns the promotions that have changed the live version. Not a stable interface.
    #[doc(hidden)]
    pub fn switches(&self) -> &[Switch] {
        &self.switches
    }

    /// Returns the seed.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// The committed records of a topic, by partition and offset. Empty for a topic that does not exist.
    pub fn records(&self, topic: &str) -> &[SeenRecord] {
        self.records.get(topic).map_or(&[], Vec::as_slice)
    }

    /// The committed records of a topic, decoded, by partition and offset. Use serdes of `Option` where keys or values may be
    /// null.
    ///
    /// # Errors
    /// `Processing` if a key or value cannot be deserialized.
    pub fn read<K, V>(&self, topic: &str, key: impl IntoSerde<K>, value: impl IntoSerde<V>) -> Result<Vec<(K, V)>> {
        let (key, value) = (key.into_serde(), value.into_serde());
        // A run does not keep record headers.
        let none = Headers::new();
        let (of_key, of_value) = (SerdeContext::key(topic, &none), SerdeContext::value(topic, &none));
        self.records(topic)
            .iter()
            .map(|r| {
                let pair = decode(&*key, r.key.as_deref(), &of_key)
                    .and_then(|k| Ok((k, decode(&*value, r.value.as_deref(), &of_value)?)));
                pair.map_err(|e| e.at(topic, r.partition))
            })
            .collect()
    }

    /// Returns the count of each kind of event. Use it to check that the faults under test occurred.
    pub fn happened(&self) -> &BTreeMap<&'static str, u64> {
        &self.happened
    }

    /// Returns a hash that is equal for runs with the same events in the same order, and the same committed records,
    /// offsets and offset metadata.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Returns the number of steps and messages.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// Simulated time, in milliseconds.
    pub fn virtual_ms(&self) -> u64 {
        self.virtual_ms
    }

    /// Simulated time from the end of all faults until nothing was left to process, in milliseconds.
    pub fn recovery_ms(&self) -> u64 {
        self.recovery_ms
    }

    /// Returns all observations in order, for checks over the whole run.
    pub fn observed(&self) -> &[Observed] {
        &self.observed
    }

    /// Returns the trace, one step per line, if the run came from [`Simulator::trace`](super::Simulator::trace).
    pub fn trace(&self) -> Option<&str> {
        self.trace.as_deref()
    }
}

/// A failed simulation.
#[derive(Clone)]
pub struct Failure {
    pub(super) seed: u64,
    pub(super) violation: String,
    pub(super) at_ms: u64,
    pub(super) happened: BTreeMap<&'static str, u64>,
    pub(super) observed: Vec<Observed>,
    pub(super) trace: Option<String>,
}

impl Failure {
    /// Returns the seed that reproduces the failure.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns a description of the violation.
    pub fn violation(&self) -> &str {
        &self.violation
    }

    /// Returns the count of each kind of event before the failure.
    pub fn happened(&self) -> &BTreeMap<&'static str, u64> {
        &self.happened
    }

    /// Returns all observations before the failure, in order.
    pub fn observed(&self) -> &[Observed] {
        &self.observed
    }

    /// Returns the trace up to the failure, if the run came from [`Simulator::trace`](super::Simulator::trace).
    pub fn trace(&self) -> Option<&str> {
        self.trace.as_deref()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed, violation, at_ms, ..
        } = self;
        write!(f, "seed {seed}, after {at_ms} ms: {violation}")
    }
}

/// Shows the violation and how to trace it when a test unwraps the failure. Omits the observations, which can be
/// thousands of records.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}; `Simulator::trace({})` shows each step", self.seed)
    }
}

impl std::error::Error for Failure {}
