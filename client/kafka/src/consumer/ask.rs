//! Plans Fetch and ListOffsets requests: which partitions, to which broker, and when.
use std::time::{Duration, Instant};

use kafka_protocol::{messages::FetchRequest, protocol::StrBytes};
use millstream_cluster::{ClusterError, TopicPartition, codes::UNKNOWN_TOPIC_OR_PARTITION};

use super::{
    NativeConsumer, RequestTag,
    errors::describe,
    partition::{Assigned, Next, UNREACHABLE_AFTER},
    requests::{self, COMPARES_LOGS, FetchPosition, LIST_OFFSETS},
};
use crate::{
    connection::Request,
    polled::brokers::{Brokers, Purpose},
};

/// The number of fetch connections (lanes) per broker. A fetch of caught-up partitions waits on the broker, and must
/// not delay the others.
const LANES: u8 = 3;
const LAST_LANE: u8 = LANES - 1;
/// The minimum fetch size per partition, however many there are. Brokers return the first batch whole, whatever its
/// size.
const LEAST_BYTES: usize = 64 << 10;
/// How long a request may be in flight before the next lane is used.
const SOON: Duration = Duration::from_millis(10);
/// Planning requests visits every partition. Doing that whenever one of many runs low would be quadratic.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(5);
const MANY_PARTITIONS: u32 = 64;

