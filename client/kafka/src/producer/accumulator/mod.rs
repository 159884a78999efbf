//! All records that are not acknowledged yet, and what may be sent when. Reads no clock and no socket.
//!
//! Records are gathered in a batch per partition until it is full or has waited for long enough. [`RecordAccumulator::next_request`]
//! collects what may leave for one broker; [`RecordAccumulator::answered`] takes the answers, in whatever order they come. Every record
//! that was accepted is acknowledged, once and in order, or part of the one failure that is reported.
mod slot;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use bytes::Bytes;
use millstream_cluster::{ProducerRecord, codes::*};
pub(super) use slot::Flight;
use slot::{Batch, IN_FLIGHT, Slot};

use super::errors::{Call, Verdict, verdict};
use crate::batch::{
    compression::{Codec, Compressor},
    encode::{Builder, ProducerIdentity, RECORD_OVERHEAD, headers_length},
    split::split,
};

/// How much and how long is gathered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// A batch that has so many bytes is full.
    pub(crate) batch_bytes: usize,
    /// So long a batch waits for more records.
    pub(crate) linger: Duration,
    /// Of one record; requests are not larger either, unless one batch is.
    pub(crate) request_bytes: usize,
    /// Of everything that is not acknowledged.
    pub(crate) memory_bytes: usize,
    /// So long after it was accepted, a record counts as lost if it is not acknowledged.
    pub(crate) delivery: Duration,
    pub(crate) codec: Codec,
    pub(crate) level: Option<i32>,
}

impl Limits {
    /// Bytes of the batches that share a request. A limit below Kafka's default usually is a service's limit for the
    /// whole request, as on Event Hubs, so it leaves room for the headers.
    fn combined_bytes(&self) -> usize {
        match self.request_bytes {
            bytes if bytes < 1 << 20 => bytes - bytes / 32,
            bytes => bytes,
        }
    }
}

/// What became of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pushed {
    Taken,
    /// Taken, and now there is a full batch: worth a look at what may be sent.
    Ripe,
    Full,
    NoSuchPartition,
    /// With so many bytes it is larger than a request may be.
    TooLarge(usize),
}

/// What a broker says of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// Kafka's error code, and where the first record is if there is none.
    Code(i16, i64),
    /// Nobody knows whether it is written.
    Lost,
}

/// A partition whose records cannot be delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) topic: u32,
    pub(super) partition: i32,
    pub(super) code: i32,
    /// Without an acknowledgement, those behind the first one included.
    pub(super) records: u64,
    /// Bytes of the one record that is too large for the topic.
    pub(super) record_bytes: Option<usize>,
    /// What brokers said to the last attempt: Kafka's error code, 0 for a lost connection.
    pub(super) refused: Option<i16>,
}

/// Batches for one broker, one of each partition; sorted by topic and partition.
pub(super) struct Request {
    pub(super) node: i32,
    pub(super) batches: Vec<(Flight, Bytes)>,
}

pub(super) struct RecordAccumulator {
    limits: Limits,
    transactional: bool,
    compressor: Compressor,
    /// For the compressor to write into.
    spare: Vec<u8>,
    /// By topic and partition.
    topics: Vec<Vec<Slot>>,
    /// Partitions that have something to send or to wait for.
    busy: Vec<(u32, i32)>,
    /// Where the next request begins to look: nobody is always the last.
    turn: usize,
    /// Requests without an answer, by broker.
    in_flight: Vec<(i32, usize)>,
    buffers: Vec<Vec<u8>>,
    /// In batches that still grow, and in those that do not.
    growing_bytes: usize,
    waiting_bytes: usize,
    identity: Option<ProducerIdentity>,
    /// Nothing is sent before then.
    held_until: Option<Instant>,
    /// A request got no answer, and not everything is acknowledged since.
    lost: bool,
    /// Some partition has an offset for `take_acknowledged`, which a commit calls for each task.
    has_acknowledged: bool,
    round: u32,
    now: Instant,
    failure: Option<Failure>,
}

