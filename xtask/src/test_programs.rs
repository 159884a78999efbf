//! Builds test programs and runs them concurrently, because most of them wait most of the time.
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;
use std::{fs, thread};

use serde_json::Value;

use crate::run::{self, Result, command_line};
use crate::{activity, paths, toolchain};

const CONCURRENT_PROGRAMS: usize = 2;
const THREADS_PER_PROGRAM: &str = "4";
const BROKER_TESTS: &str = "integration-tests/tests/kafka/main.rs";
/// The test programs that only compute. They run at a low CPU priority, which cannot make them fail.
const CPU_BOUND: [&str; 3] = ["integration-tests/simulation", "state/tests/kinds", "dsl"];

struct Program {
    executable: PathBuf,
    /// Relative to the repository.
    source: PathBuf,
    package_dir: PathBuf,
    is_test: bool,
}

/// The executables and compiler warnings that a cargo command has produced.
pub(crate) struct Build {
    programs: Vec<Program>,
    /// The compiler's messages, without duplicates. A library is compiled twice: for itself and for its tests.
    warnings: BTreeSet<String>,
    variables: Vec<(OsString, OsString)>,
}

impl Build {
    pub(crate) fn of(cargo: &mut Command) -> Result<Self> {
        println!("> {}", command_line(cargo));
        cargo.arg("--message-format=json").stderr(Stdio::inherit());
        let out = activity::named("compiling", || cargo.output());
        let out = out.map_err(|e| format!("{}: {e}", command_line(cargo)))?;
        let lines = String::from_utf8_lossy(&out.stdout);
        let messages: Vec<Value> = lines.lines().flat_map(serde_json::from_str).collect();
        let warnings = messages.iter().filter_map(|line| line["message"]["rendered"].as_str());
        let mut programs: Vec<Program> = messages.iter().filter_map(program).collect();
        // Large programs tend to run longest. If one started last, it would run alone.
        programs.sort_by_cached_key(|program| Reverse(fs::metadata(&program.executable).map_or(0, |file| file.len())));
        let build = Self {
            programs,
            warnings: warnings.map(str::to_owned).collect(),
            variables: run::variables(cargo),
        };
        if !out.status.success() {
            build.print_warnings();
            return Err(format!("cargo ended with {}", out.status));
        }
        Ok(build)
    }

    fn print_warnings(&self) {
        self.warnings.iter().for_each(|warning| print!("{warning}"));
    }

    pub(crate) fn deny_warnings(&self) -> Result {
        self.print_warnings();
        match self.warnings.len() {
            0 => {}
            count if toolchain::denies_warnings() => return Err(format!("the compiler reported {count} warnings")),
            count => println!(
                "{count} warnings; only those of Rust {} fail this check",
                toolchain::MINIMUM_VERSION
            ),
        }
        Ok(())
    }

