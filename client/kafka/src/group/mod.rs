//! The group client: sends heartbeats and offset requests to the coordinator, and completes each exactly once.
//!
//! A tokio task on the I/O thread sends the requests in order. A request that fails with `NOT_SENT` has had no effect.
//! A request that fails with `LOST` or `TIMED_OUT` may have taken effect.
pub(crate) mod classic;
mod task_offsets;

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use millstream_cluster::{
    ClusterError, QueryEndpoint, Result,
    internal::{
        GroupClient, GroupRequest, GroupResponse, HeartbeatRequest, HeartbeatResponse, RequestId, Waker,
        codes::{TOPIC_AUTHORIZATION_FAILED, UNSUPPORTED_VERSION},
    },
};
use tokio::sync::mpsc;

use self::task_offsets::OffsetReports;
use crate::{
    admin::groups::{committed, describe_streams_group},
    connection::{
        Connection, Shared,
        errors::{fatal, malformed},
    },
    pool::{
        Pool,
        coordinator::Coordinator,
        errors::{Call, broker_error, no_streams_groups},
    },
    protocol::{heartbeat, offsets},
};

type Responses = Arc<Mutex<VecDeque<(RequestId, Result<GroupResponse>)>>>;

/// What heartbeats exchange besides the fields of their requests and responses.
#[derive(Default)]
struct Extras {
    /// The endpoints from the latest response, until the caller takes them.
    endpoints: Option<Vec<QueryEndpoint>>,
    offsets: OffsetReports,
}

fn lock(extras: &Mutex<Extras>) -> MutexGuard<'_, Extras> {
    extras.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The caller's handle to the group task.
pub(crate) struct WireGroup {
    requests: mpsc::UnboundedSender<(RequestId, GroupRequest)>,
    responses: Responses,
    extras: Arc<Mutex<Extras>>,
    next_id: u64,
    // Keeps the I/O thread alive.
    _shared: Arc<Shared>,
}

impl WireGroup {
    pub(crate) fn start(shared: Arc<Shared>, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Self {
        let (requests, mut inbox) = mpsc::unbounded_channel();
        let responses = Responses::default();
        let response_queue = responses.clone();
        let extras = Arc::<Mutex<Extras>>::default();
        let shared_extras = extras.clone();
        let mut coordinator = Coordinator::new(Pool::new(shared.settings.clone(), client_id), group_id);
        shared.spawn(async move {
            while let Some((id, request)) = inbox.recv().await {
                let mut response = send_request(&mut coordinator, request, &shared_extras).await;
                coordinator.handle_result(&mut response);
                response_queue
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push_back((id, response));
                waker.wake();
            }
        });
        Self {
            requests,
            responses,
            extras,
            next_id: 0,
            _shared: shared,
        }
    }
}

impl GroupClient for WireGroup {
    fn send(&mut self, request: GroupRequest) -> RequestId {
        let id = RequestId(self.next_id);
        self.next_id += 1;
        if self.requests.send((id, request)).is_err() {
            let error = fatal(0, "the Kafka client thread has stopped".into());
            self.responses
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push_back((id, Err(error)));
        }
        id
    }

    fn poll(&mut self) -> Option<(RequestId, Result<GroupResponse>)> {
        self.responses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .pop_front()
    }

    fn take_endpoints(&mut self) -> Option<Vec<QueryEndpoint>> {
        lock(&self.extras).endpoints.take()
    }

