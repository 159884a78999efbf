//! The traits that an adapter implements to publish a topic.

use super::ConnectError;
use crate::dsl::prelude::async_trait;

/// A system that receives the committed records of a topic.
#[async_trait]
pub trait Sink: Send + Sync + 'static {
    /// Names the system and the target for logs and the web UI, without credentials.
    fn describe(&self) -> String;

    /// Checks the settings against the system. Every instance calls this at start-up, and it must not write records.
    async fn check(&self) -> Result<(), ConnectError>;

    /// Connects for one partition.
    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError>;
}

/// A connection for one partition. The runtime drops it after any error but a rejection, and may drop it during a call.
#[async_trait]
pub trait SinkWriter: Send {
    /// Returns the offset after the last record in the target, if the target stores it atomically with the records. The
    /// runtime resumes there, so each record is applied once. Otherwise it resumes from its last commit, and may repeat records.
    fn next_offset(&self) -> Option<i64> {
        None
    }

    /// Writes at least one record, in order, and returns once they are durable. A writer that stores the offset must fail
    /// as [unavailable](ConnectError::unavailable), and write nothing, if another writer has changed it.
    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError>;
}

/// The partition that a [`SinkWriter`] publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SinkPartition {
    /// Identifies the application, the sink and the partition. Store the offset under this name.
    pub name: String,
    /// The topic.
    pub topic: String,
    /// The ID of the topic. An offset stored with another ID is invalid, because the topic was recreated.
    pub topic_id: String,
    /// The partition.
    pub partition: i32,
}

impl SinkPartition {
    /// Returns an ID by which a consumer of the target can recognize a repeated record.
    pub fn message_id(&self, record: &SinkRecord) -> String {
        format!("{}-{}-{}", self.topic_id, self.partition, record.offset)
    }
}

/// A committed record.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SinkRecord {
    /// The offset. Offsets increase, but have gaps.
    pub offset: i64,
    /// The timestamp, in milliseconds since the epoch.
    pub timestamp: i64,
    /// The serialized key.
    pub key: Option<Vec<u8>>,
    /// The serialized value, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The headers.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}
