//! Formats metrics as OpenMetrics text: the descriptors of each family, then its samples.

#[cfg(test)]
mod tests;

use std::{fmt::Write, sync::Arc};

use super::{Histogram, MetricFamily, MetricKind, MetricValue, MetricsReport};

impl MetricsReport {
    /// The HTTP content type of [`openmetrics`](Self::openmetrics).
    pub const OPENMETRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

    /// Formats the report as OpenMetrics text for Prometheus.
    pub fn openmetrics(&self) -> String {
        let mut text = String::new();
        // Writing to a `String` cannot fail.
        let _never = self
            .families()
            .iter()
            .try_for_each(|family| write_family(&mut text, family));
        text.push_str("# EOF\n");
        text
    }
}

fn write_family(text: &mut String, family: &MetricFamily) -> std::fmt::Result {
    let MetricFamily { name, unit, help, .. } = family;
    let kind = match family.kind {
        MetricKind::Gauge => "gauge",
        MetricKind::Counter => "counter",
        MetricKind::Histogram => "histogram",
    };
    writeln!(text, "# TYPE {name} {kind}")?;
    if !unit.is_empty() {
        writeln!(text, "# UNIT {name} {unit}")?;
    }
    writeln!(text, "# HELP {name} {}", escaped(help))?;
    let suffix = if family.kind == MetricKind::Counter {
        "_total"
    } else {
        ""
    };
    for sample in &family.samples {
        let labels = labels(&sample.labels);
        match &sample.value {
            MetricValue::Whole(value) => writeln!(text, "{name}{suffix}{} {value}", braced(&labels))?,
            MetricValue::Real(value) => writeln!(text, "{name}{suffix}{} {}", braced(&labels), format_float(*value))?,
            MetricValue::Histogram(histogram) => write_histogram(text, name, &labels, histogram)?,
        }
    }
    Ok(())
}

fn write_histogram(text: &mut String, name: &str, labels: &str, histogram: &Histogram) -> std::fmt::Result {
    let comma = if labels.is_empty() { "" } else { "," };
    for (bound, count) in &histogram.buckets {
        writeln!(
            text,
            "{name}_bucket{{{labels}{comma}le=\"{}\"}} {count}",
            format_float(*bound)
        )?;
    }
    let labels = braced(labels);
    writeln!(text, "{name}_count{labels} {}", histogram.count)?;
    writeln!(text, "{name}_sum{labels} {}", format_float(histogram.sum_seconds))
}

/// Formats a float with a decimal point even if it is an integer (`1.0`), as OpenMetrics requires for bucket bounds.
fn format_float(value: f64) -> String {
    match value.is_infinite() {
        true if value > 0.0 => "+Inf".to_owned(),
        true => "-Inf".to_owned(),
        false => format!("{value:?}"),
    }
}

fn labels(labels: &[(&str, Arc<str>)]) -> String {
    let pairs = labels
        .iter()
        .map(|(name, value)| format!("{name}=\"{}\"", escaped(value)));
    pairs.collect::<Vec<_>>().join(",")
}

fn braced(labels: &str) -> String {
    if labels.is_empty() {
        return String::new();
    }
    format!("{{{labels}}}")
}

/// Escapes a label value. Store names may contain any character.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
