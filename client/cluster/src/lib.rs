//! The traits through which Millstream uses a Kafka cluster, with their request, response and error types.
//!
//! Clients are polled, and block only where documented. A client with background threads calls a [`Waker`] when it has
//! a result.
#![forbid(unsafe_code)]
#![warn(missing_debug_implementations)]
#[doc(hidden)]
pub mod classic;
#[doc(hidden)]
pub mod codes;
#[doc(hidden)]
pub mod derivation;
mod endpoints;
#[doc(hidden)]
pub mod failpoint;
mod group_admin;
#[doc(hidden)]
pub mod layout;
#[doc(hidden)]
pub mod log_throttle;
mod read_failures;
mod record_size;
mod rejected;
mod throttling;

use std::{collections::BTreeSet, num::NonZeroU128, ops::Range, sync::Arc, time::Duration};

pub use classic::ClassicMember;
pub use endpoints::QueryEndpoint;
pub use group_admin::{GroupAdmin, GroupDescription, GroupKind, GroupMember, GroupMembers};
pub use millstream_record::Headers;
use millstream_record::RawRecord;
pub use read_failures::UnreadablePartition;
#[doc(hidden)]
pub use read_failures::{REPORT_INTERVAL, ReadFailures};
pub use record_size::RecordSize;
pub use rejected::{RecordPrint, RefusedRecord};
#[doc(hidden)]
pub use throttling::{Stopwatch, Throttling};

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

/// Wakes a thread that waits for records, a group response or a command.
#[doc(hidden)]
pub trait Waker: Send + Sync {
    /// Wakes the thread. If the thread is not waiting yet, its next wait returns immediately.
    fn wake(&self);
}

/// A waker for clients that never wait.
#[doc(hidden)]
#[derive(Debug)]
pub struct NoopWaker;

impl Waker for NoopWaker {
    fn wake(&self) {}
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
/// The settings of one consumer.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct ConsumerConfig {
    /// The `client.id` sent to brokers.
    pub client_id: String,
    /// The visibility of transactional records.
    pub isolation: Isolation,
}

impl ConsumerConfig {
    #[doc(hidden)]
    pub fn new(client_id: impl Into<String>, isolation: Isolation) -> Self {
        let client_id = client_id.into();
        Self { client_id, isolation }
    }
}
/// The settings of one producer.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct ProducerConfig {
    /// The `client.id` sent to brokers.
    pub client_id: String,
    /// `None` for an idempotent producer without transactions.
    pub transactional_id: Option<String>,
    /// The time after which the broker aborts an open transaction.
    pub transaction_timeout: Duration,
}

impl ProducerConfig {
    #[doc(hidden)]
    pub fn new(client_id: &str, transactional_id: Option<&str>, transaction_timeout: Duration) -> Self {
        Self {
            client_id: client_id.to_owned(),
            transactional_id: transactional_id.map(str::to_owned),
            transaction_timeout,
        }
    }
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

/// Owns fetched records of one partition, in offset order.
#[doc(hidden)]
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
    #[doc(hidden)]
    fn has_append_time(&self) -> bool {
        false
    }
}
/// The result of [`Consumer::fetch`].
#[doc(hidden)]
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

