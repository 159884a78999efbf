//! Logs a summary of the metrics after each rebalance and periodically, for deployments without a metrics system.

use std::time::Duration;

use super::MetricsReport;
use crate::{clock::Now, dsl::internal::IntoOrdered, metrics::counters::Metrics};

const SUMMARY_INTERVAL: Duration = Duration::from_secs(120);
/// How long an instance must be `Running` before its assignment is logged, because tasks arrive in several steps.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Logs the activity of the last two minutes, if there was any.
pub(crate) struct Summary {
    due: Duration,
    previous_report: MetricsReport,
    /// When to log the assignment, or `None` if it has been logged since the last rebalance.
    settled_at: Option<Duration>,
}

/// The fields of one summary.
#[derive(Debug, PartialEq)]
struct SummaryFields {
    records: u64,
    per_second: f64,
    lag: u64,
    tasks: usize,
    restoring: usize,
    commits: u64,
}

impl Summary {
    pub(crate) fn new(metrics: &Metrics, now: Now) -> Self {
        Self {
            due: now.elapsed + SUMMARY_INTERVAL,
            previous_report: metrics.report(now.wall_ms),
            settled_at: Some(now.elapsed + SETTLE_TIME),
        }
    }

    pub(crate) fn step(&mut self, metrics: &Metrics, is_running: bool, now: Now) {
        if !is_running {
            self.settled_at = Some(now.elapsed + SETTLE_TIME);
        } else if self.settled_at.take_if(|at| *at <= now.elapsed).is_some() {
            log_assignment(&metrics.report(now.wall_ms));
        }
        if now.elapsed < self.due {
            return;
        }
        self.due = now.elapsed + SUMMARY_INTERVAL;
        let report = metrics.report(now.wall_ms);
        if let Some(line) = summarize(&self.previous_report, &report) {
            tracing::info!(
                records = line.records,
                per_second = line.per_second.round(),
                lag = line.lag,
                tasks = line.tasks,
                restoring = line.restoring,
                commits = line.commits,
                "summary of the last two minutes"
            );
        }
        self.previous_report = report;
    }
}

fn log_assignment(report: &MetricsReport) {
    let standbys = report.stores.iter().filter(|store| store.is_copy);
    tracing::info!(
        tasks = report.tasks.len(),
        standby_tasks = standbys.map(|store| &store.task).into_set().len(),
        threads = report.threads.len(),
        records_restored = report.counters.records_restored,
        "all assigned tasks are running"
    );
}

fn summarize(previous_report: &MetricsReport, report: &MetricsReport) -> Option<SummaryFields> {
    let (old, new) = (&previous_report.counters, &report.counters);
    let restored = new.records_restored - old.records_restored;
    let line = SummaryFields {
        records: new.records_processed - old.records_processed,
        per_second: report.records_per_second_since(previous_report),
        lag: report.lag_records(),
        tasks: report.tasks.len(),
        restoring: report.tasks.iter().filter(|task| !task.is_running).count(),
        commits: new.commits - old.commits,
    };
    (line.records + line.commits + restored > 0 || line.restoring > 0).then_some(line)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use super::*;

    #[test]
    fn summary_covers_the_time_since_the_last_one() {
        let metrics = Metrics::default();
        metrics.records_processed.store(100, Relaxed);
        let first = metrics.report(1_000);
        assert_eq!(
            summarize(&first, &metrics.report(121_000)),
            None,
            "nothing has happened"
        );
        metrics.records_processed.store(340, Relaxed);
        metrics.commits.store(3, Relaxed);
        let fields =
            summarize(&first, &metrics.report(121_000)).map(|line| (line.records, line.per_second, line.commits));
        assert_eq!(fields, Some((240, 2.0, 3)));
    }

    #[test]
    fn summary_is_due_every_two_minutes() {
        let metrics = Metrics::default();
        let at = |seconds: u64| Now {
            elapsed: Duration::from_secs(seconds),
            wall_ms: 0,
        };
        let mut summary = Summary::new(&metrics, at(0));
        summary.step(&metrics, false, at(119));
        assert_eq!(summary.due, SUMMARY_INTERVAL);
        summary.step(&metrics, false, at(120));
        assert_eq!(summary.due, 2 * SUMMARY_INTERVAL);
    }
}
