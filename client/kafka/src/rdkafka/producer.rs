//! The librdkafka producer, which is transactional if it has a transactional ID.
//!
//! librdkafka's transaction calls block, some for as long as no broker responds. Such a call is given a short timeout,
//! and the next poll resumes it. The call that sends offsets ignores its timeout, so it runs on a separate thread
//! (`offsets.rs`). The offsets and the commit are sent only after all records are acknowledged, so that those two calls
//! wait only for the coordinators.
use std::{
    sync::{
        Arc, Once,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use millstream_cluster::{
    ClusterError, ErrorClass, OffsetToCommit, Result, TopicPartition,
    internal::{
        GroupIdentity, Producer, ProducerConfig, ProducerRecord, RecordSize, RefusedRecord, Sent, Step, Throttling,
        TopicHandle, Waker,
        codes::{INVALID_RECORD, TIMED_OUT},
        failpoint::fail_point,
    },
};
use rustc_hash::FxHashMap;

use super::{
    deliveries::{Refused, Undelivered},
    errors::{Call, WRONG_STATE, cluster_error, with_code},
    ffi::{GroupMetadata, PartitionList, ProducerHandle, RawError, describe},
    offsets::CallWorker,
    settings::without_record_limit,
};
use crate::batch::size::RecordSizer;

const QUEUE_FULL: i32 = -184;
/// The maximum number of records between two polls for delivery reports, which free room in the queue.
const SERVE_EVERY: u32 = 1_000;
/// The longest wait inside one poll.
const STEP_MS: i32 = 10;
const INIT_STEP_MS: i32 = 100;
/// The longest wait for a commit inside one poll. Commits normally take milliseconds; the next poll resumes a slow one.
const COMMIT_STEP_MS: i32 = 200;
/// The longest wait for the report of the record that has failed a transaction.
const CAUSE_WAIT_MS: i32 = 200;
const METADATA_TIMEOUT_MS: i32 = 10_000;
/// The timeout of an abort. The value -1 makes librdkafka wait for the rest of `transaction.timeout.ms`. A shorter
/// timeout would leave librdkafka in an intermediate state.
const REST_OF_TRANSACTION: i32 = -1;

pub(super) struct RdProducer {
    handle: ProducerHandle,
    /// The transactional ID, or empty for a non-transactional producer.
    transactional_id: String,
    names: Vec<Arc<str>>,
    numbers: FxHashMap<Arc<str>, u32>,
    partition_counts: FxHashMap<u32, i32>,
    records_since_poll: u32,
    was_full: bool,
    /// The `batch.size` of this producer, and the limit for that of its replacement.
    batch_bytes: usize,
    batch_limit: Arc<AtomicUsize>,
    sizer: RecordSizer,
    copy_sizer: RecordSizer,
    /// The topics of copies, and whether each of `names` is one.
    copy_topics: Vec<Arc<str>>,
    is_copy: Vec<bool>,
    offsets_timeout_ms: i32,
    /// Whether the offsets of the current commit have been sent.
    offsets_sent: bool,
    /// The worker thread that sends offsets. It is started on first use.
    offsets_calls: Option<CallWorker<(PartitionList, GroupMetadata)>>,
}

impl RdProducer {
    pub(super) fn new(
        settings: &[(String, String)],
        config: &ProducerConfig,
        batch_limit: Arc<AtomicUsize>,
        throttling: Throttling,
        waker: Arc<dyn Waker>,
    ) -> Result<Self> {
        let sizer = RecordSizer::librdkafka(settings);
        let sized = without_record_limit(settings, batch_limit.load(Relaxed));
        let handle = ProducerHandle::new(&sized.settings, throttling, waker)
            .map_err(|e| cluster_error(Call::Setup, e, "producer", None))?;
        Ok(Self {
            handle,
            transactional_id: config.transactional_id.clone().unwrap_or_default(),
            names: Vec::new(),
            numbers: FxHashMap::default(),
            partition_counts: FxHashMap::default(),
            records_since_poll: 0,
            was_full: false,
            batch_bytes: sized.batch_bytes,
            batch_limit,
            copy_sizer: sizer.for_copies(sized.max_record_bytes),
            sizer,
            copy_topics: Vec::new(),
            is_copy: Vec::new(),
            offsets_sent: false,
            offsets_calls: None,
            offsets_timeout_ms: i32::try_from(config.transaction_timeout.as_millis()).unwrap_or(i32::MAX),
        })
    }

    fn topic_name(&self, topic: u32) -> Arc<str> {
        self.names.get(topic as usize).cloned().unwrap_or_else(|| "?".into())
    }

    fn sizer(&self, topic: TopicHandle) -> &RecordSizer {
        match self.is_copy.get(topic.0 as usize) {
            Some(true) => &self.copy_sizer,
            _ => &self.sizer,
        }
    }

    fn delivery_error(&mut self, failure: Undelivered) -> ClusterError {
        let partition = TopicPartition::new(self.topic_name(failure.topic), failure.partition);
        let what = format!(
            "{} record(s) for {}-{} could not be delivered",
            failure.count, partition.topic, partition.partition
        );
        let cause = RawError::local(failure.code, describe(failure.code));
        let mut error = cluster_error(Call::Produce, cause, &what, Some(partition));
        if let Some(bytes) = self.handle.deliveries().take_oversized_batch(self.batch_bytes) {
            self.batch_limit.fetch_min(bytes / 2, Relaxed);
            error.class = ErrorClass::AbortTransaction;
            error.message += &format!(
                "; retrying with batches of {} bytes; to avoid that, set batch.size below max.message.bytes of the topic",
                bytes / 2
            );
        }
        error
    }

    /// Runs delivery reports, and returns any error since the last call.
    fn poll_reports(&mut self, wait_ms: i32) -> Result<()> {
        self.records_since_poll = 0;
        let client_error = self.handle.poll(wait_ms);
        if self.handle.deliveries().lacks_cause() {
            self.handle.flush(CAUSE_WAIT_MS);
        }
        if let Some(failure) = self.handle.deliveries().take_failure() {
            return Err(self.delivery_error(failure));
        }
        match client_error.map(|error| cluster_error(Call::Client, error, "producer", None)) {
            Some(error) if error.class != ErrorClass::Retry => Err(error),
            Some(error) => {
                // librdkafka has already logged the error.
                tracing::debug!(%error, "librdkafka is retrying");
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Sends the offsets to the transaction. Returns `None` while the call is in progress.
    fn send_offsets(
        &mut self,
        offsets: &[OffsetToCommit],
        group: &GroupIdentity,
    ) -> Option<std::result::Result<(), RawError>> {
        let calls = match &mut self.offsets_calls {
            Some(calls) => calls,
            none => {
                let (sender, timeout_ms) = (self.handle.offsets_sender(), self.offsets_timeout_ms);
                let new_worker = CallWorker::new(move |(offsets, group)| sender.send(&offsets, &group, timeout_ms));
                match new_worker {
                    Ok(calls) => none.insert(calls),
                    Err(e) => return Some(Err(e)),
                }
            }
        };
        calls.poll(Duration::from_millis(COMMIT_STEP_MS as u64), || {
            let offsets = offsets
                .iter()
                .map(|o| (&*o.partition.topic, o.partition.partition, o.offset, &*o.metadata));
            let list = PartitionList::new(offsets)?;
            let metadata = GroupMetadata::new(&group.group_id, &group.member_id, group.member_epoch)?;
            Ok((list, metadata))
        })
    }

    fn commit(
        &mut self,
        offsets: &[OffsetToCommit],
        group: &GroupIdentity,
    ) -> std::result::Result<Step<()>, (Call, RawError)> {
        if !offsets.is_empty() && !self.offsets_sent {
            match self.send_offsets(offsets, group).transpose() {
                Ok(Some(())) => {}
                Ok(None) => return Ok(Step::Pending),
                Err(e) => return Err((Call::SendOffsets, e)),
            }
            fail_point("commit.offsets_sent");
            self.offsets_sent = true;
        }
        match self.handle.commit_transaction(COMMIT_STEP_MS) {
            Ok(()) => {
                self.offsets_sent = false;
                Ok(Step::Done(()))
            }
            // The commit continues in the background, and the next call resumes waiting.
            Err(e) if e.code == TIMED_OUT && e.retriable && !e.fatal && !e.requires_abort => Ok(Step::Pending),
            Err(e) => Err((Call::Commit, e)),
        }
    }
}

impl Producer for RdProducer {
    fn topic(&mut self, name: &str) -> Result<TopicHandle> {
        if let Some(&number) = self.numbers.get(name) {
            return Ok(TopicHandle(number));
        }
        let is_copy = self.copy_topics.iter().any(|topic| **topic == *name);
        let number = self.handle.add_topic(name, is_copy && !self.sizer.compresses());
        let number = number.map_err(|e| cluster_error(Call::Setup, e, &format!("topic {name}"), None))?;
        let name: Arc<str> = name.into();
        self.names.push(name.clone());
        self.is_copy.push(is_copy);
        self.numbers.insert(name, number);
        Ok(TopicHandle(number))
    }

    fn partition_count(&mut self, topic: TopicHandle) -> Result<i32> {
        if let Some(&count) = self.partition_counts.get(&topic.0) {
            return Ok(count);
        }
        let count = self
            .handle
            .partition_count(topic.0, METADATA_TIMEOUT_MS)
            .map_err(|error| {
                let what = format!(
                    "topic {} to write to: create it, or check its name",
                    self.topic_name(topic.0)
                );
                cluster_error(Call::Setup, error, &what, None)
            })?;
        self.partition_counts.insert(topic.0, count);
        Ok(count)
    }

    fn partition_count_now(&mut self, topic: TopicHandle) -> Result<i32> {
        let before = self.partition_counts.remove(&topic.0);
        let now = self.partition_count(topic);
        if let (Err(_), Some(before)) = (&now, before) {
            self.partition_counts.insert(topic.0, before);
        }
        now
    }

    fn send(&mut self, record: &ProducerRecord<'_>) -> Result<Sent> {
        self.sizer(record.topic).check(record).map_err(|mut error| {
            let partition = TopicPartition::new(self.topic_name(record.topic.0), record.partition);
            error.message = format!("sending to {}-{}: {error}", partition.topic, partition.partition);
            error.at(partition)
        })?;
        let timestamp = record.timestamp.map_or(0, nonzero_timestamp);
        match self.handle.produce(record, timestamp) {
            Ok(()) => {
                self.records_since_poll += 1;
                if self.records_since_poll >= SERVE_EVERY {
                    self.poll_reports(0)?;
                }
                Ok(Sent::Queued)
            }
            Err(error) if error.code == QUEUE_FULL => {
                self.was_full = true;
                Ok(Sent::Full)
            }
            Err(error) => {
                if error.code == WRONG_STATE {
                    // librdkafka fails the transaction before it reports the record that is the cause.
                    self.handle.flush(CAUSE_WAIT_MS);
                    self.poll_reports(0)?;
                }
                let partition = TopicPartition::new(self.topic_name(record.topic.0), record.partition);
                let what = format!("sending to {}-{}", partition.topic, partition.partition);
                Err(cluster_error(Call::Send, error, &what, Some(partition)))
            }
        }
    }

    fn measure(&mut self, record: &ProducerRecord<'_>, above: usize) -> Result<Option<RecordSize>> {
        self.sizer(record.topic).measure(record, above, None)
    }

    /// librdkafka chooses the codec for a whole topic, so the limit is of no use.
    fn accept_copies(&mut self, topic: &str, _max_bytes: usize) {
        if !self.copy_topics.iter().any(|known| **known == *topic) {
            self.copy_topics.push(topic.into());
        }
    }

    fn take_refused(&mut self) -> Vec<RefusedRecord> {
        let refused = self.handle.deliveries().take_refused();
        let mut counts = FxHashMap::default();
        for report in &refused {
            *counts.entry((report.topic, report.partition)).or_insert(0) += 1;
        }
        let to_refused_record = |report: &Refused| {
            let partition = TopicPartition::new(self.topic_name(report.topic), report.partition);
            // librdkafka does not pass on the broker's explanation.
            let hint = match report.code {
                INVALID_RECORD => "; for example, a compacted topic rejects a record without a key",
                _ => "",
            };
            let (topic, cause) = (&partition.topic, with_code(&describe(report.code), report.code));
            let message = format!("{topic}-{} has rejected a record: {cause}{hint}", report.partition);
            let record = RefusedRecord::new(partition, report.print, message);
            // A batch is rejected as a whole, and librdkafka often gives all its records the same code. A record is
            // therefore certainly the cause only if it is the only listed record of its partition.
            if counts.get(&(report.topic, report.partition)) == Some(&1) {
                record
            } else {
                record.in_a_batch()
            }
        };
        refused.iter().map(to_refused_record).collect()
    }

    fn serve(&mut self) -> Result<()> {
        // A caller that found the queue full retries immediately, so wait briefly for a report instead of spinning.
        let wait_ms = i32::from(std::mem::take(&mut self.was_full));
        self.poll_reports(wait_ms)
    }

    fn poll_init_transactions(&mut self) -> Result<Step<()>> {
        match self.handle.init_transactions(INIT_STEP_MS) {
            Ok(()) => Ok(Step::Done(())),
            // Initialization continues in the background, and the next call resumes waiting.
            Err(error) if error.retriable && !error.fatal => {
                self.poll_reports(0)?;
                Ok(Step::Pending)
            }
            Err(error) => {
                let what = format!("initialising transactions of {}", self.transactional_id);
                Err(cluster_error(Call::InitTransactions, error, &what, None))
            }
        }
    }

    fn begin_transaction(&mut self) -> Result<()> {
        let begun = self.handle.begin_transaction();
        begun.map_err(|error| cluster_error(Call::BeginTransaction, error, "beginning a transaction", None))
    }

    fn poll_flush(&mut self) -> Result<Step<()>> {
        let done = self.handle.flush(STEP_MS);
        self.poll_reports(0)?;
        Ok(if done { Step::Done(()) } else { Step::Pending })
    }

    fn poll_commit(&mut self, offsets: &[OffsetToCommit], group: &GroupIdentity) -> Result<Step<()>> {
        // If the offsets have been sent, all records are already acknowledged.
        if !self.offsets_sent
            && let Step::Pending = self.poll_flush()?
        {
            return Ok(Step::Pending);
        }
        match self.commit(offsets, group) {
            Ok(step) => Ok(step),
            Err((call, error)) => {
                let what = format!("committing a transaction of the group {}", group.group_id);
                let error = cluster_error(call, error, &what, None);
                tracing::warn!(%error, class = ?error.class, ?call, "a transaction did not end cleanly");
                Err(error)
            }
        }
    }

    fn survives_new_generation(&self) -> bool {
        false
    }

    fn is_settled(&self) -> bool {
        let outstanding = self.handle.outstanding();
        if outstanding > 0 {
            tracing::info!(
                outstanding,
                "requests of a transaction got no response and may still take effect"
            );
        }
        outstanding == 0
    }

    fn poll_abort(&mut self) -> Result<Step<()>> {
        let aborted = self.handle.abort_transaction(REST_OF_TRANSACTION);
        // Discard the failure reports of the purged records.
        self.handle.poll(0);
        self.handle.deliveries().take_failure();
        aborted.map_err(|error| cluster_error(Call::Abort, error, "aborting a transaction", None))?;
        // The aborted transaction may have been in the middle of its commit. The next one must send its own offsets.
        self.offsets_sent = false;
        self.offsets_calls.take_if(|calls| calls.is_in_progress());
        Ok(Step::Done(()))
    }

    fn take_acknowledged(&mut self, f: &mut dyn FnMut(TopicHandle, i32, i64)) {
        self.handle
            .deliveries()
            .take_highest(&mut |topic, partition, offset| f(TopicHandle(topic), partition, offset));
    }
}

/// Replaces timestamp 0, which librdkafka interprets as the current time, with 1. Warns the first time.
fn nonzero_timestamp(timestamp: i64) -> i64 {
    static WARNED: Once = Once::new();
    if timestamp != 0 {
        return timestamp;
    }
    WARNED.call_once(|| tracing::warn!("records with time 0 (1970-01-01T00:00:00Z) are written with time 1 ms"));
    1
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_timestamp_zero_is_replaced() {
        assert_eq!(
            [-1, 0, 1, 1_700_000_000_000].map(super::nonzero_timestamp),
            [-1, 1, 1, 1_700_000_000_000]
        );
    }
}
