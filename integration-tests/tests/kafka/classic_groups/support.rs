//! Shared helpers: a classic group member with blocking calls.
use std::time::{Duration, Instant};

use millstream::{
    cluster::{Cluster, ClusterError, Result, kafka::KafkaCluster},
    internal::cluster::{
        ClassicMember,
        classic::{ClassicIdentity, ClassicRequest, ClassicResponse, JoinGroup, JoinedGroup, SyncGroup},
    },
};

use crate::support::{wait_for, waker};

pub(crate) const SESSION_MS: i32 = 10_000;
pub(crate) const PROTOCOL: &str = "millstream";

/// Encodes a version 0 subscription with one topic and user data that only the leader interprets.
pub(crate) fn subscription(topic: &str, user_data: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0, 0, 0, 0, 0, 1];
    bytes.extend((topic.len() as u16).to_be_bytes());
    bytes.extend(topic.as_bytes());
    bytes.extend((user_data.len() as u32).to_be_bytes());
    bytes.extend(user_data);
    bytes
}

/// A group member that a scenario drives step by step.
pub(crate) struct Member {
    client: Box<dyn ClassicMember>,
    pub(crate) identity: ClassicIdentity,
    pub(crate) session_ms: i32,
    pub(crate) protocol: String,
}

impl Member {
    pub(crate) fn new(kafka: &KafkaCluster, group: &str) -> Self {
        Self {
            client: kafka.classic_member("some-client", group, waker()).unwrap(),
            identity: ClassicIdentity {
                generation: -1,
                ..ClassicIdentity::default()
            },
            session_ms: SESSION_MS,
            protocol: PROTOCOL.into(),
        }
    }

    pub(crate) fn with_instance(kafka: &KafkaCluster, group: &str, instance: &str) -> Self {
        let mut member = Self::new(kafka, group);
        member.identity.instance_id = Some(instance.into());
        member
    }

    /// Sends a JoinGroup request with this user data, without waiting for the response.
    pub(crate) fn begin_join(&mut self, user_data: &[u8]) {
        self.client.send(ClassicRequest::Join(JoinGroup {
            identity: self.identity.clone(),
            session_timeout_ms: self.session_ms,
            rebalance_timeout_ms: 60_000,
            protocols: vec![(self.protocol.clone(), subscription("in", user_data))],
        }));
    }

    pub(crate) fn begin_sync(&mut self, assignments: &[(&str, &[u8])]) {
        let assignments = assignments.iter().map(|(id, bytes)| ((*id).into(), bytes.to_vec()));
        self.client.send(ClassicRequest::Sync(SyncGroup {
            identity: self.identity.clone(),
            protocol: self.protocol.clone(),
            assignments: assignments.collect(),
        }));
    }

    pub(crate) fn expect_no_response(&mut self, time: Duration) {
        let start = Instant::now();
        while start.elapsed() < time {
            if let Some(response) = self.client.poll() {
                panic!("{response:?} came too early");
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    pub(crate) fn await_response(&mut self) -> Result<ClassicResponse> {
        wait_for("a response", || self.client.poll())
    }

    /// Calls `send` and returns the response. Repeats the request while the coordinator is loading or unavailable.
    pub(crate) fn send_with_retries(&mut self, mut send: impl FnMut(&mut Self)) -> Result<ClassicResponse> {
        wait_for("a coordinator that is ready", || {
            send(self);
            match self.await_response() {
                Err(error) if matches!(error.code, 14..=16 | i32::MIN..0) => None,
                response => Some(response),
            }
        })
    }

    pub(crate) fn obtain_member_id(&mut self) {
        match self.send_with_retries(|member| member.begin_join(b"")) {
            Ok(ClassicResponse::Named(id)) => self.identity.member_id = id,
            other => panic!("{other:?} has no member ID"),
        }
    }

    pub(crate) fn await_join(&mut self) -> JoinedGroup {
        match self.await_response() {
            Ok(ClassicResponse::Joined(group)) => {
                self.identity.member_id.clone_from(&group.member_id);
                self.identity.generation = group.generation;
                group
            }
            other => panic!("{other:?} is not a join response"),
        }
    }

    pub(crate) fn join(&mut self, user_data: &[u8]) -> JoinedGroup {
        if self.identity.member_id.is_empty() && self.identity.instance_id.is_none() {
            self.obtain_member_id();
        }
        self.begin_join(user_data);
        self.await_join()
    }

    pub(crate) fn await_sync(&mut self) -> Vec<u8> {
        match self.await_response() {
            Ok(ClassicResponse::Synced(assignment)) => assignment,
            other => panic!("{other:?} is not an assignment"),
        }
    }

    pub(crate) fn begin_heartbeat(&mut self) {
        self.client.send(ClassicRequest::Beat(self.identity.clone()));
    }

    pub(crate) fn heartbeat(&mut self) -> Result<ClassicResponse> {
        self.begin_heartbeat();
        self.await_response()
    }

    /// Heartbeats until the group starts a rebalance.
    pub(crate) fn await_rebalance(&mut self) {
        wait_for("a rebalance", || {
            let response = self.heartbeat().map_err(|error| error.code);
            (response == Err(27)).then_some(())
        });
    }

    pub(crate) fn leave(&mut self) {
        self.client.send(ClassicRequest::Leave(self.identity.clone()));
        assert_eq!(
            self.await_response().map_err(|error| error.message),
            Ok(ClassicResponse::Left)
        );
    }

    /// Sends a JoinGroup request without a member ID, and leaves the group before the response assigns an ID.
    pub(crate) fn leave_during_first_join(mut self) {
        self.begin_join(b"");
        self.leave();
    }

    /// Joins as the only member, with these bytes as its assignment.
    pub(crate) fn join_alone(mut self, assignment: &[u8]) -> Self {
        let group = self.join(b"");
        assert_eq!((&group.leader, group.members.len()), (&group.member_id, 1));
        self.begin_sync(&[(&group.member_id, assignment)]);
        assert_eq!(self.await_sync(), assignment);
        self
    }
}

/// Asserts that the response is an error with this Kafka error code, and returns the error. The scenarios expect
/// ILLEGAL_GENERATION (22), INCONSISTENT_GROUP_PROTOCOL (23), INVALID_GROUP_ID (24), UNKNOWN_MEMBER_ID (25),
/// INVALID_SESSION_TIMEOUT (26), REBALANCE_IN_PROGRESS (27) and FENCED_INSTANCE_ID (82).
#[track_caller]
pub(crate) fn assert_error_code<T: std::fmt::Debug>(response: Result<T>, code: i32) -> ClusterError {
    let error = response.expect_err("refused");
    assert_eq!(error.code, code, "{error}");
    error
}
