//! The sans-I/O buffer of unacknowledged records, which decides what to send and when.
//!
//! Each partition collects records in a batch until it is full or has lingered long enough.
//! [`RecordAccumulator::next_request`] drains the ready batches for one broker, and
//! [`RecordAccumulator::handle_response`] accepts responses in any order. Accepted records are acknowledged once and
//! in order. If a record cannot be delivered, the accumulator reports one `Failure` and sends nothing more.
//!
//! A batch is *open* while it accepts records, and *closed* once it is sealed for sending. A partition is identified by
//! a `(u32, i32)`: the topic's index from `add_topic`, and the partition number.
mod queue;
#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use bytes::Bytes;
use millstream_cluster::internal::{ProducerRecord, codes::*};
pub(super) use queue::InFlightBatch;
use queue::{Batch, MAX_IN_FLIGHT, PartitionQueue};

use super::errors::{Call, ErrorAction, error_action};
use crate::batch::{
    compression::{Codec, Compressor},
    encode::{Builder, ProducerIdentity, max_record_bytes},
    split::split,
};

/// Size and time limits for batching.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The size at which a batch is full.
    pub(crate) batch_bytes: usize,
    /// How long a batch waits for more records.
    pub(crate) linger: Duration,
    /// The maximum size of a record. It also limits a request, unless a single batch is larger.
    pub(crate) request_bytes: usize,
    /// The maximum size of all unacknowledged records.
    pub(crate) memory_bytes: usize,
    /// The time within which an accepted record must be acknowledged.
    pub(crate) delivery_timeout: Duration,
    pub(crate) codec: Codec,
    pub(crate) level: Option<i32>,
}

impl Limits {
    /// Returns the maximum total size of the batches in one request.
    ///
    /// A `request_bytes` below Kafka's default usually comes from a service such as Event Hubs, which applies the limit
    /// to the whole request. In that case some room is left for the request's own fields.
    fn max_total_batch_bytes(&self) -> usize {
        match self.request_bytes {
            bytes if bytes < 1 << 20 => bytes - bytes / 32,
            bytes => bytes,
        }
    }
}

/// The result of appending a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PushResult {
    Appended,
    /// The record was accepted and closed a full batch, which may now be sent.
    BatchReady,
    Full,
    NoSuchPartition,
    /// The record has this many bytes, which exceeds the request size limit.
    TooLarge(usize),
}

/// The broker's response for one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// Kafka's error code, and the base offset if the code is 0.
    Code(i16, i64),
    /// There was no response, so the batch may or may not have been written.
    Lost,
}

/// A partition whose records cannot be delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) topic: u32,
    pub(super) partition: i32,
    pub(super) code: i32,
    /// The number of unacknowledged records, including those in later batches.
    pub(super) records: u64,
    /// The size of the record, if a single record is too large for the topic.
    pub(super) record_bytes: Option<usize>,
    /// The result of the last attempt: Kafka's error code, or 0 for a lost connection.
    pub(super) last_error_code: Option<i16>,
}

/// The batches for one broker: at most one per partition, sorted by topic and partition.
pub(super) struct Request {
    pub(super) node: i32,
    pub(super) batches: Vec<(InFlightBatch, Bytes)>,
}

pub(super) struct RecordAccumulator {
    limits: Limits,
    transactional: bool,
    compressor: Compressor,
    /// A scratch buffer for the compressor.
    compression_buffer: Vec<u8>,
    /// Indexed by topic and partition.
    topics: Vec<Vec<PartitionQueue>>,
    /// The partitions that have unacknowledged records.
    non_empty: Vec<(u32, i32)>,
    /// The index in `non_empty` at which the next request starts. It rotates so that no partition starves.
    next_start: usize,
    /// The number of requests in flight, by broker.
    in_flight: Vec<(i32, usize)>,
    free_buffers: Vec<Vec<u8>>,
    /// The total size of the open batches. `closed_bytes` is the total size of the closed ones.
    open_bytes: usize,
    closed_bytes: usize,
    identity: Option<ProducerIdentity>,
    /// Nothing is sent before this time. The module `first_send_delay` explains why a transaction starts with a delay.
    held_until: Option<Instant>,
    /// The delivery timeout is measured from this time at the earliest.
    timeouts_from: Instant,
    /// For each topic of copies, the size above which a record is compressed on its own.
    copy_limits: Vec<Option<usize>>,
    /// The uncompressed size of the largest such record.
    largest_copy: usize,
    /// Batches that were opened by this time do not linger.
    flushed_at: Option<Instant>,
    /// Whether a Produce response was lost. It is cleared when all records are acknowledged or the identity changes.
    has_lost_response: bool,
    /// Whether any partition has an offset for `take_acknowledged`. A commit calls that method once per task, and this
    /// flag saves most of those calls a scan of all partitions.
    has_acknowledged: bool,
    /// The number of calls of `discard`. A response to a batch that was sent under a lower count is ignored.
    discard_count: u32,
    now: Instant,
    failure: Option<Failure>,
}

