//! The group client: sends requests to the coordinator and returns the responses in order.
use std::{collections::VecDeque, sync::Arc};

use millstream_cluster::{
    ErrorClass, GroupClient, GroupIdentity, GroupRequest, GroupResponse, HeartbeatRequest, HeartbeatResponse,
    MemberDescription, OffsetToCommit, QueryEndpoint, RequestId, Result, TaskId, TopicPartition, Waker,
};

use crate::{
    broker::Broker,
    dispatch::{MemoryCluster, Request},
    request_kind::RequestKind,
    transport::{Call, Link, Reply},
};

pub(crate) struct MemoryGroupClient {
    link: Link,
    group_id: Arc<str>,
    next_request: u64,
    waiting: VecDeque<(RequestId, PendingCall)>,
    endpoints: Option<Vec<QueryEndpoint>>,
}

enum PendingCall {
    Heartbeat(Call<HeartbeatResult>),
    CommitOffsets(Call<()>),
    FetchOffsets(Call<Vec<OffsetToCommit>>),
    DescribeMember(Call<Option<MemberDescription>>),
}

impl MemoryGroupClient {
    pub(crate) fn new(cluster: MemoryCluster, group_id: &str, waker: Arc<dyn Waker>) -> Self {
        MemoryGroupClient {
            link: Link::new(cluster, waker),
            group_id: group_id.into(),
            next_request: 0,
            waiting: VecDeque::new(),
            endpoints: None,
        }
    }

    fn start(&self, request: GroupRequest) -> PendingCall {
        let group_id = self.group_id.clone();
        match request {
            GroupRequest::Heartbeat(request) => PendingCall::Heartbeat(self.link.call(Heartbeat { group_id, request })),
            GroupRequest::CommitOffsets { identity, offsets } => {
                PendingCall::CommitOffsets(self.link.call(CommitOffsets { identity, offsets }))
            }
            GroupRequest::FetchOffsets {
                identity,
                partitions,
                require_stable,
            } => PendingCall::FetchOffsets(self.link.call(FetchOffsets {
                group_id,
                identity,
                partitions,
                require_stable,
            })),
            GroupRequest::DescribeMember { member_id } => {
                PendingCall::DescribeMember(self.link.call(DescribeMember { group_id, member_id }))
            }
        }
    }
}

/// Polls a call. A lost response completes it with `Retry`, which the caller handles.
fn poll_call<A>(
    link: &mut Link,
    call: &mut Call<A>,
    wrap: impl FnOnce(A) -> GroupResponse,
) -> Option<Result<GroupResponse>> {
    Some(match call.poll()? {
        Reply::Response(response) => response.map(wrap),
        Reply::Lost(cause) => {
            link.reconnect_after_loss(call);
            Err(cause.error(ErrorClass::Retry))
        }
    })
}

impl GroupClient for MemoryGroupClient {
    fn send(&mut self, request: GroupRequest) -> RequestId {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        let waiting = self.start(request);
        self.waiting.push_back((id, waiting));
        if self.link.cluster.network().is_none() {
            self.link.waker.wake();
        }
        id
    }

    fn poll(&mut self) -> Option<(RequestId, Result<GroupResponse>)> {
        let (link, endpoints) = (&mut self.link, &mut self.endpoints);
        let (at, response) = self.waiting.iter_mut().enumerate().find_map(|(at, (_, waiting))| {
            let response = match waiting {
                PendingCall::Heartbeat(call) => poll_call(link, call, |(response, changed)| {
                    if changed.is_some() {
                        *endpoints = changed;
                    }
                    GroupResponse::Heartbeat(response)
                }),
                PendingCall::CommitOffsets(call) => poll_call(link, call, |()| GroupResponse::CommitOffsets),
                PendingCall::FetchOffsets(call) => poll_call(link, call, GroupResponse::FetchOffsets),
                PendingCall::DescribeMember(call) => poll_call(link, call, GroupResponse::Member),
            };
            Some((at, response?))
        })?;
        let (id, _) = self.waiting.remove(at)?;
        Some((id, response))
    }

    fn take_endpoints(&mut self) -> Option<Vec<QueryEndpoint>> {
        self.endpoints.take()
    }
}

/// A heartbeat response, with the query endpoints if they have changed for this member.
type HeartbeatResult = (HeartbeatResponse, Option<Vec<QueryEndpoint>>);

#[derive(Clone)]
struct Heartbeat {
    group_id: Arc<str>,
    request: HeartbeatRequest,
}

impl Request for Heartbeat {
    type Response = HeartbeatResult;
    const KIND: RequestKind = RequestKind::Heartbeat;

    fn apply(self, broker: &mut Broker, now_ms: i64) -> Result<HeartbeatResult> {
        let response = broker.heartbeat(&self.group_id, &self.request, now_ms)?;
        let has_changed = response.endpoint_epoch != self.request.endpoint_epoch;
        let endpoints = has_changed.then(|| broker.endpoints(&self.group_id));
        Ok((response, endpoints))
    }

    fn describe(&self) -> String {
        let HeartbeatRequest {
            member_id,
            member_epoch,
            owned,
            ..
        } = &self.request;
        let list = |tasks: &[TaskId]| {
            let names: Vec<String> = tasks
                .iter()
                .map(|t| format!("{}_{}", t.subtopology, t.partition))
                .collect();
            names.join(" ")
        };
        let owned = owned
            .as_ref()
            .map_or_else(|| "unchanged".into(), |o| format!("[{}]", list(&o.active)));
        format!("{member_id} epoch {member_epoch} owns {owned}")
    }
}

#[derive(Clone)]
struct CommitOffsets {
    identity: GroupIdentity,
    offsets: Vec<OffsetToCommit>,
}

impl Request for CommitOffsets {
    type Response = ();
    const KIND: RequestKind = RequestKind::CommitOffsets;

    fn apply(self, broker: &mut Broker, now_ms: i64) -> Result<()> {
        broker.commit_offsets(&self.identity, &self.offsets)?;
        broker.groups.renew_session_after_commit(&self.identity, now_ms);
        Ok(())
    }
}

#[derive(Clone)]
struct FetchOffsets {
    group_id: Arc<str>,
    identity: Option<GroupIdentity>,
    partitions: Vec<TopicPartition>,
    require_stable: bool,
}

impl Request for FetchOffsets {
    type Response = Vec<OffsetToCommit>;
    const KIND: RequestKind = RequestKind::FetchOffsets;

    fn apply(self, broker: &mut Broker, _now_ms: i64) -> Result<Vec<OffsetToCommit>> {
        let FetchOffsets {
            group_id,
            identity,
            partitions,
            require_stable,
        } = self;
        broker
            .groups
            .fetch_offsets(&group_id, identity.as_ref(), &partitions, require_stable)
    }
}

#[derive(Clone)]
struct DescribeMember {
    group_id: Arc<str>,
    member_id: String,
}

impl Request for DescribeMember {
    type Response = Option<MemberDescription>;
    const KIND: RequestKind = RequestKind::DescribeMember;

    fn apply(self, broker: &mut Broker, _now_ms: i64) -> Result<Option<MemberDescription>> {
        Ok(broker.groups.describe_member(&self.group_id, &self.member_id))
    }

    fn describe(&self) -> String {
        self.member_id.clone()
    }
}
