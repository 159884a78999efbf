//! `cargo xtask release`: everything of a release except the upload.
use std::fs;
use std::process::Command;

use clap::Args;
use serde_json::Value;

use crate::run::{self, Result};
use crate::{lean, paths, workspace};

#[derive(Args)]
pub(crate) struct Options {
    /// The version, which must be that of the changelog's first section.
    #[arg(value_parser = parse_version)]
    version: String,
    /// Skip `test --all`, `chaos` and `cargo deny`, which take hours, because they have already passed.
    #[arg(long)]
    tested: bool,
    /// Only report what stands in the way of the release. Change and build nothing.
    #[arg(long, conflicts_with = "tested")]
    check: bool,
}

fn parse_version(text: &str) -> Result<String> {
    let numbers = text.split('-').next().unwrap_or_default().split('.');
    match numbers.map(|number| number.parse::<u32>().is_ok()).eq([true; 3]) {
        true => Ok(text.to_owned()),
        false => Err("expected a version such as 1.2.3".to_owned()),
    }
}

pub(crate) fn run(Options { version, tested, check }: &Options) -> Result {
    let obstacles = obstacles(version)?;
    if !obstacles.is_empty() {
        return Err(format!("{version} cannot be released:\n- {}", obstacles.join("\n- ")));
    }
    let names = workspace::published_packages()?.into_iter().map(|package| package.name);
    let packages: Vec<_> = names.map(|name| format!("--package={name}")).collect();
    if *check {
        println!("{} crates are ready for the release of {version}", packages.len());
        return Ok(());
    }
    if !tested && !run::succeeds("cargo", &["deny", "--version"]) {
        return Err("cargo-deny is missing; run `cargo install cargo-deny`".to_owned());
    }
    commit_version(version)?;
    run::run(
        lean::plain_cargo()
            .args(["package", "--no-verify", "--locked"])
            .args(&packages),
    )?;
    // These start a new xtask, because this one was compiled with the old version.
    let checks: &[&[&str]] = match tested {
        true => &[&["xtask", "test", "--only", "outside"]],
        false => &[&["deny", "check"], &["xtask", "test", "--all"], &["xtask", "chaos"]],
    };
    (checks.iter()).try_for_each(|arguments| run::run(lean::plain_cargo().args(*arguments)))?;
    if !git(&["status", "--porcelain"])?.is_empty() {
        println!("\nThe checks have changed files, such as the results of `chaos`. Commit them first.");
    }
    println!(
        "\nTo publish {version}, run:\n\ncargo publish --locked {}\ngit tag v{version}\ngit push origin HEAD v{version}",
        packages.join(" ")
    );
    Ok(())
}

fn obstacles(version: &str) -> Result<Vec<String>> {
    let mut found = Vec::from_iter(changelog_obstacle(&read("CHANGELOG.md")?, version));
    if !git(&["status", "--porcelain"])?.is_empty() {
        found.push("the working tree has changes that are not committed".to_owned());
    }
    if !git(&["tag", "--list", &format!("v{version}")])?.is_empty() {
        found.push(format!("the tag v{version} exists already"));
    }
    let (metadata, published) = (workspace::metadata()?, workspace::published_packages()?);
    let all = metadata["packages"].as_array().into_iter().flatten();
    let is_published = |package: &&Value| published.iter().any(|known| package["name"] == known.name);
    found.extend(all.filter(is_published).flat_map(manifest_obstacles));
    Ok(found)
}

fn changelog_obstacle(changelog: &str, version: &str) -> Option<String> {
    let first = changelog.lines().find_map(|line| line.strip_prefix("## "));
    (first != Some(version)).then(|| format!("the first section of CHANGELOG.md must be `## {version}`"))
}

/// `package` is an entry of `cargo metadata`.
fn manifest_obstacles(package: &Value) -> Vec<String> {
    let name = package["name"].as_str().unwrap_or_default();
    let needed = [
        ("/description", "description"),
        ("/readme", "README"),
        ("/license", "licence"),
        ("/metadata/docs/rs", "[package.metadata.docs.rs]"),
    ];
    let is_missing = |(path, _): &(&str, &str)| package.pointer(path).is_none_or(Value::is_null);
    let missing = needed.into_iter().filter(is_missing);
    missing.map(|(_, what)| format!("{name} has no {what}")).collect()
}

/// The check from outside clones the repository, so it sees only a version that is committed.
fn commit_version(version: &str) -> Result {
    let manifest = read("Cargo.toml")?;
    let changed = with_version(&manifest, env!("CARGO_PKG_VERSION"), version);
    if changed == manifest {
        return Ok(());
    }
    fs::write(paths::root().join("Cargo.toml"), changed).map_err(|e| format!("Cargo.toml: {e}"))?;
    run::run(lean::plain_cargo().args(["update", "--workspace"]))?;
    let message = format!("Set the version to {version}");
    git(&["commit", "--message", &message, "Cargo.toml", "Cargo.lock"]).map(drop)
}

/// Replaces the version of the workspace, and that of each dependency on one of its crates.
fn with_version(manifest: &str, old: &str, new: &str) -> String {
    let [old, new] = [old, new].map(|version| format!("version = \"{version}\""));
    let replace = |line: &str| match line.starts_with("version =") || line.starts_with("millstream") {
        true => line.replace(&old, &new),
        false => line.to_owned(),
    };
    manifest.split_inclusive('\n').map(replace).collect()
}

fn git(arguments: &[&str]) -> Result<String> {
    run::output(Command::new("git").current_dir(paths::root()).args(arguments))
}

fn read(file: &str) -> Result<String> {
    fs::read_to_string(paths::root().join(file)).map_err(|e| format!("{file}: {e}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_versions_of_the_workspace_change() {
        let manifest = |own: &str| {
            format!(
                "version = \"{own}\"\nrust-version = \"1.2.3\"\nmillstream-dsl = {{ path = \"dsl\", version = \"{own}\" }}\n\
                 other = {{ version = \"1.2.3\" }}\n"
            )
        };
        assert_eq!(with_version(&manifest("1.2.3"), "1.2.3", "1.3.0"), manifest("1.3.0"));
    }

    #[test]
    fn the_version_must_be_valid_and_first_in_the_changelog() {
        assert!(parse_version("1.2.3").is_ok() && parse_version("1.2.3-rc.1").is_ok());
        assert!(parse_version("v1.2.3").is_err() && parse_version("1.2").is_err());
        let changelog = "# Changelog\n\n## 1.3.0\n\n### Upgrade steps\n\n## 1.2.3\n";
        assert_eq!(changelog_obstacle(changelog, "1.3.0"), None);
        assert!(changelog_obstacle(changelog, "1.2.3").is_some());
    }

    #[test]
    fn a_crate_needs_what_its_pages_show() {
        let package = serde_json::json!({ "name": "a", "description": "A.", "readme": null, "license": "MIT" });
        assert_eq!(
            manifest_obstacles(&package),
            ["a has no README", "a has no [package.metadata.docs.rs]"]
        );
    }
}
