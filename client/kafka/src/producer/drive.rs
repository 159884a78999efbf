//! Sends the requests that the producer's two state machines, `RecordAccumulator` and `Transaction`, have ready.
//!
//! A transaction is *implicit* under `transaction.version` 2 (KIP-890), where a Produce request adds its partitions to
//! the transaction. Otherwise it is *explicit*, and the producer must send AddPartitionsToTxn first.
use std::time::{Duration, Instant};

use millstream_cluster::{ClusterError, ErrorClass, Result};

use super::{
    DELETED_TOPIC_TIMEOUT, NativeProducer,
    accumulator::{InFlightBatch, Reply},
    errors::Call,
    requests,
    transaction::{AccumulatorState, OperationResult, Transaction},
};
use crate::polled::brokers::{CoordinatorType, Purpose};

/// How often the delivery timeout is checked.
const DELIVERY_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Identifies the request that a response belongs to.
pub(super) enum Tag {
    Produce(Vec<InFlightBatch>),
    /// InitProducerId without a transactional ID.
    InitProducerId,
    /// A coordinator request, with the number of its transaction (`Transaction::number`).
    Coordinator(Call, u32),
}

impl NativeProducer {
    /// Sends requests and handles responses until there are none left.
    pub(super) fn advance(&mut self, now: Instant) {
        self.accumulator.set_now(now);
        loop {
            while let Some(event) = self.brokers.poll(now) {
                self.handle_response(event, now);
            }
            if let Some(error) = self.brokers.take_rejected_lookup() {
                self.failed.get_or_insert(error);
            }
            self.apply_metadata(now);
            match self.send_requests(now) {
                Ok(true) => {}
                Ok(false) => break,
                Err(error) => {
                    self.failed.get_or_insert(error);
                    break;
                }
            }
        }
        if now >= self.check_delivery_at {
            self.check_delivery_at = now + DELIVERY_CHECK_INTERVAL;
            self.accumulator.expire(now);
            self.report_failure(None);
        }
        let backoffs = self.transaction.as_ref().and_then(Transaction::wake_at);
        let producer_id_retry = (!self.accumulator.is_empty()).then_some(self.request_producer_id_at);
        let times = [backoffs, producer_id_retry, self.accumulator.wake_at(now)];
        let at = times.into_iter().flatten().filter(|at| *at > now).min();
        if let Some(at) = at {
            self.timer.set(at);
        }
    }

    /// Applies new metadata to the accumulator.
    fn apply_metadata(&mut self, now: Instant) {
        if self.applied_metadata_version == self.brokers.metadata_version() {
            return;
        }
        self.applied_metadata_version = self.brokers.metadata_version();
        for (topic_index, name) in (0..).zip(&self.topic_names) {
            let Some(topic) = self.brokers.topic(name) else {
                continue;
            };
            self.accumulator
                .set_leader(topic_index, topic.leaders.iter().map(|leader| leader.node));
            let is_deleted = topic
                .unknown_since
                .is_some_and(|since| now >= since + DELETED_TOPIC_TIMEOUT);
            if is_deleted && self.accumulator.has_records_for(topic_index) {
                let message = format!("records for topic {name} cannot be delivered: it does not exist any more");
                self.failed
                    .get_or_insert(ClusterError::new(ErrorClass::Fatal, 3, message));
            }
        }
    }

    /// Queues the requests that are due. Returns whether there are any, so that the connections must be polled.
    fn send_requests(&mut self, now: Instant) -> Result<bool> {
        if self.failed.is_some() {
            return Ok(false);
        }
        let mut queued = false;
        if self.transaction.is_some() {
            while let Some(call) = self.next_call(now) {
                if !self.send_to_coordinator(call, now)? {
                    break;
                }
                queued = true;
            }
            let records = self.accumulator_state();
            if let Some(transaction) = &mut self.transaction
                && transaction.end_locally(records)
            {
                self.operation_result = Some(OperationResult::Completed);
            }
            if let Some(transaction) = &mut self.transaction
                && transaction.abandon_if_unsafe(records)
            {
                let message = "records of the transaction were not acknowledged and may still be written; the next producer \
                     ends the transaction";
                self.failed = Some(ClusterError::new(ErrorClass::Unknown, 0, message));
            }
        } else if !self.is_requesting_producer_id
            && now >= self.request_producer_id_at
            && self.accumulator.identity().is_none()
        {
            queued = self.request_producer_id(now)?;
        }
        if self.transaction.as_ref().is_none_or(Transaction::may_send) {
            queued |= self.produce(now)?;
        }
        Ok(queued)
    }

    fn accumulator_state(&self) -> AccumulatorState {
        let explicit = self
            .transaction
            .as_ref()
            .is_some_and(|transaction| !transaction.is_implicit());
        AccumulatorState {
            has_partitions_to_add: explicit && !self.accumulator.partitions_to_add().is_empty(),
            all_acknowledged: self.accumulator.is_empty(),
            nothing_in_flight: self.accumulator.nothing_in_flight(),
            has_lost_response: self.accumulator.may_be_written_late(),
        }
    }

    fn next_call(&self, now: Instant) -> Option<Call> {
        self.transaction.as_ref()?.next_call(self.accumulator_state(), now)
    }

    /// Requests a producer ID. Any broker can assign it, so the request goes to a leader that has records waiting.
    fn request_producer_id(&mut self, now: Instant) -> Result<bool> {
        let Some(node) = self.accumulator.any_leader() else {
            return Ok(false);
        };
        let Some(channel) = self.brokers.channel(node, Purpose::Produce, now) else {
            return Ok(false);
        };
        let request = requests::init_producer_id(None, self.transaction_timeout_ms, None);
        channel.request(&request, requests::INIT_IDEMPOTENT, Tag::InitProducerId, now)?;
        self.is_requesting_producer_id = true;
        Ok(true)
    }

