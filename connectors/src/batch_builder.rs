//! Collects the messages of one read within its limits.

use std::time::Duration;

use millstream::connect::{Batch, Limit, Message};
use tokio::time::Instant;

/// How long a read waits for more messages after the first. Messages that the server has already sent need a moment to
/// pass through the client's tasks.
const LINGER: Duration = Duration::from_millis(5);

pub(crate) struct BatchBuilder {
    limit: Limit,
    batch: Batch,
    bytes: usize,
    /// After this time, a read takes only messages that are ready without waiting.
    pub(crate) deadline: Instant,
}

impl BatchBuilder {
    pub(crate) fn new(limit: Limit) -> Self {
        Self {
            limit,
            batch: Batch::default(),
            bytes: 0,
            deadline: Instant::now() + limit.wait,
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.batch.messages.len() < self.limit.messages && self.bytes < self.limit.bytes
    }

    pub(crate) fn push(&mut self, message: Message) {
        if self.batch.messages.is_empty() {
            self.deadline = Instant::now() + LINGER;
        }
        self.bytes += message.value.as_ref().map_or(0, Vec::len);
        self.batch.messages.push(message);
    }

    pub(crate) fn finish(self) -> Batch {
        self.batch
    }
}
