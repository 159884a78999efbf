//! The traits through which Millstream uses a Kafka cluster, with their request, response and error types.
//!
//! Clients are polled, and block only where documented.
#![forbid(unsafe_code)]
#![warn(missing_debug_implementations)]
mod endpoints;
mod group_admin;
/// For the other crates of Millstream. It is no API, and changes with any release.
#[doc(hidden)]
pub mod internal;
mod read_failures;

use std::{num::NonZeroU128, sync::Arc, time::Duration};

pub use endpoints::QueryEndpoint;
pub use group_admin::{GroupAdmin, GroupDescription, GroupKind, GroupMember, GroupMembers};
use internal::{
    ClassicMember, Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Throttling, Waker, codes,
};
pub use millstream_record::Headers;
pub use read_failures::UnreadablePartition;

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition number.
    pub partition: i32,
}

impl TopicPartition {
    /// Creates a topic partition.
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> Self {
        let topic = topic.into();
        Self { topic, partition }
    }
}

/// The ID that brokers give a topic (KIP-516). A topic that is deleted and recreated gets another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TopicId(NonZeroU128);

impl TopicId {
    /// Returns `None` for the nil ID, which means "unknown" and must never be compared.
    pub fn new(bits: u128) -> Option<Self> {
        NonZeroU128::new(bits).map(Self)
    }

    /// Returns the UUID as a big-endian number.
    pub fn bits(self) -> u128 {
        self.0.get()
    }
}

/// Classifies a failure by the caller's next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorClass {
    /// Try again later; nothing is lost.
    Retry,
    /// The transaction must be aborted. Millstream also replaces the producer.
    AbortTransaction,
    /// The member was fenced or removed from the group. Close its tasks and rejoin.
    Migrated,
    /// Local state does not match the log, because an offset is out of range or a topic was recreated. Wipe and restore
    /// the task.
    Corrupted,
    /// The outcome of a commit is unknown. Initialize a new producer, then read the committed offsets.
    Unknown,
    /// An operator must intervene.
    Fatal,
    /// `Producer::send` rejected the record for its size, timestamp or partition. Nothing was queued, and the producer
    /// and its transaction remain usable.
    Refused,
}

/// A failed request or client operation.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct ClusterError {
    /// The caller's next step.
    pub class: ErrorClass,
    /// Kafka's error code, or librdkafka's negative one.
    pub code: i32,
    /// A description without payloads or secrets.
    pub message: String,
    /// The affected partition, if there is one.
    pub partition: Option<TopicPartition>,
}

impl ClusterError {
    /// Creates an error that concerns no particular partition.
    pub fn new(class: ErrorClass, code: i32, message: impl Into<String>) -> Self {
        Self {
            class,
            code,
            message: message.into(),
            partition: None,
        }
    }

    /// Replaces the error's class. The same error code can require different actions, depending on the request.
    #[doc(hidden)]
    pub fn of_class(self, class: ErrorClass) -> Self {
        Self { class, ..self }
    }

    /// Returns whether a broker could not be reached. The client logs that itself, once for all requests.
    #[doc(hidden)]
    pub fn is_unreachable(&self) -> bool {
        [codes::NOT_SENT, codes::LOST, codes::TIMED_OUT].contains(&self.code)
    }

    /// Sets the partition that the error concerns.
    #[doc(hidden)]
    pub fn at(self, partition: TopicPartition) -> Self {
        let partition = Some(partition);
        Self { partition, ..self }
    }

    /// Code of a `Corrupted` fetch: the position is outside the log.
    pub const OFFSET_OUT_OF_RANGE: i32 = codes::OFFSET_OUT_OF_RANGE;
    /// Code of a `Corrupted` fetch: the topic's ID has changed since the partition was assigned (INCONSISTENT_TOPIC_ID).
    pub const TOPIC_RECREATED: i32 = codes::INCONSISTENT_TOPIC_ID;
    /// Code of a `Corrupted` fetch: the log has lost records below the position. See [`Consumer::truncated_at`].
    pub const LOG_TRUNCATED: i32 = codes::LOG_TRUNCATED;

    /// Returns whether the code is UNKNOWN_TOPIC_OR_PARTITION or one of librdkafka's two equivalents.
    pub fn is_unknown_topic(&self) -> bool {
        matches!(self.code, 3 | -188 | -190)
    }
}

/// The result of a client operation.
pub type Result<T> = std::result::Result<T, ClusterError>;

/// A consumer's `isolation.level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Reads all records up to the high watermark.
    ReadUncommitted,
    /// Reads up to the last stable offset and skips aborted transactions.
    ReadCommitted,
}

