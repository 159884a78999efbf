//! The store types. [`core`] holds what they share: rows, record cache and changelog.
//!
//! Window and session keys start with a segment number, so expiry is one range deletion. Scans go segment by segment,
//! as in Kafka Streams, which determines the order of results.
//!
//! Stream-stream joins append their rows to a log in arrival order, because most expire before they are needed in key
//! order. Rows are indexed by key on disk only if they exceed the memory budget or are needed after eviction.
pub(crate) mod changelog_format;
pub(crate) mod closed;
pub(crate) mod core;
pub(crate) mod key_value;
pub(crate) mod live_rows;
pub(crate) mod lru;
pub(crate) mod record_buffer;
pub(crate) mod rekey;
pub(crate) mod rewind;
pub(crate) mod score_index;
pub(crate) mod segments;
pub(crate) mod session;
pub(crate) mod shared;
pub(crate) mod suppress;
pub(crate) mod time_index;
pub(crate) mod transfer;
pub(crate) mod versioned;
pub(crate) mod watch;
pub(crate) mod window;
