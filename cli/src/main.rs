//! The entry point of the `millstream` tool.
use std::{
    io::{self, BufRead, IsTerminal, Write},
    process::ExitCode,
};

use clap::Parser;
use millstream_cli::{Arguments, Exit, Terminal};
use tracing_subscriber::filter::LevelFilter;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // The library reports ignored settings and failing logins as warnings.
    let log = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::WARN)
        .with_writer(io::stderr);
    log.with_ansi(false).with_target(false).without_time().init();
    let mut input = io::stdin().lock();
    let is_interactive = input.is_terminal() && !arguments.json;
    let mut terminal = Terminal {
        out: &mut io::stdout().lock(),
        answers: is_interactive.then_some(&mut input as &mut dyn BufRead),
        json: arguments.json,
        is_watched: io::stdout().is_terminal() && !arguments.json,
    };
    let exit = arguments.run(&mut terminal).unwrap_or_else(|failure| {
        if failure.exit != Exit::Done {
            let _ = writeln!(io::stderr(), "millstream: {failure}");
        }
        failure.exit
    });
    ExitCode::from(exit as u8)
}
