//! Runs commands, printing each with its duration and naming it in errors.
use std::ffi::OsString;
use std::fmt::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::{paths, rocksdb};

pub(crate) type Result<T = ()> = std::result::Result<T, String>;

/// The cargo features for crash points and injected bugs. They have no effect until a test activates a point or a bug.
pub(crate) const FAULT_FEATURES: &str = "millstream-integration-tests/failpoints,millstream-integration-tests/mutants";

/// Features that need nothing but Rust, and are checked in every build.
pub(crate) const RUST_FEATURES: &str = "millstream/http,millstream/metrics,millstream/opentelemetry,millstream/toml,\
     millstream/msgpack,millstream-examples/http,millstream-examples/schemas,millstream-schemas/avro,\
     millstream-schemas/protobuf,millstream-examples-fraud/files";

/// Parquet with zstd, which compiles C.
pub(crate) const PARQUET_FEATURES: &str = "millstream-examples-fraud/parquet,millstream-files/zstd";

/// Returns a command for the cargo that started xtask. It runs in the repository, with the shared target directory.
pub(crate) fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo
        .current_dir(paths::root())
        .env("CARGO_TARGET_DIR", paths::target());
    // Remove the variables that `cargo run` set for xtask. Build scripts watch them, so alternating between xtask and
    // a direct `cargo` command would cause rebuilds.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    cargo
}

/// Returns a cargo subcommand for an optimised build of the whole workspace.
///
/// The command always selects the whole workspace and the same features, even to build one program. Another selection
/// would change the features of dependencies, and RocksDB and librdkafka would be compiled again.
pub(crate) fn cargo_on_workspace(subcommand: &str) -> Command {
    let mut command = cargo();
    command.args([subcommand, "--profile", "release", "--locked", "--workspace"]);
    command.args(["--features", RUST_FEATURES, "--features", PARQUET_FEATURES]);
    command
}

/// Like `cargo_on_workspace`, for tests. Uses a prebuilt RocksDB, or a less optimised one that compiles 25 % faster.
pub(crate) fn cargo_for_tests(subcommand: &str) -> Command {
    let mut command = cargo_on_workspace(subcommand);
    rocksdb::link(&mut command);
    command.args(["--config", "profile.release.package.librocksdb-sys.opt-level=1"]);
    command
}

/// Builds programs for fault tests. Simulation, mutation and chaos tests share this build.
pub(crate) fn cargo_for_faults(programs: &[&str]) -> Command {
    let mut command = cargo_for_tests("build");
    command.args(["--features", FAULT_FEATURES]);
    command.args(programs.iter().flat_map(|name| ["--bin", name]));
    command
}

pub(crate) fn with_low_priority(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.arg("-n19").arg(command.get_program()).args(command.get_args());
    nice.current_dir(command.get_current_dir().unwrap_or(".".as_ref()));
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    nice
}

/// Sets an environment variable, unless the user has set it.
pub(crate) fn default_env(command: &mut Command, variable: &str, value: &str) {
    command.env(variable, std::env::var_os(variable).unwrap_or_else(|| value.into()));
}

/// Makes a debug build of tests as short as possible. All builds that share C libraries need the same settings, or each
/// one would compile those libraries and their dependents again.
pub(crate) fn compile_quickly(cargo: &mut Command) {
    default_env(cargo, "CARGO_PROFILE_DEV_DEBUG", "0");
    default_env(cargo, "CARGO_INCREMENTAL", "0");
    // librdkafka ignores the profile and would be compiled with `-O2 -g`.
    default_env(cargo, "CFLAGS", "-O0 -g0");
}

/// Returns the environment variables that a command sets.
pub(crate) fn variables(command: &Command) -> Vec<(OsString, OsString)> {
    let set = command.get_envs();
    set.filter_map(|(name, value)| Some((name.into(), value?.into())))
        .collect()
}

/// Builds a program of the workspace and returns a command that runs it in the repository.
pub(crate) fn program(name: &str) -> Result<Command> {
    run(cargo_on_workspace("build").args(["--bin", name]))?;
    Ok(built_program(name))
}

/// Like `program`, with the link-time optimisation that the manual recommends.
pub(crate) fn program_for_comparisons(name: &str) -> Result<Command> {
    run(cargo_on_workspace("build").args(["--bin", name, "--config", "profile.release.lto=true"]))?;
    Ok(built_program(name))
}

/// Like `program`, with the build settings for tests.
pub(crate) fn program_for_tests(name: &str) -> Result<Command> {
    run(cargo_for_tests("build").args(["--bin", name]))?;
    Ok(built_program(name))
}

/// Returns the arguments after `cargo xtask TASK`, for a program that has the same options.
pub(crate) fn task_arguments() -> impl Iterator<Item = OsString> {
    std::env::args_os().skip(2)
}

pub(crate) fn built_program(name: &str) -> Command {
    command_for(&paths::target().join("release").join(name))
}

/// Returns a command that runs a program in the repository, with the RocksDB library that it may need.
pub(crate) fn command_for(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(paths::root());
    rocksdb::set_search_path(&mut command);
    command
}

pub(crate) fn command_line(command: &Command) -> String {
    let program = command.get_program().to_string_lossy();
    let mut text = program.rsplit('/').next().unwrap_or(&program).to_owned();
    for argument in command.get_args() {
        let _ = write!(text, " {}", argument.to_string_lossy());
    }
    text
}

/// Runs a command with inherited standard streams.
pub(crate) fn run(command: &mut Command) -> Result {
    println!("> {}", command_line(command));
    let start = Instant::now();
    let status = command
        .status()
        .map_err(|e| format!("{}: {e}", command_line(command)))?;
    println!("  {:.1} s", start.elapsed().as_secs_f64());
    if status.success() {
        Ok(())
    } else {
        Err(format!("`{}` ended with {status}", command_line(command)))
    }
}

/// Runs a command and returns its standard output. Standard error is inherited.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let out = command
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|e| format!("{}: {e}", command_line(command)))?;
    if !out.status.success() {
        return Err(format!(
            "`{}` ended with {}:\n{}",
            command_line(command),
            out.status,
            String::from_utf8_lossy(&out.stdout)
        ));
    }
    Ok(String::from_utf8_lossy(&out.stdout).into_owned())
}

/// Runs a command whose output matters only when it fails.
pub(crate) fn run_quietly(command: &mut Command) -> Result {
    capture_output(command).map(drop)
}

/// Runs a command and returns its standard output. If it fails, the error contains its standard output and error.
pub(crate) fn capture_output(command: &mut Command) -> Result<String> {
    let out = command.stdin(Stdio::null()).output();
    let out = out.map_err(|e| format!("{}: {e}", command_line(command)))?;
    if out.status.success() {
        return Ok(String::from_utf8_lossy(&out.stdout).into_owned());
    }
    let printed = [out.stdout, out.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    Err(format!(
        "`{}` ended with {}:\n{printed}",
        command_line(command),
        out.status
    ))
}

/// Returns whether a command exists and succeeds, discarding its output.
pub(crate) fn succeeds(program: &str, arguments: &[&str]) -> bool {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}
