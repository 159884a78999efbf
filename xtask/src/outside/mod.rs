//! Is the library of use from outside of this repository? Follows the page for newcomers word by word, then takes the library
//! from git and from its packages instead of from the clone.
mod page;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use self::page::{Step, steps};
use crate::run::{self, Result, output};
use crate::{lean, paths};

const PAGE: &str = "docs/getting-started.md";
/// Where the page has the clone.
const CLONE: &str = "../millstream";
/// What the program of the README prints, among others.
const OF_README: &str = "3 no";
/// In the order in which they depend on each other.
const PACKAGES: [&str; 9] = [
    "millstream-record",
    "millstream-cluster",
    "millstream-kafka",
    "millstream-memory",
    "millstream-state",
    "millstream-dsl",
    "millstream",
    "millstream-schemas",
    "millstream-cli",
];

pub(crate) fn check() -> Result {
    let folder = std::env::temp_dir().join(format!("millstream-newcomer-{}", std::process::id()));
    fs::create_dir_all(&folder).map_err(|e| format!("{}: {e}", folder.display()))?;
    let done = newcomer(&folder);
    // What is left of it does no harm, and the system clears it away.
    let _ = fs::remove_dir_all(&folder);
    done
}

fn newcomer(folder: &Path) -> Result {
    let (project, last) = follow(folder)?;
    let manifest = project.join("Cargo.toml");
    let from_path = read(&manifest)?;

    println!("the program of README.md");
    let program = page::first_program(&read(&paths::root().join("README.md"))?).ok_or("README.md has no program")?;
    let main = project.join("src/main.rs");
    let of_page = read(&main)?;
    write(&main, &program)?;
    let said = output(cargo(&project).args(["run", "--quiet"]))?;
    if !said.lines().any(|line| line == OF_README) {
        return Err(format!(
            "the program of README.md printed no line `{OF_README}`:\n{said}"
        ));
    }
    write(&main, &of_page)?;

    let root = paths::root();
    let git = format!(
        "millstream = {{ git = \"file://{}\", default-features = false }}",
        root.display()
    );
    let packages = packaged(folder)?;
    for (from, dependency, patch) in [("git", git, String::new()), ("packages", packages.0, packages.1)] {
        println!("the library from {from}");
        write(&manifest, &(with_dependency(&from_path, &dependency) + &patch))?;
        expect(cargo(&project).args(["run", "--quiet"]), &last)?;
    }
    Ok(())
}

/// Does what the page says. Gives the folder of the project and what its program prints.
fn follow(folder: &Path) -> Result<(PathBuf, Vec<String>)> {
    let (mut place, mut last) = (folder.to_path_buf(), Vec::new());
    for step in steps(&read(&paths::root().join(PAGE))?) {
        match step {
            Step::Write { path, text } => write(&place.join(path), &text)?,
            Step::Run { command, output } => {
                println!("$ {command}");
                let clone = paths::root().display().to_string();
                let words: Vec<String> = command.split_whitespace().map(|w| w.replace(CLONE, &clone)).collect();
                match words.split_first() {
                    Some((cd, to)) if cd == "cd" => place.extend(to),
                    Some((program, arguments)) if program == "cargo" => {
                        expect(cargo(&place).args(arguments), &output)?;
                        if words.get(1).is_some_and(|verb| verb == "new") {
                            // The versions that everything else here is tested with, compiled already.
                            let project = place.join(words.last().map_or("", String::as_str));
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
    Ok((place, last))
}

/// Packages the library; gives the line of the dependency, and the section that says where the packages are.
fn packaged(folder: &Path) -> Result<(String, String)> {
    let mut package = lean::plain_cargo();
    package.args(["package", "--no-verify", "--allow-dirty", "--quiet"]);
    for name in PACKAGES {
        package.args(["--package", name]);
    }
    let target = folder.join("packages");
    run::run(package.arg("--target-dir").arg(&target))?;
    let version = env!("CARGO_PKG_VERSION");
    let mut patch = "\n[patch.crates-io]\n".to_owned();
    for name in PACKAGES {
        let unpacked = format!("{name}-{version}");
        let mut tar = Command::new("tar");
        tar.arg("-xzf")
            .arg(target.join("package").join(format!("{unpacked}.crate")));
        run::quietly(tar.arg("-C").arg(folder))?;
        let has = |file: &str| folder.join(&unpacked).join(file).is_file();
        if !["LICENSE-MIT", "LICENSE-APACHE", "README.md"].into_iter().all(has) {
            return Err(format!("the package {name} lacks a licence or its README"));
        }
        patch += &format!("{name} = {{ path = \"{}\" }}\n", folder.join(&unpacked).display());
    }
    Ok((
        format!("millstream = {{ version = \"{version}\", default-features = false }}"),
        patch,
    ))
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

/// Shares what the tests of the repository have compiled.
fn cargo(place: &Path) -> Command {
    let mut cargo = lean::plain_cargo();
    cargo
        .current_dir(place)
        .env("CARGO_TARGET_DIR", lean::target())
        .env("CARGO_PROFILE_DEV_DEBUG", "0");
    cargo
}

fn expect(command: &mut Command, lines: &[String]) -> Result {
    let said = output(command)?;
    if lines.is_empty() || said.lines().eq(lines) {
        return Ok(());
    }
    Err(format!(
        "`{}` printed\n{said}instead of\n{}",
        run::text(command),
        lines.join("\n")
    ))
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))
}

fn write(path: &Path, text: &str) -> Result {
    fs::write(path, text).map_err(|e| format!("{}: {e}", path.display()))
}
