//! The client of one classic group member, on its own connection.
//!
//! A tokio task on the I/O thread sends the member's requests. The broker delays a JoinGroup response until all members
//! have joined, and serves nothing else on that connection meanwhile. A new request therefore cancels the request in
//! flight, and is sent on a new connection.
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use millstream_cluster::{
    Result,
    internal::{
        ClassicMember, Waker,
        classic::{ClassicIdentity, ClassicRequest, ClassicResponse},
        codes::TIMED_OUT,
    },
};
use tokio::{
    select,
    sync::mpsc,
    time::{Instant, timeout},
};

use crate::{
    connection::{Shared, errors::fatal},
    pool::{Pool, coordinator::Coordinator},
    protocol::classic as codec,
};

/// The time allowed for a join or sync beyond the rebalance timeout.
const REBALANCE_TIMEOUT_MARGIN: Duration = Duration::from_secs(5);
/// How long to wait for the response to a member's first JoinGroup before cancelling the request. The broker sends that
/// response immediately, and it contains the member ID.
const MEMBER_ID_TIMEOUT: Duration = Duration::from_secs(1);

/// The queued responses, each with the sequence number of its request.
type Responses = Arc<Mutex<VecDeque<(u64, Result<ClassicResponse>)>>>;

/// The caller's handle to the member task.
pub(crate) struct WireMember {
    requests: mpsc::UnboundedSender<(u64, ClassicRequest)>,
    responses: Responses,
    /// The number of the latest request. Responses to earlier ones are discarded.
    request_number: u64,
    // Keeps the I/O thread alive.
    _shared: Arc<Shared>,
}

impl WireMember {
    pub(crate) fn start(shared: Arc<Shared>, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Self {
        let (requests, inbox) = mpsc::unbounded_channel();
        let responses = Responses::default();
        let member = Member {
            coordinator: Coordinator::new(Pool::new(shared.settings.clone(), client_id), group_id),
            rebalance_timeout: REBALANCE_TIMEOUT_MARGIN,
            heartbeat_timeout: Duration::MAX,
            timeouts: 0,
            member_id: String::new(),
        };
        shared.spawn(serve(member, inbox, responses.clone(), waker));
        Self {
            requests,
            responses,
            request_number: 0,
            _shared: shared,
        }
    }
}

fn deliver(responses: &Responses, request_number: u64, response: Result<ClassicResponse>) {
    let mut responses = responses.lock().unwrap_or_else(PoisonError::into_inner);
    responses.push_back((request_number, response));
}

impl ClassicMember for WireMember {
    fn send(&mut self, request: ClassicRequest) {
        self.request_number += 1;
        if self.requests.send((self.request_number, request)).is_err() {
            let error = fatal(0, "the Kafka client thread has stopped".into());
            deliver(&self.responses, self.request_number, Err(error));
        }
    }

