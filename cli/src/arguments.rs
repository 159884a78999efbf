//! The command-line arguments.
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::{
    connection::Connection,
    moment::{Begin, parse_begin, parse_time_ms},
};

const EXIT_CODES: &str = "Exit codes: 0 success; 1 a deployment would lose state, or results differ; \
     2 invalid arguments, settings or files; 3 refused or not confirmed; 4 no such group or topic; \
     5 cluster unreachable; 6 missing ACL; 7 any other error";

/// Inspect and operate Millstream applications.
#[derive(Parser)]
#[command(name = "millstream", version, about, after_help = EXIT_CODES)]
pub struct Arguments {
    /// The connection options.
    #[command(flatten)]
    pub connection: Connection,
    /// Print JSON, one value per line.
    #[arg(long, global = true)]
    pub json: bool,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The command to run.
#[derive(Subcommand, Clone, Debug)]
pub enum Command {
    /// Show an application's group, members, topology and topics.
    Describe {
        /// The application ID.
        #[arg(value_name = "APP")]
        application: String,
    },
    /// Show an application's consumer lag.
    Lag {
        /// The application ID.
        #[arg(value_name = "APP")]
        application: String,
        /// Refresh every two seconds until interrupted.
        #[arg(long)]
        watch: bool,
    },
    /// Reset an application's committed offsets, internal topics and local state.
    ///
    /// The plan warns about skipped records and about input that retention has deleted. If the group has expired, its
    /// inputs are unknown: name each with --topic-from to start anywhere but earliest.
    ///
    /// Topics that may belong to another application (shop-eu next to shop) are kept unless you name them with
    /// --internal-topic.
    Reset(Reset),
    /// List or replay records that an application could not process.
    #[command(subcommand)]
    DeadLetters(DeadLetters),
    /// Compare manifests from `Topology::manifest()`, or descriptions from `Topology::describe()`.
    #[command(subcommand)]
    Topology(Topology),
}

/// Arguments of `reset`.
#[derive(Args, Clone, Debug)]
pub struct Reset {
    /// The application ID.
    #[arg(value_name = "APP")]
    pub application: String,
    /// Where to restart: earliest, latest, a time (2026-01-31T12:00:00Z) or a duration before now (2h).
    #[arg(long, value_name = "WHERE", default_value = "earliest", value_parser = parse_begin)]
    pub from: Begin,
    /// Also delete the application's local state in this directory; other applications are not affected.
    #[arg(long, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// Delete this internal topic as well, although another application may own it; may be repeated.
    #[arg(long, value_name = "TOPIC")]
    pub internal_topic: Vec<String>,
    /// Only show what would be done.
    #[arg(long)]
    pub dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long)]
    pub yes: bool,
}

/// Dead letter commands.
#[derive(Subcommand, Clone, Debug)]
pub enum DeadLetters {
    /// List dead letters.
    List {
        /// Selects the dead letters.
        #[command(flatten)]
        filter: Filter,
        /// Include record values.
        #[arg(long)]
        values: bool,
    },
    /// Write each dead letter back to its source topic once.
    ///
    /// The header `millstream.replay` decides what is replayed. With `safe`, the record had no effect, and is replayed.
    /// With `had-effects`, it may have reached a store, a sink or `for_each`. With `task-failed`, the application reads
    /// it again on restart. These two need --force. A letter with `no-source-record`, or whose payload was omitted, is
    /// never replayed.
    ///
    /// A letter without that header needs --include-unknown. If it has the header `__streams.errors.sink`, the target
    /// of a sink rejected it. Its replay overwrites newer values of its key for every sink and consumer of the topic.
    ///
    /// A letter that failed after `deduplicate` passes it again, unless an async call or a buffer was in between.
    ///
    /// Progress is stored in offset metadata, which holds about 1,000 separate ranges of skipped letters per partition.
    /// Letters beyond that are reported as left over.
    Replay {
        /// Selects the dead letters.
        #[command(flatten)]
        filter: Filter,
        /// Only show what would be written.
        #[arg(long)]
        dry_run: bool,
        /// Skip the confirmation prompt.
        #[arg(long)]
        yes: bool,
    },
}

/// Selects the dead letters.
#[derive(Args, Clone, Debug, Default)]
pub struct Filter {
    /// The dead letter topic.
    pub topic: String,
    /// Only records whose error kind or message contains this text.
    #[arg(long, value_name = "TEXT")]
    pub error: Option<String>,
    /// Only records with this key.
    #[arg(long)]
    pub key: Option<String>,
    /// Only records at or after this time: 2026-01-31T12:00:00Z, or 2h for the last two hours.
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    pub since: Option<i64>,
    /// Only records before this time.
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    pub until: Option<i64>,
}

/// Topology commands.
#[derive(Subcommand, Clone, Debug)]
pub enum Topology {
    /// Compare two topologies and report what each change does to the state.
    ///
    /// The command prints the verdict of each change, and exits with 1 if one is rejected or if another operator would
    /// take over a generated store name. It does not connect to the cluster, so it assumes that every store and
    /// repartition topic has data, and it does not know the stores that earlier versions removed. With `--json`, see
    /// `verdicts`.
    ///
    /// If either file has the output of `Topology::describe()`, only names are compared. If state would be lost, the
    /// command then prints the names that preserve it and exits with 1. A file may be UTF-8 or UTF-16, and may start
    /// with log output. A truncated file is rejected, unless it is a description that ends exactly between two
    /// sub-topologies.
    Diff {
        /// File with the manifest or description of the running topology.
        old: PathBuf,
        /// File with the manifest or description of the new topology.
        new: PathBuf,
    },
}
