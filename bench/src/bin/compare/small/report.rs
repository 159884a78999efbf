//! Formats a comparison as a table and a line of ratios (Millstream / Kafka Streams) for each client.
use std::collections::BTreeSet;
use std::fmt::Write as _;

use millstream_bench::median;

use crate::{report::Sample, workloads::Measure};

type Field = fn(&Sample) -> f64;

/// One engine's runs.
struct Column {
    engine: String,
    runs: Vec<Sample>,
    /// The distinct checksums of the runs' outputs. There is more than one only if the outputs differ.
    digests: BTreeSet<String>,
}

impl Column {
    fn get(&self, field: Field) -> f64 {
        median(self.runs.iter().map(field))
    }

    fn range(&self, field: Field) -> String {
        let extreme = |pick| self.runs.iter().map(field).fold(f64::NAN, pick);
        let [low, high] = [f64::min, f64::max].map(extreme);
        format!("{low:.2}–{high:.2}")
    }

    fn digest(&self) -> String {
        Vec::from_iter(self.digests.iter().cloned()).join(" or ")
    }
}

/// The results of all engines for one workload and guarantee. The first engine is the baseline.
pub(crate) struct Round {
    pub(crate) title: String,
    metrics: &'static [Metric],
    columns: Vec<Column>,
}

/// A table row: the function that reads the value, the row's title, and the label of the ratio to the baseline, if any.
struct Metric(Field, &'static str, Option<&'static str>);

const CPU: Metric = Metric(Sample::cpu_us, "CPU s per million", Some("cpu_ratio"));
const RATE: Metric = Metric(Sample::rate, "records/s", Some("rate_ratio"));
const MEMORY: Metric = Metric(|s| s.peak_mib, "peak memory MiB", Some("memory_ratio"));
const STARTUP: Metric = Metric(|s| s.startup_s * 1e3, "start-up ms", Some("startup_ratio"));
const JOB_CPU: Metric = Metric(|s| s.job_cpu_s / s.records * 1e6, "CPU s, with start and close", None);
const RESTORED: Metric = Metric(|s| s.records, "records read back", None);
const STARTUP_CPU: Metric = Metric(|s| s.cpu_s, "CPU s until RUNNING", Some("cpu_ratio"));
const CORES: Metric = Metric(|s| s.cpu_s / s.seconds, "cores in use", Some("cpu_ratio"));
const P50: Metric = Metric(|s| s.latency_ms[0], "p50 ms", Some("p50_ratio"));
const P99: Metric = Metric(|s| s.latency_ms[1], "p99 ms", Some("p99_ratio"));

impl Round {
    pub(crate) fn new(title: String, measure: Measure) -> Self {
        Self {
            title,
            metrics: match measure {
                Measure::Processing => &[CPU, RATE, MEMORY, STARTUP, JOB_CPU],
                Measure::Restoration => &[CPU, RATE, MEMORY, STARTUP, RESTORED],
                Measure::Restart => &[STARTUP_CPU, MEMORY, STARTUP],
                Measure::Latency => &[CORES, P50, P99, MEMORY, STARTUP],
            },
            columns: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, engine: &str, metrics: Sample, digest: String) {
        if let Some(column) = self.columns.iter_mut().find(|column| column.engine == engine) {
            column.runs.push(metrics);
            column.digests.insert(digest);
        } else {
            self.columns.push(Column {
                engine: engine.to_owned(),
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
        for (index, &Metric(field, title, _)) in self.metrics.iter().enumerate() {
            let _ = write!(text, "\n{title:<28}");
            for column in &self.columns {
                let _ = write!(text, "{:>16.2}", column.get(field));
            }
            if index == 0 && self.columns.iter().any(|column| column.runs.len() > 1) {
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

    /// Returns one line for each engine except the first, which is the baseline.
    pub(crate) fn lines(&self) -> String {
        let Some((theirs, others)) = self.columns.split_first() else {
            return String::new();
        };
        let lines: Vec<String> = others.iter().map(|ours| self.line(theirs, ours)).collect();
        lines.join("\n")
    }

    fn line(&self, theirs: &Column, ours: &Column) -> String {
        let mut line = self.title.clone();
        if ours.engine != "Millstream" {
            let _ = write!(line, " ({})", ours.engine);
        }
        for &Metric(field, _, ratio) in self.metrics {
            let Some(ratio) = ratio else { continue };
            let digits = if ratio == "rate_ratio" { 1 } else { 2 };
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

    fn metrics(cpu_s: f64, rate: f64, peak_mib: f64, startup_s: f64) -> Sample {
        Sample {
            records: 1e6,
            seconds: 1e6 / rate,
            cpu_s,
            peak_mib,
            startup_s,
            ..Sample::default()
        }
    }

    fn round(digest: &str) -> Round {
        let mut round = Round::new("relay eos".to_owned(), Measure::Processing);
        round.add("Kafka Streams", metrics(2.0, 100.0, 400.0, 1000.0), "1 a".into());
        round.add("Millstream", metrics(0.82, 190.0, 20.0, 100.0), digest.into());
        round.add("with rdkafka", metrics(1.0, 100.0, 40.0, 100.0), "1 a".into());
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
            round.add("Millstream", metrics(cpu, 190.0, 20.0, 100.0), "1 a".into());
        }
        assert!(round.lines().starts_with("relay eos cpu_ratio=0.41 "));
        assert!(round.table().contains("0.50–9.00") && round.is_equal());
        round.add("Millstream", metrics(1.0, 190.0, 20.0, 100.0), "1 b".into());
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
