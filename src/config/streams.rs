//! The settings of an application.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use super::{GroupSettings, Property, SaslToken, SaslTokens, memory::Memory, rules};
use crate::{
    cluster::{Isolation, kafka::Client},
    dsl::engine::Handlers,
    error::Result,
};

/// The processing guarantee: at-least-once or exactly-once.
#[doc(alias = "processing.guarantee")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ProcessingGuarantee {
    /// Every record takes effect; after a failure some take effect twice. Java: `at_least_once`.
    AtLeastOnce,
    /// Every record takes effect once, in state and in the output that `read_committed` consumers see. Java:
    /// `exactly_once_v2`.
    #[doc(alias = "exactly_once_v2")]
    #[default]
    ExactlyOnce,
}

/// Controls whether a changed topology may resume where the previous version stopped. Start-up compares the stores,
/// their settings and the internal topics with those of the previous version.
///
/// The manual's chapter on deploying changes has the common verdicts. A change that affects no data, such as one to an
/// empty store, is accepted once the previous version has stopped.
///
/// # Further verdicts
///
/// These changes are compatible: the processing guarantee, the time limit of `suppress`, and the grace period of a
/// stream-table join. So is the removal of `history_before`, unless the warm start is incomplete or a table would lose
/// its changelog. These are rejected:
///
/// - Another builder after `StreamsBuilder::exact`.
/// - The advance or gap of a window, a join window, an emit strategy, the score type of a ranking, and the half-life or
///   horizon of `top_values`.
/// - A shorter grace period or time limit for held results that reach a window, join, `suppress`, timer or TTL. Call
///   `finish` in the previous version. A longer one is accepted once all instances have stopped.
/// - With ordering, any change of how long results are held before a repartition topic, while instances run or
///   repartition topics have unprocessed records. [Drain](crate::CloseOptions::drain) the application.
/// - The removal of final results, `suppress`, an outer join or a join with a grace period that has unemitted results.
///   Stop the input and call `finish`, or delete the changelog.
/// - A repartition topic that is added before a store whose keys it would move. Give it the previous partition count
///   and partitioner.
///
/// `finish` closes the windows of every operator. Further records are late until event time has advanced by the longest
/// window and its grace period, and by the difference if the new grace period is shorter.
///
/// # A changed grace period
///
/// With a longer one, closed windows stay closed, and a join does not match a record that had expired. With a shorter
/// grace period or retention, results that are now final are emitted before further input. The task may first restore
/// its store again. Tasks switch at different event times, so their held results can interleave differently in a
/// repartition topic.
///
/// A longer value extends the retention of the changelog. A shorter one leaves it unchanged in a classic group. In a
/// streams group it does so while tasks hold final results, and a warning names the value to set later.
///
/// # An operator added to a table
///
/// Before a task takes input, it sends each row of the table to a new aggregation, `top_n`, join, or filter or map with
/// a store. The instance is `Rebalancing` until then. A windowed table sends the windows that it retains, without
/// repeating final results. A new `to_stream` or `suppress` gets only later updates. The first store of a topic's table
/// is restored from that topic; for `top_n`, request one with `table_with`. These cases are rejected:
///
/// - Any other table without an earlier store, such as that of `to_table`.
/// - An aggregation under at-least-once. Use exactly-once until the new version has caught up.
/// - A second aggregation on a named `group_by`. Give it its own `group_by`.
/// - An operator after a `suppress` with a time limit that holds updates. Add it before `suppress`.
///
/// For a table without a changelog or with a topic pattern, a task reports the error, so other tasks may have run. An
/// operator is identified by its store or name, so a renamed one is filled again. The manifest does not list a
/// table-table join without a store. After a tool or Kafka Streams has committed the offsets, run the unchanged
/// topology once before you add an operator.
///
/// # A changed function of a table
///
/// A lookup in a table without a store uses the current function. To retract what it has emitted, an exact topology
/// adds these stores:
///
/// - `NAME-emitted` has the group and value of each row of a `group_by`. It is named after the `Grouped`, or else the
///   store of the first aggregation.
/// - `NAME-subscription-store-emitted` has the foreign keys of a foreign-key join.
/// - `TABLE-filter-emitted` and `TABLE-join-emitted` have the keys that a filter or join without a store has emitted,
///   where those are needed. `TABLE` is the nearest store upstream. Further ones are numbered, so name them with
///   `Materialized::operator` before you reorder them.
///
/// # Generated names
///
/// The manifest identifies a store or repartition topic with a generated name by its source topics and the fixed output
/// topics downstream. If several of one kind have the same topics, their order decides, and adding or removing one of them
/// is rejected. A store whose name the program gives is not checked. A manifest of release 8dcc7d3c or earlier has only the
/// sources of stores, and no encodings.
///
/// # Groups
///
/// A streams group accepts only the topology that it was created with. A changed one waits up to `startup_timeout` for
/// the group to be empty, and recreates it with the same offsets, which needs additional ACLs. Use `remain_in_group`
/// before such a change only in a streams group whose instances are named and all restart together. Stop the old
/// processes first: one that rejoins during the replacement finds no offsets. If it is stateful it stops with
/// `OffsetsLost`, and otherwise it applies its reset policy.
///
/// Two versions can share a classic group if each sub-topology number has the same source, repartition and changelog
/// topics. The stores of Kafka Streams members cannot be compared. Under either protocol, a store without a changelog
/// does not follow its task if the sub-topology is renumbered.
///
/// # The manifest
///
/// - If ACLs or a broker policy deny access to its topic, the instance stops before its first task. With `Always`, an
///   application that has no manifest runs without one, unless its topology is exact.
/// - If the topic is unavailable, `start` fails after `startup_timeout`. If the first manifest is not written within 10
///   s, `start` returns, and the tasks wait.
/// - If it is corrupt or has a newer format, `start` fails. Delete the topic, and start the topology that ran last.
/// - If two versions start together, the first manifest counts, and the other version is compared with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TopologyChanges {
    /// Rejects what `WhenNothingIsLost` rejects, and also changed internal topics and any change that requires a new
    /// streams group. The [`TopologyChanged`](crate::ErrorKind::TopologyChanged) error lists the differences.
    Never,
    /// Allows changes that neither misread nor abandon data. Give stores and repartition topics explicit names, because
    /// generated names change when upstream operators change, and a renamed store starts empty.
    #[default]
    WhenNothingIsLost,
    /// Allows changes even if they abandon state or records. Without this setting, the error lists what would be lost.
    /// Use it for one deployment only. Rows that cannot move after a change of their key encoding are still rejected.
    Always,
}

