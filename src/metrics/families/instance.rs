//! Metrics of the instance as a whole, and of its threads.

use super::{Labels, Metric, MetricFamily, MetricValue, counter, gauge, histogram, integer};
use crate::metrics::{MetricsReport, MetricsSnapshot, ThreadReport};

fn snapshot_counters() -> [Metric<MetricsSnapshot>; 16] {
    [
        counter("processed", "records", "Records that went through the topology.", |c| {
            integer(c.records_processed)
        }),
        counter(
            "sent",
            "records",
            "Records handed to the producers, changelogs included.",
            |c| integer(c.records_sent),
        ),
        counter("dead_letters", "", "Records sent to the dead letter topic.", |c| {
            integer(c.dead_letters)
        }),
        counter("commits", "", "Commits that succeeded.", |c| integer(c.commits)),
        counter(
            "aborts",
            "",
            "Commits and transactions that were aborted and retried.",
            |c| integer(c.aborts),
        ),
        counter(
            "forced_commits",
            "",
            "Commits made early because of too many uncommitted bytes.",
            |c| integer(c.forced_commits),
        ),
        counter(
            "out_of_order",
            "records",
            "Records that were written more than max_delay late, or were behind their partition.",
            |c| integer(c.records_out_of_order),
        ),
        counter("misordered", "records", "Records out of order, without jitter.", |c| {
            integer(c.records_misordered)
        }),
        counter("fired_timers", "", "Timers that have fired.", |c| {
            integer(c.timers_fired)
        }),
        counter("expired_rows", "", "Rows that a TTL has deleted.", |c| {
            integer(c.rows_expired)
        }),
        counter("restored", "records", "Changelog records read to restore state.", |c| {
            integer(c.records_restored)
        }),
        counter("restored_tasks", "", "Tasks whose state was brought up to date.", |c| {
            integer(c.tasks_restored)
        }),
        counter(
            "standby",
            "records",
            "Changelog records read by standby replicas.",
            |c| integer(c.standby_records),
        ),
        counter(
            "standby_takeovers",
            "",
            "Standby replicas promoted to active tasks.",
            |c| integer(c.standby_takeovers),
        ),
        counter(
            "standby_misfits",
            "",
            "Promoted standby replicas that had to be restored again.",
            |c| integer(c.standby_misfits),
        ),
        counter("failed_threads", "", "Stream threads that ended with an error.", |c| {
            integer(c.failed_threads)
        }),
    ]
}

pub(super) fn counters(families: &mut Vec<MetricFamily>, report: &MetricsReport) {
    let instance = [(Labels::new(), report.counters)];
    families.extend(snapshot_counters().iter().map(|metric| metric.to_family(&instance)));

    let by_reason = report.dropped.iter();
    let by_reason: Vec<(Labels, u64)> = by_reason.map(|(r, n)| (vec![("reason", r.name().into())], n)).collect();
    let dropped = counter("dropped", "records", "Records that operators dropped.", |n| integer(*n));
    families.push(dropped.to_family(&by_reason));
}

pub(super) fn memory(families: &mut Vec<MetricFamily>, report: &MetricsReport) {
    let memory = &report.memory;
    let budgets = [
        ("uncommitted", memory.uncommitted_limit_bytes),
        ("record_cache", memory.record_cache_limit_bytes),
        ("row_cache", memory.row_cache_limit_bytes),
        ("database", memory.database_limit_bytes),
    ];
    let budgets = budgets.map(|(budget, bytes)| (vec![("budget", budget.into())], bytes));
    let limit = gauge(
        "memory_limit",
        "bytes",
        "Memory that the state may take, by budget.",
        |n| integer(*n),
    );
    families.push(limit.to_family(&budgets));

    let connections = [(Labels::new(), report.broker_connections as u64)];
    let open = gauge(
        "broker_connections",
        "",
        "Open connections of the process to brokers.",
        |n| integer(*n),
    );
    families.push(open.to_family(&connections));
}

pub(super) fn unreadable(families: &mut Vec<MetricFamily>, report: &MetricsReport) {
    let partitions = report.unreadable.iter().map(|one| {
        let (topic, partition) = (one.partition.topic.clone(), one.partition.partition.to_string());
        (
            vec![("topic", topic), ("partition", partition.into())],
            one.lasting.as_secs_f64(),
        )
    });
    let partitions: Vec<(Labels, f64)> = partitions.collect();
    let help = "For how long a partition could not be read.";
    let lasting = gauge("partition_unreadable", "seconds", help, |s| Some(MetricValue::Real(*s)));
    families.push(lasting.to_family(&partitions));
}

pub(super) fn threads(families: &mut Vec<MetricFamily>, report: &MetricsReport) {
    let metrics: [Metric<ThreadReport>; 3] = [
        counter(
            "thread_processed",
            "records",
            "Records that the thread has processed.",
            |t| integer(t.records_processed),
        ),
        gauge(
            "thread_last_commit_timestamp",
            "seconds",
            "When the last commit succeeded, since the epoch.",
            |t| Some(MetricValue::Real(t.last_commit_ms? as f64 / 1_000.0)),
        ),
        histogram("thread_commit_latency", "How long commits took.", |t| {
            Some(MetricValue::Histogram(t.commit_latency.clone()))
        }),
    ];
    let threads = report.threads.iter();
    let threads: Vec<(Labels, &ThreadReport)> = threads
        .map(|thread| (vec![("thread", thread.thread.to_string().into())], thread))
        .collect();
    families.extend(metrics.iter().map(|metric| metric.to_family(&threads)));

    let mut by_activity: Vec<(Labels, f64)> = Vec::new();
    for (labels, thread) in &threads {
        let with = |activity: &str| [&labels[..], &[("activity", activity.into())]].concat();
        by_activity.extend((thread.seconds.iter()).map(|(activity, seconds)| (with(activity), *seconds)));
    }
    let help = "The thread's running time, by what it did or waited for.";
    let time = counter("thread_time", "seconds", help, |s| Some(MetricValue::Real(*s)));
    families.push(time.to_family(&by_activity));
}
