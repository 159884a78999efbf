//! The options of the `chaos` program.
use std::path::PathBuf;

#[expect(
    missing_docs,
    reason = "clap would print the comment as the description of the command"
)]
#[derive(Clone, clap::Parser)]
pub struct Options {
    /// The approximate duration. Fault counts are scaled to fit, and every scenario runs.
    #[arg(long, default_value_t = 180)]
    pub minutes: u64,
    /// Run only these scenarios, for example `R01,R22`.
    #[arg(long, value_delimiter = ',')]
    pub scenarios: Vec<String>,
    /// Inject this many faults per scenario, regardless of the duration.
    #[arg(long)]
    pub count: Option<u64>,
    /// Use classic groups instead of streams groups.
    #[arg(long)]
    pub classic: bool,
    /// Use librdkafka instead of the native client.
    #[arg(long)]
    pub librdkafka: bool,
    /// Add ordering, deduplication, rolling features, timers, a TTL and async calls to the application.
    #[arg(long)]
    pub operators: bool,
    /// Build that topology with `exact()`, in the classic group that is its default.
    #[arg(long, requires = "operators", conflicts_with = "classic")]
    pub exact: bool,
    /// The seed of all random choices.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Write the outcomes to this file, one JSON line per scenario.
    #[arg(long)]
    pub history: Option<PathBuf>,
    /// Write the Markdown table to this file after each scenario.
    #[arg(long)]
    pub table: Option<PathBuf>,
    /// Write the table between the markers of this file. For a full run, xtask defaults to `chaos-results.md`.
    #[arg(long)]
    pub write: Option<PathBuf>,
    /// List the scenarios with their estimated durations, or with --mutants the injected bugs, and exit.
    #[arg(long)]
    pub list: bool,
    /// Run mutation tests: each scenario must pass without its injected bug and fail with it.
    #[arg(long, conflicts_with_all = ["operators", "minutes", "count", "classic", "librdkafka", "history", "table", "write"])]
    pub mutants: bool,
}
