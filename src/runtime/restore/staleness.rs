//! Bounds the staleness of a standby replica.
//!
//! An empty fetch does not show that a replica is current: the response may be old, and an idle changelog delivers no
//! responses. Instead, the end offsets are requested periodically, and each result is a *target*. Once a replica has
//! reached a target that was requested at time T, it is complete as of T.

use std::collections::VecDeque;

use crate::{cluster::TopicPartition, restore::Changelog, state::internal::StoreIndex};

/// The maximum number of pending targets that a lagging replica keeps.
const MAX_TARGETS: usize = 32;

type Offsets = Vec<(StoreIndex, i64)>;

/// The targets that are not reached yet, each with the wall-clock time of its request in milliseconds.
#[derive(Default)]
pub(in crate::runtime) struct OffsetTargets {
    pending: VecDeque<(i64, Offsets)>,
    reached_ms: Option<i64>,
}

impl OffsetTargets {
    pub(in crate::runtime) fn push(&mut self, requested_ms: i64, offsets: Offsets) {
        self.pending.truncate(MAX_TARGETS - 1);
        self.pending.push_back((requested_ms, offsets));
    }

    fn reached_ms(&mut self, position: impl Fn(StoreIndex) -> Option<i64>) -> Option<i64> {
        let is_reached = |(_, ends): &(i64, Offsets)| ends.iter().all(|(store, end)| position(*store) >= Some(*end));
        if let Some(latest) = self.pending.iter().rposition(is_reached) {
            self.reached_ms = self.pending.drain(..=latest).next_back().map(|(at_ms, _)| at_ms);
        }
        self.reached_ms
    }
}

pub(in crate::runtime) struct Staleness {
    pub(in crate::runtime) changelogs: Vec<(StoreIndex, TopicPartition)>,
    pub(in crate::runtime) changelog_ends: OffsetTargets,
    /// The committed offsets of the stores that follow a source topic, if there are any.
    pub(in crate::runtime) source_offsets: Option<OffsetTargets>,
}

impl Staleness {
    /// `requested_ms` must be a time from before the offsets in `logs` were requested from the brokers.
    pub(in crate::runtime) fn new(logs: &[Changelog], requested_ms: i64) -> Self {
        let targets = |offsets| OffsetTargets {
            pending: VecDeque::from([(requested_ms, offsets)]),
            reached_ms: None,
        };
        let changelogs = || logs.iter().filter(|log| log.limit.is_none());
        let limits: Offsets = logs.iter().filter_map(|log| Some((log.store, log.limit?))).collect();
        Self {
            changelogs: changelogs().map(|log| (log.store, log.partition.clone())).collect(),
            changelog_ends: targets(changelogs().map(|log| (log.store, log.bounds.end)).collect()),
            source_offsets: (!limits.is_empty()).then(|| targets(limits)),
        }
    }

    /// Returns the latest time as of which every store is complete.
    pub(in crate::runtime) fn complete_at_ms(&mut self, position: impl Fn(StoreIndex) -> Option<i64>) -> Option<i64> {
        let changelogs = self.changelog_ends.reached_ms(&position);
        match &mut self.source_offsets {
            Some(sources) => changelogs.min(sources.reached_ms(&position)),
            None => changelogs,
        }
    }
}
