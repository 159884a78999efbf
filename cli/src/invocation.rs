//! The complete command line.
//!
//! Programs can construct [`Arguments`] and its parts literally, so those cannot gain fields. Further options are
//! defined here, with private fields.
use std::ffi::OsString;

use clap::{Args, CommandFactory, FromArgMatches};
use millstream::cluster::Cluster;

use crate::{
    arguments::Arguments,
    failure::{Exit, Failure},
    moment::{Begin, begin},
    terminal::Terminal,
};

/// A parsed command line, including the options that [`Arguments`] does not have.
pub struct Invocation {
    arguments: Arguments,
    options: Options,
}

#[derive(Default)]
pub(crate) struct Options {
    pub(crate) reset: ResetOptions,
    pub(crate) replay: ReplayOptions,
}

// No doc comments on these two: clap would replace the description of the subcommand with them.
#[derive(Args, Default)]
pub(crate) struct ResetOptions {
    /// Override --from for one input topic, for example prices=earliest for a table; may be repeated.
    #[arg(long, value_name = "TOPIC=WHERE", value_parser = topic_begin)]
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

fn topic_begin(text: &str) -> Result<(String, Begin), String> {
    let (topic, position) = text
        .split_once('=')
        .ok_or("expected TOPIC=WHERE, such as prices=earliest")?;
    Ok((topic.to_owned(), begin(position)?))
}

impl Invocation {
    /// Parses a command line whose first word is the name of the program.
    ///
    /// # Errors
    /// Fails for invalid arguments, and for `--help` and `--version`.
    pub fn try_parse_from(words: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Self, clap::Error> {
        let matches = Arguments::command()
            .mut_subcommand("reset", ResetOptions::augment_args)
            .mut_subcommand("dead-letters", |command| {
                command.mut_subcommand("replay", ReplayOptions::augment_args)
            })
            .try_get_matches_from(words)?;
        let mut options = Options::default();
        if let Some(reset) = matches.subcommand_matches("reset") {
            options.reset = ResetOptions::from_arg_matches(reset)?;
        }
        let dead_letters = matches.subcommand_matches("dead-letters");
        if let Some(replay) = dead_letters.and_then(|matches| matches.subcommand_matches("replay")) {
            options.replay = ReplayOptions::from_arg_matches(replay)?;
        }
        let arguments = Arguments::from_arg_matches(&matches)?;
        Ok(Self { arguments, options })
    }

    /// Returns whether JSON output was requested.
    pub fn json(&self) -> bool {
        self.arguments.json
    }

    /// Runs the command on the cluster that the command line names.
    ///
    /// # Errors
    /// Same as [`run_arguments`](crate::run_arguments).
    pub fn run(&self, terminal: &mut Terminal<'_>) -> Result<Exit, Failure> {
        crate::connect_and_dispatch(&self.arguments, &self.options, terminal)
    }

    /// Runs the command on the given cluster.
    ///
    /// # Errors
    /// Same as [`run`](crate::run).
    pub fn run_on(&self, cluster: &dyn Cluster, terminal: &mut Terminal<'_>) -> Result<Exit, Failure> {
        crate::dispatch(cluster, &self.arguments.command, &self.options, terminal)
    }
}
