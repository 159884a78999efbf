//! The client of a classic group member. It has one connection, whose requests are served in order.
//!
//! JoinGroup and SyncGroup may have to wait for other members. Each request therefore carries a `Promise`: a slot into
//! which the coordinator puts the response later.
use std::{collections::VecDeque, sync::Arc};

use millstream_cluster::{
    ErrorClass, Result,
    internal::{
        ClassicMember, Waker,
        classic::{ClassicIdentity, ClassicRequest, ClassicResponse},
    },
};

use crate::{
    broker::Broker,
    dispatch::{MemoryCluster, Request},
    promise::Promise,
    request_kind::RequestKind,
    transport::{Call, Link, Reply},
};

pub(crate) struct MemoryClassicMember {
    link: Link,
    client_id: Arc<str>,
    group_id: Arc<str>,
    pending: Option<PendingRequest>,
    /// The queued requests. A broker reads the next request of a connection only after it has responded to the previous
    /// one.
    queued: VecDeque<ClassicRequest>,
}

struct PendingRequest {
    /// The message in flight, or `None` while the coordinator waits for other members.
    call: Option<Call<Option<ClassicResponse>>>,
    promise: Promise<ClassicResponse>,
}

impl MemoryClassicMember {
    pub(crate) fn new(cluster: MemoryCluster, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Self {
        MemoryClassicMember {
            link: Link::new(cluster, waker),
            client_id: client_id.into(),
            group_id: group_id.into(),
            pending: None,
            queued: VecDeque::new(),
        }
    }

    fn start_next(&mut self) {
        if self.pending.is_some() {
            return;
        }
        let Some(request) = self.queued.pop_front() else {
            return;
        };
        let promise = Promise::new(self.link.waker.clone());
        let call = self.link.call(MemberRequest {
            client_id: self.client_id.clone(),
            group_id: self.group_id.clone(),
            request: request.into(),
            promise: promise.clone(),
        });
        let call = Some(call);
        self.pending = Some(PendingRequest { call, promise });
        if self.link.cluster.network().is_none() {
            self.link.waker.wake();
            self.link.cluster.start_timer_thread();
        }
    }
}

impl PendingRequest {
    fn poll(&mut self, link: &mut Link) -> Option<Result<ClassicResponse>> {
        loop {
            if let Some(call) = &mut self.call {
                match link.poll(call)? {
                    Reply::Response(Ok(None)) => self.call = None,
                    Reply::Response(response) => return response.transpose(),
                    Reply::Lost(cause) => return Some(Err(cause.error(ErrorClass::Retry))),
                }
            }
            if link.cluster.network().is_some() {
                let response = self.promise.take()?;
                self.call = Some(link.call(DelayedDelivery(response)));
            } else {
                // Timers normally run when a request arrives, but all members may be waiting. Run them here, so that a
                // timeout can complete the rebalance.
                link.cluster.run_timers();
                return self.promise.take();
            }
        }
    }
}

impl ClassicMember for MemoryClassicMember {
    fn send(&mut self, request: ClassicRequest) {
        if matches!(request, ClassicRequest::Leave(_)) {
            self.pending = None;
            self.queued.clear();
            self.link.reconnect();
        }
        self.queued.push_back(request);
        self.start_next();
    }

    fn poll(&mut self) -> Option<Result<ClassicResponse>> {
        let response = self.pending.as_mut()?.poll(&mut self.link)?;
        self.pending = None;
        self.start_next();
        Some(response)
    }
}

/// A member's request. The immediate response is `None` if the request must wait for other members.
#[derive(Clone)]
struct MemberRequest {
    client_id: Arc<str>,
    group_id: Arc<str>,
    request: Arc<ClassicRequest>,
    promise: Promise<ClassicResponse>,
}

impl Request for MemberRequest {
    type Response = Option<ClassicResponse>;

    fn kind(&self) -> RequestKind {
        RequestKind::Heartbeat
    }

    fn apply(self, broker: &mut Broker, now_ms: i64) -> Result<Option<ClassicResponse>> {
        let outcome = broker.classic(&self.group_id, &self.client_id, &self.request, &self.promise, now_ms)?;
        match outcome {
            Some(response) => Ok(Some(response)),
            // The request may have completed the rebalance itself.
            None => self.promise.take().transpose(),
        }
    }

    fn describe(&self) -> String {
        let (what, identity) = match &*self.request {
            ClassicRequest::Join(join) => ("joins", &join.identity),
            ClassicRequest::Sync(sync) => ("syncs", &sync.identity),
            ClassicRequest::Beat(identity) => ("beats", identity),
            ClassicRequest::Leave(identity) => ("leaves", identity),
            _ => return "sends an unsupported request".into(),
        };
        let ClassicIdentity {
            member_id,
            instance_id,
            generation,
        } = identity;
        let instance_id = instance_id.as_deref().unwrap_or("no instance");
        format!("{member_id:?} ({instance_id}) {what} in generation {generation}")
    }
}

/// A dummy request that returns the response from a `Promise`. Sending it exposes that response to the delays and
/// losses of the simulated network, like any other response.
#[derive(Clone)]
struct DelayedDelivery(Result<ClassicResponse>);

impl Request for DelayedDelivery {
    type Response = Option<ClassicResponse>;

    fn kind(&self) -> RequestKind {
        RequestKind::Heartbeat
    }

    fn apply(self, _broker: &mut Broker, _now_ms: i64) -> Result<Option<ClassicResponse>> {
        self.0.map(Some)
    }

    fn describe(&self) -> String {
        "has waited for others".into()
    }
}
