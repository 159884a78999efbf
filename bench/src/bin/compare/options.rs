//! The command line.
use std::{fmt, path::PathBuf, time::Duration};

use clap::{Parser, ValueEnum, value_parser};

use crate::{
    engine::{Client, Engine},
    input::{Data, PROFILE_BYTES},
    workloads::{BACKLOG, FEATURES, REAL, RECOMMENDATIONS, SCALING, SHUFFLE, SUSTAINED, Workload},
};

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Suite {
    /// Nexmark queries and six other kinds of work on JSON.
    Real,
    /// The six kinds of work with larger inputs and state.
    Sustained,
    /// The workload of ShuffleBench, on a backlog and live.
    Shuffle,
    /// Async calls, rolling features, timers and TTL.
    Features,
    /// The neighbours of each item, from the file `--clicks`.
    Recommendations,
    /// Millstream alone, with more state, partitions, latency and threads.
    Scaling,
    /// Millstream alone, with and without `commit_when_idle`.
    Backlog,
}

/// Compares Millstream with Kafka Streams on a local broker. See bench/README.md for the method.
#[derive(Clone, Parser)]
pub(crate) struct Options {
    #[arg(value_enum)]
    suite: Suite,
    /// Workloads to run, separated by commas. Default: all of the suite.
    #[arg(long, value_delimiter = ',')]
    rows: Vec<String>,
    /// Engines to run, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "kafka-streams,millstream")]
    pub(crate) engines: Vec<Engine>,
    /// Another build of this program, as the only peer. Both run at once on one core, with twice the commit interval.
    /// Pass a copy, because each build replaces the last one.
    #[arg(long, value_name = "BINARY", conflicts_with = "engines", value_parser = |path: &str| std::fs::canonicalize(path))]
    pub(crate) against: Option<PathBuf>,
    /// A CSV file in time order, whose first columns are the numbers of a visit and an item.
    #[arg(long, required_if_eq("suite", "recommendations"))]
    pub(crate) clicks: Option<PathBuf>,
    /// Factor for the number of records.
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// Megabytes of JSON in the table of the workload `table`, before scaling.
    #[arg(long)]
    table_mb: Option<u32>,
    /// Partitions of each topic.
    #[arg(long, default_value_t = 12, default_value_if("suite", "shuffle", "100"), value_parser = value_parser!(u16).range(1..))]
    pub(crate) partitions: u16,
    /// Stream threads.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    pub(crate) threads: u16,
    /// Commit interval.
    #[arg(long, default_value_t = 100)]
    pub(crate) commit_ms: u64,
    /// Builds Millstream's topologies with `exact()`, also those of `--against`.
    #[arg(long)]
    pub(crate) exact: bool,
    /// Sets Millstream's `commit_when_idle`.
    #[arg(long)]
    pub(crate) commit_when_idle: bool,
    /// Memory for state stores.
    #[arg(long, default_value_t = 256)]
    pub(crate) state_mib: usize,
    /// Memory for the record cache.
    #[arg(long, default_value_t = 32)]
    pub(crate) cache_mib: usize,
    /// Millstream's `memory_bytes`, instead of the two budgets above.
    #[arg(long)]
    pub(crate) memory_mib: Option<usize>,
    /// Connects the engines through a relay that adds this round-trip time.
    #[arg(long)]
    pub(crate) round_trip_ms: Option<u16>,
    /// After a run of Millstream, also measures a start without local state.
    #[arg(long)]
    pub(crate) restore: bool,
    /// Skips the second measurement of a workload, such as the join after loading a table.
    #[arg(long)]
    pub(crate) load_only: bool,
    /// Preloads an allocator, such as `libjemalloc.so.2`, into Millstream, but not into the build of `--against`.
    #[arg(long, value_name = "LIBRARY")]
    pub(crate) preload: Option<String>,
    /// Runs all engines at-least-once.
    #[arg(long)]
    pub(crate) at_least_once: bool,
    /// Millstream's Kafka client.
    #[arg(long, value_enum, default_value = "native")]
    pub(crate) client: Client,
    /// Runs of each workload. Default: 3, but 1 for the workloads that take long or mostly wait.
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    runs: Option<u16>,
    /// Minimum warm-up of each JVM.
    #[arg(long, default_value_t = 60)]
    pub(crate) warm_up_seconds: u64,
    /// Skips repetitions that would end after this time. Default: no limit with `--runs` or for `sustained`, else 14 for
    /// `real`, 3 for `recommendations` and 5 for others.
    #[arg(long)]
    minutes: Option<u32>,
    /// Fails a measurement after this time. Default: a minute, and more for large inputs.
    #[arg(long)]
    timeout_seconds: Option<u32>,
    /// The script that starts the Java engines.
    #[arg(long, default_value = "bench/compare/run")]
    pub(crate) launcher: PathBuf,
    /// Replaces the heap and collector flags of the launcher.
    #[arg(skip)]
    pub(crate) java_options: Option<&'static str>,
}

