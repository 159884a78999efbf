//! Records as borrowed from the consumer, before deserialization.
pub use millstream_record::{HeaderSource, RawHeaders, RawRecord};

/// Counts how often a task has announced [`Upcoming`] records.
#[derive(Default)]
pub(crate) struct Announcements(pub(crate) std::cell::Cell<u64>);

/// The key and timestamp of an upcoming record.
#[derive(Clone, Copy, Debug, Default)]
pub struct Upcoming<'a> {
    /// Key bytes.
    pub key: &'a [u8],
    /// The record timestamp, in milliseconds since the epoch.
    pub timestamp: i64,
}
