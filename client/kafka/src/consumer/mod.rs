//! The native consumer. It fetches from several leaders concurrently, as fast as the caller reads the records.
//!
//! Records stay in the buffer of their Fetch response, and are decoded only when the caller reads them. The next Fetch
//! request is sent before the caller processes them. A request omits partitions that have enough data buffered, and
//! there is no other flow control.
#[cfg(test)]
mod error_code_tests;
pub(crate) mod errors;
mod fetch_planner;
mod fetch_response;
mod fetch_sizes;
mod partition;
mod requests;
mod response_handler;
mod session;
mod settings;
#[cfg(test)]
mod tests;

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use millstream_cluster::{
    Admin, ClusterError, ErrorClass, Isolation, Result, StartOffset, TopicId, TopicPartition,
    internal::{Consumer, ConsumerConfig, Fetched, Fetching, REPORT_INTERVAL, ReadFailures, Waker},
};
use rustc_hash::FxHashMap;

pub(crate) use self::settings::Settings;
use self::{
    fetch_sizes::FetchSizes,
    partition::{AssignedPartition, NextFetch},
    requests::FetchPosition,
    session::FetchSession,
};
use crate::{batch::compression::Decompressor, connection::Shared, polled::brokers::Brokers, wire::WireClient};

const BOUNDS_TIMEOUT: Duration = Duration::from_millis(800);
/// A fetch session is closed if its lane is unused for this long.
const SESSION_IDLE_TIME: Duration = Duration::from_secs(10);

/// Identifies the request that a response belongs to.
enum RequestTag {
    /// With the lane, if the request belongs to its session.
    Fetch(Vec<FetchPosition>, Option<u8>),
    ListOffsets(Vec<FetchPosition>),
}

/// A consumer of assigned partitions.
pub(crate) struct NativeConsumer {
    brokers: Brokers<RequestTag>,
    isolation: Isolation,
    settings: Settings,
    partitions: FxHashMap<TopicPartition, AssignedPartition>,
    decompressor: Decompressor,
    /// A partition receives a new *assignment ID* at each `assign` or `seek`. Responses for an older ID are ignored.
    last_assignment_id: u64,
    /// Whether some partition may need a request.
    needs_requests: bool,
    fetching: Fetching,
    /// No requests are planned before this time.
    plan_at: Instant,
    waker: Arc<dyn Waker>,
    /// The assignment ID of the partition that the caller is fetching.
    assignment_being_read: Option<u64>,
    /// Whether data has arrived for a partition that the caller is not reading. The caller must then be woken.
    other_partitions_ready: bool,
    /// When each fetch connection was last used. The key is the broker ID and the connection's index, or *lane*.
    lane_last_used: FxHashMap<(i32, u8), Instant>,
    /// The fetch session of each lane.
    sessions: FxHashMap<(i32, u8), FetchSession>,
    /// The end of the last delay that each broker has imposed. A quota applies to all lanes together.
    throttled_until: FxHashMap<i32, Instant>,
    sizes: FetchSizes,
    /// The admin client for `bounds`, which blocks. It connects on first use.
    admin: Box<dyn Admin>,
    failures: ReadFailures,
    report_at: Instant,
}

impl NativeConsumer {
    pub(crate) fn new(shared: Arc<Shared>, config: &ConsumerConfig, settings: Settings, waker: Arc<dyn Waker>) -> Self {
        Self {
            admin: Box::new(WireClient::from_shared(shared.clone()).admin(&config.client_id)),
            failures: ReadFailures::default(),
            report_at: Instant::now(),
            brokers: Brokers::new(shared, &config.client_id, waker.clone()),
            waker,
            assignment_being_read: None,
            other_partitions_ready: false,
            isolation: config.isolation,
            throttled_until: FxHashMap::default(),
            sizes: FetchSizes::new(settings.response_bytes),
            settings,
            partitions: FxHashMap::default(),
            decompressor: Decompressor::default(),
            last_assignment_id: 0,
            needs_requests: false,
            fetching: Fetching::Continuous,
            plan_at: Instant::now(),
            lane_last_used: FxHashMap::default(),
            sessions: FxHashMap::default(),
        }
    }

    /// Handles responses and sends new requests. Returns immediately if nothing has changed.
    fn poll_brokers(&mut self, assignment_being_read: Option<u64>) {
        if !std::mem::take(&mut self.needs_requests) && !self.brokers.is_notified() {
            return;
        }
        let now = Instant::now();
        self.assignment_being_read = assignment_being_read;
        loop {
            while let Some(event) = self.brokers.poll(now) {
                self.handle_response(event, now);
            }
            if !self.send_requests(now) {
                break;
            }
        }
        if std::mem::take(&mut self.other_partitions_ready) {
            self.waker.wake();
        }
    }

    fn start(&mut self, partition: &TopicPartition, next: NextFetch, stop_at: i64) {
        self.last_assignment_id += 1;
        self.brokers.track_topic(&partition.topic, Instant::now());
        let mut assigned = AssignedPartition::new(self.last_assignment_id, next);
        assigned.stop_at = stop_at;
        self.partitions.insert(partition.clone(), assigned);
        self.needs_requests = true;
        self.poll_brokers(None);
    }

    /// Frees the brokers' slots of these sessions. A broker would keep them until it runs out of slots.
    fn close_sessions(&mut self, is_unused: impl Fn(&FetchSession) -> bool) {
        for ((node, _), session) in self.sessions.extract_if(|_, session| is_unused(session)) {
            if session.id != 0 {
                let (request, versions) = requests::close_session(session.id);
                self.brokers.send_detached(node, request, versions);
            }
        }
    }

