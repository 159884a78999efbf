//! Tests and benchmarks every source and sink adapter against its real server.
use std::process::Command;

use crate::prerequisites::{self, Need};
use crate::run::{self, Result};
use crate::test_programs::Build;
use crate::{conda, toolchain};

pub(crate) const PACKAGE: &str = "millstream-connectors";
const RABBITMQ: &str = "4.2.5";
pub(crate) const ADAPTERS: [&str; 6] = ["activemq", "postgres", "pulsar", "rabbitmq", "redis", "sqs"];

/// Installs the tools and the packaged servers. Maven fetches the other servers.
fn ensure_prerequisites() -> Result {
    use Need::{Compiler, Java, JavaCompiler, Maven, PgBouncer, Postgres, Protoc, RabbitMq, Redis};
    prerequisites::ensure(&[
        Compiler,
        Protoc,
        Java,
        JavaCompiler,
        Maven,
        PgBouncer,
        Postgres,
        RabbitMq,
        Redis,
    ])
}

/// Returns a cargo command for only the connectors package. On the whole workspace, the adapters would change the
/// features of shared dependencies, and RocksDB and librdkafka would be compiled again.
fn cargo(subcommand: &str) -> Command {
    let mut cargo = run::cargo();
    cargo.args([subcommand, "--locked", "--package", PACKAGE]);
    cargo
}

fn debug_cargo(subcommand: &str) -> Command {
    let mut cargo = cargo(subcommand);
    run::compile_quickly(toolchain::use_clippy(&mut cargo));
    cargo
}

pub(crate) fn test() -> Result {
    ensure_prerequisites()?;
    let with_all = |subcommand| {
        let mut cargo = debug_cargo(subcommand);
        cargo.arg("--all-features");
        cargo
    };
    let build = Build::of(with_all("build").arg("--all-targets"))?;
    build.deny_warnings()?;
    build.deny_unbuilt_tests(&["connectors/tests"])?;
    // Check each feature alone. A user enables one adapter, which must not need the dependencies of another adapter.
    for adapter in ADAPTERS {
        Build::of(debug_cargo("check").args(["--features", adapter]))?.deny_warnings()?;
    }
    run::run(
        with_all("doc")
            .arg("--no-deps")
            .env("RUSTDOCFLAGS", toolchain::rustdoc_flags()),
    )?;
    // Two at a time, because each test starts its own servers.
    let arguments = ["--no-fail-fast", "--", "--test-threads=2"];
    run::run(with_all("test").args(arguments))?;
    // Debian has RabbitMQ 3, whose defaults and quorum queues differ.
    let home = conda::environment(
        &format!("rabbitmq-{RABBITMQ}"),
        &[format!("rabbitmq-server={RABBITMQ}")],
    );
    let home = home.ok_or("cannot install RabbitMQ 4 from conda-forge; this needs micromamba, mamba or conda")?;
    let script = home.join("lib/rabbitmq/sbin/rabbitmq-server");
    run::run(
        with_all("test")
            .env("MILLSTREAM_TEST_RABBITMQ", script)
            .args(["--test", "rabbitmq"])
            .args(arguments),
    )
}

/// Prints the rate of the adapters whose benchmarks match `filter`.
pub(crate) fn bench(filter: Option<&str>, messages: Option<usize>) -> Result {
    ensure_prerequisites()?;
    let tests = |arguments: &[&str]| {
        let mut tests = cargo("test");
        tests
            .args(["--release", "--all-features", "--tests", "--"])
            .args(arguments);
        tests.envs(messages.map(|count| ("MILLSTREAM_BENCH_MESSAGES", count.to_string())));
        println!("> {}", run::command_line(&tests));
        run::output(&mut tests)
    };
    let list = tests(&["--list"])?;
    let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
    // Skip the file adapter. It is only an example, and has no client library to compare with.
    let (names, mut rows) = (names.filter(|name| !name.contains("file_")), Vec::new());
    for name in names.filter(|name| name.ends_with("::benchmark") && name.contains(filter.unwrap_or_default())) {
        let output = tests(&["--exact", name, "--nocapture"])?;
        let row = output.lines().find(|line| line.starts_with("| "));
        let row = row.ok_or(format!("{name} printed no result"))?;
        println!("{row}");
        rows.push(row.to_owned());
    }
    if rows.is_empty() {
        return Err("no benchmark of an adapter matches the filter".to_owned());
    }
    println!("Messages per second. Each is the median of three rounds.\n");
    println!("| Adapter | Runtime | Bare loop | Share |\n|---|---|---|---|");
    println!("{}", rows.join("\n"));
    Ok(())
}
