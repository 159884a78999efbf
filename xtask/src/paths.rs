//! Paths of the repository, the cache and the build output.
use std::path::PathBuf;

/// Returns the root of the clone.
pub(crate) fn root() -> PathBuf {
    // Prefer the run-time value: with a shared target directory, another clone may have compiled this binary.
    let from_env = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let xtask = from_env.unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    xtask.parent().unwrap_or(&xtask).to_path_buf()
}

/// Returns `${XDG_CACHE_HOME:-~/.cache}/millstream`, or a directory inside the clone if there is no home.
pub(crate) fn cache() -> PathBuf {
    let set = |name| std::env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
    let base = set("XDG_CACHE_HOME").or_else(|| set("HOME").map(|home| home.join(".cache")));
    base.unwrap_or_else(|| root().join("target")).join("millstream")
}

/// Returns `CARGO_TARGET_DIR`, or else a directory in the cache, so that a fresh clone does not compile RocksDB again.
pub(crate) fn target() -> PathBuf {
    match std::env::var_os("CARGO_TARGET_DIR").filter(|v| !v.is_empty()) {
        Some(dir) => root().join(dir),
        None => cache().join("target"),
    }
}
