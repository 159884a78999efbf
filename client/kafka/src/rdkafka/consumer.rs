//! The librdkafka consumer. Each partition has its own queue, so a paused partition does not block the others.
//!
//! librdkafka can miss a recreated topic or a truncated log. `LogChecks` detects both with its own lookups, and records
//! wait until those lookups are done. Its *generation* is a counter that increases with each assignment and each
//! Metadata response. It shows whether a lookup began after some records arrived.
use std::{collections::VecDeque, sync::Arc, time::Instant};

use millstream_cluster::{
    ErrorClass, Result, StartOffset, TopicId, TopicPartition,
    internal::{Consumer, ConsumerConfig, Fetched, ReadFailures, Waker},
};
use rustc_hash::FxHashMap;

use super::{
    errors::{BAD_MESSAGE, Call, cluster_error, truncation_offset},
    ffi::{ConsumerHandle, Message, PartitionList, PartitionQueue, RawError},
    log_checks::LogChecks,
};
use crate::{consumer::errors::truncated, leader_epochs::LeaderEpochs, wire::WireClient};

const PARTITION_EOF: i32 = -191;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
/// The timeout for querying a partition's start and end offsets.
const BOUNDS_MS: i32 = 1_000;

/// An assigned partition.
struct AssignedPartition {
    queue: PartitionQueue,
    /// Records and errors that have arrived but have not been delivered.
    undelivered: VecDeque<QueueItem>,
    /// The generation of [`LogChecks`] when the contents of `undelivered` and `end` arrived. They are delivered only
    /// after a lookup that began in this generation or later has confirmed the topic ID.
    arrival_generation: u64,
    epochs: LeaderEpochs,
    /// The leader epoch of the last delivered record, and the offset after that record. Before a record of a later
    /// epoch is delivered, the leader must confirm that this epoch reaches that offset.
    unvalidated_epoch: Option<(i32, i64)>,
    /// The offset of the end-of-partition event that follows the buffered records. librdkafka emits each such event
    /// only once, so the offset is kept here until it is returned to the caller.
    end: Option<i64>,
    /// The offset after the last record that has arrived, or the start offset.
    next: i64,
    /// The offset of a corrupt batch, and how many times it has been fetched.
    corrupt: Option<(i64, u32)>,
}

/// How many times a corrupt batch is fetched before it is reported, in case it was corrupted in transit.
const MAX_CORRUPT_FETCHES: u32 = 3;

enum QueueItem {
    Records(Vec<Message>),
    Failed(RawError),
    /// The batch at this offset has a wrong checksum. librdkafka would skip it.
    Corrupt(i64, RawError),
}

impl AssignedPartition {
    /// Moves messages from librdkafka's queue into `undelivered`, split at errors. Returns whether there were any.
    ///
    /// `spare` is a scratch buffer, which is empty before and after the call. While the partition is paused, librdkafka
    /// queues an end-of-partition event each time it catches up. An event that is followed by records is outdated, and
    /// is dropped.
    fn refill(&mut self, max: usize, spare: &mut Vec<Message>) -> std::result::Result<bool, RawError> {
        self.queue.take(max, spare)?;
        let has_messages = !spare.is_empty();
        if has_messages && spare.iter().all(|message| message.code() == 0) {
            self.end = None;
            self.next = spare.last().map_or(self.next, |last| last.offset() + 1);
            self.undelivered.push_back(QueueItem::Records(std::mem::take(spare)));
        }
        let mut after_corruption = false;
        for message in spare.drain(..) {
            match message.code() {
                _ if after_corruption => {}
                0 => {
                    self.end = None;
                    self.next = message.offset() + 1;
                    match self.undelivered.back_mut() {
                        Some(QueueItem::Records(records)) => records.push(message),
                        _ => self.undelivered.push_back(QueueItem::Records(vec![message])),
                    }
                }
                PARTITION_EOF => self.end = Some(message.offset()),
                BAD_MESSAGE => {
                    let from = self.next.max(message.offset());
                    self.undelivered.push_back(QueueItem::Corrupt(from, message.error()));
                    self.end = None;
                    after_corruption = true;
                }
                _ => self.undelivered.push_back(QueueItem::Failed(message.error())),
            }
        }
        Ok(has_messages)
    }

    /// Keeps only the records of the first leader epoch in `records`, and stores that epoch in `unvalidated_epoch`. The
    /// other records go back to the front of `undelivered`.
    fn keep_one_epoch(&mut self, records: &mut Vec<Message>) {
        let Some(first) = records.first() else { return };
        let (start, epoch) = (first.offset(), first.leader_epoch());
        let count = records.partition_point(|record| record.leader_epoch() == epoch);
        if count < records.len() {
            self.undelivered
                .push_front(QueueItem::Records(records.split_off(count)));
        }
        let end = records.last().map_or(start, |last| last.offset() + 1);
        self.epochs.record(start..end, epoch);
        self.unvalidated_epoch = Some((epoch, end));
    }
}

