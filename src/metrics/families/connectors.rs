//! Metrics of sources and sinks.

use super::{Labels, Metric, MetricFamily, MetricValue, counter, gauge, integer};
use crate::{
    connect::status::Activity,
    metrics::{ConnectorReport, MetricsReport},
};

pub(super) fn connectors(families: &mut Vec<MetricFamily>, report: &MetricsReport) {
    let metrics: [Metric<ConnectorReport>; 6] = [
        gauge("connector_lag", "records", "Messages or offsets left to copy.", |c| {
            integer(c.lag_records?)
        }),
        counter("connector_copied", "records", "Records that were copied.", |c| {
            integer(c.records)
        }),
        counter(
            "connector_rejected",
            "records",
            "Dead letters of a source, or records that a sink has skipped.",
            |c| integer(c.rejected),
        ),
        counter(
            "connector_duplicate",
            "records",
            "Redelivered messages that a source has dropped.",
            |c| integer(c.duplicates),
        ),
        counter("connector_errors", "", "Errors that were retried.", |c| {
            integer(c.errors)
        }),
        gauge(
            "connector_watermark_timestamp",
            "seconds",
            "The event time up to which a split is stored.",
            |c| Some(MetricValue::Real(c.complete_to_ms? as f64 / 1_000.0)),
        ),
    ];
    let labels = |c: &ConnectorReport| -> Labels {
        let all = [("role", c.role), ("name", &*c.name), ("part", &*c.part)];
        all.map(|(name, value)| (name, value.into())).into()
    };
    let labelled: Vec<_> = report.connectors.iter().map(|c| (labels(c), c)).collect();
    families.extend(metrics.iter().map(|metric| metric.to_family(&labelled)));

    let states = labelled.iter().flat_map(|(labels, c)| {
        Activity::ALL.map(Activity::name).map(|state| {
            let labels = labels.iter().cloned().chain([("state", state.into())]);
            (labels.collect(), c.state == state)
        })
    });
    let state: Metric<bool> = gauge("connector_state", "", "1 for the current state.", |is| {
        integer((*is).into())
    });
    families.push(state.to_family(&states.collect::<Vec<(Labels, bool)>>()));
}
