//! Plans Fetch and ListOffsets requests: which partitions, to which broker, and when.
//!
//! A *lane* is one of several fetch connections to the same broker. A broker serves one request per connection at a
//! time. A fetch of caught-up partitions therefore blocks its lane for up to `fetch.wait.max.ms`, while the broker
//! waits for new records. Partitions that need a fetch during that time use another lane.
use std::time::{Duration, Instant};

use kafka_protocol::{messages::FetchRequest, protocol::StrBytes};
use millstream_cluster::{
    ClusterError, TopicPartition,
    internal::{Fetching, codes::UNKNOWN_TOPIC_OR_PARTITION},
};

use super::{
    NativeConsumer, RequestTag,
    errors::describe,
    partition::{AssignedPartition, NextFetch, UNREACHABLE_AFTER},
    requests::{self, FIRST_VERSION_WITH_DIVERGENCE, FetchPosition, LIST_OFFSETS},
    session::{FetchSession, Listing, NO_SESSION},
};
use crate::{
    connection::Request,
    polled::brokers::{Brokers, Purpose},
};

/// The number of lanes per broker.
const LANES: u8 = 3;
const LAST_LANE: u8 = LANES - 1;
/// The minimum fetch size per partition, however many partitions are assigned. A larger batch can still be read,
/// because brokers return the first batch of a response whole.
const MIN_PARTITION_BYTES: usize = 64 << 10;
/// How long a request may be in flight before the next lane is used.
const LANE_DELAY: Duration = Duration::from_millis(10);
/// With at least `MANY_PARTITIONS`, `send_requests` runs at most once per this delay times the partition count. Each
/// run visits every partition, so a run whenever any partition's buffer is low would take quadratic time.
const PLANNING_DELAY_PER_PARTITION: Duration = Duration::from_micros(5);
const MANY_PARTITIONS: u32 = 64;

