//! An in-process Kafka cluster for examples, tests and the simulator. It follows Kafka 4.3 in control records, last
//! stable offsets, transactions with fencing and timeouts, streams groups, and classic groups with static members.
//!
//! `Broker` holds the state of the whole cluster, without a clock, threads or I/O. Clients reach it through a
//! [`MemoryCluster`], either directly or over a simulated network that delays, loses and reorders messages.
//!
//! Not implemented: authorization, quotas, consumer groups (KIP-848), and static members and warm-up tasks of streams
//! groups.
#![forbid(unsafe_code)]
#![warn(missing_debug_implementations)]
mod admin;
mod batch;
mod broker;
mod classic_member;
mod clients;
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
mod request_kind;
mod sequence;
#[cfg(test)]
mod tests;
mod timer;
mod topics;
mod transactions;
mod transport;

pub use self::{
    clock::{Clock, ManualClock, SystemClock},
    config::MemoryClusterConfig,
    dispatch::MemoryCluster,
    request_kind::RequestKind,
};

/// For the other crates of Millstream. It is no API, and changes with any release.
#[doc(hidden)]
pub mod internal {
    #[cfg(feature = "mutants")]
    pub use crate::sequence::NO_DEDUPLICATION;

    /// Makes an existing topic report no settings, as without the ACL `DESCRIBE_CONFIGS`.
    pub fn hide_settings(cluster: &crate::MemoryCluster, topic: &str, hides: bool) {
        cluster.with_broker(|broker| {
            if let Ok(topic) = broker.topics.require_topic(topic) {
                topic.hides_settings = hides;
            }
        });
    }

    /// Starts a new session for each member at this time, as a new coordinator does.
    pub fn restart_sessions(cluster: &crate::MemoryCluster, at_ms: i64) {
        cluster.with_broker(|broker| broker.groups.restart_sessions(at_ms, broker.config.session_timeout_ms));
    }

    /// Returns how many fetches of a topic have returned records.
    pub fn fetches(cluster: &crate::MemoryCluster, topic: &str) -> u64 {
        cluster.with_broker(|broker| broker.topics.require_topic(topic).map_or(0, |topic| topic.fetches))
    }

    pub mod transport {
        pub use crate::transport::*;
    }
}
