//! A delayed response, for a request that waits for other group members.
use std::sync::{Arc, Mutex, PoisonError};

use millstream_cluster::{Result, internal::Waker};

/// A one-shot response slot, shared by the cluster and the waiting client.
#[derive(Clone)]
pub(crate) struct Promise<A> {
    response: Arc<Mutex<Option<Result<A>>>>,
    waker: Arc<dyn Waker>,
}

impl<A> Promise<A> {
    pub(crate) fn new(waker: Arc<dyn Waker>) -> Self {
        Promise {
            response: Arc::default(),
            waker,
        }
    }

    /// Stores the response and returns the client's waker. Call the waker only after releasing the broker lock, because
    /// it may call the cluster.
    pub(crate) fn fulfil(self, response: Result<A>) -> Arc<dyn Waker> {
        *self.response.lock().unwrap_or_else(PoisonError::into_inner) = Some(response);
        self.waker
    }

    /// Takes the response, if it has arrived.
    pub(crate) fn take(&self) -> Option<Result<A>> {
        self.response.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}
