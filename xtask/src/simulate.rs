//! `cargo xtask simulate` and `mutants`: build and run the deterministic simulations.
use std::process::Command;

use clap::Args;

use crate::paths;
use crate::run::{self, Result};
pub(crate) use millstream_test_options::simulate::Options;

pub(crate) const PROFILE: &str = "simulation";
/// From this many seeds on, the profile `long-simulation` saves more time than its build takes.
const LONG_BATCH_SEEDS: u64 = 10_000;

/// Options of `mutants`.
#[derive(Args)]
pub(crate) struct MutantOptions {
    /// The number of seeds within which each injected bug must be detected.
    #[arg(long, default_value_t = 3_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
}

/// Injects each known bug in turn, and checks that a simulation detects it.
pub(crate) fn mutants(options: &MutantOptions) -> Result {
    let mut simulate = build(PROFILE)?;
    simulate.arg("--mutants");
    simulate.args(["--seeds", &options.seeds.to_string()]);
    simulate.args(["--from", &options.from.to_string()]);
    run::run(&mut simulate)
}

pub(crate) fn run(options: &Options) -> Result {
    let is_long = options.seeds >= LONG_BATCH_SEEDS;
    let profile = if is_long { "long-simulation" } else { PROFILE };
    run::run(build(profile)?.args(run::task_arguments()))
}

fn build(profile: &str) -> Result<Command> {
    run::run(&mut cargo("build", profile))?;
    Ok(Command::new(paths::target().join(profile).join("simulate")))
}

/// Selects `simulate` without the features of other packages, which would add RocksDB, librdkafka and Parquet.
pub(crate) fn cargo(subcommand: &str, profile: &str) -> Command {
    let mut cargo = run::cargo();
    cargo.args([subcommand, "--locked", "--profile", profile]);
    cargo.args(["--package=millstream-simulation", "--features=mutants"]);
    cargo
}
