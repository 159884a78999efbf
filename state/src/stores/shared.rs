//! The handle through which a task's stores access their shared database.
use std::cell::{Cell, RefCell};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::database::{Checkpoint, Database};
use crate::stores::lru::Recency;
use crate::{Result, StateError, StoreIndex};

/// Access to the committed state of each store of a task. Every method returns `None` once the task is closed.
pub(crate) trait CommittedState {
    fn database(&self, store: StoreIndex) -> Option<&dyn Database>;
    fn database_mut(&mut self, store: StoreIndex) -> Option<&mut dyn Database>;
    fn recency(&mut self, store: StoreIndex) -> Option<&mut Recency>;
    fn uncounted_rows(&self, store: StoreIndex) -> Option<&AtomicU64>;
}

pub(crate) struct DatabaseCell<D: ?Sized = dyn CommittedState> {
    /// Whether the task is still open. Checking this avoids a virtual call when a row is in memory.
    pub(crate) open: Cell<bool>,
    pub(crate) inner: RefCell<D>,
}

impl<D: CommittedState + ?Sized> DatabaseCell<D> {
    pub(crate) fn is_open(&self) -> bool {
        self.open.get()
    }

    pub(crate) fn with<R>(&self, store: StoreIndex, f: impl FnOnce(&dyn Database) -> Result<R>) -> Result<R> {
        match self.inner.borrow().database(store) {
            Some(database) => f(database),
            None => Err(StateError::Closed),
        }
    }

    /// Records how many committed rows the database's row count misses, because several rows share one database row.
    pub(crate) fn set_uncounted_rows(&self, store: StoreIndex, rows: u64) {
        if let Some(uncounted_rows) = self.inner.borrow().uncounted_rows(store) {
            uncounted_rows.store(rows, Ordering::Relaxed);
        }
    }

    /// Calls `f` with the eviction order of an LRU store.
    pub(crate) fn recency<R>(&self, store: StoreIndex, f: impl FnOnce(&mut Recency) -> R) -> Option<R> {
        self.inner.borrow_mut().recency(store).map(f)
    }

    pub(crate) fn checkpoint(&self, store: StoreIndex) -> Option<Checkpoint> {
        Some(self.inner.borrow().database(store)?.checkpoint(store.0 as usize))
    }
}