impl RecordAccumulator {
    pub(super) fn new(limits: Limits, transactional: bool, now: Instant) -> Self {
        Self {
            limits,
            transactional,
            compressor: Compressor::new(limits.codec, limits.level),
            spare: Vec::new(),
            topics: Vec::new(),
            busy: Vec::new(),
            turn: 0,
            in_flight: Vec::new(),
            buffers: Vec::new(),
            growing_bytes: 0,
            waiting_bytes: 0,
            identity: None,
            held_until: None,
            lost: false,
            has_acknowledged: false,
            round: 0,
            now,
            failure: None,
        }
    }

    pub(super) fn add_topic(&mut self) -> u32 {
        self.topics.push(Vec::new());
        self.topics.len() as u32 - 1
    }

    fn slot(&self, topic: u32, partition: i32) -> Option<&Slot> {
        self.topics.get(topic as usize)?.get(usize::try_from(partition).ok()?)
    }

    pub(super) fn partitions(&self, topic: u32) -> usize {
        self.topics.get(topic as usize).map_or(0, Vec::len)
    }

    /// Who leads the partitions of a topic. There may be more of them than before.
    pub(super) fn lead(&mut self, topic: u32, leaders: impl Iterator<Item = Option<i32>>) {
        let Some(slots) = self.topics.get_mut(topic as usize) else {
            return;
        };
        for (at, leader) in leaders.enumerate() {
            match slots.get_mut(at) {
                Some(slot) => slot.lead(leader),
                None => slots.push(Slot::new(leader)),
            }
        }
    }

    /// Under whom batches leave from here on. Their sequence numbers begin anew if it is another one.
    pub(super) fn identify(&mut self, identity: ProducerIdentity) {
        self.lost &= self.identity == Some(identity);
        self.identity = Some(identity);
    }

    pub(super) fn identity(&self) -> Option<ProducerIdentity> {
        self.identity
    }

    pub(super) fn hold_until(&mut self, at: Instant) {
        self.held_until = Some(at);
    }

    /// What time it is for the records that come now.
    pub(super) fn tick(&mut self, now: Instant) {
        self.now = now;
    }

    #[inline]
    pub(super) fn push(&mut self, record: &ProducerRecord<'_>, timestamp: i64) -> Pushed {
        let Some(slot) = slot_of(&mut self.topics, record.topic.0, record.partition) else {
            return Pushed::NoSuchPartition;
        };
        let size = record.key.map_or(0, <[u8]>::len)
            + record.value.map_or(0, <[u8]>::len)
            + record.headers.map_or(0, headers_length)
            + RECORD_OVERHEAD;
        if let Some((builder, _)) = &mut slot.open
            && builder.len() + size <= self.limits.batch_bytes.min(slot.size_limit)
            && self.growing_bytes + self.waiting_bytes + size <= self.limits.memory_bytes
        {
            let before = builder.len();
            builder.push(timestamp, record.key, record.value, record.headers);
            self.growing_bytes += builder.len() - before;
            return Pushed::Taken;
        }
        self.push_into_new(record, timestamp, size)
    }

    #[inline(never)]
    fn push_into_new(&mut self, record: &ProducerRecord<'_>, timestamp: i64, size: usize) -> Pushed {
        if size > self.limits.request_bytes {
            return Pushed::TooLarge(size);
        }
        let used = self.growing_bytes + self.waiting_bytes;
        if used > 0 && used + size > self.limits.memory_bytes {
            // Whoever waits for room must not wait for more records as well.
            if self.waiting_bytes < used / 2 {
                self.close_all();
            }
            return Pushed::Full;
        }
        let ripe = self.close(record.topic.0, record.partition);
        let mut builder = Builder::new(self.buffers.pop().unwrap_or_default());
        builder.push(timestamp, record.key, record.value, record.headers);
        self.growing_bytes += builder.len();
        let now = self.now;
        if let Some(slot) = slot_of(&mut self.topics, record.topic.0, record.partition) {
            slot.open = Some((builder, now));
            if !std::mem::replace(&mut slot.listed, true) {
                self.busy.push((record.topic.0, record.partition));
            }
        }
        if ripe { Pushed::Ripe } else { Pushed::Taken }
    }

    /// The batch of a partition gets no more records. False: there is none.
    fn close(&mut self, topic: u32, partition: i32) -> bool {
        let Some(slot) = slot_of(&mut self.topics, topic, partition) else {
            return false;
        };
        let Some((builder, since)) = slot.open.take() else {
            return false;
        };
        self.growing_bytes -= builder.len();
        let sealed = builder.seal(&mut self.compressor, &mut self.spare);
        self.waiting_bytes += sealed.bytes.len();
        slot.enqueue(Batch::new(sealed, since));
        true
    }

