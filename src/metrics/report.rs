//! What does a report say?

use std::sync::Arc;

use super::{DroppedRecords, Histogram, MemoryReport, MetricsSnapshot, UnreadablePartition};

/// How an instance is doing. What threads tell of themselves is up to 100 ms old; a thread that stands still has told nothing since.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct MetricsReport {
    /// When it was made, in milliseconds since the epoch.
    pub at_ms: i64,
    /// Counters since the start of the instance.
    pub counters: MetricsSnapshot,
    /// Dropped records by reason, since the start of the instance.
    pub dropped: DroppedRecords,
    /// Stream threads, by number.
    pub threads: Vec<ThreadReport>,
    /// The tasks that these threads have now.
    pub tasks: Vec<TaskReport>,
    /// Stores with a changelog: of the tasks, and the copies kept of those that run elsewhere.
    pub stores: Vec<StoreReport>,
    /// Memory of the state.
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
    /// Its number, from 1, as in its name.
    pub thread: usize,
    /// Records it has processed.
    pub records_processed: u64,
    /// Commits that succeeded.
    pub commits: u64,
    /// When the last one did, in milliseconds since the epoch.
    pub last_commit_ms: Option<i64>,
    /// How long commits took: from flushing the caches to the answer of the brokers.
    #[doc(alias = "commit-latency-avg")]
    pub commit_latency: Histogram,
}

/// A task that a stream thread has.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TaskReport {
    /// `<subtopology>_<partition>`.
    pub task: Arc<str>,
    /// Number of its thread, from 1.
    pub thread: usize,
    /// False: its state is being restored.
    pub is_running: bool,
    /// Records its operators dropped since it was opened.
    pub dropped: DroppedRecords,
    /// Its stream time in milliseconds since the epoch, once it has one.
    pub stream_time_ms: Option<i64>,
    /// Bytes of its state that wait for the next commit.
    pub uncommitted_bytes: u64,
    /// The partitions it reads.
    pub partitions: Vec<PartitionReport>,
    /// What its records wait for, in a topology with ordered repartition.
    pub holdup: Option<super::Holdup>,
}

/// A partition that a task reads.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PartitionReport {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// Number of the partition.
    pub partition: i32,
    /// Records of it that were processed since the task was opened.
    pub records_processed: u64,
    /// Offset of the next record to process.
    pub position: Option<i64>,
    /// The committed offset.
    pub committed: Option<i64>,
    /// Where the log ended when a broker last spoke of it.
    pub end: Option<i64>,
    /// Offsets between the position and the end.
    #[doc(alias = "records-lag")]
    pub lag_records: Option<u64>,
    /// Age of the next record to process, in seconds. 0: all are processed.
    pub lag_seconds: Option<f64>,
    /// For each commit with records of this partition, the age of the newest of them when it was committed.
    #[doc(alias = "record-e2e-latency-avg")]
    pub end_to_end_latency: Histogram,
}

/// A store with a changelog.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoreReport {
    /// `<subtopology>_<partition>` of its task.
    pub task: Arc<str>,
    /// Its name.
    pub store: Arc<str>,
    /// The topic it is restored from.
    pub topic: Arc<str>,
    /// Number of the partition there.
    pub partition: i32,
    /// Whether it is a copy of the state of a task that runs elsewhere.
    pub is_copy: bool,
    /// About how many rows it has, as of the last commit. `None`: it has just been opened or closed.
    #[doc(alias = "estimate-num-keys")]
    pub rows: Option<u64>,
    /// About how much of the disk they take; 0 for stores in memory.
    #[doc(alias = "total-sst-files-size")]
    pub disk_bytes: Option<u64>,
    /// Records that were read into it since it was opened.
    pub restored_records: u64,
    /// Offsets that are left to read. `None`: not known yet.
    #[doc(alias = "restore-remaining-records-total")]
    pub remaining_records: Option<u64>,
    /// How long that takes at the pace so far. `None`: there is no pace yet.
    pub remaining_seconds: Option<f64>,
}

impl MetricsReport {
    /// Records processed per second since an earlier report of the same instance. 0 where no time has passed.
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

    /// All partitions of all tasks together, in records.
    pub fn lag_records(&self) -> u64 {
        let partitions = self.tasks.iter().flat_map(|task| &task.partitions);
        partitions.filter_map(|partition| partition.lag_records).sum()
    }

    /// Stores of tasks that do not run yet, because their state is being restored.
    pub fn restoring(&self) -> impl Iterator<Item = &StoreReport> {
        let runs = |store: &StoreReport| self.tasks.iter().any(|task| task.task == store.task && task.is_running);
        self.stores.iter().filter(move |store| !store.is_copy && !runs(store))
    }

    /// Age of the oldest record that waits to be processed, in seconds.
    pub fn lag_seconds(&self) -> f64 {
        let partitions = self.tasks.iter().flat_map(|task| &task.partitions);
        partitions
            .filter_map(|partition| partition.lag_seconds)
            .fold(0.0, f64::max)
    }
}
