//! How a client with background threads reports that it has a result.

/// Wakes a thread that waits for records, a group response or a command.
pub trait Waker: Send + Sync {
    /// Wakes the thread. If the thread is not waiting yet, its next wait returns immediately.
    fn wake(&self);
}

/// A waker for clients that never wait.
#[derive(Debug)]
pub struct NoopWaker;

impl Waker for NoopWaker {
    fn wake(&self) {}
}
