//! The group coordinator: members, their tasks and their committed offsets.
mod assign;
pub(crate) mod classic;
mod configs;
mod heartbeat;
mod member;
mod offsets;
mod streams;
mod validate;

use std::{collections::BTreeMap, sync::Arc};

use millstream_cluster::{
    ErrorClass, GroupDescription, GroupKind, GroupMember, GroupMembers, OffsetToCommit, Result, TopicPartition,
    internal::{GroupIdentity, MemberDescription, Waker, codes::*},
};

use self::{classic::ClassicGroup, configs::GroupConfigs, offsets::Offsets, streams::StreamsGroup};
use crate::errors::ToError;

/// A group. While it is empty it can change its kind, and keeps its offsets.
#[derive(Default)]
struct Group {
    offsets: Offsets,
    membership: Membership,
}

/// The kind of group, which its first member determines.
#[derive(Default)]
enum Membership {
    /// No member has joined yet.
    #[default]
    None,
    Streams(Box<StreamsGroup>),
    Classic(ClassicGroup),
}

impl Membership {
    fn is_empty(&self) -> bool {
        match self {
            Self::None => true,
            Self::Streams(group) => group.is_empty(),
            Self::Classic(group) => group.is_empty(),
        }
    }

    fn streams(&self) -> Option<&StreamsGroup> {
        match self {
            Self::Streams(group) => Some(group),
            Self::None | Self::Classic(_) => None,
        }
    }

    fn streams_mut(&mut self) -> Option<&mut StreamsGroup> {
        match self {
            Self::Streams(group) => Some(group),
            Self::None | Self::Classic(_) => None,
        }
    }