impl NativeConsumer {
    /// Queues the requests that are due. Returns whether there are any to send.
    pub(super) fn ask(&mut self, now: Instant) -> bool {
        if now < self.ask_at {
            self.brokers.wake_at(self.ask_at, now);
            return false;
        }
        let partitions = u32::try_from(self.partitions.len()).unwrap_or(u32::MAX);
        if partitions >= MANY_PARTITIONS {
            self.ask_at = now + PAUSE_PER_PARTITION * partitions;
        }
        let mut wanted = self.wanted(now);
        // Group by broker, with the least served partitions first.
        wanted.sort_by_key(|(node, finds_ends, served, _)| (*node, *finds_ends, *served));
        let mut any = false;
        for group in wanted.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
            let Some(&(node, finds_ends, ..)) = group.first() else {
                continue;
            };
            let asked: Vec<FetchPosition> = group.iter().map(|(.., asked)| asked.clone()).collect();
            any |= if finds_ends {
                self.ask_for_ends(node, asked, now)
            } else {
                self.ask_for_records(node, asked, now)
            };
        }
        any
    }

    /// Returns the fetch size per partition. It is half of a partition's share of the budget, because as much again may
    /// be buffered.
    pub(super) fn partition_bytes(&self) -> usize {
        let share = self.settings.budget / (2 * self.partitions.len().max(1));
        share.max(LEAST_BYTES).min(self.settings.partition_bytes)
    }

    /// Returns how many bytes a partition may have buffered and still be fetched.
    fn room(&mut self) -> usize {
        if self.brokers.answer_bytes() <= self.settings.budget {
            return self.partition_bytes();
        }
        // The records of a paused partition keep their whole response in memory.
        for assigned in self.partitions.values_mut() {
            assigned.compact();
        }
        0
    }

    /// Returns the partitions to request, as (broker, needs ListOffsets, responses with records so far, position).
    fn wanted(&mut self, now: Instant) -> Vec<(i32, bool, u64, FetchPosition)> {
        let mut wanted = Vec::new();
        let room = self.room();
        let mut look_again = false;
        for (key, assigned) in &mut self.partitions {
            if !assigned.is_wanted(room) {
                assigned.unsent_since = None;
                assigned.waiting_since = assigned.waiting_since.filter(|_| assigned.is_asked);
                continue;
            }
            assigned.waiting_since.get_or_insert(now);
            if let Some(at) = assigned.not_before.filter(|at| now < *at) {
                self.brokers.wake_at(at, now);
                continue;
            }
            match find(&self.brokers, key, assigned, now) {
                Found::Leader(node, asked) => {
                    look_again |= assigned.check_unreachable(node, now);
                    self.brokers.wake_at(now + UNREACHABLE_AFTER, now);
                    let finds_ends = matches!(assigned.next, Next::Find(_));
                    let node = assigned.replica(now).filter(|_| !finds_ends).unwrap_or(node);
                    wanted.push((node, finds_ends, assigned.served, asked));
                }
                Found::Soon => {}
                Found::LookAgain => {
                    assigned.retry(describe("Metadata", UNKNOWN_TOPIC_OR_PARTITION), now);
                    look_again = true;
                }
                Found::Never(error) => {
                    assigned.fail(error);
                    self.has_others |= self.fetching != Some(assigned.number);
                }
            }
        }
        if look_again {
            self.brokers.refresh(now);
            // The metadata request is sent by the next poll.
            self.brokers.wake_at(now + SOON, now);
        }
        wanted
    }

    fn ask_for_records(&mut self, node: i32, asked: Vec<FetchPosition>, now: Instant) -> bool {
        let partitions = || asked.iter().filter_map(|asked| self.partitions.get(&asked.partition));
        let (any_new, all_at_end) = (
            partitions().any(Assigned::is_new),
            partitions().all(Assigned::is_at_end),
        );
        let avoids_followers = partitions().any(|assigned| assigned.avoids_followers(now));
        let Some(lane) = self.free_lane(node, all_at_end, now) else {
            return false;
        };
        let wait = if any_new {
            Duration::ZERO
        } else {
            self.patience(node, lane, now)
        };
        let mut request = requests::fetch(&asked, self.isolation, &self.settings, self.partition_bytes(), wait);
        if avoids_followers {
            request.rack_id = StrBytes::default();
        }
        let versions = requests::fetch_versions(&asked);
        let Some(channel) = self.brokers.channel(node, Purpose::Fetch(lane), now) else {
            return false;
        };
        if channel.api_versions().version(FetchRequest::KEY, versions) < Some(COMPARES_LOGS) {
            requests::leave_out_epochs(&mut request);
        }
        let keys: Vec<TopicPartition> = asked.iter().map(|asked| asked.partition.clone()).collect();
        if let Err(error) = channel.request(&request, versions, RequestTag::Records(asked), now) {
            self.brokers.report_error(error);
            return false;
        }
        self.lanes.insert((node, lane), now);
        self.are_asked(&keys);
        true
    }

    /// Returns a lane without a request in flight, or `None` if the fetch must wait.
    fn free_lane(&mut self, node: i32, all_at_end: bool, now: Instant) -> Option<u8> {
        for lane in 0..LANES {
            let is_busy = self.brokers.channel(node, Purpose::Fetch(lane), now)?.in_flight() > 0;
            // A busy lane may complete shortly and take these partitions in its next request. On the last lane,
            // caught-up partitions wait to allow for that.
            let pause = match is_busy {
                true => Some(SOON),
                false if lane == LAST_LANE && all_at_end => Some(SOON * 2),
                false => None,
            };
            let until = pause.and_then(|pause| Some(*self.lanes.get(&(node, lane))? + pause));
            if let Some(until) = until.filter(|until| now < *until) {
                self.brokers.wake_at(until, now);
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
    /// Later lanes expire together with the first, so that their partitions merge into its next request. The last lane
    /// waits only briefly, to stay available for partitions with a backlog.
    fn patience(&self, node: i32, lane: u8, now: Instant) -> Duration {
        let longest = Duration::from_millis(self.settings.wait_ms.unsigned_abs().into());
        let first = self.lanes.get(&(node, 0)).copied().unwrap_or(now);
        let patience = match lane {
            0 => longest,
            LAST_LANE => SOON,
            _ => (first + longest).saturating_duration_since(now).max(SOON),
        };
        patience.min(longest)
    }

    fn ask_for_ends(&mut self, node: i32, asked: Vec<FetchPosition>, now: Instant) -> bool {
        let Some(channel) = self.brokers.channel(node, Purpose::Ask, now) else {
            return false;
        };
        let keys: Vec<TopicPartition> = asked.iter().map(|asked| asked.partition.clone()).collect();
        // Each partition has its own timestamp, so one request can mix earliest and latest.
        let request = requests::list_offsets(&asked, self.isolation);
        if let Err(error) = channel.request(&request, LIST_OFFSETS, RequestTag::Ends(asked), now) {
            self.brokers.report_error(error);
            return false;
        }
        self.are_asked(&keys);
        true
    }

    fn are_asked(&mut self, keys: &[TopicPartition]) {
        for key in keys {
            if let Some(assigned) = self.partitions.get_mut(key) {
                assigned.is_asked = true;
                assigned.unsent_since = None;
            }
        }
    }
}

/// The result of looking up a partition's leader.
enum Found {
    Leader(i32, FetchPosition),
    /// The metadata is not available yet.
    Soon,
    /// The metadata does not list the partition.
    LookAgain,
    Never(ClusterError),
}

fn find(brokers: &Brokers<RequestTag>, key: &TopicPartition, assigned: &mut Assigned, now: Instant) -> Found {
    let Some(topic) = brokers.topic(&key.topic) else {
        return Found::Soon;
    };
    match assigned.described(key, topic, now) {
        Ok(true) => {}
        Ok(false) if topic.error == 0 => return Found::LookAgain,
        Ok(false) => return Found::Soon,
        Err(error) => return Found::Never(error),
    }
    let leader = brokers.leader(&key.topic, key.partition);
    let Some((node, leader_epoch)) = leader.and_then(|leader| Some((leader.node?, leader.epoch))) else {
        assigned.last_error = Some("the partition has no leader (LEADER_NOT_AVAILABLE)".into());
        return Found::Soon;
    };
    let (Next::At(offset) | Next::Find(offset)) = assigned.next;
    let asked = FetchPosition {
        partition: key.clone(),
        topic_id: topic.id,
        number: assigned.number,
        offset,
        last_epoch: assigned.last_epoch,
        leader_epoch,
    };
    Found::Leader(node, asked)
}
