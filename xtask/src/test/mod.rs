//! `cargo xtask test`: runs the checks in steps. A *tier* is a set of steps: `--quick`, default or
//! `--all`.
mod feature_sets;
mod platforms;
mod selection;
mod targets;

use std::process::{Command, Stdio};

use clap::{Args, ValueEnum};

use crate::conformance::CASES;
use crate::prerequisites::{self, Need};
use crate::progress::Progress;
use crate::run::{self, Result, built_program, cargo, cargo_for_faults};
use crate::test_programs::Build;
use crate::{activity, connectors, lean, outside, paths, pipelines, simulate, tidy, toolchain, workspace};

/// Options of `test`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only the checks that need nothing but Rust.
    #[arg(long, conflicts_with = "all")]
    quick: bool,
    /// Also run the steps that need further servers or much time.
    #[arg(long)]
    all: bool,
    /// Run only these steps.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Step>,
    /// Continue after a step has failed.
    #[arg(long)]
    keep_going: bool,
    /// Start brokers with testcontainers. A container that does not start fails the run.
    #[arg(long)]
    containers: bool,
    #[command(flatten)]
    selection: selection::Selection,
}

/// The steps in the order in which they run. The default tier ends with `Check`.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd, ValueEnum)]
enum Step {
    /// `cargo fmt --check`.
    Format,
    /// The architecture rules.
    Tidy,
    /// Tests against real Kafka. They mostly wait, so the other tests compile meanwhile. `tests` selects this step too.
    Brokers,
    /// Clippy on the workspace. This also builds the tests.
    Lints,
    /// Recorded behaviour of Kafka Streams.
    Conformance,
    /// The examples in the documentation. They run during `tests` if that is selected too.
    DocTests,
    /// Unit tests, simulation, RocksDB, Parquet and the Redis adapter.
    Tests,
    /// Type checks of what the tests do not compile: benchmarks, adapters, containers, and builds with fewer features.
    Check,
    /// Clippy without RocksDB and librdkafka, and on the default demo without features.
    RustLints,
    /// Broker tests again, with TLS, SASL and an authorizer.
    Secured,
    /// Old brokers, cluster failures, large state, fault sweeps, Kerberos, Kafka Streams, the schema registry and the browser.
    Extended,
    /// The examples with PostgreSQL, Kafka Connect, RabbitMQ and Redis.
    Pipelines,
    /// Lints and tests of every source and sink, against RabbitMQ, ActiveMQ, ElasticMQ, Pulsar, Redis and PostgreSQL.
    Connectors,
    /// Long simulation runs and mutation tests.
    Simulation,
    /// Tests without RocksDB and librdkafka.
    RustTests,
    /// `cargo doc` without warnings.
    Docs,
    /// Compiler messages for invalid topologies.
    Messages,
    /// An application and the CLI outside the checkout, from a path, from git and from packages.
    Outside,
    /// A type check of the library, the demo and `--quick` for macOS and Windows.
    Platforms,
    /// Clippy and unit tests with every feature of the published crates, except the connectors.
    Features,
}

const QUICK: [Step; 4] = [Step::Format, Step::Tidy, Step::RustLints, Step::RustTests];

/// The steps `Brokers` and `Tests` skip tests whose path contains this text, and `Extended` runs only those.
const EXTENDED: &str = "extended::";

/// Extended broker tests whose path contains this text assert a tight bound in real time, so nothing runs beside them.
const TIMED: &str = "::in_real_time_";

/// The modules of broker tests that the step `Secured` skips. They either configure their own connections, or are slow
/// and send only request types that other tests cover.
const NOT_SECURED: &str = "accounts beside_kafka_streams chaos_smoke client::faults client::tls cluster_events \
    deployments harness kerberos large_state log_identity page producer providers schema_registry secured";

/// Git pathspecs of the test files that the workspace build must include. The excluded files run in other steps.
const WORKSPACE_TESTS: [&str; 15] = [
    ":(glob)**/tests/**/*.rs",
    // These have targets with `test = false`.
    "bench/src",
    "cli/src",
    "client/record",
    "files",
    "xtask/options",
    "examples",
    "integration-tests/broker/src/main.rs",
    "integration-tests/simulation/src",
    "integration-tests/src/bin",
    ":!dsl/tests/messages.rs",
    ":!examples/pipelines",
    ":!connectors/tests/postgres",
    ":!connectors/tests/queues",
    ":!connectors/tests/rabbitmq",
];

/// Arguments of `simulate`. The default tier runs the first seeds of each range.
const SIMULATIONS: [&str; 6] = [
    "--seeds 1000",
    "--seeds 500 --classic",
    "--seeds 1000 --lifecycle",
    "--seeds 3000 --combinations",
    "--seeds 500 --operators",
    "--seeds 3000 --mutants",
];

