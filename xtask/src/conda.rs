//! Installs packages of conda-forge into the cache directory.
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::paths;
use crate::run::succeeds;

const INSTALLERS: [&str; 3] = ["micromamba", "mamba", "conda"];

/// Returns the directory of the environment `name`, and first creates it with `packages` if necessary. Returns `None` if
/// there is no installer, or if the installation fails.
pub(crate) fn environment(name: &str, packages: &[String]) -> Option<PathBuf> {
    let home = paths::cache().join(name);
    if home.is_dir() {
        return Some(home);
    }
    let installer = INSTALLERS.iter().find(|name| succeeds(name, &["--version"]))?;
    println!(
        "installing {} of conda-forge into {}",
        packages.join(", "),
        home.display()
    );
    // The directory is renamed afterwards, so that an interrupted installation never looks complete.
    let part = home.with_extension(format!("{}.part", std::process::id()));
    let mut create = Command::new(installer);
    create.args("create --yes --quiet --override-channels --channel conda-forge --prefix".split(' '));
    if create
        .arg(&part)
        .args(packages)
        .status()
        .is_ok_and(|status| status.success())
    {
        // This fails if a concurrent run has installed the same files first.
        let _ = fs::rename(&part, &home);
    }
    let _ = fs::remove_dir_all(&part);
    home.is_dir().then_some(home)
}
