//! A group's committed offsets, and the pending offsets of open transactions.
use std::collections::{BTreeMap, BTreeSet};

use millstream_cluster::{OffsetToCommit, Result, TopicPartition, codes::UNSTABLE_OFFSET_COMMIT};

use crate::errors::ToError;

#[derive(Default)]
pub(super) struct Offsets {
    committed: BTreeMap<TopicPartition, OffsetToCommit>,
    /// The pending offsets of open transactions, by producer ID.
    held: BTreeMap<i64, BTreeMap<TopicPartition, OffsetToCommit>>,
}

impl Offsets {
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.held.is_empty()
    }

    pub(super) fn all(&self) -> Vec<OffsetToCommit> {
        self.committed.values().cloned().collect()
    }

    pub(super) fn commit(&mut self, offsets: &[OffsetToCommit]) {
        for offset in offsets {
            self.committed.insert(offset.partition.clone(), offset.clone());
        }
    }

    pub(super) fn expire(&mut self, partitions: &[TopicPartition]) {
        self.committed.retain(|partition, _| !partitions.contains(partition));
    }

    pub(super) fn hold(&mut self, producer_id: i64, offsets: &[OffsetToCommit]) {
        let held = self.held.entry(producer_id).or_default();
        for offset in offsets {
            held.insert(offset.partition.clone(), offset.clone());
        }
    }

    pub(super) fn settle(&mut self, producer_id: i64, commit: bool) {
        let held = self.held.remove(&producer_id).unwrap_or_default();
        if commit {
            self.committed.extend(held);
        }
    }

    /// Returns all offsets, or `Retry` while a transaction holds one.
    pub(super) fn all_stable(&self) -> Result<Vec<OffsetToCommit>> {
        let partitions = self.committed.keys().chain(self.held.values().flat_map(BTreeMap::keys));
        let partitions: BTreeSet<TopicPartition> = partitions.cloned().collect();
        self.fetch(&partitions.into_iter().collect::<Vec<_>>(), true)
    }

    pub(super) fn fetch(&self, partitions: &[TopicPartition], require_stable: bool) -> Result<Vec<OffsetToCommit>> {
        let unstable = partitions
            .iter()
            .find(|p| self.held.values().any(|held| held.contains_key(p)));
        if let Some(partition) = unstable.filter(|_| require_stable) {
            return Err(UNSTABLE_OFFSET_COMMIT.on(
                partition,
                format!(
                    "{}-{}: an open transaction holds an offset",
                    partition.topic, partition.partition
                ),
            ));
        }
        Ok(partitions
            .iter()
            .filter_map(|p| self.committed.get(p).cloned())
            .collect())
    }
}
