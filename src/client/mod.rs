//! Produces and consumes records outside a topology, for tests and companion programs.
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
//! The calls block: for milliseconds on the in-memory cluster, and up to 30 s if a real cluster does not respond. An
//! application in the same process has its own threads and is not affected. In async code, write large inputs from
//! `tokio::task::spawn_blocking`.
mod markers;
mod progress;
mod reader;
mod requester;
mod writer;

use std::time::{Duration, Instant};

pub(crate) use self::progress::Progress;
pub use self::{
    reader::{Reader, ReceivedRecord},
    requester::{Request, RequestError, Requester},
    writer::Writer,
};
use crate::{
    cluster::{
        Admin, Cluster, StartOffset, TopicInfo,
        internal::codes::{INVALID_CONFIG, POLICY_VIOLATION, THROTTLING_QUOTA_EXCEEDED},
    },
    config::replicas,
    dsl::serde::{DefaultSerde, IntoSerde, Serde, SerdeContext},
    error::{Error, ErrorKind, Result},
};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The longest wait between polls, in case a client misses a wake-up.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
pub(crate) const REQUEST_TOPIC_CONFIGS: &[(&str, &str)] = &[("message.timestamp.type", "LogAppendTime")];

/// Adds methods to every [`Cluster`] that create topics, and write and read typed records.
pub trait ClusterExt: Cluster {
    /// Creates any missing topics with this partition count, and waits until they are usable.
    ///
    /// A topic gets three replicas and `min.insync.replicas=2`, or two replicas on two brokers. With one broker, or if a policy
    /// of the cluster refuses that, it gets the brokers' defaults.
    ///
    /// # Errors
    /// Fails if the cluster rejects a topic or does not respond within 30 s.
    fn create_topics(&self, names: &[&str], partitions: i32) -> Result<()> {
        self.create_topics_with(names, partitions, &[])
    }

    /// Like [`create_topics`](Self::create_topics), with topic settings. Existing topics are not changed.
    ///
    /// # Errors
    /// As for `create_topics`.
    fn create_topics_with(&self, names: &[&str], partitions: i32, settings: &[(&str, &str)]) -> Result<()> {
        create_missing(self.admin("millstream-topics")?, names, partitions, settings)
    }

    /// Like [`create_topics`](Self::create_topics), with `message.timestamp.type=LogAppendTime`, which the
    /// [requests](crate::prelude::StreamsBuilder::requests) of an exact topology need. Existing topics are not changed.
    ///
    /// # Errors
    /// As for `create_topics`.
    fn create_request_topics(&self, names: &[&str], partitions: i32) -> Result<()> {
        self.create_topics_with(names, partitions, REQUEST_TOPIC_CONFIGS)
    }

    /// Writes records with the current time and waits until all are acknowledged. They are partitioned by key as in
    /// Kafka Streams, or round-robin if the key is null.
    ///
    /// # Errors
    /// `MissingSourceTopic` if there is no such topic; `Processing` if a key or value cannot be serialized.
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

    /// Reads all committed records of a topic into memory, ordered by partition and offset. For large topics, use
    /// [`reader`](Self::reader).
    ///
    /// # Errors
    /// `MissingSourceTopic` if there is no such topic; `Processing` if a key or value cannot be deserialized. Use
    /// [`OptionSerde`](crate::dsl::serde::OptionSerde) for nullable keys or values.
    fn read<K, V>(&self, topic: &str, key: impl IntoSerde<K>, value: impl IntoSerde<V>) -> Result<Vec<(K, V)>> {
        let mut records = Vec::new();
        self.reader(topic, key, value, StartOffset::Earliest)?
            .read_to_end(|record| records.push(record))?;
        records.sort_by_key(|record| (record.partition, record.offset));
        Ok(records.into_iter().map(|record| (record.key, record.value)).collect())
    }

