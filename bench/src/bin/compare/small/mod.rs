//! The suite with small records, which varies the guarantee, the client and the build.
pub(crate) mod consume;
mod options;
mod report;

use std::collections::BTreeSet;

use clap::Parser;
use millstream_bench::BoxError;

use self::{
    options::{Mode, Options, name, selected_or_all},
    report::Round,
};
use crate::{
    broker::Broker,
    engine::{Client, Engine},
    harness::Harness,
    latency,
    options::Options as Common,
    workloads::{Measure, Workload},
};

/// Returns the options of this suite. The size of the record cache is the Kafka Streams default.
fn common_options(partitions: u16) -> Common {
    let mut common = Common::parse_from(["compare", "real", "--cache-mib=10", "--timeout-seconds=1800"]);
    (common.partitions, common.small_records) = (partitions, true);
    common
}

pub(crate) fn run() -> Result<(), BoxError> {
    let options = Options::parse();
    let mut names = BTreeSet::new();
    if let Some((name, _)) = options.compare.iter().find(|(name, _)| !names.insert(name)) {
        return Err(format!("two builds of --compare are named `{name}`; give each its own name").into());
    }
    let mut common = common_options(options.partitions);
    common.warm_up_seconds = options.warm_up_seconds;
    if options.transactional_stores {
        common.engines = vec![Engine::KafkaStreamsTransactional, Engine::Millstream];
    }
    let rows = selected_or_all(&options.workload).iter();
    let workloads: Vec<_> = rows.map(|row| row.workload(options.records, options.keys)).collect();
    let is_backlog = |workload: &&Workload| matches!(workload.measure, Measure::Processing | Measure::Restoration);
    let backlogs: Vec<_> = workloads.iter().filter(is_backlog).collect();
    let broker = Broker::start(options.partitions, 1, |config| config.first_port(options.port))?;
    let mut harness = Harness::start(&common, &backlogs, broker)?;
    harness.warm_up(&backlogs);
    let mut rounds = Vec::new();
    for workload in &workloads {
        for &mode in selected_or_all(&options.mode) {
            let mut round = Round::new(format!("{} {}", workload.name, name(mode)), workload.measure);
            println!("\n-- {}", round.title);
            let mut common = common.clone();
            common.at_least_once = mode == Mode::Alos;
            let mut columns = columns(&options, &common, workload);
            for _ in 0..options.runs {
                for (title, engine, common) in &columns {
                    if workload.measure == Measure::Latency {
                        let sample = latency::echo(&mut harness, common, *engine, options.rate, options.seconds)?;
                        round.add(title, sample, String::new());
                        continue;
                    }
                    let mut run = harness.run(common, workload, *engine, workload.records)?;
                    // At-least-once may count a record twice after a crash, so only the number of keys is compared.
                    let is_exact = mode == Mode::Eos || workload.measure != Measure::Restart;
                    let checksum = if is_exact { run.digest.timed_checksum } else { 0 };
                    round.add(
                        title,
                        run.samples.remove(0),
                        format!("{} {checksum:x}", run.digest.results),
                    );
                }
                // Reverse the order, so that no build always runs directly after the JVM.
                columns[1..].reverse();
            }
            println!("{}", round.table());
            rounds.push(round);
        }
    }
    println!("\n{}", Vec::from_iter(rounds.iter().map(Round::lines)).join("\n"));
    if !rounds.iter().all(Round::is_equal) {
        return Err("outputs differ".into());
    }
    Ok(())
}

/// Returns the title, engine and options of each column.
fn columns(options: &Options, common: &Common, workload: &Workload) -> Vec<(String, Engine, Common)> {
    let mut columns = vec![("Kafka Streams".to_owned(), common.engines[0], common.clone())];
    let mut add = |title, client, program, bare| {
        let mut ours = common.clone();
        (ours.client, ours.against, ours.bare) = (client, program, bare);
        let engine = ours.against.as_ref().map_or(Engine::Millstream, |_| Engine::OtherBuild);
        columns.push((title, engine, ours));
    };
    for &client in selected_or_all(&options.client) {
        for build in [None].into_iter().chain(options.compare.iter().map(Some)) {
            let title = match (build, client) {
                (None, Client::Native) => "Millstream".to_owned(),
                (None, Client::Rdkafka) => "with rdkafka".to_owned(),
                (Some((build, _)), Client::Native) => format!("build {build}"),
                (Some((build, _)), Client::Rdkafka) => format!("{build}, rdkafka"),
            };
            add(title, client, build.map(|(_, program)| program.clone()), false);
        }
    }
    if options.bare && workload.topology == "relay" {
        add("bare librdkafka".to_owned(), Client::Rdkafka, None, true);
    }
    columns
}