impl NativeConsumer {
    /// Queues the requests that are due. Returns whether there are any to send.
    pub(super) fn send_requests(&mut self, now: Instant) -> bool {
        if now < self.plan_at {
            self.brokers.wake_at(self.plan_at);
            return false;
        }
        let partitions = u32::try_from(self.partitions.len()).unwrap_or(u32::MAX);
        if partitions >= MANY_PARTITIONS {
            self.plan_at = now + PLANNING_DELAY_PER_PARTITION * partitions;
        }
        let mut partitions_due = self.partitions_to_request(now);
        // Group by broker and request type. Partitions that have received records least often come first in a group.
        // Adjacent partitions of a topic share one entry of the request.
        partitions_due.sort_by_key(|(node, needs_list_offsets, served_count, requested)| {
            (*node, *needs_list_offsets, *served_count, requested.topic_id)
        });
        let mut has_queued_request = false;
        for group in partitions_due.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
            let Some(&(node, needs_list_offsets, ..)) = group.first() else {
                continue;
            };
            let requested: Vec<FetchPosition> = group.iter().map(|(.., requested)| requested.clone()).collect();
            has_queued_request |= if needs_list_offsets {
                self.send_list_offsets(node, requested, now)
            } else {
                self.send_fetch(node, requested, now)
            };
        }
        has_queued_request
    }

    /// Returns the fetch size per partition, which is half of the partition's share of `max_buffered_bytes`. The other
    /// half is for the records that may still be buffered when the response arrives.
    pub(super) fn partition_bytes(&self) -> usize {
        let share = self.settings.max_buffered_bytes / (2 * self.partitions.len().max(1));
        share.max(MIN_PARTITION_BYTES).min(self.settings.partition_bytes)
    }

    /// Returns how many bytes a partition may have buffered and still be fetched.
    fn buffer_limit(&mut self) -> usize {
        if self.brokers.response_bytes() <= self.settings.max_buffered_bytes {
            return self.partition_bytes();
        }
        // The responses exceed the memory limit. The records of one paused partition keep their whole response in
        // memory, so copy them out, and fetch only the partitions that have nothing buffered.
        for assigned in self.partitions.values_mut() {
            assigned.compact();
        }
        0
    }

    /// Returns the partitions to request, as (broker, needs ListOffsets, responses with records so far, position).
    fn partitions_to_request(&mut self, now: Instant) -> Vec<(i32, bool, u64, FetchPosition)> {
        let mut partitions_due = Vec::new();
        let buffer_limit = self.buffer_limit();
        let mut needs_refresh = false;
        for (key, assigned) in &mut self.partitions {
            if !assigned.needs_fetch(buffer_limit) {
                assigned.unsent_since = None;
                assigned.waiting_since = assigned.waiting_since.filter(|_| assigned.is_in_flight);
                continue;
            }
            assigned.waiting_since.get_or_insert(now);
            if let Some(at) = assigned.not_before.filter(|at| now < *at) {
                self.brokers.wake_at(at);
                continue;
            }
            match find_leader(&self.brokers, key, assigned, now) {
                LeaderLookup::Leader(node, requested) => {
                    let source = assigned.replica(now).unwrap_or(node);
                    if let Some(&until) = self.throttled_until.get(&source).filter(|until| now < **until) {
                        assigned.await_quota(until);
                        self.brokers.wake_at(until);
                        continue;
                    }
                    needs_refresh |= assigned.check_unreachable(node, now);
                    let needs_list_offsets = matches!(assigned.next, NextFetch::Find(_));
                    let node = assigned.replica(now).filter(|_| !needs_list_offsets).unwrap_or(node);
                    partitions_due.push((node, needs_list_offsets, assigned.served_count, requested));
                }
                LeaderLookup::Pending => {}
                LeaderLookup::RefreshMetadata => {
                    assigned.retry(describe("Metadata", UNKNOWN_TOPIC_OR_PARTITION), now);
                    needs_refresh = true;
                }
                LeaderLookup::Failed(error) => {
                    assigned.fail(error);
                    self.other_partitions_ready |= self.assignment_being_read != Some(assigned.assignment_id);
                }
            }
        }
        if needs_refresh {
            self.brokers.refresh(now);
            // The metadata request is sent by the next poll.
            self.brokers.wake_at(now + LANE_DELAY);
        }
        if !partitions_due.is_empty() {
            self.brokers.wake_at(now + UNREACHABLE_AFTER);
        }
        partitions_due
    }

    fn send_fetch(&mut self, node: i32, requested: Vec<FetchPosition>, now: Instant) -> bool {
        let partitions = || {
            requested
                .iter()
                .filter_map(|requested| self.partitions.get(&requested.partition))
        };
        let may_wait =
            !partitions().any(|assigned| assigned.is_log_end_unknown() || assigned.fetching == Fetching::Once);
        let all_at_end = requested.iter().all(|requested| requested.is_at_end);
        let avoids_followers = partitions().any(|assigned| assigned.avoids_followers(now));
        let offsets_left = partitions().map(AssignedPartition::offsets_left).max();
        let partition_bytes = self
            .sizes
            .for_offsets(offsets_left.unwrap_or(0))
            .min(self.partition_bytes());
        let Some(lane) = self.free_lane(node, all_at_end, now) else {
            return false;
        };
        let wait = if may_wait {
            self.max_wait(node, lane, now)
        } else {
            Duration::ZERO
        };
        let versions = requests::fetch_versions(&requested);
        let Some(channel) = self.brokers.channel(node, Purpose::Fetch(lane), now) else {
            return false;
        };
        let version = channel.api_versions().version(FetchRequest::KEY, versions).unwrap_or(0);
        let session = self
            .sessions
            .entry((node, lane))
            .or_insert_with(|| FetchSession::new(now));
        // While a connection is being replaced, the old one can still have the session's request.
        let mut session = session.idle_since.is_some().then_some(session);
        let listing = match &mut session {
            Some(session) => session.begin(&requested, version, partition_bytes),
            None => Listing::full(0, NO_SESSION, &requested),
        };
        let mut request = requests::fetch(&listing, self.isolation, &self.settings, partition_bytes, wait);
        request.max_bytes = self.sizes.response_bytes();
        if avoids_followers {
            request.rack_id = StrBytes::default();
        }
        if version < FIRST_VERSION_WITH_DIVERGENCE {
            requests::clear_epochs(&mut request);
        }
        let keys: Vec<TopicPartition> = requested.iter().map(|requested| requested.partition.clone()).collect();
        let tag = RequestTag::Fetch(requested, session.is_some().then_some(lane));
        if let Err(error) = channel.request(&request, versions, tag, now) {
            if let Some(session) = session {
                session.finish(None, now);
            }
            self.brokers.report_error(error);
            return false;
        }
        self.lane_last_used.insert((node, lane), now);
        self.mark_in_flight(&keys);
        true
    }

    /// Returns a lane without a request in flight, or `None` if the fetch must wait.
    fn free_lane(&mut self, node: i32, all_at_end: bool, now: Instant) -> Option<u8> {
        for lane in 0..LANES {
            let is_busy = self.brokers.channel(node, Purpose::Fetch(lane), now)?.in_flight() > 0;
            // The request on a busy lane may complete shortly, and the lane's next request could then include these
            // partitions. So wait a little before trying the next lane. If all partitions of this fetch are caught up,
            // also wait between two uses of the last lane, so that an earlier lane can become free and fetch them.
            let delay = match is_busy {
                true => Some(LANE_DELAY),
                false if lane == LAST_LANE && all_at_end => Some(LANE_DELAY * 2),
                false => None,
            };
            let until = delay.and_then(|delay| Some(*self.lane_last_used.get(&(node, lane))? + delay));
            if let Some(until) = until.filter(|until| now < *until) {
                self.brokers.wake_at(until);
                return None;
            }
            if !is_busy {
                return Some(lane);
            }
        }
        None
    }

    /// Returns how long the broker may wait for records.
    ///
    /// The first lane waits for the full `fetch.wait.max.ms`. A fetch on the middle lane ends together with the
    /// fetch on the first lane, so that the first lane's next request can include the partitions of both fetches. The
    /// last lane waits only briefly, to stay available for partitions with a backlog.
    fn max_wait(&self, node: i32, lane: u8, now: Instant) -> Duration {
        let configured_wait = self.settings.max_wait();
        let first = self.lane_last_used.get(&(node, 0)).copied().unwrap_or(now);
        let max_wait = match lane {
            0 => configured_wait,
            LAST_LANE => LANE_DELAY,
            _ => (first + configured_wait).saturating_duration_since(now).max(LANE_DELAY),
        };
        max_wait.min(configured_wait)
    }

    fn send_list_offsets(&mut self, node: i32, requested: Vec<FetchPosition>, now: Instant) -> bool {
        let Some(channel) = self.brokers.channel(node, Purpose::ListOffsets, now) else {
            return false;
        };
        let keys: Vec<TopicPartition> = requested.iter().map(|requested| requested.partition.clone()).collect();
        // Each partition has its own timestamp, so one request can mix earliest and latest.
        let request = requests::list_offsets(&requested, self.isolation);
        if let Err(error) = channel.request(&request, LIST_OFFSETS, RequestTag::ListOffsets(requested), now) {
            self.brokers.report_error(error);
            return false;
        }
        self.mark_in_flight(&keys);
        true
    }

    fn mark_in_flight(&mut self, keys: &[TopicPartition]) {
        for key in keys {
            if let Some(assigned) = self.partitions.get_mut(key) {
                assigned.is_in_flight = true;
                assigned.unsent_since = None;
            }
        }
    }
}

