//! Which metrics are there, under which names? For whoever hands them on; `docs/metrics.md` lists them.

mod instance;
mod tasks;

use std::{borrow::Borrow, sync::Arc};

use super::{Histogram, MetricsReport};

/// Begins every name.
const PREFIX: &str = "millstream";

/// What a number means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MetricKind {
    /// It is so now.
    Gauge,
    /// It only grows, until it begins at 0 again.
    Counter,
    /// How often something took how long.
    Histogram,
}

/// All samples of one name.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MetricFamily {
    /// With its unit at the end, as in `millstream_task_lag_seconds`, and without the `_total` that Prometheus adds to counters.
    pub name: String,
    /// What its numbers mean.
    pub kind: MetricKind,
    /// `records`, `seconds`, `bytes`, or nothing.
    pub unit: &'static str,
    /// A sentence.
    pub help: &'static str,
    /// One for each set of labels.
    pub samples: Vec<MetricSample>,
}

/// A number, and what it is about.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MetricSample {
    /// Names and values.
    pub labels: Labels,
    /// The number.
    pub value: MetricValue,
}

/// Names and values of the labels of a sample.
pub type Labels = Vec<(&'static str, Arc<str>)>;

/// The value of a sample.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum MetricValue {
    /// Something that is counted.
    Whole(u64),
    /// Something that is measured.
    Real(f64),
    /// Of a histogram.
    Histogram(Histogram),
}

impl MetricsReport {
    /// The report as named metrics: for a library that collects them. See [`openmetrics`](Self::openmetrics) for Prometheus.
    pub fn families(&self) -> Vec<MetricFamily> {
        let mut families = Vec::new();
        instance::counters(&mut families, self);
        instance::memory(&mut families, self);
        instance::unreadable(&mut families, self);
        instance::threads(&mut families, self);
        tasks::tasks(&mut families, self);
        tasks::partitions(&mut families, self);
        tasks::stores(&mut families, self);
        families
    }
}

/// How a metric comes out of a part of the report; `None`: it is not known.
struct Metric<T> {
    kind: MetricKind,
    name: &'static str,
    unit: &'static str,
    help: &'static str,
    value: fn(&T) -> Option<MetricValue>,
}

impl<T> Metric<T> {
    fn of<P: Borrow<T>>(&self, parts: &[(Labels, P)]) -> MetricFamily {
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

/// A metric of something that only grows.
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

/// A metric of how something is now.
fn gauge<T>(
    name: &'static str,
    unit: &'static str,
    help: &'static str,
    value: fn(&T) -> Option<MetricValue>,
) -> Metric<T> {
    let kind = MetricKind::Gauge;
    Metric {
        kind,
        name,
        unit,
        help,
        value,
    }
}

/// A metric of how long something took.
fn times<T>(name: &'static str, help: &'static str, value: fn(&T) -> Option<MetricValue>) -> Metric<T> {
    let (kind, unit) = (MetricKind::Histogram, "seconds");
    Metric {
        kind,
        name,
        unit,
        help,
        value,
    }
}

fn whole(value: u64) -> Option<MetricValue> {
    Some(MetricValue::Whole(value))
}
