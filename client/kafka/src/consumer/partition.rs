//! The sans-I/O state of one assigned partition: its fetch position and its buffered records.
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use millstream_cluster::{
    ClusterError, Isolation, Result, StartOffset, TopicId, TopicPartition,
    internal::{Fetched, Fetching, ReadFailures, codes::UNKNOWN_TOPIC_OR_PARTITION, log_throttle},
};

use super::{
    errors::{ErrorAction, corrupt_batch, describe, error_action, out_of_range, recreated, rejected, truncated},
    fetch_response,
};
use crate::{
    batch::{
        Corruption,
        compression::Decompressor,
        fetched::{Chunk, Records, first_gap, record_epochs, summarize},
    },
    connection::{backoff::Backoff, metadata::Topic},
    leader_epochs::LeaderEpochs,
};

const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// How many times a corrupt batch is fetched before it is reported, in case it was corrupted in transit.
const MAX_CORRUPT_FETCHES: u32 = 3;
/// How long a preferred read replica is used before the leader is consulted again.
const READ_REPLICA_TTL: Duration = Duration::from_secs(300);
/// How long to read from the leader after a follower has failed. Without this delay, the leader would immediately name
/// the same follower as the preferred read replica again, as long as the follower is in sync.
const LEADER_ONLY_DURATION: Duration = Duration::from_secs(15);
/// How long a new topic may take to propagate to all brokers.
const TOPIC_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a partition waits for a connection before its broker counts as unreachable.
pub(super) const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// How long a fetch may wait for a response before it is reported as failing. It exceeds any `fetch.wait.max.ms`.
const RESPONSE_OVERDUE: Duration = Duration::from_secs(10);

/// The position of the next fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextFetch {
    At(i64),
    /// The start or end of the log, to be looked up with this ListOffsets timestamp: -2 for earliest, -1 for latest.
    Find(i64),
}

impl From<StartOffset> for NextFetch {
    fn from(start: StartOffset) -> Self {
        match start {
            StartOffset::At(offset) => Self::At(offset),
            StartOffset::Latest => Self::Find(-1),
            StartOffset::Earliest => Self::Find(-2),
        }
    }
}

/// An assigned partition.
pub(super) struct AssignedPartition {
    /// An ID that changes with each assignment or seek, so that responses to earlier requests are ignored.
    pub(super) assignment_id: u64,
    /// The ID of the topic in which the partition was first found.
    pub(super) topic_id: Option<TopicId>,
    pub(super) truncated_at: Option<i64>,
    pub(super) first_gap: Option<i64>,
    pub(super) epochs: LeaderEpochs,
    pub(super) next: NextFetch,
    /// No fetch begins at this offset or above.
    pub(super) stop_at: i64,
    /// The leader epoch of the last fetched batch, or -1.
    pub(super) last_epoch: i32,
    pub(super) is_in_flight: bool,
    /// `Once` becomes `Held` with the next response.
    pub(super) fetching: Fetching,
    /// Whether the last response had no error, and either had records or showed the end of the log.
    pub(super) is_settled: bool,
    /// The number of responses that had records for this partition. Partitions with fewer come first in a request.
    pub(super) served_count: u64,
    pub(super) not_before: Option<Instant>,
    /// When the partition was first found to be missing from the metadata.
    missing_since: Option<Instant>,
    /// When the partition began to wait for a successful fetch response.
    pub(super) waiting_since: Option<Instant>,
    /// When the partition began to wait for a connection on which to send its request.
    pub(super) unsent_since: Option<Instant>,
    /// The last error since the last successful response.
    pub(super) last_error: Option<String>,
    leader_only_until: Option<Instant>,
    /// The broker ID of the preferred read replica, and when the preference expires.
    replica: Option<(i32, Instant)>,
    backoff: Backoff,
    /// The offset after the last record that was returned to the caller.
    position: i64,
    /// The buffered records, with one chunk per Fetch response.
    chunks: VecDeque<Chunk>,
    /// The offset to report as `Fetched::End` after the buffered records, if the last fetch reached the end of the log.
    end: Option<i64>,
    reported_end: Option<i64>,
    /// The end of the log under this isolation level, as of the last response.
    pub(super) log_end: Option<i64>,
    pub(super) high_watermark: Option<i64>,
    corrupt_fetches: u32,
    /// Whether the buffered batches are followed by a corrupt one.
    is_corrupt: bool,
    failure: Option<ClusterError>,
}