impl RecordAccumulator {
    pub(super) fn new(limits: Limits, transactional: bool, now: Instant) -> Self {
        Self {
            limits,
            transactional,
            compressor: Compressor::new(limits.codec, limits.level),
            compression_buffer: Vec::new(),
            topics: Vec::new(),
            non_empty: Vec::new(),
            next_start: 0,
            in_flight: Vec::new(),
            free_buffers: Vec::new(),
            open_bytes: 0,
            closed_bytes: 0,
            identity: None,
            held_until: None,
            timeouts_from: now,
            copy_limits: Vec::new(),
            largest_copy: 0,
            flushed_at: None,
            has_lost_response: false,
            has_acknowledged: false,
            discard_count: 0,
            now,
            failure: None,
        }
    }

    pub(super) fn add_topic(&mut self) -> u32 {
        self.topics.push(Vec::new());
        self.copy_limits.push(None);
        self.topics.len() as u32 - 1
    }

    /// See [`Producer::accept_copies`](millstream_cluster::internal::Producer::accept_copies).
    pub(super) fn accept_copies(&mut self, topic: u32, max_bytes: usize) {
        if let Some(limit) = self.copy_limits.get_mut(topic as usize) {
            *limit = Some(max_bytes.min(self.limits.request_bytes));
        }
        self.limit_batches_of_copies(topic);
    }

    pub(super) fn copy_limit(&self, topic: u32) -> Option<usize> {
        *self.copy_limits.get(topic as usize)?
    }

    /// Keeps a record that must be compressed out of the open batch.
    fn limit_batches_of_copies(&mut self, topic: u32) {
        let Some(limit) = self.copy_limit(topic) else { return };
        for queue in self.topics.get_mut(topic as usize).into_iter().flatten() {
            queue.size_limit = queue.size_limit.min(limit);
        }
    }

    /// Keeps a quota's delay out of the delivery timeout. That of a transaction stays, because its coordinator aborts it.
    pub(super) fn await_quota(&mut self, until: Instant) {
        if !self.transactional {
            self.timeouts_from = self.timeouts_from.max(until);
        }
    }

    fn delivery_deadline(&self, queue: &PartitionQueue) -> Option<Instant> {
        Some(queue.oldest_at()?.max(self.timeouts_from) + self.limits.delivery_timeout)
    }

    fn queue(&self, topic: u32, partition: i32) -> Option<&PartitionQueue> {
        self.topics.get(topic as usize)?.get(usize::try_from(partition).ok()?)
    }

    pub(super) fn partitions(&self, topic: u32) -> usize {
        self.topics.get(topic as usize).map_or(0, Vec::len)
    }

    /// Updates the leaders of a topic's partitions, and adds any new partitions.
    pub(super) fn set_leader(&mut self, topic: u32, leaders: impl Iterator<Item = Option<i32>>) {
        let Some(queues) = self.topics.get_mut(topic as usize) else {
            return;
        };
        for (at, leader) in leaders.enumerate() {
            match queues.get_mut(at) {
                Some(queue) => queue.set_leader(leader),
                None => queues.push(PartitionQueue::new(leader)),
            }
        }
        self.limit_batches_of_copies(topic);
    }

    /// Sets the producer ID and epoch for later batches. A different identity restarts the sequence numbers.
    pub(super) fn set_identity(&mut self, identity: ProducerIdentity) {
        self.has_lost_response &= self.identity == Some(identity);
        self.identity = Some(identity);
    }

    pub(super) fn identity(&self) -> Option<ProducerIdentity> {
        self.identity
    }

    pub(super) fn hold_until(&mut self, at: Instant) {
        self.held_until = Some(at);
    }

    /// Sets the arrival time for the records that follow.
    pub(super) fn set_now(&mut self, now: Instant) {
        self.now = now;
    }

