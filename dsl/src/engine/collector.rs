//! The destination of a task's output.
//!
//! In a topology with ordered repartition, each output record has a *stamp*, which is its position in the time order.
//! The record also belongs to a *lane*, which is the group of inputs that caused it. A task sends *promises* to the
//! downstream tasks. A promise is a lower bound for the stamps of the task's future output.
use millstream_state::{Headers, internal::StoreIndex};

use super::BoxError;
use super::Stamp;

/// A topic that a task writes to: an index into the sinks of its `TaskGraph`, or a dynamic name.
#[derive(Clone, Copy, Debug)]
pub enum SinkTopic<'a> {
    /// Known when the topology was built.
    Static(SinkIndex),
    /// Chosen per record.
    Dynamic(&'a str),
}
/// Index into `TaskGraph::sinks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SinkIndex(pub u32);

/// An outgoing record. If `partition` is `None`, the collector applies the default partitioner (murmur2 of the key
/// bytes; sticky for null keys).
pub struct OutgoingRecord<'a> {
    /// The destination topic.
    pub topic: SinkTopic<'a>,
    /// The partition, if a custom partitioner chose one.
    pub partition: Option<i32>,
    /// Bytes to hash instead of the key (windowed keys are partitioned by the plain key).
    pub partition_key: Option<&'a [u8]>,
    /// Key bytes.
    pub key: Option<&'a [u8]>,
    /// Value bytes.
    pub value: Option<&'a [u8]>,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    /// How far the task is, which tells a back-fill from a late record.
    pub progress: Progress,
    /// Headers.
    pub headers: &'a Headers,
}
millstream_record::opaque_debug!(OutgoingRecord<'a>);

/// The destination of a task's output: the runtime's producer, or the test driver. Changelog writes go through
/// `millstream_state::internal::ChangeLogger` instead.
pub trait Collector {
    /// Sends one record.
    fn send(&self, record: OutgoingRecord<'_>) -> Result<(), CollectorError>;
    /// Returns the partition count of a topic, for custom partitioners.
    fn partition_count(&self, topic: SinkTopic<'_>) -> Result<i32, CollectorError>;
    /// Returns the stamp and the lane that ordered repartition assigns to the current output. Set `is_new` if no input
    /// record caused the output. The returned stamp is then not lower than the task's promise.
    fn stamp(&self, _is_new: bool) -> (Stamp, usize) {
        Default::default()
    }
    /// Sets the stamp and the lane of the following output, for example before the result of an async call.
    fn set_stamp(&self, _stamp: (Stamp, usize)) {}
    /// Keeps the input of a call that a follower skips. `None` records that it could not be serialized. The input
    /// must fit into the changelog of `store`, where a promotion may have to write it.
    fn withhold_call(
        &self,
        _operator: &str,
        _store: Option<StoreIndex>,
        _input: Option<&[u8]>,
    ) -> Result<(), CollectorError> {
        Ok(())
    }
    /// Sets the [distance](super::following::DELAYED) of the following output, and returns the previous one.
    fn replace_distance(&self, _distance: Option<i64>) -> Option<i64> {
        None
    }
}

/// Discards all records.
#[derive(Debug)]
pub struct NoOutput;

impl Collector for NoOutput {
    fn send(&self, _: OutgoingRecord<'_>) -> Result<(), CollectorError> {
        Ok(())
    }

    fn partition_count(&self, _: SinkTopic<'_>) -> Result<i32, CollectorError> {
        Ok(1)
    }
}

/// An error from sending a record.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CollectorError(pub Box<dyn std::error::Error + Send + Sync>);

/// The position of a task when it writes a record.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// The highest event time that the task has reached.
    pub time: i64,
    /// The offset of the input record, or -1.
    pub offset: i64,
}

/// A write error that affects only one record.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct RecordRejection(BoxError);

/// The topic that a record has chosen is missing or forbidden.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct UnwritableTopic(BoxError);

impl CollectorError {
    /// Creates the error for a missing or forbidden topic that the record has chosen. Other topics can still be written.
    pub fn unwritable(error: impl Into<BoxError>) -> Self {
        Self(Box::new(UnwritableTopic(error.into())))
    }
    pub(crate) fn is_unwritable(&self) -> bool {
        self.0.is::<UnwritableTopic>()
    }
    /// Creates an error that affects only this record, such as one that is too large. The production handler decides
    /// whether to skip it. Any other error means that nothing can be written, and stops the task.
    pub fn refused(error: impl Into<BoxError>) -> Self {
        Self(Box::new(RecordRejection(error.into())))
    }
    pub(crate) fn is_rejection(&self) -> bool {
        self.0.is::<RecordRejection>()
    }
    /// Returns the error, and whether it affects only its own record.
    pub(crate) fn into_parts(self) -> (BoxError, bool) {
        match self.0.downcast::<RecordRejection>() {
            Ok(rejection) => (rejection.0, true),
            Err(error) => (error, false),
        }
    }
}
