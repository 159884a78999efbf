//! Injected bugs in producing and consuming.

use super::{is_for_restore, offsets};
use crate::{
    cluster::{
        OffsetToCommit, Result, StartOffset, TopicId, TopicPartition,
        internal::{
            Consumer, ConsumerConfig, Fetched, GroupIdentity, Producer, ProducerRecord, ReadFailures, RecordBatch,
            RecordSize, RefusedRecord, Sent, Step, TopicHandle,
        },
    },
    dsl::engine::RawRecord,
    mutants::{Mutant, is_injected},
};

pub(super) struct BuggyProducer(pub(super) Box<dyn Producer>);

impl Producer for BuggyProducer {
    fn topic(&mut self, name: &str) -> Result<TopicHandle> {
        self.0.topic(name)
    }

    fn partition_count(&mut self, topic: TopicHandle) -> Result<i32> {
        self.0.partition_count(topic)
    }

    fn partition_count_now(&mut self, topic: TopicHandle) -> Result<i32> {
        self.0.partition_count_now(topic)
    }

    fn send(&mut self, record: &ProducerRecord<'_>) -> Result<Sent> {
        self.0.send(record)
    }

    fn measure(&mut self, record: &ProducerRecord<'_>, above: usize) -> Result<Option<RecordSize>> {
        self.0.measure(record, above)
    }

    fn accept_copies(&mut self, topic: &str, max_bytes: usize) {
        self.0.accept_copies(topic, max_bytes);
    }

    fn take_refused(&mut self) -> Vec<RefusedRecord> {
        self.0.take_refused()
    }

    fn serve(&mut self) -> Result<()> {
        self.0.serve()
    }

    fn poll_init_transactions(&mut self) -> Result<Step<()>> {
        self.0.poll_init_transactions()
    }

    fn begin_transaction(&mut self) -> Result<()> {
        self.0.begin_transaction()
    }

    fn poll_flush(&mut self) -> Result<Step<()>> {
        let flushed = self.0.poll_flush()?;
        match is_injected(Mutant::OffsetsBeforeFlush) {
            true => Ok(Step::Done(())),
            false => Ok(flushed),
        }
    }

    fn poll_commit(&mut self, committed: &[OffsetToCommit], group: &GroupIdentity) -> Result<Step<()>> {
        self.0.poll_commit(&offsets(committed), group)
    }

    fn is_settled(&self) -> bool {
        self.0.is_settled() || is_injected(Mutant::ReuseProducer) || is_injected(Mutant::OffsetsAskedAgain)
    }

    fn poll_abort(&mut self) -> Result<Step<()>> {
        self.0.poll_abort()
    }

    fn take_acknowledged(&mut self, f: &mut dyn FnMut(TopicHandle, i32, i64)) {
        let extra_offsets = if is_injected(Mutant::MarkTooHigh) { 3 } else { 0 };
        self.0
            .take_acknowledged(&mut |topic, partition, offset| f(topic, partition, offset + extra_offsets));
    }
}

pub(super) struct BuggyConsumer(Box<dyn Consumer>);

impl BuggyConsumer {
    pub(super) fn wrap_if_restoring(consumer: Box<dyn Consumer>, config: &ConsumerConfig) -> Box<dyn Consumer> {
        match is_for_restore(config) {
            true => Box::new(Self(consumer)),
            false => consumer,
        }
    }
}

impl Consumer for BuggyConsumer {
    fn assign(&mut self, partition: &TopicPartition, start: StartOffset) -> Result<()> {
        self.0.assign(partition, start)
    }

    fn unassign(&mut self, partition: &TopicPartition) {
        self.0.unassign(partition);
    }

    fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<()> {
        self.0.seek(partition, offset)
    }

    fn fetch(&mut self, partition: &TopicPartition, max_records: usize) -> Result<Fetched> {
        Ok(match self.0.fetch(partition, max_records)? {
            Fetched::Records(batch) if is_injected(Mutant::TombstonesNotRestored) => {
                Fetched::Records(Box::new(WithoutTombstones::wrap(batch)))
            }
            fetched => fetched,
        })
    }

    fn serve(&mut self) -> Result<()> {
        self.0.serve()
    }

    fn end(&self, partition: &TopicPartition) -> Option<i64> {
        self.0.end(partition)
    }

    fn high_watermark(&self, partition: &TopicPartition) -> Option<i64> {
        self.0.high_watermark(partition)
    }

    fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.0.topic_id(partition)
    }

    fn leader_epoch(&self, partition: &TopicPartition, position: i64) -> Option<i32> {
        self.0.leader_epoch(partition, position)
    }

    fn validate(&mut self, partition: &TopicPartition, leader_epoch: i32) {
        self.0.validate(partition, leader_epoch);
    }

    fn report_failures_to(&mut self, failures: ReadFailures) {
        self.0.report_failures_to(failures);
    }

    fn first_gap(&self, partition: &TopicPartition) -> Option<i64> {
        self.0.first_gap(partition)
    }

    fn truncated_at(&self, partition: &TopicPartition) -> Option<i64> {
        self.0.truncated_at(partition)
    }

    fn bounds(&mut self, partition: &TopicPartition) -> Result<Option<(i64, i64)>> {
        self.0.bounds(partition)
    }
}

/// A batch without tombstones. The last record is always kept, because it marks the end of the batch.
struct WithoutTombstones {
    batch: Box<dyn RecordBatch>,
    kept_indices: Vec<usize>,
}

impl WithoutTombstones {
    fn wrap(batch: Box<dyn RecordBatch>) -> Self {
        let is_kept = |index: &usize| batch.get(*index).value.is_some() || *index + 1 == batch.len();
        let kept_indices = (0..batch.len()).filter(is_kept).collect();
        Self { batch, kept_indices }
    }
}

impl RecordBatch for WithoutTombstones {
    fn len(&self) -> usize {
        self.kept_indices.len()
    }

    fn get(&self, index: usize) -> RawRecord<'_> {
        self.batch.get(self.kept_indices[index])
    }
}