    #[inline]
    pub(super) fn push(&mut self, record: &ProducerRecord<'_>, timestamp: i64) -> PushResult {
        let Some(queue) = queue_mut(&mut self.topics, record.topic.0, record.partition) else {
            return PushResult::NoSuchPartition;
        };
        let size = max_record_bytes(record);
        if let Some((builder, _)) = &mut queue.open
            && builder.len() + size <= self.limits.batch_bytes.min(queue.size_limit)
            && self.open_bytes + self.closed_bytes + size <= self.limits.memory_bytes
        {
            let before = builder.len();
            builder.push(timestamp, record.key, record.value, record.headers);
            self.open_bytes += builder.len() - before;
            return PushResult::Appended;
        }
        self.push_into_new(record, timestamp, size)
    }

    #[inline(never)]
    fn push_into_new(&mut self, record: &ProducerRecord<'_>, timestamp: i64, size: usize) -> PushResult {
        let copy_limit = self.copy_limit(record.topic.0);
        if size > self.limits.request_bytes && copy_limit.is_none() {
            return PushResult::TooLarge(size);
        }
        let used_bytes = self.open_bytes + self.closed_bytes;
        if used_bytes > 0 && used_bytes + size > self.limits.memory_bytes {
            // The caller must wait for memory. If open batches hold most of the memory, send them without lingering.
            if self.closed_bytes < used_bytes / 2 {
                self.close_all();
            }
            return PushResult::Full;
        }
        let closed_batch = self.close(record.topic.0, record.partition);
        let mut builder = Builder::new(self.free_buffers.pop().unwrap_or_default());
        let last_bytes = (self.queue(record.topic.0, record.partition)).map_or(0, |queue| queue.last_open_bytes);
        builder.expect(last_bytes.min(self.limits.batch_bytes));
        builder.push(timestamp, record.key, record.value, record.headers);
        let (now, exceeded) = (self.now, copy_limit.filter(|limit| builder.len() > *limit));
        if let Some(queue) = queue_mut(&mut self.topics, record.topic.0, record.partition) {
            if let Some(limit) = exceeded {
                let sealed = builder.seal_within(limit);
                self.largest_copy = self.largest_copy.max(size);
                self.closed_bytes += sealed.bytes.len();
                queue.enqueue(Batch::new(sealed, now));
            } else {
                self.open_bytes += builder.len();
                queue.open = Some((builder, now));
            }
            if !std::mem::replace(&mut queue.is_listed_non_empty, true) {
                self.non_empty.push((record.topic.0, record.partition));
            }
        }
        if closed_batch || exceeded.is_some() {
            PushResult::BatchReady
        } else {
            PushResult::Appended
        }
    }

    /// Closes the open batch of a partition. Returns `false` if there is none.
    fn close(&mut self, topic: u32, partition: i32) -> bool {
        let Some(queue) = queue_mut(&mut self.topics, topic, partition) else {
            return false;
        };
        let Some((builder, since)) = queue.open.take() else {
            return false;
        };
        self.open_bytes -= builder.len();
        queue.last_open_bytes = builder.len();
        let sealed = builder.seal(&mut self.compressor, &mut self.compression_buffer);
        self.closed_bytes += sealed.bytes.len();
        queue.enqueue(Batch::new(sealed, since));
        true
    }

    /// Ends the linger of all open batches, but leaves them open until a request can be sent. If they were closed here,
    /// a caller that flushes faster than the broker responds would queue one request per record.
    pub(super) fn flush(&mut self) {
        self.flushed_at = Some(self.now);
    }

    /// Closes all open batches, so that they are sent without lingering.
    pub(super) fn close_all(&mut self) {
        if self.open_bytes > 0 {
            for at in 0..self.non_empty.len() {
                let (topic, partition) = self.non_empty[at];
                self.close(topic, partition);
            }
        }
    }

    /// Returns whether every accepted record has been acknowledged.
    pub(super) fn is_empty(&self) -> bool {
        self.open_bytes + self.closed_bytes == 0
    }

    /// Returns whether no request is in flight, including those with discarded batches.
    pub(super) fn nothing_in_flight(&self) -> bool {
        self.in_flight.iter().all(|(_, requests)| *requests == 0)
    }

    /// Returns whether discarded records could still be written. A Produce request whose response was lost may reach
    /// the broker late. That is harmless only if its batches have since been resent and acknowledged, because the
    /// broker then recognizes them as duplicates.
    pub(super) fn may_be_written_late(&self) -> bool {
        self.has_lost_response
    }

