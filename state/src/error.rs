//! State errors, classified by how to recover.
use std::path::PathBuf;

/// An error of a store or its database. Never holds keys or values.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// Another process (or another instance in this one) uses the directory.
    #[error("{} is locked by another instance; give every instance a state directory of its own with state_dir", path.display())]
    Locked {
        /// The locked directory.
        path: PathBuf,
    },
    /// The directory cannot be written.
    #[error("{} cannot be written: {source}; make it writable or choose another state directory", path.display())]
    ReadOnly {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// Another user could read or replace the state.
    #[error("{} is not private: {reason}; give it to this user with `chown`, or choose another state directory", path.display())]
    NotPrivate {
        /// The directory.
        path: PathBuf,
        /// Why it is not private.
        reason: String,
    },
    /// Files are corrupt or missing. The task must be wiped and restored from its changelogs.
    #[error("{} is corrupt ({message}); wipe the task, it is restored from its changelogs", path.display())]
    Damaged {
        /// The database.
        path: PathBuf,
        /// The database's error message.
        message: String,
    },
    /// The process ID file is corrupt.
    #[error("{} is corrupt ({message}); delete that file: the instance then starts under a new identity", path.display())]
    Identity {
        /// The file.
        path: PathBuf,
        /// The cause.
        message: String,
    },
    /// The topology has changed the kind of a store whose rows are on disk.
    #[error(
        "{}: store {store} holds rows of a {found} store, but the topology now declares {wanted}; give the changed \
         store a new name, or reset the application",
        path.display()
    )]
    Incompatible {
        /// The database.
        path: PathBuf,
        /// Name of the store.
        store: String,
        /// The format on disk.
        found: String,
        /// The format that the topology requires.
        wanted: String,
    },
    /// Another failure of the file system.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// A database read or write failed.
    #[error("database: {0}")]
    Database(String),
    /// An earlier write failed. The task must be closed and reopened.
    #[error("an earlier write failed, so the store rejects further writes; close the task and open it again")]
    Poisoned,
    /// The task has been closed.
    #[error("the state of the task has been closed")]
    Closed,
    /// A name that cannot be used for a directory.
    #[error("{0:?} is not a valid application or task name: use letters, digits, '.', '_' and '-'")]
    InvalidName(String),
    /// A processor wrote to a read-only store, which is filled from its own topic.
    #[error("store {store} is global and only read here; write to its topic instead")]
    ReadOnlyStore {
        /// Name of the store.
        store: String,
    },
    /// A global store failed. Reopening the task does not help.
    #[error("store {store} is global and cannot be read: {source}; start the application again")]
    Global {
        /// Name of the store.
        store: String,
        /// The cause.
        source: Box<StateError>,
    },
    /// A row does not match its store's format.
    #[error("store {store}: a row is too short")]
    MalformedRow {
        /// Name of the store.
        store: String,
    },
    /// A changelog write failed.
    #[error("the changelog rejected a write: {0}")]
    Changelog(String),
    /// The changelog does not accept an update, usually because of its size. The store is unchanged and usable.
    #[error("the changelog of store {store} does not accept the update: {reason}")]
    UpdateRejected {
        /// Name of the store.
        store: String,
        /// The limit that the update exceeds.
        reason: String,
    },
}

/// The result of a store operation.
pub type Result<T> = std::result::Result<T, StateError>;

impl StateError {
    #[cold]
    pub(crate) fn malformed_row(store: &str) -> Self {
        Self::MalformedRow { store: store.into() }
    }

    /// Returns whether wiping and restoring the task helps.
    pub fn is_corruption(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::MalformedRow { .. })
    }
}
