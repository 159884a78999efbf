//! The options of the `simulate` program.
//!
//! The program has a symbolic link to this file. xtask prints help and rejects bad options before it builds anything.
use std::path::PathBuf;

#[derive(Clone, clap::Parser)]
pub(crate) struct Options {
    /// The number of seeds.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    pub(crate) from: u64,
    /// Use classic groups, which have a separate range of seeds.
    #[arg(long)]
    pub(crate) classic: bool,
    /// Simulate truncation, topic re-creation, offset expiry, resets and deployments, in both kinds of group.
    #[arg(long, conflicts_with_all = ["classic", "history"])]
    pub(crate) lifecycle: bool,
    /// The same as --combinations --mode ordered.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle"])]
    pub(crate) event_time: bool,
    /// Compare async operators, timers and rolling features with naive models. Each suite runs all the seeds.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle", "event_time"])]
    pub(crate) operators: bool,
    /// With --operators: run only this suite.
    #[arg(long, requires = "operators")]
    pub(crate) suite: Option<String>,
    /// Simulate sources and sinks. The same as --operators --suite connectors.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle", "event_time", "operators", "combinations"])]
    pub(crate) connectors: bool,
    /// Compare random combinations of all operators with a model. Each mode runs all the seeds.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle", "event_time", "operators"])]
    pub(crate) combinations: bool,
    /// With --combinations: run only this mode.
    #[arg(long, requires = "combinations", value_parser = ["ordered", "at-least-once", "unordered", "backfill", "history", "replay", "changes", "moves"])]
    pub(crate) mode: Option<String>,
    /// Print the topology and the input of the first seed of a combination, and a minimal case if it fails.
    #[arg(long, conflicts_with = "trace")]
    pub(crate) plan: bool,
    /// The number of threads; 0 uses one per core.
    #[arg(long, default_value_t = 0)]
    pub(crate) threads: usize,
    /// Continue after a seed has failed.
    #[arg(long)]
    pub(crate) keep_going: bool,
    /// Print every step of the first seed. RUST_LOG=millstream=debug adds the application's log.
    #[arg(long)]
    pub(crate) trace: bool,
    /// With --trace: write the history of the seed to this file. Without: only check the history in this file.
    #[arg(long)]
    pub(crate) history: Option<PathBuf>,
    /// Run mutation tests: each injected bug must be detected within the seeds.
    #[arg(long, alias = "teeth")]
    pub(crate) mutants: bool,
}
