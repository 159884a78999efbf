//! The commands of the `millstream` tool as functions. Each works on any [`Cluster`], including the in-process one.
#![forbid(unsafe_code)]
mod admin;
mod arguments;
mod compare;
mod connection;
mod connectors;
mod dead_letters;
mod describe;
mod escape;
mod failure;
mod internal_topics;
mod invocation;
mod keyed_lines;
mod lag;
mod list;
mod moment;
mod read;
mod reset;
mod role;
mod terminal;
mod topic_limits;
mod topology;
mod versions;
mod visibility;
mod waker;
mod write;

use millstream::cluster::Cluster;

use crate::invocation::Options;
pub use crate::{
    arguments::{Arguments, Command, DeadLetters, Filter, Reset, Topology},
    connection::Connection,
    failure::{Exit, Failure},
    invocation::Invocation,
    moment::Begin,
    terminal::Terminal,
};

/// Connects to the cluster and runs the command in the arguments.
///
/// # Errors
/// Same as [`run`]. Also fails if the connection settings are invalid.
pub fn run_arguments(arguments: &Arguments, terminal: &mut Terminal<'_>) -> Result<Exit, Failure> {
    connect_and_dispatch(arguments, &Options::default(), terminal)
}

fn connect_and_dispatch(
    arguments: &Arguments,
    options: &Options,
    terminal: &mut Terminal<'_>,
) -> Result<Exit, Failure> {
    // Comparing files needs no cluster.
    if let Command::Topology(command) = &arguments.command {
        return topology::run(command, terminal);
    }
    dispatch(&arguments.connection.open()?, &arguments.command, options, terminal)
}

/// Runs one command on a cluster.
///
/// # Errors
/// A failure with the exit code and a message.
pub fn run(cluster: &dyn Cluster, command: &Command, terminal: &mut Terminal<'_>) -> Result<Exit, Failure> {
    dispatch(cluster, command, &Options::default(), terminal)
}

fn dispatch(
    cluster: &dyn Cluster,
    command: &Command,
    options: &Options,
    terminal: &mut Terminal<'_>,
) -> Result<Exit, Failure> {
    match command {
        Command::Describe { application } => describe::run(cluster, application, terminal)?,
        Command::Lag { application, watch } => lag::run(cluster, application, *watch, terminal)?,
        Command::Reset(reset) => reset::run(cluster, reset, &options.reset, terminal)?,
        Command::DeadLetters(command) => dead_letters::run(cluster, command, options.replay, terminal)?,
        Command::Topology(command) => return topology::run(command, terminal),
    }
    Ok(Exit::Done)
}
