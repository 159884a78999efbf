//! Publishes the metrics of a stream thread and its tasks.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use tracing::Span;

use super::{
    MemoryReport,
    activity::ThreadTime,
    histogram::Samples,
    registry::{Registry, lock},
};
use crate::{
    clock::Now,
    cluster::{TaskId, TopicPartition, internal::Consumer},
    config::StreamsConfig,
    dsl::{engine::DroppedRecords, internal::IntoOrdered},
    task::{
        InputProgress, Task,
        waits::{ThreadSample, Wait, WaitTracker},
    },
};

/// The maximum age of the published metrics while the thread is making progress.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
const WAIT_SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// The rates of the edges are means over this time, like the throughput in the web UI.
const EDGE_INTERVAL: Duration = Duration::from_secs(5);

/// The records per second from a parent to a child, by their names. Edges without records are absent.
pub(crate) type EdgeRates = BTreeMap<[Arc<str>; 2], f64>;

/// The shared metrics of one stream thread.
pub(crate) type ThreadCell = Arc<Mutex<ThreadSnapshot>>;

/// The metrics snapshot that other threads read.
#[derive(Clone, Debug, Default)]
pub(crate) struct ThreadSnapshot {
    /// The uptime by which the thread will publish again, even if it is idle. `None` unless the thread is running.
    #[cfg_attr(not(feature = "http"), allow(dead_code, reason = "only the web UI reads it"))]
    pub(super) next_update: Option<Duration>,
    pub(super) processed: u64,
    pub(super) dropped: DroppedRecords,
    pub(super) commits: u64,
    pub(super) committed_at_ms: Option<i64>,
    pub(super) commit_latency: Samples,
    pub(super) time: ThreadTime,
    /// `None` until the thread has run for an interval.
    #[cfg_attr(not(feature = "http"), allow(dead_code, reason = "only the web UI reads it"))]
    pub(super) edges: Option<Arc<EdgeRates>>,
    pub(super) tasks: BTreeMap<TaskId, TaskSnapshot>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct TaskSnapshot {
    pub(super) is_running: bool,
    pub(super) stream_time_ms: Option<i64>,
    pub(super) dropped: DroppedRecords,
    pub(super) unmatched: Vec<(Arc<str>, u64)>,
    pub(super) uncommitted_bytes: u64,
    pub(super) inputs: Vec<InputSnapshot>,
    pub(super) blocked: Option<super::BlockedTask>,
    pub(super) waits: Vec<Wait>,
    pub(super) paused_for: Duration,
}

#[derive(Clone, Debug)]
pub(crate) struct InputSnapshot {
    pub(super) partition: TopicPartition,
    pub(super) processed: u64,
    processed_at_commit: u64,
    pub(super) position: Option<i64>,
    pub(super) committed: Option<i64>,
    pub(super) end: Option<i64>,
    /// The timestamp of the next record to process, or an estimate if that record has not been fetched.
    pub(super) next_ms: Option<i64>,
    pub(super) delay_ms: Option<i64>,
    pub(super) latency: Samples,
}

impl InputSnapshot {
    fn for_partition(partition: TopicPartition) -> Self {
        Self {
            partition,
            processed: 0,
            processed_at_commit: 0,
            position: None,
            committed: None,
            end: None,
            next_ms: None,
            delay_ms: None,
            latency: Samples::default(),
        }
    }

    fn update(&mut self, input: &InputProgress<'_>, end: Option<i64>, now_ms: i64) {
        let has_skipped = self.position.is_some() && self.position != input.position;
        let is_at_end = input.position.zip(end).is_some_and(|(position, end)| position >= end);
        self.next_ms = input.next_ms.or(if is_at_end {
            // The next record has not been written yet, so its timestamp will be about the current time or later.
            Some(now_ms)
        } else if self.processed != input.processed {
            input.newest_ms
        } else if has_skipped {
            // The position has advanced without data records. The consumer has only skipped markers, which are not lag.
            Some(now_ms)
        } else {
            self.next_ms.or(input.newest_ms)
        });
        self.processed = input.processed;
        self.position = input.position;
        self.committed = input.committed;
        (self.end, self.delay_ms) = (end, input.delay_ms);
    }