    /// Nothing waits for more records.
    pub(super) fn close_all(&mut self) {
        if self.growing_bytes > 0 {
            for at in 0..self.busy.len() {
                let (topic, partition) = self.busy[at];
                self.close(topic, partition);
            }
        }
    }

    /// Everything that was accepted is acknowledged.
    pub(super) fn is_empty(&self) -> bool {
        self.growing_bytes + self.waiting_bytes == 0
    }

    /// No request is without an answer, not even one that is nobody's any more.
    pub(super) fn is_quiet(&self) -> bool {
        self.in_flight.iter().all(|(_, requests)| *requests == 0)
    }

    /// A request without an answer may still be carried out, with records that nobody waits for any more. What was acknowledged
    /// since is known to its broker and not written again.
    pub(super) fn may_be_written_late(&self) -> bool {
        self.lost
    }

    /// Some broker that leads a partition with records.
    pub(super) fn any_leader(&self) -> Option<i32> {
        self.busy
            .iter()
            .find_map(|&(topic, partition)| self.slot(topic, partition)?.leader)
    }

    /// A topic has records without an acknowledgement.
    pub(super) fn waits_for(&self, topic: u32) -> bool {
        self.busy.iter().any(|(busy, _)| *busy == topic)
    }

    /// Partitions with records that are not part of the transaction yet.
    pub(super) fn to_add(&self) -> Vec<(u32, i32)> {
        let missing = |&(topic, partition): &(u32, i32)| {
            self.slot(topic, partition)
                .is_some_and(|slot| !slot.added && !slot.is_empty())
        };
        self.busy.iter().copied().filter(missing).collect()
    }

    pub(super) fn added(&mut self, partitions: &[(u32, i32)]) {
        for &(topic, partition) in partitions {
            if let Some(slot) = slot_of(&mut self.topics, topic, partition) {
                slot.added = true;
            }
        }
    }

    /// The next transaction has no partitions yet.
    pub(super) fn forget_added(&mut self) {
        self.topics.iter_mut().flatten().for_each(|slot| slot.added = false);
    }

    /// What may leave for one broker. Call until there is nothing. `added_only`: only partitions that were added to the
    /// transaction. `reachable`: whether a request to a broker could leave at once.
    pub(super) fn next_request(
        &mut self,
        now: Instant,
        added_only: bool,
        reachable: &mut dyn FnMut(i32) -> bool,
    ) -> Option<Request> {
        self.now = now;
        let identity = self.identity?;
        if self.held_until.is_some_and(|until| now < until) || self.failure.is_some() {
            return None;
        }
        self.held_until = None;
        self.turn = self.turn.wrapping_add(1);
        let mut request: Option<Request> = None;
        let mut total = 0;
        for step in 0..self.busy.len() {
            let (topic, partition) = self.busy[(self.turn + step) % self.busy.len()];
            let Some(slot) = slot_of(&mut self.topics, topic, partition) else {
                continue;
            };
            let Some(leader) = slot.leader else { continue };
            let other = request.as_ref().is_some_and(|request| request.node != leader);
            if other || !slot.may_send(now) || added_only && !slot.added || is_full(&self.in_flight, leader) {
                continue;
            }
            if slot.next_length().is_none() {
                let waited = |(_, since): &(Builder, Instant)| now >= *since + self.limits.linger;
                if !slot.open.as_ref().is_some_and(waited) || !self.close(topic, partition) {
                    continue;
                }
            }
            self.split_oversized(topic, partition);
            let Some(slot) = slot_of(&mut self.topics, topic, partition) else {
                continue;
            };
            let length = slot.next_length().unwrap_or(0);
            if total > 0 && total + length > self.limits.combined_bytes() {
                continue;
            }
            if request.is_none() && !reachable(leader) {
                continue;
            }
            let Some((bytes, sequence, first)) = slot.send(identity, self.transactional) else {
                continue;
            };
            total += length;
            let flight = Flight {
                topic,
                partition,
                sequence,
                first,
                round: self.round,
            };
            let request = request.get_or_insert_with(|| Request {
                node: leader,
                batches: Vec::new(),
            });
            request.batches.push((flight, bytes));
        }
        let mut request = request?;
        request
            .batches
            .sort_unstable_by_key(|(flight, _)| (flight.topic, flight.partition));
        match self.in_flight.iter_mut().find(|(node, _)| *node == request.node) {
            Some((_, requests)) => *requests += 1,
            None => self.in_flight.push((request.node, 1)),
        }
        Some(request)
    }

