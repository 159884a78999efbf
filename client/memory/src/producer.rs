//! The producer: collects records into one shared batch per partition, and manages transactions.
use std::sync::Arc;

use millstream_cluster::{
    ClusterError, ErrorClass, OffsetToCommit, Result, TopicPartition,
    internal::{
        GroupIdentity, Producer, ProducerConfig, ProducerRecord, RecordPrint, RecordSize, RefusedRecord, Sent, Step,
        TopicHandle, Waker, codes::*,
    },
};

use crate::{
    batch::Batch,
    dispatch::MemoryCluster,
    errors::ToError,
    producer_requests::{AddOffsets, AddPartition, EndTransaction, InitProducer, Produce},
    request_kind::RequestKind,
    sequence::{BatchIdentity, sequence_after},
    transactions::ProducerIdentity,
    transport::{Call, Link, NetworkError, Reply},
};

/// A batch is sent when it reaches this size, or at the next `serve` or flush.
const BATCH_BYTES: usize = 256 << 10;
/// The maximum record size, like Kafka's `max.request.size`.
const MAX_RECORD_BYTES: usize = 1 << 20;

pub(crate) struct MemoryProducer {
    link: Link,
    transactional_id: Option<Arc<str>>,
    timeout_ms: i64,
    identity: Option<ProducerIdentity>,
    /// The InitProducerId request in flight.
    init_call: Option<Call<ProducerIdentity>>,
    topics: Vec<Topic>,
    in_transaction: bool,
    /// Whether anything was added to the transaction, so that the coordinator may know of it.
    is_known_to_coordinator: bool,
    /// The current step of a commit or abort.
    end_step: Option<EndStep>,
    /// Whether a transaction request was retried after a lost response, so that the original may still arrive.
    may_have_duplicate: bool,
    /// The error that made this producer unusable.
    failed: Option<ClusterError>,
    refused: Vec<RefusedRecord>,
    /// The topics to which `MAX_RECORD_BYTES` does not apply.
    copy_topics: Vec<Arc<str>>,
}

struct Topic {
    name: Arc<str>,
    partitions: Vec<PartitionBuffer>,
}

#[derive(Default)]
struct PartitionBuffer {
    /// The batch that accepts records.
    batch: Batch,
    /// The batch in flight. There is at most one per partition, so that batches cannot be reordered.
    in_flight: Option<(Arc<Batch>, Call<i64>)>,
    added: AddedToTransaction,
    sequence: i32,
    acknowledged: Option<i64>,
}

/// Whether a partition is part of the open transaction.
#[derive(Default)]
enum AddedToTransaction {
    #[default]
    No,
    InFlight(Call<()>),
    Yes,
}

/// The steps of a commit. An abort uses only the last.
enum EndStep {
    Flush(Arc<[OffsetToCommit]>, GroupIdentity),
    Offsets(Arc<[OffsetToCommit]>, GroupIdentity, Call<()>),
    End(Call<()>),
}

impl MemoryProducer {
    pub(crate) fn new(cluster: MemoryCluster, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Self {
        MemoryProducer {
            link: Link::new(cluster, waker),
            transactional_id: config.transactional_id.as_deref().map(Arc::from),
            timeout_ms: i64::try_from(config.transaction_timeout.as_millis()).unwrap_or(i64::MAX),
            identity: None,
            init_call: None,
            topics: Vec::new(),
            in_transaction: false,
            is_known_to_coordinator: false,
            end_step: None,
            may_have_duplicate: false,
            failed: None,
            refused: Vec::new(),
            copy_topics: Vec::new(),
        }
    }

    /// Requests a producer ID and epoch, retrying until there is a response.
    fn initialise(&mut self) -> Result<Step<()>> {
        while self.identity.is_none() {
            let Some(call) = &mut self.init_call else {
                let request = InitProducer {
                    transactional_id: self.transactional_id.clone(),
                    timeout_ms: self.timeout_ms,
                };
                self.init_call = Some(self.link.call(request));
                continue;
            };
            match poll_call(&mut self.link, call)? {
                CallState::Done(identity) => self.identity = Some(identity),
                CallState::Pending => return Ok(Step::Pending),
                CallState::Lost(_) => self.init_call = None,
            }
        }
        self.init_call = None;
        Ok(Step::Done(()))
    }

    /// Returns the producer ID and epoch, or the reason why the producer cannot write.
    fn usable_identity(&self) -> Result<ProducerIdentity> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        self.identity
            .ok_or_else(|| INVALID_TXN_STATE.error("init_transactions has not been called"))
    }

