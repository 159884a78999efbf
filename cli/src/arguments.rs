//! The command-line arguments.
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::{
    compare,
    connection::Connection,
    list,
    moment::{Begin, parse_begin, parse_time_ms},
    read, versions, write,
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
    pub(crate) connection: Connection,
    /// Print JSON, one value per line.
    #[arg(long, global = true)]
    pub json: bool,
    /// The command to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The command to run.
#[derive(Subcommand)]
pub(crate) enum Command {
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
    /// List the applications of the cluster.
    List(list::List),
    /// Print the committed records of a topic.
    ///
    /// It reads one partition after another. It recognizes JSON, text, big-endian numbers, windowed keys, and Avro,
    /// Protobuf and JSON Schema with a registry, which a settings file can also name. In internal topics it omits
    /// progress markers and unwraps ordered records, table updates, foreign-key messages, journals and the results of a
    /// follower.
    ///
    /// A topic does not record its encoding, so this is a guess. `--key-format`, `--value-format` and `--window`
    /// override it. Other bytes, such as the rows of rolling features, are printed as hexadecimal.
    Read(read::Read),
    /// Send the rows of a JSON Lines or CSV file to a topic.
    ///
    /// The fields of each value are sorted by name, and fractions have the precision of an `f64`. The command warns if
    /// the topic's retention may delete the records immediately.
    Write(write::Write),
    /// Compare the results of a follower with those of the live version.
    ///
    /// Streams are matched by key and timestamp; among several results, equal values are matched first. Replies are
    /// matched by correlation ID. Neither is compared from before the last promotion, nor are requests that the live
    /// version has rejected. Of a table, only the last value of each key counts, and keys that change while the command
    /// runs are left out.
    ///
    /// The range of each topic is printed. It begins after `--since`, after the cut-over of a warm start, and where the
    /// journal, the output and the follower's results are still whole. It ends with what either version has written
    /// when the command reads it. The other gets `--timeout` (30 s) to reach that point, or the command exits with 3.
    /// It also exits with 3 if nothing was compared.
    ///
    /// It reads all retained results into temporary files (`TMPDIR`). Memory holds about 64 MiB of them, or all with
    /// one key and timestamp.
    ///
    /// The record cache of a table skips other updates in each version. If its topic is not compacted, name it with
    /// `--table`.
    ///
    /// Headers and partitions are not compared, except for the error of a reply. A stream whose topic has
    /// `LogAppendTime` is rejected.
    ///
    /// Only `--topic` selects an output downstream of an async call that the follower skips, or a topic of `to_dynamic`
    /// or of dead letters that the follower has never written.
    ///
    /// Records of other producers, and the reply to a retry that has missed its deadline, count as only live.
    ///
    /// If the journal does not cover a horizon, the follower's early results differ. Leave them out with `--since`.
    Compare(compare::Compare),
    /// Make a follower the live version of its service.
    ///
    /// The plan says if a rollback undoes corrections. If the command is interrupted, repeat it.
    Promote(versions::Promote),
    /// Stop a version that is not live, and delete its data.
    ///
    /// The version must not have followers. Its group and internal topics are deleted, except for
    /// `APP-millstream-versions` and the positions topic of the first version.
    Retire(versions::Retire),
}

/// Arguments of `reset`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Reset {
    /// The application ID.
    #[arg(value_name = "APP")]
    pub(crate) application: String,
    /// Where to restart: earliest, latest, a time (2026-01-31T12:00:00Z) or a duration before now (2h).
    #[arg(long, value_name = "WHERE", default_value = "earliest", value_parser = parse_begin)]
    pub(crate) from: Begin,
    /// Also delete the application's local state in this directory; other applications are not affected.
    #[arg(long, value_name = "DIR")]
    pub(crate) state_dir: Option<PathBuf>,
    /// Delete this internal topic as well, although neither the manifest nor the group lists it; may be repeated.
    #[arg(long, value_name = "TOPIC")]
    pub(crate) internal_topic: Vec<String>,
    /// Reset although the state cannot be rebuilt, because input has been deleted or would be skipped.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Only show what would be done.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Skip the confirmation prompt.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Override --from for one input topic, for example prices=earliest for a table; may be repeated.
    #[arg(long, value_name = "TOPIC=WHERE", value_parser = parse_topic_begin)]
    pub(crate) topic_from: Vec<(String, Begin)>,
}

fn parse_topic_begin(text: &str) -> Result<(String, Begin), String> {
    let (topic, position) = text
        .split_once('=')
        .ok_or("expected TOPIC=WHERE, such as prices=earliest")?;
    Ok((topic.to_owned(), parse_begin(position)?))
}

/// Dead letter commands.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum DeadLetters {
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
    /// A replayed record has its original timestamp. If an operator drops it as late, it becomes a dead letter again, with
    /// `had-effects` if another operator has used it.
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
        #[command(flatten)]
        options: ReplayOptions,
    },
}

// A doc comment would replace the description of `replay` in the help.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct ReplayOptions {
    /// Also replay records whose effects are unknown: dead letters from earlier versions or Kafka Streams.
    #[arg(long)]
    pub(crate) include_unknown: bool,
    /// Also replay records that are older than the retention of their topic, which can delete them at once.
    #[arg(long)]
    pub(crate) accept_expired: bool,
    /// Also replay records that already changed state or output, repeating their effects; implies --include-unknown.
    #[arg(long)]
    pub(crate) force: bool,
}

/// Selects the dead letters.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Filter {
    /// The dead letter topic.
    pub(crate) topic: String,
    /// Only records whose error kind or message contains this text.
    #[arg(long, value_name = "TEXT")]
    pub(crate) error: Option<String>,
    /// Only records with this key.
    #[arg(long)]
    pub(crate) key: Option<String>,
    /// Only records at or after this time: 2026-01-31T12:00:00Z, or 2h for the last two hours.
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    pub(crate) since: Option<i64>,
    /// Only records before this time.
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    pub(crate) until: Option<i64>,
}

/// Topology commands.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum Topology {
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
