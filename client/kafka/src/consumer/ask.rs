//! What is asked of which broker, and when.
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

/// Connections to one broker. Partitions at their end make a request wait; others must not wait with them.
const LANES: u8 = 3;
const LAST_LANE: u8 = LANES - 1;
/// Of a partition, however many there are. The first batch comes whole, whatever its size.
const LEAST_BYTES: usize = 64 << 10;
/// How long a request is given before the next lane is used.
const SOON: Duration = Duration::from_millis(10);
/// Planning requests visits every partition. Doing that whenever one of many runs low would be quadratic.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(5);
const MANY_PARTITIONS: u32 = 64;

impl NativeConsumer {
    /// Asks every broker for what is wanted of it. True: something is to be sent.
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
        // One after the other by broker, and within one those first that have had least.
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

    /// How much is asked for of each: the more there are, the less, as twice as much may wait to be taken.
    pub(super) fn partition_bytes(&self) -> usize {
        let share = self.settings.budget / (2 * self.partitions.len().max(1));
        share.max(LEAST_BYTES).min(self.settings.partition_bytes)
    }

    /// How much of a partition may wait to be taken while more is asked for.
    fn room(&mut self) -> usize {
        if self.brokers.answer_bytes() <= self.settings.budget {
            return self.partition_bytes();
        }
        // A partition that is not taken keeps the whole answer it came in.
        for assigned in self.partitions.values_mut() {
            assigned.compact();
        }
        0
    }

    /// Broker, whether an end is to be found first, how much it has had, and the partition.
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
            // The request for metadata leaves with the next poll.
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

    /// A connection over which nothing is asked. None: later.
    fn free_lane(&mut self, node: i32, all_at_end: bool, now: Instant) -> Option<u8> {
        for lane in 0..LANES {
            let is_busy = self.brokers.channel(node, Purpose::Fetch(lane), now)?.in_flight() > 0;
            // A busy one may be answered in a moment, with all of these in the next request. On the last one partitions at their
            // ends leave time for that.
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

    /// How long a broker may wait for records. All lanes end with the first one, so that their partitions come together in its
    /// next request. The last one is soon free again for those that have more to read.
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
        // All in one request ask for the same kind of end, or each for its own: the timestamp is that of the partition.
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

/// Who is to be asked for a partition.
enum Found {
    Leader(i32, FetchPosition),
    /// Metadata is on its way.
    Soon,
    /// It does not speak of the partition.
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