/// A consumer of assigned partitions.
pub(super) struct RdConsumer {
    // Declared before `handle`, so that the queues are dropped before their client.
    partitions: FxHashMap<TopicPartition, AssignedPartition>,
    handle: ConsumerHandle,
    open: Box<dyn Fn() -> Result<ConsumerHandle> + Send>,
    checks: LogChecks,
    /// A reusable buffer, so that an idle poll does not allocate.
    spare: Vec<Message>,
}

impl RdConsumer {
    pub(super) fn new(
        settings: &[(String, String)],
        config: &ConsumerConfig,
        wire: &WireClient,
        waker: Arc<dyn Waker>,
    ) -> Result<Self> {
        let checks = LogChecks::new(wire, config, &waker);
        let (settings, throttling) = (settings.to_vec(), wire.shared.settings.throttling.clone());
        let open = move || {
            ConsumerHandle::new(&settings, throttling.clone(), waker.clone())
                .map_err(|e| cluster_error(Call::Setup, e, "consumer", None))
        };
        Ok(Self {
            partitions: FxHashMap::default(),
            handle: open()?,
            open: Box::new(open),
            checks,
            spare: Vec::new(),
        })
    }

    fn start(&mut self, partition: &TopicPartition, offset: i64) -> std::result::Result<AssignedPartition, RawError> {
        let queue = self.handle.detach_queue(&partition.topic, partition.partition)?;
        let list = PartitionList::new([(&*partition.topic, partition.partition, offset, "")])?;
        self.handle.assign(&list)?;
        Ok(AssignedPartition {
            queue,
            undelivered: VecDeque::new(),
            arrival_generation: 0,
            epochs: LeaderEpochs::default(),
            unvalidated_epoch: None,
            end: None,
            next: offset,
            corrupt: None,
        })
    }

    /// Fetches a corrupt batch again instead of skipping it, and fails if the corruption persists.
    fn refetch_corrupt_batch(&mut self, partition: &TopicPartition, offset: i64, error: RawError) -> Result<Fetched> {
        let corrupt = self.partitions.get(partition).and_then(|assigned| assigned.corrupt);
        let fetch_count = corrupt
            .filter(|(at, _)| *at == offset)
            .map_or(1, |(_, fetch_count)| fetch_count + 1);
        let what = format!("the batch at offset {offset} of the partition is corrupt");
        let error = cluster_error(Call::Fetch, error, &what, Some(partition.clone()));
        if fetch_count >= MAX_CORRUPT_FETCHES {
            return Err(error);
        }
        tracing::warn!(%error, topic = %partition.topic, partition = partition.partition, "fetching a corrupt batch again");
        self.restart(partition, offset)?;
        if let Some(assigned) = self.partitions.get_mut(partition) {
            assigned.corrupt = Some((offset, fetch_count));
        }
        Ok(Fetched::Nothing)
    }

    fn restart(&mut self, partition: &TopicPartition, offset: i64) -> Result<()> {
        self.stop(partition);
        let assigned = self
            .start(partition, offset)
            .map_err(|error| cluster_error(Call::Setup, error, "assigning a partition", Some(partition.clone())))?;
        self.partitions.insert(partition.clone(), assigned);
        Ok(())
    }

    /// Replaces the client, and continues each partition after the records that it has delivered.
    fn renew(&mut self) -> Result<()> {
        tracing::info!("librdkafka delivers nothing from a partition that has records; replacing the client");
        let (handle, old) = ((self.open)()?, std::mem::take(&mut self.partitions));
        let epochs = Vec::from_iter(
            old.into_iter()
                .map(|(partition, old)| (partition, old.epochs, old.unvalidated_epoch)),
        );
        self.handle = handle;
        for (partition, epochs, unvalidated_epoch) in epochs {
            self.restart(&partition, self.checks.logs[&partition].position)?;
            if let Some(assigned) = self.partitions.get_mut(&partition) {
                (assigned.epochs, assigned.unvalidated_epoch) = (epochs, unvalidated_epoch);
            }
        }
        Ok(())
    }

