//! Shares Metadata and ListOffsets requests among tasks that are opened together.

use std::collections::BTreeMap;

use crate::{
    cluster::{Admin, ClusterError, Isolation, OffsetToCommit, TopicId, TopicPartition},
    runtime::REQUEST_TIMEOUT,
};

type Result<T> = std::result::Result<T, ClusterError>;

/// Caches the responses for a batch of tasks of one sub-topology. Create it only after the tasks' committed offsets
/// have arrived. An end offset that was fetched earlier could miss the last transaction of a previous owner.
#[derive(Default)]
pub(in crate::runtime) struct Lookups {
    /// The offsets of the backup group, once they have been requested.
    pub(super) backup: Option<crate::Result<Vec<OffsetToCommit>>>,
    batch: Vec<i32>,
    counts: BTreeMap<Vec<String>, Vec<(String, i32)>>,
    ids: BTreeMap<Vec<String>, Vec<Option<TopicId>>>,
    /// The start and end offset of each partition. The flag in the key is true for `Isolation::ReadCommitted`.
    bounds: BTreeMap<(bool, TopicPartition), (i64, i64)>,
}

impl Lookups {
    pub(in crate::runtime) fn of_batch(batch: Vec<i32>) -> Self {
        Self {
            batch,
            ..Self::default()
        }
    }

    pub(in crate::runtime) fn partition_counts(
        &mut self,
        admin: &mut dyn Admin,
        topics: &[String],
    ) -> Result<Vec<(String, i32)>> {
        cached(&mut self.counts, topics, || {
            admin.partition_counts(topics, REQUEST_TIMEOUT)
        })
    }

    pub(in crate::runtime) fn topic_ids(
        &mut self,
        admin: &mut dyn Admin,
        topics: &[String],
    ) -> Result<Vec<Option<TopicId>>> {
        cached(&mut self.ids, topics, || admin.topic_ids(topics, REQUEST_TIMEOUT))
    }

    /// Returns the start and end offsets. The request also prefetches the offsets for the batch's other tasks.
    pub(in crate::runtime) fn offsets(
        &mut self,
        admin: &mut dyn Admin,
        partitions: &[TopicPartition],
        isolation: Isolation,
    ) -> Result<Vec<(i64, i64)>> {
        let key = |partition: &TopicPartition| (isolation == Isolation::ReadCommitted, partition.clone());
        if partitions
            .iter()
            .any(|partition| !self.bounds.contains_key(&key(partition)))
        {
            // Fetch the topic IDs again after the offsets, so that a topic that was recreated in between is noticed.
            self.ids.clear();
            let mut all = partitions.to_vec();
            all.extend(partitions.iter().flat_map(|own| self.siblings(own)));
            let bounds = match admin.offsets(&all, isolation, REQUEST_TIMEOUT) {
                // Retry for this task alone, so that a partition without a leader fails only its own task.
                Err(_) if all.len() > partitions.len() => {
                    self.batch.clear();
                    admin.offsets(partitions, isolation, REQUEST_TIMEOUT)?
                }
                bounds => bounds?,
            };
            self.bounds.extend(all.iter().map(key).zip(bounds));
        }
        Ok(partitions
            .iter()
            .filter_map(|partition| self.bounds.get(&key(partition)).copied())
            .collect())
    }

    /// Returns the partitions of `own`'s topic that the other tasks of the batch read. Partitions that do not exist are
    /// omitted: a source topic can have fewer partitions than its sub-topology has tasks.
    fn siblings(&self, own: &TopicPartition) -> impl Iterator<Item = TopicPartition> {
        let known = self.counts.values().flatten().find(|(topic, _)| **topic == *own.topic);
        let count = known.map_or(i32::MAX, |(_, count)| *count);
        let others = self
            .batch
            .iter()
            .filter(move |other| **other != own.partition && **other < count);
        others.map(|other| TopicPartition::new(own.topic.clone(), *other))
    }
}

fn cached<T: Clone>(
    known: &mut BTreeMap<Vec<String>, T>,
    topics: &[String],
    request: impl FnOnce() -> Result<T>,
) -> Result<T> {
    match known.get(topics) {
        Some(response) => Ok(response.clone()),
        None => Ok(known.entry(topics.to_vec()).or_insert(request()?).clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{Cluster, memory::MemoryCluster};

    #[test]
    fn unavailable_partition_fails_only_its_own_task() {
        let cluster = MemoryCluster::new();
        cluster.create_topic("log", 2, &[]).unwrap();
        let (mut admin, mut lookups) = (cluster.admin("test").unwrap(), Lookups::of_batch(vec![0, 2, 1]));
        let bounds = [0, 2, 1].map(|partition| {
            let own = [TopicPartition::new("log", partition)];
            lookups.offsets(admin.as_mut(), &own, Isolation::ReadUncommitted).ok()
        });
        assert_eq!(bounds, [Some(vec![(0, 0)]), None, Some(vec![(0, 0)])]);
    }
}
