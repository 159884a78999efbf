//! The build without C and C++: which packages, with what, and how many crates it may compile.
//!
//! It is the first thing that a new user waits for. Its output goes to where `cargo xtask` itself was compiled, because most of
//! what that needs is needed here, too.
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use crate::paths;
use crate::run::{Result, default_env, output};

/// The package of the default demo.
pub(crate) const DEMO: &str = "millstream-examples-fraud";
/// The demo may compile so many crates, the workspace's own included: each costs every new user time, before they have seen anything.
const MOST: usize = 132;
/// Those that the checks begin with. Schemas are not among them: what reads their languages takes a minute to compile, and is the same
/// in the build with everything.
const PACKAGES: [&str; 15] = [
    "millstream-record",
    "millstream-cluster",
    "millstream-kafka",
    "millstream-memory",
    "millstream-api",
    "millstream-state",
    "millstream-dsl",
    "millstream-core",
    "millstream",
    "millstream-cli",
    "millstream-examples",
    "millstream-examples-common",
    "millstream-examples-fraud",
    "millstream-test-broker",
    "xtask",
];
/// What they have besides, without C and C++.
const FEATURES: &str =
    "millstream/http,millstream/metrics,millstream/opentelemetry,millstream/toml,millstream-examples/http";
/// Crates that compile C or C++, or look for libraries that somebody else has compiled.
const FOREIGN: [&str; 4] = ["cc", "cmake", "bindgen", "pkg-config"];

/// The cargo that started us, in the repository, with build output where it puts it by itself.
pub(crate) fn plain_cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(paths::root());
    cargo
}

/// Where that is.
pub(crate) fn target() -> PathBuf {
    let told = std::env::var_os("CARGO_TARGET_DIR").filter(|dir| !dir.is_empty());
    paths::root().join(told.unwrap_or_else(|| "target".into()))
}

/// A subcommand of cargo, without default features.
fn cargo(subcommand: &str) -> Command {
    let mut cargo = plain_cargo();
    // Incremental state makes the first build a third slower, and enabling it later would compile everything again.
    default_env(&mut cargo, "CARGO_INCREMENTAL", "0");
    default_env(&mut cargo, "CARGO_PROFILE_DEV_DEBUG", "0");
    cargo.args([subcommand, "--locked", "--no-default-features"]);
    cargo
}

/// The same on one package.
pub(crate) fn cargo_on(subcommand: &str, package: &str) -> Command {
    let mut command = cargo(subcommand);
    command.args(["--package", package]);
    command
}

/// A subcommand on every package that has such a build.
pub(crate) fn cargo_on_all(subcommand: &str) -> Command {
    let mut command = cargo(subcommand);
    command.args(["--features", FEATURES]);
    for package in PACKAGES {
        command.args(["--package", package]);
    }
    command
}

/// Builds a program of a package with some of its features and runs it; what is added are its arguments.
pub(crate) fn program(package: &str, name: &str, features: &[&str]) -> Command {
    let mut command = cargo_on("run", package);
    command.args(["--bin", name]);
    command.args(features.iter().flat_map(|feature| ["--features", feature]));
    command.arg("--");
    command
}

/// Counts what the demo compiles.
pub(crate) fn check() -> Result<Vec<String>> {
    let mut tree = cargo_on("tree", DEMO);
    tree.args(["--edges", "normal,build", "--prefix", "none"]);
    Ok(findings(&output(&mut tree)?))
}

/// `tree`: a line `name version ...` for each place of a crate.
fn findings(tree: &str) -> Vec<String> {
    let crates: BTreeSet<(&str, &str)> = tree
        .lines()
        .filter_map(|line| {
            let mut words = line.split_whitespace();
            Some((words.next()?, words.next()?))
        })
        .collect();
    let mut findings: Vec<String> = crates
        .iter()
        .filter(|(name, _)| FOREIGN.contains(name))
        .map(|(name, _)| {
            format!("Cargo.toml: a build without default features must not compile C, but it has `{name}`")
        })
        .collect();
    if crates.len() > MOST {
        findings.push(format!(
            "Cargo.toml: the demo compiles {} crates; {MOST} at most, so that a new user does not wait",
            crates.len()
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_crates_and_those_that_compile_c_are_found() {
        let lines = |count: usize| -> String { (0..count).map(|n| format!("crate-{n} v1.0.0\n")).collect() };
        assert_eq!(findings(&lines(MOST)), Vec::<String>::new());
        assert_eq!(
            findings(&(lines(5).repeat(MOST))),
            Vec::<String>::new(),
            "a crate counts once"
        );
        assert_eq!(findings(&lines(MOST + 1)).len(), 1);
        assert_eq!(findings("zstd-sys v2.0.0\ncc v1.2.0 (*)\n").len(), 1);
    }
}