pub(crate) fn run(options: &Options) -> Result {
    prerequisites::ensure_rust_components()?;
    if options.selection.is_given() {
        return options.selection.run(options.keep_going);
    }
    let mut steps = options.steps();
    if steps.contains(&Step::Tests) {
        steps.retain(|step| *step != Step::DocTests);
    }
    if steps.is_empty() {
        return Err("none of the steps in --only belongs to --quick".to_owned());
    }
    prerequisites::ensure(&needs(&steps, options.has_kerberos()))?;
    Progress::new("test").run(&steps, options.keep_going, |step| options.run(step))
}

fn needs(steps: &[Step], has_kerberos: bool) -> Vec<Need> {
    let includes_any = |wanted: &[Step]| steps.iter().any(|step| wanted.contains(step));
    let mut needs = Vec::new();
    if steps.iter().any(|step| !QUICK.contains(step)) {
        needs.extend([Need::Compiler, Need::Make, Need::Libclang]);
        needs.extend(has_kerberos.then_some(Need::Gssapi));
    }
    if includes_any(&[Step::Brokers, Step::Tests, Step::Secured, Step::Extended]) {
        needs.extend([Need::Java, Need::Maven]);
    }
    needs.extend(includes_any(&[Step::Tests, Step::Secured, Step::Extended]).then_some(Need::Redis));
    needs.extend(includes_any(&[Step::Check, Step::Docs]).then_some(Need::Protoc));
    if includes_any(&[Step::Secured, Step::Extended]) {
        needs.extend([Need::Sqlite, Need::Python, Need::JavaCompiler, Need::Browser]);
    }
    if includes_any(&[Step::Extended]) {
        needs.extend([Need::Kerberos, Need::Postgres]);
    }
    needs.extend(includes_any(&[Step::Features]).then_some(Need::LibrdkafkaOptions));
    needs
}

impl Options {
    fn steps(&self) -> Vec<Step> {
        let mut steps = Step::value_variants().to_vec();
        steps.retain(|step| !self.quick || QUICK.contains(step));
        steps.retain(|step| match self.only.is_empty() {
            true => self.quick || self.all || *step <= Step::Check,
            false => self.only.contains(step) || (*step == Step::Brokers && self.only.contains(&Step::Tests)),
        });
        steps
    }

    /// Returns whether the test build includes Kerberos. All steps of a run share one build, because other features
    /// would compile most crates again.
    fn has_kerberos(&self) -> bool {
        self.all
            || self
                .only
                .iter()
                .any(|step| matches!(step, Step::Extended | Step::Features))
    }

    fn run(&self, step: Step) -> Result {
        let build = || Build::of(&mut self.test_build());
        match step {
            Step::Format => format(),
            Step::Tidy => tidy::run(),
            Step::Brokers => {
                // With the libraries, both cores have work while cargo waits for `millstream`.
                let build = Build::of(self.workspace("build").args(["--lib", "--test=kafka"]))?;
                let mut tests = build.broker_tests()?;
                tests.args(["--skip", EXTENDED]);
                self.run_and_prebuild(|| run::run(&mut tests), Step::Tests, &self.test_build())
            }
            Step::Lints => {
                build().and_then(|build| build.deny_warnings().and(build.deny_unbuilt_tests(&WORKSPACE_TESTS)))
            }
            Step::Conformance => conformance(&build()?),
            Step::DocTests => run::run(&mut doc_tests(self.workspace("test"))),
            Step::Tests => std::thread::scope(|scope| {
                let build = build()?;
                let has_docs = self.steps().contains(&Step::DocTests);
                let run_docs = || run::run_quietly(&mut doc_tests(self.workspace("test")));
                let docs = has_docs.then(|| scope.spawn(move || activity::named("doc tests", run_docs)));
                let tests = build.run_with(&["--skip", EXTENDED], || Ok(()));
                let docs = docs.map_or(Ok(()), |docs| {
                    docs.join().map_err(|_| "the doc test runner panicked")?
                });
                docs.and(tests)
            }),
            Step::Check => feature_sets::check(self.workspace("build")),
            Step::Secured => self.secured(&build()?),
            Step::Extended => run::run(&mut optimised_build()).and_then(|()| extended(&build()?)),
            Step::Pipelines => pipelines::run(self.workspace("test")),
            Step::Connectors => connectors::test(),
            Step::Simulation => simulations(),
            Step::RustLints => {
                let subcommand = if self.steps().contains(&Step::RustTests) {
                    "build"
                } else {
                    "check"
                };
                Build::of(&mut pure_rust_build(subcommand))?.deny_warnings()?;
                // Every other build enables `http`, so it would miss code of the demo that wrongly needs it.
                Build::of(toolchain::use_clippy(&mut lean::cargo_on("check", lean::DEMO)))?.deny_warnings()
            }
            Step::RustTests => Build::of(&mut pure_rust_build("build"))?.run_without_brokers(),
            Step::Docs => {
                let mut docs = workspace::with_all_features("doc", &[])?;
                docs.env("RUSTDOCFLAGS", toolchain::rustdoc_flags());
                run::run(docs.args(["--no-deps", "--keep-going"]))
            }
            Step::Platforms => platforms::check(),
            Step::Messages => run::run(lean::cargo_on("test", "millstream-dsl").args(["--test", "messages"])),
            Step::Outside => outside::check(),
            Step::Features => self.features(),
        }
    }

