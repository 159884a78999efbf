//! Runs the same workloads on Millstream and Kafka Streams, and compares their costs and outputs.
#![expect(clippy::print_stdout, reason = "the results are the program's output")]
mod bare;
mod broker;
mod engine;
mod harness;
mod instance;
mod latency;
mod measurement;
mod options;
mod pair;
mod relay;
mod report;
mod small;
mod topologies;
mod workloads;

use clap::Parser;
use millstream_bench::{BoxError, digest, input, recommendations::load_clicks};

use broker::Broker;
use engine::Engine;
use harness::Harness;
use options::Options;

fn main() -> Result<(), BoxError> {
    match std::env::args().nth(1).as_deref() {
        Some(instance::ARGUMENT) => return instance::serve(),
        Some(latency::ARGUMENT) => return latency::run(),
        Some(small::ARGUMENT) => return small::run(),
        _ => {}
    }
    let mut options = Options::parse();
    if options.against.is_some() {
        options.engines = vec![Engine::OtherBuild, Engine::Millstream];
        // Each build gets half of a core, and should commit as many records at a time as it does alone.
        options.commit_ms = options.commit_ms.saturating_mul(2);
    }
    let workloads = options.workloads()?;
    options.clicks.as_deref().map(load_clicks).transpose()?;
    let broker = Broker::start(options.partitions, 1, |config| config)?;
    let report = Harness::start(&options, &workloads, broker)?.run_all(&workloads);
    report.print(&options)
}
