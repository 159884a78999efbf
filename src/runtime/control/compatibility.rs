//! Keeps incompatible versions of an application apart in a classic group, where the coordinator does not check them.
//!
//! Two versions are compatible if each task ID has the same source, repartition and changelog topics in both. Each
//! member sends a hash of these topics, the *fingerprint*, as a client tag. The leader assigns tasks only to members
//! whose fingerprint equals its own. Kafka Streams neither sends nor checks fingerprints. While such a member is in the
//! group, the other members verify the leader's assignment themselves.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use sha2::{Digest, Sha256};

use crate::{
    assignor::{Instructions, Subscription},
    cluster::{
        ClusterError, ErrorClass, TaskId, TopicPartition,
        internal::{classic::JoinedMember, codes::STREAMS_INVALID_TOPOLOGY},
    },
    dsl::{engine::TopicRef, internal::IntoOrdered, topology::Topology},
    error::{Error, ErrorKind},
    runtime::shared::patterns::Patterns,
    task::task_name,
};

pub(super) const FINGERPRINT_TAG: &str = "millstream.topology";
/// The status code that the leader sends to a member that it excludes because of its topology. The brokers' status
/// codes are small, so they cannot collide with it.
const STATUS_EXCLUDED: i8 = 100;
const TOPOLOGY_DIFFERS: &str = "its sub-topologies differ in their order, source topics, repartition topics or logged stores, or it orders equal timestamps differently";

/// The topics of each sub-topology in this version.
pub(crate) struct Compatibility {
    fingerprint: String,
    /// The topics that each sub-topology reads by name.
    sources: BTreeMap<u32, BTreeSet<String>>,
    patterns: Arc<Patterns>,
}

/// The members of one generation, divided by whether they may run this version's tasks.
#[derive(Default)]
pub(super) struct Admission {
    pub(super) admitted: Vec<JoinedMember>,
    excluded: BTreeMap<String, Instructions>,
    /// Partitions that excluded members still own.
    withheld_partitions: BTreeSet<TopicPartition>,
}

impl Compatibility {
    pub(crate) fn new(topology: &Topology, application_id: &str, patterns: Arc<Patterns>) -> Self {
        // Members of different releases compare the hash of these lines: their format must not change.
        let mut lines = BTreeSet::new();
        let mut sources = BTreeMap::new();
        for s in topology.subtopologies() {
            let name = |topic: &TopicRef| topic.full_name(application_id);
            let sinks = s.sinks.iter().filter(|topic| matches!(topic, TopicRef::Internal(_)));
            let changelogs = s.stores.iter().filter_map(|store| store.changelog.as_ref());
            lines.extend(
                s.sources
                    .iter()
                    .map(|topic| format!("{} source {}\n", s.id, name(topic))),
            );
            lines.extend(sinks.map(|topic| format!("{} sink {}\n", s.id, name(topic))));
            lines.extend(changelogs.map(|topic| format!("{} changelog {}\n", s.id, topic.name)));
            sources.insert(
                s.id,
                s.sources
                    .iter()
                    .filter(|topic| !topic.is_pattern())
                    .map(name)
                    .into_set(),
            );
        }
        // A stamp has the rank of its source topic, so members must agree on ranks that a join has changed.
        let order = topology.plan().order_plan();
        let ranked =
            (order.sources.iter()).filter(|topic| order.has_moved_tables && !matches!(topic, TopicRef::Internal(_)));
        lines.extend(
            ranked
                .enumerate()
                .map(|(rank, topic)| format!("rank {rank} {}\n", topic.name())),
        );
        let hash: [u8; 32] = Sha256::digest(lines.into_iter().collect::<String>()).into();
        let number = u64::from_be_bytes(hash.first_chunk().copied().unwrap_or_default());
        Self {
            fingerprint: format!("{number:016x}"),
            sources,
            patterns,
        }
    }

    pub(crate) fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Returns the sub-topology that reads a topic.
    fn subtopology_of(&self, topic: &str) -> Option<u32> {
        let by_name = self.sources.iter().find(|(_, names)| names.contains(topic));
        by_name
            .map(|(id, _)| *id)
            .or_else(|| Some(self.patterns.matching_source(topic)?.0))
    }

    /// Decides, on the leader, which members get tasks.
    ///
    /// # Errors
    /// Fails if only members of another version own tasks. That version keeps the group, and the leader is rejected.
    pub(super) fn admit(&self, members: &[JoinedMember]) -> Result<Admission, ClusterError> {
        let mut admission = Admission::default();
        let (mut this_version_owns_tasks, mut other_version_owns_tasks) = (false, false);
        for member in members {
            // The assignor reports unreadable subscriptions.
            let Ok(subscription) = Subscription::decode(&member.subscription) else {
                admission.admitted.push(member.clone());
                continue;
            };
            let owns = !subscription.owned.is_empty();
            if self.has_same_topology(&subscription) {
                this_version_owns_tasks |= owns;
                admission.admitted.push(member.clone());
                continue;
            }
            other_version_owns_tasks |= owns;
            let instructions = Instructions {
                status: Some((
                    STATUS_EXCLUDED,
                    format!("the leader assigns no tasks to this member: {TOPOLOGY_DIFFERS}"),
                )),
                join_again_ms: owns.then_some(0),
                ..Instructions::default()
            };
            admission.excluded.insert(member.member_id.clone(), instructions);
            admission.withheld_partitions.extend(subscription.owned);
        }
        if other_version_owns_tasks && !this_version_owns_tasks {
            return Err(rejection(TOPOLOGY_DIFFERS));
        }
        Ok(admission)
    }

