//! Exports metrics as OpenTelemetry observable instruments.
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use opentelemetry::{
    KeyValue,
    metrics::{AsyncInstrument, Meter},
};

use super::{
    super::{MetricsHandle, MetricsReport},
    MetricKind, ScalarMetric, scalars,
};

/// How long a report is cached. OpenTelemetry reads the instruments one by one, and they should share one report.
const REPORT_MAX_AGE: Duration = Duration::from_millis(500);

struct ReportCache {
    handle: MetricsHandle,
    last: Mutex<Option<(Instant, Arc<Vec<ScalarMetric>>)>>,
}

impl ReportCache {
    fn scalars(&self) -> Arc<Vec<ScalarMetric>> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        match &*last {
            Some((at, scalars)) if at.elapsed() < REPORT_MAX_AGE => scalars.clone(),
            _ => {
                let scalars: Arc<Vec<ScalarMetric>> = Arc::new(scalars(self.handle.report().families()).collect());
                *last = Some((Instant::now(), scalars.clone()));
                scalars
            }
        }
    }
}

impl MetricsHandle {
    /// Registers an observable instrument on `meter` for each metric. The instruments are read at each collection, for
    /// the lifetime of the meter's provider.
    #[cfg_attr(docsrs, doc(cfg(feature = "opentelemetry")))]
    pub fn observe_with(&self, meter: &Meter) {
        let cache = Arc::new(ReportCache {
            handle: self.clone(),
            last: Mutex::default(),
        });
        // An empty report lists every metric name.
        for (index, scalar) in scalars(MetricsReport::default().families()).enumerate() {
            let cache = cache.clone();
            let observe = move |instrument: &dyn AsyncInstrument<f64>| {
                for (labels, value) in cache.scalars().get(index).iter().flat_map(|scalar| &scalar.samples) {
                    let labels = labels
                        .iter()
                        .map(|(name, value)| KeyValue::new(*name, value.to_string()));
                    instrument.observe(*value, &labels.collect::<Vec<_>>());
                }
            };
            if scalar.kind == MetricKind::Counter {
                let counter = meter.f64_observable_counter(scalar.name).with_unit(unit(scalar.unit));
                counter.with_description(scalar.help).with_callback(observe).build();
            } else {
                let gauge = meter.f64_observable_gauge(scalar.name).with_unit(unit(scalar.unit));
                gauge.with_description(scalar.help).with_callback(observe).build();
            }
        }
    }
}

/// Returns the UCUM symbol of a unit, as OpenTelemetry requires.
fn unit(unit: &'static str) -> &'static str {
    match unit {
        "seconds" => "s",
        "bytes" => "By",
        "records" => "{record}",
        // All other metrics are counts. The unit `1` would mean a ratio, and Prometheus exporters add `_ratio` for it.
        _ => "{count}",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use opentelemetry::metrics::MeterProvider;
    use opentelemetry_sdk::metrics::{
        InMemoryMetricExporter, PeriodicReader, SdkMeterProvider,
        data::{AggregatedMetrics, MetricData, ResourceMetrics},
    };

    use super::*;
    use crate::metrics::counters::Metrics;

    fn sum(collected: &[ResourceMetrics], name: &str) -> Option<f64> {
        let metrics = collected.iter().flat_map(ResourceMetrics::scope_metrics);
        let mut metrics = metrics.flat_map(|scope| scope.metrics());
        match metrics.find(|metric| metric.name() == name)?.data() {
            AggregatedMetrics::F64(MetricData::Sum(sum)) => Some(sum.data_points().map(|point| point.value()).sum()),
            _ => None,
        }
    }

    fn collect(metrics: Arc<Metrics>) -> Vec<ResourceMetrics> {
        let exporter = InMemoryMetricExporter::default();
        let reader = PeriodicReader::builder(exporter.clone()).build();
        let provider = SdkMeterProvider::builder().with_reader(reader).build();
        MetricsHandle(metrics).observe_with(&provider.meter("shop"));
        provider.force_flush().unwrap();
        let collected = exporter.get_finished_metrics().unwrap();
        provider.shutdown().unwrap();
        collected
    }

    #[test]
    fn reader_collects_current_values() {
        let metrics = Arc::new(Metrics::default());
        metrics.records_processed.store(7, Relaxed);
        let collected = collect(metrics);
        assert_eq!(sum(&collected, "millstream_processed_records"), Some(7.0));
    }

    #[test]
    fn counts_do_not_have_the_unit_of_ratios() {
        let collected = collect(Arc::default());
        let scopes = collected.iter().flat_map(ResourceMetrics::scope_metrics);
        let units: Vec<_> = scopes
            .flat_map(|scope| scope.metrics())
            .map(|m| (m.name(), m.unit()))
            .collect();
        assert!(units.contains(&("millstream_commits", "{count}")), "{units:?}");
        assert!(
            units.contains(&("millstream_processed_records", "{record}")),
            "{units:?}"
        );
        assert!(units.iter().all(|(_, unit)| *unit != "1"), "{units:?}");
    }
}
