//! The public types of a metrics report.

use std::sync::Arc;

use super::{DroppedRecords, Histogram, MemoryReport, MetricsSnapshot, UnreadablePartition};

/// The metrics of an instance. Thread metrics are up to 100 ms old, or older if the thread is stalled.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct MetricsReport {
    /// The time of the report, in milliseconds since the epoch.
    pub at_ms: i64,
    /// Counters since the start of the instance.
    pub counters: MetricsSnapshot,
    /// Dropped records by reason, since the start of the instance.
    pub dropped: DroppedRecords,
    /// Stream threads, by number.
    pub threads: Vec<ThreadReport>,
    /// The tasks currently assigned to these threads.
    pub tasks: Vec<TaskReport>,
    /// Stores with a changelog, of both active tasks and standby replicas.
    pub stores: Vec<StoreReport>,
    /// Async operators that have run on this instance, by name.
    pub calls: Vec<super::CallMetrics>,
    /// The source splits (independently read parts) and sink partitions that run on this instance.
    pub connectors: Vec<ConnectorReport>,
    /// State memory usage and limits.
    pub memory: MemoryReport,
    /// Open connections of this process to brokers; those of librdkafka are not counted.
    pub broker_connections: usize,
    /// Source, changelog and global partitions that could not be read for ten seconds or more.
    pub unreadable: Vec<UnreadablePartition>,
}

/// A stream thread.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ThreadReport {
    /// The thread number, starting at 1, as in the thread's name.
    pub thread: usize,
    /// Records that the thread has processed.
    pub records_processed: u64,
    /// Commits that succeeded.
    pub commits: u64,
    /// The time of the last successful commit, in milliseconds since the epoch.
    pub last_commit_ms: Option<i64>,
    /// Commit latency, from the cache flush to the brokers' response.
    #[doc(alias = "commit-latency-avg")]
    pub commit_latency: Histogram,
    /// The thread's running time by activity, up to the time of the report. It works during `processing` and
    /// `committing`, and otherwise waits for `input`, `order`, the `producer`, the `disk`, async `calls` or something `other`.
    #[doc(
        alias = "process-ratio",
        alias = "commit-ratio",
        alias = "poll-ratio",
        alias = "blocked-time-ns-total"
    )]
    pub seconds: Vec<(&'static str, f64)>,
}

/// The metrics of a task.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TaskReport {
    /// `<subtopology>_<partition>`.
    pub task: Arc<str>,
    /// Number of its thread, from 1.
    pub thread: usize,
    /// `false` while its state is being restored.
    pub is_running: bool,
    /// Records that the task's operators have dropped since it was opened.
    pub dropped: DroppedRecords,
    /// For each inner join of a stream with a table, the records that have found no row since then.
    pub unmatched: Vec<(Arc<str>, u64)>,
    /// The stream time in milliseconds since the epoch, once the task has one.
    pub stream_time_ms: Option<i64>,
    /// Bytes of uncommitted state.
    pub uncommitted_bytes: u64,
    /// How long the task has been paused because flushes or compactions of its stores are behind; 0 if it is not
    /// paused.
    pub paused_seconds: f64,
    /// The input partitions.
    pub partitions: Vec<PartitionReport>,
    /// With ordered repartition, the input that the task must wait for before it can process its buffered records.
    pub holdup: Option<super::BlockedTask>,
}

/// A partition that a task reads.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PartitionReport {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Number of the partition.
    pub partition: i32,
    /// Records processed since the task was opened.
    pub records_processed: u64,
    /// Offset of the next record to process.
    pub position: Option<i64>,
    /// The committed offset.
    pub committed: Option<i64>,
    /// The log end offset last reported by a broker.
    pub end: Option<i64>,
    /// Offsets between the position and the end.
    #[doc(alias = "records-lag")]
    pub lag_records: Option<u64>,
    /// Age of the next record to process, in seconds; 0 when caught up.
    pub lag_seconds: Option<f64>,
    /// For a source that takes part in the clock, the longest that a record took to arrive after its timestamp. It covers the
    /// last 10 to 20 minutes in which the task had caught up and got records.
    pub delay_seconds: Option<f64>,
    /// The age of this partition's newest processed record, sampled at each commit that includes new records.
    #[doc(alias = "record-e2e-latency-avg")]
    pub end_to_end_latency: Histogram,
}