    /// No response is overdue by the time in which the consumer has not run, as in a frozen process.
    fn discount_pause(&mut self, now: Instant) {
        let pause = now.saturating_duration_since(self.report_at);
        if pause > 2 * REPORT_INTERVAL {
            self.report_at = now;
            for assigned in self
                .partitions
                .values_mut()
                .filter(|assigned| assigned.last_error.is_none())
            {
                assigned.waiting_since = assigned.waiting_since.map(|since| now.min(since + pause));
            }
        }
    }
}

impl Drop for NativeConsumer {
    fn drop(&mut self) {
        self.close_sessions(|_| true);
    }
}

impl Consumer for NativeConsumer {
    fn assign(&mut self, partition: &TopicPartition, start: StartOffset) -> Result<()> {
        self.start(partition, start.into(), i64::MAX);
        Ok(())
    }

    fn assign_range(&mut self, partition: &TopicPartition, offsets: Range<i64>) -> Result<()> {
        self.start(partition, NextFetch::At(offsets.start), offsets.end);
        Ok(())
    }

    fn unassign(&mut self, partition: &TopicPartition) {
        let now = Instant::now();
        self.discount_pause(now);
        if let Some(assigned) = self.partitions.remove(partition) {
            assigned.report_health(partition, &self.failures, now);
        }
        if !self.partitions.keys().any(|other| other.topic == partition.topic) {
            self.brokers.untrack_topic(&partition.topic);
        }
    }

    fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<()> {
        if !self.partitions.contains_key(partition) {
            let message = format!(
                "{}-{} is not assigned to this consumer",
                partition.topic, partition.partition
            );
            return Err(ClusterError::new(ErrorClass::Fatal, 42, message).at(partition.clone()));
        }
        self.start(partition, NextFetch::At(offset), i64::MAX);
        Ok(())
    }

    fn fetch(&mut self, partition: &TopicPartition, max_records: usize) -> Result<Fetched> {
        let Some(assignment_id) = self.partitions.get(partition).map(|assigned| assigned.assignment_id) else {
            return Ok(Fetched::Nothing);
        };
        self.poll_brokers(Some(assignment_id));
        let buffer_limit = self.partition_bytes();
        let Some(assigned) = self.partitions.get_mut(partition) else {
            return Ok(Fetched::Nothing);
        };
        let needed_fetch = assigned.needs_fetch(buffer_limit);
        let taken = assigned.take(partition, max_records, &mut self.decompressor);
        if !needed_fetch && assigned.needs_fetch(buffer_limit) {
            // Send the next request before the caller processes these records.
            self.needs_requests = true;
            self.poll_brokers(Some(assignment_id));
        }
        taken.inspect_err(|error| {
            let now = Instant::now();
            self.failures.failed(partition, &error.message, now, now);
        })
    }

    fn serve(&mut self) -> Result<()> {
        self.poll_brokers(None);
        let now = Instant::now();
        self.discount_pause(now);
        if now >= self.report_at {
            self.report_at = now + REPORT_INTERVAL;
            self.close_sessions(|session| session.idle_since.is_some_and(|since| now >= since + SESSION_IDLE_TIME));
            for (partition, assigned) in &self.partitions {
                assigned.report_health(partition, &self.failures, now);
            }
        }
        let Some(error) = self.brokers.take_error() else {
            return Ok(());
        };
        let waiting = self
            .partitions
            .values_mut()
            .filter(|assigned| assigned.waiting_since.is_some());
        waiting.for_each(|assigned| assigned.last_error = Some(error.message.clone()));
        Err(error)
    }

    fn set_fetching(&mut self, mode: Fetching) -> bool {
        let is_caught_up = || self.partitions.values().all(AssignedPartition::is_at_end);
        if mode == Fetching::Held && (self.settings.has_own_waiting || !is_caught_up()) {
            return false;
        }
        if mode != self.fetching {
            if mode == Fetching::Once {
                // A response that has waited since the last request does not count as the fetch.
                self.poll_brokers(None);
            }
            self.partitions
                .values_mut()
                .for_each(|assigned| assigned.set_fetching(mode));
            (self.fetching, self.needs_requests) = (mode, mode != Fetching::Held);
        }
        self.poll_brokers(None);
        (self.partitions.values()).all(|assigned| assigned.fetching != Fetching::Once)
    }

    fn report_failures_to(&mut self, failures: ReadFailures) {
        self.failures = failures;
    }

    fn bounds(&mut self, partition: &TopicPartition) -> Result<Option<(i64, i64)>> {
        // Request the high watermark, because a position above the last stable offset is still a valid position.
        let partitions = std::slice::from_ref(partition);
        Ok(self
            .admin
            .offsets(partitions, Isolation::ReadUncommitted, BOUNDS_TIMEOUT)?
            .pop())
    }

    fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.partitions.get(partition)?.topic_id
    }

    fn truncated_at(&self, partition: &TopicPartition) -> Option<i64> {
        self.partitions.get(partition)?.truncated_at
    }

    fn first_gap(&self, partition: &TopicPartition) -> Option<i64> {
        self.partitions.get(partition)?.first_gap
    }

    fn leader_epoch(&self, partition: &TopicPartition, position: i64) -> Option<i32> {
        self.partitions.get(partition)?.epochs.epoch_before(position)
    }

    fn validate(&mut self, partition: &TopicPartition, leader_epoch: i32) {
        if let Some(assigned) = self.partitions.get_mut(partition) {
            self.last_assignment_id += 1;
            assigned.validate(self.last_assignment_id, leader_epoch);
            self.needs_requests = true;
            self.poll_brokers(None);
        }
    }

    fn end(&self, partition: &TopicPartition) -> Option<i64> {
        self.partitions.get(partition)?.log_end
    }

    fn high_watermark(&self, partition: &TopicPartition) -> Option<i64> {
        self.partitions.get(partition)?.high_watermark
    }
}
