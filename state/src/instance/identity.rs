//! Detects a state directory that was copied or belongs to another cluster.
//!
//! A copied directory duplicates the process ID, and two instances with the same ID fence each other. A directory
//! counts as a copy if the creation time of its process ID file has changed. Disk snapshots and container images
//! preserve that time, so a changed host name counts too. A disk that has only moved to another host then also gets a
//! new process ID, which is harmless.
//!
//! State from another cluster is unusable, because its checkpoints are offsets in that cluster's changelogs.
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};

use crate::instance::directory::write_atomically;
use crate::{Result, StateError};

const FILE: &str = "millstream-home";

/// The metadata stored next to the process ID.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DirectoryMetadata {
    /// The creation time of the process ID file, in nanoseconds since the epoch.
    identity_made_ns: Option<u64>,
    host: Option<String>,
    cluster_id: Option<String>,
    #[serde(skip)]
    path: PathBuf,
}

impl DirectoryMetadata {
    /// Treats missing or unparsable metadata as unknown, so that the process ID and the state are kept.
    pub(crate) fn read(directory: &Path) -> Self {
        let path = directory.join(FILE);
        let known: Option<Self> = fs::read(&path)
            .ok()
            .and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self {
            path,
            ..known.unwrap_or_default()
        }
    }

    fn write(&self) -> Result<()> {
        let failed = |source: io::Error| StateError::ReadOnly {
            path: self.path.clone(),
            source,
        };
        let bytes = serde_json::to_vec(self).map_err(|error| failed(error.into()))?;
        write_atomically(&self.path, &bytes).map_err(failed)
    }

    /// Returns whether the process ID file or the host has changed since the last start.
    pub(crate) fn is_copy(&self, identity: &Path) -> bool {
        differ(&self.identity_made_ns, &created_ns(identity)) || differ(&self.host, &host())
    }

    /// Records the creation time of the process ID file and the current host name.
    pub(crate) fn record_identity(&mut self, identity: &Path) -> Result<()> {
        let seen = (created_ns(identity), host());
        if seen != (self.identity_made_ns, self.host.clone()) {
            (self.identity_made_ns, self.host) = seen;
            self.write()?;
        }
        Ok(())
    }

    /// Returns the state's previous cluster if it differs from this one.
    pub(crate) fn other_cluster(&self, cluster_id: &str) -> Option<&str> {
        self.cluster_id.as_deref().filter(|known| *known != cluster_id)
    }

    pub(crate) fn record_cluster(&mut self, cluster_id: &str) -> Result<()> {
        if self.cluster_id.as_deref() != Some(cluster_id) {
            self.cluster_id = Some(cluster_id.to_owned());
            self.write()?;
        }
        Ok(())
    }
}

/// Returns whether both values are known and differ.
fn differ<T: PartialEq>(before: &Option<T>, now: &Option<T>) -> bool {
    before.is_some() && now.is_some() && before != now
}

#[cfg(feature = "rocksdb")]
fn host() -> Option<String> {
    gethostname::gethostname().into_string().ok()
}

/// Knows the host name only on Linux, where container images matter. That keeps the pure Rust build small.
#[cfg(not(feature = "rocksdb"))]
fn host() -> Option<String> {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    Some(name.trim_end().to_owned())
}

/// Returns the file's creation time in nanoseconds since the epoch, if the file system records it.
fn created_ns(file: &Path) -> Option<u64> {
    let made = fs::metadata(file).and_then(|metadata| metadata.created()).ok()?;
    u64::try_from(made.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok()
}
