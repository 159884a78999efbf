//! `cargo xtask test`: runs the checks in steps. A *tier* is a set of steps: `--quick`, default or
//! `--all`.
use std::path::PathBuf;
use std::process::{Command, Stdio};

use clap::{Args, ValueEnum};

use crate::conformance::CASES;
use crate::prerequisites::{self, Need};
use crate::progress::Progress;
use crate::run::{
    self, FAULT_FEATURES, RUST_FEATURES, Result, built_program, cargo, cargo_for_faults, cargo_for_tests,
};
use crate::test_programs::Build;
use crate::{api, connectors, lean, outside, paths, pipelines, rocksdb, servers, tidy};

/// Options of `test`.
#[derive(Args)]
pub(crate) struct Options {
    /// Run only the checks that need nothing but Rust.
    #[arg(long, conflicts_with = "all")]
    quick: bool,
    /// Also test Parquet, the training example and the tools, and run the steps that need further servers or much time.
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
}

/// The steps in the order in which they run. The default tier ends with `Tests`.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd, ValueEnum)]
enum Step {
    /// `cargo fmt --check`.
    Format,
    /// The architecture rules.
    Tidy,
    /// Tests against real Kafka. They mostly wait, so the other tests compile meanwhile. `tests` selects this step too.
    Brokers,
    /// Clippy on the workspace, except the benchmarks. This also builds the tests.
    Lints,
    /// Recorded behaviour of Kafka Streams.
    Conformance,
    /// The examples in the documentation. They run during `tests` if that is selected too.
    DocTests,
    /// Unit tests, simulation and RocksDB.
    Tests,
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
    /// Clippy without RocksDB and librdkafka, and on the default demo without features.
    RustLints,
    /// Tests without RocksDB and librdkafka.
    RustTests,
    /// The public API against that of each release.
    Api,
    /// `cargo doc` without warnings.
    Docs,
    /// Compiler messages for invalid topologies.
    Messages,
    /// An application and the CLI outside the checkout, from a path, from git and from packages.
    Outside,
    /// Clippy on the benchmarks. Clippy and unit tests with every feature of the published crates, except the connectors.
    Features,
}

const QUICK: [Step; 4] = [Step::Format, Step::Tidy, Step::RustLints, Step::RustTests];

/// The steps `Brokers` and `Tests` skip tests whose path contains this text, and `Extended` runs only those.
const EXTENDED: &str = "extended::";

/// The modules of broker tests that the step `Secured` skips. They either configure their own connections, or are slow
/// and send only request types that other tests cover.
const NOT_SECURED: &str = "beside_kafka_streams chaos_smoke client::faults client::tls cluster_events deployments \
    harness kerberos large_state log_identity page producer providers schema_registry secured";

/// Git pathspecs of the test files that the workspace build must include. The excluded files run in other steps.
const WORKSPACE_TESTS: [&str; 6] = [
    ":(glob)**/tests/**/*.rs",
    // These have targets with `test = false`.
    "examples",
    "integration-tests/src/bin",
    ":!dsl/tests/messages.rs",
    ":!examples/pipelines",
    ":!connectors",
];

/// The packages that only the full build includes. The engine depends on none of them.
const FULL_BUILD_PACKAGES: [&str; 5] = [
    "millstream-api",
    "millstream-bench",
    connectors::PACKAGE,
    "millstream-examples-training",
    "millstream-pipelines",
];

/// Git pathspecs that exclude the test files which only the full build includes.
const FULL_BUILD_TESTS: [&str; 5] = [
    ":!examples/training",
    ":!files/tests/file_formats/other_tools.rs",
    ":!files/tests/file_formats/outputs.rs",
    ":!files/tests/file_formats/parquet_types.rs",
    ":!files/tests/file_formats/replays.rs",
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
    let mut steps = options.steps();
    if steps.contains(&Step::Tests) {
        steps.retain(|step| *step != Step::DocTests);
    }
    if steps.is_empty() {
        return Err("none of the steps in --only belongs to --quick".to_owned());
    }
    prerequisites::ensure_rust_components()?;
    servers::ensure(&needs(&steps, options.is_full_build()))?;
    Progress::new("test").run(&steps, options.keep_going, |step| options.run(step))
}

