//! The traits that an adapter implements to copy a topic to an external *target*, such as a database table or a queue.

use super::ConnectError;
use crate::dsl::prelude::async_trait;

/// A system that receives the committed records of a topic.
#[async_trait]
pub trait Sink: Send + Sync + 'static {
    /// Names the system and the target for logs and the web UI, without credentials. If this differs from the text of the
    /// sink's last run, the target counts as empty. So include whatever selects the target, such as a table or a key prefix.
    fn describe(&self) -> String;

    /// Whether the target keeps only the last value of each key, as a table does. The sink then fills an empty target
    /// again instead of pausing, and start-up warns if the topology can write the records of a key out of order. The
    /// default is `false`.
    fn keeps_last_value(&self) -> bool {
        false
    }

    /// The most writers that an instance keeps open. Further partitions share them through [`SinkWriter::reopen`]. The
    /// default is one for each partition. [`SinkOptions::max_connections`](super::SinkOptions::max_connections) overrides it.
    fn max_connections(&self) -> usize {
        usize::MAX
    }

    /// Whether the target would act on a header, for example by routing, delaying or discarding the message. The runtime
    /// removes such a header, unless [`SinkOptions::headers`](super::SinkOptions::headers) names it. The default is `false`.
    fn is_control_header(&self, _name: &str) -> bool {
        false
    }

    /// Checks the settings against the external system without writing records. Every instance calls this at start-up.
    async fn check(&self) -> Result<(), ConnectError>;

    /// Opens a writer for one partition of the topic.
    async fn open(&self, partition: &SinkPartition) -> Result<Box<dyn SinkWriter>, ConnectError>;
}

/// Writes one partition to the target. The runtime drops the writer after any error other than `rejected` or `full`, and may
/// also drop it during a call. Dropping must cancel the call in the target, and release the connection.
#[async_trait]
pub trait SinkWriter: Send {
    /// Returns the offset after the last record in the target, if the target stores offsets atomically with the
    /// records. The runtime resumes at this offset, so each record is applied once. With `None`, the runtime resumes
    /// from its last commit and may repeat records.
    fn next_offset(&self) -> Option<i64> {
        None
    }

    /// Writes a non-empty batch in order, and returns once the records are durable. If the target stores the offset and
    /// another writer has changed it, this must write nothing and fail as [unavailable](ConnectError::unavailable).
    async fn write(&mut self, records: &[SinkRecord]) -> Result<(), ConnectError>;

    /// Returns the offsets of the records that the last write has made durable, although it failed or timed out. They may be
    /// any of its records, in any order. The runtime continues with the others. The default is none.
    fn partly_written(&self) -> Vec<i64> {
        Vec::new()
    }

    /// Does what [`Sink::open`] does for `partition`, but on this writer's connection: above all, reads the stored offset
    /// again. The runtime calls this to pass the writer to another partition, and every 5 s for an idle partition.
    ///
    /// The default returns `false`, which means unsupported. If necessary, the runtime then opens a new writer.
    async fn reopen(&mut self, _partition: &SinkPartition) -> Result<bool, ConnectError> {
        Ok(false)
    }
}

/// The partition that a [`SinkWriter`] publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SinkPartition {
    /// Identifies the application, the sink and the partition. Store the offset under this name.
    pub name: String,
    /// The topic.
    pub topic: String,
    /// The ID of the topic. An offset that was stored with a different ID is invalid, because the topic was recreated.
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
millstream_dsl::internal::opaque_debug!(SinkRecord { offset, timestamp });
