//! Requests that any broker can serve: Metadata and FindCoordinator.
use std::{
    sync::Arc,
    task::Context,
    time::{Duration, Instant},
};

use bytes::Bytes;
use kafka_protocol::{messages::MetadataResponse, protocol::Decodable};
use millstream_cluster::{ClusterError, ErrorClass, Result, internal::codes::UNKNOWN_SERVER_ERROR};

use super::{
    channel::Response,
    links::{Address, Link, LinkEvent},
};
use crate::{
    connection::{
        Directory, Shared,
        backoff::Backoff,
        codes::{self, RetryBudget},
        errors::malformed,
        metadata::{self, Metadata},
    },
    protocol::coordinator,
};

/// The first version whose leader epochs are reliable.
const FIRST_VERSION_WITH_EPOCHS: i16 = 9;
const FIND_COORDINATOR: (i16, i16) = (3, 6);
/// The refresh interval of metadata that shows no sign of being stale.
const MAX_METADATA_AGE: Duration = Duration::from_secs(300);
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(50);

/// The key type of a FindCoordinator request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub(crate) enum CoordinatorType {
    Group = 0,
    Transaction = 1,
}

struct Coordinator {
    key_type: CoordinatorType,
    key: Arc<str>,
    node: Option<i32>,
    in_flight: bool,
    not_before: Option<Instant>,
    backoff: Backoff,
}

enum RequestTag {
    Metadata,
    Coordinator(CoordinatorType, Arc<str>),
}

/// Keeps metadata and coordinators current, trying one broker after another until one responds.
pub(super) struct Control {
    /// The addresses of the known brokers and bootstrap servers, shared by all clients of the cluster.
    directory: Arc<Directory>,
    /// The last seen `Directory::rebootstrap_count`. When that count changes, the known brokers are forgotten.
    rebootstrap_count: u64,
    /// The last seen `Directory::departure_count`.
    departure_count: u64,
    link: Link<RequestTag>,
    /// The address that `link` connects to.
    address: Option<Address>,
    /// The number of failures since the last successful response.
    failures: usize,
    pub(super) metadata: Metadata,
    /// Increases with each Metadata response.
    pub(super) metadata_version: u64,
    topics: Vec<Arc<str>>,
    /// When the next Metadata request is due, or `None` while one is in flight.
    refresh_at: Option<Instant>,
    last_refresh: Option<Instant>,
    backoff: Backoff,
    coordinators: Vec<Coordinator>,
    /// The latest error, until it is taken.
    pub(super) last_error: Option<ClusterError>,
    /// The error of a coordinator lookup that failed permanently.
    pub(super) rejected_lookup: Option<ClusterError>,
    retry_budget: RetryBudget,
}

impl Control {
    pub(super) fn new(directory: Arc<Directory>, now: Instant) -> Self {
        Self {
            rebootstrap_count: directory.rebootstrap_count(),
            departure_count: directory.departure_count(),
            directory,
            link: Link::new(Arc::default()),
            address: None,
            failures: 0,
            metadata: Metadata::default(),
            metadata_version: 0,
            topics: Vec::new(),
            refresh_at: Some(now),
            last_refresh: None,
            backoff: Backoff::BROKER,
            coordinators: Vec::new(),
            last_error: None,
            rejected_lookup: None,
            retry_budget: RetryBudget::default(),
        }
    }

    pub(super) fn track_topic(&mut self, topic: &str, now: Instant) {
        if !self.topics.iter().any(|known| **known == *topic) {
            self.topics.push(topic.into());
            self.refresh_at = Some(now);
        }
    }

    pub(super) fn untrack_topic(&mut self, topic: &str) {
        self.topics.retain(|known| **known != *topic);
        self.metadata.remove_topic(topic);
    }

    /// Schedules a metadata refresh. It is rate-limited, because many partitions may detect the same change.
    pub(super) fn refresh(&mut self, now: Instant) {
        let at = self
            .last_refresh
            .map_or(now, |last| now.max(last + MIN_REFRESH_INTERVAL));
        if let Some(refresh_at) = &mut self.refresh_at {
            *refresh_at = at.min(*refresh_at);
        }
    }

