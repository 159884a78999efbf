//! The Rust toolchain in use, and how strictly its lints count.
use std::process::Command;
use std::sync::LazyLock;

use crate::{paths, run};

/// The oldest supported version. The code is free of its warnings.
pub(crate) const MINIMUM_VERSION: &str = env!("CARGO_PKG_RUST_VERSION");

fn property(name: &str) -> &'static str {
    static PROPERTIES: LazyLock<String> = LazyLock::new(|| run::output(run::cargo().arg("-vV")).unwrap_or_default());
    let value = PROPERTIES
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.unwrap_or_default()
}

/// Returns the target triple of this machine.
pub(crate) fn host() -> &'static str {
    property("host")
}

/// Returns whether a warning fails a check. Each Rust release adds and widens lints, which must not fail the tests of an
/// unchanged clone.
pub(crate) fn denies_warnings() -> bool {
    !is_newer(property("release"), MINIMUM_VERSION)
}

fn is_newer(version: &str, other: &str) -> bool {
    let minor = |version: &str| version.split('.').nth(1)?.parse::<u32>().ok();
    minor(version) > minor(other)
}

/// Compiles the workspace's crates with Clippy, so that lints need no second build.
pub(crate) fn use_clippy(cargo: &mut Command) -> &mut Command {
    use_wrapper(cargo, "xtask/compile-for-tests")
}

/// Like [`use_clippy`], but only for the crates with code that the test build does not lint.
pub(crate) fn lint_only_adapters(cargo: &mut Command) -> &mut Command {
    use_wrapper(cargo, "xtask/compile-for-checks")
}

fn use_wrapper<'a>(cargo: &'a mut Command, script: &str) -> &'a mut Command {
    if !denies_warnings() {
        // Some lints are errors by default.
        cargo.args(["--config", "build.rustflags=['--cap-lints=warn']"]);
    }
    let compiler = match cfg!(unix) {
        true => paths::root().join(script),
        false => "clippy-driver".into(),
    };
    cargo.env("RUSTC_WORKSPACE_WRAPPER", compiler)
}

pub(crate) fn rustdoc_flags() -> &'static str {
    if denies_warnings() {
        "-D warnings"
    } else {
        "--cap-lints warn"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_minor_version_is_newer() {
        assert!(
            ["1.96.0", "1.100.0", "1.97.0-nightly"]
                .iter()
                .all(|version| is_newer(version, "1.95"))
        );
        assert!(!["1.95.0", "1.95.1", ""].iter().any(|version| is_newer(version, "1.95")));
    }
}