/// The constants of ordering. The simulator varies them, so that small topologies behave like large ones.
#[derive(Clone, Copy)]
pub(crate) struct OrderLimits {
    pub(crate) uses_progress_topic: bool,
    /// A repartition topic with no more partitions gets markers, which take fewer round trips than reports.
    pub(crate) marker_partitions: i32,
    /// How far a thread may write ahead of the slowest reader of a repartition topic.
    pub(crate) bytes_ahead: usize,
}

/// The settings of an application. [`StreamsConfig::new`] creates the defaults; [`StreamsConfig::validate`] and `start`
/// check the result.
#[derive(Clone)]
pub struct StreamsConfig {
    pub(crate) application_id: String,
    pub(crate) bootstrap_servers: String,
    pub(crate) client_id: Option<String>,
    pub(crate) guarantee: Option<ProcessingGuarantee>,
    pub(crate) read_committed: Option<bool>,
    pub(crate) commit_interval: Option<Duration>,
    pub(crate) commit_when_idle: bool,
    pub(crate) stream_threads: usize,
    pub(crate) state_dir: PathBuf,
    pub(crate) state_cleanup_delay: Duration,
    pub(super) memory: Memory,
    pub(crate) buffered_records: usize,
    pub(crate) order_limits: OrderLimits,
    pub(crate) max_task_idle: Option<Duration>,
    pub(crate) transaction_timeout: Duration,
    pub(crate) rebalance_timeout: Duration,
    pub(crate) startup_timeout: Duration,
    pub(crate) missing_topic_timeout: Duration,
    pub(crate) expiring_outputs: Vec<String>,
    pub(crate) accepts_unchecked_topics: bool,
    pub(crate) drain_timeout: Duration,
    pub(crate) restore_batch_records: usize,
    pub(crate) rewind_stream_time: Option<i64>,
    pub(crate) move_state_from: Option<String>,
    pub(crate) move_dry_run: bool,
    pub(crate) journal: Option<Duration>,
    pub(crate) follow: Option<String>,
    pub(crate) poll_interval: Duration,
    pub(crate) repartition_purge_interval: Duration,
    pub(crate) metadata_max_age: Duration,
    pub(crate) replication_factor: Option<i16>,
    /// What start-up has chosen in place of `replication_factor`. `None` leaves it to the brokers.
    pub(crate) default_replicas: Option<i16>,
    pub(crate) topology_changes: TopologyChanges,
    pub(crate) group: GroupSettings,
    pub(crate) application_server: Option<(String, u16)>,
    pub(crate) client_tags: Vec<(String, String)>,
    pub(crate) handlers: Arc<Handlers>,
    pub(crate) properties: Vec<Property>,
    pub(crate) sasl_tokens: Option<SaslTokens>,
    pub(crate) client: Option<Client>,
    /// The schema registry settings, which contain secrets.
    pub(crate) registry: Vec<(String, String)>,
    pub(crate) http_token: Option<String>,
    pub(crate) allow_anonymous: bool,
    /// The warnings about loaded settings that have no effect.
    pub(crate) notes: Vec<String>,
    /// The file and line, or the variable, from which each setting or client property was last loaded.
    pub(super) origins: std::collections::BTreeMap<&'static str, String>,
}

pub(crate) fn default_state_dir() -> PathBuf {
    std::env::temp_dir().join("millstream")
}

