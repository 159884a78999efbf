//! Measures what routine events and failures cost one ordinary service on three brokers, beside Kafka Streams.
#![expect(clippy::print_stdout, reason = "the results are the program's output")]
mod brokers;
mod events;
mod instances;
mod lookups;
mod service;
mod traffic;

use std::{path::PathBuf, thread::sleep};

use clap::{Parser, Subcommand, ValueEnum};
use millstream::prelude::*;
use millstream_bench::until;

use self::{brokers::Brokers, events::Event, instances::Instances, lookups::Lookups, traffic::Traffic};

const PARTITIONS: i32 = 6;
/// The cards that pay, each of which has a total.
const CARDS: i64 = 120;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Engine {
    /// `exact()` with RocksDB.
    Exact,
    /// `exact()` with stores in memory.
    Memory,
    /// `like_kafka_streams()`.
    Like,
    /// Kafka Streams, which leaves the group when it closes.
    Java,
}

/// A service re-keys 50 payments a second, joins a table and serves totals, exactly-once on three instances.
#[derive(Parser)]
struct Arguments {
    #[arg(long, value_delimiter = ',', default_value = "exact,memory,like,java")]
    engines: Vec<Engine>,
    /// The events, separated by commas (default: all).
    #[arg(long, value_delimiter = ',')]
    events: Vec<Event>,
    /// The rows of the table.
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(i64).range(CARDS..=5_000_000))]
    rows: i64,
    /// A directory in which to keep the log of each engine.
    #[arg(long)]
    logs: Option<PathBuf>,
    #[command(subcommand)]
    child: Option<Child>,
}

#[derive(Subcommand)]
enum Child {
    #[command(hide = true)]
    Service(service::Arguments),
}

fn main() -> Result<(), BoxError> {
    let mut arguments = Arguments::parse();
    if let Some(Child::Service(arguments)) = &arguments.child {
        return service::run(arguments);
    }
    if arguments.events.is_empty() {
        arguments.events = Event::value_variants().to_vec();
    }
    println!(
        "| Event | Engine | Worst, s | Kafka, s | Failed lookups | Aborts | Restored | Copied | Warnings | Degraded |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|");
    arguments
        .engines
        .iter()
        .try_for_each(|engine| drill(*engine, &arguments))
}

fn drill(engine: Engine, arguments: &Arguments) -> Result<(), BoxError> {
    let (mut brokers, dir) = (Brokers::start()?, tempfile::tempdir()?);
    brokers.create_topics(arguments.rows)?;
    let logs = arguments.logs.as_deref().unwrap_or(dir.path());
    std::fs::create_dir_all(logs)?;
    let log = logs.join(format!("{engine:?}.log"));
    let mut instances = Instances::new(engine, brokers.bootstrap(), dir.path(), &log)?;
    (0..3).try_for_each(|number| instances.launch(number))?;
    (0..3).try_for_each(|number| instances.until_serving(number))?;
    // Under `like_kafka_streams()`, a payment that overtakes its row would be lost.
    until("the table is loaded", || brokers.is_table_loaded(arguments.rows))?;
    instances.until_quiet()?;
    let (traffic, lookups) = (
        Traffic::start(&brokers.bootstrap())?,
        Lookups::start(instances.serving()),
    );
    sleep(seconds(10));
    for event in &arguments.events {
        traffic.delays()?;
        lookups.take();
        instances.read_log()?;
        brokers.aborts()?;
        instances.note(&format!("{event:?}"))?;
        event.cause(&mut brokers, &mut instances)?;
        let ((worst, floor), (failed, all)) = (traffic.delays()?, lookups.take());
        let (log, aborts) = (instances.read_log()?, brokers.aborts()?);
        println!(
            "| {event:?} | {engine:?} | {:.1} | {:.1} | {failed} of {all} | {aborts} | {} | {} | {} | {} |",
            worst.as_secs_f64(),
            floor.as_secs_f64(),
            log.restored,
            log.copied,
            log.warnings,
            if log.is_degraded { "yes" } else { "no" }
        );
    }
    Ok(())
}
