//! `cargo xtask chaos`: injects faults into three local brokers and reports the outcomes.
use std::path::PathBuf;

use clap::Args;

use crate::prerequisites::{self, Need};
use crate::run::{self, Result, built, cargo_for_faults};

/// Options of `chaos`.
#[derive(Args)]
pub(crate) struct Options {
    /// The approximate duration. Fault counts are scaled to fit, and every scenario runs.
    #[arg(long, default_value_t = 180)]
    minutes: u64,
    /// Run only these scenarios, for example `R01,R22`.
    #[arg(long)]
    rows: Option<String>,
    /// Inject this many faults per scenario, regardless of the duration.
    #[arg(long)]
    count: Option<u64>,
    /// Use classic groups instead of streams groups.
    #[arg(long)]
    classic: bool,
    /// Use librdkafka instead of the native client.
    #[arg(long)]
    librdkafka: bool,
    /// The seed of all random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write the outcomes to this file, one JSON line per scenario.
    #[arg(long)]
    history: Option<PathBuf>,
    /// Write the Markdown table to this file after each scenario.
    #[arg(long)]
    table: Option<PathBuf>,
    /// Write the table between the markers of this file [default for a full run: integration-tests/chaos-results.md].
    #[arg(long)]
    write: Option<PathBuf>,
    /// List the scenarios with their estimated durations, and exit.
    #[arg(long)]
    list: bool,
    /// Run mutation tests: each scenario must pass without its injected bug and fail with it.
    #[arg(long)]
    teeth: bool,
}

/// The file with the results of the last full run.
const RESULTS: &str = "integration-tests/chaos-results.md";

pub(crate) fn run(options: &Options) -> Result {
    prerequisites::ensure(&[Need::Compiler, Need::Make, Need::Libclang, Need::Java, Need::Maven])?;
    run::run(&mut cargo_for_faults(&["chaos", "counting-app"]))?;
    let mut chaos = built("chaos");
    chaos.args(["--minutes", &options.minutes.to_string()]);
    chaos.args(["--seed", &options.seed.to_string()]);
    if let Some(count) = options.count {
        chaos.args(["--count", &count.to_string()]);
    }
    if let Some(rows) = &options.rows {
        chaos.args(["--rows", rows]);
    }
    let everything = options.rows.is_none() && options.count.is_none() && !options.classic && !options.librdkafka;
    let write = options.write.clone().or_else(|| everything.then(|| RESULTS.into()));
    for (name, path) in [
        ("--history", &options.history),
        ("--table", &options.table),
        ("--write", &write),
    ] {
        if let Some(path) = path {
            chaos.arg(name).arg(path);
        }
    }
    let switches = [
        (options.list, "--list"),
        (options.teeth, "--teeth"),
        (options.classic, "--classic"),
        (options.librdkafka, "--librdkafka"),
    ];
    chaos.args(switches.iter().filter(|(on, _)| *on).map(|(_, name)| name));
    run::run(&mut chaos)
}
