//! The names, types and labels of the exported metrics, which `docs/metrics.md` lists.

mod calls;
mod connectors;
mod instance;
mod tasks;

use std::{borrow::Borrow, sync::Arc};

use super::{Histogram, MetricsReport};

const PREFIX: &str = "millstream";

/// The metric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MetricKind {
    /// A current value.
    Gauge,
    /// A value that only increases, until it resets to 0.
    Counter,
    /// A distribution of durations.
    Histogram,
}

/// All samples of one metric name.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MetricFamily {
    /// The name with its unit suffix, as in `millstream_task_lag_seconds`, without the `_total` of Prometheus counters.
    pub name: String,
    /// The metric type.
    pub kind: MetricKind,
    /// `records`, `seconds`, `bytes`, or empty.
    pub unit: &'static str,
    /// A one-sentence description.
    pub help: &'static str,
    /// One sample per label set.
    pub samples: Vec<MetricSample>,
}

/// A value and its labels.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MetricSample {
    /// Names and values.
    pub labels: Labels,
    /// The value.
    pub value: MetricValue,
}

/// Names and values of the labels of a sample.
pub type Labels = Vec<(&'static str, Arc<str>)>;

/// The value of a sample.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum MetricValue {
    /// An integer.
    Whole(u64),
    /// A floating-point number.
    Real(f64),
    /// A histogram.
    Histogram(Histogram),
}

impl MetricsReport {
    /// Returns the report as metric families for a custom exporter. For Prometheus, see
    /// [`openmetrics`](Self::openmetrics).
    pub fn families(&self) -> Vec<MetricFamily> {
        let mut families = Vec::new();
        instance::counters(&mut families, self);
        instance::memory(&mut families, self);
        instance::unreadable(&mut families, self);
        instance::threads(&mut families, self);
        tasks::tasks(&mut families, self);
        tasks::partitions(&mut families, self);
        tasks::stores(&mut families, self);
        calls::calls(&mut families, self);
        connectors::connectors(&mut families, self);
        families
    }
}

/// The definition of a metric. `value` extracts the value from a `T`, such as a `TaskReport`. `None` omits the sample.
struct Metric<T> {
    kind: MetricKind,
    name: &'static str,
    unit: &'static str,
    help: &'static str,
    value: fn(&T) -> Option<MetricValue>,
}

impl<T> Metric<T> {
    fn to_family<P: Borrow<T>>(&self, parts: &[(Labels, P)]) -> MetricFamily {
        let sample = |(labels, part): &(Labels, P)| {
            Some(MetricSample {
                labels: labels.clone(),
                value: (self.value)(part.borrow())?,
            })
        };
        let unit = if self.unit.is_empty() { "" } else { "_" };
        MetricFamily {
            name: format!("{PREFIX}_{}{unit}{}", self.name, self.unit),
            kind: self.kind,
            unit: self.unit,
            help: self.help,
            samples: parts.iter().filter_map(sample).collect(),
        }
    }
}

fn counter<T>(
    name: &'static str,
    unit: &'static str,
    help: &'static str,
    value: fn(&T) -> Option<MetricValue>,
) -> Metric<T> {
    let kind = MetricKind::Counter;
    Metric {
        kind,
        name,
        unit,
        help,
        value,
    }
}

fn gauge<T>(
    name: &'static str,
    unit: &'static str,
    help: &'static str,
    value: fn(&T) -> Option<MetricValue>,
) -> Metric<T> {
    Metric {
        kind: MetricKind::Gauge,
        ..counter(name, unit, help, value)
    }
}

fn histogram<T>(name: &'static str, help: &'static str, value: fn(&T) -> Option<MetricValue>) -> Metric<T> {
    Metric {
        kind: MetricKind::Histogram,
        ..counter(name, "seconds", help, value)
    }
}

fn integer(value: u64) -> Option<MetricValue> {
    Some(MetricValue::Whole(value))
}
