//! The producer's requests, and how each is applied to the cluster.
use std::sync::Arc;

use millstream_cluster::{
    OffsetToCommit, Result, TopicPartition,
    internal::{
        GroupIdentity,
        codes::{INVALID_RECORD, INVALID_TIMESTAMP, MESSAGE_TOO_LARGE},
    },
};

use crate::{
    batch::Batch, broker::Broker, dispatch::Request, errors::ToError, request_kind::RequestKind,
    sequence::BatchIdentity, transactions::ProducerIdentity,
};

#[derive(Clone)]
pub(crate) struct InitProducer {
    pub(crate) transactional_id: Option<Arc<str>>,
    pub(crate) timeout_ms: i64,
}

impl Request for InitProducer {
    type Response = ProducerIdentity;

    fn kind(&self) -> RequestKind {
        RequestKind::InitProducerId
    }

    fn apply(self, broker: &mut Broker, _now_ms: i64) -> Result<ProducerIdentity> {
        broker.init_producer(self.transactional_id.as_deref(), self.timeout_ms)
    }

    fn describe(&self) -> String {
        self.transactional_id.as_deref().unwrap_or("idempotent").to_owned()
    }
}

#[derive(Clone)]
pub(crate) struct AddPartition {
    pub(crate) transactional_id: Arc<str>,
    pub(crate) producer: ProducerIdentity,
    pub(crate) partition: TopicPartition,
}

impl Request for AddPartition {
    type Response = ();

    fn kind(&self) -> RequestKind {
        RequestKind::AddPartition
    }

    fn apply(self, broker: &mut Broker, now_ms: i64) -> Result<()> {
        broker.add_partition(&self.transactional_id, self.producer, &self.partition, now_ms)
    }

    fn describe(&self) -> String {
        let TopicPartition { topic, partition } = &self.partition;
        format!(
            "{} epoch {}: {topic}-{partition}",
            self.transactional_id, self.producer.epoch
        )
    }
}

#[derive(Clone)]
pub(crate) struct Produce {
    pub(crate) partition: TopicPartition,
    pub(crate) transactional: bool,
    pub(crate) identity: BatchIdentity,
    pub(crate) batch: Arc<Batch>,
}

impl Request for Produce {
    type Response = i64;

    fn kind(&self) -> RequestKind {
        RequestKind::Produce
    }

    fn apply(mut self, broker: &mut Broker, now_ms: i64) -> Result<i64> {
        let (log, config) = broker.topics.log_mut(&self.partition)?;
        if config.compact && self.batch.has_null_key() {
            return Err(INVALID_RECORD.error_at(
                &self.partition,
                format!("a record without key in the compacted topic {}", self.partition.topic),
            ));
        }
        let limit = config.max_message_bytes;
        if limit != i64::MAX && self.batch.largest_record() as i64 > limit {
            let message = format!("a record is larger than the {limit} bytes of `max.message.bytes`");
            return Err(MESSAGE_TOO_LARGE.error_at(&self.partition, message));
        }
        let (before_ms, after_ms) = config.timestamp_bounds_ms;
        let accepted = now_ms.saturating_sub(before_ms)..=now_ms.saturating_add(after_ms);
        let is_out_of_range = |index| !accepted.contains(&self.batch.record(index, 0).timestamp);
        if config.log_append_time {
            self.batch = Arc::new(self.batch.with_timestamp(now_ms));
        } else if before_ms.min(after_ms) < i64::MAX && (0..self.batch.len()).any(is_out_of_range) {
            return Err(INVALID_TIMESTAMP.error_at(&self.partition, "the timestamp of a record is out of range"));
        }
        let base_offset = log
            .append(self.identity, self.transactional, self.batch)
            .map_err(|error| error.at(self.partition.clone()))?;
        broker.wake_consumers(&self.partition, !self.transactional);
        Ok(base_offset)
    }

    fn describe(&self) -> String {
        let TopicPartition { topic, partition } = &self.partition;
        let BatchIdentity {
            producer_id,
            epoch,
            sequence,
        } = self.identity;
        let records = self.batch.len();
        format!("{topic}-{partition}: {records} from {sequence} by {producer_id} epoch {epoch}")
    }
}

#[derive(Clone)]
pub(crate) struct AddOffsets {
    pub(crate) transactional_id: Arc<str>,
    pub(crate) producer: ProducerIdentity,
    pub(crate) group: GroupIdentity,
    pub(crate) offsets: Arc<[OffsetToCommit]>,
}

impl Request for AddOffsets {
    type Response = ();

    fn kind(&self) -> RequestKind {
        RequestKind::AddOffsets
    }

    fn apply(self, broker: &mut Broker, now_ms: i64) -> Result<()> {
        broker.add_offsets(
            &self.transactional_id,
            self.producer,
            &self.group,
            &self.offsets,
            now_ms,
        )
    }

    fn describe(&self) -> String {
        let offsets: Vec<String> = self
            .offsets
            .iter()
            .map(|o| format!("{}-{}@{}", o.partition.topic, o.partition.partition, o.offset))
            .collect();
        let (epoch, member) = (self.producer.epoch, self.group.member_epoch);
        format!(
            "{} epoch {epoch}, member epoch {member}: {}",
            self.transactional_id,
            offsets.join(" ")
        )
    }
}

#[derive(Clone)]
pub(crate) struct EndTransaction {
    pub(crate) transactional_id: Arc<str>,
    pub(crate) producer: ProducerIdentity,
    pub(crate) commit: bool,
}

impl Request for EndTransaction {
    type Response = ();

    fn kind(&self) -> RequestKind {
        RequestKind::EndTransaction
    }

    fn apply(self, broker: &mut Broker, _now_ms: i64) -> Result<()> {
        broker.end_transaction(&self.transactional_id, self.producer, self.commit)
    }

    fn describe(&self) -> String {
        let how = if self.commit { "commit" } else { "abort" };
        format!("{how} {} epoch {}", self.transactional_id, self.producer.epoch)
    }
}
