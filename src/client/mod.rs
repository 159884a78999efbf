//! Records written and read from outside of an application: what its neighbours and its tests do with a cluster.
//!
//! The same calls work on [`MemoryCluster`](crate::cluster::memory::MemoryCluster) and on
//! [`KafkaCluster`](crate::cluster::kafka::KafkaCluster):
//!
//! ```
//! use millstream::{cluster::memory::MemoryCluster, prelude::*};
//!
//! let cluster = MemoryCluster::new();
//! cluster.create_topics(&["orders"], 3)?;
//! cluster.write("orders", StringSerde, I64Serde, [("anna", 3), ("ben", 4)])?;
//! let mut orders = cluster.read("orders", StringSerde, I64Serde)?;
//! orders.sort();
//! assert_eq!(orders, [("anna".to_owned(), 3), ("ben".to_owned(), 4)]);
//! # Ok::<(), millstream::Error>(())
//! ```
//!
//! They block while the cluster works: milliseconds on the one in memory, up to 30 s on one that does not answer. That is no harm
//! to an application in the same process, which has threads of its own; in an async program much input is better written from
//! `tokio::task::spawn_blocking`.
mod markers;
mod progress;
mod reader;
mod writer;

use std::time::{Duration, Instant};

pub(crate) use self::progress::Progress;
pub use self::{
    reader::{Reader, ReceivedRecord},
    writer::Writer,
};
use crate::{
    cluster::{Admin, Cluster, StartOffset, TopicInfo},
    dsl::serde::{IntoSerde, Serde, SerdeContext},
    error::{Error, ErrorKind, Result},
};

/// How long the cluster may be silent.
const PATIENCE: Duration = Duration::from_secs(30);
/// Longest sleep before another look, in case a client forgets to wake us.
const LOOK: Duration = Duration::from_millis(20);

/// Topics and typed records, for every [`Cluster`].
pub trait ClusterExt: Cluster {
    /// Makes those of the topics that do not exist, with so many partitions and the cluster's own replication factor. Returns when
    /// they can be used.
    ///
    /// # Errors
    /// When the cluster refuses one of them, or does not answer within 30 s.
    fn create_topics(&self, names: &[&str], partitions: i32) -> Result<()> {
        let wanted: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut admin = self.admin("millstream-topics")?;
        let missing = missing(admin.as_mut(), &wanted)?;
        if missing.is_empty() {
            return Ok(());
        }
        let topics: Vec<TopicInfo> = missing
            .into_iter()
            .map(|name| TopicInfo {
                name,
                partitions,
                replication_factor: -1,
                configs: Vec::new(),
            })
            .collect();
        admin.create_topics(&topics, PATIENCE)?;
        // Brokers hear of a topic a moment after the controller has made it.
        let start = Instant::now();
        while !self::missing(admin.as_mut(), &wanted)?.is_empty() {
            if start.elapsed() > PATIENCE {
                return Err(silent("has made the topics, but does not show them"));
            }
            std::thread::sleep(LOOK);
        }
        Ok(())
    }

    /// Writes records, and returns when all of them are acknowledged. Each gets the time of the call. The partition follows from
    /// the key, as in Kafka Streams; records without a key go to all partitions in turn.
    ///
    /// # Errors
    /// `MissingSourceTopic` if there is no such topic; `Processing` for a key or value that its serde refuses.
    fn write<K, V>(
        &self,
        topic: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
        records: impl IntoIterator<Item = (impl Into<K>, impl Into<V>)>,
    ) -> Result<()> {
        let mut writer = self.writer(topic, key, value)?;
        for (key, value) in records {
            writer.send(key, value)?;
        }
        writer.flush()
    }

    /// Every committed record that is in the topic, by partition and offset. All of them are held in memory; see
    /// [`reader`](Self::reader) for topics that are large.
    ///
    /// # Errors
    /// `MissingSourceTopic` if there is no such topic; `Processing` for bytes that are no key or value of these types. Use
    /// [`OptionSerde`](crate::dsl::serde::OptionSerde) where they may be null.
    fn read<K, V>(&self, topic: &str, key: impl IntoSerde<K>, value: impl IntoSerde<V>) -> Result<Vec<(K, V)>> {
        let mut records = Vec::new();
        self.reader(topic, key, value, StartOffset::Earliest)?
            .read_to_end(|record| records.push(record))?;
        records.sort_by_key(|record| (record.partition, record.offset));
        Ok(records.into_iter().map(|record| (record.key, record.value)).collect())
    }

    /// Writes records of one topic, one after the other.
    ///
    /// # Errors
    /// `MissingSourceTopic` if there is no such topic.
    fn writer<K, V>(&self, topic: &str, key: impl IntoSerde<K>, value: impl IntoSerde<V>) -> Result<Writer<K, V>> {
        Writer::open(self, topic, key.into_serde(), value.into_serde())
    }

    /// Reads the committed records of one topic, from its first one or only what comes from now on.
    ///
    /// # Errors
    /// `MissingSourceTopic` if there is no such topic.
    fn reader<K, V>(
        &self,
        topic: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
        start: StartOffset,
    ) -> Result<Reader<K, V>> {
        Reader::open(self, topic, key.into_serde(), value.into_serde(), start)
    }
}

impl<C: Cluster + ?Sized> ClusterExt for C {}

fn missing(admin: &mut dyn Admin, wanted: &[String]) -> Result<Vec<String>> {
    let present = admin.partition_counts(wanted, PATIENCE)?;
    let is_missing = |name: &&String| !present.iter().any(|(known, _)| known == *name);
    Ok(wanted.iter().filter(is_missing).cloned().collect())
}

fn no_topic(topic: &str) -> Error {
    Error::new(ErrorKind::MissingSourceTopic, format!("there is no topic `{topic}`"))
}

fn silent(what: &str) -> Error {
    Error::new(ErrorKind::Timeout, format!("after {PATIENCE:?} the cluster {what}"))
}

/// Reads bytes that may be null.
pub(crate) fn decode<T>(serde: &dyn Serde<T>, bytes: Option<&[u8]>, at: &SerdeContext<'_>) -> Result<T> {
    let failed = |what: String| Error::new(ErrorKind::Processing, what);
    let mut value = None;
    match bytes {
        Some(bytes) => serde
            .deserialize_at(bytes, at, &mut value)
            .map_err(|e| failed(e.to_string()))?,
        None => value = serde.null(),
    }
    value.ok_or_else(|| failed("null, but the type has no null: read it as an Option".into()))
}
