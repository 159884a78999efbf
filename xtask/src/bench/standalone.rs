//! A package outside the workspace, which builds one program against this tree or against an earlier commit.
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::run::{Result, capture_output, cargo, run_quietly};
use crate::{paths, rocksdb};

pub(super) fn io_error_at(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// Extracts a commit into a directory and returns it. The files get the commit's time, so a repeat causes no rebuild.
pub(super) fn extract(commit: &str) -> Result<PathBuf> {
    let mut git = Command::new("git");
    git.current_dir(paths::root());
    let id = capture_output(git.args(["rev-parse", "--verify", "--end-of-options", commit]))?;
    let home = paths::target().join("commits");
    let (sources, archive) = (home.join(id.trim()), home.join("sources.tar"));
    fs::create_dir_all(&sources).map_err(io_error_at(&sources))?;
    let mut git = Command::new("git");
    git.current_dir(paths::root());
    run_quietly(git.args(["archive", id.trim(), "-o"]).arg(&archive))?;
    run_quietly(Command::new("tar").current_dir(&sources).arg("-xf").arg(&archive))?;
    Ok(sources)
}

pub(super) struct Package {
    pub(super) dir: PathBuf,
}

impl Package {
    /// Creates a package that depends on the Millstream sources in `library`, with these cargo `features`. `rest` continues
    /// the table of dependencies. The Kafka client crates are not optimised, because the programs never use them.
    pub(super) fn create(name: &str, library: &Path, features: &[&str], rest: &str) -> Result<Self> {
        let manifest = format!(
            r#"
            [workspace]
            [package]
            name = "{name}"
            edition = "2024"
            [profile.release.package]
            millstream-kafka.opt-level = 0
            kafka-protocol.opt-level = 0
            rustls.opt-level = 0
            graviola.opt-level = 0
            [dependencies]
            millstream = {{ path = {library:?}, default-features = false, features = {features:?} }}
            tokio = "1"
            {rest}
            "#
        );
        let dir = paths::target().join("standalone").join(name);
        fs::create_dir_all(dir.join("src")).map_err(io_error_at(&dir))?;
        fs::write(dir.join("Cargo.toml"), manifest).map_err(io_error_at(&dir))?;
        fs::copy(library.join("Cargo.lock"), dir.join("Cargo.lock")).map_err(io_error_at(&dir))?;
        Ok(Self { dir })
    }

    /// Replaces the program. Cargo then compiles it again, even if it is unchanged.
    pub(super) fn set_main(&self, source: &str) -> Result {
        fs::write(self.dir.join("src/main.rs"), source).map_err(io_error_at(&self.dir))
    }

    pub(super) fn cargo(&self, subcommand: &str) -> Command {
        let mut cargo = cargo();
        rocksdb::link(&mut cargo);
        cargo.current_dir(&self.dir).arg(subcommand);
        cargo
    }
}