impl AssignedPartition {
    pub(super) fn new(assignment_id: u64, next: NextFetch) -> Self {
        Self {
            assignment_id,
            topic_id: None,
            truncated_at: None,
            first_gap: None,
            epochs: LeaderEpochs::default(),
            next,
            stop_at: i64::MAX,
            last_epoch: -1,
            is_in_flight: false,
            fetching: Fetching::Continuous,
            is_settled: false,
            served_count: 0,
            not_before: None,
            missing_since: None,
            waiting_since: None,
            unsent_since: None,
            last_error: None,
            leader_only_until: None,
            replica: None,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            position: match next {
                NextFetch::At(offset) => offset,
                NextFetch::Find(_) => 0,
            },
            chunks: VecDeque::new(),
            end: None,
            reported_end: None,
            log_end: None,
            high_watermark: None,
            corrupt_fetches: 0,
            is_corrupt: false,
            failure: None,
        }
    }

    /// Returns whether the next request should include the partition. It is omitted while more than `buffer_limit`
    /// bytes are buffered.
    pub(super) fn needs_fetch(&self, buffer_limit: usize) -> bool {
        !self.is_in_flight
            && self.offsets_left() > 0
            && !(self.fetching == Fetching::Held && self.is_at_end())
            && !self.is_corrupt
            && self.failure.is_none()
            && self.chunks.iter().map(Chunk::bytes).sum::<usize>() <= buffer_limit
    }

    /// A fetch that is still waiting shows that there is no record, so it takes the place of `Once`.
    pub(super) fn set_fetching(&mut self, mode: Fetching) {
        let is_needless = mode == Fetching::Once && self.is_in_flight;
        self.fetching = if is_needless { Fetching::Held } else { mode };
    }

    /// Returns the number of offsets that the caller needs beyond those that have been fetched.
    pub(super) fn offsets_left(&self) -> i64 {
        match self.next {
            NextFetch::At(next) => self.stop_at.saturating_sub(next),
            NextFetch::Find(_) => i64::MAX,
        }
    }

    /// Waits for a quota. The broker is alive, so the time until then does not count as a failure to read.
    pub(super) fn await_quota(&mut self, until: Instant) {
        (self.is_in_flight, self.unsent_since) = (false, None);
        self.waiting_since = Some(until);
    }

    /// Returns whether the end of the log is still unknown, in which case the fetch must not wait for records.
    pub(super) fn is_log_end_unknown(&self) -> bool {
        self.log_end.is_none()
    }

    /// Returns whether the fetch position has reached the end of the log, as of the last response.
    pub(super) fn is_at_end(&self) -> bool {
        matches!((self.next, self.log_end), (NextFetch::At(next), Some(end)) if next >= end)
    }

    /// Returns whether the next `fetch` may return records, an end or an error.
    pub(super) fn is_ready(&self) -> bool {
        !self.chunks.is_empty() || self.failure.is_some() || self.end.is_some_and(|end| self.reported_end != Some(end))
    }

    /// Copies the buffered records out of their responses, so that those can be freed.
    pub(super) fn compact(&mut self) {
        self.chunks.iter_mut().for_each(Chunk::compact);
    }

    /// Returns the follower to fetch from instead of the leader.
    pub(super) fn replica(&self, now: Instant) -> Option<i32> {
        self.replica.filter(|(_, until)| now < *until).map(|(node, _)| node)
    }

    /// Stores an error for the next `fetch` to return. No requests are sent until then.
    pub(super) fn fail(&mut self, error: ClusterError) {
        self.failure = Some(error);
    }

    /// Retries with the leader after a backoff.
    pub(super) fn retry(&mut self, error: String, now: Instant) {
        self.is_in_flight = false;
        self.not_before = Some(now + self.backoff.record_failure());
        self.return_to_leader(error, now);
    }

    fn return_to_leader(&mut self, error: String, now: Instant) {
        self.last_error = Some(error);
        if self.replica.take().is_some() {
            self.leader_only_until = Some(now + LEADER_ONLY_DURATION);
        }
    }

    /// Returns whether a follower has failed recently. Fetches then omit the rack ID, so the leader serves them itself.
    pub(super) fn avoids_followers(&self, now: Instant) -> bool {
        self.leader_only_until.is_some_and(|until| now < until)
    }

    /// Returns `true` if no request could be sent for `UNREACHABLE_AFTER`, and then switches from a follower back to
    /// the leader. Nothing else would detect an unreachable broker: without a connection there is no request to fail.
    pub(super) fn check_unreachable(&mut self, leader: i32, now: Instant) -> bool {
        if now < *self.unsent_since.get_or_insert(now) + UNREACHABLE_AFTER {
            return false;
        }
        self.unsent_since = Some(now);
        let node = self.replica(now).unwrap_or(leader);
        self.return_to_leader(format!("no connection to broker {node} is available"), now);
        true
    }

