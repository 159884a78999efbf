//! What the reports of all instances say together. Topics are identified by their keys in a report.

use std::{collections::BTreeMap, time::Duration};

use super::report::Report;
use crate::{dsl::internal::Stamp, task::order::Promise};

/// The longest time between two reports of an instance.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// After this silence, an instance's partitions may have a reader that needs markers.
pub(super) const EXPIRY: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Peers {
    /// The last report of each instance and its time of arrival, oldest first.
    reports: Vec<(Report, Duration)>,
    /// The highest promise of each writer of each topic. It still holds when the task has moved.
    promises: BTreeMap<u64, BTreeMap<(u16, u16), Promise>>,
}

impl Peers {
    /// Returns whether the sender is new.
    pub(super) fn add(&mut self, report: Report, now: Duration) -> bool {
        for (key, topic) in &report.topics {
            for promise in topic.promises() {
                let known = self
                    .promises
                    .entry(*key)
                    .or_default()
                    .entry(promise.writer)
                    .or_insert(promise);
                (known.stamp, known.idle_ms) = (known.stamp.max(promise.stamp), known.idle_ms.max(promise.idle_ms));
            }
        }
        let senders = self.reports.len();
        self.reports.retain(|(known, _)| known.sender != report.sender);
        self.reports.push((report, now));
        self.reports.len() > senders
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.reports.retain(|(_, at)| now.saturating_sub(*at) < EXPIRY);
    }

    /// Returns the number of reporting instances besides this one.
    pub(super) fn others(&self) -> u32 {
        u32::try_from(self.reports.len().saturating_sub(1)).unwrap_or(u32::MAX)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.reports.is_empty()
    }

    pub(super) fn know_time(&self, seen_ms: i64) -> bool {
        self.reports.iter().any(|(report, _)| report.seen_ms >= seen_ms)
    }

    /// Returns the position of each partition's reader, if it reports. A dead owner's report is older than its successor's.
    pub(super) fn readers(&self, topic: u64, partitions: i32) -> Vec<Option<Stamp>> {
        let mut readers = vec![None; partitions as usize];
        for topic in self.reports.iter().filter_map(|(report, _)| report.topics.get(&topic)) {
            for partition in topic.reads().filter(|partition| i32::from(*partition) < partitions) {
                readers[usize::from(partition)] = Some(topic.position());
            }
        }
        readers
    }

    /// Returns the promises of a topic that has `writers[n]` tasks with the writer number `n`.
    pub(super) fn promises(&self, topic: u64, writers: &[i32]) -> Vec<Promise> {
        let all = self
            .promises
            .get(&topic)
            .into_iter()
            .flat_map(BTreeMap::values)
            .copied();
        all.filter(|promise| is_awaited(promise, writers)).collect()
    }
}

/// A task without a partition of the writer's inputs sends nothing, and no reader waits for it.
pub(super) fn is_awaited(promise: &Promise, writers: &[i32]) -> bool {
    writers.get(usize::from(promise.writer.0)) > Some(&promise.writer.1.into())
}