    fn open_transaction(&self) -> Result<(Arc<str>, ProducerIdentity)> {
        let identity = self.usable_identity()?;
        match &self.transactional_id {
            Some(id) if self.in_transaction => Ok((id.clone(), identity)),
            Some(id) => Err(INVALID_TXN_STATE.error(format!("{id}: no transaction has been begun"))),
            None => Err(INVALID_TXN_STATE.error("this producer has no transactional id")),
        }
    }

    /// Returns `outcome` unchanged. An error of any class but `Retry` is also stored, and makes the producer unusable.
    fn store_failure<T>(&mut self, outcome: Result<T>) -> Result<T> {
        if let Err(error) = &outcome
            && error.class != ErrorClass::Retry
        {
            self.failed = Some(error.clone());
        }
        outcome
    }

    /// Initializes a non-transactional producer on demand. Nothing can be sent while this is pending.
    fn ensure_initialised(&mut self) -> Result<Step<()>> {
        if self.transactional_id.is_none() && self.identity.is_none() && self.failed.is_none() {
            let initialised = self.initialise();
            return self.store_failure(initialised);
        }
        self.usable_identity().map(|_| Step::Done(()))
    }

    /// Sends all buffered records without blocking. Completes when all are acknowledged.
    fn flush_all(&mut self) -> Result<Step<()>> {
        if let Step::Pending = self.ensure_initialised()? {
            return Ok(Step::Pending);
        }
        let mut all_acked = true;
        for topic in 0..self.topics.len() {
            for partition in 0..self.topics[topic].partitions.len() {
                if !self.topics[topic].partitions[partition].is_flushed() {
                    let outcome = self.flush(topic, partition);
                    all_acked &= self.store_failure(outcome)?;
                }
            }
        }
        Ok(if all_acked { Step::Done(()) } else { Step::Pending })
    }

    /// Sends the buffered records of one partition, and returns whether all are acknowledged.
    ///
    /// In a transaction, the partition is added first. As in Kafka's clients, a batch without a response is resent with
    /// the same sequence number, so that the cluster can deduplicate it.
    fn flush(&mut self, topic_at: usize, partition_at: usize) -> Result<bool> {
        let identity = self.usable_identity()?;
        let topic = &mut self.topics[topic_at];
        let buffer = &mut topic.partitions[partition_at];
        let link = &mut self.link;
        let target = || TopicPartition::new(topic.name.clone(), partition_at as i32);
        while !buffer.is_flushed() {
            if let Some((batch, call)) = &mut buffer.in_flight {
                let count = batch.len() as i64;
                let response =
                    poll_call(link, call).inspect_err(|e| self.refused.extend(refused_records(batch, &target(), e)));
                match response? {
                    CallState::Pending => return Ok(false),
                    CallState::Done(base_offset) => {
                        buffer.sequence = sequence_after(buffer.sequence, count);
                        buffer.acknowledged = Some(base_offset + count - 1);
                        buffer.in_flight = None;
                        continue;
                    }
                    CallState::Lost(_) => {}
                }
            } else if let (Some(id), AddedToTransaction::No) = (&self.transactional_id, &buffer.added) {
                self.is_known_to_coordinator = true;
                buffer.added = AddedToTransaction::InFlight(link.call(AddPartition {
                    transactional_id: id.clone(),
                    producer: identity,
                    partition: target(),
                }));
            }
            if let AddedToTransaction::InFlight(call) = &mut buffer.added {
                buffer.added = match poll_call(link, call)? {
                    CallState::Pending => return Ok(false),
                    CallState::Done(()) => AddedToTransaction::Yes,
                    CallState::Lost(_) => AddedToTransaction::No,
                };
                continue;
            }
            let batch = match buffer.in_flight.take() {
                Some((batch, _)) => batch,
                None => buffer.take_batch(),
            };
            let call = link.call(Produce {
                partition: target(),
                transactional: self.transactional_id.is_some(),
                identity: BatchIdentity {
                    producer_id: identity.id,
                    epoch: identity.epoch,
                    sequence: buffer.sequence,
                },
                batch: batch.clone(),
            });
            buffer.in_flight = Some((batch, call));
        }
        Ok(true)
    }

