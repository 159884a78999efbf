//! Finds the test programs that a filter can select, without building them.
//!
//! The name of a test consists of module and function names. So a program can have a match only if its sources contain
//! each part of the filter.
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::run::Result;
use crate::tidy::files::{self, File};
use crate::workspace;

/// A cargo target with tests.
pub(super) struct Target {
    pub(super) package: String,
    /// Selects the target in its package, such as `--test=applications`.
    pub(super) argument: String,
    /// Its root file, relative to the repository.
    root: PathBuf,
}

/// Returns the targets of these packages in which one of the `filters` may match a test.
pub(super) fn matching(packages: &[&str], filters: &[String]) -> Result<Vec<Target>> {
    let mut files = files::read_all()?;
    files.retain(File::is_rust);
    let mut targets = all(&workspace::metadata()?);
    targets.retain(|target| {
        packages.contains(&&*target.package) && {
            let sources = sources(&target.root, &files);
            filters.iter().any(|filter| may_match(&sources, filter))
        }
    });
    Ok(targets)
}

fn all(metadata: &Value) -> Vec<Target> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let target = |package: &Value, target: &Value| {
        let argument = match target["kind"][0].as_str()? {
            "lib" => "--lib".to_owned(),
            kind => format!("--{kind}={}", target["name"].as_str()?),
        };
        // The test build lacks these features: they need further servers.
        let needs_server = |feature: &Value| feature.as_str().is_some_and(|name| name.starts_with('_'));
        let is_built = target["test"] == true && !list(&target["required-features"]).iter().any(needs_server);
        let root = Path::new(target["src_path"].as_str()?).strip_prefix(metadata["workspace_root"].as_str()?);
        is_built.then_some(Target {
            package: package["name"].as_str()?.to_owned(),
            argument,
            root: root.ok()?.into(),
        })
    };
    let mut targets = Vec::new();
    for package in list(&metadata["packages"]) {
        targets.extend(list(&package["targets"]).iter().filter_map(|own| target(&package, own)));
    }
    targets
}

/// Returns the files of the module at `root`, including those that it names with `#[path]` or finds beside it.
fn sources<'a>(root: &Path, files: &'a [File]) -> Vec<&'a str> {
    let (mut pending, mut found) = (vec![root.with_extension("")], BTreeSet::new());
    let mut texts = Vec::new();
    while let Some(mut module) = pending.pop() {
        if ["lib", "main", "mod"].iter().any(|name| module.ends_with(name)) {
            module.pop();
        }
        for file in files {
            let path = Path::new(&file.path);
            if path.with_extension("").starts_with(&module) && found.insert(path) {
                texts.push(file.text.as_str());
                let modules = file.text.lines().filter_map(|line| {
                    let named = || line.trim_start().strip_prefix("#[path = \"")?.strip_suffix(".rs\"]");
                    named().or_else(|| line.strip_prefix("mod ")?.strip_suffix(';').filter(|_| path == root))
                });
                pending.extend(modules.map(|relative| beside(path, relative)));
            }
        }
    }
    texts
}

/// Resolves a path that is relative to the folder of `file`.
fn beside(file: &Path, relative: &str) -> PathBuf {
    let mut path = file.with_file_name("");
    for part in relative.split('/') {
        match part {
            ".." => drop(path.pop()),
            _ => path.push(part),
        }
    }
    path
}

fn may_match(sources: &[&str], filter: &str) -> bool {
    let parts: Vec<&str> = filter.split("::").map(|part| part.trim_matches(':')).collect();
    let occurs = |(index, part): (usize, &&str)| {
        // A part before `::` ends the name of a module, which rules out most other uses of the word.
        let is_module = index + 1 < parts.len();
        let ends = [";", " {"].map(|end| format!("{part}{end}"));
        let declares = |line: &str| line.contains("mod ") && ends.iter().any(|end| line.contains(end));
        let has_part = |text: &&str| text.contains(part) && (!is_module || text.lines().any(declares));
        sources.iter().any(has_part)
    };
    parts.iter().enumerate().all(occurs)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(package: &str, filter: &str) -> Vec<String> {
        let targets = matching(&[package], &[filter.to_owned()]).unwrap();
        targets.into_iter().map(|target| target.argument).collect()
    }

    #[test]
    fn a_filter_selects_only_the_programs_that_have_its_words() {
        assert_eq!(selected("millstream", "word_count::"), ["--test=applications"]);
        assert_eq!(selected("millstream", "load::table_tests::"), ["--lib"]);
        assert_eq!(selected("xtask", "targets::tests::a_filter"), ["--bin=xtask"]);
        assert_eq!(selected("millstream", "no_test_has_this_name"), [""; 0]);
    }

    #[test]
    fn modules_outside_the_folder_of_a_program_belong_to_it() {
        let files = [
            ("tests/a.rs", "mod b;"),
            ("tests/b/mod.rs", "#[path = \"../../c.rs\"]\nmod c;"),
            ("c.rs", "fn wanted() {}"),
            ("tests/d.rs", "fn other() {}"),
        ];
        let files = files.map(|(path, text)| File {
            path: path.into(),
            text: text.into(),
        });
        let sources = sources("tests/a.rs".as_ref(), &files);
        assert!(may_match(&sources, "b::c::want") && !may_match(&sources, "other"));
    }
}
