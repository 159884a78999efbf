//! The queue of unacknowledged batches of one partition.
//!
//! Every failure is retried in the same way: the partition waits until it has no request in flight, rewinds to the
//! first unacknowledged batch, and resends the same bytes. The broker deduplicates them by sequence number.
//!
//! A batch is *stamped* when it is first sent: the producer ID, the epoch, its base sequence and its checksum are
//! written into it.
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;

use crate::{
    batch::encode::{Builder, ProducerIdentity, SealedBatch, stamp},
    connection::backoff::exponential,
};

/// Brokers detect duplicates among the last five batches of a producer.
pub(super) const MAX_IN_FLIGHT: usize = 5;
/// The initial retry backoff of a partition. It doubles with each consecutive failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

enum Content {
    Unstamped(Vec<u8>),
    Stamped(Bytes),
}

pub(super) struct Batch {
    content: Content,
    count: i32,
    /// The base sequence, which is set when the batch is stamped.
    sequence: i32,
    /// When its first record arrived.
    since: Instant,
    length: usize,
    /// Whether a broker may have received the batch. The broker recognizes a retry as a duplicate only if the batch is
    /// unchanged, so such a batch is not split unless the broker has rejected it.
    was_sent: bool,
}

impl Batch {
    pub(super) fn new(sealed: SealedBatch, since: Instant) -> Self {
        Self {
            length: sealed.bytes.len(),
            content: Content::Unstamped(sealed.bytes),
            count: sealed.count,
            sequence: -1,
            since,
            was_sent: false,
        }
    }

    pub(super) fn length(&self) -> usize {
        self.length
    }

    pub(super) fn count(&self) -> i32 {
        self.count
    }

    pub(super) fn bytes(&self) -> &[u8] {
        match &self.content {
            Content::Unstamped(bytes) => bytes,
            Content::Stamped(bytes) => bytes,
        }
    }

    /// Returns the buffer for reuse, unless it is still shared.
    pub(super) fn into_buffer(self) -> Option<Vec<u8>> {
        match self.content {
            Content::Unstamped(bytes) => Some(bytes),
            Content::Stamped(bytes) => bytes.is_unique().then(|| bytes.into()),
        }
    }
}

/// Identifies a batch in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::producer) struct InFlightBatch {
    pub(in crate::producer) topic: u32,
    pub(in crate::producer) partition: i32,
    pub(super) sequence: i32,
    /// Whether all earlier batches were acknowledged when this batch was sent. Only then is
    /// OUT_OF_ORDER_SEQUENCE_NUMBER a real error, and not a consequence of an earlier batch that must be resent.
    pub(super) was_oldest: bool,
    /// The accumulator's `discard_count` when the batch was sent. If that count has changed, the batch was discarded.
    pub(super) discard_count: u32,
}

#[derive(Default)]
pub(super) struct PartitionQueue {
    /// The batch that accepts records, and when it was opened.
    pub(super) open: Option<(Builder, Instant)>,
    /// The uncompressed size of the last batch. Growing to it would copy the records several times.
    pub(super) last_open_bytes: usize,
    /// The maximum batch size. When a broker rejects a batch of this topic as too large, it drops to half that size.
    pub(super) size_limit: usize,
    batches: VecDeque<Batch>,
    /// The number of batches at the front of the queue that have been sent.
    sent: usize,
    /// The number of requests in flight.
    in_flight: usize,
    /// The base sequence of the next batch to be stamped under `identity`.
    sequence: i32,
    identity: Option<ProducerIdentity>,
    /// Whether the broker has acknowledged a batch under this identity.
    ///
    /// Until then, only one batch may be in flight. A broker accepts any sequence number from a producer that it does
    /// not know, so if the second batch overtook the first, the first could never be written.
    is_known_to_broker: bool,
    /// Whether the partition waits for its requests in flight, to resend from the first unacknowledged batch.
    rewinding: bool,
    failures: u32,
    /// The cause of the last retry: Kafka's error code, or 0 for a lost connection.
    pub(super) last_error_code: Option<i16>,
    not_before: Option<Instant>,
    pub(super) leader: Option<i32>,
    /// The highest offset acknowledged since it was last taken.
    pub(super) acknowledged: Option<i64>,
    /// Whether the partition is in the accumulator's `non_empty` list.
    pub(super) is_listed_non_empty: bool,
    /// Whether the partition has been added to the open transaction with AddPartitionsToTxn.
    pub(super) is_in_transaction: bool,
}

impl PartitionQueue {
    pub(super) fn new(leader: Option<i32>) -> Self {
        Self {
            size_limit: usize::MAX,
            leader,
            ..Self::default()
        }
    }

