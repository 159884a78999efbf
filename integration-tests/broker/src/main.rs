//! Starts and stops a Kafka cluster for manual use and benchmarks. Invoked by `cargo xtask broker`.
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use millstream_test_broker::{ServerConfig, Version, start_detached, stop_detached};

#[derive(Parser)]
#[command(about = "Starts and stops Apache Kafka on loopback")]
struct Arguments {
    #[command(subcommand)]
    command: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Start brokers in the background.
    Start {
        /// The number of brokers, from 1 to 3.
        #[arg(long, default_value_t = 1)]
        brokers: usize,
        /// Port of the first broker; the others follow.
        #[arg(long, default_value_t = 9092)]
        port: u16,
        /// The Apache Kafka version, 2.8 or newer.
        #[arg(long, default_value_t)]
        version: Version,
        /// Use a larger heap and full JIT compilation, for benchmarks.
        #[arg(long)]
        measuring: bool,
        /// A broker setting, NAME=VALUE; may be repeated.
        #[arg(long = "property", value_name = "NAME=VALUE")]
        properties: Vec<String>,
    },
    /// Stop the brokers and delete their data.
    Stop,
}

#[expect(clippy::print_stdout, reason = "what the command is for")]
fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Verb::Start {
            brokers,
            port,
            version,
            measuring,
            properties,
        } => {
            let mut config = ServerConfig::new(brokers).first_port(port).version(version);
            if measuring {
                config = config.for_measuring();
            }
            for property in &properties {
                let Some((name, value)) = property.split_once('=') else {
                    eprintln!("--property takes NAME=VALUE, not {property}");
                    return ExitCode::FAILURE;
                };
                config = config.property(name, value);
            }
            start_detached(&config).map(|cluster| {
                let pids: Vec<String> = cluster.pids.iter().map(u32::to_string).collect();
                println!("bootstrap={}", cluster.bootstrap);
                println!("pids={}", pids.join(","));
                println!("directory={}", cluster.dir.display());
            })
        }
        Verb::Stop => stop_detached().map(|count| println!("stopped {count} broker(s)")),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
