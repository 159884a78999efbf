//! The state directory, `<state dir>/<application id>/<task id>`, with its lock and process ID.
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};

use crate::instance::identity::DirectoryMetadata;
use crate::{Result, StateError};

const LOCK_FILE: &str = ".lock";
/// The name and format match Kafka Streams, so that its directory can be taken over.
const IDENTITY_FILE: &str = "kafka-streams-process-metadata";
/// Directory of the global stores; named as in Kafka Streams.
pub(crate) const GLOBAL: &str = "global";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    process_id: String,
}

/// The directory of an application, locked for this instance until dropped.
pub(crate) struct Directory {
    path: PathBuf,
    lock: File,
}

impl Drop for Directory {
    /// Unlocks explicitly. Closing the file is not enough, because a child process that another thread has just forked
    /// shares the lock until it calls `exec`.
    fn drop(&mut self) {
        if let Err(error) = self.lock.unlock() {
            tracing::warn!(directory = %self.path.display(), %error, "could not unlock the state directory");
        }
    }
}

pub(crate) fn new_process_id() -> String {
    uuid::Uuid::new_v4().to_string()
}

/// State contains user data, so only the owner may access the directory on systems with permissions.
fn create_private_dir(path: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)
}

fn open_private(path: &Path) -> io::Result<File> {
    let mut options = fs::OpenOptions::new();
    options.create(true).truncate(false).write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.open(path)
}

pub(crate) fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary_path = path.with_extension("tmp");
    // Windows syncs only a file that is open for writing.
    File::create(&temporary_path).and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()))?;
    fs::rename(&temporary_path, path)
}

impl Directory {
    /// Deletes the local state of an application that is not running.
    pub(crate) fn clean_up(state_dir: &Path, application_id: &str) -> Result<()> {
        check_name(application_id)?;
        if state_dir.join(application_id).exists() {
            Self::open(state_dir, application_id)?.clear()?;
        }
        Ok(())
    }