    fn produce(&mut self, now: Instant) -> Result<bool> {
        let implicit = self.transaction.as_ref().map(Transaction::is_implicit);
        let versions = match implicit {
            None => requests::PRODUCE,
            Some(true) => requests::PRODUCE_IMPLICIT,
            Some(false) => requests::PRODUCE_EXPLICIT,
        };
        let mut queued = false;
        loop {
            let brokers = &mut self.brokers;
            let mut reachable = |node| brokers.channel(node, Purpose::Produce, now).is_some();
            let request = self
                .accumulator
                .next_request(now, implicit == Some(false), &mut reachable);
            let Some(request) = request else {
                return Ok(queued);
            };
            let sent_batches: Vec<InFlightBatch> = request.batches.iter().map(|(sent_batch, _)| *sent_batch).collect();
            let Some(channel) = self.brokers.channel(request.node, Purpose::Produce, now) else {
                for sent_batch in sent_batches {
                    self.accumulator.handle_response(sent_batch, Reply::Lost, now);
                }
                self.accumulator.request_completed(request.node);
                return Ok(queued);
            };
            let frame = channel.frame::<kafka_protocol::messages::ProduceRequest>(versions)?;
            let (names, id) = (&self.topic_names, self.transactional_id.as_deref());
            let timeout = self.produce_timeout;
            // The broker's replication timeout is slightly shorter, so that its error arrives before the client times
            // out.
            let replication_ms = i32::try_from(timeout.as_millis() * 5 / 6).unwrap_or(i32::MAX);
            channel.write(frame, Tag::Produce(sent_batches), now + timeout, |body| {
                let name = |topic: u32| names.get(topic as usize).map_or("", |name| &**name);
                requests::produce(body, frame.version, id, replication_ms, &request.batches, name);
                Ok(())
            })?;
            if let Some(transaction) = &mut self.transaction {
                transaction.batch_sent();
                self.first_send_delay.record_send(now);
            }
            queued = true;
        }
    }

    /// Sends a request to a coordinator. Returns `false` while the coordinator is being looked up or connected to.
    fn send_to_coordinator(&mut self, call: Call, now: Instant) -> Result<bool> {
        let (Some(transaction), Some(id)) = (&mut self.transaction, self.transactional_id.as_deref()) else {
            return Ok(false);
        };
        let group = transaction.offsets().map(|(_, group)| group.group_id.clone());
        let group = group.as_deref().unwrap_or_default();
        let (key_type, key, purpose) = match call {
            Call::CommitOffsets => (CoordinatorType::Group, group, Purpose::Group),
            _ => (CoordinatorType::Transaction, id, Purpose::Transaction),
        };
        let Some(node) = self.brokers.coordinator(key_type, key) else {
            return Ok(false);
        };
        let Some(channel) = self.brokers.channel(node, purpose, now) else {
            return Ok(false);
        };
        if call == Call::Initialise && transaction.identity().is_none() {
            // Implicit transactions need recent versions of Produce (API key 0), EndTxn (26) and TxnOffsetCommit (28).
            // Unless the broker reports support, use explicit transactions, which work with every broker.
            let api_versions = channel.api_versions();
            let versions = api_versions.version(0, requests::PRODUCE_IMPLICIT).is_some()
                && api_versions.version(26, requests::END_IMPLICIT).is_some()
                && api_versions.version(28, requests::COMMIT_OFFSETS_IMPLICIT).is_some();
            transaction.set_implicit(versions && api_versions.finalized_level("transaction.version") >= Some(2));
        }
        let (implicit, tag) = (transaction.is_implicit(), Tag::Coordinator(call, transaction.number()));
        let choose_versions = |new, old| if implicit { new } else { old };
        let identity = transaction.identity();
        match (call, identity) {
            (Call::Initialise, current_identity) => {
                let request = requests::init_producer_id(Some(id), self.transaction_timeout_ms, current_identity);
                channel.request(&request, requests::INIT_PRODUCER_ID, tag, now)?;
            }
            (Call::AddPartitions, Some(producer)) => {
                let names = &self.topic_names;
                let name = |topic: u32| names.get(topic as usize).map_or("", |name| &**name);
                self.partitions_being_added = self.accumulator.partitions_to_add();
                let request = requests::add_partitions(id, producer, &self.partitions_being_added, name);
                channel.request(&request, requests::ADD_PARTITIONS, tag, now)?;
            }
            (Call::AddOffsets, Some(producer)) => {
                let request = requests::add_offsets(id, producer, group);
                channel.request(&request, requests::ADD_OFFSETS, tag, now)?;
            }
            (Call::CommitOffsets, Some(producer)) => {
                let Some((offsets, group)) = transaction.offsets() else {
                    return Ok(false);
                };
                let request = requests::commit_offsets(id, producer, offsets, group);
                let versions = choose_versions(requests::COMMIT_OFFSETS_IMPLICIT, requests::COMMIT_OFFSETS_EXPLICIT);
                channel.request(&request, versions, tag, now)?;
            }
            (Call::End, Some(producer)) => {
                let request = requests::end(id, producer, transaction.is_committing());
                let versions = choose_versions(requests::END_IMPLICIT, requests::END_EXPLICIT);
                channel.request(&request, versions, tag, now)?;
            }
            (Call::Produce, _) | (_, None) => return Ok(false),
        }
        transaction.request_sent(call);
        Ok(true)
    }
}
