//! The native producer, which is transactional if it has a transactional ID.
//!
//! `accumulator` decides which batches to send, and `transaction` decides which coordinator requests to send. Both
//! modules are sans-I/O. `drive` sends their requests, and `response_handler` passes the responses back to them. All of
//! this runs on the thread that owns the producer.
mod accumulator;
mod drive;
pub(crate) mod errors;
mod first_send_delay;
mod rejected;
mod requests;
mod response_handler;
mod settings;
mod transaction;

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use accumulator::{PushResult, RecordAccumulator};
use drive::Tag;
use errors::describe;
use first_send_delay::FirstSendDelay;
use millstream_cluster::{
    ClusterError, ErrorClass, OffsetToCommit, Result, TopicPartition,
    internal::{
        GroupIdentity, Producer, ProducerConfig, ProducerRecord, RecordSize, RefusedRecord, Sent, Step, TopicHandle,
        Waker,
        codes::{DELIVERY_TIMED_OUT, ILLEGAL_GENERATION, INVALID_TXN_STATE, MESSAGE_TOO_LARGE},
    },
};
use rustc_hash::FxHashMap;
pub(crate) use settings::Settings;
use transaction::{OperationResult, Transaction};

use crate::{
    batch::size::RecordSizer,
    connection::{Shared, codes::RetryBudget},
    polled::{brokers::Brokers, timer::Timer},
};

/// How long to wait for the partitions of a topic.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a topic must be reported as unknown before it counts as missing. A new topic takes time to propagate.
const UNKNOWN_TOPIC_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a topic with pending records must be reported as unknown before the producer fails.
const DELETED_TOPIC_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct NativeProducer {
    brokers: Brokers<Tag>,
    timer: Timer,
    accumulator: RecordAccumulator,
    transaction: Option<Transaction>,
    transactional_id: Option<String>,
    transaction_timeout_ms: i32,
    produce_timeout: Duration,
    first_send_delay: FirstSendDelay,
    retry_budget: RetryBudget,
    topic_names: Vec<Arc<str>>,
    topic_numbers: FxHashMap<Arc<str>, u32>,
    /// The metadata version that the accumulator has seen.
    applied_metadata_version: u64,
    /// Whether an InitProducerId request without a transactional ID is in flight.
    is_requesting_producer_id: bool,
    /// The earliest time for the next InitProducerId request without a transactional ID.
    request_producer_id_at: Instant,
    /// The maximum record size, for error messages.
    request_bytes: usize,
    sizer: RecordSizer,
    check_delivery_at: Instant,
    /// The partitions of the AddPartitionsToTxn request in flight, as (index in `topic_names`, partition).
    partitions_being_added: Vec<(u32, i32)>,
    /// The result of a completed initialization, commit or abort, until the caller polls it.
    operation_result: Option<OperationResult>,
    /// The rejected records that caused `failed`.
    refused: Vec<RefusedRecord>,
    /// The error that made this producer unusable.
    failed: Option<ClusterError>,
}

impl NativeProducer {
    /// Creates a producer. Connections are opened on demand.
    pub(crate) fn new(
        shared: Arc<Shared>,
        config: &ProducerConfig,
        settings: &Settings,
        waker: Arc<dyn Waker>,
    ) -> Self {
        let produce_timeout = shared.settings.produce_timeout;
        let transactional = config.transactional_id.is_some();
        let limits = settings.limits(transactional.then_some(config.transaction_timeout));
        let now = Instant::now();
        let brokers = Brokers::new(shared, &config.client_id, waker);
        Self {
            timer: brokers.timer(),
            brokers,
            accumulator: RecordAccumulator::new(limits, transactional, now),
            transaction: transactional.then(Transaction::default),
            transactional_id: config.transactional_id.clone(),
            transaction_timeout_ms: i32::try_from(config.transaction_timeout.as_millis()).unwrap_or(i32::MAX),
            produce_timeout,
            first_send_delay: FirstSendDelay::new(),
            retry_budget: RetryBudget::default(),
            topic_names: Vec::new(),
            topic_numbers: FxHashMap::default(),
            applied_metadata_version: 0,
            is_requesting_producer_id: false,
            request_producer_id_at: now,
            request_bytes: limits.request_bytes,
            sizer: RecordSizer::native(limits.request_bytes, limits.codec, limits.level),
            check_delivery_at: now,
            partitions_being_added: Vec::new(),
            operation_result: None,
            refused: Vec::new(),
            failed: None,
        }
    }

    fn partition(&self, topic: u32, partition: i32) -> TopicPartition {
        let name = self.topic_names.get(topic as usize).cloned();
        TopicPartition::new(name.unwrap_or_else(|| "?".into()), partition)
    }