    fn take(&mut self, partition: &TopicPartition, max_records: usize) -> Result<Fetched> {
        let Some(assigned) = self.partitions.get_mut(partition) else {
            return Ok(Fetched::Nothing);
        };
        let failed = |error| cluster_error(Call::Fetch, error, "reading a partition", Some(partition.clone()));
        loop {
            if assigned.undelivered.is_empty() && assigned.refill(max_records, &mut self.spare).map_err(failed)? {
                assigned.arrival_generation = self.checks.generation(self.handle.metadata_responses());
            }
            self.checks.poll(self.handle.metadata_responses());
            let Some(log) = self.checks.logs.get_mut(partition) else {
                return Ok(Fetched::Nothing);
            };
            if !log.may_deliver(partition, assigned.arrival_generation)? {
                return Ok(Fetched::Nothing);
            }
            match assigned.undelivered.pop_front() {
                None => {
                    let end = assigned.end.take().inspect(|end| log.record_delivery(*end));
                    return Ok(end.map_or(Fetched::Nothing, |position| Fetched::End { position }));
                }
                Some(QueueItem::Records(mut records)) => {
                    let first = records.first().map_or(-1, Message::leader_epoch);
                    if let Some((epoch, end)) = assigned
                        .unvalidated_epoch
                        .take_if(|(epoch, _)| (0..first).contains(&*epoch))
                    {
                        assigned.undelivered.push_front(QueueItem::Records(records));
                        self.checks.validate(partition, epoch, end);
                        continue;
                    }
                    assigned.keep_one_epoch(&mut records);
                    log.record_delivery(records.last().map_or(log.position, |last| last.offset() + 1));
                    return Ok(Fetched::Records(Box::new(assigned.queue.batch(records))));
                }
                Some(QueueItem::Corrupt(offset, error)) => return self.refetch_corrupt_batch(partition, offset, error),
                Some(QueueItem::Failed(error)) => {
                    log.truncated_at = truncation_offset(&error);
                    if let Some(end) = log.truncated_at {
                        return Err(truncated(partition, log.position, end));
                    }
                    let error = failed(error);
                    if error.class != ErrorClass::Retry {
                        return Err(error);
                    }
                    // librdkafka retries automatically, so the caller has nothing to do.
                    tracing::warn!(%error, topic = %partition.topic, partition = partition.partition);
                    log.last_error = Some(error.message);
                }
            }
        }
    }

    fn stop(&mut self, partition: &TopicPartition) {
        if self.partitions.remove(partition).is_none() {
            return;
        }
        let list = PartitionList::new([(&*partition.topic, partition.partition, LATEST, "")]);
        if let Err(error) = list.and_then(|list| self.handle.unassign(&list)) {
            tracing::warn!(topic = %partition.topic, partition = partition.partition, error = %error.message, "unassign");
        }
    }
}

impl Consumer for RdConsumer {
    fn assign(&mut self, partition: &TopicPartition, start: StartOffset) -> Result<()> {
        let offset = match start {
            StartOffset::At(offset) => offset,
            StartOffset::Earliest => EARLIEST,
            StartOffset::Latest => LATEST,
        };
        self.restart(partition, offset)?;
        self.checks.assign(partition, offset, self.handle.metadata_responses());
        Ok(())
    }

    fn unassign(&mut self, partition: &TopicPartition) {
        self.stop(partition);
        self.checks.unassign(partition);
    }

    fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<()> {
        // Reassigning discards prefetched records, because librdkafka versions each assignment.
        self.assign(partition, StartOffset::At(offset))
    }

    fn fetch(&mut self, partition: &TopicPartition, max_records: usize) -> Result<Fetched> {
        self.take(partition, max_records).inspect_err(|error| {
            let now = Instant::now();
            self.checks.failures.failed(partition, &error.message, now, now);
        })
    }

    fn report_failures_to(&mut self, failures: ReadFailures) {
        self.checks.failures = failures;
    }

    fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.checks.logs.get(partition)?.topic_id
    }

    fn truncated_at(&self, partition: &TopicPartition) -> Option<i64> {
        self.checks.logs.get(partition)?.truncated_at
    }

    fn leader_epoch(&self, partition: &TopicPartition, position: i64) -> Option<i32> {
        self.partitions.get(partition)?.epochs.epoch_before(position)
    }

    fn validate(&mut self, partition: &TopicPartition, leader_epoch: i32) {
        if let Some(assigned) = self.partitions.get_mut(partition).filter(|assigned| assigned.next > 0) {
            assigned.epochs.record(assigned.next - 1..assigned.next, leader_epoch);
            assigned.unvalidated_epoch = Some((leader_epoch, assigned.next));
            self.checks.validate(partition, leader_epoch, assigned.next);
        }
    }

    fn bounds(&mut self, partition: &TopicPartition) -> Result<Option<(i64, i64)>> {
        let bounds = self.handle.bounds(&partition.topic, partition.partition, BOUNDS_MS);
        let failed = |error| cluster_error(Call::Setup, error, "fetching end offsets", Some(partition.clone()));
        bounds.map(Some).map_err(failed)
    }

    fn end(&self, partition: &TopicPartition) -> Option<i64> {
        self.handle.known_end(&partition.topic, partition.partition)
    }

    fn serve(&mut self) -> Result<()> {
        self.checks.poll(self.handle.metadata_responses());
        let now = Instant::now();
        self.checks.monitor(now);
        if self.checks.take_renewal(self.handle.metadata_responses(), now) {
            self.renew()?;
        }
        match self.handle.serve() {
            None => Ok(()),
            Some(error) => Err(cluster_error(Call::Client, error, "consumer", None)),
        }
    }
}
