//! Formats a comparison as a table and a line of ratios (Millstream / Kafka Streams) for each client.
use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde_json::Value;

use super::engines::Run;
use super::workload::Measure;
use crate::bench::statistics::median;

/// One engine's runs.
struct Column {
    engine: String,
    runs: Vec<Value>,
    /// The digests of their outputs; more than one if the runs disagree.
    digests: BTreeSet<String>,
}

impl Column {
    /// Returns the value of each run, or none if a run lacks the field.
    fn values(&self, field: &str) -> Vec<f64> {
        let values: Option<_> = self.runs.iter().map(|run| run[field].as_f64()).collect();
        values.unwrap_or_default()
    }

    fn get(&self, field: &str) -> f64 {
        median(&self.values(field)).unwrap_or(f64::NAN)
    }

    fn range(&self, field: &str) -> String {
        let extreme = |pick| self.values(field).into_iter().fold(f64::NAN, pick);
        let [low, high] = [f64::min, f64::max].map(extreme);
        format!("{low:.2}–{high:.2}")
    }

    fn digest(&self) -> String {
        Vec::from_iter(self.digests.iter().cloned()).join(" or ")
    }
}

/// The results of all engines for one workload and guarantee. The first engine is the baseline.
pub(crate) struct Round {
    workload: String,
    mode: String,
    measure: Measure,
    columns: Vec<Column>,
}

/// A metric in the peer's JSON output.
struct Metric {
    field: &'static str,
    title: &'static str,
    /// The label of its ratio to the baseline.
    ratio: Option<&'static str>,
}

const fn metric(field: &'static str, title: &'static str, ratio: &'static str) -> Metric {
    Metric {
        field,
        title,
        ratio: Some(ratio),
    }
}

const MEMORY: Metric = metric("peak_rss_mib", "peak memory MiB", "memory_ratio");
const STARTUP: Metric = metric("startup_ms", "start-up ms", "startup_ratio");

const PROCESSING: [Metric; 5] = [
    metric("steady_cpu_s_per_million", "CPU s per million", "cpu_ratio"),
    metric("steady_records_per_s", "records/s", "rate_ratio"),
    MEMORY,
    STARTUP,
    Metric {
        field: "running_to_closed_cpu_s_per_million",
        title: "CPU s, with start and close",
        ratio: None,
    },
];
const RESTORING: [Metric; 5] = [
    metric("restore_cpu_s_per_million", "CPU s per million", "cpu_ratio"),
    metric("restore_records_per_s", "records/s", "rate_ratio"),
    MEMORY,
    STARTUP,
    Metric {
        field: "restored_records",
        title: "records read back",
        ratio: None,
    },
];
const RESTARTING: [Metric; 3] = [
    metric("startup_cpu_s", "CPU s until RUNNING", "cpu_ratio"),
    MEMORY,
    STARTUP,
];
const LATENCY: [Metric; 5] = [
    metric("cpu_share", "cores in use", "cpu_ratio"),
    metric("p50_ms", "p50 ms", "p50_ratio"),
    metric("p99_ms", "p99 ms", "p99_ratio"),
    MEMORY,
    STARTUP,
];

impl Measure {
    fn metrics(self) -> &'static [Metric] {
        match self {
            Self::Processing => &PROCESSING,
            Self::Restoring => &RESTORING,
            Self::Restarting => &RESTARTING,
            Self::Latency => &LATENCY,
        }
    }
}

