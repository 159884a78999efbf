//! The traits that an adapter implements to copy messages to a topic.

use std::time::Duration;

use super::ConnectError;
use crate::dsl::prelude::async_trait;

/// A system whose messages are copied to a topic.
#[async_trait]
pub trait Source: Send + Sync + 'static {
    /// Names the system and the queue for logs and the web UI, without credentials.
    fn describe(&self) -> String;

    /// Returns how a new reader avoids storing a message twice.
    fn recovery(&self) -> Recovery;

    /// Checks the settings against the system, and returns the names of its splits: the parts that can be read
    /// independently. A name is stored with the position of its split, so it must not change. Every instance calls this
    /// at start-up, and it must not consume anything.
    async fn splits(&self) -> Result<Vec<String>, ConnectError>;

    /// Connects to a split. `position` is that of the last stored batch, if it had one.
    async fn open(&self, split: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError>;
}

/// How a [`Source`] continues after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Recovery {
    /// A reader starts after the [position](Batch::position) that it is opened with.
    Position,
    /// The system delivers unacknowledged messages again. The runtime drops those whose [ID](Message::id) it has stored.
    Redelivery {
        /// How long after an acknowledgement the system may still deliver the message.
        window: Duration,
    },
}

/// A connection to one split. The runtime drops it after any error, and may drop it during a call. The system must then
/// deliver again what was not acknowledged.
#[async_trait]
pub trait SourceReader: Send {
    /// Returns the next messages, or an empty batch after [`Limit::wait`]. At most one earlier batch is unacknowledged.
    async fn read(&mut self, limit: Limit) -> Result<Batch, ConnectError>;

    /// Acknowledges the oldest unacknowledged batch that had messages. Called after Kafka has committed that batch.
    async fn acknowledge(&mut self) -> Result<(), ConnectError>;

    /// Called about every second while a commit is slow, to extend the lease of the unacknowledged messages.
    async fn keep_alive(&mut self) -> Result<(), ConnectError> {
        Ok(())
    }
}

/// The bounds of one [`SourceReader::read`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Limit {
    /// The maximum number of messages to return.
    pub messages: usize,
    /// The total size of the values at which the reader must stop adding messages.
    pub bytes: usize,
    /// How long to wait for the first message. After it, return what is available without waiting.
    pub wait: Duration,
}

impl Limit {
    /// Creates bounds, for a test of an adapter.
    pub fn new(messages: usize, bytes: usize, wait: Duration) -> Self {
        Self { messages, bytes, wait }
    }
}

/// The result of one [`SourceReader::read`]. Start from the default, and set its fields.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Batch {
    /// The messages in the order of the system.
    pub messages: Vec<Message>,
    /// Where to continue after these messages. A batch with messages needs it under [`Recovery::Position`].
    pub position: Option<Vec<u8>>,
    /// Whether every message that the system had when the read began is in this batch or an earlier one. Event time
    /// advances without input only then.
    pub caught_up: bool,
    /// The number of messages that are still waiting, if the system reports it.
    pub backlog: Option<u64>,
}

/// A message of another system. Start from the default, and set its fields.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message {
    /// The ID by which a redelivery of the message is recognized.
    pub id: Option<Vec<u8>>,
    /// The system's nearest equivalent of a key, such as a routing key or a message group.
    pub key: Option<Vec<u8>>,
    /// The body.
    pub value: Option<Vec<u8>>,
    /// The system's time of the message, in milliseconds since the epoch.
    pub timestamp: Option<i64>,
    /// The headers or attributes. Numbers are decimal text.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// Why the adapter could not convert the message, without its content. The message then counts as invalid.
    pub error: Option<String>,
}
