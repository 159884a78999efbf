//! The development commands of the repository: `cargo xtask --help`.
#![expect(clippy::print_stdout, reason = "a command line tool")]

// These only select features; see `Cargo.toml`.
use {async_trait as _, memchr as _, serde as _, serde_path_to_error as _};

mod activity;
mod bench;
mod book;
mod broker;
mod card_features;
mod chaos;
mod conda;
mod conformance;
mod connectors;
mod demo;
mod lean;
mod outside;
mod paths;
mod pipelines;
mod prerequisites;
mod progress;
mod release;
mod rocksdb;
mod run;
mod simulate;
mod test;
mod test_programs;
mod tidy;
mod toolchain;
mod topologies;
mod workspace;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Development commands for Millstream")]
struct Arguments {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run an example, by default fraud detection on the in-process cluster.
    Demo(demo::Options),
    /// Run lints, unit tests, conformance, simulation and tests against real Kafka; `--all` adds the slow checks.
    Test(test::Options),
    /// Run benchmarks; `bench peer` compares with Kafka Streams.
    Bench(bench::Options),
    /// Render the manual as a book; needs `mdbook` and `mdbook-mermaid`.
    Book,
    /// Check the architecture rules.
    Tidy,
    /// Run applications on a simulated cluster under faults, seed by seed.
    Simulate(simulate::Options),
    /// Inject broker, process, network and disk faults into a real cluster, and check the guarantees.
    Chaos(chaos::Options),
    /// Run mutation tests: the simulator must detect each injected bug.
    Mutants(simulate::MutantOptions),
    /// Start or stop Apache Kafka on loopback.
    Broker(broker::Options),
    /// Compare random topologies with a reference interpreter.
    Topologies(topologies::Options),
    /// Compare with the recorded behaviour of Kafka Streams.
    Conformance(conformance::Options),
    /// Compare the example `card_features` with the published features of the Fraud Detection Handbook.
    CardFeatures(card_features::Options),
    /// Set the version, package and check the published crates, and print the commands that upload them.
    Release(release::Options),
}

fn main() -> ExitCode {
    let done = match Arguments::parse().task {
        Task::Demo(options) => demo::run(&options),
        Task::Test(options) => test::run(&options),
        Task::Bench(options) => activity::reported("bench", || bench::run(&options)),
        Task::Book => book::run(),
        Task::Tidy => tidy::run(),
        Task::Simulate(options) => activity::reported("simulate", || simulate::run(&options)),
        Task::Chaos(options) => activity::reported("chaos", || chaos::run(&options)),
        Task::Mutants(options) => activity::reported("mutants", || simulate::mutants(&options)),
        Task::Broker(options) => broker::run(&options),
        Task::Topologies(options) => activity::reported("topologies", || topologies::run(&options)),
        Task::Conformance(options) => conformance::run(&options),
        Task::CardFeatures(options) => card_features::run(&options),
        Task::Release(options) => release::run(&options),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Option<Task> {
        let words = std::iter::once("xtask").chain(line.split(' '));
        Arguments::try_parse_from(words).ok().map(|arguments| arguments.task)
    }

    #[test]
    fn invalid_options_are_rejected_before_the_build() {
        assert!(parse("simulate --mode ordered").is_none() && parse("chaos --minute 1").is_none());
        assert!(parse("chaos --mutants --minutes 5").is_none() && parse("simulate --mutants --plan").is_none());
        assert!(parse("chaos --mutants --scenarios R01").is_some() && parse("simulate --mutants --seeds 5").is_some());
    }
}