/// A store with a changelog.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoreReport {
    /// `<subtopology>_<partition>` of its task.
    pub task: Arc<str>,
    /// The name of the store.
    pub store: Arc<str>,
    /// The topic that the store is restored from.
    pub topic: Arc<str>,
    /// The partition of that topic.
    pub partition: i32,
    /// Whether this is a standby replica.
    pub is_copy: bool,
    /// Approximate row count at the last commit; `None` just after the store opens or closes.
    #[doc(alias = "estimate-num-keys")]
    pub rows: Option<u64>,
    /// Approximate size on disk; 0 for in-memory stores.
    #[doc(alias = "total-sst-files-size")]
    pub disk_bytes: Option<u64>,
    /// Records restored since the store was opened.
    pub restored_records: u64,
    /// Offsets that are left to read, if known.
    #[doc(alias = "restore-remaining-records-total")]
    pub remaining_records: Option<u64>,
    /// Estimated time left at the restoration rate so far; `None` until a rate is known.
    pub remaining_seconds: Option<f64>,
}

/// The metrics of one source split or sink partition. The counters start at 0 when it moves to this instance.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConnectorReport {
    /// `source` or `sink`.
    pub role: &'static str,
    /// The name of the source or sink.
    pub name: String,
    /// The split, or the partition number.
    pub part: String,
    /// The external system, as its adapter describes it.
    pub system: String,
    /// `starting`, `running`, `paused` by `max_lag`, or `retrying`.
    pub state: &'static str,
    /// Records committed to the topic, or written to the target.
    pub records: u64,
    /// Dead letters of a source, or records that a sink has skipped.
    pub rejected: u64,
    /// Redelivered messages that a source has dropped.
    pub duplicates: u64,
    /// Errors that were retried.
    pub errors: u64,
    /// The last of those errors.
    pub last_error: Option<String>,
    /// The number of messages waiting in a source's external system, if known, or of offsets a sink has yet to publish.
    pub lag_records: Option<u64>,
    /// The event time up to which all messages of a split are in the topic, in milliseconds since the epoch.
    pub complete_to_ms: Option<i64>,
}

impl MetricsReport {
    /// Returns the records processed per second since an earlier report of the same instance, or 0 if no time has
    /// passed.
    #[doc(alias = "process-rate")]
    pub fn records_per_second_since(&self, earlier: &Self) -> f64 {
        let records = self
            .counters
            .records_processed
            .saturating_sub(earlier.counters.records_processed);
        match self.at_ms.saturating_sub(earlier.at_ms) {
            ms @ 1.. => records as f64 * 1_000.0 / ms as f64,
            _ => 0.0,
        }
    }

    /// Returns the consumer lag in records, summed over all tasks and partitions.
    pub fn lag_records(&self) -> u64 {
        let partitions = self.tasks.iter().flat_map(|task| &task.partitions);
        partitions.filter_map(|partition| partition.lag_records).sum()
    }

    /// Returns the stores of active tasks that are still being restored.
    pub fn restoring(&self) -> impl Iterator<Item = &StoreReport> {
        let runs = |store: &StoreReport| self.tasks.iter().any(|task| task.task == store.task && task.is_running);
        self.stores.iter().filter(move |store| !store.is_copy && !runs(store))
    }

    /// Returns the age of the oldest unprocessed record, in seconds.
    pub fn lag_seconds(&self) -> f64 {
        let partitions = self.tasks.iter().flat_map(|task| &task.partitions);
        partitions
            .filter_map(|partition| partition.lag_seconds)
            .fold(0.0, f64::max)
    }
}