/// Creates the clients of a cluster. All threads share it.
///
/// The methods for consumers, producers and group members follow the Kafka protocol, and are hidden here.
pub trait Cluster: Send + Sync {
    /// Creates a consumer without assigned partitions.
    #[doc(hidden)]
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>>;
    /// Creates a consumer for an application. The consumer does not join the group. `group_id` is for clients such as
    /// librdkafka, which require a `group.id` and an ACL for that group even with manual assignment.
    #[doc(hidden)]
    fn consumer_of(&self, group_id: &str, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        let _ = group_id;
        self.consumer(config, waker)
    }
    /// Like `consumer_of`, for a consumer that reads only a few records of each partition.
    #[doc(hidden)]
    fn sampler_of(&self, group_id: &str, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        self.consumer_of(group_id, config, waker)
    }
    /// Like `consumer_of`, for a consumer that follows one quiet partition, and needs each record at once.
    #[doc(hidden)]
    fn listener_of(&self, group_id: &str, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        self.consumer_of(group_id, config, waker)
    }
    /// Creates a consumer that knows [`Consumer::first_gap`], if the ordinary ones do not and the cluster has another kind.
    #[doc(hidden)]
    fn gap_finder(&self, _config: &ConsumerConfig, _waker: Arc<dyn Waker>) -> Result<Option<Box<dyn Consumer>>> {
        Ok(None)
    }
    /// Creates a producer. Call `poll_init_transactions` on a transactional one before use.
    #[doc(hidden)]
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Producer>>;
    /// Creates a client for a group's heartbeats and offsets.
    #[doc(hidden)]
    fn group(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn GroupClient>>;
    /// Creates a member of a classic group.
    #[doc(hidden)]
    fn classic_member(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn ClassicMember>>;
    /// Creates a client for topic administration.
    fn admin(&self, client_id: &str) -> Result<Box<dyn Admin>>;
    /// Creates a client for group administration.
    fn group_admin(&self, client_id: &str) -> Result<Box<dyn GroupAdmin>>;
    /// Returns the delays that quotas impose on all its clients. Default: there are none.
    #[doc(hidden)]
    fn throttling(&self) -> Throttling {
        Throttling::default()
    }
}

/// Lets `start_on` take a cluster whose type is chosen at run time.
impl<C: Cluster + ?Sized> Cluster for Arc<C> {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        (**self).consumer(config, waker)
    }
    fn consumer_of(&self, group_id: &str, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        (**self).consumer_of(group_id, config, waker)
    }
    fn sampler_of(&self, group_id: &str, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        (**self).sampler_of(group_id, config, waker)
    }
    fn listener_of(&self, group_id: &str, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        (**self).listener_of(group_id, config, waker)
    }
    fn gap_finder(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Option<Box<dyn Consumer>>> {
        (**self).gap_finder(config, waker)
    }
    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Producer>> {
        (**self).producer(config, waker)
    }
    fn group(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn GroupClient>> {
        (**self).group(client_id, group_id, waker)
    }
    fn classic_member(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn ClassicMember>> {
        (**self).classic_member(client_id, group_id, waker)
    }
    fn admin(&self, client_id: &str) -> Result<Box<dyn Admin>> {
        (**self).admin(client_id)
    }
    fn group_admin(&self, client_id: &str) -> Result<Box<dyn GroupAdmin>> {
        (**self).group_admin(client_id)
    }
    fn throttling(&self) -> Throttling {
        (**self).throttling()
    }
}

/// The offset at which a consumer starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartOffset {
    /// This offset.
    At(i64),
    /// The log start offset.
    Earliest,
    /// The end of the log.
    Latest,
}

/// The offset of one partition, to be committed or as committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetToCommit {
    /// The input partition.
    pub partition: TopicPartition,
    /// The next offset to read.
    pub offset: i64,
    /// Text that the broker stores with the offset.
    pub metadata: String,
}

impl OffsetToCommit {
    #[doc(hidden)]
    pub fn new(partition: TopicPartition, offset: i64, metadata: impl Into<String>) -> Self {
        Self {
            partition,
            offset,
            metadata: metadata.into(),
        }
    }
}

/// A task: one partition of a sub-topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TaskId {
    /// The sub-topology ID.
    pub subtopology: u32,
    /// The partition number.
    pub partition: i32,
}

impl TaskId {
    #[doc(hidden)]
    pub fn new(subtopology: u32, partition: i32) -> Self {
        Self { subtopology, partition }
    }
}

/// A topic to create.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicInfo {
    /// The full topic name.
    pub name: String,
    /// The partition count; 0 leaves it to the broker.
    pub partitions: i32,
    /// The replica count; 0 means the broker's default.
    pub replication_factor: i16,
    /// Topic settings, such as `cleanup.policy`.
    pub configs: Vec<(String, String)>,
}

impl TopicInfo {
    #[doc(hidden)]
    pub fn new(name: &str, partitions: i32, replication_factor: i16, configs: &[(&str, &str)]) -> Self {
        let configs = configs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        Self {
            name: name.to_owned(),
            partitions,
            replication_factor,
            configs: configs.collect(),
        }
    }
}