    fn poll(&mut self) -> Option<Result<ClassicResponse>> {
        let mut responses = self.responses.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some((request_number, response)) = responses.pop_front() {
            if request_number == self.request_number {
                return Some(response);
            }
        }
        None
    }
}

async fn serve(
    mut member: Member,
    mut inbox: mpsc::UnboundedReceiver<(u64, ClassicRequest)>,
    responses: Responses,
    waker: Arc<dyn Waker>,
) {
    let mut next = inbox.recv().await;
    while let Some((request_number, request)) = next {
        // A LeaveGroup request is never cancelled, not even when the client is dropped.
        let is_leave = matches!(request, ClassicRequest::Leave(_));
        let is_first_join = is_first_join(&request);
        let mut cancelled_by = None;
        let response = {
            let response = member.respond(request);
            tokio::pin!(response);
            select! {
                biased;
                response = &mut response => Some(response),
                new_request = inbox.recv(), if !is_leave => {
                    // The broker is about to assign a member ID, without which the member cannot leave the group.
                    if is_first_join && new_request.is_some() {
                        let _ = timeout(MEMBER_ID_TIMEOUT, response).await;
                    }
                    cancelled_by = Some(new_request);
                    None
                }
            }
        };
        if let Some(response) = response {
            deliver(&responses, request_number, response);
            waker.wake();
        }
        next = match cancelled_by {
            Some(new_request) => {
                member.coordinator.disconnect();
                new_request
            }
            None => inbox.recv().await,
        };
    }
}

fn is_first_join(request: &ClassicRequest) -> bool {
    matches!(request, ClassicRequest::Join(join) if lacks_member_and_instance_id(&join.identity))
}

fn lacks_member_and_instance_id(identity: &ClassicIdentity) -> bool {
    identity.member_id.is_empty() && identity.instance_id.is_none()
}

/// The state of the member task.
struct Member {
    coordinator: Coordinator,
    /// The timeout of JoinGroup and SyncGroup, which wait for other members.
    rebalance_timeout: Duration,
    /// A third of the session timeout, which leaves time to repeat a heartbeat that was lost.
    heartbeat_timeout: Duration,
    /// The requests that have timed out since the last quick response. Each extends the next timeout, in case the broker is only slow.
    timeouts: u32,
    /// The latest member ID from the broker. The caller may not have received it.
    member_id: String,
}

impl Member {
    async fn respond(&mut self, request: ClassicRequest) -> Result<ClassicResponse> {
        let start = Instant::now();
        let mut response = self.send_request(request).await;
        self.coordinator.handle_result(&mut response);
        let has_timed_out = response.as_ref().is_err_and(|error| error.code == TIMED_OUT);
        if has_timed_out {
            self.timeouts += 1;
        } else if start.elapsed() < self.heartbeat_timeout {
            self.timeouts = 0;
        }
        match &response {
            Ok(ClassicResponse::Named(id)) => self.member_id.clone_from(id),
            Ok(ClassicResponse::Joined(group)) => self.member_id.clone_from(&group.member_id),
            Ok(ClassicResponse::Left) => self.member_id.clear(),
            _ => {}
        }
        response
    }

    async fn send_request(&mut self, request: ClassicRequest) -> Result<ClassicResponse> {
        let group_id = self.coordinator.group_id.clone();
        match request {
            ClassicRequest::Join(join) => {
                let rebalance = u64::try_from(join.rebalance_timeout_ms).unwrap_or_default();
                self.rebalance_timeout = Duration::from_millis(rebalance) + REBALANCE_TIMEOUT_MARGIN;
                self.heartbeat_timeout = Duration::from_millis(join.session_timeout_ms.unsigned_abs().into()) / 3;
                let request = codec::join_request(&group_id, &join);
                let connection = self.coordinator.connection().await?;
                let response = connection
                    .request_within(self.rebalance_timeout, &request, codec::JOIN)
                    .await?;
                codec::join_response(&group_id, &join, response)
            }
            ClassicRequest::Sync(sync) => {
                let request = codec::sync_request(&group_id, &sync);
                let connection = self.coordinator.connection().await?;
                let response = connection
                    .request_within(self.rebalance_timeout, &request, codec::SYNC)
                    .await?;
                codec::sync_response(&group_id, &sync, &response)
            }
            ClassicRequest::Beat(identity) => {
                let request = codec::heartbeat_request(&group_id, &identity);
                let connection = self.coordinator.connection().await?;
                let limit =
                    (self.heartbeat_timeout.saturating_mul(1 + self.timeouts)).min(connection.request_timeout());
                let response = connection.request_within(limit, &request, codec::HEARTBEAT).await?;
                codec::heartbeat_response(&group_id, &identity, &response)
            }
            ClassicRequest::Leave(mut identity) => {
                if lacks_member_and_instance_id(&identity) {
                    identity.member_id.clone_from(&self.member_id);
                }
                if lacks_member_and_instance_id(&identity) {
                    return Ok(ClassicResponse::Left);
                }
                let request = codec::leave_request(&group_id, &identity);
                let connection = self.coordinator.connection().await?;
                let response = connection.request(&request, codec::LEAVE).await?;
                codec::leave_response(&group_id, &identity, &response)
            }
            _ => Err(fatal(0, "unsupported classic group request".into())),
        }
    }
}
