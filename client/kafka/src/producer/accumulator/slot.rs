//! The records of one partition that are not acknowledged yet: batches in their order, and how far they have been sent.
//!
//! A partition has one way to try again, whatever went wrong: it waits until none of its requests is in flight, then goes back
//! to the first batch without an acknowledgement and sends the same bytes again. The sequence numbers in them tell the broker
//! what it has already.
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;

use crate::{
    batch::encode::{Builder, ProducerIdentity, Sealed, stamp},
    connection::backoff::exponential,
};

/// As many batches of a producer a broker recognises when they come again.
pub(super) const IN_FLIGHT: usize = 5;
/// The first pause before a partition tries again, and the longest: it doubles with each failure in a row.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

enum Content {
    Unstamped(Vec<u8>),
    Stamped(Bytes),
}

pub(super) struct Batch {
    content: Content,
    count: i32,
    /// Of its first record; only a stamped batch has one.
    sequence: i32,
    /// When its first record came.
    since: Instant,
    length: usize,
    /// A broker may have it, and would recognise a repetition only in this form.
    was_sent: bool,
}

impl Batch {
    pub(super) fn new(sealed: Sealed, since: Instant) -> Self {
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

    /// Its memory, if nobody else looks at it.
    pub(super) fn into_buffer(self) -> Option<Vec<u8>> {
        match self.content {
            Content::Unstamped(bytes) => Some(bytes),
            Content::Stamped(bytes) => bytes.is_unique().then(|| bytes.into()),
        }
    }
}

/// A batch on its way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::producer) struct Flight {
    pub(in crate::producer) topic: u32,
    pub(in crate::producer) partition: i32,
    pub(super) sequence: i32,
    /// Nothing before it was unacknowledged when it left: a gap in front of it is real.
    pub(super) first: bool,
    /// What was sent before an abort is nobody's any more.
    pub(super) round: u32,
}

pub(super) struct Slot {
    /// Gathers what is sent next, since then.
    pub(super) open: Option<(Builder, Instant)>,
    /// The largest batch to send: half of the smallest one that the topic has rejected for its size.
    pub(super) size_limit: usize,
    queue: VecDeque<Batch>,
    /// Batches at the front of the queue that have been sent.
    sent: usize,
    /// Requests without an answer.
    in_flight: usize,
    /// Of the next batch that is stamped, under this identity.
    sequence: i32,
    identity: Option<ProducerIdentity>,
    /// The partition has acknowledged something under this identity. Before that a broker takes any sequence number for the
    /// first one, and what was sent before it could never be written any more.
    known: bool,
    going_back: bool,
    failures: u32,
    /// Why it had to go back last: Kafka's error code, 0 for a lost connection.
    pub(super) refused: Option<i16>,
    not_before: Option<Instant>,
    pub(super) leader: Option<i32>,
    /// Of the highest record acknowledged since somebody asked.
    pub(super) acknowledged: Option<i64>,
    /// The partition is in the list of those that have something to do.
    pub(super) listed: bool,
    /// It belongs to the open transaction, where that has to be said.
    pub(super) added: bool,
}

impl Slot {
    pub(super) fn new(leader: Option<i32>) -> Self {
        Self {
            open: None,
            size_limit: usize::MAX,
            queue: VecDeque::new(),
            sent: 0,
            in_flight: 0,
            sequence: 0,
            identity: None,
            known: false,
            going_back: false,
            failures: 0,
            refused: None,
            not_before: None,
            leader,
            acknowledged: None,
            listed: false,
            added: false,
        }
    }

