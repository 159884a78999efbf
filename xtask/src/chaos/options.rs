//! The options of the `chaos` program.
//!
//! The program has a symbolic link to this file. xtask prints help and rejects bad options before it builds anything.
use std::path::PathBuf;

#[derive(Clone, clap::Parser)]
pub(crate) struct Options {
    /// The approximate duration. Fault counts are scaled to fit, and every scenario runs.
    #[arg(long, default_value_t = 180)]
    pub(crate) minutes: u64,
    /// Run only these scenarios, for example `R01,R22`.
    #[arg(long, alias = "rows", value_delimiter = ',')]
    pub(crate) scenarios: Vec<String>,
    /// Inject this many faults per scenario, regardless of the duration.
    #[arg(long)]
    pub(crate) count: Option<u64>,
    /// Use classic groups instead of streams groups.
    #[arg(long)]
    pub(crate) classic: bool,
    /// Use librdkafka instead of the native client.
    #[arg(long)]
    pub(crate) librdkafka: bool,
    /// Add ordering, deduplication, rolling features, timers, a TTL and async calls to the application.
    #[arg(long)]
    pub(crate) operators: bool,
    /// The seed of all random choices.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Write the outcomes to this file, one JSON line per scenario.
    #[arg(long)]
    pub(crate) history: Option<PathBuf>,
    /// Write the Markdown table to this file after each scenario.
    #[arg(long)]
    pub(crate) table: Option<PathBuf>,
    /// Write the table between the markers of this file. For a full run, xtask defaults to `chaos-results.md`.
    #[arg(long)]
    pub(crate) write: Option<PathBuf>,
    /// List the scenarios with their estimated durations, or with --mutants the injected bugs, and exit.
    #[arg(long)]
    pub(crate) list: bool,
    /// Run mutation tests: each scenario must pass without its injected bug and fail with it.
    #[arg(long, alias = "teeth", conflicts_with = "operators")]
    pub(crate) mutants: bool,
}
