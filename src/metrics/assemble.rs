//! Assembles a report from the metrics that threads have published.

use std::time::Instant;

use super::{
    ConnectorReport, MetricsHandle, MetricsReport, PartitionReport, StoreReport, TaskReport, ThreadReport,
    UnreadablePartition,
    thread::{InputSnapshot, TaskSnapshot, ThreadSnapshot},
};
use crate::{
    clock::Clock,
    cluster::{TaskId, open_connections},
    connect::status::{Status, StatusKey},
    metrics::counters::Metrics,
    task::{task_name, waits::Wait},
};

impl MetricsHandle {
    /// Returns a report of all metrics. It barely affects the stream threads, so it can be called often.
    pub fn report(&self) -> MetricsReport {
        self.0.report(Clock::new().now().wall_ms)
    }
}

impl Metrics {
    pub(crate) fn report(&self, now_ms: i64) -> MetricsReport {
        let threads = self.registry.threads();
        let mut dropped = self.registry.globals_dropped();
        threads
            .iter()
            .for_each(|(_, published)| dropped.add(&published.dropped));
        let tasks = threads.iter().flat_map(|(number, thread)| {
            let report = move |(id, task)| task_report(id, task, number + 1, now_ms);
            thread.tasks.iter().map(report)
        });
        let tasks: Vec<TaskReport> = tasks.collect();
        let mut memory = self.registry.limits.get().copied().unwrap_or_default();
        memory.uncommitted_bytes = tasks.iter().map(|task| task.uncommitted_bytes).sum();
        MetricsReport {
            at_ms: now_ms,
            counters: self.snapshot(),
            dropped,
            threads: threads.iter().map(thread_report).collect(),
            tasks,
            stores: self.stores(),
            calls: self
                .registry
                .calls
                .get()
                .map(|calls| calls.metrics())
                .unwrap_or_default(),
            connectors: self.registry.connectors.lock().iter().map(connector_report).collect(),
            memory,
            broker_connections: open_connections(),
            unreadable: self.unreadable(),
        }
    }

    fn tasks(&self) -> impl Iterator<Item = TaskSnapshot> {
        let threads = self.registry.threads().into_iter();
        threads.flat_map(|(_, thread)| thread.tasks.into_values())
    }

    pub(crate) fn blocked_tasks(&self) -> Vec<super::BlockedTask> {
        self.tasks().filter_map(|task| task.blocked).collect()
    }

    /// Returns what the results of each task wait for.
    pub(crate) fn waits(&self) -> Vec<(TaskId, Wait)> {
        let tasks = self.registry.threads().into_iter().flat_map(|(_, thread)| thread.tasks);
        tasks
            .flat_map(|(id, task)| task.waits.into_iter().map(move |wait| (id, wait)))
            .collect()
    }

    /// Returns the longest time for which any task is currently paused, waiting for store flushes or compactions.
    pub(crate) fn longest_pause(&self) -> std::time::Duration {
        self.tasks().map(|task| task.paused_for).max().unwrap_or_default()
    }

    pub(crate) fn unreadable(&self) -> Vec<UnreadablePartition> {
        self.registry.read_failures.unreadable(Instant::now())
    }

    /// Returns the restoration progress and the size of each store.
    fn stores(&self) -> Vec<StoreReport> {
        let mut reports = self.registry.stores.reports();
        let sizes = self.registry.views.get().map(|views| views.sizes()).unwrap_or_default();
        for (task, sizes) in sizes {
            let task = task_name(task);
            for report in reports.iter_mut().filter(|report| *report.task == *task) {
                let size = sizes.iter().find(|size| size.store == report.store);
                report.rows = size.map(|size| size.rows);
                report.disk_bytes = size.map(|size| size.disk_bytes);
            }
        }
        reports
    }
}

fn connector_report((key, status): (&StatusKey, &Status)) -> ConnectorReport {
    ConnectorReport {
        role: key.role.name(),
        name: key.name.clone(),
        part: key.part.clone(),
        system: status.description.clone(),
        state: status.activity.name(),
        records: status.records,
        rejected: status.rejected,
        duplicates: status.duplicates,
        errors: status.errors,
        last_error: status.last_error.clone(),
        lag_records: status.lag,
        complete_to_ms: status.complete_to_ms,
    }
}

fn thread_report((number, published): &(usize, ThreadSnapshot)) -> ThreadReport {
    ThreadReport {
        thread: number + 1,
        records_processed: published.processed,
        commits: published.commits,
        last_commit_ms: published.committed_at_ms,
        commit_latency: published.commit_latency.histogram(),
        seconds: published.time.seconds(),
    }
}

fn task_report(id: &TaskId, published: &TaskSnapshot, thread: usize, now_ms: i64) -> TaskReport {
    TaskReport {
        task: task_name(*id).into(),
        thread,
        is_running: published.is_running,
        stream_time_ms: published.stream_time_ms,
        holdup: published.blocked.clone(),
        paused_seconds: published.paused_for.as_secs_f64(),
        dropped: published.dropped,
        unmatched: published.unmatched.clone(),
        uncommitted_bytes: published.uncommitted_bytes,
        partitions: published
            .inputs
            .iter()
            .map(|input| partition_report(input, now_ms))
            .collect(),
    }
}

pub(super) fn partition_report(published: &InputSnapshot, now_ms: i64) -> PartitionReport {
    let lag = |(position, end): (i64, i64)| u64::try_from(end - position).unwrap_or(0);
    let lag_records = published.position.zip(published.end).map(lag);
    let age = |since: i64| now_ms.saturating_sub(since).max(0) as f64 / 1_000.0;
    PartitionReport {
        topic: published.partition.topic.clone(),
        partition: published.partition.partition,
        records_processed: published.processed,
        position: published.position,
        committed: published.committed,
        end: published.end,
        lag_records,
        lag_seconds: match lag_records {
            Some(0) => Some(0.0),
            Some(_) => published.next_ms.map(age),
            None => None,
        },
        delay_seconds: published.delay_ms.map(|ms| ms as f64 / 1_000.0),
        end_to_end_latency: published.latency.histogram(),
    }
}
