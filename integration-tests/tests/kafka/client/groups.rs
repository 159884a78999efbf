//! Tests streams group membership and offset commits with the native group client.
use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use millstream::{
    cluster::{Cluster, ClusterError, ErrorClass, OffsetToCommit, Result, TaskId, TopicInfo, TopicPartition},
    internal::{
        cluster::{
            GroupClient, GroupIdentity, GroupRequest, GroupResponse, RequestId, SubtopologyDescription, TaskLists,
            TopologyDescription,
        },
        membership::{Action, MemberConfig, Membership, Timing},
    },
};
use millstream_integration_tests::kafka::KafkaServer;

use super::support::Kafka;
use crate::support::{TIMEOUT, unique, until, waker};

/// A member that accepts every assignment, as a minimal stand-in for a stream thread.
pub(crate) struct Member {
    machine: Membership,
    client: Box<dyn GroupClient>,
    id: String,
    heartbeat: Option<RequestId>,
    describing: Option<RequestId>,
    unread: Vec<(RequestId, Result<GroupResponse>)>,
    pub(crate) owned: TaskLists,
    pub(crate) log: Vec<String>,
    failed: Option<ClusterError>,
    left: bool,
}

impl Member {
    pub(crate) fn new(kafka: &Kafka, group: &str, id: &str, source: &str) -> Self {
        Self::with(kafka, group, id, subtopology_reading(source))
    }

    fn with(kafka: &Kafka, group: &str, id: &str, subtopology: SubtopologyDescription) -> Self {
        let machine = Membership::new(MemberConfig {
            group_id: group.into(),
            member_id: id.into(),
            process_id: format!("process of {id}"),
            topology: Arc::new(TopologyDescription {
                subtopologies: vec![subtopology],
            }),
            rebalance_timeout_ms: 60_000,
            user_endpoint: None,
            client_tags: Vec::new(),
            timing: Timing::default(),
        });
        let client = kafka.cluster.group("test-member", group, waker()).unwrap();
        Self {
            machine,
            client,
            id: id.into(),
            heartbeat: None,
            describing: None,
            unread: Vec::new(),
            owned: TaskLists::default(),
            log: Vec::new(),
            failed: None,
            left: false,
        }
    }

    pub(crate) fn identity(&self) -> GroupIdentity {
        self.machine.identity().expect("a member")
    }

    pub(crate) fn poll_once(&mut self) {
        let mut heartbeat_response = None;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
        while let Some((id, result)) = self.unread.pop().or_else(|| self.client.poll()) {
            if self.describing.take_if(|sent| *sent == id).is_some() {
                let described = result.map(|response| match response {
                    GroupResponse::Member(description) => description,
                    other => panic!("{other:?} describes a member"),
                });
                self.machine.described(now, described);
            } else if self.heartbeat.take_if(|sent| *sent == id).is_some() {
                heartbeat_response = Some(result.map(|response| match response {
                    GroupResponse::Heartbeat(response) => response,
                    other => panic!("{other:?} is not a heartbeat response"),
                }));
            }
        }
        for action in self.machine.step(now, heartbeat_response) {
            match action {
                Action::Send(request) => self.heartbeat = Some(self.client.send(GroupRequest::Heartbeat(request))),
                Action::Describe => {
                    let member_id = self.id.clone();
                    self.describing = Some(self.client.send(GroupRequest::DescribeMember { member_id }));
                }
                Action::Revoke(tasks) => {
                    self.log.push(format!("revoke {}", tasks.active.len()));
                    self.owned.active.retain(|task| !tasks.active.contains(task));
                    self.machine.acknowledge(self.owned.clone());
                }
                Action::Assign(tasks) => {
                    self.log.push(format!("assign {}", tasks.active.len()));
                    self.owned.active.extend(tasks.active);
                    self.owned.active.sort();
                    self.machine.acknowledge(self.owned.clone());
                }
                Action::Lost => {
                    self.log.push("lost".into());
                    self.owned = TaskLists::default();
                    self.machine.acknowledge(TaskLists::default());
                }
                Action::Fatal(error) => self.failed = Some(error),
                Action::Left => self.left = true,
                // The broker may not know a new topic yet. That status is transient and not under test.
                Action::Status(_) => {}
            }
        }
    }

    fn partitions(&self) -> Vec<i32> {
        self.owned.active.iter().map(|task: &TaskId| task.partition).collect()
    }

