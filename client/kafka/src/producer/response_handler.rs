//! Handles broker responses for the producer.
use std::time::{Duration, Instant};

use kafka_protocol::messages::ApiKey;
use millstream_cluster::{
    ClusterError, ErrorClass, Result,
    internal::{
        Step,
        codes::{DELIVERY_TIMED_OUT, NOT_SENT, UNKNOWN_SERVER_ERROR},
        failpoint::fail_point,
    },
};

use super::{
    NativeProducer,
    accumulator::{InFlightBatch, Reply},
    drive::Tag,
    errors::{Call, ErrorAction, describe, error_action},
    rejected::rejected_records,
    requests::{self, ErrorDetail},
    transaction::{OperationResult, RequestOutcome, Transaction},
};
use crate::{
    connection::codes::{is_record_error, is_retriable, warn_of_retry},
    polled::{
        brokers::{BrokerResponse, CoordinatorType, Purpose},
        channel::Response,
    },
};

/// The backoff between two attempts to get a producer ID.
const INIT_BACKOFF: Duration = Duration::from_millis(20);

impl NativeProducer {
    pub(super) fn handle_response(&mut self, event: BrokerResponse<Tag>, now: Instant) {
        let BrokerResponse { node, response } = event;
        let Response { tag, version, body, .. } = response;
        match tag {
            Tag::Produce(sent_batches) => self.handle_produce_response(node, &sent_batches, version, body, now),
            Tag::InitProducerId => {
                self.is_requesting_producer_id = false;
                self.request_producer_id_at = now + INIT_BACKOFF;
                let read = body.and_then(|body| requests::decode_coordinator_response(Call::Initialise, body, version));
                match read.inspect(|(code, _)| self.limit_retries(Call::Initialise, *code, now)) {
                    Ok((_, Some(identity))) => self.accumulator.set_identity(identity),
                    Ok((code, None)) => {
                        if let ErrorAction::Failed(class) = error_action(Call::Initialise, code) {
                            let message = format!("no producer id: {}", describe(code.into()));
                            self.failed
                                .get_or_insert(ClusterError::new(class, code.into(), message));
                        }
                    }
                    Err(error) => tracing::debug!(%error, "retrying the request for a producer ID"),
                }
            }
            Tag::Coordinator(call, transaction_number) => {
                self.handle_coordinator_response(call, transaction_number, version, body, now)
            }
        }
    }

    /// Bounds the retries of errors that the protocol does not define as retriable, and fails the producer if one
    /// persists.
    fn limit_retries(&mut self, call: Call, code: i16, now: Instant) {
        if code == 0 {
            self.retry_budget.reset();
        } else if error_action(call, code) == ErrorAction::Retry && !is_retriable(code) {
            let id = self.transactional_id.as_deref().unwrap_or("an idempotent producer");
            let message = format!("{} of {id}: {}", call.activity(), describe(code.into()));
            let mut error = ClusterError::new(ErrorClass::Retry, code.into(), message);
            self.retry_budget.record_failure(&mut error, now);
            if error.class == ErrorClass::Fatal {
                self.failed.get_or_insert(error);
            }
        }
    }

    fn handle_produce_response(
        &mut self,
        node: i32,
        sent_batches: &[InFlightBatch],
        version: i16,
        body: Result<bytes::Bytes>,
        now: Instant,
    ) {
        self.first_send_delay.handle_response(now);
        let (names, accumulator) = (&self.topic_names, &mut self.accumulator);
        let name = |topic: u32| names.get(topic as usize).map_or("", |name| &**name);
        let (mut needs_refresh, mut epoch_was_rejected, mut failure_detail) = (false, false, None);
        let mut each = |sent_batch: InFlightBatch, reply: Reply, detail: Option<ErrorDetail>| {
            if let Reply::Code(code, _) = reply
                && i32::from(code) == UNKNOWN_SERVER_ERROR
            {
                warn_of_retry(&format!(
                    "writing to topic {}: {}",
                    name(sent_batch.topic),
                    describe(code.into())
                ));
            }
            match accumulator.handle_response(sent_batch, reply, now) {
                Some(ErrorAction::Rediscover) => needs_refresh = true,
                Some(ErrorAction::Ambiguous) => epoch_was_rejected = true,
                _ => {}
            }
            if accumulator.failure().is_some() && failure_detail.is_none() {
                failure_detail = detail;
            }
        };
        let read = body.and_then(|body| requests::decode_produce(body, version, sent_batches, name, &mut each));
        match read {
            Ok(0) => {}
            Ok(throttled_ms) => {
                let channel = self.brokers.channel(node, Purpose::Produce, now);
                let until = channel.and_then(|channel| channel.throttle(ApiKey::Produce as i16, throttled_ms, now));
                accumulator.await_quota(until.unwrap_or(now));
            }
            Err(_) => {
                sent_batches
                    .iter()
                    .for_each(|sent_batch| each(*sent_batch, Reply::Lost, None));
                needs_refresh = true;
            }
        }
        self.accumulator.request_completed(node);
        if needs_refresh {
            self.brokers.refresh(now);
        }
        self.report_failure(failure_detail);
        if epoch_was_rejected {
            self.check_fencing();
        }
    }

    /// Handles INVALID_PRODUCER_EPOCH in a Produce response. A transactional producer aborts its transaction. The
    /// response to the abort shows whether the producer can continue.
    fn check_fencing(&mut self) {
        match &mut self.transaction {
            Some(transaction) => {
                transaction.check_fencing();
                self.accumulator.discard();
            }
            None => {
                let message = "the producer's epoch is no longer valid";
                self.failed
                    .get_or_insert(ClusterError::new(ErrorClass::AbortTransaction, 47, message));
            }
        }
    }

