//! Measures the CPU time and the latency of `StreamsBuilder::exact()` against `like_kafka_streams()`, both under exactly-once.
#![expect(clippy::print_stdout, reason = "the results are the program's output")]
mod cpu;
mod harness;
mod latency;
mod promotions;
mod topologies;
mod versions;

use clap::{Parser, Subcommand, value_parser};
use millstream_bench::BoxError;

use harness::{Commits, Harness, PARTITIONS};
use topologies::Part;

/// Compares `StreamsBuilder::exact()` with `like_kafka_streams()` under exactly-once, on a broker on loopback.
#[derive(Parser)]
struct Options {
    /// What to measure, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "filter,aggregate,windows,latency")]
    parts: Vec<Part>,
    /// Measure a journal, a follower and a promotion instead.
    #[arg(long)]
    versions: bool,
    /// Only promote versions with output tables of these sizes, separated by commas. 1 % of the rows differ.
    #[arg(long, value_delimiter = ',', requires = "versions", value_parser = value_parser!(i64).range(1..=100_000_000))]
    table_rows: Vec<i64>,
    /// Tables: the stored replies for each row.
    #[arg(long, default_value_t = 0)]
    requests_per_row: u8,
    /// Tables: the `memory_bytes` of each version.
    #[arg(long, default_value_t = 256)]
    memory_mib: usize,
    /// Compare `exact()` with and without `sort_within` instead. A third of the backlog is up to 3.5 s out of order.
    #[arg(long, conflicts_with = "versions")]
    sorting: bool,
    /// How many of the 12 input partitions get no records.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(i32).range(0..i64::from(PARTITIONS)))]
    quiet_partitions: i32,
    /// CPU: the records of the backlog.
    #[arg(long, default_value_t = 400_000, value_parser = value_parser!(u64).range(10_000..=50_000_000))]
    records: u64,
    /// CPU: the pairs of runs for each topology.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    pairs: u16,
    /// Latency: records per second, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "5,200", value_parser = value_parser!(u32).range(1..))]
    rates: Vec<u32>,
    /// Latency: the commit settings, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "when-idle")]
    commits: Vec<Commits>,
    /// Latency: join the re-keyed bids with an empty table, which has a `max_delay` of 20 ms under `exact()`.
    #[arg(long, conflicts_with_all = ["versions", "sorting"])]
    table: bool,
    /// Latency: the instances, which all run in this process.
    #[arg(long, default_value_t = 1, requires = "table", value_parser = value_parser!(u8).range(1..=12))]
    instances: u8,
    /// Latency: the measured length of a run.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u16).range(1..))]
    seconds: u16,
    /// Latency: the runs of each case, in turns. Their samples are pooled.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    runs: u16,
    /// Latency: the length of the load that warms up the broker.
    #[arg(long, default_value_t = 20)]
    warm_up_seconds: u16,
    #[command(subcommand)]
    child: Option<Child>,
}

#[derive(Subcommand)]
enum Child {
    #[command(hide = true)]
    Instance(promotions::Instance),
}

fn main() -> Result<(), BoxError> {
    let mut options = Options::parse();
    if let Some(Child::Instance(instance)) = options.child.take() {
        return instance.run();
    }
    let mut harness = Harness::start(options.quiet_partitions)?;
    if !options.table_rows.is_empty() {
        promotions::compare(&mut harness, &options)?;
        options.parts.clear();
    }
    let backlogs = Vec::from_iter(options.parts.iter().copied().filter(|part| *part != Part::Latency));
    if !backlogs.is_empty() {
        let compare = if options.versions {
            versions::backlogs
        } else {
            cpu::compare
        };
        compare(&mut harness, &backlogs, &options)?;
    }
    if options.parts.contains(&Part::Latency) {
        let compare = if options.versions {
            versions::requests
        } else {
            latency::compare
        };
        compare(&mut harness, &options)?;
    }
    println!("All outputs were equal.");
    if cfg!(debug_assertions) {
        println!("**Millstream was not optimised.**");
    }
    Ok(())
}