    /// Advances the commit or abort as far as possible without blocking.
    fn advance_commit_or_abort(&mut self, commit: bool) -> Result<Step<()>> {
        let (transactional_id, producer) = self.open_transaction()?;
        loop {
            let next = match self.end_step.take() {
                None => return Ok(Step::Done(())),
                Some(EndStep::Flush(offsets, group)) => {
                    if let Step::Pending = self.flush_all()? {
                        self.end_step = Some(EndStep::Flush(offsets, group));
                        return Ok(Step::Pending);
                    }
                    if offsets.is_empty() {
                        self.send_end_transaction(transactional_id.clone(), producer, commit)
                    } else {
                        self.is_known_to_coordinator = true;
                        let call = self.link.call(AddOffsets {
                            transactional_id: transactional_id.clone(),
                            producer,
                            group: group.clone(),
                            offsets: offsets.clone(),
                        });
                        Some(EndStep::Offsets(offsets, group, call))
                    }
                }
                Some(EndStep::Offsets(offsets, group, mut call)) => match poll_call(&mut self.link, &mut call)? {
                    CallState::Pending => {
                        self.end_step = Some(EndStep::Offsets(offsets, group, call));
                        return Ok(Step::Pending);
                    }
                    CallState::Done(()) => self.send_end_transaction(transactional_id.clone(), producer, commit),
                    CallState::Lost(None) => Some(EndStep::Flush(offsets, group)),
                    CallState::Lost(Some(_)) if self.retries_lost_request(RequestKind::AddOffsets) => {
                        self.may_have_duplicate = true;
                        Some(EndStep::Flush(offsets, group))
                    }
                    // Do not retry: the original request could still arrive and add its offsets to a later transaction.
                    CallState::Lost(Some(cause)) => return Err(cause.error(ErrorClass::AbortTransaction)),
                },
                Some(EndStep::End(mut call)) => match poll_call(&mut self.link, &mut call)? {
                    CallState::Pending => {
                        self.end_step = Some(EndStep::End(call));
                        return Ok(Step::Pending);
                    }
                    CallState::Done(()) => None,
                    // A retry after an error response is safe. A request without a response could still arrive and end
                    // a later transaction, so it is retried only if the simulation imitates librdkafka.
                    CallState::Lost(None) => self.send_end_transaction(transactional_id.clone(), producer, commit),
                    CallState::Lost(Some(_)) if self.retries_lost_request(RequestKind::EndTransaction) => {
                        self.may_have_duplicate = true;
                        self.send_end_transaction(transactional_id.clone(), producer, commit)
                    }
                    CallState::Lost(Some(cause)) => return Err(cause.error(ErrorClass::Unknown)),
                },
            };
            self.end_step = next;
            if self.end_step.is_none() {
                self.reset_transaction();
            }
        }
    }

    /// Discards the buffered records and waits for the batches in flight. A batch that arrived after the abort marker
    /// would become part of the next transaction.
    fn discard_records(&mut self) -> Result<Step<()>> {
        let mut step = Step::Done(());
        for buffer in self.topics.iter_mut().flat_map(|t| &mut t.partitions) {
            buffer.batch = Batch::default();
            let Some((_, call)) = &mut buffer.in_flight else {
                continue;
            };
            match poll_call(&mut self.link, call) {
                Ok(CallState::Pending) => step = Step::Pending,
                // The batch may still arrive, so an abort is unsafe. The next producer ends the transaction under a new
                // epoch, and the cluster then rejects the late batch.
                Ok(CallState::Lost(Some(cause))) => return Err(cause.error(ErrorClass::Unknown)),
                Ok(CallState::Done(_) | CallState::Lost(None)) | Err(_) => buffer.in_flight = None,
            }
        }
        Ok(step)
    }

    /// Sends EndTxn, unless nothing was added to the transaction and the coordinator does not know of it.
    fn send_end_transaction(
        &mut self,
        transactional_id: Arc<str>,
        producer: ProducerIdentity,
        commit: bool,
    ) -> Option<EndStep> {
        let request = EndTransaction {
            transactional_id,
            producer,
            commit,
        };
        self.is_known_to_coordinator
            .then(|| EndStep::End(self.link.call(request)))
    }

    fn retries_lost_request(&self, kind: RequestKind) -> bool {
        self.link.cluster.network().is_some_and(|n| n.clients_ask_again(kind))
    }

    fn reset_transaction(&mut self) {
        self.is_known_to_coordinator = false;
        self.in_transaction = false;
        for buffer in self.topics.iter_mut().flat_map(|t| &mut t.partitions) {
            buffer.added = AddedToTransaction::No;
        }
    }

