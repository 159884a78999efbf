//! The group client: sends requests to the coordinator and returns the responses in order.
use std::{collections::VecDeque, sync::Arc};

use millstream_cluster::{
    ErrorClass, QueryEndpoint, Result, TaskId,
    internal::{GroupClient, GroupRequest, GroupResponse, HeartbeatRequest, RequestId, Waker},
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
    waiting: VecDeque<(RequestId, Call<CoordinatorResponse>)>,
    endpoints: Option<Vec<QueryEndpoint>>,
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
}

impl GroupClient for MemoryGroupClient {
    fn send(&mut self, request: GroupRequest) -> RequestId {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        let group_id = self.group_id.clone();
        let call = self.link.call(CoordinatorRequest { group_id, request });
        self.waiting.push_back((id, call));
        if self.link.cluster.network().is_none() {
            self.link.waker.wake();
        }
        id
    }

    fn poll(&mut self) -> Option<(RequestId, Result<GroupResponse>)> {
        let mut calls = self.waiting.iter_mut().enumerate();
        let (at, reply) = calls.find_map(|(at, (_, call))| Some((at, self.link.poll(call)?)))?;
        let (id, _) = self.waiting.remove(at)?;
        let response = match reply {
            Reply::Response(Ok((response, endpoints))) => {
                if endpoints.is_some() {
                    self.endpoints = endpoints;
                }
                Ok(response)
            }
            Reply::Response(Err(error)) => Err(error),
            Reply::Lost(cause) => Err(cause.error(ErrorClass::Retry)),
        };
        Some((id, response))
    }

    fn take_endpoints(&mut self) -> Option<Vec<QueryEndpoint>> {
        self.endpoints.take()
    }
}

/// A response. A heartbeat response comes with the query endpoints, if they have changed for this member.
type CoordinatorResponse = (GroupResponse, Option<Vec<QueryEndpoint>>);

#[derive(Clone)]
struct CoordinatorRequest {
    group_id: Arc<str>,
    request: GroupRequest,
}

impl Request for CoordinatorRequest {
    type Response = CoordinatorResponse;

    fn kind(&self) -> RequestKind {
        match self.request {
            GroupRequest::Heartbeat(_) => RequestKind::Heartbeat,
            GroupRequest::CommitOffsets { .. } => RequestKind::CommitOffsets,
            GroupRequest::FetchOffsets { .. } => RequestKind::FetchOffsets,
            GroupRequest::DescribeMember { .. } => RequestKind::DescribeMember,
        }
    }

    fn apply(self, broker: &mut Broker, now_ms: i64) -> Result<CoordinatorResponse> {
        let group_id = &*self.group_id;
        match &self.request {
            GroupRequest::Heartbeat(request) => {
                let response = broker.heartbeat(group_id, request, now_ms)?;
                let has_changed = response.endpoint_epoch != request.endpoint_epoch;
                let endpoints = has_changed.then(|| broker.groups.endpoints(group_id));
                Ok((GroupResponse::Heartbeat(response), endpoints))
            }
            GroupRequest::CommitOffsets { identity, offsets } => {
                broker.commit_offsets(identity, offsets)?;
                broker.groups.renew_session_after_commit(identity, now_ms);
                Ok((GroupResponse::CommitOffsets, None))
            }
            GroupRequest::FetchOffsets {
                identity,
                partitions,
                require_stable,
            } => {
                let groups = &broker.groups;
                let offsets = groups.fetch_offsets(group_id, identity.as_ref(), partitions, *require_stable)?;
                Ok((GroupResponse::FetchOffsets(offsets), None))
            }
            GroupRequest::DescribeMember { member_id } => {
                let member = broker.groups.describe_member(group_id, member_id);
                Ok((GroupResponse::Member(member), None))
            }
        }
    }

    fn describe(&self) -> String {
        match &self.request {
            GroupRequest::Heartbeat(request) => describe_heartbeat(request),
            GroupRequest::DescribeMember { member_id } => member_id.clone(),
            GroupRequest::CommitOffsets { .. } | GroupRequest::FetchOffsets { .. } => String::new(),
        }
    }
}

fn describe_heartbeat(request: &HeartbeatRequest) -> String {
    let name = |task: &TaskId| format!("{}_{}", task.subtopology, task.partition);
    let owned = match &request.owned {
        Some(owned) => format!("[{}]", owned.active.iter().map(name).collect::<Vec<_>>().join(" ")),
        None => "unchanged".into(),
    };
    format!("{} epoch {} owns {owned}", request.member_id, request.member_epoch)
}
