//! Collects runs, compares their outputs, and formats medians and ratios as Markdown.
//! A *stage* is a separately measured part of a workload, such as loading a table or joining with it.
use millstream_bench::{BoxError, median, median_and_range};

use crate::{digest::Digest, engine::Engine, options::Options, workloads::Workload};

/// Shorter runs vary too much to tell two builds apart.
const MIN_PAIRED_SECONDS: f64 = 10.0;

/// One measurement.
#[derive(Clone, Default)]
pub(crate) struct Sample {
    pub(crate) name: &'static str,
    /// The number of earlier runs of this workload on this engine, including failed ones.
    pub(crate) round: usize,
    pub(crate) records: f64,
    pub(crate) input_mb: f64,
    pub(crate) seconds: f64,
    pub(crate) cpu_s: f64,
    pub(crate) jit_s: f64,
    pub(crate) peak_mib: f64,
    pub(crate) broker_mb: f64,
    pub(crate) disk_mb: f64,
    pub(crate) state_mb: f64,
    /// The time until all tasks ran.
    pub(crate) startup_s: f64,
    /// The median, the 99th percentile and the maximum.
    pub(crate) latency_ms: [f64; 3],
    pub(crate) note: String,
}

impl Sample {
    pub(crate) fn cpu_us(&self) -> f64 {
        self.cpu_s / self.records * 1e6
    }

    fn jit_percent(&self) -> f64 {
        100.0 * self.jit_s / self.cpu_s
    }

    pub(crate) fn rate(&self) -> f64 {
        self.records / self.seconds
    }
}

pub(crate) struct Run {
    /// One sample for each stage.
    pub(crate) samples: Vec<Sample>,
    pub(crate) digest: Digest,
    pub(crate) expected: Option<u64>,
    pub(crate) is_cold: bool,
}

/// All measurements of one stage on one engine.
struct Row {
    workload: &'static Workload,
    name: &'static str,
    engine: Engine,
    samples: Vec<Sample>,
}

impl Row {
    fn median(&self, metric: impl Fn(&Sample) -> f64) -> f64 {
        median(self.samples.iter().map(metric))
    }

    fn ratio(&self, other: &Self, metric: fn(&Sample) -> f64) -> f64 {
        self.median(metric) / other.median(metric)
    }

    /// Formats the CPU ratios within each round. Its runs are adjacent or concurrent, so they see a similar speed of the machine.
    fn paired_cpu(&self, other: &Self) -> String {
        let partner = |ours: &Sample| other.samples.iter().find(|theirs| theirs.round == ours.round);
        let ratios = (self.samples.iter()).filter_map(|ours| Some(ours.cpu_us() / partner(ours)?.cpu_us()));
        if ratios.clone().next().is_none() {
            return "no pair".to_owned();
        }
        let is_short = other.engine == Engine::OtherBuild && self.median(|s| s.seconds) < MIN_PAIRED_SECONDS;
        median_and_range(ratios)
            + if is_short {
                ", **short runs: raise --scale**"
            } else {
                ""
            }
    }
}

