//! A streams group member for the behaviour tests. The test sends each heartbeat explicitly, so it controls when the
//! member acknowledges an assignment.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use millstream::{
    cluster::{Cluster, ErrorClass, Result, TaskId},
    internal::cluster::{
        GroupClient, GroupIdentity, GroupRequest, GroupResponse, HeartbeatRequest, HeartbeatResponse,
        MemberDescription, SubtopologyDescription, TaskLists, TopologyDescription,
    },
};

use super::{
    TestNames,
    clients::{LIMIT, WakeCounter, request_with_retries, timeout_error},
};

pub(super) const REBALANCE_TIMEOUT_MS: i32 = 60_000;

pub(super) struct Member {
    pub(super) client: Box<dyn GroupClient>,
    pub(super) identity: GroupIdentity,
    pub(super) topology: Arc<TopologyDescription>,
    pub(super) owned: TaskLists,
    pub(super) rebalance_timeout_ms: i32,
    endpoint_epoch: i32,
    /// Whether the last assignment still has to be acknowledged.
    unacknowledged: bool,
}

impl Member {
    /// Creates a member that has not joined yet. Each member has its own process ID.
    pub(super) fn new(
        cluster: &dyn Cluster,
        names: &TestNames,
        name: &str,
        topology: &TopologyDescription,
    ) -> Result<Self> {
        Ok(Member {
            client: cluster.group("behaviour", &names.group(), Arc::new(WakeCounter::default()))?,
            identity: GroupIdentity::new(&names.group(), name, 0),
            topology: Arc::new(topology.clone()),
            owned: TaskLists::default(),
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            endpoint_epoch: -1,
            unacknowledged: false,
        })
    }

    pub(super) fn heartbeat(&mut self, request: HeartbeatRequest) -> Result<HeartbeatResponse> {
        match request_with_retries(&mut *self.client, &GroupRequest::Heartbeat(request))? {
            GroupResponse::Heartbeat(response) => {
                self.identity.member_epoch = response.member_epoch;
                self.endpoint_epoch = response.endpoint_epoch;
                if let Some(lists) = &response.assigned {
                    self.owned = sorted(lists.clone());
                    self.unacknowledged = true;
                }
                Ok(response)
            }
            _ => Err(timeout_error("a heartbeat response")),
        }
    }

    /// Returns a heartbeat that joins or rejoins the group: it has every field and no owned tasks.
    pub(super) fn join_request(&self) -> HeartbeatRequest {
        HeartbeatRequest {
            member_id: self.identity.member_id.clone(),
            member_epoch: 0,
            endpoint_epoch: -1,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            topology: Some(Arc::clone(&self.topology)),
            owned: Some(TaskLists::default()),
            process_id: Some(format!("process-of-{}", self.identity.member_id)),
            user_endpoint: None,
            client_tags: Some(Vec::new()),
            shutdown_application: false,
        }
    }

    pub(super) fn join(&mut self) -> Result<HeartbeatResponse> {
        self.owned = TaskLists::default();
        let request = self.join_request();
        self.heartbeat(request)
    }

    /// Sends a heartbeat, with the owned tasks if an assignment has to be acknowledged.
    pub(super) fn beat(&mut self) -> Result<HeartbeatResponse> {
        let owned = self.unacknowledged.then(|| self.owned.clone());
        self.unacknowledged = false;
        self.beat_with(owned)
    }

    /// Sends a heartbeat without the list of owned tasks, so that it does not acknowledge an assignment.
    pub(super) fn beat_without_acknowledging(&mut self) -> Result<HeartbeatResponse> {
        self.beat_with(None)
    }

    pub(super) fn beat_with(&mut self, owned: Option<TaskLists>) -> Result<HeartbeatResponse> {
        let request = HeartbeatRequest {
            owned,
            ..self.heartbeat_without_changes()
        };
        self.heartbeat(request)
    }

