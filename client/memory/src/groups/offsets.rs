//! A group's committed offsets, and the pending offsets of open transactions.
use std::collections::{BTreeMap, BTreeSet};

use millstream_cluster::{OffsetToCommit, Result, TopicPartition, internal::codes::UNSTABLE_OFFSET_COMMIT};

use crate::errors::ToError;

#[derive(Default)]
pub(super) struct Offsets {
    committed: BTreeMap<TopicPartition, OffsetToCommit>,
    /// The pending offsets of open transactions, by producer ID.
    pending: BTreeMap<i64, BTreeMap<TopicPartition, OffsetToCommit>>,
}

impl Offsets {
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.pending.is_empty()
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

    pub(super) fn add_pending(&mut self, producer_id: i64, offsets: &[OffsetToCommit]) {
        let pending = self.pending.entry(producer_id).or_default();
        for offset in offsets {
            pending.insert(offset.partition.clone(), offset.clone());
        }
    }

    pub(super) fn complete_pending(&mut self, producer_id: i64, commit: bool) {
        let pending = self.pending.remove(&producer_id).unwrap_or_default();
        if commit {
            self.committed.extend(pending);
        }
    }

    /// Returns all committed offsets. Fails with UNSTABLE_OFFSET_COMMIT while an open transaction has a pending offset.
    pub(super) fn all_stable(&self) -> Result<Vec<OffsetToCommit>> {
        let partitions = self
            .committed
            .keys()
            .chain(self.pending.values().flat_map(BTreeMap::keys));
        let partitions: BTreeSet<TopicPartition> = partitions.cloned().collect();
        self.fetch(&partitions.into_iter().collect::<Vec<_>>(), true)
    }

    pub(super) fn fetch(&self, partitions: &[TopicPartition], require_stable: bool) -> Result<Vec<OffsetToCommit>> {
        let unstable = partitions
            .iter()
            .find(|p| self.pending.values().any(|pending| pending.contains_key(p)));
        if let Some(partition) = unstable.filter(|_| require_stable) {
            return Err(UNSTABLE_OFFSET_COMMIT.error_at(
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
