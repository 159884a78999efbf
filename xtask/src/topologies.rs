//! `cargo xtask topologies --count N`: compares more random topologies with the reference interpreter than the tests
//! do.
use clap::Args;

use crate::run::{self, Result, cargo_for_tests};

/// Options of `topologies`.
#[derive(Args)]
pub(crate) struct Options {
    /// The number of topologies.
    #[arg(long, default_value_t = 5_000)]
    count: u32,
}

pub(crate) fn run(options: &Options) -> Result {
    run::run(
        cargo_for_tests("test")
            .args(["--test", "random"])
            .env("MILLSTREAM_RANDOM_TOPOLOGIES", options.count.to_string()),
    )
}
