//! A network that intercepts one commit.
use std::sync::{
    Mutex,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use millstream::{
    cluster::memory::RequestKind,
    internal::memory::transport::{Connection, Delivery, Message, Network},
};

/// Holds one EndTxn request until the test decides how it is delivered.
#[derive(Default)]
pub(crate) struct EndTxnGate {
    is_armed: AtomicBool,
    held: Mutex<Option<Box<dyn Message>>>,
}

impl EndTxnGate {
    /// Makes the gate hold the next request.
    pub(crate) fn arm(&self) {
        self.is_armed.store(true, SeqCst);
    }

    /// Waits for the held request.
    pub(crate) async fn request(&self) -> Box<dyn Message> {
        super::until("a commit begins", || self.held.lock().unwrap().is_some()).await;
        self.held.lock().unwrap().take().unwrap()
    }
}

impl Network for EndTxnGate {
    fn send(&self, _: Connection, mut message: Box<dyn Message>) {
        if message.kind() == RequestKind::EndTransaction && self.is_armed.swap(false, SeqCst) {
            *self.held.lock().unwrap() = Some(message);
            return;
        }
        message.arrive().ok();
        message.answer();
    }
    fn fate(&self, _: RequestKind) -> Delivery {
        Delivery::Answered
    }
    fn clients_ask_again(&self, _: RequestKind) -> bool {
        false
    }
    fn fetch_limit(&self, max_records: usize) -> usize {
        max_records
    }
    fn fetches_former_end(&self) -> bool {
        false
    }
}
