//! `cargo xtask broker start|stop`: runs Apache Kafka on loopback for manual use.
use clap::{Args, Subcommand};

use crate::lean;
use crate::prerequisites::{self, Need};
use crate::run::{self, Result};

/// Options of `broker`.
#[derive(Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    verb: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Start brokers in the background.
    Start {
        /// The number of brokers: 1 or 3.
        #[arg(long, default_value_t = 1)]
        brokers: usize,
        /// Port of the first broker; the others follow.
        #[arg(long, default_value_t = 9092)]
        port: u16,
        /// The Apache Kafka version, 2.8 or newer [default: the version that the tests use].
        #[arg(long)]
        version: Option<String>,
    },
    /// Stop the brokers and delete their data.
    Stop,
}

pub(crate) fn run(options: &Options) -> Result {
    prerequisites::ensure(&[Need::Java, Need::Maven])?;
    let mut command = lean::program("millstream-test-broker", "kafka_broker", &[]);
    match &options.verb {
        Action::Start { brokers, port, version } => {
            command.args(["start", "--brokers", &brokers.to_string(), "--port", &port.to_string()]);
            command.args(version.iter().flat_map(|version| ["--version", version]))
        }
        Action::Stop => command.arg("stop"),
    };
    run::run(&mut command)
}
