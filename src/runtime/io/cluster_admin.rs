//! The admin requests that start-up sends before the instance joins the group.

use std::collections::BTreeMap;

use crate::{
    cluster::{
        Admin, GroupAdmin, Isolation, OffsetToCommit, Result, TopicPartition, codes::GROUP_AUTHORIZATION_FAILED,
    },
    runtime::REQUEST_TIMEOUT,
};

/// The most offsets per commit. They form one record batch, which brokers limit to 1 MiB.
pub(in crate::runtime) const BATCH_OFFSETS: usize = 200;

/// Admin access to the cluster, without group membership.
pub(crate) struct ClusterAdmin<'a> {
    pub(crate) groups: &'a mut dyn GroupAdmin,
    pub(crate) topics: &'a mut dyn Admin,
}

impl ClusterAdmin<'_> {
    /// Returns the start and end offsets of each partition, or nothing if the topic does not exist.
    pub(in crate::runtime) fn bounds(&mut self, topic: &str) -> Result<Vec<(TopicPartition, (i64, i64))>> {
        let partitions = self.topics.partitions(&[topic.to_owned()], REQUEST_TIMEOUT)?;
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        let offsets = self
            .topics
            .offsets(&partitions, Isolation::ReadUncommitted, REQUEST_TIMEOUT)?;
        Ok(partitions.into_iter().zip(offsets).collect())
    }

    pub(in crate::runtime) fn non_empty_topics(&mut self, topics: &[String]) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for topic in topics {
            if self.bounds(topic)?.iter().any(|(_, (first, end))| end > first) {
                found.push(topic.clone());
            }
        }
        Ok(found)
    }

    /// Returns a group's committed offsets, sorted by partition. The offsets of deleted topics are omitted, because
    /// they cannot be committed again.
    pub(in crate::runtime) fn committed(&mut self, group: &str) -> Result<Vec<OffsetToCommit>> {
        let mut offsets = self.groups.committed(group, REQUEST_TIMEOUT)?;
        offsets.sort_by(|a, b| a.partition.cmp(&b.partition));
        let mut topics: Vec<String> = offsets.iter().map(|o| o.partition.topic.to_string()).collect();
        topics.dedup();
        if topics.is_empty() {
            return Ok(offsets);
        }
        let counts = self.topics.partition_counts(&topics, REQUEST_TIMEOUT)?;
        let counts: BTreeMap<String, i32> = counts.into_iter().collect();
        offsets.retain(|o| {
            let count = counts.get(&*o.partition.topic);
            count.is_some_and(|count| o.partition.partition < *count)
        });
        Ok(offsets)
    }

    /// Commits any number of offsets. After a failure, some may be committed.
    pub(in crate::runtime) fn commit(&mut self, group: &str, offsets: &[OffsetToCommit]) -> Result<()> {
        (offsets.chunks(BATCH_OFFSETS)).try_for_each(|batch| self.groups.commit(group, batch, REQUEST_TIMEOUT))
    }

    pub(in crate::runtime) fn backup_offsets(&mut self, application_id: &str) -> Result<Vec<OffsetToCommit>> {
        match self.committed(&backup_group(application_id)) {
            // Without access to the backup group, the application cannot have created it.
            Err(error) if error.code == GROUP_AUTHORIZATION_FAILED => Ok(Vec::new()),
            committed => committed,
        }
    }
}

/// Returns the ID of the group that keeps a copy of the committed offsets while the application's group is recreated.
pub(in crate::runtime) fn backup_group(application_id: &str) -> String {
    format!("{application_id}-topology-change")
}
