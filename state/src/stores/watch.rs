//! Change notifications from the writer of the global stores to their readers.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use crate::StateError;

/// What readers of one store hear from its writer.
pub(crate) struct Published {
    pub(crate) version: AtomicU64,
    /// Highest time put so far.
    pub(crate) observed: AtomicI64,
}

pub(crate) struct Shared {
    pub(crate) stores: Vec<Published>,
    /// A reader has met rows that cannot be read.
    pub(crate) damaged: AtomicBool,
}

/// What a reader has heard so far.
pub(crate) struct Watch {
    shared: Arc<Shared>,
    store: usize,
    /// No version: the first look is always news.
    seen: std::cell::Cell<u64>,
}

impl Watch {
    pub(crate) fn new(shared: Arc<Shared>, store: usize) -> Self {
        let seen = u64::MAX.into();
        Self { shared, store, seen }
    }

    /// The store has been written since the last call: its highest time.
    pub(crate) fn news(&self) -> Option<i64> {
        let published = self.shared.stores.get(self.store)?;
        // Acquire: who sees the version sees the rows and the time that were written before it. A row that is read
        // between the writing and the raising of the version is newer than its version, and forgotten with it.
        let version = published.version.load(Ordering::Acquire);
        (self.seen.replace(version) != version).then(|| published.observed.load(Ordering::Relaxed))
    }

    /// An error that no task can get over by being opened anew.
    pub(crate) fn failed(&self, store: &str, error: StateError) -> StateError {
        if error.is_damage() {
            self.shared.damaged.store(true, Ordering::Relaxed);
        }
        StateError::Global {
            store: store.to_owned(),
            source: Box::new(error),
        }
    }
}