impl Round {
    pub(crate) fn new(run: &Run<'_>) -> Self {
        Self {
            workload: run.data.name.clone(),
            mode: run.mode.to_owned(),
            measure: run.measure,
            columns: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, engine: String, metrics: Value, digest: String) {
        if let Some(column) = self.columns.iter_mut().find(|column| column.engine == engine) {
            column.runs.push(metrics);
            column.digests.insert(digest);
        } else {
            self.columns.push(Column {
                engine,
                runs: vec![metrics],
                digests: [digest].into(),
            });
        }
    }

    fn equals_first(&self, column: &Column) -> bool {
        column.digests.len() == 1
            && self
                .columns
                .first()
                .is_some_and(|first| first.digests == column.digests)
    }

    pub(crate) fn is_equal(&self) -> bool {
        self.columns.iter().all(|column| self.equals_first(column))
    }

    pub(crate) fn table(&self) -> String {
        let mut text = format!("{:<28}", "");
        for column in &self.columns {
            let _ = write!(text, "{:>16}", column.engine);
        }
        for Metric { field, title, .. } in self.measure.metrics() {
            let _ = write!(text, "\n{title:<28}");
            for column in &self.columns {
                let _ = write!(text, "{:>16.2}", column.get(field));
            }
            if *field == self.measure.metrics()[0].field && self.columns.iter().any(|column| column.runs.len() > 1) {
                let _ = write!(text, "\n{:<28}", "  range");
                for column in &self.columns {
                    let _ = write!(text, "{:>16}", column.range(field));
                }
            }
        }
        for column in self.columns.iter().filter(|column| !self.equals_first(column)) {
            let _ = write!(text, "\nthe output of {} differs: {}", column.engine, column.digest());
        }
        if let Some(first) = self.columns.first().filter(|_| !self.is_equal()) {
            let _ = write!(text, "\nthat of {} is {}", first.engine, first.digest());
        }
        text
    }

    /// A line for each engine but the first.
    pub(crate) fn lines(&self) -> String {
        let Some((theirs, others)) = self.columns.split_first() else {
            return String::new();
        };
        let lines: Vec<String> = others.iter().map(|ours| self.line(theirs, ours)).collect();
        lines.join("\n")
    }

    fn line(&self, theirs: &Column, ours: &Column) -> String {
        let mut line = format!("{} {}", self.workload, self.mode);
        if ours.engine != "Millstream" {
            let _ = write!(line, " ({})", ours.engine);
        }
        for Metric { field, ratio, .. } in self.measure.metrics() {
            let Some(ratio) = ratio else { continue };
            let digits = if *ratio == "rate_ratio" { 1 } else { 2 };
            let _ = write!(line, " {ratio}={:.digits$}", ours.get(field) / theirs.get(field));
        }
        let equal = if self.equals_first(ours) { "yes" } else { "no" };
        let _ = write!(line, " equal={equal}");
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn metrics(cpu: f64, rate: f64, memory: f64, startup: f64) -> Value {
        json!({"steady_cpu_s_per_million": cpu, "steady_records_per_s": rate,
            "peak_rss_mib": memory, "startup_ms": startup})
    }

    fn round(digest: &str) -> Round {
        let mut round = Round {
            workload: "relay".to_owned(),
            mode: "eos".to_owned(),
            measure: Measure::Processing,
            columns: Vec::new(),
        };
        round.add("Kafka Streams".into(), metrics(2.0, 100.0, 400.0, 1000.0), "1 a".into());
        round.add("Millstream".into(), metrics(0.82, 190.0, 20.0, 100.0), digest.into());
        round.add("with rdkafka".into(), metrics(1.0, 100.0, 40.0, 100.0), "1 a".into());
        round
    }

    #[test]
    fn ratios_are_relative_to_the_baseline() {
        let lines = "relay eos cpu_ratio=0.41 rate_ratio=1.9 memory_ratio=0.05 startup_ratio=0.10 equal=yes\n\
            relay eos (with rdkafka) cpu_ratio=0.50 rate_ratio=1.0 memory_ratio=0.10 startup_ratio=0.10 equal=yes";
        assert_eq!(round("1 a").lines(), lines);
    }

    #[test]
    fn several_runs_give_medians_and_every_output_must_be_equal() {
        let mut round = round("1 a");
        for cpu in [0.5, 9.0] {
            round.add("Millstream".into(), metrics(cpu, 190.0, 20.0, 100.0), "1 a".into());
        }
        assert!(round.lines().starts_with("relay eos cpu_ratio=0.41 "));
        assert!(round.table().contains("0.50–9.00") && round.is_equal());
        round.add("Millstream".into(), metrics(1.0, 190.0, 20.0, 100.0), "1 b".into());
        assert!(!round.is_equal() && round.table().contains("Millstream differs: 1 a or 1 b"));
    }

    #[test]
    fn different_outputs_are_not_equal() {
        let round = round("1 b");
        assert!(!round.is_equal());
        assert!(round.lines().lines().next().unwrap().ends_with("equal=no"));
        assert!(
            round
                .table()
                .contains("the output of Millstream differs: 1 b\nthat of Kafka Streams is 1 a")
        );
    }
}