impl StreamsConfig {
    /// Creates default settings. The ID names the group, internal topics, transactional IDs and state directory.
    #[doc(alias = "application.id")]
    pub fn new(application_id: impl Into<String>) -> Self {
        Self {
            application_id: application_id.into(),
            bootstrap_servers: String::new(),
            client_id: None,
            guarantee: None,
            read_committed: None,
            commit_interval: None,
            commit_when_idle: false,
            stream_threads: 1,
            state_dir: default_state_dir(),
            state_cleanup_delay: Duration::from_secs(600),
            memory: Memory::default(),
            buffered_records: 1000,
            order_limits: OrderLimits {
                uses_progress_topic: true,
                marker_partitions: 16,
                bytes_ahead: 32 << 20,
            },
            max_task_idle: Some(Duration::ZERO),
            transaction_timeout: Duration::from_secs(10),
            rebalance_timeout: Duration::from_secs(300),
            startup_timeout: Duration::from_secs(25),
            missing_topic_timeout: Duration::from_secs(10),
            expiring_outputs: Vec::new(),
            accepts_unchecked_topics: false,
            drain_timeout: Duration::ZERO,
            restore_batch_records: 1000,
            rewind_stream_time: None,
            move_state_from: None,
            move_dry_run: false,
            journal: None,
            follow: None,
            poll_interval: Duration::from_millis(100),
            repartition_purge_interval: Duration::from_secs(30),
            metadata_max_age: Duration::from_secs(30),
            replication_factor: None,
            default_replicas: None,
            topology_changes: TopologyChanges::default(),
            group: GroupSettings::default(),
            application_server: None,
            client_tags: Vec::new(),
            handlers: Arc::default(),
            properties: Vec::new(),
            sasl_tokens: None,
            client: None,
            registry: Vec::new(),
            http_token: None,
            allow_anonymous: false,
            notes: Vec::new(),
            origins: Default::default(),
        }
    }

    /// Sets the application ID, as [`new`](Self::new) does, for settings loaded [without one](Self::from_file).
    #[doc(alias = "application.id")]
    pub fn application_id(mut self, id: impl Into<String>) -> Self {
        self.application_id = id.into();
        self
    }

    /// Sets the bootstrap servers, as `host:port,host:port`. Required unless a cluster is passed to `start_on`.
    ///
    /// If a name contains `.servicebus.`, two defaults change for Azure Event Hubs. `max.request.size` is 1,000,000,
    /// because the service accepts requests of up to 1,046,528 bytes. `connections.max.idle.ms` is 180,000, because it
    /// drops connections that are idle for 240 s.
    #[doc(alias = "bootstrap.servers")]
    pub fn bootstrap_servers(mut self, servers: impl Into<String>) -> Self {
        self.bootstrap_servers = servers.into();
        self
    }

    /// Sets the client ID prefix. Default: `<application id>-<process id>`.
    #[doc(alias = "client.id")]
    pub fn client_id(mut self, id: impl Into<String>) -> Self {
        self.client_id = Some(id.into());
        self
    }

    /// Sets the processing guarantee. Default: exactly-once. A topology of `StreamsBuilder::exact` rejects at-least-once.
    /// A deployment may change the guarantee, and keeps its state.
    #[doc(alias = "processing.guarantee")]
    pub fn processing_guarantee(mut self, guarantee: ProcessingGuarantee) -> Self {
        self.guarantee = Some(guarantee);
        self
    }

    /// Whether input is read with `isolation.level=read_committed`, which skips aborted records and awaits open transactions.
    /// Default: `true`. Only at-least-once can do without it; exactly-once always reads in this way.
    #[doc(alias = "isolation.level")]
    pub fn read_committed(mut self, yes: bool) -> Self {
        self.read_committed = Some(yes);
        self
    }

