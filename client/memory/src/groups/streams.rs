//! A streams group: its members, its topology and its target assignment.
use std::{collections::BTreeMap, sync::Arc};

use millstream_cluster::{
    OffsetToCommit, QueryEndpoint, Result, TaskId, TopicPartition,
    internal::{GroupIdentity, TaskLists, TopologyDescription, codes::STALE_MEMBER_EPOCH, derivation::inputs},
};

use super::{member::Member, unknown_member};
use crate::errors::ToError;

/// The ID and partition count of each topic in the topology. It changes when a topic is created, expanded, deleted or
/// recreated.
pub(super) type TopicFingerprint = Vec<(String, Option<(u64, usize)>)>;

#[derive(Default)]
pub(super) struct StreamsGroup {
    /// Increases with every change that requires a new assignment.
    pub(super) epoch: i32,
    /// The epoch the target was computed for.
    pub(super) target_epoch: i32,
    pub(super) target: BTreeMap<String, TaskLists>,
    pub(super) members: BTreeMap<String, Member>,
    pub(super) topology: Arc<TopologyDescription>,
    pub(super) topics: TopicFingerprint,
    /// The partition counts of the internal topics. Empty while any topic is missing or wrongly partitioned.
    pub(super) internal_partition_counts: BTreeMap<String, i32>,
    /// The end of the initial rebalance delay, during which more members may join.
    pub(super) delay_until_ms: i64,
    pub(super) last_assignment_ms: Option<i64>,
    pub(super) endpoint_epoch: i32,
    /// The member that requested the application's shutdown.
    pub(super) shutdown_requested_by: Option<String>,
    /// Internal topics that could not be created, with the reason.
    pub(super) creation_failures: BTreeMap<String, String>,
}

impl StreamsGroup {
    pub(super) fn new(topology: Arc<TopologyDescription>) -> Self {
        StreamsGroup {
            epoch: 1,
            target_epoch: 1,
            topology,
            ..StreamsGroup::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn remove(&mut self, member_id: &str) {
        if let Some(member) = self.members.remove(member_id) {
            self.target.remove(member_id);
            self.epoch += 1;
            if member.user_endpoint.is_some() {
                self.endpoint_epoch += 1;
            }
        }
        if self.members.is_empty() {
            self.shutdown_requested_by = None;
        }
    }

    pub(super) fn restart_sessions(&mut self, deadline_ms: i64) {
        self.members
            .values_mut()
            .for_each(|member| member.session_deadline_ms = deadline_ms);
    }

    /// Removes the members that have timed out, and returns their number.
    pub(super) fn expire_members(&mut self, now_ms: i64) -> u64 {
        let late = |m: &Member| m.session_deadline_ms <= now_ms || m.revoke_deadline_ms.is_some_and(|at| at <= now_ms);
        let expired_ids: Vec<String> = self
            .members
            .iter()
            .filter(|(_, m)| late(m))
            .map(|(id, _)| id.clone())
            .collect();
        for member_id in &expired_ids {
            self.remove(member_id);
        }
        expired_ids.len() as u64
    }

    pub(super) fn next_timeout_ms(&self) -> i64 {
        let deadline = |m: &Member| m.session_deadline_ms.min(m.revoke_deadline_ms.unwrap_or(i64::MAX));
        self.members.values().map(deadline).min().unwrap_or(i64::MAX)
    }

    pub(super) fn check_fetch(&self, identity: &GroupIdentity) -> Result<()> {
        match self.members.get(&identity.member_id) {
            None => Err(unknown_member(identity)),
            Some(member) if member.epoch == identity.member_epoch => Ok(()),
            Some(member) => Err(stale_epoch(identity, member.epoch)),
        }
    }

    /// Validates a commit. The current epoch may commit any partition. An older epoch is accepted only if every
    /// partition belongs to a task that the member has held since then.
    pub(super) fn check_commit(&self, identity: &GroupIdentity, offsets: &[OffsetToCommit]) -> Result<()> {
        let Some(member) = self.members.get(&identity.member_id) else {
            return Err(unknown_member(identity));
        };
        if identity.member_epoch == member.epoch {
            return Ok(());
        }
        let assignment_epoch_of =
            |partition: &TopicPartition| self.tasks_of(partition).find_map(|task| member.assignment_epoch(&task));
        let old_but_owned =
            |o: &OffsetToCommit| assignment_epoch_of(&o.partition).is_some_and(|at| at <= identity.member_epoch);
        if identity.member_epoch < member.epoch && offsets.iter().all(old_but_owned) {
            return Ok(());
        }
        Err(stale_epoch(identity, member.epoch))
    }

    /// Returns the query endpoints of the members, with their partitions.
    pub(super) fn endpoints(&self) -> Vec<QueryEndpoint> {
        let mut all = BTreeMap::<(&String, u16), QueryEndpoint>::new();
        for member in self.members.values() {
            let Some((host, port)) = &member.user_endpoint else {
                continue;
            };
            let endpoint = all.entry((host, *port)).or_insert_with(|| QueryEndpoint {
                host: host.clone(),
                port: *port,
                ..QueryEndpoint::default()
            });
            let tasks = member.assigned.lists();
            endpoint
                .active
                .extend(tasks.active.iter().flat_map(|task| self.inputs_of(*task)));
            endpoint
                .standby
                .extend(tasks.standby.iter().flat_map(|task| self.inputs_of(*task)));
        }
        all.into_values().collect()
    }

    fn inputs_of(&self, task: TaskId) -> Vec<TopicPartition> {
        let subtopologies = self.topology.subtopologies.iter();
        let of_task = subtopologies.filter(|s| s.id.parse() == Ok(task.subtopology));
        let partition = |topic: &str| TopicPartition::new(topic, task.partition);
        of_task.flat_map(inputs).map(partition).collect()
    }

    /// Returns the tasks that read the partition.
    fn tasks_of<'a>(&'a self, partition: &'a TopicPartition) -> impl Iterator<Item = TaskId> + 'a {
        let subtopologies = self.topology.subtopologies.iter();
        let readers = subtopologies.filter(move |s| inputs(s).any(|topic| topic == &*partition.topic));
        readers.filter_map(move |s| Some(TaskId::new(s.id.parse().ok()?, partition.partition)))
    }
}

fn stale_epoch(identity: &GroupIdentity, current: i32) -> millstream_cluster::ClusterError {
    STALE_MEMBER_EPOCH.error(format!(
        "Member {} of group {} sent epoch {}, but the current epoch is {current}.",
        identity.member_id, identity.group_id, identity.member_epoch
    ))
}
