//! The quick loop: lints and tests of selected packages.
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use clap::Args;

use super::feature_sets::{self, PARTLY_BUILT};
use super::{EXTENDED, Step, targets};
use crate::prerequisites::{self, Need};
use crate::progress::Progress;
use crate::run::{self, Result};
use crate::test_programs::Build;
use crate::workspace::{self, Package};
use crate::{connectors, paths, tidy};

/// Files and directories that affect every package.
const SHARED: [&str; 5] = ["Cargo.toml", "Cargo.lock", "clippy.toml", ".cargo", "tests/corpus"];
/// The files and directories of the package at the root. Its doc tests include the manual.
const ROOT_PACKAGE: [&str; 4] = ["src", "tests", "docs", "README.md"];
const BROKER_TESTS: &str = "millstream-integration-tests";
const CONFORMANCE: &str = "millstream-conformance";

/// The options that select packages and tests.
#[derive(Args)]
#[group(conflicts_with_all = ["quick", "all", "only", "containers"])]
pub(super) struct Selection {
    /// Lint and test only the crates that differ from the base commit, including uncommitted changes.
    #[arg(long)]
    changed: bool,
    /// The base commit for --changed [default: where this branch left `main`].
    #[arg(long, value_name = "COMMIT", requires = "changed")]
    base: Option<String>,
    /// Lint and test this crate, such as `millstream-dsl`. Can be repeated, and adds to --changed.
    #[arg(long, short, value_name = "NAME")]
    package: Vec<String>,
    /// Run only the tests whose name contains one of these texts, and no doc tests. Extended tests run if a text
    /// contains `extended::`.
    filter: Vec<String>,
}

impl Selection {
    pub(super) fn is_given(&self) -> bool {
        self.changed || !self.package.is_empty() || !self.filter.is_empty()
    }

    pub(super) fn run(&self, keep_going: bool) -> Result {
        let all = workspace::packages()?;
        let packages = self.packages(&all)?;
        match (packages.is_empty(), self.filter.is_empty()) {
            (true, false) => return Err("no crate has changed; select one with --package, or another --base".into()),
            (true, true) => println!("no crate has changed"),
            (false, _) => println!("crates: {}", packages.join(", ")),
        }
        let steps = self.steps(&packages);
        let mut needs = vec![Need::Compiler, Need::Make, Need::Libclang];
        needs.extend(steps.contains(&Step::Check).then_some(Need::Protoc));
        needs.extend(packages.contains(&connectors::PACKAGE).then_some(Need::Redis));
        if packages.contains(&BROKER_TESTS) {
            needs.extend([Need::Java, Need::Maven]);
        }
        prerequisites::ensure(&needs)?;
        let mut selected = all.iter().filter(|package| packages.contains(&&*package.name));
        let has_library = selected.any(|package| paths::root().join(&package.dir).join("src/lib.rs").exists());
        Progress::new("selection").run(&steps, keep_going, |step| self.run_step(step, &packages, has_library))
    }