/// The result of [`Admin::replication`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replication {
    /// The number of running brokers.
    pub brokers: usize,
    /// Each topic, with the fewest replicas that one of its partitions has.
    pub replicas: Vec<(String, usize)>,
}

/// Manages topics. Each call blocks for up to `timeout`, so do not call these methods while processing records.
pub trait Admin: Send {
    /// Returns the cluster ID, if there is one.
    fn cluster_id(&mut self, timeout: Duration) -> Result<Option<String>>;
    /// Returns the ID of each topic, or `None` where the topic does not exist or the brokers have no IDs.
    fn topic_ids(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<Option<TopicId>>>;
    /// Returns one setting of each topic, or `None` where it is unknown.
    fn topic_setting(&mut self, topics: &[String], name: &str, timeout: Duration) -> Result<Vec<Option<String>>>;
    /// Returns several settings of one topic. Override it if the cluster can do that in one request.
    fn topic_settings(&mut self, topic: &str, names: &[&str], timeout: Duration) -> Result<Vec<Option<String>>> {
        let setting = |name: &&str| Ok(self.topic_setting(&[topic.to_owned()], name, timeout)?.pop().flatten());
        names.iter().map(setting).collect()
    }
    /// Returns the partition counts of those topics that exist.
    fn partition_counts(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<(String, i32)>>;
    /// Lets brokers with `auto.create.topics.enable` create missing topics. Returns those that are still missing.
    fn auto_create_topics(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<String>> {
        let present = self.partition_counts(topics, timeout)?;
        let is_missing = |topic: &&String| !present.iter().any(|(name, _)| name == *topic);
        Ok(topics.iter().filter(is_missing).cloned().collect())
    }
    /// Lists the topics that the principal may describe.
    fn topics(&mut self, timeout: Duration) -> Result<Vec<String>>;
    /// Returns all partitions of those topics that exist.
    fn partitions(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<TopicPartition>> {
        let of = |(topic, count): (String, i32)| {
            let topic: Arc<str> = topic.into();
            (0..count).map(move |partition| TopicPartition::new(topic.clone(), partition))
        };
        Ok(self
            .partition_counts(topics, timeout)?
            .into_iter()
            .flat_map(of)
            .collect())
    }
    /// Creates topics.
    fn create_topics(&mut self, topics: &[TopicInfo], timeout: Duration) -> Result<()>;
    /// Deletes topics with all their records.
    fn delete_topics(&mut self, topics: &[String], timeout: Duration) -> Result<()>;
    /// Returns the start and end offset of each partition. The end is the last stable offset under `ReadCommitted`, and
    /// the high watermark otherwise.
    fn offsets(
        &mut self,
        partitions: &[TopicPartition],
        isolation: Isolation,
        timeout: Duration,
    ) -> Result<Vec<(i64, i64)>>;
    /// Returns the high watermark of each partition. It can take half the requests of `offsets`.
    #[doc(hidden)]
    fn high_watermarks(&mut self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        let bounds = self.offsets(partitions, Isolation::ReadUncommitted, timeout)?;
        Ok(bounds.into_iter().map(|(_, end)| end).collect())
    }
    /// Returns the log end offset of each partition, which includes records that are not replicated yet. The default
    /// implementation returns the high watermark.
    #[doc(hidden)]
    fn log_end_offsets(&mut self, partitions: &[TopicPartition], timeout: Duration) -> Result<Vec<i64>> {
        self.high_watermarks(partitions, timeout)
    }
    /// Returns whether this client has seen any of the partitions change its leader so recently. It sends no request.
    #[doc(hidden)]
    fn has_new_leader(&self, _partitions: &[TopicPartition], _within: Duration) -> bool {
        false
    }

    /// Returns the first offset of each partition with a timestamp at or after `since_ms` (milliseconds since the
    /// epoch), if there is one.
    fn offsets_since(
        &mut self,
        partitions: &[TopicPartition],
        since_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<Option<i64>>>;
    /// Deletes the records below the given offsets, to purge repartition topics.
    fn delete_records(&mut self, below: &[(TopicPartition, i64)], timeout: Duration) -> Result<()>;
    /// Changes the given settings of a topic and keeps the others.
    fn set_topic_configs(&mut self, topic: &str, configs: &[(String, String)], timeout: Duration) -> Result<()>;
    /// Returns the topics for which the brokers report that the principal lacks `WRITE`. Default: none.
    #[doc(hidden)]
    fn unwritable_topics(&mut self, _topics: &[String], _timeout: Duration) -> Result<Vec<String>> {
        Ok(Vec::new())
    }
    /// Returns a setting of one of the brokers, or `None` if it is unknown, as by default.
    fn broker_setting(&mut self, _name: &str, _timeout: Duration) -> Result<Option<String>> {
        Ok(None)
    }
    /// Returns the number of running brokers, and the replicas of those topics that exist. Default: nothing is known.
    fn replication(&mut self, _topics: &[String], _timeout: Duration) -> Result<Replication> {
        Ok(Replication::default())
    }
}