    fn has_same_topology(&self, subscription: &Subscription) -> bool {
        if let Some((_, fingerprint)) = subscription.tags.iter().find(|(tag, _)| tag == FINGERPRINT_TAG) {
            return *fingerprint == self.fingerprint;
        }
        let named = || self.sources.values().flatten();
        let reads_more = subscription
            .topics
            .iter()
            .any(|topic| self.subtopology_of(topic).is_none());
        // With a pattern, Kafka Streams subscribes only to the topics that exist.
        let reads_less = self.patterns.is_empty() && named().any(|topic| !subscription.topics.contains(topic));
        // Kafka Streams is safe to admit: it reads exactly the assigned partitions, and fails if they do not fit the task.
        !(reads_more || reads_less)
    }

    /// Checks assignments against this topology. `own` is this member's assignment, `group` has the known assignments
    /// of the group by member ID, and `counts` has the partition count of each topic.
    pub(super) fn verify(
        &self,
        own: &Instructions,
        group: &[(String, Instructions)],
        counts: &BTreeMap<String, i32>,
    ) -> Result<(), ClusterError> {
        if let Some((STATUS_EXCLUDED, reason)) = &own.status {
            return Err(rejection(reason));
        }
        let all = std::iter::once(own).chain(group.iter().map(|(_, instructions)| instructions));
        let tasks: Vec<&(TaskId, Vec<TopicPartition>)> = all.flat_map(|i| i.active.iter().chain(&i.standby)).collect();
        let assigned: BTreeSet<&str> = tasks
            .iter()
            .flat_map(|(_, inputs)| inputs)
            .map(|p| &*p.topic)
            .into_set();
        for (task, inputs) in &tasks {
            let name = task_name(*task);
            if let Some(foreign) = inputs
                .iter()
                .find(|p| self.subtopology_of(&p.topic) != Some(task.subtopology))
            {
                let topic = &foreign.topic;
                return Err(rejection(&format!(
                    "task {name} reads the topic {topic} in the group, but not in this version"
                )));
            }
            // A topic is not missing if another task reads it: it may have gained partitions since the leader's lookup.
            let is_missing = |topic: &&String| {
                !assigned.contains(topic.as_str()) && counts.get(*topic).is_none_or(|count| task.partition < *count)
            };
            if let Some(topic) = self
                .sources
                .get(&task.subtopology)
                .into_iter()
                .flatten()
                .find(is_missing)
            {
                return Err(rejection(&format!(
                    "task {name} reads the topic {topic} in this version, but not in the group"
                )));
            }
        }
        Ok(())
    }
}

impl Admission {
    /// Adds the excluded members to `plan`. Withholds each active task that has a partition which such a member owns.
    pub(super) fn add_excluded_members(self, plan: &mut BTreeMap<String, Instructions>) {
        for instructions in plan.values_mut() {
            instructions
                .active
                .retain(|(_, inputs)| !inputs.iter().any(|p| self.withheld_partitions.contains(p)));
        }
        for (member, instructions) in self.excluded {
            if let Some((_, reason)) = &instructions.status {
                tracing::warn!(member, "{reason}");
            }
            plan.insert(member, instructions);
        }
    }
}

/// Returns the error that ends the membership of an instance with an incompatible topology.
pub(super) fn rejection(reason: &str) -> ClusterError {
    ClusterError::new(ErrorClass::Fatal, STREAMS_INVALID_TOPOLOGY, reason.to_owned())
}

pub(super) fn is_rejection(error: &ClusterError) -> bool {
    error.code == STREAMS_INVALID_TOPOLOGY
}

/// Converts a membership failure into the error of its stream thread.
pub(super) fn membership_error(error: ClusterError, group: &str) -> Error {
    if !is_rejection(&error) {
        return error.into();
    }
    let message = format!(
        "the topology of this instance is incompatible with the version that is running in the group {group} ({})",
        error.message
    );
    Error::new(ErrorKind::TopologyChanged, message)
        .advised("this change cannot be rolled out: stop all instances of the running version, then start this one")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dsl::prelude::*;

    /// One sub-topology that reads `a` and `b`.
    fn merged() -> Compatibility {
        let builder = StreamsBuilder::like_kafka_streams();
        builder
            .stream(Consumed::<String, i64>::topics(["a", "b"]))
            .group_by_key()
            .count_with("n")
            .to_stream()
            .to("out");
        let topology = builder.build().unwrap();
        Compatibility::new(&topology, "app", Arc::new(Patterns::new(&topology, "app").unwrap()))
    }

    #[test]
    fn the_fingerprint_is_stable_across_releases() {
        assert_eq!(merged().fingerprint(), "29ca6cbc60840495");
    }

    #[test]
    fn active_and_standby_tasks_must_have_the_partitions_of_this_topology() {
        let counts = BTreeMap::from([("a".to_owned(), 4), ("b".to_owned(), 2)]);
        for (subtopology, partition, topics, fits) in [
            (0, 1, &["a", "b"][..], true),
            (0, 3, &["a"], true),
            (0, 1, &["a"], false),
            (0, 1, &["a", "b", "c"], false),
            (1, 1, &["a", "b"], false),
        ] {
            let inputs = topics.iter().map(|topic| TopicPartition::new(*topic, partition));
            let mut own = Instructions::default();
            own.active.push((TaskId { subtopology, partition }, inputs.collect()));
            assert_eq!(merged().verify(&own, &[], &counts).is_ok(), fits, "{own:?}");
            own.standby = std::mem::take(&mut own.active);
            assert_eq!(merged().verify(&own, &[], &counts).is_ok(), fits, "{own:?}");
        }
    }
}