    fn packages<'a>(&self, all: &'a [Package]) -> Result<Vec<&'a str>> {
        let mut names: Vec<&str> = all.iter().map(|package| package.name.as_str()).collect();
        if let Some(unknown) = self.package.iter().find(|name| !names.contains(&name.as_str())) {
            return Err(format!(
                "there is no crate `{unknown}`; choose from {}",
                names.join(", ")
            ));
        }
        if self.changed || !self.package.is_empty() {
            let files = if self.changed {
                changed_files(self.base.as_deref())?
            } else {
                String::new()
            };
            let changed: Vec<&str> = files
                .split_terminator('\0')
                .flat_map(|file| owners(file, all))
                .collect();
            names.retain(|name| changed.contains(name) || self.package.iter().any(|wanted| wanted == name));
        }
        names.retain(|name| *name != workspace::UNIFY);
        Ok(names)
    }

    fn steps(&self, packages: &[&str]) -> Vec<Step> {
        if !self.filter.is_empty() {
            return vec![Step::Tests];
        }
        let mut steps = vec![Step::Format, Step::Tidy];
        steps.extend((!packages.is_empty()).then_some(Step::Tests));
        steps.extend(packages.contains(&CONFORMANCE).then_some(Step::Conformance));
        steps.extend(
            packages
                .iter()
                .any(|name| PARTLY_BUILT.contains(name))
                .then_some(Step::Check),
        );
        steps
    }

    fn run_step(&self, step: Step, packages: &[&str], has_library: bool) -> Result {
        let build = || self.build(packages);
        match step {
            Step::Format => super::format(),
            Step::Tidy => tidy::run(),
            Step::Conformance => super::conformance(&build()?),
            Step::Check => feature_sets::check(workspace::test_build("build", &[])),
            _ => self.lint_and_test(build()?, packages, has_library),
        }
    }

    /// Builds the test programs of the packages. With a filter, builds only those that it can select.
    fn build(&self, packages: &[&str]) -> Result<Build> {
        if self.filter.is_empty() {
            return Build::of(workspace::test_build("build", packages).args(["--tests", "--bins"]));
        }
        let targets = targets::matching(packages, &self.filter)?;
        if targets.is_empty() {
            return Err(no_match(packages, &self.filter.join("` or `")));
        }
        let packages: Vec<&str> = targets.iter().map(|target| target.package.as_str()).collect();
        let arguments: BTreeSet<&str> = targets.iter().map(|target| target.argument.as_str()).collect();
        Build::of(workspace::test_build("test", &packages).arg("--no-run").args(arguments))
    }

    /// Runs the tests even if there are warnings, which are common in unfinished code.
    fn lint_and_test(&self, mut build: Build, packages: &[&str], has_library: bool) -> Result {
        let mut filter: Vec<&str> = self.filter.iter().map(String::as_str).collect();
        if !filter.iter().any(|text| text.contains(EXTENDED)) {
            filter.extend(["--skip", EXTENDED]);
        }
        let names = build.retain_matching(&filter)?;
        if let Some(text) = (self.filter.iter()).find(|text| !names.iter().any(|name| name.contains(*text))) {
            return Err(no_match(packages, text));
        }
        let runs_doc_tests = self.filter.is_empty() && has_library;
        let tests = build.run_with(&filter, || {
            let brokers = build
                .broker_tests()
                .map_or(Ok(()), |mut tests| run::run(tests.args(&filter)));
            let mut docs = super::doc_tests(workspace::test_build("test", packages));
            brokers.and(if runs_doc_tests {
                run::run_quietly(&mut docs)
            } else {
                Ok(())
            })
        });
        tests.and(build.deny_warnings())
    }
}

fn no_match(packages: &[&str], text: &str) -> String {
    let packages = packages.join(", ");
    format!(
        "no test of {packages} matches `{text}`; add its crate with --package, or `{EXTENDED}` for an extended test"
    )
}

/// Returns the files that differ from `base` or are untracked, each followed by a null character.
fn changed_files(base: Option<&str>) -> Result<String> {
    let git = |arguments: &[&str]| run::capture_output(Command::new("git").args(arguments).current_dir(paths::root()));
    let found = match base {
        Some(base) => git(&[
            "rev-parse",
            "--verify",
            "--end-of-options",
            &format!("{base}^{{commit}}"),
        ]),
        None => git(&["merge-base", "HEAD", "main"]),
    };
    let commit =
        found.map_err(|_| format!("Git finds no commit `{}`; name one with --base", base.unwrap_or("main")))?;
    let untracked = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
    Ok(git(&["diff", "-z", "--name-only", "--no-renames", commit.trim(), "--"])? + &untracked)
}

/// Returns the names of the packages to which a file belongs.
fn owners<'a>(file: &str, all: &'a [Package]) -> Vec<&'a str> {
    let is_among = |paths: &[&str]| paths.iter().any(|path| Path::new(file).starts_with(path));
    if is_among(&SHARED) {
        return all.iter().map(|package| package.name.as_str()).collect();
    }
    let around = all.iter().filter(|package| match package.dir.as_os_str().is_empty() {
        true => is_among(&ROOT_PACKAGE),
        false => Path::new(file).starts_with(&package.dir),
    });
    Vec::from_iter(
        around
            .max_by_key(|package| &package.dir)
            .map(|package| package.name.as_str()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_belongs_to_the_innermost_package() {
        let all = workspace::packages().unwrap();
        assert_eq!(owners("dsl/src/lib.rs", &all), ["millstream-dsl"]);
        assert_eq!(owners("examples/fraud/Cargo.toml", &all), ["millstream-examples-fraud"]);
        assert_eq!(owners("examples/fraud.md", &all), ["millstream-examples"]);
        assert_eq!(owners("docs/joins.md", &all), ["millstream"]);
        assert_eq!(owners("CHANGELOG.md", &all), [""; 0]);
        assert_eq!(owners("Cargo.lock", &all).len(), all.len());
    }

    #[test]
    fn an_unknown_base_is_an_error() {
        for base in ["no-such-commit", "--help", "src"] {
            assert!(changed_files(Some(base)).unwrap_err().contains("--base"));
        }
    }
}
