//! Task assignment in a classic group, computed by the group leader.
//!
//! This module is free of I/O. `runtime::control::leader` looks up and creates the topics.
mod balance;
mod endpoints;
mod group;
mod handover;
mod payload;
mod placement;
mod plan;
mod standbys;
#[cfg(test)]
mod tests;
mod threads;

use std::collections::BTreeMap;

pub use endpoints::endpoints;
pub use payload::{Instructions, PayloadError, Position, Subscription};
pub use plan::plan;

use crate::cluster::TopicPartition;

/// The partitions of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskFacts {
    /// The input partitions, sorted.
    pub inputs: Vec<TopicPartition>,
    /// The partitions from which its stores are restored.
    pub changelogs: Vec<TopicPartition>,
    /// The sum of the end offsets of `changelogs`, if known.
    pub end: Option<i64>,
}

/// The assignor's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The number of standby replicas per task (`num.standby.replicas`).
    pub standbys: usize,
    /// The maximum number of warm-up replicas at a time (`max.warmup.replicas`).
    pub warmups: usize,
    /// The maximum lag, in records, at which a replica can take over a task (`acceptable.recovery.lag`).
    pub acceptable_lag: i64,
    /// The client tags in which the replicas of a task should differ (`rack.aware.assignment.tags`).
    pub spread_over: Vec<String>,
    /// The interval of rebalances that check whether replicas have caught up (`probing.rebalance.interval.ms`).
    pub probing_interval_ms: i64,
    /// Until this wall-clock time, a process that has left may return, so its replicas are not replaced.
    pub replace_replicas_at_ms: i64,
}

/// The assignment of a whole group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The assignment of each member, by member ID.
    pub instructions: BTreeMap<String, Instructions>,
    /// The members with an invalid subscription, by member ID. Their assignment is empty.
    pub unreadable: BTreeMap<String, PayloadError>,
}
