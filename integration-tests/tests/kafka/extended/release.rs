//! Builds a test program against an earlier release from the Git history.
use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, PoisonError},
};

use millstream_integration_tests::kafka::cache_dir;

/// The commit that has the source of the programs. That source compiles against every release that the tests build.
const PROGRAMS: &str = "8dcc7d3c";
const SOURCES: &str = "integration-tests/src/bin";

/// Returns the path of the program. `main` is its source file in `src/bin`. `MILLSTREAM_TEST_RELEASED_APP` names a prebuilt one.
pub(super) fn build(commit: &str, main: &str) -> PathBuf {
    build_with(commit, (main, None), "")
}

/// Like `build`, for a program of one file that the release does not have.
pub(super) fn build_source(commit: &str, name: &str, source: &str) -> PathBuf {
    build_with(commit, (&format!("{name}.rs"), Some(source)), "")
}

/// Like `build`, with the adapters for PostgreSQL and Redis. The release's `millstream` tool is built beside the program.
pub(super) fn build_with_sinks_and_tool(commit: &str, main: &str) -> PathBuf {
    let additions = r#"
        millstream-connectors = { path = "../millstream/connectors", features = ["postgres", "redis"] }
        millstream-cli = { path = "../millstream/cli", default-features = false }
        [[bin]]
        name = "millstream"
        path = "../millstream/cli/src/main.rs"
        "#;
    build_with(commit, (main, None), additions)
}

/// `additions` follows the dependencies in the manifest.
fn build_with(commit: &str, (main, source): (&str, Option<&str>), additions: &str) -> PathBuf {
    // The programs of one release share a directory.
    static BUILDING: Mutex<()> = Mutex::new(());
    if let Some(prebuilt) = env::var_os("MILLSTREAM_TEST_RELEASED_APP") {
        return prebuilt.into();
    }
    let _alone = BUILDING.lock().unwrap_or_else(PoisonError::into_inner);
    let directory = cache_dir().unwrap().join(format!("release-{commit}"));
    let (library, app) = (directory.join("millstream"), directory.join("app"));
    extract(commit, ".", &library);
    extract(PROGRAMS, SOURCES, &app);
    let name = main.split(['/', '.']).next().unwrap();
    let main = app.join(SOURCES).join(main);
    if let Some(source) = source {
        fs::write(&main, source).unwrap();
    }
    let manifest = format!(
        r#"
        [workspace]
        [package]
        name = "released-app"
        edition = "2024"
        [[bin]]
        name = {name:?}
        path = {main:?}
        [dependencies]
        millstream = {{ path = "../millstream", default-features = false, features = ["rocksdb"] }}
        clap = {{ version = "4", features = ["derive"] }}
        serde = {{ version = "1", features = ["derive"] }}
        serde_json = "1"
        tokio = {{ version = "1", features = ["rt-multi-thread"] }}
        tracing-subscriber = {{ version = "0.3", default-features = false, features = ["fmt"] }}
        {additions}
        [profile.dev]
        debug = false
        incremental = false
        "#
    );
    fs::write(app.join("Cargo.toml"), manifest).unwrap();
    fs::copy(library.join("Cargo.lock"), app.join("Cargo.lock")).unwrap();
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(&app).env_remove("RUSTC_WORKSPACE_WRAPPER");
    run(cargo.args(["build", "--quiet", "--target-dir", "target"]));
    app.join("target/debug").join(name)
}

/// `git archive` gives the files the commit's modification time, so extracting them again causes no rebuild.
fn extract(commit: &str, path: &str, target: &Path) {
    fs::create_dir_all(target).unwrap();
    let (root, archive) = (
        Path::new(env!("CARGO_MANIFEST_DIR")).join(".."),
        target.with_extension("tar"),
    );
    let mut git = Command::new("git");
    run(git
        .current_dir(root)
        .args(["archive", "-o"])
        .arg(&archive)
        .args([commit, path]));
    run(Command::new("tar").current_dir(target).arg("-xf").arg(&archive));
}

fn run(command: &mut Command) {
    assert!(
        command.status().unwrap().success(),
        "{command:?} failed; building a release needs the full Git history"
    );
}
