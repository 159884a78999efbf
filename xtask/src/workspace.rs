//! The packages of the workspace, and the cargo features of its debug builds.
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::run::{self, FAULT_FEATURES, PARQUET_FEATURES, RUST_FEATURES, Result};
use crate::{connectors, lean, rocksdb, toolchain};

/// The package that makes every selection of packages share one build.
pub(crate) const UNIFY: &str = "millstream-unify";

const TEST_FEATURES: [&str; 4] = [
    RUST_FEATURES,
    FAULT_FEATURES,
    PARQUET_FEATURES,
    "millstream-connectors/redis",
];

/// The features that the step `Check` adds to the pure Rust build, because the tests run without them.
const CHECKED_FEATURES: &str = "millstream/jemalloc,millstream-test-broker/containers,millstream-pipelines/_adapters,\
    millstream-connectors/_postgres-tests,millstream-connectors/_rabbitmq-tests";

/// The only feature that cannot be checked without a further system package. Its bindings are generated from headers.
pub(crate) const KERBEROS: &str = "kerberos";

/// C libraries whose crates include their bindings, by the crates' `links` keys.
const C_LIBRARIES: [&str; 8] = ["bzip2", "jemalloc", "lz4", "openssl", "rdkafka", "sasl2", "z", "zstd"];

pub(crate) struct Package {
    pub(crate) name: String,
    /// Relative to the repository.
    pub(crate) dir: PathBuf,
    features: Vec<String>,
    is_published: bool,
}

impl Package {
    /// Returns a cargo argument for each feature.
    pub(crate) fn feature_arguments(&self) -> impl Iterator<Item = String> {
        self.features
            .iter()
            .map(|feature| format!("--features={}/{feature}", self.name))
    }
}

pub(crate) fn metadata() -> Result<Value> {
    let text = run::output(run::cargo().args(["metadata", "--no-deps", "--format-version=1", "--locked"]))?;
    serde_json::from_str(&text).map_err(|e| format!("cargo metadata: {e}"))
}

pub(crate) fn packages() -> Result<Vec<Package>> {
    let metadata = metadata()?;
    let package = |package: &Value| {
        let dir = Path::new(package["manifest_path"].as_str()?).parent()?;
        Some(Package {
            name: package["name"].as_str()?.to_owned(),
            dir: dir.strip_prefix(metadata["workspace_root"].as_str()?).ok()?.into(),
            features: package["features"].as_object()?.keys().cloned().collect(),
            is_published: package["publish"].is_null() && package["metadata"]["release"]["release"] != false,
        })
    };
    let packages = metadata["packages"]
        .as_array()
        .and_then(|all| all.iter().map(package).collect());
    packages.ok_or_else(|| "cargo metadata lists no packages".to_owned())
}

pub(crate) fn published_packages() -> Result<Vec<Package>> {
    Ok(packages()?.into_iter().filter(|package| package.is_published).collect())
}

/// Returns a cargo command for the test build of these packages, or of all if none is given.
pub(crate) fn test_build(subcommand: &str, packages: &[&str]) -> Command {
    let mut cargo = run::cargo();
    cargo.arg(subcommand).args(selection(packages));
    cargo.args(["--config", "profile.dev.package.librocksdb-sys.opt-level=1"]);
    run::compile_quickly(toolchain::use_clippy(&mut cargo));
    // One setting for the tiers and for selected tests, so that each reuses the build of the other.
    run::default_env(&mut cargo, "CARGO_INCREMENTAL", "1");
    rocksdb::link(&mut cargo);
    cargo
}

fn selection(packages: &[&str]) -> Vec<String> {
    let mut arguments = vec!["--locked".to_owned(), format!("--features={}", TEST_FEATURES.join(","))];
    match packages {
        [] => arguments.push("--workspace".to_owned()),
        _ => arguments.extend(packages.iter().chain([&UNIFY]).map(|name| format!("--package={name}"))),
    }
    arguments
}