fn needs(steps: &[Step], is_full_build: bool) -> Vec<Need> {
    let includes_any = |wanted: &[Step]| steps.iter().any(|step| wanted.contains(step));
    let mut needs = Vec::new();
    if steps.iter().any(|step| !QUICK.contains(step)) {
        needs.extend([Need::Compiler, Need::Make, Need::Libclang]);
        needs.extend(is_full_build.then_some(Need::Gssapi));
    }
    if includes_any(&[Step::Brokers, Step::Tests, Step::Secured, Step::Extended]) {
        needs.extend([Need::Java, Need::Maven]);
    }
    if includes_any(&[Step::Extended]) {
        needs.extend([Need::Kerberos, Need::Sqlite, Need::Python]);
    }
    needs.extend(includes_any(&[Step::Secured, Step::Extended]).then_some(Need::Browser));
    needs.extend(includes_any(&[Step::Features]).then_some(Need::LibrdkafkaOptions));
    needs
}

impl Options {
    fn steps(&self) -> Vec<Step> {
        let mut steps = Step::value_variants().to_vec();
        steps.retain(|step| !self.quick || QUICK.contains(step));
        steps.retain(|step| match self.only.is_empty() {
            true => self.quick || self.all || *step <= Step::Tests,
            false => self.only.contains(step) || (*step == Step::Brokers && self.only.contains(&Step::Tests)),
        });
        steps
    }

    /// Returns whether the steps build the whole workspace, with Parquet and Kerberos. All steps of a run share one
    /// build, because other features would compile most crates again.
    fn is_full_build(&self) -> bool {
        self.all || self.only.iter().any(|step| *step > Step::Tests)
    }

    fn run(&self, step: Step) -> Result {
        let build = || Build::of(&mut self.test_build());
        match step {
            Step::Format => run::run(cargo().args(["fmt", "--all", "--check"])),
            Step::Tidy => tidy::run(),
            Step::Brokers => {
                // With the libraries, both cores have work while cargo waits for `millstream`.
                let build = Build::of(self.workspace("build").args(["--lib", "--test=kafka"]))?;
                let mut tests = build.broker_tests()?;
                tests.args(["--skip", EXTENDED]);
                self.run_and_prebuild(|| run::run(&mut tests), Step::Tests, &self.test_build())
            }
            Step::Lints => self.lints(&build()?),
            // Many cases are questionable topologies on purpose, so their warnings are shown only after a failure.
            Step::Conformance => run::capture_output(build()?.binary("conformance")?.arg(paths::root().join(CASES)))
                .map(|summary| print!("{summary}")),
            Step::DocTests => run::run(&mut self.doc_tests()),
            Step::Tests => std::thread::scope(|scope| {
                let build = build()?;
                let has_docs = self.steps().contains(&Step::DocTests);
                let docs = has_docs.then(|| scope.spawn(|| run::run_quietly(&mut self.doc_tests())));
                let tests = build.run_with(&["--skip", EXTENDED], || Ok(()));
                let docs = docs.map_or(Ok(()), |docs| {
                    docs.join().map_err(|_| "the doc test runner panicked")?
                });
                docs.and(tests)
            }),
            Step::Secured => {
                let mut tests = build()?.broker_tests()?;
                tests.args(NOT_SECURED.split(' ').map(|module| format!("--skip={module}::")));
                tests.env("MILLSTREAM_TEST_SECURED", "1");
                self.run_and_prebuild(|| run::run(&mut tests), Step::Extended, &optimised_build())
            }
            Step::Extended => {
                run::run(&mut optimised_build())?;
                let build = build()?;
                let mut tests = build.broker_tests()?;
                // Several of these tests run three brokers each.
                tests.args([EXTENDED, "--test-threads=3"]);
                tests.env("MILLSTREAM_TEST_APP", built_program("counting-app").get_program());
                self.run_and_prebuild(
                    || build.run_with(&[EXTENDED], || run::run(&mut tests)),
                    Step::RustLints,
                    &pure_rust_build(),
                )
            }
            Step::Pipelines => pipelines::run(self.workspace("test")),
            Step::Connectors => connectors::test(),
            Step::Simulation => {
                run::run(&mut optimised_build())?;
                let results =
                    SIMULATIONS.map(|arguments| run::run(built_program("simulate").args(arguments.split(' '))));
                results.into_iter().collect()
            }
            Step::RustLints => {
                Build::of(&mut pure_rust_build())?.deny_warnings()?;
                // Every other build enables `http`, so it would miss code of the demo that wrongly needs it.
                Build::of(&mut lean::cargo_on("clippy", lean::DEMO))?.deny_warnings()
            }
            Step::RustTests => Build::of(&mut pure_rust_build())?.run_without_brokers(),
            Step::Api => api::check(),
            Step::Docs => run::run(
                cargo_for_tests("doc")
                    .arg("--no-deps")
                    .env("RUSTDOCFLAGS", "-D warnings"),
            ),
            Step::Messages => run::run(lean::cargo_on("test", "millstream-dsl").args(["--test", "messages"])),
            Step::Outside => outside::check(),
            Step::Features => self.features(),
        }
    }

