//! The consumer, which lends batches of raw records.
use std::ops::Range;

use millstream_record::RawRecord;

use super::ReadFailures;
use crate::{Isolation, Result, StartOffset, TopicId, TopicPartition};

/// The settings of one consumer.
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    /// The `client.id` sent to brokers.
    pub client_id: String,
    /// The visibility of transactional records.
    pub isolation: Isolation,
}

impl ConsumerConfig {
    pub fn new(client_id: impl Into<String>, isolation: Isolation) -> Self {
        let client_id = client_id.into();
        Self { client_id, isolation }
    }
}

/// Owns fetched records of one partition, in offset order.
pub trait RecordBatch {
    /// Returns the number of records.
    fn len(&self) -> usize;
    /// Returns whether there are no records.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// Lends the record at `index`, which must be below `len()`.
    fn get(&self, index: usize) -> RawRecord<'_>;
    /// Returns whether the broker has set the timestamp of any record (`LogAppendTime`). Default: false.
    fn has_append_time(&self) -> bool {
        false
    }
}

/// The result of [`Consumer::fetch`].
pub enum Fetched {
    /// The next records of the partition.
    Records(Box<dyn RecordBatch>),
    /// The position has reached the last stable offset or high watermark. No records are buffered, so the caller may
    /// sleep until it is woken.
    End {
        /// The next offset to read.
        position: i64,
    },
    /// No records have arrived yet.
    Nothing,
}
millstream_record::opaque_debug!(Fetched);

/// When a consumer fetches the partitions that it has read to their end. It always fetches the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fetching {
    /// All the time, so that a record arrives as soon as it is written.
    #[default]
    Continuous,
    /// Not at all. A consumer declines this while any partition has a backlog.
    Held,
    /// Once, without waiting for records. This follows `Held`.
    Once,
}

/// Reads assigned partitions; never a member of a group. Owned by one thread.
pub trait Consumer: Send {
    /// Assigns a partition. If the offset does not exist, `fetch` fails with `Corrupted`, and the caller applies its
    /// reset policy.
    fn assign(&mut self, partition: &TopicPartition, start: StartOffset) -> Result<()>;
    /// Assigns a partition of which only these offsets are needed, so that the client need not prefetch others. It may
    /// still deliver later records, or report [`Fetched::End`] at any position from the end of the range on.
    fn assign_range(&mut self, partition: &TopicPartition, offsets: Range<i64>) -> Result<()> {
        self.assign(partition, StartOffset::At(offsets.start))
    }
    /// Stops delivering records of the partition. An unassigned partition is ignored.
    fn unassign(&mut self, partition: &TopicPartition);
    /// Moves the position of an assigned partition and discards prefetched records.
    fn seek(&mut self, partition: &TopicPartition, offset: i64) -> Result<()>;
    /// Returns the buffered records of a partition without blocking. To pause a partition, stop calling this.
    fn fetch(&mut self, partition: &TopicPartition, max_records: usize) -> Result<Fetched>;
    /// Does background work, and returns errors that concern no particular partition. Call it once per loop.
    fn serve(&mut self) -> Result<()>;
    /// Returns whether the mode has taken effect. For `Once`, call it until then: the brokers' responses wake the caller.
    fn set_fetching(&mut self, mode: Fetching) -> bool {
        mode != Fetching::Held
    }
    /// Returns the last stable offset or high watermark from the latest response, without sending a request. Returns
    /// `None` if it is unknown.
    fn end(&self, partition: &TopicPartition) -> Option<i64>;
    /// Like [`end`](Self::end), which is the default, but includes the records that an open transaction hides.
    fn high_watermark(&self, partition: &TopicPartition) -> Option<i64> {
        self.end(partition)
    }
    /// Requests the start and end offsets from the partition's leader, to confirm an out-of-range error. Blocks for at
    /// most a second. If this returns `None`, the caller trusts the error without confirmation.
    fn bounds(&mut self, partition: &TopicPartition) -> Result<Option<(i64, i64)>>;
    /// Makes the consumer record in `failures` the partitions whose fetches keep failing. The consumer updates these
    /// entries in `serve`.
    fn report_failures_to(&mut self, failures: ReadFailures) {
        let _ = failures;
    }
    /// Returns the topic ID of an assigned partition, without sending a request. If the brokers support topic IDs, the
    /// ID is known by the time `fetch` returns `Records`, `End` or a `Corrupted` error.
    fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId>;
    /// Returns the offset at which the leader's log diverges from the consumed records. It is available after `fetch`
    /// has failed with [`LOG_TRUNCATED`](crate::ClusterError::LOG_TRUNCATED), until the next `seek` or `unassign` of the partition.
    fn truncated_at(&self, partition: &TopicPartition) -> Option<i64>;
    /// Returns the first offset since the last `assign` or `seek` at which compaction has removed a record. It is known
    /// before any later record is returned. A consumer that cannot tell returns -1, which is the default.
    fn first_gap(&self, partition: &TopicPartition) -> Option<i64> {
        let _ = partition;
        Some(-1)
    }
    /// Returns the leader epoch of the batch just below `position`. Returns `None` unless the consumer has read or
    /// validated that batch since the last `assign` or `seek` of the partition.
    fn leader_epoch(&self, partition: &TopicPartition, position: i64) -> Option<i32>;
    /// Sets the expected leader epoch of the record just below the position (KIP-320). Call it right after `assign` or
    /// `seek`. If the log has diverged, `fetch` fails with [`LOG_TRUNCATED`](crate::ClusterError::LOG_TRUNCATED).
    fn validate(&mut self, partition: &TopicPartition, leader_epoch: i32);
}
