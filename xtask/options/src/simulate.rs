//! The options of the `simulate` program.
use std::path::PathBuf;

#[expect(
    missing_docs,
    reason = "clap would print the comment as the description of the command"
)]
#[derive(Clone, clap::Parser)]
pub struct Options {
    /// The number of seeds.
    #[arg(long, default_value_t = 1_000)]
    pub seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    pub from: u64,
    /// Use classic groups, which have a separate range of seeds.
    #[arg(long)]
    pub classic: bool,
    /// Simulate truncation, topic re-creation, offset expiry, resets and deployments, in both kinds of group.
    #[arg(long, conflicts_with_all = ["classic", "history"])]
    pub lifecycle: bool,
    /// The same as --combinations --mode ordered.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle"])]
    pub event_time: bool,
    /// Compare async operators, timers and rolling features with naive models. Each suite runs all the seeds.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle", "event_time"])]
    pub operators: bool,
    /// With --operators: run only this suite.
    #[arg(long, requires = "operators")]
    pub suite: Option<String>,
    /// Simulate sources and sinks. The same as --operators --suite connectors.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle", "event_time", "operators", "combinations"])]
    pub connectors: bool,
    /// Compare random combinations of all operators with a model. Each mode runs all the seeds.
    #[arg(long, conflicts_with_all = ["classic", "history", "lifecycle", "event_time", "operators"])]
    pub combinations: bool,
    /// With --combinations: run only this mode.
    #[arg(long, requires = "combinations", value_parser = ["ordered", "at-least-once", "unordered", "backfill", "history", "replay", "changes", "moves", "exact", "versions", "partitions", "sorted"])]
    pub mode: Option<String>,
    /// With --combinations: run only the seeds whose topology has this operator, such as join_many, or two
    /// consecutive ones, such as "foreign-key join,split".
    #[arg(long, requires = "combinations", conflicts_with_all = ["mutants", "plan", "trace", "threads"])]
    pub with: Option<String>,
    /// Print the topology and the input of the first seed of a combination, and a minimal case if it fails.
    #[arg(long, conflicts_with = "trace")]
    pub plan: bool,
    /// The number of threads; 0 uses one per core.
    #[arg(long, default_value_t = 0)]
    pub threads: usize,
    /// Continue after a seed has failed.
    #[arg(long)]
    pub keep_going: bool,
    /// Print every step of the first seed. RUST_LOG=millstream=debug adds the application's log.
    #[arg(long)]
    pub trace: bool,
    /// With --trace: write the history of the seed to this file. Without: only check the history in this file.
    #[arg(long)]
    pub history: Option<PathBuf>,
    /// Run mutation tests: each injected bug must be detected within the seeds.
    #[arg(long, conflicts_with_all = ["event_time", "plan", "threads", "keep_going", "trace", "history"])]
    pub mutants: bool,
}