    pub(crate) fn wait_for_assignment(&mut self, partitions: &[i32]) {
        until("the member has its tasks", || {
            self.poll_once();
            assert!(self.failed.is_none(), "{:?}", self.failed);
            self.machine.is_settled() && self.partitions() == partitions
        });
    }

    pub(crate) fn leave(&mut self) {
        self.machine.leave();
        until("the member has left", || {
            self.poll_once();
            self.left
        });
    }

    fn call(&mut self, request: GroupRequest) -> Result<GroupResponse> {
        let id = self.client.send(request);
        let mut responses = Vec::new();
        until("a request completes", || {
            responses.extend(self.client.poll());
            responses.iter().any(|(response_id, _)| *response_id == id)
        });
        // A heartbeat response may have arrived meanwhile. Keep it in `unread` for the `Membership` state machine.
        let (mut ours, others) = responses
            .into_iter()
            .partition::<Vec<_>, _>(|(response_id, _)| *response_id == id);
        self.unread.extend(others);
        assert_eq!(ours.len(), 1, "each request completes once");
        ours.remove(0).1
    }

    /// Returns the committed offset of a partition. Retries while a committed transaction is still being completed.
    pub(crate) fn committed(&mut self, partition: &TopicPartition) -> Vec<OffsetToCommit> {
        let start = Instant::now();
        loop {
            let (identity, partitions) = (self.machine.identity(), vec![partition.clone()]);
            match self.call(GroupRequest::FetchOffsets {
                identity,
                partitions,
                require_stable: true,
            }) {
                Ok(GroupResponse::FetchOffsets(offsets)) => return offsets,
                Err(error) if error.class == ErrorClass::Retry && start.elapsed() < TIMEOUT => {}
                other => panic!("{other:?}"),
            }
        }
    }
}

fn subtopology_reading(source: &str) -> SubtopologyDescription {
    let source_topics = vec![source.to_string()];
    SubtopologyDescription {
        id: "0".into(),
        source_topics,
        ..SubtopologyDescription::default()
    }
}

/// Drives both members until they own the given partition counts, asserting that no partition has two owners.
fn wait_for_task_split(a: &mut Member, b: &mut Member, counts: (usize, usize)) {
    until("the tasks are shared", || {
        a.poll_once();
        b.poll_once();
        let has_two_owners = a
            .partitions()
            .into_iter()
            .any(|partition| b.partitions().contains(&partition));
        assert!(!has_two_owners, "one task owned twice: {:?} {:?}", a.owned, b.owned);
        let settled = a.machine.is_settled() && b.machine.is_settled();
        settled && (a.partitions().len(), b.partitions().len()) == counts
    });
}

#[test]
fn two_members_split_the_tasks_and_the_remaining_one_takes_all() {
    let mut kafka = Kafka::start();
    let (topic, group) = (kafka.topic("shared", 4), unique("group"));
    let mut a = Member::new(&kafka, &group, "a", &topic);
    a.wait_for_assignment(&[0, 1, 2, 3]);
    let mut b = Member::new(&kafka, &group, "b", &topic);
    let start = Instant::now();
    wait_for_task_split(&mut a, &mut b, (2, 2));
    assert!(start.elapsed() < Duration::from_secs(10), "took {:?}", start.elapsed());
    b.leave();
    a.wait_for_assignment(&[0, 1, 2, 3]);
    a.leave();
    assert_eq!(a.log, ["assign 4", "revoke 2", "assign 2", "revoke 4"]);
}

#[test]
fn offsets_committed_with_the_current_epoch_can_be_fetched() {
    let mut kafka = Kafka::start();
    let (topic, group) = (kafka.topic("offsets", 2), unique("group"));
    let mut a = Member::new(&kafka, &group, "a", &topic);
    a.wait_for_assignment(&[0, 1]);
    assert_eq!(a.committed(&TopicPartition::new(&*topic, 0)), vec![]);
    let offset =
        |partition, offset| OffsetToCommit::new(TopicPartition::new(&*topic, partition), offset, "AQAAAAAAAAAB");
    let offsets = vec![offset(1, 7), offset(0, 3)];
    let request = GroupRequest::CommitOffsets {
        identity: a.identity(),
        offsets: offsets.clone(),
    };
    assert!(matches!(a.call(request), Ok(GroupResponse::CommitOffsets)));
    assert_eq!(a.committed(&TopicPartition::new(&*topic, 1)), vec![offsets[0].clone()]);

    for (member, epoch) in [("a", 77), ("stranger", 1)] {
        let request = GroupRequest::CommitOffsets {
            identity: GroupIdentity::new(&group, member, epoch),
            offsets: offsets.clone(),
        };
        let error = a.call(request).unwrap_err();
        assert_eq!(error.class, ErrorClass::Migrated, "{error}");
        assert!(error.partition.is_some(), "{error}");
    }
    a.leave();
}

