//! The commands of the `millstream` tool. Each works on any [`Cluster`], including the in-process one.
//! They exist for the program and its tests, and are no API.
#![doc(hidden)]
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

use millstream::{StreamsConfig, cluster::Cluster};

use crate::arguments::Command;
pub use crate::{
    arguments::Arguments,
    failure::{Exit, Failure},
    terminal::Terminal,
};

impl Arguments {
    /// Runs the command on the cluster that the arguments name.
    ///
    /// # Errors
    /// Same as [`run_on`](Self::run_on). Also fails if the connection settings are invalid.
    pub fn run(&self, terminal: &mut Terminal<'_>) -> Result<Exit, Failure> {
        // Comparing files needs no cluster.
        if let Command::Topology(command) = &self.command {
            return topology::run(command, terminal);
        }
        let (cluster, config) = self.connection.open()?;
        self.dispatch(&cluster, &config, terminal)
    }

    /// Runs the command on the given cluster.
    ///
    /// # Errors
    /// A failure with the exit code and a message.
    pub fn run_on(&self, cluster: &dyn Cluster, terminal: &mut Terminal<'_>) -> Result<Exit, Failure> {
        self.dispatch(cluster, &self.connection.config()?, terminal)
    }

    fn dispatch(
        &self,
        cluster: &dyn Cluster,
        config: &StreamsConfig,
        terminal: &mut Terminal<'_>,
    ) -> Result<Exit, Failure> {
        match &self.command {
            Command::Describe { application } => describe::run(cluster, application, terminal)?,
            Command::Lag { application, watch } => lag::run(cluster, application, *watch, terminal)?,
            Command::Reset(reset) => reset::run(cluster, reset, terminal)?,
            Command::DeadLetters(command) => dead_letters::run(cluster, command, terminal)?,
            Command::Topology(command) => return topology::run(command, terminal),
            Command::List(list) => list.run(cluster, terminal)?,
            Command::Read(read) => read.run(cluster, config, terminal)?,
            Command::Write(write) => write.run(cluster, terminal)?,
            Command::Compare(compare) => return compare.run(cluster, config, terminal),
            Command::Promote(promote) => promote.run(cluster, terminal)?,
            Command::Retire(retire) => retire.run(cluster, terminal)?,
        }
        Ok(Exit::Done)
    }
}