    pub(crate) fn open(state_dir: &Path, application_id: &str) -> Result<Self> {
        check_name(application_id)?;
        let path = state_dir.join(application_id);
        let denied = |source: io::Error| StateError::ReadOnly {
            path: path.clone(),
            source,
        };
        create_private_dir(&path).map_err(denied)?;
        #[cfg(unix)]
        super::privacy::make_private(state_dir, &path, super::privacy::current_user().map_err(denied)?)?;
        let lock = open_private(&path.join(LOCK_FILE)).map_err(denied)?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path, lock }),
            Err(TryLockError::WouldBlock) => Err(StateError::Locked { path }),
            Err(TryLockError::Error(source)) => Err(StateError::Io { path, source }),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the stored process ID. Generates one on the first start, and when the directory is a copy.
    pub(crate) fn process_id(&self) -> Result<String> {
        let path = self.path.join(IDENTITY_FILE);
        let mut metadata = DirectoryMetadata::read(&self.path);
        let copied = metadata.is_copy(&path);
        let process_id = if copied {
            self.write_process_id(&path)?
        } else {
            self.read_process_id(&path)?
        };
        metadata.record_identity(&path)?;
        if copied {
            tracing::warn!(
                directory = %self.path.display(),
                process_id,
                "the state directory is a copy of another one: this instance has a new identity, and keeps the state"
            );
        }
        Ok(process_id)
    }

    /// Deletes the state if it belongs to another cluster.
    pub(crate) fn belong_to(&self, cluster_id: &str) -> Result<()> {
        let mut metadata = DirectoryMetadata::read(&self.path);
        if let Some(other) = metadata.other_cluster(cluster_id) {
            tracing::warn!(
                directory = %self.path.display(),
                "the state belongs to cluster {other}, but this is {cluster_id}: it is deleted and restored from this \
                 cluster's changelogs"
            );
            self.clear()?;
        }
        metadata.record_cluster(cluster_id)
    }

    /// Deletes the state of all tasks and the global stores, but keeps the process ID.
    fn clear(&self) -> Result<()> {
        let tasks = self.tasks()?;
        tasks
            .iter()
            .map(String::as_str)
            .chain([GLOBAL])
            .try_for_each(|task| self.wipe(task))
    }

    fn read_process_id(&self, path: &Path) -> Result<String> {
        match fs::read(path) {
            Ok(bytes) => {
                let identity: Identity = serde_json::from_slice(&bytes).map_err(|error| StateError::Identity {
                    path: path.to_owned(),
                    message: error.to_string(),
                })?;
                Ok(identity.process_id)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.write_process_id(path),
            Err(source) => {
                let path = path.to_owned();
                Err(StateError::Io { path, source })
            }
        }
    }

    fn write_process_id(&self, path: &Path) -> Result<String> {
        let process_id = new_process_id();
        let denied = |source: io::Error| StateError::ReadOnly {
            path: path.to_owned(),
            source,
        };
        let identity = Identity {
            process_id: process_id.clone(),
        };
        let bytes = serde_json::to_vec(&identity).map_err(|error| denied(error.into()))?;
        write_atomically(path, &bytes).map_err(denied)?;
        Ok(process_id)
    }

    pub(crate) fn task(&self, task: &str) -> Result<PathBuf> {
        check_name(task)?;
        Ok(self.path.join(task))
    }

    /// Returns when a file of the task was last written, in milliseconds since the epoch.
    pub(crate) fn last_written_ms(&self, task: &str) -> Option<i64> {
        let files = fs::read_dir(self.path.join(task))
            .ok()?
            .filter_map(std::result::Result::ok);
        let written = files.filter_map(|file| file.metadata().ok()?.modified().ok());
        let since = written.max()?.duration_since(UNIX_EPOCH).ok()?;
        i64::try_from(since.as_millis()).ok()
    }

    pub(crate) fn tasks(&self) -> Result<Vec<String>> {
        let failed = |source: io::Error| StateError::Io {
            path: self.path.clone(),
            source,
        };
        let mut tasks = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.path().is_dir() && is_task(&name) {
                tasks.push(name);
            }
        }
        tasks.sort();
        Ok(tasks)
    }

    pub(crate) fn wipe(&self, task: &str) -> Result<()> {
        let path = self.task(task)?;
        match fs::remove_dir_all(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => Err(StateError::Io { path, source }),
            _ => Ok(()),
        }
    }
}

fn is_task(name: &str) -> bool {
    let number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    name.split_once('_')
        .is_some_and(|(subtopology, partition)| number(subtopology) && number(partition))
}

