//! Exports metrics to the recorder of the `metrics` crate.
use ::metrics::{Label, counter, gauge};

use super::{super::MetricsHandle, MetricKind, scalars};

impl MetricsHandle {
    /// Publishes all metrics to the recorder of the `metrics` crate. Call it periodically, for example every 10 s. The
    /// counters of that crate are integers, so counters that measure seconds are published as gauges.
    #[cfg_attr(docsrs, doc(cfg(feature = "metrics")))]
    pub fn record(&self) {
        for scalar in scalars(self.report().families()) {
            for (labels, value) in scalar.samples {
                let labels: Vec<Label> = labels
                    .into_iter()
                    .map(|(name, value)| Label::new(name, value.to_string()))
                    .collect();
                let name = scalar.name.clone();
                match (scalar.kind, scalar.unit) {
                    (MetricKind::Counter, "" | "records") => counter!(name, labels).absolute(value as u64),
                    _ => gauge!(name, labels).set(value),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeMap,
        sync::{
            Arc, Mutex,
            atomic::{AtomicU64, Ordering::Relaxed},
        },
    };

    use ::metrics::{
        Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit, with_local_recorder,
    };

    use super::*;
    use crate::metrics::counters::Metrics;

    #[derive(Default)]
    struct TestRecorder(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

    impl TestRecorder {
        fn cell(&self, key: &Key) -> Arc<AtomicU64> {
            let labels = key.labels().map(|label| label.value().to_owned());
            let name = [key.name().to_owned()]
                .into_iter()
                .chain(labels)
                .collect::<Vec<_>>()
                .join(" ");
            self.0.lock().unwrap().entry(name).or_default().clone()
        }
    }

    impl Recorder for TestRecorder {
        fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
        fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
            Counter::from_arc(self.cell(key))
        }
        fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
            Gauge::from_arc(self.cell(key))
        }
        fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
            Histogram::noop()
        }
    }

    #[test]
    fn recorder_gets_every_metric_with_its_labels() {
        let metrics = Arc::new(Metrics::default());
        metrics.records_processed.store(7, Relaxed);
        let recorder = TestRecorder::default();
        with_local_recorder(&recorder, || MetricsHandle(metrics).record());
        let recorder = recorder.0.lock().unwrap();
        assert_eq!(recorder["millstream_processed_records"].load(Relaxed), 7);
        assert!(
            recorder.contains_key("millstream_dropped_records late"),
            "{:?}",
            recorder.keys()
        );
    }
}
