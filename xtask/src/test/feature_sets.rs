//! The step `Check`: type checks of the code that the test build does not compile.
//!
//! Each set of cargo features compiles most dependencies again. So what the tests omit is added to a set that is needed
//! anyway, the build without RocksDB and librdkafka.
use std::process::Command;

use crate::run::{self, Result};
use crate::test_programs::Build;
use crate::{connectors, lean, toolchain, workspace};

/// The packages with code that only this step compiles.
pub(super) const PARTLY_BUILT: [&str; 4] = [
    "millstream-bench",
    connectors::PACKAGE,
    "millstream-pipelines",
    "millstream-test-broker",
];

/// The targets of the test build's features that no test needs.
const BENCHMARKS: &str = "--bench=* --examples --bin=backfill --bin=compare --bin=drill --bin=exact --bin=lists \
    --bin=queries";

/// `test_build` builds the workspace with the features of the tests.
pub(super) fn check(mut test_build: Command) -> Result {
    test_build.args(BENCHMARKS.split(' '));
    // Every other build enables `http` and `toml`, so it would miss code of the demo that wrongly needs them.
    let mut demo = lean::cargo_on("check", lean::DEMO);
    toolchain::lint_only_adapters(&mut demo);
    for mut cargo in [test_build, pure_rust_with_adapters(), demo] {
        Build::of(&mut cargo)?.deny_warnings()?;
    }
    Ok(())
}

fn pure_rust_with_adapters() -> Command {
    let mut cargo = run::cargo();
    workspace::select_checked(cargo.arg("check")).arg("--all-targets");
    run::compile_quickly(toolchain::lint_only_adapters(&mut cargo));
    workspace::skip_c_libraries(&mut cargo, toolchain::host());
    cargo
}
