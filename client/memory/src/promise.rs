//! An answer that comes later: what the cluster keeps of a request that waits for others.
use std::sync::{Arc, Mutex, PoisonError};

use millstream_cluster::{Result, Waker};

/// Held by the cluster and by whoever waits. Kept once.
pub(crate) struct Promise<A> {
    answer: Arc<Mutex<Option<Result<A>>>>,
    waker: Arc<dyn Waker>,
}

impl<A> Clone for Promise<A> {
    fn clone(&self) -> Self {
        Promise {
            answer: self.answer.clone(),
            waker: self.waker.clone(),
        }
    }
}

impl<A> Promise<A> {
    pub(crate) fn new(waker: Arc<dyn Waker>) -> Self {
        Promise {
            answer: Arc::default(),
            waker,
        }
    }

    /// Gives whom to wake. Not before the cluster is unlocked: a waker may call it.
    pub(crate) fn keep(self, answer: Result<A>) -> Arc<dyn Waker> {
        *self.answer.lock().unwrap_or_else(PoisonError::into_inner) = Some(answer);
        self.waker
    }

    /// The answer, once.
    pub(crate) fn take(&self) -> Option<Result<A>> {
        self.answer.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}