impl Options {
    pub(crate) fn workloads(&self) -> Result<Vec<&'static Workload>, String> {
        if !(self.scale > 0.0 && self.scale <= 100.0) {
            return Err("--scale must be above 0 and at most 100".to_owned());
        }
        let all = match self.suite {
            Suite::Real => REAL,
            Suite::Sustained => SUSTAINED,
            Suite::Features => FEATURES,
            Suite::Recommendations => RECOMMENDATIONS,
            Suite::Scaling => SCALING,
            Suite::Shuffle => SHUFFLE,
            Suite::Backlog => BACKLOG,
        };
        let names: Vec<_> = all.iter().map(|workload| workload.name).collect();
        if let Some(unknown) = self.rows.iter().find(|row| !names.contains(&row.as_str())) {
            return Err(format!("no workload `{unknown}`; choose from {}", names.join(", ")));
        }
        let is_chosen = |workload: &&Workload| self.rows.is_empty() || self.rows.iter().any(|row| row == workload.name);
        let can_run = |workload: &&Workload| self.engines.iter().any(|engine| workload.runs_on(*engine));
        let chosen: Vec<_> = all.iter().filter(is_chosen).filter(can_run).collect();
        if chosen.is_empty() {
            return Err("none of these workloads is written for these engines".to_owned());
        }
        Ok(chosen)
    }

    pub(crate) fn records(&self, workload: &Workload) -> u64 {
        let table_mb = self.table_mb.filter(|_| workload.inputs == [Data::Profiles]);
        let records = table_mb.map_or(workload.records, |mb| u64::from(mb) * 1_000_000 / PROFILE_BYTES);
        ((records as f64 * self.scale) as u64).max(100)
    }

    pub(crate) fn warm_up_records(&self, workload: &Workload) -> u64 {
        let is_long = matches!(self.suite, Suite::Sustained | Suite::Shuffle);
        let divisor = if is_long { 10 } else { 2 };
        self.records(workload).min(4 * workload.records) / divisor
    }

    pub(crate) fn runs(&self, workload: &Workload) -> u16 {
        self.runs.unwrap_or(if workload.runs_once { 1 } else { 3 })
    }

    pub(crate) fn time_limit(&self) -> Duration {
        let default = match (self.runs, self.suite) {
            (Some(_), _) | (_, Suite::Sustained | Suite::Shuffle) => u32::MAX,
            (None, Suite::Real) => 14,
            (None, Suite::Recommendations) => 3,
            (None, _) => 5,
        };
        Duration::from_secs(60) * self.minutes.unwrap_or(default)
    }

    pub(crate) fn timeout(&self, workload: &Workload, records: u64) -> Duration {
        let default = (60 * records.div_ceil(workload.records).max(1)).max(records / 20_000);
        let default = default * if self.suite == Suite::Sustained { 5 } else { 1 };
        let default = default * if self.against.is_some() { 2 } else { 1 };
        Duration::from_secs(self.timeout_seconds.map_or(default, u64::from))
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}, {} partitions, {} thread(s), commits every {} ms, {} MiB for state, {} MiB of record cache, \
             JVM warm-up of at least {} s.",
            if self.at_least_once {
                "At-least-once"
            } else {
                "Exactly-once"
            },
            self.partitions,
            self.threads,
            self.commit_ms,
            self.state_mib,
            self.cache_mib,
            self.warm_up_seconds
        )?;
        if let Some(ms) = self.round_trip_ms {
            write!(f, " {ms} ms of added round-trip time.")?;
        }
        if let Some(mib) = self.memory_mib {
            write!(f, " Millstream divides {mib} MiB itself.")?;
        }
        if self.exact {
            f.write_str(" Millstream uses exact().")?;
        }
        if self.commit_when_idle {
            f.write_str(" Millstream commits when idle.")?;
        }
        if let Some(library) = &self.preload {
            write!(f, " Millstream uses {library}.")?;
        }
        if cfg!(debug_assertions) {
            f.write_str(" **Millstream was not optimised.**")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_runs_apply_to_long_workloads_and_lift_the_default_time_limit() {
        let plan = |flags: &[&str]| {
            let options = Options::parse_from([&["compare", "scaling", "--rows=table,table-10x"], flags].concat());
            let runs = Vec::from_iter(
                options
                    .workloads()
                    .unwrap()
                    .iter()
                    .map(|workload| options.runs(workload)),
            );
            (runs, options.time_limit().as_secs() / 60)
        };
        assert_eq!(plan(&[]), (vec![3, 1], 5));
        assert_eq!(plan(&["--runs=5"]), (vec![5, 5], u32::MAX.into()));
        assert_eq!(plan(&["--runs=5", "--minutes=9"]), (vec![5, 5], 9));
    }
}
