//! The producer, with its transactions.
use std::time::Duration;

use super::{GroupIdentity, RecordSize, RefusedRecord};
use crate::{OffsetToCommit, Result};

/// The settings of one producer.
#[derive(Clone, Debug)]
pub struct ProducerConfig {
    /// The `client.id` sent to brokers.
    pub client_id: String,
    /// `None` for an idempotent producer without transactions.
    pub transactional_id: Option<String>,
    /// The time after which the broker aborts an open transaction.
    pub transaction_timeout: Duration,
}

impl ProducerConfig {
    pub fn new(client_id: &str, transactional_id: Option<&str>, transaction_timeout: Duration) -> Self {
        Self {
            client_id: client_id.to_owned(),
            transactional_id: transactional_id.map(str::to_owned),
            transaction_timeout,
        }
    }
}

/// A producer's handle for a topic, which avoids a lookup by name for each record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TopicHandle(pub u32);

/// A serialized record to send.
pub struct ProducerRecord<'a> {
    /// The topic.
    pub topic: TopicHandle,
    /// The partition number.
    pub partition: i32,
    /// The key; `None` is null.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The timestamp; `None` uses the time of sending.
    pub timestamp: Option<i64>,
    /// The record headers.
    pub headers: Option<&'a millstream_record::Headers>,
}
millstream_record::opaque_debug!(ProducerRecord<'a> { partition, timestamp });

impl<'a> ProducerRecord<'a> {
    /// Creates a record without a timestamp or headers.
    #[inline]
    pub fn new(topic: TopicHandle, partition: i32, key: Option<&'a [u8]>, value: Option<&'a [u8]>) -> Self {
        Self {
            topic,
            partition,
            key,
            value,
            timestamp: None,
            headers: None,
        }
    }

    pub fn with_timestamp(self, timestamp: i64) -> Self {
        let timestamp = Some(timestamp);
        Self { timestamp, ..self }
    }
}

/// The result of [`Producer::send`].
#[derive(Debug)]
pub enum Sent {
    /// The record is buffered, but not yet acknowledged.
    Queued,
    /** Buffers are full: `serve` and try again. */
    Full,
}

/// The state of a polled operation.
#[derive(Debug)]
pub enum Step<T> {
    /// The step has completed.
    Done(T),
    /// Poll again.
    Pending,
}

/// Writes records, in transactions if it has a transactional ID. Owned by one thread.
///
/// After an error of any class except `Retry` and `Refused`, replace the producer with a new one with the same ID.
pub trait Producer: Send {
    /// Resolves a topic name to a handle for this producer.
    fn topic(&mut self, name: &str) -> Result<TopicHandle>;
    /// Returns the partition count of a topic, or `Fatal` if it is missing. The first call may block on metadata for a
    /// bounded time.
    fn partition_count(&mut self, topic: TopicHandle) -> Result<i32>;
    /// Refreshes the partition count. Added partitions can be written to afterwards.
    fn partition_count_now(&mut self, topic: TopicHandle) -> Result<i32>;
    /// Queues a record. Fails with `Refused` if the client can determine that the brokers would reject it.
    fn send(&mut self, record: &ProducerRecord<'_>) -> Result<Sent>;
    /// Measures a record without sending it. Fails with `Refused` if `send` would reject it for its size. May return
    /// `None` if the size is certainly at most `above` bytes.
    fn measure(&mut self, record: &ProducerRecord<'_>, above: usize) -> Result<Option<RecordSize>>;
    /// Declares a topic for copies of records that other producers may have compressed. `max.request.size` does not apply
    /// to its records, and one that exceeds `max_bytes` is compressed whatever `compression.type` says. Call it before
    /// [`topic`](Self::topic), and again when the limit is known or has changed.
    fn accept_copies(&mut self, topic: &str, max_bytes: usize);
    /// Returns the records that a broker has rejected, each only once. Call it after another method has failed. The
    /// caller then reprocesses its input, which produces these records again. It skips each of them, or sends it
    /// in a batch of its own to find out which record the broker rejects.
    fn take_refused(&mut self) -> Vec<RefusedRecord>;
    /// Processes delivery reports. An undeliverable record is reported once, either here or by `poll_flush`.
    fn serve(&mut self) -> Result<()>;
    /// Fences earlier producers with the same transactional ID and resolves their transactions. Poll it until done.
    fn poll_init_transactions(&mut self) -> Result<Step<()>>;
    /// Starts a transaction. The previous one must have ended.
    fn begin_transaction(&mut self) -> Result<()>;
    /// Completes when every record sent has been acknowledged.
    fn poll_flush(&mut self) -> Result<Step<()>>;
    /// Flushes, adds the offsets and commits. Poll it until done; only the first call's arguments are used.
    ///
    /// ILLEGAL_GENERATION with the class `Retry` leaves the transaction open, and the next call's `group` replaces the first.
    fn poll_commit(&mut self, offsets: &[OffsetToCommit], group: &GroupIdentity) -> Result<Step<()>>;
    /// Returns `false` if the last commit succeeded, but a duplicate of one of its requests may still be in flight.
    /// The broker could apply that duplicate to the next transaction, so the caller must replace the producer first.
    fn is_settled(&self) -> bool;
    /// Returns whether a transaction stays open when its offsets are rejected for an outdated generation.
    fn survives_new_generation(&self) -> bool {
        true
    }
    /// Returns whether a connection has failed, or a leader or coordinator has moved, since the last call.
    fn take_disruption(&mut self) -> bool {
        false
    }
    /// Aborts the open transaction. Poll it until done.
    fn poll_abort(&mut self) -> Result<Step<()>>;
    /// Calls `f` with the highest acknowledged offset of each partition written since the last call. Changelog
    /// positions come from these offsets.
    fn take_acknowledged(&mut self, f: &mut dyn FnMut(TopicHandle, i32, i64));
}
