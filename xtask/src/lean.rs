//! The lean build, which compiles no C or C++: its packages, its features, and a limit on its number of crates.
//!
//! This is the first build that a new user waits for. It shares the target directory of `cargo xtask` itself, because
//! most of their dependencies are the same.
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use crate::run::{Result, default_env, output};
use crate::{connectors, paths};

/// The package of the default demo.
pub(crate) const DEMO: &str = "millstream-examples-fraud";
/// The maximum number of crates in the demo, including the workspace's own. Each one delays a new user's first run.
const MAX_CRATES: usize = 144;
/// The packages of the lean build. The schemas crate is excluded, because its parsers take a minute to compile and the
/// full build checks the same code.
const PACKAGES: [&str; 14] = [
    "millstream-record",
    "millstream-cluster",
    "millstream-kafka",
    "millstream-memory",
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
/// The features of those packages that need no C or C++.
const FEATURES: &str =
    "millstream/http,millstream/metrics,millstream/opentelemetry,millstream/toml,millstream-examples/http";
/// Crates that compile C or C++, or search for prebuilt libraries.
const NATIVE_BUILD_CRATES: [&str; 4] = ["cc", "cmake", "bindgen", "pkg-config"];

const ADAPTER_CLIENTS: [&str; 5] = ["fe2o3-amqp", "lapin", "pulsar", "redis", "tokio-postgres"];

/// Returns a command for the cargo that started xtask. It runs in the repository, with the default target directory.
pub(crate) fn plain_cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(paths::root());
    cargo
}

/// Returns cargo's default target directory.
pub(crate) fn target() -> PathBuf {
    let configured = std::env::var_os("CARGO_TARGET_DIR").filter(|dir| !dir.is_empty());
    paths::root().join(configured.unwrap_or_else(|| "target".into()))
}

/// Returns a cargo subcommand without default features.
fn cargo(subcommand: &str) -> Command {
    let mut cargo = plain_cargo();
    // Incremental state makes the first build a third slower, and enabling it later would compile everything again.
    default_env(&mut cargo, "CARGO_INCREMENTAL", "0");
    default_env(&mut cargo, "CARGO_PROFILE_DEV_DEBUG", "0");
    cargo.args([subcommand, "--locked", "--no-default-features"]);
    cargo
}

/// Like `cargo`, for one package.
pub(crate) fn cargo_on(subcommand: &str, package: &str) -> Command {
    let mut command = cargo(subcommand);
    command.args(["--package", package]);
    command
}

/// Like `cargo`, for all packages of the pure Rust build.
pub(crate) fn cargo_on_all(subcommand: &str) -> Command {
    let mut command = cargo(subcommand);
    if cfg!(windows) {
        // Windows cannot replace the executable of the running xtask.
        command.env("CARGO_TARGET_DIR", target().join("quick"));
    }
    select_all(&mut command);
    command
}

/// Adds the packages and features of the pure Rust build to a cargo command without default features.
pub(crate) fn select_all(cargo: &mut Command) -> &mut Command {
    cargo.args(["--features", FEATURES]);
    cargo.args(PACKAGES.map(|package| format!("--package={package}")))
}

/// Returns a command that builds and runs a package's program with these features. Further arguments go to the program.
pub(crate) fn program(package: &str, name: &str, features: &[&str]) -> Command {
    let mut command = cargo_on("run", package);
    // Debug assertions lengthen the first build. The tests run the same code with them.
    default_env(&mut command, "CARGO_PROFILE_DEV_DEBUG_ASSERTIONS", "false");
    command.args(["--bin", name]);
    command.args(features.iter().flat_map(|feature| ["--features", feature]));
    command.arg("--");
    command
}

/// Checks the dependencies of the demo and of the connectors.
pub(crate) fn check() -> Result<Vec<String>> {
    let tree = |package| output(cargo_on("tree", package).args(["--edges", "normal,build", "--prefix", "none"]));
    let mut all = findings(&tree(DEMO)?);
    all.extend(connector_findings(&tree("millstream")?, &tree(connectors::PACKAGE)?));
    Ok(all)
}

/// Returns the name and version of each crate in the output of `cargo tree`, which has a line for each occurrence.
fn crates(tree: &str) -> BTreeSet<(&str, &str)> {
    let words = tree.lines().map(str::split_whitespace);
    words.filter_map(|mut words| words.next().zip(words.next())).collect()
}

/// Checks that the connectors crate adds no dependency to `millstream` while no adapter is enabled. The arguments are
/// the output of `cargo tree` for `millstream`, and for the connectors crate without features.
fn connector_findings(library: &str, without_adapters: &str) -> Vec<String> {
    let (library, without_adapters) = (crates(library), crates(without_adapters));
    let is_unwanted = |found: &&(&str, &str)| {
        ADAPTER_CLIENTS.contains(&found.0) || (!library.contains(*found) && found.0 != connectors::PACKAGE)
    };
    let unwanted = without_adapters.iter().filter(is_unwanted);
    unwanted
        .map(|(name, _)| format!("connectors/Cargo.toml: `{name}` is compiled without any adapter; make it optional"))
        .collect()
}

fn findings(tree: &str) -> Vec<String> {
    let crates = crates(tree);
    let mut findings: Vec<String> = crates
        .iter()
        .filter(|(name, _)| NATIVE_BUILD_CRATES.contains(name))
        .map(|(name, _)| {
            format!("Cargo.toml: a build without default features must not compile C, but it has `{name}`")
        })
        .collect();
    if crates.len() > MAX_CRATES {
        findings.push(format!(
            "Cargo.toml: the demo compiles {} crates; {MAX_CRATES} at most, so that a new user does not wait",
            crates.len()
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adapter_dependency_in_the_default_build_is_reported() {
        let own = "millstream-connectors v0.1.0\ntokio v1.0.0\n";
        assert_eq!(connector_findings("tokio v1.0.0", own), Vec::<String>::new());
        assert_eq!(connector_findings("tokio v1.0.0", &format!("{own}url v2.0.0")).len(), 1);
        assert_eq!(connector_findings("redis v1.0.0", "redis v1.0.0").len(), 1);
    }

    #[test]
    fn excess_crates_and_native_builds_are_reported() {
        let lines = |count: usize| -> String { (0..count).map(|n| format!("crate-{n} v1.0.0\n")).collect() };
        assert_eq!(findings(&lines(MAX_CRATES)), Vec::<String>::new());
        assert_eq!(
            findings(&(lines(5).repeat(MAX_CRATES))),
            Vec::<String>::new(),
            "a crate counts once"
        );
        assert_eq!(findings(&lines(MAX_CRATES + 1)).len(), 1);
        assert_eq!(findings("zstd-sys v2.0.0\ncc v1.2.0 (*)\n").len(), 1);
    }
}