    /// Records one latency sample if the commit included a record.
    fn record_commit(&mut self, input: &InputProgress<'_>, now_ms: i64) {
        let is_new = input.processed > 0 && input.processed != self.processed_at_commit;
        if let Some(newest_ms) = input.newest_ms.filter(|_| is_new) {
            let age = u64::try_from(now_ms.saturating_sub(newest_ms)).unwrap_or(0);
            self.latency.add(Duration::from_millis(age));
        }
        self.processed_at_commit = input.processed;
    }
}

impl TaskSnapshot {
    /// Returns the entry for a partition, creating it if necessary.
    fn input(&mut self, partition: &TopicPartition) -> Option<&mut InputSnapshot> {
        let at = self.inputs.iter().position(|known| known.partition == *partition);
        let at = at.unwrap_or_else(|| {
            self.inputs.push(InputSnapshot::for_partition(partition.clone()));
            self.inputs.len() - 1
        });
        self.inputs.get_mut(at)
    }

    fn update(&mut self, task: Option<&Task>, consumer: &dyn Consumer, now_ms: i64) {
        self.is_running = task.is_some();
        let Some(task) = task else { return };
        self.stream_time_ms = Some(task.graph().stream_time()).filter(|time| *time >= 0);
        self.dropped = task.graph().dropped_by_reason();
        self.unmatched = task.graph().context().unmatched_records();
        self.uncommitted_bytes = task.uncommitted_bytes() as u64;
        self.inputs
            .retain(|known| task.partitions().any(|p| *p == known.partition));
        for input in task.progress() {
            if let Some(snapshot) = self.input(input.partition) {
                snapshot.update(&input, consumer.end(input.partition), now_ms);
            }
        }
    }
}

/// Collects the metrics of a stream thread, and publishes them periodically.
pub(crate) struct MetricsRecorder {
    cell: ThreadCell,
    next_publish_at: Duration,
    next_wait_sample_at: Duration,
    edges_counted_at: Option<Duration>,
    wait_trackers: BTreeMap<TaskId, WaitTracker>,
    poll_interval: Duration,
    commit_began: Duration,
    processed: u64,
    dropped: DroppedRecords,
    pub(crate) time: ThreadTime,
    pub(crate) commit_span: Span,
    /// The tracing span that lasts from the first assignment or revocation until all tasks are running.
    rebalance: Option<Span>,
}

impl MetricsRecorder {
    pub(crate) fn new(registry: &Registry, thread: usize, config: &StreamsConfig) -> Self {
        registry.limits.get_or_init(|| MemoryReport::limits(config));
        let cell = registry.cell(thread);
        let (processed, dropped) = {
            let mut snapshot = lock(&cell);
            snapshot.tasks.clear();
            (snapshot.processed, snapshot.dropped)
        };
        Self {
            cell,
            next_publish_at: Duration::ZERO,
            next_wait_sample_at: Duration::ZERO,
            edges_counted_at: None,
            wait_trackers: BTreeMap::new(),
            poll_interval: config.poll_interval,
            commit_began: Duration::ZERO,
            processed,
            dropped,
            time: registry.thread_time(thread),
            commit_span: Span::none(),
            rebalance: None,
        }
    }

    pub(crate) fn is_publish_due(&self, now: Now) -> bool {
        now.elapsed >= self.next_publish_at
    }