    /// What became of one batch of a request. Gives the verdict if it is more than this partition's business.
    pub(super) fn answered(&mut self, flight: Flight, reply: Reply, now: Instant) -> Option<Verdict> {
        self.lost |= matches!(reply, Reply::Lost)
            || matches!(reply, Reply::Code(code, _) if i32::from(code) == UNKNOWN_SERVER_ERROR);
        if flight.round != self.round {
            return None;
        }
        let slot = slot_of(&mut self.topics, flight.topic, flight.partition)?;
        slot.landed();
        let (verdict, code) = match reply {
            Reply::Lost => (Verdict::Again, 0),
            // Refused because one before it was, or is still on its way over another connection.
            Reply::Code(code, _) if i32::from(code) == OUT_OF_ORDER_SEQUENCE_NUMBER && !flight.first => {
                (Verdict::Again, 0)
            }
            Reply::Code(code, _) => (verdict(Call::Produce, code), code),
        };
        match (verdict, reply) {
            (Verdict::Done, Reply::Code(_, offset)) => {
                if let Some(batch) = slot.written(flight, (offset >= 0).then_some(offset)) {
                    self.waiting_bytes -= batch.length();
                    self.has_acknowledged = true;
                    self.recycle(batch);
                    self.lost &= !self.is_empty();
                }
            }
            // What is behind another batch is looked at when it is its turn.
            (Verdict::Split, _) if slot.is_front(flight) => self.too_large(flight),
            (Verdict::Failed(_), _) if slot.is_front(flight) => {
                self.fail(flight.topic, flight.partition, code.into(), None)
            }
            _ => {
                slot.refused = Some(code);
                slot.go_back();
            }
        }
        if let Some(slot) = slot_of(&mut self.topics, flight.topic, flight.partition) {
            slot.turn(now);
        }
        matches!(verdict, Verdict::Elsewhere | Verdict::Ambiguous).then_some(verdict)
    }

    /// A request has its answer, or never will have one; each of its batches was [`Self::answered`].
    pub(super) fn landed(&mut self, node: i32) {
        if let Some((_, requests)) = self.in_flight.iter_mut().find(|(known, _)| *known == node) {
            *requests = requests.saturating_sub(1);
        }
        let topics = &mut self.topics;
        self.busy.retain(|&(topic, partition)| {
            let Some(slot) = slot_of(topics, topic, partition) else {
                return false;
            };
            slot.listed = !slot.is_empty();
            slot.listed
        });
    }

    /// The first batch of a partition is larger than its topic allows.
    fn too_large(&mut self, flight: Flight) {
        let Flight { topic, partition, .. } = flight;
        let Some(front) = self.slot(topic, partition).and_then(Slot::front) else {
            return;
        };
        let (length, count) = (front.length(), front.count());
        if self.split(topic, partition, 0).is_none() {
            return self.fail(topic, partition, MESSAGE_TOO_LARGE, (count == 1).then_some(length));
        }
        // The rejected length exceeds max.message.bytes, so the limit never falls below half of that.
        for slot in self.topics.get_mut(topic as usize).into_iter().flatten() {
            slot.size_limit = slot.size_limit.min(length / 2);
        }
        if let Some(slot) = slot_of(&mut self.topics, topic, partition) {
            slot.go_back();
        }
    }

    /// Splits the next batch of a partition if it was closed before the limit of its topic was known.
    fn split_oversized(&mut self, topic: u32, partition: i32) {
        while let Some(at) = self.slot(topic, partition).and_then(Slot::oversized)
            && self.split(topic, partition, at).is_some()
        {}
    }