    /// Sets the commit interval. Default: 100 ms under exactly-once, 30 s under at-least-once.
    #[doc(alias = "commit.interval.ms")]
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.commit_interval = Some(interval);
        self
    }

    /// Commits whenever a thread has processed all available input, so that results become visible sooner. A thread
    /// commits at most 200 times a second, and less often if commits are slow. While a thread has no input or has a
    /// backlog, only the [commit interval](Self::commit_interval) applies. The cost is that record caches merge fewer
    /// updates, and brokers do more work per record. Default: `false`.
    ///
    /// After each commit, the thread waits for half of its duration, and at least 2 ms, before it starts the next. It
    /// waits up to 5 ms more for records that it has repartitioned to its own tasks. A commit flushes the record caches
    /// and sends lingering records. It also sends the markers of an ordered topology with less than 200 ms of slack.
    pub fn commit_when_idle(mut self, yes: bool) -> Self {
        self.commit_when_idle = yes;
        self
    }

    /// Sets the number of threads that process records. Default: 1.
    #[doc(alias = "num.stream.threads")]
    pub fn stream_threads(mut self, threads: usize) -> Self {
        self.stream_threads = threads;
        self
    }

    /// Sets the state directory, in which each application creates a subdirectory. Default: `millstream` in the
    /// system's temporary directory, which a reboot may clear.
    ///
    /// The directory also holds the identity of the instance. If a killed instance loses it, its tasks are restored in
    /// full. Unless it has an [`instance_name`](Self::instance_name), that begins only after the session timeout.
    /// Without the feature `rocksdb`, the directory holds only the identity, and only if it is set explicitly.
    ///
    /// If the process exits without `close`, nothing more is committed. The exit waits up to 3 s for persistent stores
    /// to close.
    ///
    /// Each task with persistent stores has its own database. That needs about 8 file descriptors, and one for each
    /// data file in use. Write-ahead logs share 1 GiB per process, with 1 to 64 MiB for each task.
    #[doc(alias = "state.dir")]
    pub fn state_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.state_dir = dir.into();
        self
    }

    /// Sets how long local state is kept after its task moves to another instance. If the task returns in time, only
    /// the changes are restored. Default: 10 min.
    #[doc(alias = "state.cleanup.delay.ms")]
    pub fn state_cleanup_delay(mut self, delay: Duration) -> Self {
        self.state_cleanup_delay = delay;
        self
    }

    /// Limits the memory of the instance. The minimum is 64 MiB. The memory is divided into budgets for persistent
    /// stores, the record cache, uncommitted writes and the clients' buffers. A budget that is set explicitly keeps its
    /// value. In-memory stores and the application's own data are not included. Default: no limit, and each budget has
    /// its own default.
    ///
    /// 32 MiB are for the program. Half of the rest is for the tasks (about 0.55 MiB each), decoded aggregates (as much
    /// as the record cache) and the allocator. The other half is divided as follows:
    ///
    /// - 1/4 for fetched input (`queued.max.messages.kbytes`). Each stream thread has a consumer, and restoration has
    ///   another.
    /// - 1/8 for the `uncommitted_bytes` of all stream threads. The writes of a single record can exceed this budget.
    /// - 1/16 for the unacknowledged output of all stream threads (`buffer.memory`).
    /// - 1/16 for `record_cache_bytes`.
    /// - The remainder for `state_memory_bytes`.
    ///
    /// Start-up fails if the budgets do not fit. They need 32 MiB plus about 6 MiB per stream thread. An instance that
    /// is assigned too many tasks logs a warning and exceeds the limit.
    pub fn memory_bytes(mut self, bytes: usize) -> Self {
        self.memory.total = Some(bytes);
        self
    }

    /// Sets the memory for all persistent stores of the process. A quarter caches rows, and the rest is for RocksDB's
    /// write buffers and block cache. Default: 64 MiB.
    ///
    /// If a task writes faster than the disk can flush or compact, it pauses its input and its timers. The thread keeps
    /// committing, and runs the tasks that do not wait for that one. After 30 s the pause is reported as a stall, but
    /// the liveness probe passes.
    #[doc(alias = "rocksdb.config.setter")]
    pub fn state_memory_bytes(mut self, bytes: usize) -> Self {
        self.memory.state = Some(bytes);
        self
    }

    /// Sets the process's record cache size, divided evenly among threads and their stateful tasks. 0 disables caching,
    /// so that every update is forwarded. Default: 10 MiB.
    ///
    /// `aggregate` and `reduce` keep a `json()` aggregate decoded while it is in the cache, and serialize it once per
    /// flush. This applies to grouped streams, tumbling and hopping windows, and sessions, unless another operator
    /// reads the store. A field with `#[serde(skip)]` can therefore keep its value between records, and lose it at any
    /// flush.
    ///
    /// The aggregate is still serialized for every record if a processing or production handler may continue, or if the
    /// sub-topology has a custom processor or a processor wrapper. Otherwise a failure could lose earlier updates.
    #[doc(alias = "statestore.cache.max.bytes")]
    pub fn record_cache_bytes(mut self, bytes: usize) -> Self {
        self.memory.record_cache = Some(bytes);
        self
    }

    /// Limits the memory for uncommitted store writes per stream thread, including what the commit itself needs.
    /// Reaching the limit forces a commit. Default: 16 MiB.
    ///
    /// Under exactly-once, a thread continues to process while the brokers complete a commit. It holds the new output
    /// and store writes in memory, up to this limit, and discards them if the commit fails. Functions with side effects
    /// can therefore see the records of two transactions again after an abort.
    ///
    /// A thread waits for the commit instead during a rebalance or a shutdown, in the first commit after an abort,
    /// after a processor has requested a commit, and if one step of processing has taken more than a twentieth of
    /// `transaction_timeout`.
    #[doc(alias = "statestore.uncommitted.max.bytes")]
    pub fn uncommitted_bytes(mut self, bytes: usize) -> Self {
        self.memory.uncommitted = Some(bytes);
        self
    }

    /// Sets how many records a task buffers per partition. A record counts once for each 512 bytes. Default: 1000.
    #[doc(alias = "buffered.records.per.partition")]
    pub fn buffered_records_per_partition(mut self, records: usize) -> Self {
        self.buffered_records = records;
        self
    }

    /// Sets how long a task with several inputs waits for new records on an empty partition. With zero (the default),
    /// the task waits only for records known to be on the broker. With `None`, it never waits. If several partitions
    /// are empty, it waits for one after another, so the waits add up.
    #[doc(alias = "max.task.idle.ms")]
    pub fn max_task_idle(mut self, idle: impl Into<Option<Duration>>) -> Self {
        self.max_task_idle = idle.into();
        self
    }

    /// Sets how long a transaction may stay open before the broker aborts it. Default: 10 s.
    ///
    /// A commit, a rebalance or a shutdown waits for one record or wall-clock punctuation, plus the flush of the record
    /// caches. Millstream times each flush and emits cached updates early to keep it within about a third of
    /// `transaction_timeout`. This also applies under at-least-once. A function that suddenly becomes slow can overrun
    /// one flush.
    ///
    /// The work of one record cannot be split. It includes the windows that the record closes and the stream-time
    /// punctuations that it triggers.
    ///
    /// Under exactly-once, a thread limits the size of its transactions once a commit takes more than an eighth of the
    /// timeout, as under a producer quota. The first transactions after throttling begins can still abort, and later
    /// commits can take over half the timeout. If smaller transactions commit no faster, the limit rises again. It is
    /// removed after 30 timeouts without a slow commit.
    #[doc(alias = "transaction.timeout.ms")]
    pub fn transaction_timeout(mut self, timeout: Duration) -> Self {
        self.transaction_timeout = timeout;
        self
    }

    /// Sets how long an instance may take to release revoked tasks before the group removes it. Default: 300 s.
    #[doc(alias = "max.poll.interval.ms")]
    pub fn rebalance_timeout(mut self, timeout: Duration) -> Self {
        self.rebalance_timeout = timeout;
        self
    }

    /// Sets how long `start` may take to reach the brokers and join the group. Default: 25 s.
    pub fn startup_timeout(mut self, timeout: Duration) -> Self {
        self.startup_timeout = timeout;
        self
    }

    /// Sets how long to wait for missing source topics, at start-up or later, before failing with
    /// [`MissingSourceTopic`](crate::ErrorKind::MissingSourceTopic). Start-up waits as long for a dead-letter topic. Default: 10 s.
    pub fn missing_topic_timeout(mut self, timeout: Duration) -> Self {
        self.missing_topic_timeout = timeout;
        self
    }

    /// Accepts that Kafka may delete results in this output topic as soon as they are written. `"*"` stands for all outputs.
    /// Each call adds a topic. Default: none.
    ///
    /// A result has its event time as its timestamp. The instance stops instead of committing a back-fill whose results are
    /// older than the topic's `retention.ms`. A retention that cannot be read counts as a week.
    pub fn accept_expired_results(mut self, topic: impl Into<String>) -> Self {
        self.expiring_outputs.push(topic.into());
        self
    }

    /// Lets an application start for the first time although it cannot read the settings of its internal topics, or of those
    /// that its sources write. A setting that loses records can then go unnoticed. Default: `false`.
    ///
    /// Prefer to grant the ACL `DESCRIBE_CONFIGS`. This setting is for a cluster that lacks that request.
    pub fn accept_unchecked_topics(mut self, yes: bool) -> Self {
        self.accepts_unchecked_topics = yes;
        self
    }

    /// Makes every close of this instance [drain](crate::CloseOptions::drain), also on SIGTERM. The drain may take
    /// this long, in addition to the close timeout. Default: zero, for no drain.
    ///
    /// Set it only for the run before a change of repartition topics. While other instances continue, a drain cannot succeed.
    pub fn drain_on_close(mut self, timeout: Duration) -> Self {
        self.drain_timeout = timeout;
        self
    }

    /// Sets the number of changelog records per batch during restoration. Default: 1000.
    #[doc(alias = "restore.consumer.max.poll.records")]
    pub fn restore_batch_records(mut self, records: usize) -> Self {
        self.restore_batch_records = records;
        self
    }

    /// Recovers from a record with a timestamp in the future. When a task is opened and its stream time is more than a
    /// minute ahead of the wall clock, its stream time is reset to `timestamp_ms` (since the epoch), and its future
    /// windows are deleted. A task applies each value of this setting only once. Default: none.
    ///
    /// Set `Consumed::max_ahead` first. Each affected task logs `stream time was rewound`, and sets back its operators
    /// and all window and session stores. Remove the setting with the next deployment; with ordering, only after the
    /// bad time has passed. It does not undo the effects of the jump:
    ///
    /// - Dropped records stay dropped. If you kept them with `late`, write them to the input again.
    /// - Windows that the jump closed reopen, empty if they had expired, and are emitted again.
    /// - A join or `suppress` keeps the bad record, and emits it when its time comes.
    /// - Versioned stores are not rewound, and need a rebuild.
    /// - If the timestamp was less than a day ahead, ordered repartition passes records in arrival order until that
    ///   time comes. A backlog can then be dropped as late. Only a rebuild avoids this.
    pub fn rewind_stream_time(mut self, timestamp_ms: i64) -> Self {
        self.rewind_stream_time = Some(timestamp_ms);
        self
    }

    /// Takes over the state of the stopped application `application_id`, in order to run with more partitions. The
    /// first start copies that application's state and offsets without changing them, in time proportional to its
    /// changelogs. Later starts ignore the setting. If the state cannot be moved, start-up fails with
    /// `TopologyChanged`. Default: none.
    ///
    /// The move reads the old changelogs twice and the new ones once, and logs `moving state`. Allow for that time in a
    /// start-up probe. It needs no disk, but the ACL for transactional IDs, and `READ` on the old groups and internal
    /// topics. It verifies the count and a checksum of the rows, or of a sample above 900,000 rows per store. If that
    /// fails, or the old application runs during the move, start again under another unused ID.
    ///
    /// Rows move by their record key, which must also be the key of a processor's store. `top_n` is computed again,
    /// with the ranked rows of one old partition in memory. Replies and IDs stored without their key are copied to every
    /// partition that their key can reach. Sinks keep their offsets. Global stores, stores without a changelog, and
    /// topic settings from outside the topology are not copied. Async call IDs change with the application ID. A
    /// `Writer` keeps its partition count, so create a new one; a `Requester` refreshes it every second.
    ///
    /// If requests wait in their old partitions, all unprocessed requests are written to the topic again, in order and
    /// with the same IDs. A new request can overtake them. This needs `WRITE` on the topic, an ID in each record, and
    /// at most 256 MiB of them. Otherwise start the old application with `Consumed::repartition()`.
    ///
    /// # Conditions
    ///
    /// Start-up checks these before it writes anything:
    ///
    /// - The old group is empty, and the new ID has never run.
    /// - The old application has no unprocessed or held records, due results or unfinished migration.
    /// - Its manifest has the same stores and settings. Otherwise deploy this topology under the old ID first.
    /// - Its offsets have neither expired nor been set by a tool, and no log was recreated or truncated.
    /// - No topic has fewer partitions, and the inputs of a growing sub-topology have one count.
    /// - A growing topic uses Kafka's default partitioner, which librdkafka does not, and the topology's key encoding.
    ///   A single old partition cannot show that. If it has requests, a processor's store or keys with several
    ///   encodings, check that stored keys equal record keys, and set `TopologyChanges::Always`.
    /// - Each persistent store has a changelog. `TopologyChanges::Always` accepts the loss of the others.
    /// - No table is restored from its source topic, and no source has a topic pattern.
    /// - No changelog of a stream join still has a move after a changed key encoding. Wait for its retention.
    /// - A warm start is complete, and the new topology has no `history_before`.
    /// - The application has no external sources. Run them in an application of their own.
    ///
    /// The new partition count must be a multiple of the old one in these cases:
    ///
    /// - The clocks of the old tasks differ, and held results or timers feed another time-dependent operator in the
    ///   same task, as with an outer join before a window.
    /// - They differ by more than the history that a versioned table keeps beyond the grace period of its join.
    /// - Final window results have keys that are stored in another form than they are partitioned by, or about 100 old
    ///   tasks feed one new task.
    /// - The partitions of a rolling store have seen different versions of the features.
    /// - An LRU store would overflow, or a changelog still has the marker of `rewind_stream_time`.
    pub fn move_state_from(mut self, application_id: impl Into<String>) -> Self {
        self.move_state_from = Some(application_id.into());
        self
    }

    /// Only checks [`move_state_from`](Self::move_state_from), and logs the size of each store. If the state can be
    /// moved, `run` returns `Ok`, and `start` fails with a `ShutdownRequested` error that lists the sizes.
    /// Default: `false`.
    pub fn move_dry_run(mut self, yes: bool) -> Self {
        self.move_dry_run = yes;
        self
    }

    /// Keeps the admitted input in Kafka for this long, so that another version can [`follow`](Self::follow) this one.
    /// Tables keep their last row of each key beyond that, and `Duration::MAX` keeps everything. It needs
    /// `StreamsBuilder::exact`, at least one hour, and twice the bound of any `sort_within`. Default: no journal.
    ///
    /// A record keeps its key, value, headers and timestamp. Its retention counts from when any version first processed
    /// it. Brokers delete whole segments, up to a day later. Rejected requests and records without a valid time are
    /// left out.
    ///
    /// Once an application has a journal, it does not start without this setting. While you roll it out, an instance
    /// without it stops at a task that has had it. To stop using versions, retire the followers, stop the live version
    /// and delete its topic `APP-millstream-versions`. Unless it was the first version, its sources and sinks then lose
    /// their progress.
    pub fn journal(mut self, retention: Duration) -> Self {
        self.journal = Some(retention);
        self
    }

    /// Makes a new application a follower of the live version `application_id`. It builds its state from that version's
    /// [`journal`](Self::journal), and writes no output until it is [promoted](crate::versions::Promotion). Only the
    /// first start uses the setting, because roles are stored in Kafka. It needs a journal of its own. Default: none.
    ///
    /// Stores, timers, processors, `peek` and queries run as usual. Output, replies and dead letters go to
    /// `APP-millstream-results`, which keeps them for at most a week. `for_each`, sinks and the live version's sources
    /// do not run. Sources and sinks keep their progress under the first version's ID.
    ///
    /// A follower stops at a request or a misplaced key that it would reject, but that the live version has admitted.
    /// Input from before the journal began comes from the source topic, including requests that missed their deadline.
    pub fn follow(mut self, application_id: impl Into<String>) -> Self {
        self.follow = Some(application_id.into());
        self
    }

    /// Sets the longest time that an idle thread sleeps. Default: 100 ms.
    #[doc(alias = "poll.ms")]
    pub fn poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = interval;
        self
    }

    /// Sets how often processed records are deleted from repartition topics. Default: 30 s.
    #[doc(alias = "repartition.purge.interval.ms")]
    pub fn repartition_purge_interval(mut self, interval: Duration) -> Self {
        self.repartition_purge_interval = interval;
        self
    }

    /// Sets how often output and global topics are checked for new partitions. Default: 30 s.
    #[doc(alias = "metadata.max.age.ms")]
    pub fn metadata_max_age(mut self, age: Duration) -> Self {
        self.metadata_max_age = age;
        self
    }

    /// Sets the replication factor of new internal topics. Existing topics are not changed. A topic with three replicas
    /// also gets `min.insync.replicas=2`.
    ///
    /// Default: three, or one for each broker of a smaller cluster. If every source topic has more, the fewest of theirs.
    /// With a single broker, that broker's `default.replication.factor`.
    #[doc(alias = "replication.factor")]
    pub fn replication_factor(mut self, replicas: i16) -> Self {
        self.replication_factor = Some(replicas);
        self
    }

    /// Sets whether a changed topology may take over the previous version's group. Default: only if nothing is lost.
    pub fn topology_changes(mut self, changes: TopologyChanges) -> Self {
        self.topology_changes = changes;
        self
    }

    /// Sets the bearer token for the [HTTP service](crate::StreamsConfig::application_server) and for requests between instances.
    /// It must be the same for all instances. White space around it, such as the newline of a file, is ignored. Default:
    /// none, so only a service on the loopback interface serves more than probes and metrics.
    pub fn http_token(mut self, token: impl Into<String>) -> Self {
        self.http_token = Some(token.into().trim().to_owned());
        self
    }

    /// Lets every client that reaches the HTTP service read the stores and send requests, for example behind a proxy
    /// that authenticates them. It has no effect with an [`http_token`](Self::http_token). Default: `false`.
    pub fn allow_anonymous(mut self, yes: bool) -> Self {
        self.allow_anonymous = yes;
        self
    }

    /// Sets the address at which other instances reach this one for interactive queries.
    #[doc(alias = "application.server")]
    pub fn application_server(mut self, host: impl Into<String>, port: u16) -> Self {
        self.application_server = Some((host.into(), port));
        self
    }

    /// Adds a tag that this instance reports to the group.
    #[doc(alias = "client.tag.")]
    pub fn client_tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.client_tags.push((key.into(), value.into()));
        self
    }

    /// Sets the deserialization, processing and production error handlers. Default: fail.
    ///
    /// `Consumed::on_error` and `Consumed::dead_letters` replace them for one source, also after a repartition topic
    /// that no other source feeds. In an exact topology, several sources may feed that topic if they have the same
    /// dead-letter topic and the same handler without fields. Requests keep their handler whatever is merged in. The
    /// application's handlers apply after any other repartition topic, and to results without a source record.
    ///
    /// Every instance calls the handler for a record of a global table, and stops if it cannot write the dead letter. If
    /// the source has its own dead-letter topic, they write one letter between them, also across restarts. They coordinate through the group and the
    /// transactional ID `APP-global-dead-letters`. Copies appear if those lack ACLs, or if the table is reloaded after
    /// the group's offsets have expired. If only a later deployment rejects a record that precedes the last dead letter
    /// of its partition, that record gets no letter.
    ///
    /// The deserialization handler can skip a record whose `Consumed::event_time` panics. For
    /// `TimestampExtractor::custom`, that needs `exact()`, `on_error` or an `EventTime` setting. Otherwise the task
    /// stops, as in Kafka Streams.
    ///
    /// A table row counts as absent if a handler skips the failure of its predicate, mapper, transformer, selector,
    /// joiner or foreign-key extractor. Its next update is an insertion. A stream record that looks the row up in a
    /// filter or map without a store fails too.
    #[doc(alias = "deserialization.exception.handler")]
    pub fn handlers(mut self, handlers: Handlers) -> Self {
        self.handlers = Arc::new(handlers);
        self
    }

    /// Sets a Kafka client property by its librdkafka or Java name (`security.protocol`, `sasl.password`, `linger.ms`,
    /// `sasl.jaas.config` ...). `validate` rejects properties that Millstream manages and names the alternative.
    pub fn property(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        let (key, value) = (key.into(), value.into());
        if super::reserved::is_input_isolation(&key) && value.eq_ignore_ascii_case("read_committed") {
            return self.read_committed(true);
        }
        self.properties.push(Property { key, value });
        self
    }

    /// Sets the token provider for `sasl.mechanism=OAUTHBEARER`. It is called before the current token expires; see
    /// [`SaslTokens::new`].
    ///
    /// OIDC, token files and Amazon MSK with IAM need only properties. For another source of tokens:
    ///
    /// ```
    /// # use std::time::{Duration, UNIX_EPOCH};
    /// # use millstream::{StreamsConfig, config::SaslToken};
    /// # async fn generate_auth_token(_region: &str) -> Result<(String, i64), std::io::Error> { Ok((String::new(), 0)) }
    /// let config = StreamsConfig::new("orders")
    ///     .property("security.protocol", "SASL_SSL")
    ///     .property("sasl.mechanism", "OAUTHBEARER")
    ///     .sasl_tokens(|| async {
    ///         let (token, expires_ms) = generate_auth_token("eu-central-1").await?;
    ///         Ok(SaslToken::new(token, UNIX_EPOCH + Duration::from_millis(expires_ms.try_into()?)))
    ///     });
    /// ```
    ///
    /// The function takes precedence over a token endpoint. `SaslToken::extension` adds SASL extensions.
    #[doc(alias = "sasl.login.callback.handler.class")]
    pub fn sasl_tokens<F, Answer>(mut self, provide: F) -> Self
    where
        F: Fn() -> Answer + Send + Sync + 'static,
        Answer:
            Future<Output = std::result::Result<SaslToken, Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        self.sasl_tokens = Some(SaslTokens::new(provide));
        self
    }

    /// Selects the client that consumes and produces records. Default: the native client, or librdkafka if a property
    /// requires it.
    pub fn client(mut self, client: Client) -> Self {
        self.client = Some(client);
        self
    }

    /// Validates the settings and reports all violations in one `Configuration` error.
    pub fn validate(&self) -> Result<()> {
        rules::check(self, true)
    }

    /// Applies the defaults that a topology implies. The settings must then be validated again.
    pub(crate) fn adapt_to(&mut self, topology: &crate::dsl::topology::Topology) {
        self.group.is_exact = topology.event_time().is_exact();
        self.group.is_service = self.group.is_exact && topology.plan().has_requests();
    }

    fn effective_guarantee(&self) -> ProcessingGuarantee {
        self.guarantee.unwrap_or_default()
    }

    /// Returns the configured commit interval, or the default for the processing guarantee.
    pub(crate) fn effective_commit_interval(&self) -> Duration {
        self.commit_interval.unwrap_or(match self.effective_guarantee() {
            ProcessingGuarantee::AtLeastOnce => Duration::from_secs(30),
            ProcessingGuarantee::ExactlyOnce => Duration::from_millis(100),
        })
    }

    /// Returns the replication factor of new internal topics, or -1 for the brokers' default.
    pub(crate) fn replicas(&self) -> i16 {
        self.replication_factor.or(self.default_replicas).unwrap_or(-1)
    }

    pub(crate) fn isolation(&self) -> Isolation {
        match self.read_committed != Some(false) || self.exactly_once() {
            true => Isolation::ReadCommitted,
            false => Isolation::ReadUncommitted,
        }
    }

    pub(crate) fn reports_progress(&self, topology: &crate::dsl::topology::Topology) -> bool {
        self.exactly_once() && self.order_limits.uses_progress_topic && !topology.plan().order_plan().lanes.is_empty()
    }

    pub(crate) fn exactly_once(&self) -> bool {
        self.effective_guarantee() == ProcessingGuarantee::ExactlyOnce
    }
}

