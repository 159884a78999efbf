//! Metrics of async operators.

use super::{Labels, Metric, MetricFamily, MetricValue, counter, gauge, integer};
use crate::metrics::{CallMetrics, MetricsReport};

pub(super) fn calls(families: &mut Vec<MetricFamily>, report: &MetricsReport) {
    let metrics: [Metric<CallMetrics>; 7] = [
        gauge("async_held", "records", "Records that the operator holds.", |c| {
            integer(c.held)
        }),
        gauge("async_in_flight", "", "Calls in flight.", |c| integer(c.in_flight)),
        counter("async_calls", "", "Calls that have ended.", |c| integer(c.calls)),
        counter(
            "async_call",
            "seconds",
            "Total duration of the calls that have ended.",
            |c| Some(MetricValue::Real(c.call_time.as_secs_f64())),
        ),
        counter("async_timeouts", "", "Calls that timed out.", |c| integer(c.timeouts)),
        counter("async_retries", "", "Retries, counted per record.", |c| {
            integer(c.retries)
        }),
        counter("async_failed", "records", "Records whose last attempt failed.", |c| {
            integer(c.failed)
        }),
    ];
    let labelled: Vec<(Labels, &CallMetrics)> = report
        .calls
        .iter()
        .map(|c| (vec![("operator", c.operator.clone())], c))
        .collect();
    families.extend(metrics.iter().map(|metric| metric.to_family(&labelled)));
}