    /// Checks the metadata of the partition's topic. Returns whether it lists the partition.
    pub(super) fn check_metadata(&mut self, key: &TopicPartition, topic: &Topic, now: Instant) -> Result<bool> {
        if error_action(topic.error) == ErrorAction::Fail {
            return Err(rejected(key, topic.error));
        }
        let is_listed = usize::try_from(key.partition).is_ok_and(|index| index < topic.leaders.len());
        if topic.unknown_since.is_some() || !is_listed {
            // Other errors do not show whether the partition exists.
            let is_missing = matches!(topic.error.into(), 0 | UNKNOWN_TOPIC_OR_PARTITION);
            if is_missing && now >= *self.missing_since.get_or_insert(now) + TOPIC_PROPAGATION_TIMEOUT {
                return Err(rejected(key, UNKNOWN_TOPIC_OR_PARTITION));
            }
            self.last_error = Some(describe(
                "Metadata",
                if is_missing {
                    UNKNOWN_TOPIC_OR_PARTITION
                } else {
                    topic.error.into()
                },
            ));
            return Ok(false);
        }
        self.missing_since = None;
        // During a rolling upgrade only some brokers report topic IDs, so a missing ID does not mean a recreated topic.
        match (self.topic_id, TopicId::new(topic.id.as_u128()), self.next) {
            (Some(known), Some(id), NextFetch::At(offset)) if known != id => return Err(recreated(key, offset)),
            (known, id, _) => self.topic_id = id.or(known),
        }
        Ok(true)
    }

    /// Applies a ListOffsets response. Returns whether the metadata must be refreshed.
    pub(super) fn handle_list_offsets(
        &mut self,
        key: &TopicPartition,
        response: &ListOffsetsPartitionResponse,
        now: Instant,
    ) -> bool {
        self.is_in_flight = false;
        match response.error_code {
            0 if response.offset >= 0 => {
                self.next = NextFetch::At(response.offset);
                self.position = response.offset;
                self.last_epoch = response.leader_epoch;
                return false;
            }
            0 => self.retry("ListOffsets: the broker returned no offset".into(), now),
            code => {
                self.retry(describe("ListOffsets", code), now);
                if error_action(code) == ErrorAction::Fail {
                    self.fail(rejected(key, code));
                    return false;
                }
            }
        }
        true
    }

    /// Makes the next fetch send `leader_epoch` as its last fetched epoch, so that the broker checks the position. The
    /// new assignment ID causes the responses to earlier requests, which had no such check, to be ignored.
    pub(super) fn validate(&mut self, assignment_id: u64, leader_epoch: i32) {
        if let (NextFetch::At(_), position @ 1..) = (self.next, self.position) {
            *self = Self::new(assignment_id, NextFetch::At(position));
            self.last_epoch = leader_epoch;
            self.epochs.record(position - 1..position, leader_epoch);
        }
    }

    pub(super) fn report_health(&self, key: &TopicPartition, failures: &ReadFailures, now: Instant) {
        match (self.waiting_since, &self.last_error) {
            (Some(since), Some(error)) => failures.failed(key, error, since, now),
            (Some(since), None) if now >= since + RESPONSE_OVERDUE => {
                failures.failed(key, "no response from the brokers", since, now);
            }
            (_, None) if !self.is_log_end_unknown() => failures.recovered(key),
            _ => {}
        }
    }

    /// Applies a fetch response. Returns whether the metadata must be refreshed.
    pub(super) fn handle_response(
        &mut self,
        key: &TopicPartition,
        isolation: Isolation,
        response: fetch_response::Partition,
        now: Instant,
    ) -> bool {
        (self.is_in_flight, self.is_settled) = (false, false);
        let NextFetch::At(offset) = self.next else { return false };
        if response.error != 0 {
            return self.handle_fetch_error(key, offset, &response, now);
        }
        self.not_before = None;
        if let Some(end) = response.diverges_at {
            self.handle_divergence(key, offset, end, now);
            return false;
        }
        if let Some(node) = response.replica {
            self.replica = Some((node, now + READ_REPLICA_TTL));
            return false;
        }
        self.record_success();
        let summary = summarize(&response.records);
        let next = summary.next.unwrap_or(offset).max(offset);
        self.first_gap = self.first_gap.or_else(|| first_gap(&response.records, offset));
        if self.epochs.last() == Some(summary.leader_epoch) {
            self.epochs.record(offset..next, summary.leader_epoch);
        } else {
            record_epochs(&response.records, &mut self.epochs);
        }
        if summary.next.is_some() || summary.is_corrupt {
            self.served_count += 1;
            self.chunks
                .push_back(Chunk::new(response.records, offset, response.aborted));
        }
        if summary.next.is_some() {
            self.next = NextFetch::At(next);
            self.last_epoch = summary.leader_epoch;
        }
        self.is_corrupt = summary.is_corrupt;
        let end = match isolation {
            Isolation::ReadCommitted if response.last_stable_offset >= 0 => response.last_stable_offset,
            _ => response.high_watermark,
        };
        self.log_end = Some(end);
        self.high_watermark = Some(response.high_watermark);
        self.end = (next >= end.min(self.stop_at) && !self.is_corrupt).then_some(next);
        self.is_settled = summary.next.is_some() || self.is_at_end();
        false
    }