    fn secured(&self, build: &Build) -> Result {
        let [mut tests, mut timed] = [build.broker_tests()?, build.broker_tests()?];
        for command in [&mut tests, &mut timed] {
            command.args(NOT_SECURED.split(' ').map(|module| format!("--skip={module}::")));
            command.env("MILLSTREAM_TEST_SECURED", "1");
        }
        let run = || run::run(tests.args(["--skip", TIMED]));
        let result = self.run_and_prebuild(run, Step::Extended, &optimised_build());
        result.and(run_timed(&mut timed))
    }

    fn features(&self) -> Result {
        let mut tests = self.workspace("test");
        // Use the system's OpenSSL. It tests the same Millstream code, and saves minutes of compilation.
        tests.args(["--lib", "--no-run"]).env("OPENSSL_NO_VENDOR", "1");
        let packages = workspace::published_packages()?;
        let packages = packages.iter().filter(|package| package.name != connectors::PACKAGE);
        tests.args(packages.flat_map(workspace::Package::feature_arguments));
        Build::of(&mut tests).and_then(|build| build.deny_warnings().and(build.run_without_brokers()))
    }

    /// Returns a cargo command for the test build of the whole workspace.
    fn workspace(&self, subcommand: &str) -> Command {
        let mut cargo = workspace::test_build(subcommand, &[]);
        for (is_enabled, feature) in [
            (self.has_kerberos(), workspace::KERBEROS),
            (self.containers, "containers"),
        ] {
            cargo.args(is_enabled.then(|| format!("--features=millstream-integration-tests/{feature}")));
        }
        cargo
    }

    /// Builds the test programs and the binaries that they start.
    fn test_build(&self) -> Command {
        let mut build = self.workspace("build");
        build.args(["--tests", "--bin=conformance"]);
        build
    }

    /// Runs `tests`, which mostly wait for brokers. If the step `later` is selected, its `build` runs meanwhile at the
    /// lowest CPU priority.
    fn run_and_prebuild(&self, tests: impl FnOnce() -> Result, later: Step, build: &Command) -> Result {
        std::thread::scope(|scope| {
            if self.steps().contains(&later) {
                // The later step repeats the command and reports its errors.
                let build = || run::with_low_priority(build).stderr(Stdio::null()).status();
                scope.spawn(move || activity::named(format!("compiling for {later:?}"), build));
            }
            tests()
        })
    }
}

fn format() -> Result {
    run::run(cargo().args(["fmt", "--all", "--check"]))
}

fn conformance(build: &Build) -> Result {
    // Many cases are questionable topologies on purpose, so their warnings are shown only after a failure.
    run::capture_output(build.binary("conformance")?.arg(paths::root().join(CASES))).map(|summary| print!("{summary}"))
}

fn doc_tests(mut cargo_test: Command) -> Command {
    // One at a time, because examples share the default state directory.
    cargo_test.args(["--doc", "--no-fail-fast", "--", "--quiet", "--test-threads=1"]);
    cargo_test
}

fn extended(build: &Build) -> Result {
    let mut tests = build.broker_tests()?;
    // Several of these tests run three brokers each.
    tests.args([EXTENDED, "--skip", TIMED, "--test-threads=3"]);
    tests.env("MILLSTREAM_TEST_APP", built_program("counting-app").get_program());
    let result = build.run_with(&[EXTENDED], || run::run(&mut tests));
    result.and(run_timed(&mut build.broker_tests()?))
}

fn run_timed(broker_tests: &mut Command) -> Result {
    run::run(broker_tests.args([TIMED, "--test-threads=1"]))
}

fn simulations() -> Result {
    // `cargo xtask simulate` builds the same program with fewer features.
    run::run(&mut simulate::cargo("check", simulate::PROFILE))?;
    run::run(&mut optimised_build())?;
    let results = SIMULATIONS.map(|arguments| run::run(built_program("simulate").args(arguments.split(' '))));
    results.into_iter().collect()
}

fn pure_rust_build(subcommand: &str) -> Command {
    let mut build = lean::cargo_on_all(subcommand);
    toolchain::use_clippy(&mut build).arg("--all-targets");
    build
}

fn optimised_build() -> Command {
    cargo_for_faults(&["simulate", "counting-app"])
}
