//! The waker of the tool's producers.
use std::{
    sync::Arc,
    thread::{self, Thread},
};

use millstream::internal::cluster::Waker;

/// Wakes the thread that created it.
pub(crate) struct ThreadWaker(Thread);

impl ThreadWaker {
    pub(crate) fn for_current_thread() -> Arc<Self> {
        Arc::new(Self(thread::current()))
    }
}

impl Waker for ThreadWaker {
    fn wake(&self) {
        self.0.unpark();
    }
}
