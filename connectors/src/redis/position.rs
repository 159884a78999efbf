//! The position in a stream, and the detection of entries that were removed before they were read.
//!
//! Entry IDs are not consecutive, and Redis skips trimmed entries silently, so the IDs do not reveal a loss. But Redis
//! counts all entries that were ever added. If 10 were added, 4 were read and only 3 follow the position, 3 are lost.

use std::fmt;

/// The ID of an entry: milliseconds and a sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryId(pub(super) u64, u64);

impl EntryId {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (time, sequence) = text.split_once('-')?;
        Some(Self(time.parse().ok()?, sequence.parse().ok()?))
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

/// What `XINFO STREAM` reports. The default describes a missing stream.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) struct Extent {
    pub(super) length: u64,
    pub(super) added: u64,
    pub(super) first: EntryId,
    pub(super) last_generated: EntryId,
}

/// Entries that a stream no longer has.
pub(super) enum Loss {
    /// The stream has returned to a state before this entry, which was read.
    Rollback(EntryId),
    /// Entries may have been removed before they were read. Contains the description.
    Unread(String),
}

/// A reader's position in a stream, stored as `ID` or `ID COUNT`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    /// The last entry that was read.
    pub(super) id: EntryId,
    /// The number of entries ever added up to and including `id`. Unknown until a read reaches either end of the
    /// stream.
    count: Option<u64>,
}

impl Position {
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(bytes).ok()?.split(' ');
        Some(Self {
            id: EntryId::parse(words.next()?)?,
            count: words.next().map(str::parse).transpose().ok()?,
        })
    }

    pub(super) fn encode(self) -> Vec<u8> {
        match self.count {
            Some(count) => format!("{} {count}", self.id).into_bytes(),
            None => self.id.to_string().into_bytes(),
        }
    }

    pub(super) fn advance(&mut self, id: EntryId) {
        self.id = id;
        self.count = self.count.map(|count| count + 1);
    }

    pub(super) fn backlog(self, extent: Extent) -> Option<u64> {
        extent.added.checked_sub(self.count?)
    }

    /// Detects lost entries and advances past them. `rest` is the number of entries after the
    /// position, if a read reached the end.
    pub(super) fn find_loss(&mut self, extent: Extent, rest: Option<u64>) -> Option<Loss> {
        let entries_left = rest.or((extent.first > self.id).then_some(extent.length));
        let recount = entries_left.map(|entries_left| extent.added.saturating_sub(entries_left));
        let Some(count) = self.count else {
            self.count = recount;
            return None;
        };
        let id = self.id;
        let loss = if extent.last_generated < id || recount.unwrap_or(extent.added) < count {
            // A stream that was deleted and created again has no past in common with the position.
            let oldest = if extent.length > 0 {
                extent.first
            } else {
                extent.last_generated
            };
            if extent.added > 0 && oldest <= id {
                Loss::Rollback(id)
            } else {
                Loss::Unread(format!(
                    "the stream was deleted or rolled back after entry {id} was read, so later entries may be lost"
                ))
            }
        } else {
            let lost = recount.filter(|recount| *recount > count)? - count;
            Loss::Unread(format!(
                "{lost} entries after {id} were trimmed or deleted before they were read"
            ))
        };
        (self.id, self.count) = (id.min(extent.last_generated), recount);
        Some(loss)
    }
}