    fn partition_index(&mut self, record: &ProducerRecord<'_>) -> Result<(usize, usize)> {
        let topic = record.topic.0 as usize;
        let count = self.topics.get(topic).map_or(0, |t| t.partitions.len());
        match usize::try_from(record.partition) {
            Ok(partition) if partition < count => Ok((topic, partition)),
            _ => Err(UNKNOWN_TOPIC_OR_PARTITION.error(format!(
                "topic {} has no partition {}",
                self.topics.get(topic).map_or("?", |t| &t.name),
                record.partition
            ))),
        }
    }
}

impl Producer for MemoryProducer {
    fn topic(&mut self, name: &str) -> Result<TopicHandle> {
        if let Some(at) = self.topics.iter().position(|t| &*t.name == name) {
            return Ok(TopicHandle(at as u32));
        }
        let count = self.link.cluster.request_partition_count(name)?;
        self.topics.push(Topic {
            name: name.into(),
            partitions: (0..count).map(|_| PartitionBuffer::default()).collect(),
        });
        Ok(TopicHandle(self.topics.len() as u32 - 1))
    }

    fn partition_count(&mut self, topic: TopicHandle) -> Result<i32> {
        match self.topics.get(topic.0 as usize) {
            Some(topic) => Ok(topic.partitions.len() as i32),
            None => Err(UNKNOWN_TOPIC_OR_PARTITION.error("a topic handle of another producer")),
        }
    }

    fn partition_count_now(&mut self, topic: TopicHandle) -> Result<i32> {
        if let Some(topic) = self.topics.get_mut(topic.0 as usize) {
            let count = self.link.cluster.request_partition_count(&topic.name)?;
            // A lower count means that the topic was recreated. Records buffered for the missing partitions will be
            // rejected.
            let count = count.max(topic.partitions.len());
            topic.partitions.resize_with(count, PartitionBuffer::default);
        }
        self.partition_count(topic)
    }

    fn send(&mut self, record: &ProducerRecord<'_>) -> Result<Sent> {
        if self.failed.is_some() || self.transactional_id.is_some() && !self.in_transaction {
            self.usable_identity()?;
            self.open_transaction()?;
        }
        self.measure(record, usize::MAX)?;
        let (topic, partition) = self
            .partition_index(record)
            .map_err(|e| e.of_class(ErrorClass::Refused))?;
        let timestamp = record.timestamp.unwrap_or_else(|| self.link.cluster.now_ms());
        let batch = &mut self.topics[topic].partitions[partition].batch;
        batch.push(record, timestamp);
        if batch.size_bytes() >= BATCH_BYTES && matches!(self.ensure_initialised()?, Step::Done(())) {
            let outcome = self.flush(topic, partition);
            self.store_failure(outcome)?;
        }
        Ok(Sent::Queued)
    }

    fn measure(&mut self, record: &ProducerRecord<'_>, _above: usize) -> Result<Option<RecordSize>> {
        let size = record.payload_bytes();
        let is_copy = |topic: &Topic| self.copy_topics.contains(&topic.name);
        if size > MAX_RECORD_BYTES && !self.topics.get(record.topic.0 as usize).is_some_and(is_copy) {
            let error = MESSAGE_TOO_LARGE.error(format!("a record of {size} bytes, at most {MAX_RECORD_BYTES}"));
            return Err(error.of_class(ErrorClass::Refused));
        }
        Ok(Some(RecordSize::Exact(size)))
    }

    /// Nothing is compressed here, so a topic's limit applies to the same size as that of its original.
    fn accept_copies(&mut self, topic: &str, _max_bytes: usize) {
        if !self.copy_topics.iter().any(|known| **known == *topic) {
            self.copy_topics.push(topic.into());
        }
    }

    fn take_refused(&mut self) -> Vec<RefusedRecord> {
        std::mem::take(&mut self.refused)
    }

    fn serve(&mut self) -> Result<()> {
        if self.identity.is_none() && self.transactional_id.is_some() && self.failed.is_none() {
            return Ok(());
        }
        self.flush_all().map(|_| ())
    }

    fn poll_init_transactions(&mut self) -> Result<Step<()>> {
        if self.transactional_id.is_none() {
            return Err(INVALID_TXN_STATE.error("this producer has no transactional id"));
        }
        if self.identity.is_some() {
            return Err(INVALID_TXN_STATE.error("init_transactions has been called before"));
        }
        let outcome = self.initialise();
        self.store_failure(outcome)
    }