    /// Another leader need not be given time to recover.
    pub(super) fn lead(&mut self, leader: Option<i32>) {
        if self.leader != leader {
            self.leader = leader;
            self.not_before = None;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_none() && self.queue.is_empty()
    }

    pub(super) fn enqueue(&mut self, batch: Batch) {
        self.queue.push_back(batch);
    }

    /// Length of the batch that is to leave next and may, if there is one: those still growing are the caller's.
    pub(super) fn next_length(&self) -> Option<usize> {
        Some(self.queue.get(self.sent)?.length)
    }

    /// Whether another batch may leave.
    pub(super) fn may_send(&self, now: Instant) -> bool {
        let most = if self.known { IN_FLIGHT } else { 1 };
        !self.going_back && self.in_flight < most && self.not_before.is_none_or(|at| at <= now)
    }

    /// The next batch, stamped, and its sequence number; whether it is the first without an acknowledgement.
    pub(super) fn send(&mut self, identity: ProducerIdentity, transactional: bool) -> Option<(Bytes, i32, bool)> {
        if self.identity != Some(identity) {
            self.identity = Some(identity);
            self.sequence = 0;
            self.known = false;
        }
        let batch = self.queue.get_mut(self.sent)?;
        batch.was_sent = true;
        if let Content::Unstamped(bytes) = &mut batch.content {
            let mut bytes = std::mem::take(bytes);
            batch.sequence = self.sequence;
            self.sequence = after(self.sequence, batch.count);
            stamp(&mut bytes, identity, batch.sequence, transactional);
            batch.content = Content::Stamped(bytes.into());
        }
        let Content::Stamped(bytes) = &batch.content else {
            return None;
        };
        let first = self.sent == 0;
        self.sent += 1;
        self.in_flight += 1;
        Some((bytes.clone(), batch.sequence, first))
    }

    /// A request has its answer, whatever it says.
    pub(super) fn landed(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    /// The batch is written, its first record at `offset` (None: the broker had it already and does not say where). Gives the
    /// batch if it was the first of those without an acknowledgement; any other is asked about again.
    pub(super) fn written(&mut self, flight: Flight, offset: Option<i64>) -> Option<Batch> {
        self.known = true;
        self.failures = 0;
        self.refused = None;
        if self.going_back {
            return None;
        }
        if !self.is_front(flight) {
            self.go_back();
            return None;
        }
        let batch = self.queue.pop_front()?;
        self.sent -= 1;
        if let Some(offset) = offset {
            let last = offset + i64::from(batch.count) - 1;
            self.acknowledged = self.acknowledged.max(Some(last));
        }
        Some(batch)
    }

    /// Its batch is the oldest without an acknowledgement.
    pub(super) fn is_front(&self, flight: Flight) -> bool {
        self.sent > 0 && self.front().is_some_and(|batch| batch.sequence == flight.sequence)
    }

    pub(super) fn front(&self) -> Option<&Batch> {
        self.queue.front()
    }

    pub(super) fn batch(&self, at: usize) -> Option<&Batch> {
        self.queue.get(at)
    }

    /// The position of the next batch to send, if it should be split first.
    pub(super) fn oversized(&self) -> Option<usize> {
        let next = self.queue.get(self.sent)?;
        (next.length > self.size_limit && next.count > 1 && !next.was_sent).then_some(self.sent)
    }

    /// Smaller batches take the place of one, and of its sequence numbers if it has any.
    pub(super) fn replace(&mut self, at: usize, identity: ProducerIdentity, transactional: bool, parts: Vec<Sealed>) {
        let Some(whole) = self.queue.remove(at) else { return };
        let mut sequence = whole.sequence;
        for (at, part) in (at..).zip(parts) {
            let mut batch = Batch::new(part, whole.since);
            if let (Content::Stamped(_), Content::Unstamped(bytes)) = (&whole.content, &mut batch.content) {
                stamp(bytes, identity, sequence, transactional);
                batch.content = Content::Stamped(std::mem::take(bytes).into());
                batch.sequence = sequence;
                sequence = after(sequence, batch.count);
            }
            self.queue.insert(at, batch);
        }
    }

    pub(super) fn go_back(&mut self) {
        self.going_back = true;
    }

    /// Once nothing is in flight any more, the way back is open.
    pub(super) fn turn(&mut self, now: Instant) {
        if self.going_back && self.in_flight == 0 {
            self.going_back = false;
            self.sent = 0;
            let pause = exponential(FIRST_PAUSE, LONGEST_PAUSE, self.failures);
            self.failures += 1;
            self.not_before = Some(now + pause);
        }
    }

    /// When the oldest record came that is not acknowledged.
    pub(super) fn oldest(&self) -> Option<Instant> {
        let waiting = self.queue.front().map(|batch| batch.since);
        waiting.or(self.open.as_ref().map(|(_, since)| *since))
    }

    /// When a pause ends after which there is something to send.
    pub(super) fn resumes_at(&self) -> Option<Instant> {
        self.not_before
            .filter(|_| !self.going_back && self.sent < self.queue.len())
    }

    /// Records without an acknowledgement.
    pub(super) fn records(&self) -> u64 {
        let open = self.open.as_ref().map_or(0, |(builder, _)| builder.count());
        let waiting = self.queue.iter().map(|batch| u64::from(batch.count.unsigned_abs()));
        waiting.sum::<u64>() + u64::from(open.unsigned_abs())
    }

    /// Forgets everything that is not acknowledged. Answers that still come are for nobody. If any of it was sent, the next
    /// batch must have another identity.
    pub(super) fn discard(&mut self) {
        self.open = None;
        self.queue.clear();
        self.sent = 0;
        self.in_flight = 0;
        self.going_back = false;
        self.not_before = None;
        self.added = false;
    }
}

/// The sequence number behind `count` records: after the highest one comes 0.
fn after(sequence: i32, count: i32) -> i32 {
    sequence.wrapping_add(count) & i32::MAX
}