    /// Sets the leader. A new leader cancels the backoff.
    pub(super) fn set_leader(&mut self, leader: Option<i32>) {
        if self.leader != leader {
            self.leader = leader;
            self.not_before = None;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_none() && self.batches.is_empty()
    }

    pub(super) fn enqueue(&mut self, batch: Batch) {
        self.batches.push_back(batch);
    }

    /// Returns the size of the next closed batch to send. The caller handles the open batch.
    pub(super) fn next_length(&self) -> Option<usize> {
        Some(self.batches.get(self.sent)?.length)
    }

    /// Returns whether another batch may be sent.
    pub(super) fn may_send(&self, now: Instant) -> bool {
        let max_in_flight = if self.is_known_to_broker { MAX_IN_FLIGHT } else { 1 };
        !self.rewinding && self.in_flight < max_in_flight && self.not_before.is_none_or(|at| at <= now)
    }

    /// Stamps the next batch and marks it as sent. Returns its bytes, its base sequence, and whether it is the first
    /// unacknowledged one.
    pub(super) fn send(&mut self, identity: ProducerIdentity, transactional: bool) -> Option<(Bytes, i32, bool)> {
        if self.identity != Some(identity) {
            self.identity = Some(identity);
            self.sequence = 0;
            self.is_known_to_broker = false;
        }
        let batch = self.batches.get_mut(self.sent)?;
        batch.was_sent = true;
        if let Content::Unstamped(bytes) = &mut batch.content {
            let mut bytes = std::mem::take(bytes);
            batch.sequence = self.sequence;
            self.sequence = sequence_after(self.sequence, batch.count);
            stamp(&mut bytes, identity, batch.sequence, transactional);
            batch.content = Content::Stamped(bytes.into());
        }
        let Content::Stamped(bytes) = &batch.content else {
            return None;
        };
        let was_oldest = self.sent == 0;
        self.sent += 1;
        self.in_flight += 1;
        Some((bytes.clone(), batch.sequence, was_oldest))
    }

    /// Counts a request as completed, whatever its result.
    pub(super) fn request_completed(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    /// Handles an acknowledgement with the base `offset`, which is `None` for a duplicate whose offset the broker
    /// omits.
    ///
    /// Returns the batch if it was the first unacknowledged one. Any other batch is resent.
    pub(super) fn acknowledge(&mut self, sent_batch: InFlightBatch, offset: Option<i64>) -> Option<Batch> {
        self.is_known_to_broker = true;
        self.failures = 0;
        self.last_error_code = None;
        if self.rewinding {
            return None;
        }
        if !self.is_front(sent_batch) {
            self.rewind();
            return None;
        }
        let batch = self.batches.pop_front()?;
        self.sent -= 1;
        if let Some(offset) = offset {
            let last = offset + i64::from(batch.count) - 1;
            self.acknowledged = self.acknowledged.max(Some(last));
        }
        Some(batch)
    }

    /// Returns whether `sent_batch` is the oldest unacknowledged batch.
    pub(super) fn is_front(&self, sent_batch: InFlightBatch) -> bool {
        self.sent > 0 && self.front().is_some_and(|batch| batch.sequence == sent_batch.sequence)
    }

    pub(super) fn front(&self) -> Option<&Batch> {
        self.batches.front()
    }

    pub(super) fn batch(&self, at: usize) -> Option<&Batch> {
        self.batches.get(at)
    }

    /// Returns the position of the next batch to send, if it must be split first.
    pub(super) fn oversized_index(&self) -> Option<usize> {
        let next = self.batches.get(self.sent)?;
        (next.length > self.size_limit && next.count > 1 && !next.was_sent).then_some(self.sent)
    }

    /// Replaces a batch with its parts, which take over its sequence numbers if it was stamped.
    pub(super) fn replace(
        &mut self,
        at: usize,
        identity: ProducerIdentity,
        transactional: bool,
        parts: Vec<SealedBatch>,
    ) {
        let Some(whole) = self.batches.remove(at) else { return };
        let mut sequence = whole.sequence;
        for (at, part) in (at..).zip(parts) {
            let mut batch = Batch::new(part, whole.since);
            if let (Content::Stamped(_), Content::Unstamped(bytes)) = (&whole.content, &mut batch.content) {
                stamp(bytes, identity, sequence, transactional);
                batch.content = Content::Stamped(std::mem::take(bytes).into());
                batch.sequence = sequence;
                sequence = sequence_after(sequence, batch.count);
            }
            self.batches.insert(at, batch);
        }
    }

    pub(super) fn rewind(&mut self) {
        self.rewinding = true;
    }

    /// Completes a pending rewind once no request is in flight, and starts the backoff.
    pub(super) fn finish_rewind(&mut self, now: Instant) {
        if self.rewinding && self.in_flight == 0 {
            self.rewinding = false;
            self.sent = 0;
            let delay = exponential(INITIAL_BACKOFF, MAX_BACKOFF, self.failures);
            self.failures += 1;
            self.not_before = Some(now + delay);
        }
    }

    /// Returns when the oldest unacknowledged record arrived.
    pub(super) fn oldest_at(&self) -> Option<Instant> {
        let waiting = self.batches.front().map(|batch| batch.since);
        waiting.or(self.open.as_ref().map(|(_, since)| *since))
    }

    /// Returns the end of the backoff, if there is a batch to send then.
    pub(super) fn resumes_at(&self) -> Option<Instant> {
        self.not_before
            .filter(|_| !self.rewinding && self.sent < self.batches.len())
    }

    /// Returns the number of unacknowledged records.
    pub(super) fn records(&self) -> u64 {
        let open = self.open.as_ref().map_or(0, |(builder, _)| builder.count());
        let waiting = self.batches.iter().map(|batch| u64::from(batch.count.unsigned_abs()));
        waiting.sum::<u64>() + u64::from(open.unsigned_abs())
    }

    /// Discards all unacknowledged batches. Their responses will be ignored. If any of them was sent, the broker's next
    /// expected sequence number is unknown, so the next batch needs a new producer ID or epoch.
    pub(super) fn discard(&mut self) {
        self.open = None;
        self.batches.clear();
        self.sent = 0;
        self.in_flight = 0;
        self.rewinding = false;
        self.not_before = None;
        self.is_in_transaction = false;
    }
}

/// Returns the sequence number after `count` records. It wraps from `i32::MAX` to 0.
fn sequence_after(sequence: i32, count: i32) -> i32 {
    sequence.wrapping_add(count) & i32::MAX
}