/// Rejects names that could escape the state directory.
fn check_name(name: &str) -> Result<()> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    let is_valid = !name.is_empty() && name.len() <= 249 && name.bytes().all(legal) && name != "." && name != "..";
    if is_valid {
        Ok(())
    } else {
        Err(StateError::InvalidName(name.chars().take(249).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_is_released_while_a_child_process_still_has_the_descriptor() {
        let root = tempfile::tempdir().unwrap();
        let first = Directory::open(root.path(), "app").unwrap();
        let _inherited = first.lock.try_clone().unwrap();
        drop(first);
        Directory::open(root.path(), "app").unwrap();
    }

    #[test]
    fn second_instance_is_rejected_and_process_id_persists() {
        let root = tempfile::tempdir().unwrap();
        let first = Directory::open(root.path(), "app").unwrap();
        let identity = first.process_id().unwrap();
        let second = Directory::open(root.path(), "app");
        assert!(matches!(second, Err(StateError::Locked { path }) if path.ends_with("app")));
        drop(first);
        assert_eq!(
            Directory::open(root.path(), "app").unwrap().process_id().unwrap(),
            identity
        );
    }

    #[cfg(unix)]
    #[test]
    fn an_existing_directory_becomes_private() {
        use std::os::unix::fs::PermissionsExt;
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("app");
        fs::create_dir_all(path.join("0_1")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        assert_eq!(Directory::open(root.path(), "app").unwrap().tasks().unwrap(), ["0_1"]);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    }

    fn copy(from: &Path, to: &Path) {
        create_private_dir(to).unwrap();
        for file in fs::read_dir(from).unwrap().map(|file| file.unwrap()) {
            fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
    }

    #[test]
    fn copied_directory_gets_new_process_id() {
        let root = tempfile::tempdir().unwrap();
        let identity = |name| Directory::open(root.path(), name).unwrap().process_id().unwrap();
        let first = identity("app");
        if fs::metadata(root.path()).unwrap().created().is_err() {
            return assert_eq!(identity("app"), first, "copies are undetectable");
        }
        copy(&root.path().join("app"), &root.path().join("copy"));
        let second = identity("copy");
        assert_ne!(second, first);
        assert_eq!(
            [identity("app"), identity("copy")],
            [first, second],
            "both keep their process IDs"
        );
    }

    #[test]
    fn state_of_another_cluster_is_deleted() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path(), "app").unwrap();
        let identity = directory.process_id().unwrap();
        let bind_to = |cluster| {
            directory.belong_to(cluster).unwrap();
            let kept = directory.tasks().unwrap().len() + usize::from(directory.path().join(GLOBAL).exists());
            for name in ["0_1", GLOBAL] {
                create_private_dir(&directory.path().join(name)).unwrap();
            }
            kept
        };
        fs::create_dir(directory.path().join("0_1")).unwrap();
        assert_eq!(bind_to("a"), 1, "the state had no cluster ID");
        assert_eq!([bind_to("a"), bind_to("b"), bind_to("b"), bind_to("a")], [2, 0, 2, 0]);
        assert_eq!(directory.process_id().unwrap(), identity);
    }

    #[test]
    fn clean_up_deletes_state_unless_locked() {
        let root = tempfile::tempdir().unwrap();
        Directory::clean_up(root.path(), "app").unwrap();
        assert!(!root.path().join("app").exists(), "nothing was there");
        let running = Directory::open(root.path(), "app").unwrap();
        create_private_dir(&running.path().join("0_1")).unwrap();
        let refused = Directory::clean_up(root.path(), "app");
        assert!(matches!(refused, Err(StateError::Locked { .. })));
        assert_eq!(running.tasks().unwrap(), ["0_1"]);
        drop(running);
        Directory::clean_up(root.path(), "app").unwrap();
        let reopened = Directory::open(root.path(), "app").unwrap();
        assert!(reopened.tasks().unwrap().is_empty());
    }

    #[test]
    fn names_cannot_escape_the_directory() {
        let root = tempfile::tempdir().unwrap();
        for name in ["", "..", "a/b", "../x", "ü"] {
            assert!(
                matches!(Directory::open(root.path(), name), Err(StateError::InvalidName(_))),
                "{name}"
            );
        }
    }

    #[test]
    fn corrupt_process_id_error_names_the_file() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path(), "app").unwrap();
        fs::write(directory.path().join(IDENTITY_FILE), "{").unwrap();
        let error = directory.process_id().unwrap_err();
        let text = error.to_string();
        assert!(
            text.contains(IDENTITY_FILE) && text.contains("delete that file"),
            "{text}"
        );
        assert!(
            !text.contains("wipe") && !error.is_corruption(),
            "no task needs to be wiped"
        );
    }

    #[test]
    fn only_task_directories_count_as_tasks() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path(), "app").unwrap();
        for name in ["0_1", "12_0", "global", "0_x"] {
            fs::create_dir(directory.path().join(name)).unwrap();
        }
        assert_eq!(directory.tasks().unwrap(), ["0_1", "12_0"]);
        directory.wipe("0_1").unwrap();
        directory.wipe("0_1").unwrap();
        assert_eq!(directory.tasks().unwrap(), ["12_0"]);
    }
}