    /// Performs pending I/O, then returns the producer's error if it has failed.
    fn step(&mut self) -> Result<()> {
        if self.failed.is_none() {
            self.advance(Instant::now());
        }
        self.check_usable()
    }

    /// Returns the error that made this producer unusable, if there is one.
    #[inline]
    fn check_usable(&self) -> Result<()> {
        match &self.failed {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    fn transaction(&mut self) -> Result<&mut Transaction> {
        let none = || state_error("this producer has no transactional id");
        self.transaction.as_mut().ok_or_else(none)
    }

    /// Blocks until the partition count of a topic is known. Metadata with the version `outdated` is not accepted.
    fn count_partitions(&mut self, topic: TopicHandle, outdated: Option<u64>) -> Result<i32> {
        let start = Instant::now();
        let Some(name) = self.topic_names.get(topic.0 as usize).cloned() else {
            return Err(state_error("a topic handle of another producer"));
        };
        loop {
            let now = Instant::now();
            self.advance(now);
            let known = self.brokers.topic(&name);
            let count = known.map_or(0, |known| known.leaders.len());
            if count > 0 && outdated != Some(self.brokers.metadata_version()) {
                return Ok(i32::try_from(count).unwrap_or(i32::MAX));
            }
            let topic_error = known.map(|known| (known.error, known.unknown_since));
            let transient_code = topic_error.map(|(code, _)| i32::from(code)).filter(|code| *code != 0);
            let topic_error = topic_error.filter(|(code, unknown_since)| match code {
                0 => false,
                3 => unknown_since.is_some_and(|since| now >= since + UNKNOWN_TOPIC_TIMEOUT),
                _ => errors::is_fatal_for_topic(*code),
            });
            let (class, code, cause) = match (topic_error, self.brokers.take_error()) {
                (Some((code, _)), _) => (ErrorClass::Fatal, i32::from(code), describe(code.into())),
                (None, Some(failure)) if failure.class == ErrorClass::Fatal => {
                    (failure.class, failure.code, failure.message)
                }
                (None, failure) if now >= start + METADATA_TIMEOUT => {
                    let cause = failure.map(|failure| failure.message).or(transient_code.map(describe));
                    let cause = cause.unwrap_or_else(|| "no broker has responded".into());
                    (ErrorClass::Retry, DELIVERY_TIMED_OUT, cause)
                }
                _ => {
                    std::thread::sleep(Duration::from_millis(1));
                    continue;
                }
            };
            let message = format!("topic {name} to write to: {cause}; create it, or check its name and the ACLs");
            return Err(ClusterError::new(class, code, message));
        }
    }

    /// Builds the error for a record that cannot be sent. The producer remains usable.
    #[cold]
    fn rejection_error(&self, record: &ProducerRecord<'_>, pushed: PushResult) -> ClusterError {
        let partition = self.partition(record.topic.0, record.partition);
        let destination = format!("{}-{}", partition.topic, partition.partition);
        let (code, message) = match pushed {
            PushResult::TooLarge(bytes) => {
                let limit = self.request_bytes;
                let what = format!(
                    "a record of {bytes} bytes for {destination} is larger than max.request.size, {limit} bytes"
                );
                (MESSAGE_TOO_LARGE, what)
            }
            _ => (3, format!("{destination}: the topic has no such partition")),
        };
        ClusterError::new(ErrorClass::Refused, code, message).at(partition)
    }
}

fn state_error(message: &str) -> ClusterError {
    ClusterError::new(ErrorClass::Fatal, INVALID_TXN_STATE, message)
}

fn wall_clock_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

impl Producer for NativeProducer {
    fn topic(&mut self, name: &str) -> Result<TopicHandle> {
        if let Some(&number) = self.topic_numbers.get(name) {
            return Ok(TopicHandle(number));
        }
        self.brokers.track_topic(name, Instant::now());
        let number = self.accumulator.add_topic();
        let name: Arc<str> = name.into();
        self.topic_names.push(name.clone());
        self.topic_numbers.insert(name, number);
        Ok(TopicHandle(number))
    }

    fn partition_count(&mut self, topic: TopicHandle) -> Result<i32> {
        self.count_partitions(topic, None)
    }

    fn partition_count_now(&mut self, topic: TopicHandle) -> Result<i32> {
        self.brokers.refresh(Instant::now());
        self.count_partitions(topic, Some(self.brokers.metadata_version()))
    }

    fn send(&mut self, record: &ProducerRecord<'_>) -> Result<Sent> {
        self.check_usable()?;
        match &self.transaction {
            Some(transaction) if transaction.is_checking_fencing() => return Ok(Sent::Full),
            Some(transaction) if !transaction.is_open() => return Err(state_error("no transaction has been begun")),
            _ => {}
        }
        if self.accumulator.is_empty() {
            // The accumulator's clock stops while the producer is not polled. Update it, or the record would receive
            // an old arrival time and could exceed the delivery timeout immediately.
            self.accumulator.set_now(Instant::now());
        }
        let timestamp = record.timestamp.unwrap_or_else(wall_clock_ms);
        match self.accumulator.push(record, timestamp) {
            PushResult::Appended => Ok(Sent::Queued),
            PushResult::BatchReady => {
                // The record was accepted, so this call succeeds even if sending fails. `serve` reports that error.
                self.advance(Instant::now());
                Ok(Sent::Queued)
            }
            PushResult::Full => Ok(Sent::Full),
            PushResult::NoSuchPartition if self.accumulator.partitions(record.topic.0) == 0 => {
                self.partition_count(record.topic)?;
                match self.accumulator.push(record, timestamp) {
                    PushResult::Appended | PushResult::BatchReady => Ok(Sent::Queued),
                    PushResult::Full => Ok(Sent::Full),
                    rejection => Err(self.rejection_error(record, rejection)),
                }
            }
            rejection => Err(self.rejection_error(record, rejection)),
        }
    }

    fn measure(&mut self, record: &ProducerRecord<'_>, above: usize) -> Result<Option<RecordSize>> {
        self.sizer
            .measure(record, above, self.accumulator.copy_limit(record.topic.0))
    }

    fn accept_copies(&mut self, topic: &str, max_bytes: usize) {
        if let Ok(topic) = self.topic(topic) {
            self.accumulator.accept_copies(topic.0, max_bytes);
        }
    }

    fn take_refused(&mut self) -> Vec<RefusedRecord> {
        std::mem::take(&mut self.refused)
    }

    fn serve(&mut self) -> Result<()> {
        self.step()
    }

    fn poll_init_transactions(&mut self) -> Result<Step<()>> {
        if self.operation_result.take().is_some() {
            return Ok(Step::Done(()));
        }
        let transaction = self.transaction()?;
        if !transaction.is_new() && !transaction.is_initialising() {
            return Err(state_error("transactions have been initialised before"));
        }
        transaction.initialise();
        self.step()?;
        Ok(self.poll_operation())
    }

    fn begin_transaction(&mut self) -> Result<()> {
        self.check_usable()?;
        let transaction = self.transaction()?;
        if !transaction.is_ready() {
            return Err(state_error(
                "a transaction cannot be begun: one is open, or the producer is not initialised",
            ));
        }
        transaction.begin();
        self.accumulator.clear_transaction_partitions();
        self.operation_result = None;
        Ok(())
    }

    fn poll_flush(&mut self) -> Result<Step<()>> {
        self.accumulator.flush();
        self.step()?;
        Ok(if self.accumulator.is_empty() {
            Step::Done(())
        } else {
            Step::Pending
        })
    }

    fn poll_commit(&mut self, offsets: &[OffsetToCommit], group: &GroupIdentity) -> Result<Step<()>> {
        self.check_usable()?;
        if self.operation_result.take().is_some() {
            return Ok(Step::Done(()));
        }
        let transaction = self.transaction()?;
        if transaction.is_ready() || transaction.is_new() {
            return Err(state_error("no transaction has been begun"));
        }
        transaction.commit(offsets, group);
        self.accumulator.close_all();
        self.step()?;
        if self.transaction()?.take_outdated_generation() {
            let message = format!(
                "{}: {}",
                errors::Call::CommitOffsets.activity(),
                describe(ILLEGAL_GENERATION)
            );
            return Err(ClusterError::new(ErrorClass::Retry, ILLEGAL_GENERATION, message));
        }
        Ok(self.poll_operation())
    }

    fn is_settled(&self) -> bool {
        self.transaction.as_ref().is_none_or(Transaction::is_settled)
    }

    fn take_disruption(&mut self) -> bool {
        self.brokers.take_disruption()
    }

    fn poll_abort(&mut self) -> Result<Step<()>> {
        let transaction = self.transaction()?;
        if transaction.is_ready() {
            // The transaction has timed out and is already aborted.
            self.failed = None;
            return Ok(Step::Done(()));
        }
        if transaction.is_active() {
            // A failed transaction must still be aborted, so clear the error.
            transaction.abort();
            self.accumulator.discard();
            self.failed = None;
        }
        self.step()?;
        Ok(self.poll_operation())
    }

    fn take_acknowledged(&mut self, f: &mut dyn FnMut(TopicHandle, i32, i64)) {
        self.accumulator
            .take_acknowledged(&mut |topic, partition, offset| f(TopicHandle(topic), partition, offset));
    }
}
