//! Checks that every public item of each released commit is still there.
use crate::lean;
use crate::paths;
use crate::run::{self, Result, cargo_for_tests};

/// The suffixes of the library crates' names.
const CRATES: [&str; 10] = [
    "", "_state", "_dsl", "_schemas", "_record", "_cluster", "_kafka", "_memory", "_core", "_files",
];
const AS_JSON: &str = "-Z unstable-options --output-format json --cap-lints allow";
const BASELINES: &str = "xtask/api/baseline";

pub(crate) fn check() -> Result {
    // Include hidden items. An item that a release made public must keep existing, even if it is now `#[doc(hidden)]`.
    run_on_api(&format!("{AS_JSON} --document-hidden-items"), &[BASELINES])
}

/// Records the current API as that of `release`. Hidden items are internal, so they are left out.
pub(crate) fn record(release: &str) -> Result {
    run_on_api(AS_JSON, &["--write", &format!("{BASELINES}/{release}")])
}

fn run_on_api(rustdoc_flags: &str, arguments: &[&str]) -> Result {
    let mut rustdoc = cargo_for_tests("doc");
    rustdoc.env("RUSTDOC", paths::root().join("xtask/api/rustdoc.sh"));
    rustdoc.args(["--features", "millstream/mutants,millstream/failpoints"]);
    run::run(rustdoc.env("RUSTDOCFLAGS", rustdoc_flags).args(["--lib", "--no-deps"]))?;
    let files = CRATES.map(|name| paths::target().join(format!("doc/millstream{name}.json")));
    let mut tool = lean::program("millstream-api", "millstream-api", &[]);
    run::run(tool.args(arguments).args(files))
}
