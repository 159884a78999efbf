//! Adapters for third-party metrics libraries.
#[cfg(feature = "metrics")]
mod facade;
#[cfg(feature = "opentelemetry")]
mod otel;

use super::{Histogram, Labels, MetricFamily, MetricKind, MetricValue};

/// A metric with one number per label set. Neither `metrics` nor OpenTelemetry accepts precomputed histogram buckets,
/// so a histogram is exported as two counters: its count and its sum.
struct ScalarMetric {
    name: String,
    kind: MetricKind,
    unit: &'static str,
    help: &'static str,
    samples: Vec<(Labels, f64)>,
}

fn scalars(families: Vec<MetricFamily>) -> impl Iterator<Item = ScalarMetric> {
    families.into_iter().flat_map(|family| {
        let scalar = |end: &str, kind, unit, read: fn(&MetricValue) -> f64| ScalarMetric {
            name: format!("{}{end}", family.name),
            kind,
            unit,
            help: family.help,
            samples: family
                .samples
                .iter()
                .map(|sample| (sample.labels.clone(), read(&sample.value)))
                .collect(),
        };
        match family.kind {
            MetricKind::Histogram => vec![
                scalar("_count", MetricKind::Counter, "", |value| match value {
                    MetricValue::Histogram(Histogram { count, .. }) => *count as f64,
                    _ => 0.0,
                }),
                scalar("_sum", MetricKind::Counter, family.unit, |value| match value {
                    MetricValue::Histogram(Histogram { sum_seconds, .. }) => *sum_seconds,
                    _ => 0.0,
                }),
            ],
            kind => vec![scalar("", kind, family.unit, |value| match value {
                MetricValue::Whole(value) => *value as f64,
                MetricValue::Real(value) => *value,
                MetricValue::Histogram(_) => 0.0,
            })],
        }
    })
}
