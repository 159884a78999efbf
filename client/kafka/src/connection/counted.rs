//! Counts the open broker connections of the process.
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static OPEN: AtomicUsize = AtomicUsize::new(0);

/// Returns the number of open broker connections, across all clusters of the process.
pub fn open_connections() -> usize {
    OPEN.load(Relaxed)
}

/// A guard that counts as one open connection until it is dropped.
pub(crate) struct ConnectionGuard(());

impl ConnectionGuard {
    pub(super) fn new() -> Self {
        OPEN.fetch_add(1, Relaxed);
        Self(())
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        OPEN.fetch_sub(1, Relaxed);
    }
}