    fn begin_transaction(&mut self) -> Result<()> {
        self.usable_identity()?;
        if self.transactional_id.is_none() || self.in_transaction {
            return Err(
                INVALID_TXN_STATE.error("a transaction cannot be begun here: no transactional id, or one is open")
            );
        }
        self.in_transaction = true;
        Ok(())
    }

    fn poll_flush(&mut self) -> Result<Step<()>> {
        self.flush_all()
    }

    fn poll_commit(&mut self, offsets: &[OffsetToCommit], group: &GroupIdentity) -> Result<Step<()>> {
        if self.end_step.is_none() {
            self.open_transaction()?;
            self.end_step = Some(EndStep::Flush(offsets.into(), group.clone()));
        }
        let outcome = self.advance_commit_or_abort(true).map_err(|error| match error.code {
            ILLEGAL_GENERATION => error.of_class(ErrorClass::Retry),
            _ => error,
        });
        self.store_failure(outcome)
    }

    fn is_settled(&self) -> bool {
        !self.may_have_duplicate
    }

    fn poll_abort(&mut self) -> Result<Step<()>> {
        // A failed transaction must still be aborted, so clear the error that requires the abort.
        if let Some(error) = &self.failed
            && error.class == ErrorClass::AbortTransaction
        {
            self.failed = None;
        }
        let (id, producer) = self.open_transaction()?;
        if !matches!(self.end_step, Some(EndStep::End(_))) {
            if let Step::Pending = self.discard_records()? {
                return Ok(Step::Pending);
            }
            self.end_step = self.send_end_transaction(id, producer, false);
            if self.end_step.is_none() {
                self.reset_transaction();
                return Ok(Step::Done(()));
            }
        }
        let outcome = self.advance_commit_or_abort(false);
        self.store_failure(outcome)
    }

    fn take_acknowledged(&mut self, f: &mut dyn FnMut(TopicHandle, i32, i64)) {
        for (topic_at, topic) in self.topics.iter_mut().enumerate() {
            for (partition_at, buffer) in topic.partitions.iter_mut().enumerate() {
                if let Some(offset) = buffer.acknowledged.take() {
                    f(TopicHandle(topic_at as u32), partition_at as i32, offset);
                }
            }
        }
    }
}

impl PartitionBuffer {
    /// Returns whether no records are buffered or in flight.
    fn is_flushed(&self) -> bool {
        self.batch.len() == 0 && self.in_flight.is_none()
    }

    fn take_batch(&mut self) -> Arc<Batch> {
        // The next batch is likely to be as large as this one.
        let fresh = Batch::with_capacity(self.batch.size_bytes(), self.batch.len());
        Arc::new(std::mem::replace(&mut self.batch, fresh))
    }
}

/// Returns the records of a batch that was rejected for its content. The cluster does not report which one caused it.
fn refused_records(batch: &Batch, partition: &TopicPartition, error: &ClusterError) -> Vec<RefusedRecord> {
    if ![MESSAGE_TOO_LARGE, INVALID_RECORD, INVALID_TIMESTAMP].contains(&error.code) {
        return Vec::new();
    }
    let refused = |index| {
        let record = batch.record(index, 0);
        let print = RecordPrint::of(record.key, record.value, Some(record.timestamp));
        let refused = RefusedRecord::new(partition.clone(), print, error.message.clone());
        if batch.len() == 1 {
            refused
        } else {
            refused.in_a_batch()
        }
    };
    (0..batch.len()).map(refused).collect()
}

enum CallState<A> {
    Done(A),
    Pending,
    /// The request must be retried. Holds the network error, or `None` after a retriable error response.
    Lost(Option<NetworkError>),
}

/// Polls a call. Retriable errors are reported as `Lost`.
fn poll_call<A>(link: &mut Link, call: &mut Call<A>) -> Result<CallState<A>> {
    match link.poll(call) {
        None => Ok(CallState::Pending),
        Some(Reply::Response(Ok(response))) => Ok(CallState::Done(response)),
        Some(Reply::Response(Err(error))) if error.class == ErrorClass::Retry => Ok(CallState::Lost(None)),
        Some(Reply::Response(Err(error))) => Err(error),
        Some(Reply::Lost(cause)) => Ok(CallState::Lost(Some(cause))),
    }
}
