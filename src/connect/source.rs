//! The traits that an adapter implements to copy messages from an external system to a topic.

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

    /// Checks the settings against the system, and returns the names of its *splits*: the parts that can be read
    /// independently. Read positions are stored by split name, so the names must not change. Every instance calls this
    /// at start-up, and the call must not consume any message.
    async fn splits(&self) -> Result<Vec<String>, ConnectError>;

    /// Connects to a split. `position` is the `Batch::position` of the last batch that was committed to Kafka, if any.
    async fn open(&self, split: &str, position: Option<&[u8]>) -> Result<Box<dyn SourceReader>, ConnectError>;
}

/// How a [`Source`] continues after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Recovery {
    /// The runtime stores a [position](Batch::position) with each batch, and a new reader starts after that position.
    Position,
    /// The system delivers unacknowledged messages again. The runtime drops duplicates by their [ID](Message::id).
    Redelivery {
        /// How long after an acknowledgement the system may still deliver the message.
        window: Duration,
    },
}

/// A connection to one split. The runtime drops the reader after any of its errors, and may drop it during a call. The system
/// must then redeliver all unacknowledged messages.
#[async_trait]
pub trait SourceReader: Send {
    /// Returns the next messages, or an empty batch after [`Limit::wait`]. When the runtime calls this, at most one
    /// earlier batch is still unacknowledged.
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
    /// How long to wait for the first message. Once a message has arrived, return what is available without waiting.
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
    /// The messages, in the order in which the system delivered them.
    pub messages: Vec<Message>,
    /// The position after these messages. With [`Recovery::Position`], it is required unless the batch is empty.
    pub position: Option<Vec<u8>>,
    /// Whether the reader has now returned every message that the system had when this read began. While no messages
    /// arrive, event time advances only if this is true.
    pub caught_up: bool,
    /// An earlier time for which the same is known, in milliseconds since the epoch. It lets `until_caught_up` return while
    /// steady input keeps `caught_up` false. It does not advance event time.
    pub caught_up_to_ms: Option<i64>,
    /// The number of messages that are still waiting, if the system reports it.
    pub backlog: Option<u64>,
    /// The most times that any of the messages was delivered before, if the system deletes messages at a delivery limit.
    /// From 3, a batch that cannot be written stalls the source instead of stopping the instance.
    pub redeliveries: u32,
}
millstream_dsl::internal::opaque_debug!(Batch { caught_up, backlog });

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
    /// Whether the record is stored without the headers, because they only repeat the body. The functions for the key and
    /// the time still see them.
    pub omits_headers: bool,
    /// Why the adapter could not convert the message, which makes it invalid. The text must not quote the message.
    pub error: Option<String>,
}
millstream_dsl::internal::opaque_debug!(Message { timestamp });
