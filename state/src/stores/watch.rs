//! Tells the readers of the global stores, which cache rows, that the global thread has changed a store.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use crate::StateError;

/// The state that a store's writer publishes to its readers.
pub(crate) struct Published {
    pub(crate) version: AtomicU64,
    /// The highest timestamp that has been written to the store.
    pub(crate) max_timestamp_ms: AtomicI64,
}

pub(crate) struct PublishedStores {
    pub(crate) stores: Vec<Published>,
    pub(crate) is_corrupt: AtomicBool,
}

/// A reader's view of the published state.
pub(crate) struct Watch {
    shared: Arc<PublishedStores>,
    store: usize,
    /// The version at the last check. It starts at `u64::MAX`, so that the first check reports a change.
    last_version: std::cell::Cell<u64>,
}

impl Watch {
    pub(crate) fn new(shared: Arc<PublishedStores>, store: usize) -> Self {
        let last_version = u64::MAX.into();
        Self {
            shared,
            store,
            last_version,
        }
    }

    /// Returns the store's maximum timestamp if the store has changed since the last call, and otherwise `None`.
    pub(crate) fn take_update(&self) -> Option<i64> {
        let published = self.shared.stores.get(self.store)?;
        // With `Acquire`, a reader that sees a version also sees the rows and the timestamp written before it. A reader
        // may cache a new row just before the version is incremented. The increment then invalidates that cached row.
        let version = published.version.load(Ordering::Acquire);
        (self.last_version.replace(version) != version).then(|| published.max_timestamp_ms.load(Ordering::Relaxed))
    }

    /// Wraps a read error in `StateError::Global`, because reopening the reading task cannot fix it. If the error is a
    /// corruption, also sets `is_corrupt`, so that the writer deletes the state when it closes.
    pub(crate) fn wrap_read_error(&self, store: &str, error: StateError) -> StateError {
        if error.is_corruption() {
            self.shared.is_corrupt.store(true, Ordering::Relaxed);
        }
        StateError::Global {
            store: store.to_owned(),
            source: Box::new(error),
        }
    }
}