    /// Returns the leader of any partition that has records.
    pub(super) fn any_leader(&self) -> Option<i32> {
        self.non_empty
            .iter()
            .find_map(|&(topic, partition)| self.queue(topic, partition)?.leader)
    }

    /// Returns whether a topic has unacknowledged records.
    pub(super) fn has_records_for(&self, topic: u32) -> bool {
        self.non_empty.iter().any(|(listed_topic, _)| *listed_topic == topic)
    }

    /// Returns the partitions that have records but have not been added to the transaction.
    pub(super) fn partitions_to_add(&self) -> Vec<(u32, i32)> {
        let needs_adding = |&(topic, partition): &(u32, i32)| {
            self.queue(topic, partition)
                .is_some_and(|queue| !queue.is_in_transaction && !queue.is_empty())
        };
        self.non_empty.iter().copied().filter(needs_adding).collect()
    }

    pub(super) fn mark_in_transaction(&mut self, partitions: &[(u32, i32)]) {
        for &(topic, partition) in partitions {
            if let Some(queue) = queue_mut(&mut self.topics, topic, partition) {
                queue.is_in_transaction = true;
            }
        }
    }

    /// Resets the added partitions for a new transaction.
    pub(super) fn clear_transaction_partitions(&mut self) {
        self.topics
            .iter_mut()
            .flatten()
            .for_each(|queue| queue.is_in_transaction = false);
    }

