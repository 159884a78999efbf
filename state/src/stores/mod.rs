//! The store types. [`core`] holds what they share: rows, record cache and changelog.
pub(crate) mod changelog_format;
pub(crate) mod core;
pub(crate) mod key_value;
pub(crate) mod live_rows;
pub(crate) mod lru;
pub(crate) mod record_buffer;
pub(crate) mod rekey;
pub(crate) mod rewind;
pub(crate) mod segments;
pub(crate) mod session;
pub(crate) mod shared;
pub(crate) mod suppress;
pub(crate) mod time_index;
pub(crate) mod transfer;
pub(crate) mod versioned;
pub(crate) mod watch;
pub(crate) mod window;
