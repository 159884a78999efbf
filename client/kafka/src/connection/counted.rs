//! How many connections to brokers does this process have open?
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static OPEN: AtomicUsize = AtomicUsize::new(0);

/// Those of all clusters of the process together.
pub fn open_connections() -> usize {
    OPEN.load(Relaxed)
}

/// Counts as one open connection while it is there.
pub(crate) struct Counted(());

impl Counted {
    pub(super) fn new() -> Self {
        OPEN.fetch_add(1, Relaxed);
        Self(())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        OPEN.fetch_sub(1, Relaxed);
    }
}