/// Reads assigned partitions; never a member of a group. Owned by one thread.
#[doc(hidden)]
pub trait Consumer: Send {
    /// Assigns a partition. If the offset does not exist, `fetch` fails with `Corrupted`, and the caller applies its
    /// reset policy.
    fn assign(&mut self, partition: &TopicPartition, start: StartOffset) -> Result<()>;
    /// Assigns a partition of which only these offsets are needed, so that the client need not prefetch others. It may
    /// still deliver later records, or report [`Fetched::End`] at any position from the end of the range on.
    #[doc(hidden)]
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
    /// Returns the last stable offset or high watermark from the latest response, without sending a request. Returns
    /// `None` if it is unknown.
    fn end(&self, partition: &TopicPartition) -> Option<i64>;
    /// Like [`end`](Self::end), which is the default, but includes the records that an open transaction hides.
    #[doc(hidden)]
    fn high_watermark(&self, partition: &TopicPartition) -> Option<i64> {
        self.end(partition)
    }
    /// Requests the start and end offsets from the partition's leader, to confirm an out-of-range error. Blocks for at
    /// most a second. If this returns `None`, the caller trusts the error without confirmation.
    fn bounds(&mut self, partition: &TopicPartition) -> Result<Option<(i64, i64)>>;
    /// Makes the consumer record in `failures` the partitions whose fetches keep failing. The consumer updates these
    /// entries in `serve`.
    #[doc(hidden)]
    fn report_failures_to(&mut self, failures: ReadFailures) {
        let _ = failures;
    }
    /// Returns the topic ID of an assigned partition, without sending a request. If the brokers support topic IDs, the
    /// ID is known by the time `fetch` returns `Records`, `End` or a `Corrupted` error.
    fn topic_id(&self, partition: &TopicPartition) -> Option<TopicId>;
    /// Returns the offset at which the leader's log diverges from the consumed records. It is available after `fetch`
    /// has failed with [`ClusterError::LOG_TRUNCATED`], until the next `seek` or `unassign` of the partition.
    fn truncated_at(&self, partition: &TopicPartition) -> Option<i64>;
    /// Returns the first offset since the last `assign` or `seek` at which compaction has removed a record. It is known
    /// before any later record is returned. A consumer that cannot tell returns -1, which is the default.
    #[doc(hidden)]
    fn first_gap(&self, partition: &TopicPartition) -> Option<i64> {
        let _ = partition;
        Some(-1)
    }
    /// Returns the leader epoch of the batch just below `position`. Returns `None` unless the consumer has read or
    /// validated that batch since the last `assign` or `seek` of the partition.
    fn leader_epoch(&self, partition: &TopicPartition, position: i64) -> Option<i32>;
    /// Sets the expected leader epoch of the record just below the position (KIP-320). Call it right after `assign` or
    /// `seek`. If the log has diverged, `fetch` fails with [`ClusterError::LOG_TRUNCATED`].
    fn validate(&mut self, partition: &TopicPartition, leader_epoch: i32);
}

/// A producer's handle for a topic, which avoids a lookup by name for each record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct TopicHandle(pub u32);
/// A serialized record to send.
#[doc(hidden)]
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
    #[doc(hidden)]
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

    #[doc(hidden)]
    pub fn with_timestamp(self, timestamp: i64) -> Self {
        let timestamp = Some(timestamp);
        Self { timestamp, ..self }
    }
}
/// The result of [`Producer::send`].
#[derive(Debug)]
#[doc(hidden)]
pub enum Sent {
    /// The record is buffered, but not yet acknowledged.
    Queued,
    /** Buffers are full: `serve` and try again. */
    Full,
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
/// The group metadata that is sent with an offset commit. Do not cache it, because a rebalance changes the epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct GroupIdentity {
    /// The group, which is the application ID.
    pub group_id: String,
    /// The member's ID in the group.
    pub member_id: String,
    /// The member epoch, or the generation of a classic group.
    pub member_epoch: i32,
}
impl GroupIdentity {
    #[doc(hidden)]
    pub fn new(group_id: &str, member_id: &str, member_epoch: i32) -> Self {
        Self {
            group_id: group_id.to_owned(),
            member_id: member_id.to_owned(),
            member_epoch,
        }
    }

    /// Returns the identity for committing offsets to a group without members.
    pub fn non_member(group_id: &str) -> Self {
        Self::new(group_id, "", -1)
    }
}

/// The state of a polled operation.
#[derive(Debug)]
#[doc(hidden)]
pub enum Step<T> {
    /// The step has completed.
    Done(T),
    /// Poll again.
    Pending,
}

/// Writes records, in transactions if it has a transactional ID. Owned by one thread.
///
/// After an error of any class except `Retry` and `Refused`, replace the producer with a new one with the same ID.
#[doc(hidden)]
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
    #[doc(hidden)]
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
    fn poll_commit(&mut self, offsets: &[OffsetToCommit], group: &GroupIdentity) -> Result<Step<()>>;
    /// Returns `false` if the last commit succeeded, but a duplicate of one of its requests may still be in flight.
    /// The broker could apply that duplicate to the next transaction, so the caller must replace the producer first.
    fn is_settled(&self) -> bool;
    /// Aborts the open transaction. Poll it until done.
    fn poll_abort(&mut self) -> Result<Step<()>>;
    /// Calls `f` with the highest acknowledged offset of each partition written since the last call. Changelog
    /// positions come from these offsets.
    fn take_acknowledged(&mut self, f: &mut dyn FnMut(TopicHandle, i32, i64));
}

