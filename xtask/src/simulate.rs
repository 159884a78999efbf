//! `cargo xtask simulate`: applications under faults, many seeds, each the same whenever it is run.
use std::path::PathBuf;

use clap::Args;

use crate::run::{self, Result, built, cargo_for_faults};

/// What `simulate` takes.
#[derive(Args)]
pub(crate) struct Options {
    /// The number of seeds.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Use classic groups, which have a separate range of seeds.
    #[arg(long)]
    classic: bool,
    /// Simulate truncation, topic re-creation, offset expiry, resets and deployments, in both kinds of group.
    #[arg(long, conflicts_with_all = ["classic", "history"])]
    lifecycle: bool,
    /// The same as --combinations --mode ordered.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle"])]
    event_time: bool,
    /// Compare async operators, timers and rolling features with naive models. Each suite runs all the seeds.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle", "event_time"])]
    operators: bool,
    /// With --operators: run only this suite.
    #[arg(long, requires = "operators")]
    suite: Option<String>,
    /// Compare random combinations of all operators with a model. Each mode runs all the seeds.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle", "event_time", "operators"])]
    combinations: bool,
    /// With --combinations: run only this mode.
    #[arg(long, requires = "combinations", value_parser = ["ordered", "at-least-once", "unordered"])]
    mode: Option<String>,
    /// Print the topology and the input of the first seed of a combination, and a minimal case if it fails.
    #[arg(long, conflicts_with = "trace")]
    plan: bool,
    /// Threads; 0: one for each core.
    #[arg(long, default_value_t = 0)]
    threads: usize,
    /// Continue after a seed has failed.
    #[arg(long)]
    keep_going: bool,
    /// Print every step of the first seed. RUST_LOG=millstream=debug adds the application's log.
    #[arg(long)]
    trace: bool,
    /// With --trace: write the history of the seed to this file. Without: check the history in this file, and nothing else.
    #[arg(long)]
    history: Option<PathBuf>,
}

/// What `teeth` takes.
#[derive(Args)]
pub(crate) struct TeethOptions {
    /// The number of seeds within which each injected bug must be detected.
    #[arg(long, default_value_t = 3_000)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
}

/// Plants known mistakes, one after the other, and shows that each is found.
pub(crate) fn teeth(options: &TeethOptions) -> Result {
    run::run(&mut cargo_for_faults(&["simulate"]))?;
    let mut simulate = built("simulate");
    simulate.arg("--teeth");
    simulate.args(["--seeds", &options.seeds.to_string()]);
    simulate.args(["--from", &options.from.to_string()]);
    run::run(&mut simulate)
}

pub(crate) fn run(options: &Options) -> Result {
    run::run(&mut cargo_for_faults(&["simulate"]))?;
    let mut simulate = built("simulate");
    simulate.args(["--seeds", &options.seeds.to_string()]);
    simulate.args(["--from", &options.from.to_string()]);
    simulate.args(options.classic.then_some("--classic"));
    simulate.args(options.lifecycle.then_some("--lifecycle"));
    simulate.args(options.event_time.then_some("--event-time"));
    simulate.args(options.operators.then_some("--operators"));
    simulate.args(options.suite.iter().flat_map(|suite| ["--suite", suite]));
    simulate.args(options.combinations.then_some("--combinations"));
    simulate.args(options.mode.iter().flat_map(|mode| ["--mode", mode]));
    simulate.args(options.plan.then_some("--plan"));
    simulate.args(["--threads", &options.threads.to_string()]);
    let switches = [(options.keep_going, "--keep-going"), (options.trace, "--trace")];
    simulate.args(switches.iter().filter(|(on, _)| *on).map(|(_, name)| name));
    if let Some(file) = &options.history {
        let file = std::path::absolute(file).map_err(|e| format!("{}: {e}", file.display()))?;
        simulate.arg("--history").arg(file);
    }
    run::run(&mut simulate)
}
