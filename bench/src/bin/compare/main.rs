//! Runs the same workloads on Millstream, Kafka Streams and Flink, and compares their costs and outputs.
#![expect(clippy::print_stdout, reason = "the results are the program's output")]
mod broker;
mod digest;
mod engine;
mod harness;
mod input;
mod instance;
mod options;
mod relay;
mod report;
mod topologies;
mod usage;
mod workloads;

use std::time::{Duration, Instant};

use clap::Parser;
use millstream_bench::BoxError;

use harness::Harness;
use options::Options;
use report::Report;

fn main() -> Result<(), BoxError> {
    if std::env::args().nth(1).as_deref() == Some(instance::ARGUMENT) {
        return instance::serve();
    }
    let (options, began) = (Options::parse(), Instant::now());
    let workloads = options.workloads()?;
    let mut harness = Harness::start(&options, &workloads)?;
    harness.warm_up(&workloads);
    let mut report = Report::default();
    let mut durations = vec![Duration::ZERO; workloads.len()];
    // Rounds spread a slow period of the machine over the workloads, so that the median removes it.
    for round in 1..=options.runs {
        for (workload, duration) in workloads.iter().zip(&mut durations) {
            let fits = began.elapsed() + *duration < options.time_limit();
            if round > 1 && (workload.once || !fits) {
                continue;
            }
            let start = Instant::now();
            for &engine in options.engines.iter().filter(|engine| workload.runs_on(**engine)) {
                if !report.gave_up(workload, engine) {
                    let outcome = harness.run(workload, engine, options.records(workload));
                    for line in report.add(workload, engine, outcome) {
                        println!("[{:4} s] run {round}: {line}", began.elapsed().as_secs());
                    }
                }
            }
            *duration = start.elapsed();
        }
    }
    println!("\n{options}\n\n{}", report.tables());
    if report.is_sound() {
        Ok(())
    } else {
        Err("a run failed or outputs differ; see the tables".into())
    }
}
