//! Replays a file of card payments through two rules, and compares the alerts with its fraud labels.
#![expect(clippy::print_stdout, reason = "the report is the program's output")]
mod columns;
mod rules;
mod tally;

use std::{path::PathBuf, process::ExitCode, sync::mpsc};

use clap::Parser;
use millstream::replay::Replay;
use millstream_examples_common::{BoxError, log::log_to_terminal, setup::PARTITIONS};
use millstream_files::{FileInput, TimeUnit};

use crate::{columns::Columns, rules::Payment, tally::TallyOutput};

/// Finds fraud in a file of card payments, without a broker.
#[derive(Parser)]
struct Arguments {
    /// A CSV, JSON Lines or Parquet file, a directory, or a quoted pattern such as '2025/*.csv.gz'.
    file: PathBuf,
    #[command(flatten)]
    columns: Columns,
    /// The format of times that are not ISO 8601, such as '%d/%m/%Y %H:%M'.
    #[arg(long, value_name = "FORMAT")]
    time_format: Option<String>,
    /// The unit of times that are numbers: d, h, s, ms, us or ns (default: detected).
    #[arg(long, value_name = "UNIT")]
    time_unit: Option<TimeUnit>,
    /// The delimiter of CSV (default: detected).
    #[arg(long, value_name = "CHARACTER")]
    delimiter: Option<char>,
    /// The decimal mark of CSV: . or , (default: detected).
    #[arg(long, value_name = "CHARACTER")]
    decimal_mark: Option<char>,
    /// The line of the CSV header (default: detected).
    #[arg(long, value_name = "NUMBER")]
    header_line: Option<u64>,
}

impl Arguments {
    fn input(&self) -> FileInput<Payment> {
        let mut input = FileInput::open(&self.file).sort();
        input = self.time_format.iter().fold(input, FileInput::time_format);
        input = self.time_unit.into_iter().fold(input, FileInput::time_unit);
        input = self.delimiter.into_iter().fold(input, FileInput::delimiter);
        input = self.decimal_mark.into_iter().fold(input, FileInput::decimal_mark);
        self.header_line.into_iter().fold(input, FileInput::header_line)
    }
}

fn main() -> ExitCode {
    log_to_terminal();
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}", with_flags(&error.to_string()));
            ExitCode::FAILURE
        }
    }
}

/// Rewrites an error of `millstream-files` for command-line users. Option names such as `time_format` become flags such
/// as `--time-format`. Advice that would require a code change is removed.
fn with_flags(error: &str) -> String {
    let error = error.replace(
        " or the field's type, or install a deserialization handler that skips the row",
        "",
    );
    let options = ["time_format", "time_unit", "delimiter", "decimal_mark", "header_line"];
    options.iter().fold(error, |error, option| {
        error.replace(&format!("`{option}`"), &format!("`--{}`", option.replace('_', "-")))
    })
}

fn run(arguments: &Arguments) -> Result<(), BoxError> {
    let input = arguments.input();
    let chosen = arguments.columns.choose(&input.columns()?)?;
    println!("columns    {chosen}");
    println!("rules      {}", rules::description());
    let input = input
        .key_column(chosen.card)
        .time_column(chosen.time)
        .column("amount", chosen.amount);
    let input = chosen
        .label
        .iter()
        .fold(input, |input, label| input.column("label", label));
    let (sender, receiver) = mpsc::channel();
    let report = Replay::new(&rules::topology()?)
        .partitions(PARTITIONS)
        .input(rules::PAYMENTS, input)
        .output(rules::VERDICTS, TallyOutput::new(sender))
        .run()?;
    let tally = receiver.try_recv()?;
    let seconds = report.elapsed.as_secs_f64();
    println!(
        "payments   {} read and {} checked in {seconds:.1} s",
        report.read, tally.checked
    );
    println!("alerts     {}", tally.alerts);
    if chosen.label.is_some() {
        println!("{}", tally.quality());
    }
    Ok(())
}