    pub(super) fn report_failure(&mut self, detail: Option<ErrorDetail>) {
        let Some(failure) = self.accumulator.failure().filter(|_| self.failed.is_none()) else {
            return;
        };
        let partition = self.partition(failure.topic, failure.partition);
        let destination = format!("{}-{}", partition.topic, partition.partition);
        let ErrorDetail { message, records } = detail.unwrap_or_default();
        let message = match failure.record_bytes {
            Some(bytes) => {
                format!("a record of {bytes} bytes for {destination} is larger than the topic's max.message.bytes")
            }
            None => {
                let last = match failure.last_error_code.filter(|_| failure.code == DELIVERY_TIMED_OUT) {
                    Some(0) => "; the connection was lost".to_owned(),
                    Some(code) => format!("; the last response was {}", describe(code.into())),
                    None if failure.code == DELIVERY_TIMED_OUT => self.brokers.throttling().hint(),
                    None => String::new(),
                };
                let count = failure.records;
                let detail = message.map_or_else(String::new, |message| format!(": {message}"));
                let cause = describe(failure.code);
                format!("{count} record(s) for {destination} could not be delivered: {cause}{last}{detail}")
            }
        };
        if is_record_error(failure.code) {
            let batch = self.accumulator.failed_batch().unwrap_or_default();
            self.refused = rejected_records(batch, self.accumulator.largest_batch(), &records, &partition, &message);
        }
        let class = match i16::try_from(failure.code).map(|code| error_action(Call::Produce, code)) {
            Ok(ErrorAction::Failed(class)) => class,
            Ok(ErrorAction::Split) => ErrorClass::Fatal,
            _ => ErrorClass::AbortTransaction,
        };
        self.failed = Some(ClusterError::new(class, failure.code, message).at(partition));
    }

    fn handle_coordinator_response(
        &mut self,
        call: Call,
        transaction_number: u32,
        version: i16,
        body: Result<bytes::Bytes>,
        now: Instant,
    ) {
        let read = body.and_then(|body| requests::decode_coordinator_response(call, body, version));
        let read = read.inspect(|(code, _)| self.limit_retries(call, *code, now));
        let Some(transaction) = &mut self.transaction else {
            return;
        };
        let (response, code) = match read {
            Ok((code, _)) if i32::from(code) == UNKNOWN_SERVER_ERROR => (RequestOutcome::Lost, 0),
            Ok((code, identity)) => match error_action(call, code) {
                ErrorAction::Done => (RequestOutcome::Succeeded(identity), 0),
                action => (RequestOutcome::Rejected(action), code),
            },
            Err(error) if error.code == NOT_SENT => (RequestOutcome::NotSent, 0),
            Err(_) => (RequestOutcome::Lost, 0),
        };
        if matches!(
            response,
            RequestOutcome::Rejected(ErrorAction::Rediscover) | RequestOutcome::NotSent | RequestOutcome::Lost
        ) {
            let group = transaction.offsets().map(|(_, group)| group.group_id.clone());
            match (call, group) {
                (Call::CommitOffsets, Some(group)) => {
                    self.brokers.forget_coordinator(CoordinatorType::Group, &group, now)
                }
                _ => {
                    let id = self.transactional_id.as_deref().unwrap_or_default();
                    self.brokers.forget_coordinator(CoordinatorType::Transaction, id, now);
                }
            }
        }
        let operation_result = transaction.handle_response(call, transaction_number, response, now);
        match (call, response) {
            (Call::AddPartitions, RequestOutcome::Succeeded(_)) => self
                .accumulator
                .mark_in_transaction(&std::mem::take(&mut self.partitions_being_added)),
            (Call::CommitOffsets, RequestOutcome::Succeeded(_)) => {
                fail_point("commit.offsets_sent");
                // `first_send_delay` holds records back until the previous transaction is probably complete. The
                // coordinator accepts offsets only once that transaction is complete, so end the delay now.
                self.accumulator.hold_until(now);
            }
            (_, RequestOutcome::Rejected(ErrorAction::Ambiguous)) => self.accumulator.discard(),
            _ => {}
        }
        if let Some(operation_result) = operation_result {
            self.finish_operation(call, operation_result, code, now);
        }
    }

    fn finish_operation(&mut self, call: Call, operation_result: OperationResult, code: i16, now: Instant) {
        if let Some(identity) = self.transaction.as_ref().and_then(Transaction::identity) {
            self.accumulator.set_identity(identity);
        }
        match operation_result {
            OperationResult::Completed => {
                if call == Call::End {
                    self.accumulator
                        .hold_until(self.first_send_delay.transaction_ended(now));
                }
                self.operation_result = Some(operation_result);
            }
            OperationResult::TimedOut => {
                let message = "the coordinator has aborted the transaction (INVALID_PRODUCER_EPOCH): it timed out \
                               (transaction.timeout.ms), or another producer has taken its transactional ID";
                let message = format!("{message}{}", self.brokers.throttling().hint());
                self.failed = Some(ClusterError::new(ErrorClass::AbortTransaction, 47, message));
            }
            OperationResult::Failed(class) => {
                let id = self.transactional_id.as_deref().unwrap_or_default();
                let what = call.activity();
                let message = format!("{what} of {id}: {}", describe(code.into()));
                self.failed
                    .get_or_insert(ClusterError::new(class, code.into(), message));
            }
        }
    }

    /// Returns whether the operation that the caller is polling has completed.
    pub(super) fn poll_operation(&mut self) -> Step<()> {
        match self.operation_result.take() {
            Some(_) => Step::Done(()),
            None => Step::Pending,
        }
    }
}
