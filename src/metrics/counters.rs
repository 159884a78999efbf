//! Counters of one application instance.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use super::registry::Registry;
use crate::dsl::internal::{DisorderLog, OutOfOrder, TaskGraph};

/// The instance-wide counters, which are updated per batch and never per record.
#[derive(Debug, Default)]
pub(crate) struct Metrics {
    pub(crate) records_processed: AtomicU64,
    pub(crate) records_dropped: AtomicU64,
    pub(crate) records_sent: AtomicU64,
    pub(crate) dead_letters: AtomicU64,
    pub(crate) commits: AtomicU64,
    pub(crate) aborts: AtomicU64,
    pub(crate) forced_commits: AtomicU64,
    pub(crate) records_out_of_order: AtomicU64,
    records_misordered: AtomicU64,
    /// The uptime at which the last record was written too late for its order, in seconds.
    pub(crate) late_at_s: AtomicU64,
    disorder: Mutex<DisorderLog>,
    timers_fired: AtomicU64,
    rows_expired: AtomicU64,
    pub(crate) records_restored: AtomicU64,
    pub(crate) tasks_restored: AtomicU64,
    pub(crate) standby_records: AtomicU64,
    pub(crate) standby_takeovers: AtomicU64,
    pub(crate) standby_misfits: AtomicU64,
    pub(crate) failed_threads: AtomicU64,
    /// A bit mask of the stream threads that are committing. Queries see a commit's rows once the bit is cleared.
    pub(crate) committing: AtomicU64,
    pub(crate) registry: Registry,
}

/// Counters since the start of the instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MetricsSnapshot {
    /// Records that went through the topology.
    #[doc(alias = "process-total")]
    pub records_processed: u64,
    /// Records that operators dropped (null keys, late records, invalid timestamps ...).
    #[doc(alias = "dropped-records-total")]
    pub records_dropped: u64,
    /// Records handed to the producers, changelogs included.
    pub records_sent: u64,
    /// Records sent to the dead letter topic, including those of aborted transactions.
    pub dead_letters: u64,
    /// Successful commits.
    #[doc(alias = "commit-total")]
    pub commits: u64,
    /// Commits and transactions that were aborted and retried.
    pub aborts: u64,
    /// Early commits forced by the limit on uncommitted bytes.
    pub forced_commits: u64,
    /// Records that were processed out of order: those that were written more than `max_delay` late, plus those that were
    /// behind their own partition by more than `sort_within`, or without it although an operator depends on their order.
    pub records_out_of_order: u64,
    /// Those of them that are a fault of an ordered topology's input. That leaves out *jitter*: a record with a Kafka timestamp
    /// that is at most a second behind its partition, and that the clock has not passed.
    pub records_misordered: u64,
    /// Timers that have fired.
    pub timers_fired: u64,
    /// Rows that a TTL has deleted.
    pub rows_expired: u64,
    /// Changelog records read to restore state.
    #[doc(alias = "restore-total")]
    pub records_restored: u64,
    /// Tasks whose state was brought up to date.
    pub tasks_restored: u64,
    /// Changelog records read by standby replicas.
    #[doc(alias = "standby-restore")]
    pub standby_records: u64,
    /// Standby replicas that were promoted to active tasks.
    pub standby_takeovers: u64,
    /// Promotions of a standby replica after which changelog records that it had already applied were read again.
    pub standby_misfits: u64,
    /// Stream threads that ended with an error.
    #[doc(alias = "failed-stream-threads")]
    pub failed_threads: u64,
}

/// A non-owning handle to an instance's metrics. It remains usable after the instance closes.
#[derive(Clone, Debug)]
pub struct MetricsHandle(pub(crate) Arc<Metrics>);

impl MetricsHandle {
    /// Returns the current counters.
    pub fn snapshot(&self) -> MetricsSnapshot {
        self.0.snapshot()
    }
}

impl Metrics {
    /// Adds the numbers of timers that have fired and of rows that a TTL has deleted.
    pub(crate) fn add_fired_and_expired(&self, (fired, expired): (u64, u64)) {
        add(&self.timers_fired, fired);
        add(&self.rows_expired, expired);
    }

    pub(crate) fn disorder(&self) -> MutexGuard<'_, DisorderLog> {
        self.disorder.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the records that a task has found behind their partition, and the `late` ones that were behind other partitions.
    pub(crate) fn add_disorder(&self, mut late: OutOfOrder, graph: &TaskGraph, now: Duration) {
        if late.misordered > 0 {
            self.late_at_s.store(now.as_secs(), Relaxed);
        }
        if graph.has_disorder() {
            late.add(self.disorder().collect(graph, now));
        }
        if late.records > 0 {
            add(&self.records_misordered, late.misordered);
            add(&self.records_out_of_order, late.records);
        }
    }

    pub(crate) fn snapshot(&self) -> MetricsSnapshot {
        MetricsSnapshot {
            records_processed: self.records_processed.load(Relaxed),
            records_dropped: self.records_dropped.load(Relaxed),
            records_sent: self.records_sent.load(Relaxed),
            dead_letters: self.dead_letters.load(Relaxed),
            commits: self.commits.load(Relaxed),
            aborts: self.aborts.load(Relaxed),
            forced_commits: self.forced_commits.load(Relaxed),
            records_out_of_order: self.records_out_of_order.load(Relaxed),
            records_misordered: self.records_misordered.load(Relaxed),
            timers_fired: self.timers_fired.load(Relaxed),
            rows_expired: self.rows_expired.load(Relaxed),
            records_restored: self.records_restored.load(Relaxed),
            tasks_restored: self.tasks_restored.load(Relaxed),
            standby_records: self.standby_records.load(Relaxed),
            standby_takeovers: self.standby_takeovers.load(Relaxed),
            standby_misfits: self.standby_misfits.load(Relaxed),
            failed_threads: self.failed_threads.load(Relaxed),
        }
    }
}

pub(crate) fn add(counter: &AtomicU64, n: u64) {
    if n > 0 {
        counter.fetch_add(n, Relaxed);
    }
}
