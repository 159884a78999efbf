//! Determines the time up to which all versions of the versioned global tables are loaded. A version of a row takes
//! effect a fixed *lead time* after it was written.
//!
//! Suppose the end offsets were requested at time T. Any version beyond them was written after T. Once they are
//! reached, the tables are thus complete until T plus the lead time, less half of it as a margin for clock skew and
//! replication.

use std::time::Duration;

use crate::{
    clock::Now,
    cluster::{self, Admin, Isolation, TopicPartition},
    dsl::{internal::CompleteUntil, topology::Topology},
    log_throttle,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const LOOKUPS_PER_LEAD_TIME: u32 = 10;

/// End offsets, and when they were requested.
struct EndOffsets {
    at: Now,
    offsets: Vec<(TopicPartition, i64)>,
}

pub(super) struct Completeness {
    topics: Vec<String>,
    /// The shortest lead time of any table.
    lead_time: Duration,
    until: CompleteUntil,
    ends: Option<EndOffsets>,
    /// When the next end offset request is due.
    pub(super) check_at: Duration,
}

impl Completeness {
    /// Returns `None` if no global table is versioned.
    pub(super) fn new(topology: &Topology, until: CompleteUntil) -> Option<Self> {
        let tables = topology.plan().versioned_global_topics();
        let lead_time = tables.iter().map(|(_, lead_time)| *lead_time).min()?;
        let topics: Vec<String> = tables.iter().map(|(topic, _)| topic.to_string()).collect();
        Some(Self {
            topics,
            lead_time,
            until,
            ends: None,
            check_at: Duration::ZERO,
        })
    }

    /// Requests the end offsets if that is due, and returns the partitions that have to be read.
    pub(super) fn look_up(&mut self, admin: &mut dyn Admin, now: Now) -> impl Iterator<Item = &TopicPartition> {
        if now.elapsed >= self.check_at {
            self.check_at = now.elapsed + self.lead_time / LOOKUPS_PER_LEAD_TIME;
            // Discard end offsets that were not reached within the lead time: the log may have been truncated.
            self.ends.take_if(|ends| now.elapsed > ends.at.elapsed + self.lead_time);
            if self.ends.is_none() {
                let offsets = end_offsets(&self.topics, admin).inspect_err(warn).ok();
                self.ends = offsets.map(|offsets| EndOffsets { at: now, offsets });
            }
        }
        self.ends
            .iter()
            .flat_map(|ends| &ends.offsets)
            .map(|(partition, _)| partition)
    }

    /// Advances `until` if all end offsets have been reached. `position` returns a partition's committed position.
    pub(super) fn advance(&mut self, position: impl Fn(&TopicPartition) -> Option<i64>) {
        let is_reached = |ends: &mut EndOffsets| {
            ends.offsets
                .iter()
                .all(|(partition, end)| position(partition) >= Some(*end))
        };
        if let Some(ends) = self.ends.take_if(is_reached) {
            let ahead_ms = i64::try_from(self.lead_time.as_millis() / 2).unwrap_or(i64::MAX);
            self.until.advance(ends.at.wall_ms.saturating_add(ahead_ms));
        }
    }
}

fn end_offsets(topics: &[String], admin: &mut dyn Admin) -> cluster::Result<Vec<(TopicPartition, i64)>> {
    // Look up the partitions again and use `ReadUncommitted`, to include new partitions and open transactions.
    let partitions = admin.partitions(topics, REQUEST_TIMEOUT)?;
    if let Some(missing) = topics
        .iter()
        .find(|topic| !partitions.iter().any(|p| *p.topic == ***topic))
    {
        let (class, code) = (
            cluster::ErrorClass::Retry,
            cluster::internal::codes::UNKNOWN_TOPIC_OR_PARTITION,
        );
        return Err(cluster::ClusterError::new(
            class,
            code,
            format!("topic {missing} is unknown"),
        ));
    }
    let bounds = admin.offsets(&partitions, Isolation::ReadUncommitted, REQUEST_TIMEOUT)?;
    Ok(partitions
        .into_iter()
        .zip(bounds.into_iter().map(|(_, end)| end))
        .collect())
}

fn warn(error: &cluster::ClusterError) {
    const MESSAGE: &str =
        "the end offsets of a versioned global table cannot be looked up, so its joins wait; retrying";
    if let Some(left_out) = log_throttle::left_out(MESSAGE) {
        tracing::warn!(%error, left_out, "{MESSAGE}");
    }
}
