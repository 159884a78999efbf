//! `cargo xtask bench`: micro-benchmarks, operator costs and comparisons with Kafka Streams.
mod binary;
mod build_time;
mod criterion;
mod instructions;
mod operators;
mod replay;
mod standalone;
mod statistics;
mod tables;

use clap::{Args, Subcommand};

use crate::prerequisites::{self, Need};
use crate::run::{self, Result, cargo_on_workspace, program_for_comparisons};
use crate::{test_programs::Build, workspace};

const WITH_KAFKA_STREAMS: &[Need] = &[
    Need::Compiler,
    Need::Make,
    Need::Libclang,
    Need::Java,
    Need::JavaCompiler,
    Need::Maven,
];

/// Options of `bench`.
#[derive(Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    what: Option<Benchmark>,
    /// Passed on to criterion.
    #[arg(last = true)]
    arguments: Vec<String>,
}

#[derive(Args)]
#[command(disable_help_flag = true)]
struct ForwardedArguments {
    /// Passed on to the benchmark; `--help` lists them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

#[derive(Subcommand)]
enum Benchmark {
    /// Records lost in back-fills, with and without ordering and on Kafka Streams, and the cost of ordering.
    Backfill(ForwardedArguments),
    /// The same workloads on Kafka Streams and on Millstream, run in turn with the same broker and data.
    Peer(ForwardedArguments),
    /// Each source and sink through the runtime, compared with a bare loop on the same client.
    Connectors {
        /// Only the adapters with this in their name, such as `redis`.
        filter: Option<String>,
        /// Messages per measurement (default: depends on the server).
        #[arg(long)]
        messages: Option<usize>,
    },
    /// What restarts and failures of instances and brokers cost an ordinary service, beside Kafka Streams.
    Drill(ForwardedArguments),
    /// The CPU time and latency of `StreamsBuilder::exact()` compared with `like_kafka_streams()`.
    Exact(ForwardedArguments),
    /// Whether ten times the size costs ten times the CPU time, within `memory_bytes`, for each operator and store.
    Growth(ForwardedArguments),
    /// The time from a request to its committed reply, with `commit_when_idle` and on Kafka Streams.
    Latency(ForwardedArguments),
    /// Recommendation lists by query from two instances, one of which is killed.
    Lists(ForwardedArguments),
    /// Interactive queries and their effect on processing.
    Queries {
        /// Passed on to the benchmark; `-- --help` lists its options.
        #[arg(last = true)]
        arguments: Vec<String>,
    },
    /// A replay of rolling features compared with DuckDB's window functions, from Parquet to Parquet.
    Replay(ForwardedArguments),
    /// The traffic of `exact()` and `like_kafka_streams()` with many partitions.
    Scale(ForwardedArguments),
    /// A small application at ordinary rates, beside Kafka Streams.
    Small(ForwardedArguments),
    /// The best and median time of each kind of operator.
    Operators(operators::Options),
    /// Instructions per record of operators, counted by valgrind.
    Instructions(instructions::Options),
    /// The CPU time and the LLVM IR that an application takes to compile, compared with a released commit.
    Build(build_time::Options),
}

pub(crate) fn run(options: &Options) -> Result {
    match &options.what {
        Some(Benchmark::Backfill(forwarded)) => with_kafka_streams("backfill", None, forwarded),
        Some(Benchmark::Latency(forwarded)) => with_kafka_streams("compare", Some("latency"), forwarded),
        Some(Benchmark::Peer(forwarded)) => with_kafka_streams("compare", None, forwarded),
        Some(Benchmark::Connectors { filter, messages }) => crate::connectors::bench(filter.as_deref(), *messages),
        Some(Benchmark::Small(forwarded)) => with_kafka_streams("compare", Some("small"), forwarded),
        Some(Benchmark::Drill(ForwardedArguments { arguments })) => {
            prerequisites::ensure(WITH_KAFKA_STREAMS)?;
            run::run(run::program_for_tests("drill")?.args(arguments))
        }
        Some(Benchmark::Exact(ForwardedArguments { arguments })) => {
            prerequisites::ensure(&[Need::Compiler, Need::Make, Need::Libclang, Need::Java, Need::Maven])?;
            // Both sides are the same program, so link-time optimisation would only slow down the build.
            run::run(run::program("exact")?.args(arguments))
        }
        Some(Benchmark::Growth(ForwardedArguments { arguments })) => {
            prerequisites::ensure(&[Need::Compiler, Need::Make, Need::Libclang, Need::Java, Need::Maven])?;
            run::run(run::program("growth")?.args(arguments))
        }
        Some(Benchmark::Lists(ForwardedArguments { arguments })) => {
            prerequisites::ensure(&[Need::Compiler, Need::Make, Need::Libclang, Need::Java, Need::Maven])?;
            run::run(program_for_comparisons("lists")?.args(arguments))
        }
        Some(Benchmark::Queries { arguments }) => {
            prerequisites::ensure(&[Need::Compiler, Need::Make, Need::Libclang])?;
            run::run(program_for_comparisons("queries")?.args(arguments))
        }
        Some(Benchmark::Replay(ForwardedArguments { arguments })) => replay::run(arguments),
        Some(Benchmark::Scale(ForwardedArguments { arguments })) => {
            prerequisites::ensure(&[Need::Compiler, Need::Make, Need::Libclang, Need::Java, Need::Maven])?;
            // It counts and waits, so the build of the tests is fast enough.
            let build = Build::of(workspace::test_build("build", &[]).args(["--bin=apps", "--examples"]))?;
            run::run(build.binary("apps")?.arg("scale").args(arguments))
        }
        Some(Benchmark::Operators(options)) => operators::run(options),
        Some(Benchmark::Instructions(options)) => instructions::run(options),
        Some(Benchmark::Build(options)) => build_time::run(options),
        None => run_criterion(&options.arguments),
    }
}

fn with_kafka_streams(name: &str, suite: Option<&str>, forwarded: &ForwardedArguments) -> Result {
    prerequisites::ensure(WITH_KAFKA_STREAMS)?;
    run::run(program_for_comparisons(name)?.args(suite).args(&forwarded.arguments))
}

fn run_criterion(arguments: &[String]) -> Result {
    prerequisites::ensure(&[Need::Compiler, Need::Make, Need::Libclang])?;
    // Select by pattern, because `--benches` would also run the test harness of every library.
    run::run(cargo_on_workspace("bench").args(["--bench", "*", "--"]).args(arguments))
}
