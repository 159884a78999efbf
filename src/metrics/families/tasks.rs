//! Metrics of tasks, their input partitions and their stores. Labels stay the same when a task changes threads.

use super::{Labels, Metric, MetricFamily, MetricValue, counter, gauge, histogram, integer};
use crate::metrics::{BlockedTask, MetricsReport, PartitionReport, StoreReport, TaskReport};

pub(super) fn tasks(families: &mut Vec<MetricFamily>, report: &MetricsReport) {
    let with_thread = |task: &TaskReport| {
        let labels = vec![("task", task.task.clone()), ("thread", task.thread.to_string().into())];
        (labels, u64::from(task.is_running))
    };
    let threads: Vec<(Labels, u64)> = report.tasks.iter().map(with_thread).collect();
    let help = "1: the thread runs the task. 0: the state of the task is being restored.";
    families.push(gauge("task_running", "", help, |n| integer(*n)).to_family(&threads));

    let uncommitted = |task: &TaskReport| (vec![("task", task.task.clone())], task.uncommitted_bytes);
    let uncommitted: Vec<(Labels, u64)> = report.tasks.iter().map(uncommitted).collect();
    let help = "Uncommitted store writes.";
    families.push(gauge("task_uncommitted", "bytes", help, |n| integer(*n)).to_family(&uncommitted));

    let paused = |task: &TaskReport| (vec![("task", task.task.clone())], task.paused_seconds);
    let pauses: Vec<(Labels, f64)> = report.tasks.iter().map(paused).collect();
    let help = "How long the task has been waiting for flushes or compactions of its stores.";
    families.push(gauge("task_paused", "seconds", help, |s| Some(MetricValue::Real(*s))).to_family(&pauses));

    let stream_time = |task: &TaskReport| Some((vec![("task", task.task.clone())], task.stream_time_ms? as f64 / 1e3));
    let stream_times: Vec<(Labels, f64)> = report.tasks.iter().filter_map(stream_time).collect();
    let help = "Stream time of the task, since the epoch.";
    families.push(gauge("task_stream_time", "seconds", help, |s| Some(MetricValue::Real(*s))).to_family(&stream_times));

    let waits = report.tasks.iter().filter_map(|task| task.holdup.as_ref()).map(|wait| {
        let writer = wait.writer.clone().unwrap_or_default();
        (
            vec![
                ("task", wait.task.clone()),
                ("topic", wait.topic.clone()),
                ("writer", writer),
            ],
            wait,
        )
    });
    let waits: Vec<(Labels, &BlockedTask)> = waits.collect();
    let help = "Records that wait for the slowest writer of an ordered topic.";
    families.push(gauge("task_held", "records", help, |h: &BlockedTask| integer(h.records)).to_family(&waits));
    let help = "How long the slowest writer has made no progress while records wait.";
    let lasting = |h: &BlockedTask| Some(MetricValue::Real(h.lasting.as_secs_f64()));
    families.push(gauge("task_held", "seconds", help, lasting).to_family(&waits));

    let by_reason = report.tasks.iter().flat_map(|task| {
        let some = task.dropped.iter().filter(|(_, records)| *records > 0);
        some.map(move |(reason, records)| {
            (
                vec![("task", task.task.clone()), ("reason", reason.name().into())],
                records,
            )
        })
    });
    let by_reason: Vec<(Labels, u64)> = by_reason.collect();
    let help = "Records that operators of the task dropped since it was opened.";
    families.push(counter("task_dropped", "records", help, |n| integer(*n)).to_family(&by_reason));

    let by_join = report.tasks.iter().flat_map(|task| {
        let labels = |join: &std::sync::Arc<str>| vec![("task", task.task.clone()), ("operator", join.clone())];
        task.unmatched
            .iter()
            .map(move |(join, records)| (labels(join), *records))
    });
    let by_join: Vec<(Labels, u64)> = by_join.collect();
    let help = "Records for which an inner join with a table found no row, since the task was opened.";
    families.push(counter("task_unmatched", "records", help, |n| integer(*n)).to_family(&by_join));
}

pub(super) fn partitions<'a>(families: &mut Vec<MetricFamily>, report: &'a MetricsReport) {
    let metrics: [Metric<PartitionReport>; 5] = [
        counter(
            "task_processed",
            "records",
            "Records of the partition that were processed since the task was opened.",
            |p| integer(p.records_processed),
        ),
        gauge(
            "task_lag",
            "records",
            "Offsets between the next record to process and the end of the partition.",
            |p| p.lag_records.map(MetricValue::Whole),
        ),
        gauge(
            "task_lag",
            "seconds",
            "Age of the next record to process; 0 when all are processed.",
            |p| p.lag_seconds.map(MetricValue::Real),
        ),
        gauge(
            "source_delay",
            "seconds",
            "The longest that a recent record took to arrive after its timestamp, while the task had caught up.",
            |p| p.delay_seconds.map(MetricValue::Real),
        ),
        histogram(
            "task_end_to_end_latency",
            "Age of the newest record of each commit when it was committed.",
            |p| Some(MetricValue::Histogram(p.end_to_end_latency.clone())),
        ),
    ];
    let labelled = |task: &TaskReport, partition: &PartitionReport| {
        vec![
            ("task", task.task.clone()),
            ("topic", partition.topic.clone()),
            ("partition", partition.partition.to_string().into()),
        ]
    };
    let of_task = |task: &'a TaskReport| {
        let partitions = task.partitions.iter();
        partitions.map(move |partition| (labelled(task, partition), partition))
    };
    let partitions: Vec<(Labels, &PartitionReport)> = report.tasks.iter().flat_map(of_task).collect();
    families.extend(metrics.iter().map(|metric| metric.to_family(&partitions)));
}

pub(super) fn stores<'a>(families: &mut Vec<MetricFamily>, report: &'a MetricsReport) {
    let metrics: [Metric<StoreReport>; 5] = [
        gauge("store_rows", "", "Rows of the store, estimated.", |s| {
            s.rows.map(MetricValue::Whole)
        }),
        gauge("store_disk", "bytes", "Estimated size of the rows on disk.", |s| {
            s.disk_bytes.map(MetricValue::Whole)
        }),
        counter(
            "store_restored",
            "records",
            "Changelog records read into the store since it was opened.",
            |s| integer(s.restored_records),
        ),
        gauge(
            "store_remaining",
            "records",
            "Changelog offsets that are left to read.",
            |s| s.remaining_records.map(MetricValue::Whole),
        ),
        gauge(
            "store_remaining",
            "seconds",
            "Estimated time left to restore the store.",
            |s| s.remaining_seconds.map(MetricValue::Real),
        ),
    ];
    let labelled = |store: &'a StoreReport| {
        let (task, name) = (&store.task, &store.store);
        let role = if store.is_copy { "standby" } else { "active" };
        let labels = vec![("task", task.clone()), ("store", name.clone()), ("role", role.into())];
        (labels, store)
    };
    let stores: Vec<(Labels, &StoreReport)> = report.stores.iter().map(labelled).collect();
    families.extend(metrics.iter().map(|metric| metric.to_family(&stores)));
}
