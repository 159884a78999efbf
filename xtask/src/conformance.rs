//! `cargo xtask conformance PATH...`: compares Millstream with the recorded behaviour of Kafka Streams.
use std::path::PathBuf;

use clap::Args;

use crate::run::{self, Result, program_for_tests};

/// The directory of the repository's cases.
pub(crate) const CASES: &str = "integration-tests/conformance/cases";

/// Options of `conformance`.
#[derive(Args)]
pub(crate) struct Options {
    /// Case files, folders, JSONL files.
    #[arg(default_value = CASES)]
    paths: Vec<PathBuf>,
    /// Print the actual results instead of comparing.
    #[arg(long)]
    print: bool,
}

pub(crate) fn run(options: &Options) -> Result {
    let mut command = program_for_tests("conformance")?;
    if options.print {
        command.arg("--print");
    }
    // Paths are relative to the user's working directory, but the program runs in the repository root.
    for path in &options.paths {
        let absolute = std::env::current_dir().map_err(|e| e.to_string())?.join(path);
        command.arg(if absolute.exists() { absolute } else { path.clone() });
    }
    run::run(&mut command)
}
