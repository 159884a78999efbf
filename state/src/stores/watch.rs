//! Change notifications from the writer of the global stores to their readers.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use crate::StateError;

/// The state that a store's writer publishes to its readers.
pub(crate) struct Published {
    pub(crate) version: AtomicU64,
    /// Highest time put so far.
    pub(crate) max_timestamp_ms: AtomicI64,
}

pub(crate) struct Shared {
    pub(crate) stores: Vec<Published>,
    /// Set when a reader has found corrupt rows.
    pub(crate) is_corrupt: AtomicBool,
}

/// A reader's view of the published state.
pub(crate) struct Watch {
    shared: Arc<Shared>,
    store: usize,
    /// The last version seen. It starts out invalid, so that the first check reports a change.
    seen: std::cell::Cell<u64>,
}

impl Watch {
    pub(crate) fn new(shared: Arc<Shared>, store: usize) -> Self {
        let seen = u64::MAX.into();
        Self { shared, store, seen }
    }

    /// Returns the store's highest time if it has been written since the last call.
    pub(crate) fn take_update(&self) -> Option<i64> {
        let published = self.shared.stores.get(self.store)?;
        // Acquire: a reader that sees the version also sees the rows and the time written before it. A row read between
        // the write and the version increment is newer than its version, and is invalidated with it.
        let version = published.version.load(Ordering::Acquire);
        (self.seen.replace(version) != version).then(|| published.max_timestamp_ms.load(Ordering::Relaxed))
    }

    /// Wraps an error that reopening the task cannot fix.
    pub(crate) fn failed(&self, store: &str, error: StateError) -> StateError {
        if error.is_corruption() {
            self.shared.is_corrupt.store(true, Ordering::Relaxed);
        }
        StateError::Global {
            store: store.to_owned(),
            source: Box::new(error),
        }
    }
}