/// The result of looking up a partition's leader.
enum LeaderLookup {
    Leader(i32, FetchPosition),
    /// The metadata is not available yet.
    Pending,
    /// The metadata does not list the partition.
    RefreshMetadata,
    Failed(ClusterError),
}

fn find_leader(
    brokers: &Brokers<RequestTag>,
    key: &TopicPartition,
    assigned: &mut AssignedPartition,
    now: Instant,
) -> LeaderLookup {
    let Some(topic) = brokers.topic(&key.topic) else {
        return LeaderLookup::Pending;
    };
    match assigned.check_metadata(key, topic, now) {
        Ok(true) => {}
        Ok(false) if topic.error == 0 => return LeaderLookup::RefreshMetadata,
        Ok(false) => return LeaderLookup::Pending,
        Err(error) => return LeaderLookup::Failed(error),
    }
    let leader = brokers.leader(&key.topic, key.partition);
    let Some((node, leader_epoch)) = leader.and_then(|leader| Some((leader.node?, leader.epoch))) else {
        assigned.last_error = Some("the partition has no leader (LEADER_NOT_AVAILABLE)".into());
        return LeaderLookup::Pending;
    };
    let (NextFetch::At(offset) | NextFetch::Find(offset)) = assigned.next;
    let requested = FetchPosition {
        partition: key.clone(),
        topic_id: topic.id,
        assignment_id: assigned.assignment_id,
        offset,
        last_epoch: assigned.last_epoch,
        leader_epoch,
        is_settled: assigned.is_settled,
        is_at_end: assigned.is_at_end(),
    };
    LeaderLookup::Leader(node, requested)
}
