//! The client for the heartbeats of a streams group (KIP-1071), and for offsets.
use std::{collections::BTreeSet, sync::Arc};

use crate::{OffsetToCommit, QueryEndpoint, Result, TaskId, TopicInfo, TopicPartition};

/// The group metadata that is sent with an offset commit. Do not cache it, because a rebalance changes the epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupIdentity {
    /// The group, which is the application ID.
    pub group_id: String,
    /// The member's ID in the group.
    pub member_id: String,
    /// The member epoch, or the generation of a classic group.
    pub member_epoch: i32,
}

impl GroupIdentity {
    pub fn new(group_id: &str, member_id: &str, member_epoch: i32) -> Self {
        Self {
            group_id: group_id.to_owned(),
            member_id: member_id.to_owned(),
            member_epoch,
        }
    }

    /// Returns the identity for committing offsets to a group without members.
    pub fn non_member(group_id: &str) -> Self {
        Self::new(group_id, "", -1)
    }
}

/// The topics of a topology, as the group coordinator sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopologyDescription {
    /// One entry per sub-topology.
    pub subtopologies: Vec<SubtopologyDescription>,
}

impl TopologyDescription {
    /// Returns the names of all its topics.
    pub fn topic_names(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        for s in &self.subtopologies {
            names.extend(s.source_topics.iter().map(String::as_str));
            names.extend(s.repartition_sink_topics.iter().map(String::as_str));
            names.extend(s.internal_topics().map(|topic| topic.name.as_str()));
        }
        names
    }
}

/// The topics of a sub-topology. Each list is sorted by name, and co-partition groups index into `source_topics` and
/// `repartition_source_topics`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubtopologyDescription {
    /// The number of the sub-topology, as text.
    pub id: String,
    /// The input topics.
    pub source_topics: Vec<String>,
    /// The changelogs of its stores.
    pub state_changelog_topics: Vec<TopicInfo>,
    /// The repartition topics that it writes.
    pub repartition_sink_topics: Vec<String>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<TopicInfo>,
    /// The sets of topics that it joins.
    pub copartition_groups: Vec<CopartitionGroup>,
}

impl SubtopologyDescription {
    /// Returns its changelogs and the repartition topics that it reads.
    pub fn internal_topics(&self) -> impl Iterator<Item = &TopicInfo> {
        self.state_changelog_topics
            .iter()
            .chain(&self.repartition_source_topics)
    }
    /// Returns the [internal topics](Self::internal_topics) for modification.
    pub fn internal_topics_mut(&mut self) -> impl Iterator<Item = &mut TopicInfo> {
        let changelogs = self.state_changelog_topics.iter_mut();
        changelogs.chain(&mut self.repartition_source_topics)
    }
}

/// Topics that must have the same partition count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopartitionGroup {
    /// Indexes into [`SubtopologyDescription::source_topics`].
    pub source_topics: Vec<i16>,
    /// Indexes into [`SubtopologyDescription::repartition_source_topics`].
    pub repartition_source_topics: Vec<i16>,
}

/// A member's tasks by role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskLists {
    /// Tasks that process records.
    pub active: Vec<TaskId>,
    /// Standby replicas.
    pub standby: Vec<TaskId>,
    /// Replicas that catch up before a task moves.
    pub warmup: Vec<TaskId>,
}

impl TaskLists {
    /// Creates lists without standby and warm-up tasks.
    pub fn of_active(active: impl IntoIterator<Item = TaskId>) -> Self {
        Self {
            active: active.into_iter().collect(),
            ..Self::default()
        }
    }
}