    /// Returns the coordinator's node ID, or `None` while it is being looked up. A coordinator that has left the
    /// cluster is looked up again.
    pub(super) fn coordinator(&mut self, key_type: CoordinatorType, key: &str) -> Option<i32> {
        let known = self
            .coordinators
            .iter_mut()
            .find(|known| known.key_type == key_type && *known.key == *key);
        let Some(known) = known else {
            self.coordinators.push(Coordinator {
                key_type,
                key: key.into(),
                node: None,
                in_flight: false,
                not_before: None,
                backoff: Backoff::BROKER,
            });
            return None;
        };
        known.node = known.node.filter(|node| self.metadata.node(*node).is_some());
        known.node
    }

    /// Handles an unreachable broker, whose coordinator roles may have moved.
    pub(super) fn handle_unreachable(&mut self, node: i32, now: Instant) {
        self.forget_coordinators_if(|known| known.node == Some(node), now);
        self.refresh(now);
    }

    pub(super) fn forget_coordinator(&mut self, key_type: CoordinatorType, key: &str, now: Instant) {
        self.forget_coordinators_if(|known| known.key_type == key_type && *known.key == *key, now);
    }

    fn forget_coordinators_if(&mut self, should_forget: impl Fn(&Coordinator) -> bool, now: Instant) {
        for known in self.coordinators.iter_mut().filter(|known| should_forget(known)) {
            if known.node.take().is_some() {
                known.not_before = Some(now + known.backoff.record_failure());
            }
        }
    }

    /// Forgets all brokers if any client of the cluster has received REBOOTSTRAP_REQUIRED. Returns whether it did.
    pub(super) fn rebootstrap(&mut self, now: Instant) -> bool {
        let rebootstrap_count = self.directory.rebootstrap_count();
        if std::mem::replace(&mut self.rebootstrap_count, rebootstrap_count) == rebootstrap_count {
            return false;
        }
        self.address = None;
        self.link.close();
        self.metadata.forget_nodes();
        self.forget_coordinators_if(|_| true, now);
        self.refresh(now);
        true
    }

    /// Looks up the leaders again if any client of the cluster has seen a broker leave. Returns whether it did.
    pub(super) fn follow_departures(&mut self, now: Instant) -> bool {
        let count = self.directory.departure_count();
        let has_changed = std::mem::replace(&mut self.departure_count, count) != count;
        if has_changed {
            self.link.leave_if_departed(&self.directory);
            self.refresh(now);
        }
        has_changed
    }

    /// Sends the requests that are due and handles their responses.
    pub(super) fn poll(&mut self, shared: &Arc<Shared>, client_id: &str, now: Instant, context: &mut Context<'_>) {
        loop {
            if let Err(error) = self.send_requests(shared, client_id, now) {
                self.last_error = Some(error);
            }
            let was_open = self.link.channel().is_some();
            match self.link.poll(now, context) {
                // The connection has just opened, so waiting requests can be sent.
                None if !was_open && self.link.channel().is_some() => {}
                None => break,
                Some(LinkEvent::Response(response)) => self.handle_response(response, now),
                Some(LinkEvent::Failed(error)) => self.handle_failure(error),
            }
        }
    }

    pub(super) fn wake_at(&self, now: Instant) -> Option<Instant> {
        let coordinators = self.coordinators.iter().filter(|c| c.node.is_none() && !c.in_flight);
        let coordinators = coordinators.filter_map(|c| c.not_before).min();
        let times = [self.link.wake_at(), self.refresh_at, coordinators];
        times.into_iter().flatten().filter(|at| *at > now).min()
    }

    fn send_requests(&mut self, shared: &Arc<Shared>, client_id: &str, now: Instant) -> Result<()> {
        let metadata = self.refresh_at.is_some_and(|at| at <= now);
        let needs_lookup =
            |c: &Coordinator| c.node.is_none() && !c.in_flight && c.not_before.is_none_or(|at| at <= now);
        if !metadata && !self.coordinators.iter().any(needs_lookup) {
            return Ok(());
        }
        if let Some(address) = self.directory.candidates().into_iter().next()
            && self.link.connect_if_due(shared, client_id, &address, now)
        {
            self.address = Some(address);
        }
        let Some(channel) = self.link.channel() else {
            return Ok(());
        };
        if metadata {
            let request = metadata::request(self.topics.iter().map(|name| &**name));
            self.refresh_at = None;
            self.last_refresh = Some(now);
            channel.request(&request, metadata::VERSIONS, RequestTag::Metadata, now)?;
        }
        for lookup in self.coordinators.iter_mut().filter(|c| needs_lookup(c)) {
            let version = channel.frame::<coordinator::Request>(FIND_COORDINATOR)?.version;
            let request = coordinator::request(version, lookup.key_type as i8, &lookup.key);
            lookup.in_flight = true;
            let tag = RequestTag::Coordinator(lookup.key_type, lookup.key.clone());
            channel.request(&request, (version, version), tag, now)?;
        }
        Ok(())
    }