impl fmt::Debug for StreamsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamsConfig")
            .field("application_id", &self.application_id)
            .field("bootstrap_servers", &self.bootstrap_servers)
            .field("client_id", &self.client_id)
            .field("processing_guarantee", &self.effective_guarantee())
            .field("read_committed", &self.read_committed.unwrap_or(true))
            .field("commit_interval", &self.effective_commit_interval())
            .field("commit_when_idle", &self.commit_when_idle)
            .field("stream_threads", &self.stream_threads)
            .field("state_dir", &self.state_dir)
            .field("state_cleanup_delay", &self.state_cleanup_delay)
            .field("memory_bytes", &self.memory.total)
            .field("state_memory_bytes", &self.state_memory_limit())
            .field("record_cache_bytes", &self.record_cache_limit())
            .field("uncommitted_bytes", &self.uncommitted_limit())
            .field("buffered_records_per_partition", &self.buffered_records)
            .field("max_task_idle", &self.max_task_idle)
            .field("transaction_timeout", &self.transaction_timeout)
            .field("rebalance_timeout", &self.rebalance_timeout)
            .field("group", &self.group)
            .field("application_server", &self.application_server)
            .field("allow_anonymous", &self.allow_anonymous)
            .field("properties", &self.properties)
            .field("client", &self.client)
            .finish_non_exhaustive()
    }
}