/// A StreamsGroupHeartbeat request. A field that is `None` is unchanged since the previous heartbeat.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatRequest {
    /// The member's ID in the group.
    pub member_id: String,
    /// The current epoch; 0 joins the group and -1 leaves it.
    pub member_epoch: i32,
    /// The version of the group's query endpoints.
    pub endpoint_epoch: i32,
    /// The time that the member may take to revoke tasks.
    pub rebalance_timeout_ms: i32,
    /// The topology, sent when joining.
    pub topology: Option<Arc<TopologyDescription>>,
    /// The tasks that the member holds.
    pub owned: Option<TaskLists>,
    /// The ID that all members of an instance share.
    pub process_id: Option<String>,
    /// The host and port for interactive queries.
    pub user_endpoint: Option<(String, u16)>,
    /// The instance's tags, such as its zone.
    pub client_tags: Option<Vec<(String, String)>>,
    /// Requests that all instances stop.
    pub shutdown_application: bool,
}

/// A StreamsGroupHeartbeat response.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatResponse {
    /// The member's current epoch.
    pub member_epoch: i32,
    /// The time until the next heartbeat is due.
    pub heartbeat_interval_ms: i32,
    /// Status codes of the group, each with a description.
    pub status: Vec<(i8, String)>,
    /// The new assignment; `None` if it is unchanged.
    pub assigned: Option<TaskLists>,
    /// The version of the group's query endpoints.
    pub endpoint_epoch: i32,
}

/// A request to the group coordinator.
#[derive(Clone, Debug)]
pub enum GroupRequest {
    /// A StreamsGroupHeartbeat.
    Heartbeat(HeartbeatRequest),
    /// Commits offsets outside a transaction.
    CommitOffsets {
        /// The member and epoch that the coordinator checks.
        identity: GroupIdentity,
        /// The offsets to commit.
        offsets: Vec<OffsetToCommit>,
    },
    /// Fetches committed offsets. With `require_stable`, it fails with `Retry` while a transactional offset is pending.
    FetchOffsets {
        /// The member and epoch that the coordinator checks.
        identity: Option<GroupIdentity>,
        /// The partitions to look up.
        partitions: Vec<TopicPartition>,
        /// Whether pending transactional offsets are an error.
        require_stable: bool,
    },
    /// Reads the coordinator's view of a member, with StreamsGroupDescribe.
    DescribeMember {
        /// The member's ID in the group.
        member_id: String,
    },
}

impl GroupRequest {
    /// Requests committed offsets as a non-member, ignoring open transactions.
    pub fn fetch_offsets(partitions: Vec<TopicPartition>) -> Self {
        Self::FetchOffsets {
            identity: None,
            partitions,
            require_stable: false,
        }
    }
}

/// The response to a [`GroupRequest`].
#[derive(Clone, Debug)]
pub enum GroupResponse {
    /// A StreamsGroupHeartbeat response.
    Heartbeat(HeartbeatResponse),
    /// All offsets were committed.
    CommitOffsets,
    /// Offset and metadata of each partition that has one.
    FetchOffsets(Vec<OffsetToCommit>),
    /// The member, or `None` if it is not in the group.
    Member(Option<MemberDescription>),
}

/// A member as its group sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberDescription {
    /// The member's current epoch.
    pub member_epoch: i32,
    /// Its assignment, excluding tasks that it has yet to revoke.
    pub assigned: TaskLists,
}

/// Matches a response to its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RequestId(pub u64);

/// A client of the group coordinator. It handles coordinator discovery, reconnection and version negotiation. Each
/// request completes exactly once, with `Retry` after a lost connection or a timeout. A broker without streams groups
/// causes a `Fatal` error that names the required version.
pub trait GroupClient: Send {
    /// Queues a request without blocking.
    fn send(&mut self, request: GroupRequest) -> RequestId;
    /// Returns the next completed request, if any.
    fn poll(&mut self) -> Option<(RequestId, Result<GroupResponse>)>;
    /// Returns the query endpoints of all instances, if a response since the last call included them.
    fn take_endpoints(&mut self) -> Option<Vec<QueryEndpoint>>;
    /// Sets the offsets that later heartbeats report, if the brokers accept them. Each inactive task with local state
    /// has the sum of its changelog offsets, and that of the end offsets if it is a replica.
    fn set_task_offsets(&mut self, _offsets: Vec<(TaskId, i64, Option<i64>)>) {}
}
