//! `cargo xtask bench replay`: installs DuckDB and runs `bench/replay/compare.py`.
use std::process::Command;

use crate::paths;
use crate::prerequisites::{self, Need};
use crate::run::{self, Result, command_for, program_for_comparisons};

const DUCKDB: &str = "duckdb==2.0.1";

pub(super) fn run(arguments: &[String]) -> Result {
    prerequisites::ensure(&[Need::Compiler, Need::Make, Need::Libclang, Need::Python])?;
    let ours = program_for_comparisons("card_features")?;
    let environment = paths::cache().join("duckdb");
    run::run(Command::new("python3").args(["-m", "venv"]).arg(&environment))?;
    let python = environment.join("bin/python");
    run::run(Command::new(&python).args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", DUCKDB]))?;
    let mut compare = command_for(&python);
    compare.arg(paths::root().join("bench/replay/compare.py"));
    // `--file` is relative to the user's directory.
    run::run(compare.arg(ours.get_program()).args(arguments).current_dir("."))
}
