//! Recommendations: see the module `recommendations` of this crate.
use std::process::ExitCode;

use clap::Parser;
use millstream_examples::{log::log_to_terminal, recommendations};
use millstream_files::flags::FileFlags;

#[tokio::main]
async fn main() -> ExitCode {
    log_to_terminal();
    let Err(error) = recommendations::run(&recommendations::Arguments::parse()).await else {
        return ExitCode::SUCCESS;
    };
    eprintln!("error: {}", FileFlags::name_in(&error.to_string()));
    ExitCode::FAILURE
}
