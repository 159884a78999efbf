//! Installs a prebuilt RocksDB for tests, which takes 3 seconds instead of 12 minutes of compilation.
//!
//! conda-forge packages RocksDB releases, and `librocksdb-sys` can link such a package instead of compiling its own
//! copy. The package must be exactly the release in `Cargo.lock`, so that tests run the same code as users. Benchmarks
//! compile RocksDB from source, as users do.
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::{env, fs};

use crate::{conda, paths};

/// The variables that give `librocksdb-sys` a library directory, or make it compile its own.
const LIBRARY: &str = "ROCKSDB_LIB_DIR";
const COMPILE: &str = "ROCKSDB_COMPILE";

/// Makes a cargo command link the prebuilt library, and lets the programs that it runs find the library.
pub(crate) fn link(command: &mut Command) {
    if let Some(dir) = library_dir() {
        command.env(LIBRARY, dir);
        set_search_path(command);
    }
}

/// Makes a program find the prebuilt library at run time.
pub(crate) fn set_search_path(command: &mut Command) {
    const SEARCH_PATH: &str = "LD_LIBRARY_PATH";
    if let Some(dir) = library_dir() {
        let known = env::var_os(SEARCH_PATH).unwrap_or_default();
        let directories = [dir.to_path_buf()].into_iter().chain(env::split_paths(&known));
        if let Ok(directories) = env::join_paths(directories.filter(|place| !place.as_os_str().is_empty())) {
            command.env(SEARCH_PATH, directories);
        }
    }
}

/// Returns the library directory, if available. The first call installs the library.
pub(crate) fn library_dir() -> Option<&'static Path> {
    static LIBRARY_DIR: OnceLock<Option<PathBuf>> = OnceLock::new();
    LIBRARY_DIR.get_or_init(find_or_install).as_deref()
}

fn find_or_install() -> Option<PathBuf> {
    let set = |name| env::var_os(name).filter(|value| !value.is_empty());
    if let Some(dir) = set(LIBRARY) {
        return Some(dir.into());
    }
    if !cfg!(target_os = "linux") || set(COMPILE).is_some() {
        return None;
    }
    let lock = fs::read_to_string(paths::root().join("Cargo.lock")).ok()?;
    let release = bundled_release(&lock)?;
    let home = conda::environment(&format!("rocksdb-{release}"), &[format!("rocksdb={release}=*_default")]);
    if home.is_none() {
        println!("no prebuilt RocksDB {release}: the first build compiles it, which takes 12 minutes on two cores");
    }
    Some(home?.join("lib"))
}

/// Returns the RocksDB release in the lock file, such as `11.8.1` for `librocksdb-sys 0.19.0+11.8.1`.
fn bundled_release(lock: &str) -> Option<&str> {
    let (_, package) = lock.split_once("name = \"librocksdb-sys\"")?;
    let (_, version) = package.split_once("version = \"")?;
    let (version, _) = version.split_once('"')?;
    version.split_once('+').map(|(_, release)| release)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rocksdb_release_matches_the_bindings() {
        let lock = "[[package]]\nname = \"a\"\nversion = \"1.0.0\"\n\n[[package]]\nname = \"librocksdb-sys\"\nversion = \"0.19.0+11.8.1\"\n";
        assert_eq!(bundled_release(lock), Some("11.8.1"));
        assert_eq!(bundled_release("name = \"a\"\nversion = \"1.0.0+2\"\n"), None);
        assert_eq!(
            bundled_release("name = \"librocksdb-sys\"\nversion = \"1.0.0\"\n"),
            None
        );
    }
}