    /// Halves a queued batch. None: it cannot be split.
    fn split(&mut self, topic: u32, partition: i32, at: usize) -> Option<()> {
        let (identity, most) = (self.identity?, self.largest_batch());
        let slot = slot_of(&mut self.topics, topic, partition)?;
        let whole = slot.batch(at)?;
        let parts = split(whole.bytes(), most, &mut self.compressor)?;
        let after: usize = parts.iter().map(|part| part.bytes.len()).sum();
        self.waiting_bytes = self.waiting_bytes + after - whole.length();
        slot.replace(at, identity, self.transactional, parts);
        Some(())
    }

    fn fail(&mut self, topic: u32, partition: i32, code: i32, record_bytes: Option<usize>) {
        let slot = self.slot(topic, partition);
        let (records, refused) = (slot.map_or(0, Slot::records), slot.and_then(|slot| slot.refused));
        self.failure.get_or_insert(Failure {
            topic,
            partition,
            code,
            records,
            record_bytes,
            refused,
        });
    }

    /// The first failure. Nothing more is sent after it.
    pub(super) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// The batch the failure is about, if it is about one.
    pub(super) fn failed_batch(&self) -> Option<&[u8]> {
        let failure = self.failure.as_ref()?;
        Some(self.slot(failure.topic, failure.partition)?.front()?.bytes())
    }

    /// What a batch takes at most before it is compressed.
    pub(super) fn largest_batch(&self) -> usize {
        self.limits.batch_bytes.max(self.limits.request_bytes) * 2
    }

    fn recycle(&mut self, batch: Batch) {
        let length = batch.length();
        // Buffers that are much too large would make many quiet partitions expensive.
        if let Some(buffer) = batch.into_buffer()
            && buffer.capacity() <= length.saturating_mul(4)
            && self.buffers.len() * self.limits.batch_bytes < self.limits.memory_bytes
        {
            self.buffers.push(buffer);
        }
    }

    /// Gives up on records that have waited for too long.
    pub(super) fn expire(&mut self, now: Instant) {
        let late = self.busy.iter().copied().find(|&(topic, partition)| {
            let oldest = self.slot(topic, partition).and_then(Slot::oldest);
            oldest.is_some_and(|since| now >= since + self.limits.delivery)
        });
        if let Some((topic, partition)) = late {
            self.fail(topic, partition, DELIVERY_TIMED_OUT, None);
        }
    }

    /// When something is to be done even though nothing arrives. What was due before waits for an answer.
    pub(super) fn wake_at(&self, now: Instant) -> Option<Instant> {
        let times = self.busy.iter().flat_map(|&(topic, partition)| {
            self.slot(topic, partition).map_or([None; 3], |slot| {
                let ripe = slot.open.as_ref().map(|(_, since)| *since + self.limits.linger);
                let late = slot.oldest().map(|since| since + self.limits.delivery);
                [ripe, late, slot.resumes_at()]
            })
        });
        let held = self.held_until.filter(|_| !self.is_empty());
        times.chain([held]).flatten().filter(|at| *at > now).min()
    }

    /// Forgets everything that is not acknowledged, and the failure.
    pub(super) fn discard(&mut self) {
        self.round = self.round.wrapping_add(1);
        for &(topic, partition) in &self.busy {
            if let Some(slot) = slot_of(&mut self.topics, topic, partition) {
                slot.discard();
                slot.listed = false;
            }
        }
        self.busy.clear();
        (self.growing_bytes, self.waiting_bytes) = (0, 0);
        self.failure = None;
    }

    /// Highest acknowledged offset of each partition since the last call.
    pub(super) fn take_acknowledged(&mut self, f: &mut dyn FnMut(u32, i32, i64)) {
        if !std::mem::take(&mut self.has_acknowledged) {
            return;
        }
        for (topic, slots) in (0..).zip(&mut self.topics) {
            for (partition, slot) in (0..).zip(slots) {
                if let Some(offset) = slot.acknowledged.take() {
                    f(topic, partition, offset);
                }
            }
        }
    }
}

#[inline]
fn slot_of(topics: &mut [Vec<Slot>], topic: u32, partition: i32) -> Option<&mut Slot> {
    topics
        .get_mut(topic as usize)?
        .get_mut(usize::try_from(partition).ok()?)
}

/// Whether a broker has as many requests as may be in flight.
fn is_full(in_flight: &[(i32, usize)], node: i32) -> bool {
    in_flight
        .iter()
        .any(|(known, requests)| *known == node && *requests >= IN_FLIGHT)
}