// ---- group membership (KIP-1071), offsets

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
/// The topics of a topology, as the group coordinator sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct TopologyDescription {
    /// One entry per sub-topology.
    pub subtopologies: Vec<SubtopologyDescription>,
}
impl TopologyDescription {
    /// Returns the names of all its topics.
    #[doc(hidden)]
    pub fn topic_names(&self) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        for s in &self.subtopologies {
            names.extend(s.source_topics.iter().map(String::as_str));
            names.extend(s.repartition_sink_topics.iter().map(String::as_str));
            names.extend(s.internal_topics().map(|topic| topic.name.as_str()));
        }
        names
    }
}
/// The topics of a sub-topology. Each list is sorted by name, and co-partition groups index into `source_topics` and
/// `repartition_source_topics`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct SubtopologyDescription {
    /// The number of the sub-topology, as text.
    pub id: String,
    /// The input topics.
    pub source_topics: Vec<String>,
    /// The changelogs of its stores.
    pub state_changelog_topics: Vec<TopicInfo>,
    /// The repartition topics that it writes.
    pub repartition_sink_topics: Vec<String>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<TopicInfo>,
    /// The sets of topics that it joins.
    pub copartition_groups: Vec<CopartitionGroup>,
}
impl SubtopologyDescription {
    /// Returns its changelogs and the repartition topics that it reads.
    pub fn internal_topics(&self) -> impl Iterator<Item = &TopicInfo> {
        self.state_changelog_topics
            .iter()
            .chain(&self.repartition_source_topics)
    }
    /// Returns the [internal topics](Self::internal_topics) for modification.
    pub fn internal_topics_mut(&mut self) -> impl Iterator<Item = &mut TopicInfo> {
        let changelogs = self.state_changelog_topics.iter_mut();
        changelogs.chain(&mut self.repartition_source_topics)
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
/// Topics that must have the same partition count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct CopartitionGroup {
    /// Indexes into [`SubtopologyDescription::source_topics`].
    pub source_topics: Vec<i16>,
    /// Indexes into [`SubtopologyDescription::repartition_source_topics`].
    pub repartition_source_topics: Vec<i16>,
}
/// A member's tasks by role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct TaskLists {
    /// Tasks that process records.
    pub active: Vec<TaskId>,
    /// Standby replicas.
    pub standby: Vec<TaskId>,
    /// Replicas that catch up before a task moves.
    pub warmup: Vec<TaskId>,
}

impl TaskLists {
    /// Creates lists without standby and warm-up tasks.
    #[doc(hidden)]
    pub fn of_active(active: impl IntoIterator<Item = TaskId>) -> Self {
        Self {
            active: active.into_iter().collect(),
            ..Self::default()
        }
    }
}

/// A StreamsGroupHeartbeat request. A field that is `None` is unchanged since the previous heartbeat.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct HeartbeatRequest {
    /// The member's ID in the group.
    pub member_id: String,
    /// The current epoch; 0 joins the group and -1 leaves it.
    pub member_epoch: i32,
    /// The version of the group's query endpoints.
    pub endpoint_epoch: i32,
    /// The time that the member may take to revoke tasks.
    pub rebalance_timeout_ms: i32,
    /// The topology, sent when joining.
    pub topology: Option<Arc<TopologyDescription>>,
    /// The tasks that the member holds.
    pub owned: Option<TaskLists>,
    /// The ID that all members of an instance share.
    pub process_id: Option<String>,
    /// The host and port for interactive queries.
    pub user_endpoint: Option<(String, u16)>,
    /// The instance's tags, such as its zone.
    pub client_tags: Option<Vec<(String, String)>>,
    /// Requests that all instances stop.
    pub shutdown_application: bool,
}
/// A StreamsGroupHeartbeat response.
#[derive(Clone, Debug, Default)]
#[doc(hidden)]
pub struct HeartbeatResponse {
    /// The member's current epoch.
    pub member_epoch: i32,
    /// The time until the next heartbeat is due.
    pub heartbeat_interval_ms: i32,
    /// Status codes of the group, each with a description.
    pub status: Vec<(i8, String)>,
    /// The new assignment; `None` if it is unchanged.
    pub assigned: Option<TaskLists>,
    /// The version of the group's query endpoints.
    pub endpoint_epoch: i32,
}
/// A request to the group coordinator.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub enum GroupRequest {
    /// A StreamsGroupHeartbeat.
    Heartbeat(HeartbeatRequest),
    /// Commits offsets outside a transaction.
    CommitOffsets {
        /// The member and epoch that the coordinator checks.
        identity: GroupIdentity,
        /// The offsets to commit.
        offsets: Vec<OffsetToCommit>,
    },
    /// Fetches committed offsets. With `require_stable`, it fails with `Retry` while a transactional offset is pending.
    FetchOffsets {
        /// The member and epoch that the coordinator checks.
        identity: Option<GroupIdentity>,
        /// The partitions to look up.
        partitions: Vec<TopicPartition>,
        /// Whether pending transactional offsets are an error.
        require_stable: bool,
    },
    /// Reads the coordinator's view of a member, with StreamsGroupDescribe.
    DescribeMember {
        /// The member's ID in the group.
        member_id: String,
    },
}

