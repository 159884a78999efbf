//! Type-checks the library, the demo and the tests of `--quick` for macOS and Windows.
use std::env;
use std::path::Path;
use std::process::Command;

use crate::run::{self, Result};
use crate::{conda, lean, paths, toolchain, workspace};

const TARGETS: [&str; 2] = ["aarch64-apple-darwin", "x86_64-pc-windows-msvc"];

pub(super) fn check() -> Result {
    // A standard library needs the compiler of the same release, and conda-forge lacks some releases for some targets.
    let mut packages = vec![format!("rust>={}", toolchain::MINIMUM_VERSION)];
    packages.extend(TARGETS.map(|target| format!("rust-std-{target}")));
    let home = conda::environment(&format!("rust-{}-platforms", toolchain::MINIMUM_VERSION), &packages);
    if home.is_none() {
        run::run(Command::new("rustup").args(["target", "add"]).args(TARGETS))?;
    }
    let check = || cargo_check(home.as_deref());
    run::run(lean::select_all(
        check().args(["--no-default-features", "--all-targets"]),
    ))?;
    run::run(check().arg("--package=millstream"))
}

/// Returns `cargo check` for both targets, with the compiler in `toolchain` if that is given.
fn cargo_check(toolchain: Option<&Path>) -> Command {
    let mut cargo = run::cargo();
    cargo.args(["check", "--locked", "--keep-going"]);
    cargo.env("CARGO_TARGET_DIR", paths::target().join("platforms"));
    cargo.envs(toolchain.map(|home| ("RUSTC", home.join("bin/rustc"))));
    // The targets' system headers are not installed, and RocksDB's C API is the same on all 64-bit platforms.
    cargo.env("BINDGEN_EXTRA_CLANG_ARGS", format!("--target={}", toolchain::host()));
    // Warnings fail `--quick`, and code that only another platform uses causes these.
    cargo.env(
        "RUSTFLAGS",
        env::var("RUSTFLAGS").unwrap_or_default() + " -Dunused_imports -Dunused_mut -Ddead_code",
    );
    run::compile_quickly(&mut cargo);
    for target in TARGETS {
        workspace::skip_c_libraries(cargo.args(["--target", target]), target);
    }
    cargo
}