#[test]
fn duplicate_member_id_fences_the_first_member() {
    let mut kafka = Kafka::start();
    let (topic, group) = (kafka.topic("fenced", 1), unique("group"));
    let mut first = Member::new(&kafka, &group, "same", &topic);
    first.wait_for_assignment(&[0]);
    let mut other = Member::new(&kafka, &group, "other", &topic);
    until("the other is in", || {
        first.poll_once();
        other.poll_once();
        other.machine.identity().is_some()
    });
    let mut second = Member::new(&kafka, &group, "same", &topic);
    until("the second is in", || {
        second.poll_once();
        second.machine.identity().is_some()
    });
    // `first` and `second` now heartbeat with the same member ID, so timing would decide which of them is fenced. Let
    // `second` and `other` leave, so that no task has two owners.
    other.leave();
    second.leave();
    until("the first notices", || {
        first.poll_once();
        first.log.iter().any(|line| line == "lost")
    });
    first.wait_for_assignment(&[0]);
    first.leave();
}

#[test]
fn internal_topics_are_created_and_a_missing_source_is_reported() {
    let mut kafka = Kafka::start();
    let (source, group) = (unique("later"), unique("group"));
    let mut subtopology = subtopology_reading(&source);
    let changelog = format!("{group}-counts-changelog");
    subtopology.state_changelog_topics = vec![TopicInfo::new(&changelog, 0, -1, &[("cleanup.policy", "compact")])];
    let mut member = Member::with(&kafka, &group, "m", subtopology);
    until("the status is there", || {
        member.poll_once();
        member
            .machine
            .status()
            .iter()
            .any(|status| status.detail.contains(&source))
    });
    let topic = TopicInfo::new(&source, 3, 0, &[]);
    kafka.admin.create_topics(&[topic], TIMEOUT).unwrap();
    member.wait_for_assignment(&[0, 1, 2]);
    assert_eq!(
        kafka
            .admin
            .partition_counts(std::slice::from_ref(&changelog), TIMEOUT)
            .unwrap(),
        [(changelog, 3)]
    );
    member.leave();
}

#[test]
fn different_topology_in_the_same_group_is_fatal() {
    let mut kafka = Kafka::start();
    let (one, two, group) = (kafka.topic("one", 1), kafka.topic("two", 1), unique("group"));
    let mut a = Member::new(&kafka, &group, "a", &one);
    a.wait_for_assignment(&[0]);
    let mut b = Member::new(&kafka, &group, "b", &two);
    until("the join is refused", || {
        b.poll_once();
        b.failed.is_some()
    });
    let error = b.failed.take().unwrap();
    assert_eq!((error.class, error.code), (ErrorClass::Fatal, 42));
    assert!(error.message.contains("Topology updates are not supported"), "{error}");
    a.leave();
}

#[test]
fn a_member_survives_the_restart_of_its_broker_with_its_tasks() {
    let mut kafka = Kafka::on(Arc::new(KafkaServer::start(1).unwrap()));
    let (topic, group) = (kafka.topic("restart", 2), unique("group"));
    let mut a = Member::new(&kafka, &group, "a", &topic);
    a.wait_for_assignment(&[0, 1]);
    let before = a.identity();
    let server = Arc::get_mut(&mut kafka.server).unwrap();
    // An external cluster cannot be killed, but the remaining checks still apply.
    if server.kill_broker(0).is_ok() {
        let down = Instant::now();
        while down.elapsed() < Duration::from_secs(2) {
            a.poll_once();
            std::thread::sleep(Duration::from_millis(5));
        }
        assert_eq!(a.partitions(), [0, 1], "tasks were lost during the coordinator outage");
        server.start_broker(0).unwrap();
    }
    a.wait_for_assignment(&[0, 1]);
    assert_eq!(a.identity().member_id, before.member_id);
    assert!(!a.log.iter().any(|line| line == "lost"), "{:?}", a.log);
    a.leave();
}