    /// Applies an incremental response that omits the settled partition.
    pub(super) fn handle_unchanged(&mut self) {
        // Before the end of the log, the response had no room for its records.
        (self.is_in_flight, self.is_settled) = (false, self.is_at_end());
        self.record_success();
    }

    fn record_success(&mut self) {
        if self.fetching == Fetching::Once {
            self.fetching = Fetching::Held;
        }
        self.backoff.reset();
        self.waiting_since = None;
        self.last_error = None;
    }

    /// Handles a diverging epoch reported for a fetch at `offset`. The log matches the fetched records up to `end`.
    fn handle_divergence(&mut self, key: &TopicPartition, offset: i64, end: i64, now: Instant) {
        if self.replica.is_some() {
            // A follower that is only lagging also reports a diverging epoch, so repeat the fetch at the leader.
            self.retry(format!("the log of the follower diverges at offset {end}"), now);
        } else if (0..offset).contains(&end) {
            self.truncated_at = Some(end);
            self.fail(truncated(key, offset, end));
        } else {
            // No fetched record was truncated. `last_epoch` came from ListOffsets, which can return an epoch in which
            // no record was written. Fetch again without an epoch.
            self.last_epoch = -1;
        }
    }

    fn handle_fetch_error(
        &mut self,
        key: &TopicPartition,
        offset: i64,
        response: &fetch_response::Partition,
        now: Instant,
    ) -> bool {
        let from_replica = self.replica.is_some();
        let is_repeated = self.last_error.is_some();
        let error = describe("Fetch", response.error);
        self.retry(error.clone(), now);
        match error_action(response.error) {
            // A follower may lag, or have a later log start offset, so the offset may still exist on the leader.
            ErrorAction::OutOfRange if from_replica => false,
            // A leader that cannot look up the last fetched epoch also returns this error, even if the offset exists.
            ErrorAction::OutOfRange if self.last_epoch >= 0 => {
                if is_repeated {
                    self.last_epoch = -1;
                }
                true
            }
            ErrorAction::OutOfRange => {
                self.fail(out_of_range(key, offset, response.log_start, response.high_watermark));
                false
            }
            ErrorAction::Fail => {
                self.fail(rejected(key, response.error));
                false
            }
            ErrorAction::RefreshMetadata => true,
            ErrorAction::Retry => {
                let (topic, partition) = (&*key.topic, key.partition);
                if let Some(left_out) = log_throttle::left_out(&format!("{topic} {error}")) {
                    tracing::warn!(topic, partition, error, left_out, "could not fetch; retrying");
                }
                is_repeated
            }
        }
    }

    /// Returns the next buffered records, then any error, then the end of the log.
    pub(super) fn take(
        &mut self,
        key: &TopicPartition,
        max: usize,
        decompressor: &mut Decompressor,
    ) -> Result<Fetched> {
        while let Some(chunk) = self.chunks.front_mut() {
            match chunk.take(max, decompressor) {
                Ok(Some(records)) => return Ok(self.deliver(records)),
                Ok(None) => {
                    self.chunks.pop_front();
                }
                Err(corruption) => return self.corrupt_batch(key, &corruption),
            }
        }
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        match self.end.take() {
            Some(position) if self.reported_end != Some(position) => {
                self.reported_end = Some(position);
                self.position = position;
                Ok(Fetched::End { position })
            }
            _ => Ok(Fetched::Nothing),
        }
    }

    fn deliver(&mut self, records: Records) -> Fetched {
        self.position = records.next_offset();
        self.corrupt_fetches = 0;
        Fetched::Records(Box::new(records))
    }

    /// Rewinds to the caller's position to fetch the batch again. Returns an error if the corruption persists.
    fn corrupt_batch(&mut self, key: &TopicPartition, corruption: &Corruption) -> Result<Fetched> {
        self.chunks.clear();
        self.end = None;
        self.is_corrupt = false;
        self.next = NextFetch::At(self.position);
        self.last_epoch = -1;
        self.corrupt_fetches += 1;
        let error = corrupt_batch(key, corruption);
        if corruption.is_permanent || self.corrupt_fetches >= MAX_CORRUPT_FETCHES {
            self.corrupt_fetches = 0;
            return Err(error);
        }
        tracing::warn!(%error, "fetching a corrupt batch again");
        Ok(Fetched::Nothing)
    }
}