    fn set_task_offsets(&mut self, offsets: Vec<heartbeat::TaskOffsets>) {
        lock(&self.extras).offsets.latest = offsets;
    }
}

async fn send_request(
    coordinator: &mut Coordinator,
    request: GroupRequest,
    extras: &Mutex<Extras>,
) -> Result<GroupResponse> {
    let group_id = coordinator.group_id.clone();
    let connection = coordinator.connection().await?;
    match request {
        GroupRequest::Heartbeat(request) => send_heartbeat(connection, &group_id, &request, extras).await,
        GroupRequest::CommitOffsets { identity, offsets } => {
            let request = offsets::commit_request(&identity, &offsets);
            let response = connection.request(&request, offsets::VERSIONS).await?;
            offsets::commit_response(&identity.group_id, &response).map(|()| GroupResponse::CommitOffsets)
        }
        GroupRequest::FetchOffsets {
            identity,
            partitions,
            require_stable,
        } => {
            let (identity, partitions) = (identity.as_ref(), Some(&partitions[..]));
            let offsets = committed(connection, &group_id, identity, partitions, require_stable).await;
            offsets.map(GroupResponse::FetchOffsets)
        }
        GroupRequest::DescribeMember { member_id } => {
            let members = describe_streams_group(connection, &group_id)
                .await?
                .map(|group| group.members);
            let found = members.into_iter().flatten().find(|member| member.id == member_id);
            Ok(GroupResponse::Member(found.map(|member| member.description)))
        }
    }
}

async fn send_heartbeat(
    connection: &mut Connection,
    group_id: &str,
    request: &HeartbeatRequest,
    extras: &Mutex<Extras>,
) -> Result<GroupResponse> {
    if connection.api_versions.version(heartbeat::KEY, (0, 0)).is_none() {
        return Err(no_streams_groups("it does not support StreamsGroupHeartbeat"));
    }
    if !connection.api_versions.has_feature("streams.version", 1) {
        return Err(no_streams_groups("feature streams.version is off"));
    }
    // Version 1 came with Kafka 4.4. Earlier brokers reject task offsets.
    let offsets = (connection.api_versions.version(heartbeat::KEY, (1, 1))).and_then(|_| {
        lock(extras)
            .offsets
            .due(&request.member_id, request.member_epoch, Instant::now())
    });
    let mut response = connection
        .exchange(heartbeat::FRAME, |body| {
            heartbeat::encode_request(group_id, request, offsets.as_deref(), body)
        })
        .await?;
    let response = heartbeat::decode_response(&mut response).map_err(|_| malformed("StreamsGroupHeartbeat"))?;
    if let Some(endpoints) = response.endpoints {
        lock(extras).endpoints = Some(endpoints);
    }
    if let Some(offsets) = offsets.filter(|_| response.error_code == 0) {
        let (member, interval_ms) = (&request.member_id, response.task_offset_interval_ms);
        lock(extras)
            .offsets
            .acknowledge(member, offsets, interval_ms, Instant::now());
    }
    match i32::from(response.error_code) {
        0 => match missing_create_acl(group_id, &response.heartbeat) {
            Some(error) => Err(error),
            None => Ok(GroupResponse::Heartbeat(response.heartbeat)),
        },
        UNSUPPORTED_VERSION => Err(no_streams_groups("it returns UNSUPPORTED_VERSION")),
        code => {
            let what = format!(
                "heartbeat of member {} of group {group_id}{}",
                request.member_id,
                describe_topics(request)
            );
            let detail = response.error_message.as_deref();
            Err(broker_error(Call::Heartbeat, code, &what, detail))
        }
    }
}

/// Returns an error if the member lacks the ACL to create the internal topics. The coordinator creates these topics
/// with the member's principal. It reports a missing ACL only in the status field of a successful heartbeat response.
/// Without this check, the group would wait for the topics forever.
fn missing_create_acl(group_id: &str, response: &HeartbeatResponse) -> Option<ClusterError> {
    const UNAUTHORIZED: &str = "Unauthorized to CREATE on topics ";
    let detail = response
        .status
        .iter()
        .find_map(|(_, detail)| detail.split_once(UNAUTHORIZED));
    let topics = detail?.1.trim_end_matches('.');
    let what = format!("creating the internal topics of group {group_id} ({topics})");
    Some(broker_error(
        Call::CreateTopics,
        TOPIC_AUTHORIZATION_FAILED,
        &what,
        None,
    ))
}

/// Lists the topics of the topology for an error message, because the broker's error may not name the affected topic.
fn describe_topics(request: &HeartbeatRequest) -> String {
    match request.topology.as_ref().map(|topology| topology.topic_names()) {
        Some(names) if !names.is_empty() => format!(" with the topics {}", Vec::from_iter(names).join(", ")),
        _ => String::new(),
    }
}
