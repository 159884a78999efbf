//! A record as the cluster lends it, before it is decoded.
pub use millstream_record::{HeaderSource, RawHeaders, RawRecord};

/// What is known of a record that comes soon.
#[derive(Clone, Copy, Debug, Default)]
pub struct Upcoming<'a> {
    /// Key bytes.
    pub key: &'a [u8],
    /// Milliseconds since the epoch, as the record has it.
    pub timestamp: i64,
}