#[derive(Default)]
pub(crate) struct Report {
    rows: Vec<Row>,
    /// One entry per successful run. The last element is the expected number of results, if it is known.
    outputs: Vec<(&'static Workload, Engine, Digest, Option<u64>)>,
    failures: Vec<(&'static str, Engine, String)>,
}

impl Report {
    /// Prints the tables. Returns an error if a run failed or an output is wrong.
    pub(crate) fn print(&self, options: &Options) -> Result<(), BoxError> {
        println!("\n{}\n\n{}", self.settings(options), self.tables());
        if self.is_valid() {
            Ok(())
        } else {
            Err("a run failed or outputs differ; see the tables".into())
        }
    }

    /// Returns the common settings, and a line for each measured stage whose workload overrides them.
    fn settings(&self, options: &Options) -> String {
        let common = options.to_string();
        let mut lines = vec![common.clone()];
        for row in &self.rows {
            let own = row.workload.options(options).to_string();
            lines.extend((own != common).then(|| format!("- {} instead: {own}", row.name)));
        }
        lines.join("\n")
    }

    /// Records the result of a run and returns the progress lines to print for it.
    pub(crate) fn add(
        &mut self,
        workload: &'static Workload,
        engine: Engine,
        run: Result<Run, BoxError>,
    ) -> Vec<String> {
        let run = match run {
            Ok(run) => run,
            Err(error) => {
                let line = format!("{} on {engine} FAILED: {error}", workload.name);
                self.failures.push((workload.name, engine, line.clone()));
                return vec![line];
            }
        };
        let successes = self.outputs.iter().map(|(of, on, ..)| (of.name, *on));
        let earlier = successes.chain(self.failures.iter().map(|(of, on, _)| (*of, *on)));
        let round = earlier.filter(|run| *run == (workload.name, engine)).count();
        self.outputs.push((workload, engine, run.digest, run.expected));
        let (Ok(verdict) | Err(verdict)) = self.verdict(workload);
        let mut lines = Vec::new();
        for mut sample in run.samples {
            sample.round = round;
            if run.is_cold {
                sample.note.push_str(" **JVM restarted without warm-up**");
            }
            let name = sample.name;
            lines.push(format!(
                "{name} on {engine}: {:.1} s, {:.2} µs, JIT {:.0} %, {:.0} MiB, {:.1} MB sent, {} results ({:08x}), {verdict}; {}",
                sample.seconds, sample.cpu_us(), sample.jit_percent(), sample.peak_mib, sample.broker_mb,
                run.digest.results, run.digest.checksum >> 32, sample.note
            ));
            match self
                .rows
                .iter_mut()
                .find(|row| row.name == name && row.engine == engine)
            {
                Some(row) => row.samples.push(sample),
                None => self.rows.push(Row {
                    workload,
                    name,
                    engine,
                    samples: vec![sample],
                }),
            }
        }
        lines
    }

    /// Returns whether the workload has failed twice on this engine. A single failure may be transient.
    pub(crate) fn is_abandoned(&self, workload: &Workload, engine: Engine) -> bool {
        self.failures
            .iter()
            .filter(|(name, of, _)| *name == workload.name && *of == engine)
            .count()
            > 1
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.failures.is_empty() && self.rows.iter().all(|row| self.verdict(row.workload).is_ok())
    }

    /// Compares the outputs of all runs on all engines.
    fn verdict(&self, workload: &Workload) -> Result<&'static str, &'static str> {
        let outputs = || self.outputs.iter().filter(|(of, ..)| of.has_same_work_as(workload));
        let &(first, engine, digest, expected) = outputs().next().ok_or("**MISSING**")?;
        match expected {
            _ if outputs().any(|(_, _, other, _)| *other != digest) => Err("**UNEQUAL**"),
            None if digest.results == 0 => Err("**EMPTY**"),
            Some(results) if results != digest.results => Err("**WRONG COUNT**"),
            Some(_) => Ok("count correct"),
            None if outputs().any(|(of, on, ..)| (of.name, *on) != (first.name, engine)) => Ok("equal"),
            None => Ok("not compared"),
        }
    }

    fn row(&self, name: &str, engine: Engine) -> Option<&Row> {
        self.rows.iter().find(|row| row.name == name && row.engine == engine)
    }

    pub(crate) fn tables(&self) -> String {
        let ratios = table(
            "Workload | Peer | Peer, CPU µs | Millstream, CPU µs | CPU ratio | Without JIT | Throughput ratio | \
             Memory ratio | Bytes ratio | Paired CPU ratio (range) | Output",
            self.rows.iter().filter_map(|row| self.ratios(row)),
        );
        let details = table(
            "Workload | Engine | Records | Input MB | Runs | Seconds | Records/s | CPU µs (range) | JIT | Peak MiB | \
             MB to broker | MB to disk | MB on disk | Output | Notes",
            self.rows.iter().map(|row| self.details(row)),
        );
        let failures: Vec<_> = self.failures.iter().map(|(.., line)| format!("- {line}")).collect();
        ratios + &details + &failures.join("\n")
    }

    fn ratios(&self, peer: &Row) -> Option<String> {
        let ours = self
            .row(peer.name, Engine::Millstream)
            .filter(|_| peer.engine != Engine::Millstream)?;
        let (Ok(verdict) | Err(verdict)) = self.verdict(peer.workload);
        let cells = [
            peer.median(Sample::cpu_us),
            ours.median(Sample::cpu_us),
            ours.ratio(peer, Sample::cpu_us),
            ours.ratio(peer, |s| s.cpu_s - s.jit_s),
            ours.ratio(peer, Sample::rate),
            ours.ratio(peer, |s| s.peak_mib),
            ours.ratio(peer, |s| s.broker_mb),
        ];
        let cells = cells.map(|figure| format!("{figure:.2}")).join(" | ");
        let paired = ours.paired_cpu(peer);
        Some(format!(
            "{} | {} | {cells} | {paired} | {verdict}",
            peer.name, peer.engine
        ))
    }

    fn details(&self, row: &Row) -> String {
        let (Ok(verdict) | Err(verdict)) = self.verdict(row.workload);
        let same_stage = row
            .workload
            .baseline
            .map(|name| row.name.replace(row.workload.name, name));
        let relative = same_stage.and_then(|name| self.row(&name, row.engine)).map(|base| {
            let (cpu, rate) = (row.paired_cpu(base), row.ratio(base, Sample::rate));
            format!("{cpu} times the CPU and {rate:.2} times the rate of {}; ", base.name)
        });
        [
            row.name.to_owned(),
            row.engine.to_string(),
            row.median(|s| s.records).to_string(),
            format!("{:.0}", row.median(|s| s.input_mb)),
            row.samples.len().to_string(),
            format!("{:.1}", row.median(|s| s.seconds)),
            format!("{:.0}", row.median(Sample::rate)),
            median_and_range(row.samples.iter().map(Sample::cpu_us)),
            format!("{:.0} %", row.median(Sample::jit_percent)),
            format!("{:.0}", row.median(|s| s.peak_mib)),
            format!("{:.1}", row.median(|s| s.broker_mb)),
            format!("{:.0}", row.median(|s| s.disk_mb)),
            format!("{:.0}", row.median(|s| s.state_mb)),
            verdict.to_owned(),
            relative.unwrap_or_default() + row.samples.last().map_or("", |s| s.note.as_str()),
        ]
        .join(" | ")
    }
}

fn table(header: &str, rows: impl Iterator<Item = String>) -> String {
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return String::new();
    }
    format!(
        "| {header} |\n|{}\n| {} |\n\n",
        "---|".repeat(header.split('|').count()),
        rows.join(" |\n| ")
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::workloads::{REAL, SCALING};

    fn add(report: &mut Report, engine: Engine, cpu_s: f64, results: u64, expected: Option<u64>) {
        let samples = vec![Sample {
            name: "q1",
            records: 1e6,
            cpu_s,
            ..Sample::default()
        }];
        let digest = Digest {
            results,
            ..Digest::default()
        };
        report.add(
            &REAL[0],
            engine,
            Ok(Run {
                samples,
                digest,
                expected,
                is_cold: false,
            }),
        );
    }

    #[test]
    fn ratios_divide_medians_and_one_different_output_marks_the_row() {
        let mut report = Report::default();
        for (theirs, ours) in [(8.0, 9.0), (30.0, 1.0), (7.0, 2.0)] {
            add(&mut report, Engine::KafkaStreams, theirs, 5, None);
            add(&mut report, Engine::Millstream, ours, 5, None);
        }
        assert!(report.is_valid() && report.tables().contains("| q1 | Kafka Streams | 8.00 | 2.00 | 0.25 |"));
        add(&mut report, Engine::Millstream, 2.0, 4, None);
        assert!(!report.is_valid() && report.tables().contains("UNEQUAL"));
    }

    #[test]
    fn pairs_cancel_a_drift_and_skip_a_round_with_a_failure() {
        let mut report = Report::default();
        report.add(&REAL[0], Engine::OtherBuild, Err("no disk".into()));
        add(&mut report, Engine::Millstream, 50.0, 5, None);
        for (theirs, ours) in [(10.0, 9.4), (20.0, 19.0), (40.0, 38.4)] {
            add(&mut report, Engine::OtherBuild, theirs, 5, None);
            add(&mut report, Engine::Millstream, ours, 5, None);
        }
        assert!(report.tables().contains("| 0.95 (0.94 to 0.96), **short runs"));
    }

    #[test]
    fn settings_include_those_that_a_workload_overrides() {
        let mut report = Report::default();
        add(&mut report, Engine::Millstream, 1.0, 5, None);
        report.rows.push(Row {
            workload: &SCALING[0],
            name: "table",
            engine: Engine::Millstream,
            samples: Vec::new(),
        });
        let settings = report.settings(&Options::parse_from(["compare", "scaling"]));
        let lines = Vec::from_iter(settings.lines());
        assert_eq!(lines.len(), 2, "{settings}");
        assert!(lines[0].contains("256 MiB for state"), "{settings}");
        assert!(lines[1].starts_with("- table ") && lines[1].contains("64 MiB for state"));
    }

    #[test]
    fn empty_output_a_wrong_count_and_a_failure_are_reported() {
        for (results, expected, text) in [(0, None, "EMPTY"), (4, Some(5), "WRONG COUNT")] {
            let mut report = Report::default();
            add(&mut report, Engine::Millstream, 1.0, results, expected);
            assert!(!report.is_valid() && report.tables().contains(text));
        }
        let mut report = Report::default();
        report.add(&REAL[0], Engine::Millstream, Err("no disk".into()));
        assert!(!report.is_valid() && report.tables().contains("FAILED: no disk"));
    }
}
