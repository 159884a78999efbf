//! Checks that the library is usable outside this repository. The check runs the tutorial's steps in a temporary
//! directory, with a path dependency on this clone. It then tries a git dependency and the packaged crates.
mod page;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use self::page::{Step, steps};
use crate::run::{self, Result, output};
use crate::{lean, paths};

const PAGE: &str = "docs/getting-started.md";
/// The path of the clone in the tutorial.
const CLONE: &str = "../millstream";
/// A line that the README's program prints.
const README_OUTPUT: &str = "stolen: 3 small payments";
const CLI: &str = "millstream-cli";
const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(crate) fn check() -> Result {
    let folder = std::env::temp_dir().join(format!("millstream-newcomer-{}", std::process::id()));
    fs::create_dir_all(&folder).map_err(|e| format!("{}: {e}", folder.display()))?;
    let done = check_in(&folder);
    // Any remaining files are harmless, and the system removes them.
    let _ = fs::remove_dir_all(&folder);
    done
}

fn check_in(folder: &Path) -> Result {
    let (project, last) = follow_tutorial(folder)?;
    let manifest = project.join("Cargo.toml");
    let from_path = read(&manifest)?;

    println!("the program of README.md");
    let program = page::first_program(&read(&paths::root().join("README.md"))?).ok_or("README.md has no program")?;
    let main = project.join("src/main.rs");
    let tutorial_program = read(&main)?;
    write(&main, &program)?;
    let printed = output(cargo(&project).args(["run", "--quiet"]))?;
    if !printed.lines().any(|line| line == README_OUTPUT) {
        return Err(format!(
            "the program of README.md printed no line `{README_OUTPUT}`:\n{printed}"
        ));
    }
    write(&main, &tutorial_program)?;

    let run_with = |dependency: String| {
        println!("{dependency}");
        write(&manifest, &with_dependency(&from_path, &dependency))?;
        expect_output(cargo(&project).args(["run", "--quiet"]), &last)
    };
    let url = format!("file://{}", paths::root().display());
    run_with(format!("millstream = {{ git = \"{url}\", default-features = false }}"))?;
    unpack_packages(folder)?;
    let packaged = format!("{{ version = \"{VERSION}\", default-features = false }}");
    run_with(format!(
        "millstream = {packaged}\nmillstream-files = {packaged}\nmillstream-schemas = {packaged}\n\
         millstream-connectors = {{ version = \"{VERSION}\", features = [\"redis\"] }}"
    ))?;

    let cli = folder.join(format!("{CLI}-{VERSION}"));
    // The packaged lock file expects the libraries on crates.io.
    run::run_quietly(cargo(&cli).args(["update", "--workspace"]))?;
    run::run(
        cargo(&cli)
            .args(["install", "--quiet", "--debug", "--locked", "--path=.", "--root"])
            .arg(folder),
    )?;
    expect_output(
        Command::new(folder.join("bin/millstream")).arg("--version"),
        &[format!("millstream {VERSION}")],
    )
}

/// Follows the tutorial, and returns the project directory and its program's output.
fn follow_tutorial(folder: &Path) -> Result<(PathBuf, Vec<String>)> {
    let (mut directory, mut last) = (folder.to_path_buf(), Vec::new());
    for step in steps(&read(&paths::root().join(PAGE))?) {
        match step {
            Step::Write { path, text } => write(&directory.join(path), &text)?,
            Step::Run { command, output } => {
                println!("$ {command}");
                let clone = paths::root().display().to_string();
                let words: Vec<String> = command.split_whitespace().map(|w| w.replace(CLONE, &clone)).collect();
                match words.split_first() {
                    Some((cd, to)) if cd == "cd" => directory.extend(to),
                    Some((program, arguments)) if program == "cargo" => {
                        expect_output(cargo(&directory).args(arguments), &output)?;
                        if words.get(1).is_some_and(|verb| verb == "new") {
                            // Use the tested dependency versions, which are already compiled.
                            let project = directory.join(words.last().map_or("", String::as_str));
                            fs::copy(paths::root().join("Cargo.lock"), project.join("Cargo.lock"))
                                .map_err(|e| format!("Cargo.lock: {e}"))?;
                        }
                        if !output.is_empty() {
                            last = output;
                        }
                    }
                    _ => return Err(format!("{PAGE}: `{command}` is neither cargo nor cd")),
                }
            }
        }
    }
    if last.is_empty() {
        return Err(format!("{PAGE} has no program that prints something"));
    }
    Ok((directory, last))
}

/// Packages the workspace and unpacks the published crates in `folder`. Projects there use these instead of crates.io.
fn unpack_packages(folder: &Path) -> Result {
    let (crates, target) = (crate::workspace::published_packages()?, folder.join("packages"));
    let mut package = lean::plain_cargo();
    package.args(["package", "--workspace", "--no-verify", "--allow-dirty", "--quiet"]);
    run::run(package.arg("--target-dir").arg(&target))?;
    let mut patch = "[patch.crates-io]\n".to_owned();
    for name in crates.into_iter().map(|package| package.name) {
        let unpacked = format!("{name}-{VERSION}");
        let mut tar = Command::new("tar");
        tar.arg("-xzf")
            .arg(target.join("package").join(format!("{unpacked}.crate")));
        run::run_quietly(tar.arg("-C").arg(folder))?;
        let has = |file: &str| folder.join(&unpacked).join(file).is_file();
        if !["LICENSE-MIT", "LICENSE-APACHE", "README.md"].into_iter().all(has) {
            return Err(format!("the package {name} lacks a licence or its README"));
        }
        patch += &format!("{name} = {{ path = \"{}\" }}\n", folder.join(&unpacked).display());
    }
    fs::create_dir(folder.join(".cargo")).map_err(|e| format!("{}: {e}", folder.display()))?;
    write(&folder.join(".cargo/config.toml"), &patch)
}

fn with_dependency(manifest: &str, dependency: &str) -> String {
    let lines = manifest.lines().map(|line| {
        if line.starts_with("millstream =") {
            dependency
        } else {
            line
        }
    });
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Returns a cargo command that runs in `directory` and reuses what the repository's tests have compiled.
fn cargo(directory: &Path) -> Command {
    let mut cargo = lean::plain_cargo();
    cargo
        .current_dir(directory)
        .env("CARGO_TARGET_DIR", lean::target())
        .envs([("CARGO_PROFILE_DEV_DEBUG", "0"), ("CARGO_INCREMENTAL", "0")]);
    cargo
}

fn expect_output(command: &mut Command, lines: &[String]) -> Result {
    let printed = output(command)?;
    if lines.is_empty() || printed.lines().eq(lines) {
        return Ok(());
    }
    Err(format!(
        "`{}` printed\n{printed}instead of\n{}",
        run::command_line(command),
        lines.join("\n")
    ))
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))
}

fn write(path: &Path, text: &str) -> Result {
    fs::write(path, text).map_err(|e| format!("{}: {e}", path.display()))
}