    /// Drains the ready batches for one broker. Call it until it returns `None`.
    ///
    /// `added_only` skips partitions that have not been added to the transaction. `reachable` returns whether a request
    /// to a broker could be sent immediately.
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
        self.next_start = self.next_start.wrapping_add(1);
        let mut request: Option<Request> = None;
        let mut total = 0;
        for step in 0..self.non_empty.len() {
            let (topic, partition) = self.non_empty[(self.next_start + step) % self.non_empty.len()];
            let Some(queue) = queue_mut(&mut self.topics, topic, partition) else {
                continue;
            };
            let Some(leader) = queue.leader else { continue };
            let is_for_other_broker = request.as_ref().is_some_and(|request| request.node != leader);
            if is_for_other_broker
                || !queue.may_send(now)
                || added_only && !queue.is_in_transaction
                || has_max_in_flight(&self.in_flight, leader)
            {
                continue;
            }
            let has_lingered =
                |(_, since): &(Builder, Instant)| now >= *since + self.limits.linger || Some(*since) <= self.flushed_at;
            let has_closed = queue.next_length().is_some();
            let is_ready = has_closed || queue.open.as_ref().is_some_and(has_lingered);
            if !is_ready || (request.is_none() && !reachable(leader)) {
                continue;
            }
            if !has_closed {
                self.close(topic, partition);
            }
            self.split_oversized(topic, partition);
            let Some(queue) = queue_mut(&mut self.topics, topic, partition) else {
                continue;
            };
            let length = queue.next_length().unwrap_or(0);
            if total > 0 && total + length > self.limits.max_total_batch_bytes() {
                continue;
            }
            let Some((bytes, sequence, was_oldest)) = queue.send(identity, self.transactional) else {
                continue;
            };
            total += length;
            let sent_batch = InFlightBatch {
                topic,
                partition,
                sequence,
                was_oldest,
                discard_count: self.discard_count,
            };
            let request = request.get_or_insert_with(|| Request {
                node: leader,
                batches: Vec::new(),
            });
            request.batches.push((sent_batch, bytes));
        }
        let mut request = request?;
        request
            .batches
            .sort_unstable_by_key(|(sent_batch, _)| (sent_batch.topic, sent_batch.partition));
        match self.in_flight.iter_mut().find(|(node, _)| *node == request.node) {
            Some((_, requests)) => *requests += 1,
            None => self.in_flight.push((request.node, 1)),
        }
        Some(request)
    }

    /// Applies the response for one batch. Returns the action if it affects more than this partition.
    pub(super) fn handle_response(
        &mut self,
        sent_batch: InFlightBatch,
        reply: Reply,
        now: Instant,
    ) -> Option<ErrorAction> {
        self.has_lost_response |= matches!(reply, Reply::Lost)
            || matches!(reply, Reply::Code(code, _) if i32::from(code) == UNKNOWN_SERVER_ERROR);
        if sent_batch.discard_count != self.discard_count {
            return None;
        }
        let queue = queue_mut(&mut self.topics, sent_batch.topic, sent_batch.partition)?;
        queue.request_completed();
        let (action, code) = match reply {
            Reply::Lost => (ErrorAction::Retry, 0),
            // An earlier batch was unacknowledged when this batch was sent. The gap only means that the earlier
            // batch was rejected, or is still in flight on another connection.
            Reply::Code(code, _) if i32::from(code) == OUT_OF_ORDER_SEQUENCE_NUMBER && !sent_batch.was_oldest => {
                (ErrorAction::Retry, 0)
            }
            Reply::Code(code, _) => (error_action(Call::Produce, code), code),
        };
        match (action, reply) {
            (ErrorAction::Done, Reply::Code(_, offset)) => {
                if let Some(batch) = queue.acknowledge(sent_batch, (offset >= 0).then_some(offset)) {
                    self.closed_bytes -= batch.length();
                    self.has_acknowledged = true;
                    self.recycle(batch);
                    self.has_lost_response &= !self.is_empty();
                }
            }
            // Split or fail only the oldest unacknowledged batch. A later batch is resent, and receives the same error
            // again once it is the oldest.
            (ErrorAction::Split, _) if queue.is_front(sent_batch) => self.split_rejected_batch(sent_batch),
            (ErrorAction::Failed(_), _) if queue.is_front(sent_batch) => {
                self.fail(sent_batch.topic, sent_batch.partition, code.into(), None)
            }
            _ => {
                queue.last_error_code = Some(code);
                queue.rewind();
            }
        }
        if let Some(queue) = queue_mut(&mut self.topics, sent_batch.topic, sent_batch.partition) {
            queue.finish_rewind(now);
        }
        matches!(action, ErrorAction::Rediscover | ErrorAction::Ambiguous).then_some(action)
    }

    /// Completes a request, with or without a response, after [`Self::handle_response`] was called for each of its
    /// batches.
    pub(super) fn request_completed(&mut self, node: i32) {
        if let Some((_, requests)) = self.in_flight.iter_mut().find(|(known, _)| *known == node) {
            *requests = requests.saturating_sub(1);
        }
        let topics = &mut self.topics;
        self.non_empty.retain(|&(topic, partition)| {
            let Some(queue) = queue_mut(topics, topic, partition) else {
                return false;
            };
            queue.is_listed_non_empty = !queue.is_empty();
            queue.is_listed_non_empty
        });
    }

    /// Splits the oldest unacknowledged batch, which exceeds its topic's size limit. Fails if it cannot.
    fn split_rejected_batch(&mut self, sent_batch: InFlightBatch) {
        let InFlightBatch { topic, partition, .. } = sent_batch;
        let Some(front) = self.queue(topic, partition).and_then(PartitionQueue::front) else {
            return;
        };
        let (length, count) = (front.length(), front.count());
        if self.split(topic, partition, 0).is_none() {
            return self.fail(topic, partition, MESSAGE_TOO_LARGE, (count == 1).then_some(length));
        }
        // Limit later batches of the topic to half of the rejected length. That length exceeds `max.message.bytes`, so
        // the new limit is never less than half of what the topic allows.
        for queue in self.topics.get_mut(topic as usize).into_iter().flatten() {
            queue.size_limit = queue.size_limit.min(length / 2);
        }
        if let Some(queue) = queue_mut(&mut self.topics, topic, partition) {
            queue.rewind();
        }
    }

    /// Splits the next batch of a partition if it exceeds `size_limit`, which was lowered after the batch was filled.
    fn split_oversized(&mut self, topic: u32, partition: i32) {
        while let Some(at) = self.queue(topic, partition).and_then(PartitionQueue::oversized_index)
            && self.split(topic, partition, at).is_some()
        {}
    }

    /// Halves a queued batch. Returns `None` if it cannot be split.
    fn split(&mut self, topic: u32, partition: i32, at: usize) -> Option<()> {
        let (identity, max_batch_bytes) = (self.identity?, self.largest_batch());
        let queue = queue_mut(&mut self.topics, topic, partition)?;
        let whole = queue.batch(at)?;
        let parts = split(whole.bytes(), max_batch_bytes, &mut self.compressor)?;
        let bytes_after_split: usize = parts.iter().map(|part| part.bytes.len()).sum();
        self.closed_bytes = self.closed_bytes + bytes_after_split - whole.length();
        queue.replace(at, identity, self.transactional, parts);
        Some(())
    }

    fn fail(&mut self, topic: u32, partition: i32, code: i32, record_bytes: Option<usize>) {
        let queue = self.queue(topic, partition);
        let (records, last_error_code) = (
            queue.map_or(0, PartitionQueue::records),
            queue.and_then(|queue| queue.last_error_code),
        );
        self.failure.get_or_insert(Failure {
            topic,
            partition,
            code,
            records,
            record_bytes,
            last_error_code,
        });
    }

    /// Returns the first failure. Nothing is sent after it.
    pub(super) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Returns the batch that caused the failure, if there is one.
    pub(super) fn failed_batch(&self) -> Option<&[u8]> {
        let failure = self.failure.as_ref()?;
        Some(self.queue(failure.topic, failure.partition)?.front()?.bytes())
    }

    /// Returns an upper bound on the uncompressed size of a batch.
    pub(super) fn largest_batch(&self) -> usize {
        self.limits
            .batch_bytes
            .max(self.limits.request_bytes)
            .max(self.largest_copy)
            * 2
    }

    fn recycle(&mut self, batch: Batch) {
        let length = batch.length();
        // Reusing oversized buffers would waste memory on low-volume partitions.
        if let Some(buffer) = batch.into_buffer()
            && buffer.capacity() <= length.saturating_mul(4)
            && self.free_buffers.len() * self.limits.batch_bytes < self.limits.memory_bytes
        {
            self.free_buffers.push(buffer);
        }
    }

    /// Fails a partition whose oldest record has exceeded the delivery timeout.
    pub(super) fn expire(&mut self, now: Instant) {
        let expired_partition = self.non_empty.iter().copied().find(|&(topic, partition)| {
            let deadline = self
                .queue(topic, partition)
                .and_then(|queue| self.delivery_deadline(queue));
            deadline.is_some_and(|deadline| now >= deadline)
        });
        if let Some((topic, partition)) = expired_partition {
            self.fail(topic, partition, DELIVERY_TIMED_OUT, None);
        }
    }

    /// Returns the next deadline after `now`. A deadline that has passed needs no timer. If its batch is still unsent,
    /// the batch is waiting for a broker's response, and that response wakes the producer.
    pub(super) fn wake_at(&self, now: Instant) -> Option<Instant> {
        let times = self.non_empty.iter().flat_map(|&(topic, partition)| {
            self.queue(topic, partition).map_or([None; 3], |queue| {
                let linger_end = queue.open.as_ref().map(|(_, since)| *since + self.limits.linger);
                [linger_end, self.delivery_deadline(queue), queue.resumes_at()]
            })
        });
        let hold_end = self.held_until.filter(|_| !self.is_empty());
        times.chain([hold_end]).flatten().filter(|at| *at > now).min()
    }

    /// Discards all unacknowledged records and clears the failure.
    pub(super) fn discard(&mut self) {
        self.discard_count = self.discard_count.wrapping_add(1);
        for &(topic, partition) in &self.non_empty {
            if let Some(queue) = queue_mut(&mut self.topics, topic, partition) {
                queue.discard();
                queue.is_listed_non_empty = false;
            }
        }
        self.non_empty.clear();
        (self.open_bytes, self.closed_bytes) = (0, 0);
        self.failure = None;
    }

    /// Calls `f` with the highest offset acknowledged in each partition since the last call.
    pub(super) fn take_acknowledged(&mut self, f: &mut dyn FnMut(u32, i32, i64)) {
        if !std::mem::take(&mut self.has_acknowledged) {
            return;
        }
        for (topic, queues) in (0..).zip(&mut self.topics) {
            for (partition, queue) in (0..).zip(queues) {
                if let Some(offset) = queue.acknowledged.take() {
                    f(topic, partition, offset);
                }
            }
        }
    }
}

#[inline]
fn queue_mut(topics: &mut [Vec<PartitionQueue>], topic: u32, partition: i32) -> Option<&mut PartitionQueue> {
    topics
        .get_mut(topic as usize)?
        .get_mut(usize::try_from(partition).ok()?)
}

/// Returns whether a broker has the maximum number of requests in flight.
fn has_max_in_flight(in_flight: &[(i32, usize)], node: i32) -> bool {
    in_flight
        .iter()
        .any(|(known, requests)| *known == node && *requests >= MAX_IN_FLIGHT)
}