    /// Keeps only the test programs in which the arguments `filter` select a test. Returns the names of those tests.
    pub(crate) fn retain_matching(&mut self, filter: &[&str]) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for program in std::mem::take(&mut self.programs)
            .into_iter()
            .filter(|program| program.is_test)
        {
            let list = run::capture_output(self.command(&program).arg("--list").args(filter))?;
            let own = Vec::from_iter(list.lines().filter_map(|line| line.strip_suffix(": test")));
            self.programs.extend((!own.is_empty()).then_some(program));
            names.extend(own.into_iter().map(str::to_owned));
        }
        Ok(names)
    }

    /// Fails if a file has tests but was not compiled into any test program, for example because a `mod` line is
    /// missing. The Git `pathspecs` select the files to check.
    pub(crate) fn deny_unbuilt_tests(&self, pathspecs: &[&str]) -> Result {
        let resolve = |file: &str| paths::root().join(file).canonicalize().ok();
        let mut built = BTreeSet::new();
        for program in self.programs.iter().filter(|program| program.is_test) {
            let dep_info = fs::read_to_string(program.executable.with_extension("d")).unwrap_or_default();
            built.extend(dep_info.lines().filter_map(|line| resolve(line.strip_suffix(':')?)));
        }
        let mut git = Command::new("git");
        git.args(["grep", "--untracked", "-lE", r"^ *#\[(tokio::)?test", "--"]);
        let files = run::output(git.args(pathspecs).current_dir(paths::root()))?;
        let unbuilt = files
            .lines()
            .find(|file| !resolve(file).is_some_and(|path| built.contains(&path)));
        unbuilt.map_or(Ok(()), |file| {
            Err(format!(
                "the tests in {file} never run: add it to a test program, or remove `test = false`"
            ))
        })
    }

    pub(crate) fn binary(&self, name: &str) -> Result<Command> {
        let found = self.programs.iter().find(|program| program.executable.ends_with(name));
        Ok(self.command(found.ok_or(format!("{name} was not built"))?))
    }

    pub(crate) fn broker_tests(&self) -> Result<Command> {
        let found = self
            .programs
            .iter()
            .find(|program| program.source.ends_with(BROKER_TESTS));
        Ok(self.command(found.ok_or(format!("{BROKER_TESTS} was not built"))?))
    }

    /// Runs all test programs except the broker tests, even after one has failed.
    pub(crate) fn run_without_brokers(&self) -> Result {
        self.run(|program| Some(self.command(program)))
    }

    /// Runs all test programs except the broker tests with the arguments `filter`, and calls `then`. `CPU_BOUND` programs
    /// run alongside both.
    pub(crate) fn run_with(&self, filter: &[&str], then: impl FnOnce() -> Result) -> Result {
        let is_cpu_bound = |program: &Program| CPU_BOUND.iter().any(|path| program.source.starts_with(path));
        let command = |program: &Program| {
            let mut command = self.command(program);
            command.args(filter);
            command
        };
        thread::scope(|scope| {
            let background = scope.spawn(|| self.run(|p| is_cpu_bound(p).then(|| run::with_low_priority(&command(p)))));
            let result = self.run(|p| (!is_cpu_bound(p)).then(|| command(p)));
            let results = [
                result,
                then(),
                background.join().map_err(|_| "the test runner panicked")?,
            ];
            let errors = Vec::from_iter(results.into_iter().filter_map(Result::err));
            errors.is_empty().then_some(()).ok_or_else(|| errors.join("; and "))
        })
    }

    fn run(&self, select: impl Fn(&Program) -> Option<Command> + Sync) -> Result {
        let (next, failed) = (AtomicUsize::new(0), AtomicUsize::new(0));
        let work = || {
            while let Some(program) = self.programs.get(next.fetch_add(1, Relaxed)) {
                let should_run = program.is_test && !program.source.ends_with(BROKER_TESTS);
                if should_run && select(program).is_some_and(|command| !Self::run_program(program, command)) {
                    failed.fetch_add(1, Relaxed);
                }
            }
        };
        thread::scope(|scope| (0..CONCURRENT_PROGRAMS).for_each(|_| drop(scope.spawn(work))));
        match failed.into_inner() {
            0 => Ok(()),
            count => Err(format!(
                "{count} test programs failed; their output follows FAILED above"
            )),
        }
    }

    /// Runs a test program and returns whether it passed. Prints one line, or its whole output if it failed.
    fn run_program(program: &Program, mut command: Command) -> bool {
        let start = Instant::now();
        let name = program.source.display().to_string();
        let result = activity::named(&name, || run::capture_output(command.arg("--quiet")));
        let line = format!("  {:6.1} s  {name}", start.elapsed().as_secs_f64());
        match &result {
            Ok(out) => {
                let summary = out.rsplit("test result: ok. ").next().and_then(|s| s.split(';').next());
                println!("{line}: {}", summary.unwrap_or_default());
            }
            Err(out) => println!("{line}: FAILED\n{out}"),
        }
        result.is_ok()
    }

    fn command(&self, program: &Program) -> Command {
        let mut command = Command::new(&program.executable);
        command.current_dir(&program.package_dir).envs(self.variables.clone());
        command.env("CARGO_MANIFEST_DIR", &program.package_dir);
        command.env("RUST_TEST_THREADS", THREADS_PER_PROGRAM);
        command
    }
}

fn program(message: &Value) -> Option<Program> {
    let source = Path::new(message["target"]["src_path"].as_str()?);
    Some(Program {
        executable: message["executable"].as_str()?.into(),
        source: source.strip_prefix(paths::root()).unwrap_or(source).into(),
        package_dir: Path::new(message["manifest_path"].as_str()?).parent()?.into(),
        is_test: message["profile"]["test"] == true && message["target"]["kind"][0] != "bench",
    })
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    /// Stands in for a cargo that has built one program.
    fn build(executable: &str, kind: &str, test: bool) -> Build {
        let message = serde_json::json!({
            "executable": executable, "manifest_path": "/Cargo.toml", "profile": {"test": test},
            "target": {"src_path": "/tests/reset.rs", "kind": [kind]},
        });
        Build::of(Command::new("echo").arg(format!("Compiling\n{message}\n"))).unwrap()
    }

    #[test]
    fn programs_with_tests_are_found_among_the_messages() {
        assert!(build("true", "test", true).run_without_brokers().is_ok());
        assert!(build("false", "test", true).run_without_brokers().is_err());
        assert!(build("false", "bench", true).run_without_brokers().is_ok());
        assert!(build("false", "bin", false).run_without_brokers().is_ok());
    }

    #[test]
    fn a_failure_in_the_foreground_the_background_or_on_brokers_fails_the_step() {
        for source in ["cli/src/lib.rs", "dsl/src/lib.rs"] {
            for (program, brokers) in [("true", "true"), ("false", "true"), ("true", "false")] {
                let mut build = build(program, "lib", true);
                build.programs[0].source = source.into();
                assert_eq!(
                    build.run_with(&[], || run::run(&mut Command::new(brokers))).is_ok(),
                    program == brokers
                );
            }
        }
    }

    #[test]
    fn tests_that_were_not_built_are_an_error() {
        let build = build("true", "test", true);
        assert!(build.broker_tests().is_err());
        assert!(build.deny_unbuilt_tests(&["tests"]).unwrap_err().contains("never run"));
    }
}