/// Selects the packages and features of the step `Check`.
pub(crate) fn select_checked(cargo: &mut Command) -> &mut Command {
    lean::select_all(cargo.args(["--locked", "--no-default-features", "--features", CHECKED_FEATURES]));
    cargo.args(connectors::ADAPTERS.map(|adapter| format!("--features={}/{adapter}", connectors::PACKAGE)));
    cargo.args(["--package", connectors::PACKAGE, "--package=millstream-pipelines"])
}

/// Like [`test_build`], with every feature except [`KERBEROS`], for a subcommand that links nothing.
pub(crate) fn with_all_features(subcommand: &str, packages: &[&str]) -> Result<Command> {
    let mut cargo = test_build(subcommand, packages);
    for package in self::packages()? {
        cargo.args(
            package
                .feature_arguments()
                .filter(|feature| !feature.ends_with(KERBEROS)),
        );
    }
    skip_c_libraries(&mut cargo, toolchain::host());
    Ok(cargo)
}

/// Keeps a type check from compiling the C libraries, which would take minutes and need tools for the target.
pub(crate) fn skip_c_libraries(cargo: &mut Command, target: &str) {
    cargo.args(C_LIBRARIES.map(|name| format!("--config=target.{target}.{name}.rustc-link-lib=[]")));
    // The skipped build script of `sasl2-sys` would set these.
    cargo.envs(["MAJOR", "MINOR", "STEP"].map(|part| (format!("SASL_VERSION_{part}"), "0")));
    // With a library directory, RocksDB's build script only generates the bindings.
    cargo.env("ROCKSDB_LIB_DIR", rocksdb::library_dir().unwrap_or(".".as_ref()));
    cargo.env_remove("ROCKSDB_COMPILE");
    // With the profile of the tests, this could replace the output of a build script that has compiled RocksDB.
    cargo.arg("--config=profile.dev.package.librocksdb-sys.opt-level=0");
}

/// Returns a finding for each crate to which [`UNIFY`] gives other features than the whole workspace does.
pub(crate) fn check_unification() -> Result<Vec<String>> {
    let crates = |packages| -> Result<BTreeSet<String>> {
        let mut tree = run::cargo();
        tree.args(["tree", "--prefix=none", "--color=never", "--format={p} with [{f}]"]);
        let lines = run::output(tree.args(selection(packages)))?;
        Ok(lines
            .lines()
            .map(|line| line.trim_end_matches(" (*)").to_owned())
            .collect())
    };
    let finding =
        |line| format!("xtask/unify/Cargo.toml: has {line}; add the dependency that enables its other features");
    Ok(crates(&[UNIFY])?.difference(&crates(&[])?).map(finding).collect())
}

/// Returns a finding for each feature that has code of its own, but that neither the tests nor the step `Check` enable.
pub(crate) fn check_feature_coverage(files: &[(&str, &str)]) -> Result<Vec<String>> {
    let tree = || {
        let mut tree = run::cargo();
        tree.args(["tree", "--prefix=none", "--color=never", "--format={p} ,{f},"]);
        tree
    };
    let enabled = run::output(tree().args(selection(&[])))? + &run::output(select_checked(&mut tree()))?;
    let mut findings = Vec::new();
    for Package {
        name, dir, features, ..
    } in packages()?
    {
        let lines = || enabled.lines().filter(|line| line.starts_with(&format!("{name} ")));
        for feature in features.iter().filter(|feature| *feature != KERBEROS) {
            let is_enabled = lines().any(|line| line.contains(&format!(",{feature},")));
            let is_own = |path: &str| {
                ["src", "tests"]
                    .iter()
                    .any(|part| Path::new(path).starts_with(dir.join(part)))
            };
            let condition = format!("feature = \"{feature}\"");
            // Both branches of `cfg!` are compiled in every build.
            let has_code = |text: &str| {
                text.lines()
                    .any(|line| line.contains(&condition) && !line.contains("cfg!"))
            };
            let user = files
                .iter()
                .find(|(path, text)| !is_enabled && is_own(path) && has_code(text));
            findings.extend(user.map(|(path, _)| {
                format!("{path}: `cargo xtask test` never enables `{feature}`; add it in xtask/src/workspace.rs")
            }));
        }
    }
    Ok(findings)
}