    fn lints(&self, build: &Build) -> Result {
        let mut tests = WORKSPACE_TESTS.to_vec();
        if !self.is_full_build() {
            tests.extend(FULL_BUILD_TESTS);
        }
        build.deny_warnings().and(build.deny_unbuilt_tests(&tests))
    }

    fn features(&self) -> Result {
        Build::of(self.workspace("build").arg("--all-targets"))?.deny_warnings()?;
        let mut tests = self.workspace("test");
        // Use the system's OpenSSL. It tests the same Millstream code, and saves minutes of compilation.
        tests.args(["--lib", "--no-run"]).env("OPENSSL_NO_VENDOR", "1");
        let crates = run::published_crates()?.into_iter();
        for (package, features) in crates.filter(|(name, _)| name != connectors::PACKAGE) {
            tests.args(features.iter().map(|name| format!("--features={package}/{name}")));
        }
        Build::of(&mut tests).and_then(|build| build.deny_warnings().and(build.run_without_brokers()))
    }

    /// Returns the cargo command that builds the workspace for tests. It compiles with Clippy, so lints need no second build.
    fn workspace(&self, subcommand: &str) -> Command {
        let mut cargo = cargo();
        cargo.args([subcommand, "--locked", "--workspace"]);
        let mut features = vec![RUST_FEATURES, FAULT_FEATURES];
        if self.is_full_build() {
            features.extend([run::PARQUET_FEATURES, "millstream-integration-tests/kerberos"]);
        } else {
            cargo.args(FULL_BUILD_PACKAGES.map(|package| format!("--exclude={package}")));
        }
        cargo.args(["--features", &features.join(",")]);
        cargo.args(
            self.containers
                .then_some("--features=millstream-integration-tests/containers"),
        );
        cargo.args(["--config", "profile.dev.package.librocksdb-sys.opt-level=1"]);
        cargo.env("RUSTC_WORKSPACE_WRAPPER", compiler());
        run::compile_quickly(&mut cargo);
        rocksdb::link(&mut cargo);
        cargo
    }

    /// Builds the test programs and the binaries that they start.
    fn test_build(&self) -> Command {
        let mut build = self.workspace("build");
        build.args(["--tests", "--bin=conformance"]);
        build
    }

    fn doc_tests(&self) -> Command {
        let mut tests = self.workspace("test");
        // One at a time, because examples share the default state directory.
        tests.args(["--doc", "--no-fail-fast", "--", "--quiet", "--test-threads=1"]);
        tests
    }

    /// Runs `tests`, which mostly wait for brokers. If the step `later` is selected, its `build` runs meanwhile at the
    /// lowest CPU priority.
    fn run_and_prebuild(&self, tests: impl FnOnce() -> Result, later: Step, build: &Command) -> Result {
        std::thread::scope(|scope| {
            if self.steps().contains(&later) {
                // The later step repeats the command and reports its errors.
                scope.spawn(|| run::with_low_priority(build).stderr(Stdio::null()).status());
            }
            tests()
        })
    }
}

pub(crate) fn compiler() -> PathBuf {
    match cfg!(unix) {
        true => paths::root().join("xtask/compile-for-tests"),
        false => "clippy-driver".into(),
    }
}

fn pure_rust_build() -> Command {
    let mut build = lean::cargo_on_all("build");
    build.arg("--all-targets").env("RUSTC_WORKSPACE_WRAPPER", compiler());
    build
}

fn optimised_build() -> Command {
    cargo_for_faults(&["simulate", "counting-app"])
}
