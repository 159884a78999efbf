//! Checks that every public item of each released commit is still there.
use crate::run::{self, Result};
use crate::{paths, workspace};

const AS_JSON: &str = "-Z unstable-options --output-format json --cap-lints allow";
const TOOL: &str = "millstream-api";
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
    let packages = workspace::published_packages()?;
    let names: Vec<&str> = packages.iter().map(|package| package.name.as_str()).collect();
    let mut rustdoc = workspace::with_all_features("doc", &[])?;
    rustdoc.env("RUSTDOC", paths::root().join("xtask/api/rustdoc.sh"));
    rustdoc.env("RUSTDOCFLAGS", rustdoc_flags);
    // `--examples` enables the features of development dependencies, so that the builds of the tests are reused.
    run::run(rustdoc.args(["--lib", "--examples", "--no-deps"]))?;
    run::run(workspace::test_build("build", &[TOOL]).args(["--bins", "--examples"]))?;
    let json = |name: &&str| paths::target().join(format!("doc/{}.json", name.replace('-', "_")));
    let mut tool = run::command_for(&paths::target().join("debug").join(TOOL));
    run::run(tool.args(arguments).args(names.iter().map(json)))
}
