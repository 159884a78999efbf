//! The complete command line.
//!
//! [`Arguments`] and the types in it are public and exhaustive, so adding a field or variant would be a breaking
//! change. Additional options and commands are therefore defined here, in private types.
use std::ffi::OsString;

use clap::{Args, CommandFactory, FromArgMatches, Subcommand};
use millstream::{StreamsConfig, cluster::Cluster};

use crate::{
    arguments::Arguments,
    compare,
    connection::{self, Connection},
    failure::{Exit, Failure},
    list,
    moment::{Begin, parse_begin},
    read,
    terminal::Terminal,
    versions, write,
};

/// A parsed command line, including the options that [`Arguments`] does not have.
pub struct Invocation {
    json: bool,
    action: Action,
}

enum Action {
    Public(Arguments, Options),
    Private(Connection, PrivateCommand),
}

#[derive(Subcommand)]
enum PrivateCommand {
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

impl PrivateCommand {
    fn run(&self, cluster: &dyn Cluster, config: &StreamsConfig, terminal: &mut Terminal<'_>) -> Result<Exit, Failure> {
        match self {
            Self::List(list) => list.run(cluster, terminal)?,
            Self::Read(read) => read.run(cluster, config, terminal)?,
            Self::Compare(compare) => return compare.run(cluster, config, terminal),
            Self::Promote(promote) => promote.run(cluster, terminal)?,
            Self::Retire(retire) => retire.run(cluster, terminal)?,
            Self::Write(write) => write.run(cluster, terminal)?,
        }
        Ok(Exit::Done)
    }
}

#[derive(Default)]
pub(crate) struct Options {
    pub(crate) reset: ResetOptions,
    pub(crate) replay: ReplayOptions,
}

// `ResetOptions` and `ReplayOptions` have no doc comment, because clap would use it as the subcommand's description.
#[derive(Args, Default)]
pub(crate) struct ResetOptions {
    /// Override --from for one input topic, for example prices=earliest for a table; may be repeated.
    #[arg(long, value_name = "TOPIC=WHERE", value_parser = parse_topic_begin)]
    pub(crate) topic_from: Vec<(String, Begin)>,
}

#[derive(Args, Clone, Copy, Default)]
pub(crate) struct ReplayOptions {
    /// Also replay records whose effects are unknown: dead letters from earlier versions or Kafka Streams.
    #[arg(long)]
    pub(crate) include_unknown: bool,
    /// Also replay records that already changed state or output, repeating their effects; implies --include-unknown.
    #[arg(long)]
    pub(crate) force: bool,
}

fn parse_topic_begin(text: &str) -> Result<(String, Begin), String> {
    let (topic, position) = text
        .split_once('=')
        .ok_or("expected TOPIC=WHERE, such as prices=earliest")?;
    Ok((topic.to_owned(), parse_begin(position)?))
}

impl Invocation {
    /// Parses a command line whose first word is the name of the program.
    ///
    /// # Errors
    /// Fails for invalid arguments, and for `--help` and `--version`.
    pub fn try_parse_from(words: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Self, clap::Error> {
        let matches = PrivateCommand::augment_subcommands(Arguments::command())
            .mut_subcommand("reset", ResetOptions::augment_args)
            .mut_subcommand("dead-letters", |command| {
                command.mut_subcommand("replay", ReplayOptions::augment_args)
            })
            .try_get_matches_from(words)?;
        let json = matches.get_flag("json");
        if matches.subcommand_name().is_some_and(PrivateCommand::has_subcommand) {
            let command = PrivateCommand::from_arg_matches(&matches)?;
            let action = Action::Private(Connection::from_arg_matches(&matches)?, command);
            return Ok(Self { json, action });
        }
        let mut options = Options::default();
        if let Some(reset) = matches.subcommand_matches("reset") {
            options.reset = ResetOptions::from_arg_matches(reset)?;
        }
        let dead_letters = matches.subcommand_matches("dead-letters");
        if let Some(replay) = dead_letters.and_then(|matches| matches.subcommand_matches("replay")) {
            options.replay = ReplayOptions::from_arg_matches(replay)?;
        }
        let action = Action::Public(Arguments::from_arg_matches(&matches)?, options);
        Ok(Self { json, action })
    }

    /// Returns whether JSON output was requested.
    pub fn json(&self) -> bool {
        self.json
    }

    /// Runs the command on the cluster that the command line names.
    ///
    /// # Errors
    /// Same as [`run_arguments`](crate::run_arguments).
    pub fn run(&self, terminal: &mut Terminal<'_>) -> Result<Exit, Failure> {
        match &self.action {
            Action::Public(arguments, options) => crate::connect_and_dispatch(arguments, options, terminal),
            Action::Private(connection, command) => {
                let config = connection.config()?;
                command.run(&connection::cluster(&config)?, &config, terminal)
            }
        }
    }

    /// Runs the command on the given cluster.
    ///
    /// # Errors
    /// Same as [`run`](crate::run).
    pub fn run_on(&self, cluster: &dyn Cluster, terminal: &mut Terminal<'_>) -> Result<Exit, Failure> {
        match &self.action {
            Action::Public(arguments, options) => crate::dispatch(cluster, &arguments.command, options, terminal),
            Action::Private(connection, command) => command.run(cluster, &connection.config()?, terminal),
        }
    }
}
