//! Classifies a failure to open a database as a lock conflict, an I/O error or corruption.
//!
//! The class decides whether the caller waits, fails or wipes the task. It is derived from RocksDB's error message,
//! from which the path is removed first, so that a directory name cannot change the class.
use std::io;
use std::path::Path;

use crate::StateError;

/// Prefixes of RocksDB's lock file errors.
const LOCKED: [&str; 2] = ["While lock file", "lock hold by current process"];
const DENIED: [&str; 2] = ["Permission denied", "Read-only file system"];
const FULL: &str = "No space left on device";
const NO_DESCRIPTORS: &str = "Too many open files";
const MISSING: &str = "No such file or directory";

/// Classifies RocksDB's `message`. `is_io` is whether RocksDB reports it as an I/O error.
pub(crate) fn classify_open_error(path: &Path, is_io: bool, message: &str) -> StateError {
    let path = path.to_owned();
    let corrupt = StateError::Damaged {
        path: path.clone(),
        message: message.to_owned(),
    };
    if !is_io {
        return corrupt;
    }
    let text = message.replace(&*path.to_string_lossy(), "");
    let text = text.strip_prefix("IO error: ").unwrap_or(&text);
    let system = |kind| io::Error::new(kind, message.to_owned());
    if DENIED.iter().any(|denied| text.contains(denied)) {
        let source = system(io::ErrorKind::PermissionDenied);
        StateError::ReadOnly { path, source }
    } else if LOCKED.iter().any(|locked| text.starts_with(locked)) {
        StateError::Locked { path }
    } else if text.contains(MISSING) {
        // RocksDB reports a missing file as an I/O error, but it means that the database is corrupt.
        corrupt
    } else if text.contains(NO_DESCRIPTORS) {
        let advice = "each task with persistent stores needs up to 28 file descriptors; raise the hard limit (ulimit -Hn), \
                      or add instances";
        let source = io::Error::other(format!("{message}; {advice}"));
        StateError::Io { path, source }
    } else if text.contains(FULL) {
        let source = system(io::ErrorKind::StorageFull);
        StateError::Io { path, source }
    } else {
        let source = system(io::ErrorKind::Other);
        StateError::Io { path, source }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(path: &str, is_io: bool, message: &str) -> &'static str {
        match classify_open_error(Path::new(path), is_io, message) {
            StateError::Locked { .. } => "locked",
            StateError::ReadOnly { .. } => "read-only",
            StateError::Io { .. } => "machine",
            StateError::Damaged { .. } => "corrupt",
            _ => "other",
        }
    }

    #[test]
    fn lock_file_errors_are_reported_as_locked() {
        let held = "IO error: lock hold by current process, acquire time 1 acquiring thread 2: /s/app/0_0/LOCK: No locks available";
        let other = "IO error: While lock file: /s/app/0_0/LOCK: Resource temporarily unavailable";
        assert_eq!(kind("/s/app/0_0", true, held), "locked");
        assert_eq!(kind("/s/app/0_0", true, other), "locked");
    }

    #[test]
    fn path_does_not_affect_classification() {
        for path in [
            "/clock",
            "/block",
            "/LOCK",
            "/While lock file",
            "/Permission denied",
            "/No space left on device",
        ] {
            let missing =
                format!("IO error: No such file or directory: While open a file for random read: {path}/1.sst: x");
            assert_eq!(kind(path, true, &missing), "corrupt", "{path}");
            let broken = format!("Corruption: {path}/MANIFEST-1");
            assert_eq!(kind(path, false, &broken), "corrupt", "{path}");
        }
    }

    #[test]
    fn io_errors_are_not_corruption() {
        let message = |what: &str| format!("IO error: While open a file for appending: /s/0_0/1.log: {what}");
        assert_eq!(kind("/s/0_0", true, &message("Too many open files")), "machine");
        assert_eq!(kind("/s/0_0", true, &message("Input/output error")), "machine");
        assert_eq!(kind("/s/0_0", true, &message("No space left on device")), "machine");
        assert_eq!(kind("/s/0_0", true, &message("Read-only file system")), "read-only");
    }
}