    fn next_timeout_ms(&self) -> i64 {
        match self {
            Self::None => i64::MAX,
            Self::Streams(group) => group.next_timeout_ms(),
            Self::Classic(group) => group.next_timeout_ms(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Groups {
    by_id: BTreeMap<String, Group>,
    configs: GroupConfigs,
    /// The number of members that were removed after a timeout.
    pub(crate) sessions_expired: u64,
    /// The number of JoinGroup requests, from which member IDs are generated.
    joins: u64,
}

impl Groups {
    /// Removes members whose session or rebalance timeout has expired.
    pub(crate) fn expire_members(&mut self, now_ms: i64, to_wake: &mut Vec<Arc<dyn Waker>>) {
        for group in self.by_id.values_mut() {
            match &mut group.membership {
                Membership::None => {}
                Membership::Streams(group) => self.sessions_expired += group.expire_members(now_ms),
                Membership::Classic(group) => {
                    self.sessions_expired += group.run_timers(now_ms);
                    to_wake.extend(group.take_wakers());
                }
            }
        }
    }

    pub(crate) fn restart_sessions(&mut self, at_ms: i64, streams_timeout_ms: i64) {
        for group in self.by_id.values_mut() {
            match &mut group.membership {
                Membership::None => {}
                Membership::Streams(group) => group.restart_sessions(at_ms + streams_timeout_ms),
                Membership::Classic(group) => group.restart_sessions(at_ms),
            }
        }
    }

    /// Returns whether a member of a classic group is waiting for others.
    pub(crate) fn has_waiting_member(&self) -> bool {
        let mut groups = self.by_id.values();
        groups.any(|g| matches!(&g.membership, Membership::Classic(group) if group.has_waiting_member()))
    }

    pub(crate) fn next_timeout_ms(&self) -> i64 {
        let timeouts = self.by_id.values().map(|g| g.membership.next_timeout_ms());
        timeouts.min().unwrap_or(i64::MAX)
    }

    pub(crate) fn committed(&self, group: &str) -> Vec<OffsetToCommit> {
        self.by_id.get(group).map_or_else(Vec::new, |g| g.offsets.all())
    }

    pub(crate) fn expire_offsets(&mut self, group: &str, partitions: &[TopicPartition]) {
        if let Some(group) = self.by_id.get_mut(group) {
            group.offsets.expire(partitions);
        }
    }

    pub(crate) fn delete(&mut self, group: &str) -> Result<()> {
        match self.by_id.get(group) {
            None => Err(GROUP_ID_NOT_FOUND.error(format!("Group {group} not found."))),
            Some(found) if !found.membership.is_empty() => {
                Err(NON_EMPTY_GROUP.error(format!("The group {group} is not empty.")))
            }
            Some(_) => {
                self.by_id.remove(group);
                Ok(())
            }
        }
    }

    /// Deletes groups that have neither members nor offsets. A broker does this every ten minutes.
    pub(crate) fn delete_idle(&mut self) {
        let is_idle = |group: &Group| match &group.membership {
            Membership::Classic(group) => group.is_idle(),
            other => other.is_empty(),
        };
        self.by_id
            .retain(|_, group| !is_idle(group) || !group.offsets.is_empty());
    }

    /// Implements StreamsGroupDescribe, without member details. Returns `None` for a classic group or one that has only
    /// offsets. Internal topics are reported with their actual partition counts.
    pub(crate) fn describe(&self, group: &str) -> Option<GroupDescription> {
        let streams = self.by_id.get(group)?.membership.streams()?;
        let mut topology = (*streams.topology).clone();
        for s in &mut topology.subtopologies {
            s.copartition_groups.clear();
            for topic in s.internal_topics_mut() {
                if let Some(partitions) = streams.internal_partition_counts.get(&topic.name) {
                    topic.partitions = *partitions;
                }
            }
        }
        Some(GroupDescription {
            members: streams.members.len(),
            topology: Some(topology),
        })
    }

    /// Lists the members of a group, as StreamsGroupDescribe or, for other groups, DescribeGroups does.
    pub(crate) fn members_of(&self, group: &str) -> Option<GroupMembers> {
        let named = |id: &String| GroupMember {
            id: id.clone(),
            ..GroupMember::default()
        };
        let (kind, members) = match &self.by_id.get(group)?.membership {
            Membership::None => (GroupKind::Classic, Vec::new()),
            Membership::Classic(group) => {
                let member = |(id, assignment): (&String, &[u8])| GroupMember {
                    assignment: assignment.to_vec(),
                    ..named(id)
                };
                (GroupKind::Classic, group.assignments().map(member).collect())
            }
            Membership::Streams(group) => {
                let member = |(id, member): (&String, &member::Member)| GroupMember {
                    tasks: member.assigned.lists(),
                    ..named(id)
                };
                (GroupKind::Streams, group.members.iter().map(member).collect())
            }
        };
        Some(GroupMembers { kind, members })
    }

    pub(crate) fn protocol_of(&self, group: &str) -> Option<GroupKind> {
        match self.by_id.get(group)?.membership {
            Membership::None => None,
            Membership::Streams(_) => Some(GroupKind::Streams),
            Membership::Classic(_) => Some(GroupKind::Classic),
        }
    }

    /// Implements ListGroups.
    pub(crate) fn ids(&self) -> Vec<String> {
        self.by_id.keys().cloned().collect()
    }

    /// Returns all committed offsets. Fails with UNSTABLE_OFFSET_COMMIT while an open transaction has a pending offset.
    pub(crate) fn all_committed(&self, group: &str) -> Result<Vec<OffsetToCommit>> {
        self.by_id.get(group).map_or(Ok(Vec::new()), |g| g.offsets.all_stable())
    }

    /// Implements StreamsGroupDescribe for a single member.
    pub(crate) fn describe_member(&self, group: &str, member_id: &str) -> Option<MemberDescription> {
        let streams = self.by_id.get(group)?.membership.streams()?;
        let member = streams.members.get(member_id)?;
        Some(MemberDescription {
            member_epoch: member.epoch,
            assigned: member.assigned.lists(),
        })
    }

    pub(crate) fn fetch_offsets(
        &self,
        group: &str,
        identity: Option<&GroupIdentity>,
        partitions: &[TopicPartition],
        require_stable: bool,
    ) -> Result<Vec<OffsetToCommit>> {
        let found = self.by_id.get(group);
        if let Some(identity) = identity {
            match found.map(|g| &g.membership) {
                Some(Membership::Streams(group)) => group.check_fetch(identity)?,
                // In a classic group, OffsetFetch does not identify the member.
                Some(Membership::Classic(_)) => {}
                Some(Membership::None) | None => return Err(unknown_member(identity)),
            }
        }
        let Some(found) = found else {
            return Ok(Vec::new());
        };
        found.offsets.fetch(partitions, require_stable)
    }

    /// Validates a non-transactional commit.
    pub(crate) fn check_commit(&self, identity: &GroupIdentity, offsets: &[OffsetToCommit]) -> Result<()> {
        let has_no_identity = identity.member_id.is_empty() && identity.member_epoch < 0;
        match self.by_id.get(&identity.group_id).map(|g| &g.membership) {
            Some(Membership::Streams(group)) if !group.is_empty() => group.check_commit(identity, offsets),
            Some(Membership::Classic(group)) => group.check_commit(identity, false),
            _ if has_no_identity => Ok(()),
            _ => Err(unknown_member(identity)),
        }
    }

    /// Validates a transactional commit. As on a broker, a stale epoch fails with ILLEGAL_GENERATION instead of
    /// STALE_MEMBER_EPOCH, and a commit without a member ID is accepted even if the group has members.
    pub(crate) fn check_transactional_commit(
        &self,
        identity: &GroupIdentity,
        offsets: &[OffsetToCommit],
    ) -> Result<()> {
        if identity.member_id.is_empty() && identity.member_epoch < 0 {
            return Ok(());
        }
        if let Some(Membership::Classic(group)) = self.by_id.get(&identity.group_id).map(|g| &g.membership) {
            return group.check_commit(identity, true);
        }
        self.check_commit(identity, offsets).map_err(|error| {
            if error.code == STALE_MEMBER_EPOCH {
                ILLEGAL_GENERATION.error(crate::errors::broker_message(&error))
            } else {
                error
            }
        })
    }

    /// Renews the session of a classic member after a non-transactional commit.
    pub(crate) fn renew_session_after_commit(&mut self, identity: &GroupIdentity, now_ms: i64) {
        let group = self.by_id.get_mut(&identity.group_id).map(|g| &mut g.membership);
        if let Some(Membership::Classic(group)) = group {
            group.renew_session_after_commit(identity, now_ms);
        }
    }

    /// Holds the offsets of an open transaction until it ends.
    pub(crate) fn add_pending_offsets(&mut self, group: &str, producer_id: i64, offsets: &[OffsetToCommit]) {
        let group = self.by_id.entry(group.to_owned()).or_default();
        group.offsets.add_pending(producer_id, offsets);
    }

    pub(crate) fn complete_pending_offsets(&mut self, group: &str, producer_id: i64, commit: bool) {
        if let Some(group) = self.by_id.get_mut(group) {
            group.offsets.complete_pending(producer_id, commit);
        }
    }
}

/// The broker's `offset.metadata.max.bytes`.
pub(crate) const MAX_METADATA_BYTES: usize = 4096;

/// The broker's `message.max.bytes`. The coordinator writes the offsets of a request as one record batch.
const MAX_BATCH_BYTES: usize = 1_048_588;
/// The size of a batch without records.
const BATCH_OVERHEAD: usize = 61;
/// The size of an offset's record, excluding its group, topic and metadata.
const RECORD_OVERHEAD: usize = 65;

/// Rejects offsets whose metadata is too large, or that together exceed a batch.
pub(crate) fn check_sizes(group: &str, offsets: &[OffsetToCommit]) -> Result<()> {
    if let Some(offset) = offsets.iter().find(|o| o.metadata.len() > MAX_METADATA_BYTES) {
        let TopicPartition { topic, partition } = &offset.partition;
        let message = format!("the offset metadata for {topic}-{partition} is too large");
        return Err(OFFSET_METADATA_TOO_LARGE.error_at(&offset.partition, message));
    }
    let record = |o: &OffsetToCommit| RECORD_OVERHEAD + group.len() + o.partition.topic.len() + o.metadata.len();
    let bytes = BATCH_OVERHEAD + offsets.iter().map(record).sum::<usize>();
    if bytes > MAX_BATCH_BYTES {
        let count = offsets.len();
        return Err(INVALID_COMMIT_OFFSET_SIZE.error(format!(
            "the {count} offsets of one commit need {bytes} bytes, but a batch holds {MAX_BATCH_BYTES}; use more stream threads"
        )));
    }
    Ok(())
}

fn unknown_member(identity: &GroupIdentity) -> millstream_cluster::ClusterError {
    UNKNOWN_MEMBER_ID.error(format!(
        "Member {} is not a member of group {}.",
        identity.member_id, identity.group_id
    ))
}

impl crate::broker::Broker {
    /// Implements OffsetCommit. One invalid partition fails the whole request.
    pub(crate) fn commit_offsets(&mut self, identity: &GroupIdentity, offsets: &[OffsetToCommit]) -> Result<()> {
        self.groups.check_commit(identity, offsets)?;
        check_sizes(&identity.group_id, offsets)?;
        for offset in offsets {
            let log = self.topics.log(&offset.partition);
            log.map_err(|e| e.of_class(ErrorClass::Retry))?;
        }
        let group = self.groups.by_id.entry(identity.group_id.clone()).or_default();
        group.offsets.commit(offsets);
        Ok(())
    }
}