    fn handle_response(&mut self, response: Response<RequestTag>, now: Instant) {
        let Response { tag, version, body, .. } = response;
        let outcome = match tag {
            RequestTag::Metadata => {
                let known = body.and_then(|body| decode_metadata(body, version));
                let known = known.and_then(|response| self.directory.update(&response).map(|()| response));
                let complete = known.as_ref().is_ok_and(|response| self.metadata.update(response, now));
                self.metadata_version += u64::from(known.is_ok());
                let delay = if complete {
                    self.backoff.reset();
                    MAX_METADATA_AGE
                } else {
                    self.backoff.record_failure()
                };
                // `track_topic` may have scheduled an earlier refresh while this request was in flight. Keep it.
                self.refresh_at = Some(self.refresh_at.map_or(now + delay, |at| at.min(now + delay)));
                known.map(drop)
            }
            RequestTag::Coordinator(key_type, key) => {
                let found = body.and_then(|mut body| {
                    let response = coordinator::Response::decode(&mut body, version);
                    let found = response.map(|response| coordinator::from_response(version, response));
                    found.map_err(|_| malformed("FindCoordinator"))
                });
                self.handle_find_coordinator(key_type, &key, found, now)
            }
        };
        match outcome {
            Ok(()) => self.failures = 0,
            Err(error) => self.handle_failure(error),
        }
    }

    fn handle_find_coordinator(
        &mut self,
        key_type: CoordinatorType,
        key: &str,
        response: Result<Option<coordinator::CoordinatorInfo>>,
        now: Instant,
    ) -> Result<()> {
        let known = self
            .coordinators
            .iter_mut()
            .find(|known| known.key_type == key_type && *known.key == *key);
        let Some(known) = known else { return Ok(()) };
        known.in_flight = false;
        let response = response.inspect_err(|_| known.not_before = Some(now + known.backoff.record_failure()))?;
        match response {
            Some(found) if found.error_code == 0 => {
                known.node = Some(found.node_id.0);
                known.backoff.reset();
                self.retry_budget.reset();
                self.metadata.add_node(found.node_id.0, &found.host, found.port);
            }
            found => {
                known.not_before = Some(now + known.backoff.record_failure());
                let code = found.map_or(-1, |found| found.error_code);
                let mut error = lookup_error(key_type, key, code);
                if i32::from(code) == UNKNOWN_SERVER_ERROR {
                    self.retry_budget.record_failure(&mut error, now);
                }
                if error.class == ErrorClass::Fatal {
                    self.rejected_lookup = Some(error);
                }
            }
        }
        Ok(())
    }

    /// Returns a `Fatal` error immediately, and any other only after every broker has failed.
    pub(super) fn take_error(&mut self) -> Option<ClusterError> {
        let last_error = self.last_error.take()?;
        let all_failed = self.failures > self.directory.candidates().len();
        (all_failed || last_error.class == ErrorClass::Fatal).then_some(last_error)
    }

    /// Closes the connection, so that the next request goes to another broker.
    fn handle_failure(&mut self, error: ClusterError) {
        if let Some(address) = self.address.take() {
            self.directory.mark_unreachable(address);
        }
        self.link.close();
        self.failures += 1;
        self.last_error = Some(error);
    }
}

fn decode_metadata(mut body: Bytes, version: i16) -> Result<MetadataResponse> {
    let mut response = MetadataResponse::decode(&mut body, version).map_err(|_| malformed("Metadata"))?;
    if version < FIRST_VERSION_WITH_EPOCHS {
        let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        partitions.for_each(|partition| partition.leader_epoch = -1);
    }
    Ok(response)
}

pub(crate) fn lookup_error(key_type: CoordinatorType, key: &str, code: i16) -> ClusterError {
    let what = match key_type {
        CoordinatorType::Group => "group",
        CoordinatorType::Transaction => "transactional id",
    };
    let name = codes::name(code);
    let class = if codes::is_transient(code) {
        ErrorClass::Retry
    } else {
        ErrorClass::Fatal
    };
    let message = format!("finding the coordinator of the {what} {key}: {name} ({code})");
    ClusterError::new(class, code.into(), message)
}