    /// Creates a writer for one topic.
    ///
    /// # Errors
    /// `MissingSourceTopic` if there is no such topic.
    fn writer<K, V>(&self, topic: &str, key: impl IntoSerde<K>, value: impl IntoSerde<V>) -> Result<Writer<K, V>> {
        Writer::open(self, topic, key.into_serde(), value.into_serde())
    }

    /// Creates a reader for the committed records of one topic, starting at its beginning or its current end.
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

    /// Creates a client that sends [requests](crate::prelude::StreamsBuilder::requests) to the topic `requests` and
    /// reads the replies from the topic `replies`. It uses the default serdes of `K`, `V` and `R`.
    ///
    /// # Errors
    /// `MissingSourceTopic` if either topic does not exist.
    fn requester<K, V, R>(&self, requests: &str, replies: &str) -> Result<Requester<K, V, R>>
    where
        Self: Clone + 'static,
        K: DefaultSerde,
        V: DefaultSerde,
        R: DefaultSerde,
    {
        let (key, value, reply) = (K::default_serde(), V::default_serde(), R::default_serde());
        self.requester_with(requests, replies, key, value, reply)
    }

    /// Like [`requester`](Self::requester), with the given serdes.
    ///
    /// # Errors
    /// `MissingSourceTopic` if either topic does not exist.
    fn requester_with<K, V, R>(
        &self,
        requests: &str,
        replies: &str,
        key: impl IntoSerde<K>,
        value: impl IntoSerde<V>,
        reply: impl IntoSerde<R>,
    ) -> Result<Requester<K, V, R>>
    where
        Self: Clone + 'static,
    {
        let serdes = (key.into_serde(), value.into_serde(), reply.into_serde());
        Requester::open(Box::new(self.clone()), requests, replies, serdes)
    }
}

impl<C: Cluster + ?Sized> ClusterExt for C {}

fn missing_topics(admin: &mut dyn Admin, topic_names: &[String]) -> Result<Vec<String>> {
    let present = admin.partition_counts(topic_names, TIMEOUT)?;
    let is_missing = |name: &&String| !present.iter().any(|(known, _)| known == *name);
    Ok(topic_names.iter().filter(is_missing).cloned().collect())
}

fn unknown_topic_error(topic: &str) -> Error {
    Error::new(ErrorKind::MissingSourceTopic, format!("there is no topic `{topic}`"))
        .advised("create the topic, or correct its name")
}

fn timeout_error(what: &str) -> Error {
    Error::new(ErrorKind::Timeout, format!("after {TIMEOUT:?} the cluster {what}"))
}

/// Deserializes a nullable key or value.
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

fn create_missing(mut admin: Box<dyn Admin>, names: &[&str], partitions: i32, configs: &[(&str, &str)]) -> Result<()> {
    let topic_names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let missing = missing_topics(admin.as_mut(), &topic_names)?;
    if missing.is_empty() {
        return Ok(());
    }
    let with_defaults = |name: &String| TopicInfo::new(name, partitions, -1, configs);
    let mut topics = Vec::from_iter(missing.iter().map(with_defaults));
    let mut chosen = replicas::default_replicas(&admin.replication(&[], TIMEOUT)?);
    if let Some(count) = chosen {
        topics.iter_mut().for_each(|topic| replicas::replicate(topic, count));
    }
    while let Err(error) = admin.create_topics(&topics, TIMEOUT) {
        match error.code {
            THROTTLING_QUOTA_EXCEEDED => {}
            INVALID_CONFIG | POLICY_VIOLATION if chosen.take().is_some() => {
                topics = missing.iter().map(with_defaults).collect();
            }
            _ => return Err(error.into()),
        }
    }
    // Brokers learn of a topic shortly after the controller has created it.
    let start = Instant::now();
    while !missing_topics(admin.as_mut(), &topic_names)?.is_empty() {
        if start.elapsed() > TIMEOUT {
            return Err(timeout_error(
                "has created the topics, but does not list them in its metadata",
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
