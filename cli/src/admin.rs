//! Queries the cluster for an application's group, topics and offsets.
use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
    time::Duration,
};

use millstream::internal::versions::VersionMarks;
use millstream::{
    cluster::{Admin, Cluster, ErrorClass, GroupAdmin, GroupMembers, Isolation, OffsetToCommit, TopicPartition},
    internal::cluster::{
        Throttling, TopologyDescription,
        codes::{UNSTABLE_OFFSET_COMMIT, UNSUPPORTED_VERSION},
    },
};

use crate::{
    failure::{Exit, Failure, Result},
    visibility::topics_of_assignment,
};

pub(crate) const CLIENT_ID: &str = "millstream-cli";
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// An admin client that is not a member of any group.
pub(crate) struct ClusterAdmin {
    pub(crate) topics: Box<dyn Admin>,
    pub(crate) groups: Box<dyn GroupAdmin>,
    pub(crate) throttling: Throttling,
}

/// What the cluster stores about an application's group. All fields are empty if the group does not exist.
pub(crate) struct Application {
    pub(crate) members: Option<GroupMembers>,
    /// Present only for streams groups.
    pub(crate) topology: Option<TopologyDescription>,
    pub(crate) committed: BTreeMap<TopicPartition, OffsetToCommit>,
}

/// A partition of a topic that the application reads.
pub(crate) struct PartitionLag {
    pub(crate) partition: TopicPartition,
    pub(crate) committed: Option<i64>,
    pub(crate) end: i64,
    /// The end offset minus the committed offset, or the length of the partition if none is committed.
    pub(crate) lag: i64,
}

impl ClusterAdmin {
    pub(crate) fn open(cluster: &dyn Cluster) -> Result<Self> {
        let groups = cluster.group_admin(CLIENT_ID)?;
        let topics = cluster.admin(CLIENT_ID)?;
        Ok(Self {
            topics,
            groups,
            throttling: cluster.throttling(),
        })
    }

    /// Returns the partition counts of those topics that exist.
    pub(crate) fn partition_counts(&mut self, topics: &[String]) -> Result<BTreeMap<String, i32>> {
        let counts = self.topics.partition_counts(topics, REQUEST_TIMEOUT)?;
        Ok(counts.into_iter().collect())
    }

    /// Returns the start and end offsets of each partition, as a `read_committed` consumer sees them.
    pub(crate) fn offset_bounds(&mut self, partitions: &[TopicPartition]) -> Result<Vec<(i64, i64)>> {
        let bounds = self
            .topics
            .offsets(partitions, Isolation::ReadCommitted, REQUEST_TIMEOUT);
        Ok(bounds?)
    }

    /// Returns every committed offset of a group. Waits for an open transaction only if the group has no members, because
    /// with many members one is always open.
    pub(crate) fn committed(&mut self, group: &str) -> Result<Vec<OffsetToCommit>> {
        let start = self.throttling.stopwatch();
        loop {
            match self.groups.committed(group, REQUEST_TIMEOUT) {
                Err(error) if error.class == ErrorClass::Retry && start.elapsed() < REQUEST_TIMEOUT => {
                    let is_running = |group: GroupMembers| !group.members.is_empty();
                    if error.code == UNSTABLE_OFFSET_COMMIT
                        && self.groups.members(group, REQUEST_TIMEOUT)?.is_some_and(is_running)
                    {
                        return Ok(self.groups.last_committed(group, REQUEST_TIMEOUT)?);
                    }
                    thread::sleep(RETRY_BACKOFF)
                }
                committed => return Ok(committed?),
            }
        }
    }

    pub(crate) fn application(&mut self, name: &str) -> Result<Application> {
        let topology = match self.groups.describe(name, REQUEST_TIMEOUT) {
            // The cluster does not support streams groups.
            Err(error) if error.code == UNSUPPORTED_VERSION => None,
            group => group?.and_then(|group| group.topology),
        };
        let committed = self.committed(name)?.into_iter();
        Ok(Application {
            members: self.groups.members(name, REQUEST_TIMEOUT)?,
            topology,
            committed: committed.map(|o| (o.partition.clone(), o)).collect(),
        })
    }

    /// Like `application`, but fails if the application does not exist.
    pub(crate) fn existing_application(&mut self, name: &str) -> Result<Application> {
        let application = self.application(name)?;
        if application.members.is_none() && application.committed.is_empty() {
            let message = format!(
                "there is no group {name}: check the application ID and --bootstrap. The group of an application \
                 expires after long inactivity"
            );
            return Err(Failure::new(Exit::Missing, message));
        }
        Ok(application)
    }

    pub(crate) fn partition_lags(&mut self, application: &Application) -> Result<Vec<PartitionLag>> {
        let topics: Vec<String> = application.inputs().into_iter().collect();
        if topics.is_empty() {
            let message = "the lag is unknown, because the group shows no input topic: have DESCRIBE on these topics \
                           granted to this principal, or wait until the group has committed offsets";
            return Err(Failure::new(Exit::Forbidden, message));
        }
        let partitions = self.topics.partitions(&topics, REQUEST_TIMEOUT)?;
        let bounds = self.offset_bounds(&partitions)?;
        let position = |(partition, (first, end)): (TopicPartition, (i64, i64))| {
            let committed = application.committed.get(&partition);
            let done = match committed.map(|o| (o.offset, VersionMarks::of_offset(&o.metadata))) {
                None => first,
                Some((offset, marks)) if !marks.follows() => offset.max(first),
                // A journal has records that the source has deleted.
                Some((offset, marks)) if marks.has_position() => offset,
                // The follower has not reached the records of the source, so it lags even if that is empty.
                Some(_) => first.min(end - 1),
            };
            PartitionLag {
                committed: committed.map(|o| o.offset),
                end,
                lag: (end - done).max(0),
                partition,
            }
        };
        Ok(partitions.into_iter().zip(bounds).map(position).collect())
    }
}

impl Application {
    /// Returns the topics that the application reads, including its repartition topics.
    pub(crate) fn inputs(&self) -> BTreeSet<String> {
        let committed = self.committed.keys().map(|partition| partition.topic.to_string());
        let described = self.topology.iter().flat_map(|topology| &topology.subtopologies);
        let described = described.flat_map(|s| {
            let repartition = s.repartition_source_topics.iter().map(|topic| topic.name.clone());
            s.source_topics.iter().cloned().chain(repartition)
        });
        committed.chain(described).chain(self.assigned_topics()).collect()
    }

    /// Returns the topics that the members of a classic group read. It is empty during a rebalance.
    pub(crate) fn assigned_topics(&self) -> Vec<String> {
        let members = self.members.iter().flat_map(|group| &group.members);
        let assignments = members.filter_map(|member| topics_of_assignment(&member.assignment));
        assignments.flatten().collect()
    }
}
