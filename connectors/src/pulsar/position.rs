//! The position of a message in its partition, and the form in which it is stored.

use std::fmt;

use pulsar::proto::MessageIdData;

/// A message's position, which sorts in partition order. It is stored as the text `ledger:entry:index:publish time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// The ledger and the entry in it. An entry is one message or one batch of a producer.
    pub(super) entry: (u64, u64),
    /// The message's index in its batch.
    pub(super) index: u32,
    /// The publish time, which distinguishes the message from one with the same ID in another cluster.
    pub(super) published_at: u64,
}

impl Position {
    pub(super) fn new(id: &MessageIdData, published_at: u64) -> Self {
        Self {
            entry: (id.ledger_id, id.entry_id),
            index: id.batch_index().max(0) as u32,
            published_at,
        }
    }

    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let numbers = str::from_utf8(bytes).ok()?.split(':').map(|number| number.parse().ok());
        let [ledger, entry, index, published_at] = numbers.collect::<Option<Vec<u64>>>()?.try_into().ok()?;
        Some(Self {
            entry: (ledger, entry),
            index: index.try_into().ok()?,
            published_at,
        })
    }

    pub(super) fn id(self) -> ((u64, u64), u32) {
        (self.entry, self.index)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ledger, entry) = self.entry;
        write!(f, "{ledger}:{entry}:{}:{}", self.index, self.published_at)
    }
}