    /// Publishes the metrics of all tasks of the thread. A task that is not yet running is `None`.
    pub(crate) fn publish<'a>(
        &mut self,
        tasks: impl Iterator<Item = (TaskId, Option<&'a Task>)>,
        consumer: &dyn Consumer,
        now: Now,
    ) {
        self.next_publish_at = now.elapsed + PUBLISH_INTERVAL;
        let mut snapshot = lock(&self.cell);
        (snapshot.processed, snapshot.dropped) = (self.processed, self.dropped);
        snapshot.next_update = Some(now.elapsed + self.poll_interval);
        let interval = now
            .elapsed
            .saturating_sub(*self.edges_counted_at.get_or_insert(now.elapsed));
        let mut edges = (cfg!(feature = "http") && interval >= EDGE_INTERVAL).then(EdgeRates::new);
        let mut before = std::mem::take(&mut snapshot.tasks);
        for (id, task) in tasks {
            let mut task_snapshot = before.remove(&id).unwrap_or_default();
            task_snapshot.update(task, consumer, now.wall_ms);
            task_snapshot.blocked = task.and_then(|task| task.describe_blocked(now.elapsed));
            task_snapshot.paused_for = task
                .and_then(|task| task.pause().duration(now.elapsed))
                .unwrap_or_default();
            snapshot.tasks.insert(id, task_snapshot);
            if let (Some(task), Some(edges)) = (task, &mut edges) {
                task.graph().take_edge_counts(|ends, records| {
                    *edges.entry(ends.clone()).or_default() += records as f64 / interval.as_secs_f64();
                });
            }
        }
        if let Some(edges) = edges {
            (snapshot.edges, self.edges_counted_at) = (Some(Arc::new(edges)), Some(now.elapsed));
        }
    }

    pub(crate) fn commits(&self) -> u64 {
        lock(&self.cell).commits
    }

    /// Publishes what the results of `tasks` wait for, if a sample is due. Other tasks then report no wait.
    pub(crate) fn publish_waits<'a>(&mut self, tasks: impl Iterator<Item = &'a Task>, thread: &ThreadSample<'_>) {
        if thread.now < self.next_wait_sample_at {
            return;
        }
        self.next_wait_sample_at = thread.now + WAIT_SAMPLE_INTERVAL;
        // A sample may read a store, so it is taken without the lock.
        let sample = |task: &Task| {
            (
                task.id(),
                self.wait_trackers.entry(task.id()).or_default().sample(task, thread),
            )
        };
        let mut waits: BTreeMap<_, _> = tasks.map(sample).into_map();
        self.wait_trackers.retain(|id, _| waits.contains_key(id));
        for (id, task) in &mut lock(&self.cell).tasks {
            task.waits = waits.remove(id).unwrap_or_default();
        }
    }

    /// Adds the records that one pass over the thread's tasks has processed and dropped.
    pub(crate) fn record_round(&mut self, processed: u64, dropped: &DroppedRecords) {
        self.processed += processed;
        self.dropped.add(dropped);
    }

    pub(crate) fn record_rebalance_start(&mut self, thread: usize) -> Span {
        let begin = || tracing::info_span!("rebalance", thread);
        self.rebalance.get_or_insert_with(begin).clone()
    }

    pub(crate) fn record_rebalance_end(&mut self) {
        self.rebalance = None;
    }

    pub(crate) fn record_commit_start(&mut self, thread: usize, now: Now) -> Span {
        self.commit_began = now.elapsed;
        self.commit_span = tracing::debug_span!("commit", thread);
        self.commit_span.clone()
    }

    /// Records a successful commit.
    pub(crate) fn record_commit<'a>(&mut self, tasks: impl Iterator<Item = &'a Task>, now: Now) {
        let took = now.elapsed.saturating_sub(self.commit_began);
        let mut snapshot = lock(&self.cell);
        snapshot.commits += 1;
        snapshot.committed_at_ms = Some(now.wall_ms);
        snapshot.commit_latency.add(took);
        for task in tasks {
            let task_snapshot = snapshot.tasks.entry(task.id()).or_default();
            for input in task.committing_progress() {
                if let Some(partition) = task_snapshot.input(input.partition) {
                    partition.record_commit(&input, now.wall_ms);
                }
            }
        }
        // Release the lock before logging, because a `tracing` subscriber may request a metrics report.
        drop(snapshot);
        // Publish the committed offsets promptly.
        self.next_publish_at = Duration::ZERO;
        tracing::debug!(?took, "committed");
    }
}

/// Clears the tasks of a thread that has stopped.
impl Drop for MetricsRecorder {
    fn drop(&mut self) {
        self.time.stop();
        let mut snapshot = lock(&self.cell);
        (snapshot.processed, snapshot.dropped) = (self.processed, self.dropped);
        (snapshot.next_update, snapshot.edges) = (None, None);
        snapshot.tasks.clear();
    }
}
