//! A Kafka cluster inside this process: the default of the examples, one arm of the behaviour suite, the ground of
//! the simulator. Not a mock: partitions with control records, last stable offset, transactions with fencing and
//! time-outs, streams groups with epochs and revocation, classic groups with generations and static members answer as a 4.3 broker
//! does.
//!
//! Shape: `Broker` is the whole cluster as one value without clock, threads or I/O. Clients hold a
//! [`MemoryCluster`] and reach it through one function, `MemoryCluster::apply`: at once, or through a network that delays,
//! loses and reorders requests and answers (`transport`).
//!
//! Left out: authorization, quotas, consumer groups (KIP-848), static members and warm-up tasks of streams groups.
#![forbid(unsafe_code)]
mod admin;
mod batch;
mod broker;
mod classic_member;
mod clock;
mod compaction;
mod config;
mod consumer;
mod dispatch;
mod errors;
mod group_admin;
mod group_client;
mod groups;
mod log;
mod producer;
mod producer_requests;
mod promise;
mod sequence;
#[cfg(test)]
mod tests;
mod timer;
mod topics;
mod transactions;
#[doc(hidden)]
pub mod transport;

#[cfg(feature = "mutants")]
#[doc(hidden)]
pub use self::sequence::NO_DEDUPLICATION;
pub use self::{
    clock::{Clock, ManualClock, SystemClock},
    config::MemoryClusterConfig,
    dispatch::{MemoryCluster, RequestKind},
};
