//! `cargo xtask bench peer`: loads the input once, runs Kafka Streams and Millstream under each guarantee, and compares
//! the outputs.
mod data;
mod engines;
mod report;
mod workload;

use std::collections::BTreeSet;

use clap::{Args, Subcommand, ValueEnum};

use self::engines::{APP, Bare, Engine, KafkaStreams, Millstream, Run};
use self::report::Round;
use self::workload::Workload;
use super::binary::Binary;
use super::processes::{Broker, Peer};
use crate::prerequisites;
use crate::run::{Result, program};

/// Options of `bench peer`. Without a suite, it runs the workloads with small records.
#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Options {
    #[command(subcommand)]
    suite: Option<Suite>,
    /// Only these workloads (default: all).
    #[arg(long, value_enum)]
    workload: Vec<Workload>,
    /// Only these guarantees (default: both).
    #[arg(long, value_enum)]
    mode: Vec<Mode>,
    /// Only these of our clients (default: both).
    #[arg(long, value_enum)]
    client: Vec<Client>,
    /// Records of each workload (default: 3 to 8 million).
    #[arg(long)]
    records: Option<u64>,
    /// The number of distinct keys (default: depends on the workload).
    #[arg(long)]
    keys: Option<u64>,
    /// Partitions of each topic.
    #[arg(long, default_value_t = 1)]
    partitions: u32,
    /// Records a second for `latency`.
    #[arg(long, default_value_t = 10_000)]
    rate: u64,
    /// Seconds for which `latency` is measured.
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Port of the broker that is started for the run.
    #[arg(long, default_value_t = 19_092)]
    port: u16,
    /// Also run a bare librdkafka loop that does what `relay` does.
    #[arg(long)]
    bare: bool,
    /// Runs of each engine, in turns. The report has their medians.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Another build of `millstream-bench-app` to alternate with. Pass a copy, because each build replaces the last one.
    #[arg(long, value_name = "NAME=BINARY", value_parser = Binary::parse)]
    compare: Vec<Binary>,
}

#[derive(Subcommand)]
enum Suite {
    /// Nexmark queries and six other kinds of work on JSON, against warm JVMs.
    #[command(disable_help_flag = true)]
    Real(Forwarded),
    /// Async calls, rolling features, timers and TTL, against their Kafka Streams equivalents.
    #[command(disable_help_flag = true)]
    Features(Forwarded),
    /// Millstream alone, with more state, partitions, latency and threads.
    #[command(disable_help_flag = true)]
    Scaling(Forwarded),
    /// Millstream alone, with the system's allocator and with mimalloc.
    #[command(disable_help_flag = true)]
    Allocator(Forwarded),
}

#[derive(Args)]
struct Forwarded {
    /// Passed on to the benchmark; `--help` lists them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Mode {
    Alos,
    Eos,
}

/// The Kafka client that Millstream uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Client {
    /// Millstream's own client.
    Native,
    /// librdkafka.
    Rdkafka,
}

fn name(value: impl ValueEnum) -> String {
    value
        .to_possible_value()
        .map(|v| v.get_name().to_owned())
        .unwrap_or_default()
}

/// All values unless some were chosen.
fn chosen<T: ValueEnum + Copy>(values: &[T]) -> Vec<T> {
    if values.is_empty() {
        T::value_variants().to_vec()
    } else {
        values.to_vec()
    }
}

pub(crate) fn run(options: &Options) -> Result {
    prerequisites::ensure(super::WITH_KAFKA_STREAMS)?;
    let (suite, forwarded) = match &options.suite {
        Some(Suite::Real(forwarded)) => ("real", forwarded),
        Some(Suite::Features(forwarded)) => ("features", forwarded),
        Some(Suite::Scaling(forwarded)) => ("scaling", forwarded),
        Some(Suite::Allocator(forwarded)) => ("allocator", forwarded),
        None => return small_records(options),
    };
    crate::run::run(program("compare")?.arg(suite).args(&forwarded.arguments))
}

fn small_records(options: &Options) -> Result {
    let mut names = BTreeSet::new();
    if let Some(Binary { name, .. }) = options.compare.iter().find(|build| !names.insert(&build.name)) {
        return Err(format!(
            "two builds of --compare are named `{name}`; give each its own name"
        ));
    }
    program(APP)?;
    if options.bare {
        program("bare_relay")?;
    }
    let broker = Broker::start(options.port)?;
    let peer = Peer::new(&broker);
    let mut rounds = Vec::new();
    for workload in chosen(&options.workload) {
        let data = workload.data(options.records, options.keys, options.partitions);
        println!(
            "\n== {}: loading {} records with {} keys into {} partition(s)",
            data.name, data.records, data.keys, data.partitions
        );
        data.load(&peer)?;
        for mode in chosen(&options.mode).into_iter().map(name) {
            let run = Run {
                data: &data,
                measure: workload.measure(),
                mode: &mode,
                rate: options.rate,
                seconds: options.seconds,
            };
            println!("\n-- {} {mode}", data.name);
            let round = one(&peer, &broker, &run, options)?;
            println!("{}", round.table());
            rounds.push(round);
        }
    }
    println!();
    for round in &rounds {
        println!("{}", round.lines());
    }
    if rounds.iter().all(Round::is_equal) {
        Ok(())
    } else {
        Err("outputs differ".to_owned())
    }
}

/// Runs each engine in turn on the same data.
fn one(peer: &Peer, broker: &Broker, run: &Run<'_>, options: &Options) -> Result<Round> {
    let mut engines: Vec<Box<dyn Engine + '_>> = vec![Box::new(KafkaStreams(peer))];
    for client in chosen(&options.client) {
        for build in [None].into_iter().chain(options.compare.iter().map(Some)) {
            engines.push(Box::new(Millstream {
                peer,
                broker,
                client: name(client),
                build,
            }));
        }
    }
    if options.bare && run.data.name == "relay" {
        engines.push(Box::new(Bare { peer, broker }));
    }
    let mut round = Round::new(run);
    for _ in 0..options.runs {
        for engine in &engines {
            round.add(engine.name(), engine.run(run)?, run.data.digest(peer)?);
        }
        // So that no build always runs directly after the JVM.
        engines[1..].reverse();
    }
    Ok(round)
}
