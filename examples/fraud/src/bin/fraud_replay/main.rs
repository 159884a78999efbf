//! Replays a file of card payments through two rules, and compares the alerts with its fraud labels.
#![expect(clippy::print_stdout, reason = "the report is the program's output")]
mod advice;
mod arguments;
mod columns;
mod payments;
mod report;
mod rules;
mod tally;

use std::{
    process::ExitCode,
    sync::{atomic::Ordering::Relaxed, mpsc},
};

use clap::Parser;
use millstream::replay::Replay;
use millstream_examples_common::{BoxError, log::log_to_terminal, setup::PARTITIONS};

use crate::{
    arguments::Arguments,
    payments::{Layout, Payments},
    tally::TallyOutput,
};

fn main() -> ExitCode {
    log_to_terminal();
    let arguments = Arguments::parse();
    let result = match Layout::detect(&arguments) {
        Ok(layout) => run(&arguments, &layout).map_err(|error| advice::explain(&error.to_string(), Some(&layout))),
        Err(error) => Err(advice::explain(&error.to_string(), None)),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments, layout: &Layout) -> Result<(), BoxError> {
    println!("columns    {}", layout.chosen);
    println!("rules      {}", rules::description());
    let payments = Payments::open(arguments, &layout.chosen)?;
    let skipped = payments.skipped.clone();
    let (sender, receiver) = mpsc::channel();
    let replay = Replay::new(&rules::topology()?)
        .partitions(PARTITIONS)
        .input(rules::PAYMENTS, payments)
        .output(rules::VERDICTS, TallyOutput::new(sender, arguments.alert_file()?))
        .run()?;
    let tally = receiver.try_recv()?;
    report::print_payments(&tally, replay.read, skipped.load(Relaxed), replay.elapsed);
    report::print_alerts(&tally, arguments.output.as_deref());
    if layout.chosen.label.is_some() {
        report::print_quality(&tally);
    }
    report::print_warnings(&tally);
    Ok(())
}
