//! The command line of the latency benchmark.
use clap::{Parser, ValueEnum, value_parser};

use crate::engine::Engine;

/// The path of a request.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Row {
    /// No repartition.
    Direct,
    /// One unordered repartition.
    One,
    /// One ordered repartition with slack.
    Slack,
    /// Two unordered repartitions.
    Two,
    /// One repartition in strict order.
    Strict,
}

impl Row {
    pub(super) fn topology(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::One => "one",
            Self::Slack => "slack",
            Self::Two => "two",
            Self::Strict => "strict",
        }
    }

    pub(super) fn repartitions(self) -> usize {
        match self {
            Self::Direct => 0,
            Self::One | Self::Slack | Self::Strict => 1,
            Self::Two => 2,
        }
    }

    pub(super) fn is_ordered(self) -> bool {
        matches!(self, Self::Slack | Self::Strict)
    }
}

/// Measures the time from a request to its committed reply, on local brokers. See bench/README.md for the method.
#[derive(Parser)]
#[command(name = "compare latency")]
pub(super) struct Options {
    /// Topologies, separated by commas.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "direct,one,slack,two,strict"
    )]
    pub(super) rows: Vec<Row>,
    /// Requests a second, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "200,5000", value_parser = value_parser!(u32).range(1..=100_000))]
    pub(super) rates: Vec<u32>,
    /// Cluster sizes, separated by commas. Every broker has a replica of every partition.
    #[arg(long, value_delimiter = ',', default_value = "1,3", value_parser = value_parser!(u16).range(1..=3))]
    pub(super) brokers: Vec<u16>,
    /// Engines, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "kafka-streams,millstream")]
    pub(super) engines: Vec<Engine>,
    /// Commit intervals of Kafka Streams. For each cluster and rate, the first topology selects the best.
    #[arg(long, value_delimiter = ',', default_value = "1,5,20")]
    pub(super) commit_ms: Vec<u64>,
    /// The measured period of each case.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u64).range(1..=600))]
    pub(super) seconds: u64,
    /// Runs of each case. The report has their medians.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    pub(super) runs: u16,
    /// The warm-up of one broker, which the engines share. Three brokers compile less, and get a third of it.
    #[arg(long, default_value_t = 120, value_parser = value_parser!(u64).range(..=600))]
    pub(super) warm_up_seconds: u64,
    /// Runs on a backlog, both with and without `commit_when_idle`, on the first cluster.
    #[arg(long, default_value_t = 5)]
    pub(super) backlog_runs: u16,
    /// A broker setting, such as `add.partitions.to.txn.retry.backoff.ms=2`. Can be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_property)]
    pub(super) broker_property: Vec<(String, String)>,
}

fn parse_property(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}