impl GroupRequest {
    /// Requests committed offsets as a non-member, ignoring open transactions.
    #[doc(hidden)]
    pub fn fetch_offsets(partitions: Vec<TopicPartition>) -> Self {
        Self::FetchOffsets {
            identity: None,
            partitions,
            require_stable: false,
        }
    }
}
/// The response to a [`GroupRequest`].
#[derive(Clone, Debug)]
#[doc(hidden)]
pub enum GroupResponse {
    /// A StreamsGroupHeartbeat response.
    Heartbeat(HeartbeatResponse),
    /// All offsets were committed.
    CommitOffsets,
    /// Offset and metadata of each partition that has one.
    FetchOffsets(Vec<OffsetToCommit>),
    /// The member, or `None` if it is not in the group.
    Member(Option<MemberDescription>),
}
/// A member as its group sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct MemberDescription {
    /// The member's current epoch.
    pub member_epoch: i32,
    /// Its assignment, excluding tasks that it has yet to revoke.
    pub assigned: TaskLists,
}
/// Matches a response to its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[doc(hidden)]
pub struct RequestId(pub u64);

/// A client of the group coordinator. It handles coordinator discovery, reconnection and version negotiation. Each
/// request completes exactly once, with `Retry` after a lost connection or a timeout. A broker without streams groups
/// causes a `Fatal` error that names the required version.
#[doc(hidden)]
pub trait GroupClient: Send {
    /// Queues a request without blocking.
    fn send(&mut self, request: GroupRequest) -> RequestId;
    /// Returns the next completed request, if any.
    fn poll(&mut self) -> Option<(RequestId, Result<GroupResponse>)>;
    /// Returns the query endpoints of all instances, if a response since the last call included them.
    fn take_endpoints(&mut self) -> Option<Vec<QueryEndpoint>>;
    /// Sets the offsets that later heartbeats report, if the brokers accept them. Each inactive task with local state
    /// has the sum of its changelog offsets, and that of the end offsets if it is a replica.
    #[doc(hidden)]
    fn set_task_offsets(&mut self, _offsets: Vec<(TaskId, i64, Option<i64>)>) {}
}

/// Manages topics. Each call blocks for up to `timeout`, so do not call these methods while processing records.
pub trait Admin: Send {
    /// Returns the cluster ID, if there is one.
    fn cluster_id(&mut self, timeout: Duration) -> Result<Option<String>>;
    /// Returns the ID of each topic, or `None` where the topic does not exist or the brokers have no IDs.
    fn topic_ids(&mut self, topics: &[String], timeout: Duration) -> Result<Vec<Option<TopicId>>>;
    /// Returns one setting of each topic, or `None` where it is unknown.
    fn topic_setting(&mut self, topics: &[String], name: &str, timeout: Duration) -> Result<Vec<Option<String>>>;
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
    /// Returns the topics that have a partition with one replica, in a cluster of several brokers. Default: none.
    fn single_replicas(&mut self, _topics: &[String], _timeout: Duration) -> Result<Vec<String>> {
        Ok(Vec::new())
    }
}
