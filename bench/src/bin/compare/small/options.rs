//! The command line and the workloads of the suite.
use std::path::PathBuf;

use clap::{Parser, ValueEnum, value_parser};

use crate::{
    digest::Output::{Stream, Table},
    engine::Client,
    input::Data,
    workloads::{Measure, Workload, workload},
};

/// Compares Millstream with Kafka Streams on small records, under each guarantee and with each client.
#[derive(Parser)]
#[command(after_help = "Other suites, each with its own --help: real, sustained, features, scaling, allocator")]
pub(super) struct Options {
    /// Only these workloads (default: all).
    #[arg(long, value_enum)]
    pub(super) workload: Vec<Row>,
    /// Only these guarantees (default: both).
    #[arg(long, value_enum)]
    pub(super) mode: Vec<Mode>,
    /// Only these of our clients (default: both).
    #[arg(long, value_enum)]
    pub(super) client: Vec<Client>,
    /// Records of each workload (default: 3 to 8 million).
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    pub(super) records: Option<u64>,
    /// The number of distinct keys (default: depends on the workload).
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    pub(super) keys: Option<u64>,
    /// Partitions of each topic.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    pub(super) partitions: u16,
    /// Records a second for `latency`.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(1..))]
    pub(super) rate: u32,
    /// Seconds for which `latency` is measured.
    #[arg(long, default_value_t = 20)]
    pub(super) seconds: u64,
    /// Port of the broker that is started for the run.
    #[arg(long, default_value_t = 19_092)]
    pub(super) port: u16,
    /// Also run a bare librdkafka loop that does what `relay` does.
    #[arg(long)]
    pub(super) bare: bool,
    /// Runs of each engine, in turns. The report has their medians.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..))]
    pub(super) runs: u32,
    /// Another build of `compare` to alternate with. Pass a copy, because each build replaces the last one.
    #[arg(long, value_name = "NAME=BINARY", value_parser = parse_build)]
    pub(super) compare: Vec<(String, PathBuf)>,
    /// Runs Kafka Streams with `enable.transactional.statestores`.
    #[arg(long)]
    pub(super) transactional_stores: bool,
    /// Minimum warm-up of the JVM.
    #[arg(long, default_value_t = 60)]
    pub(super) warm_up_seconds: u64,
}

fn parse_build(text: &str) -> Result<(String, PathBuf), String> {
    let (name, path) = text.split_once('=').ok_or("expected NAME=BINARY")?;
    let path = std::fs::canonicalize(path).map_err(|_| format!("no file {path}"))?;
    Ok((name.to_owned(), path))
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Mode {
    Alos,
    Eos,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Row {
    /// Filter and map, no state.
    Relay,
    /// A count per key, 10,000 keys.
    Count,
    /// The same with 100,000 keys.
    #[value(name = "count-100k")]
    Count100k,
    /// The same with five million keys.
    #[value(name = "count-5m")]
    Count5m,
    /// A count per key and ten seconds.
    WindowedCount,
    /// A stream-table join.
    StreamTableJoin,
    /// A stream-stream join with a five-second window.
    StreamStreamJoin,
    /// Restoration of a count from its changelog.
    Restore,
    /// A count is killed in the middle and started again.
    Restart,
    /// End-to-end latency, from a record's scheduled send time until its result is read.
    Latency,
}

impl Row {
    pub(super) fn workload(self, records: Option<u64>, keys: Option<u64>) -> Workload {
        let (topology, millions, usual_keys, output) = match self {
            Self::Relay => ("relay", 4, 10_000, Stream),
            Self::Count => ("text-count", 4, 10_000, Table),
            Self::Count100k | Self::Restart => ("text-count", 4, 100_000, Table),
            Self::Count5m => ("text-count", 8, 5_000_000, Table),
            Self::Restore => ("text-count", 4, 2_000_000, Table),
            Self::WindowedCount => ("windowed-count", 4, 10_000, Table),
            Self::StreamTableJoin => ("stream-table-join", 4, 100_000, Stream),
            Self::StreamStreamJoin => ("stream-stream-join", 3, 50_000, Stream),
            Self::Latency => ("echo", 0, 0, Stream),
        };
        let keys = keys.unwrap_or(usual_keys);
        let text = |first, step| Data::Text { keys, first, step };
        let inputs = match self {
            Self::StreamTableJoin => vec![text(0, 1), Data::Rows(keys)],
            Self::StreamStreamJoin => vec![text(0, 2), text(1, 2)],
            _ => vec![text(0, 1)],
        };
        let records = records.unwrap_or(millions * 1_000_000);
        Workload {
            topology,
            compression: "none",
            measure: match self {
                Self::Restore => Measure::Restoration,
                Self::Restart => Measure::Restart,
                Self::Latency => Measure::Latency,
                _ => Measure::Processing,
            },
            ..workload(name(self).leak(), inputs.leak(), records, output)
        }
    }
}

pub(super) fn name(value: impl ValueEnum) -> String {
    let value = value.to_possible_value();
    value.map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Returns the `values` from the command line, or all variants of `T` if the option was not given.
pub(super) fn selected_or_all<T: ValueEnum>(values: &[T]) -> &[T] {
    if values.is_empty() { T::value_variants() } else { values }
}