    pub(super) fn describe_member(&mut self) -> Result<Option<MemberDescription>> {
        let member_id = self.identity.member_id.clone();
        match request_with_retries(&mut *self.client, &GroupRequest::DescribeMember { member_id })? {
            GroupResponse::Member(description) => Ok(description),
            _ => Err(timeout_error("a description")),
        }
    }

    fn heartbeat_without_changes(&self) -> HeartbeatRequest {
        HeartbeatRequest {
            member_id: self.identity.member_id.clone(),
            member_epoch: self.identity.member_epoch,
            endpoint_epoch: self.endpoint_epoch,
            rebalance_timeout_ms: -1,
            ..HeartbeatRequest::default()
        }
    }

    pub(super) fn request_shutdown(&mut self) -> Result<HeartbeatResponse> {
        let request = HeartbeatRequest {
            shutdown_application: true,
            ..self.heartbeat_without_changes()
        };
        self.heartbeat(request)
    }

    pub(super) fn leave(&mut self) -> Result<HeartbeatResponse> {
        self.identity.member_epoch = -1;
        self.beat_without_acknowledging()
    }
}

/// Asserts that the coordinator has rejected a heartbeat with this error class and Kafka error code.
#[track_caller]
pub(super) fn assert_rejected(outcome: &Result<HeartbeatResponse>, class: ErrorClass, code: i32) {
    assert!(
        matches!(outcome, Err(e) if (e.class, e.code) == (class, code)),
        "{outcome:?}"
    );
}

fn sorted(mut lists: TaskLists) -> TaskLists {
    lists.active.sort_unstable();
    lists.standby.sort_unstable();
    lists
}

/// Sends a heartbeat for each member in turn, until `done` returns true. Returns each member's last response.
pub(super) fn heartbeat_until(
    members: &mut [&mut Member],
    what: &str,
    mut done: impl FnMut(&[&mut Member], &[HeartbeatResponse]) -> bool,
) -> Result<Vec<HeartbeatResponse>> {
    let start = Instant::now();
    loop {
        let mut responses = Vec::new();
        for member in members.iter_mut() {
            responses.push(member.beat()?);
        }
        if done(members, &responses) {
            return Ok(responses);
        }
        if start.elapsed() > LIMIT {
            return Err(timeout_error(what));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Creates a member, joins the group, and sends heartbeats until the member has acknowledged `count` active tasks.
pub(super) fn join_group(
    cluster: &dyn Cluster,
    names: &TestNames,
    name: &str,
    topology: &TopologyDescription,
    count: usize,
) -> Result<Member> {
    let mut member = Member::new(cluster, names, name, topology)?;
    member.join()?;
    await_tasks(&mut [&mut member], &[count])?;
    Ok(member)
}

/// Sends heartbeats until `members[i]` has acknowledged `counts[i]` active tasks, for every `i`.
pub(super) fn await_tasks(members: &mut [&mut Member], counts: &[usize]) -> Result<()> {
    heartbeat_until(members, "tasks to be assigned", |members, _| {
        let owns = |(m, count): (&&mut Member, &usize)| m.owned.active.len() == *count && !m.unacknowledged;
        members.iter().zip(counts).all(owns)
    })?;
    Ok(())
}

/// Returns a topology with one stateless sub-topology that reads the topics.
pub(super) fn topology_reading(topics: &[String]) -> TopologyDescription {
    let mut source_topics = topics.to_vec();
    source_topics.sort();
    TopologyDescription {
        subtopologies: vec![SubtopologyDescription {
            id: "0".into(),
            source_topics,
            ..SubtopologyDescription::default()
        }],
    }
}

/// Returns the tasks of sub-topology 0 for these partitions.
pub(super) fn tasks(partitions: impl IntoIterator<Item = i32>) -> Vec<TaskId> {
    partitions.into_iter().map(|p| TaskId::new(0, p)).collect()
}
