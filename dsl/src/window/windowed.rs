//! A key within a window of time.
use std::fmt;

use serde::Serialize;

/// A time window, in milliseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub struct Window {
    /// Start, inclusive.
    pub start: i64,
    /// End: exclusive for tumbling and hopping windows, inclusive for sliding windows and sessions.
    pub end: i64,
}

/// A key within a window: the key of windowed tables.
///
/// `Display` has the format of Kafka Streams. `Serialize` is for responses and reports; topics and stores use the
/// binary format of the [windowed serdes](crate::serde::TimeWindowedSerde).
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let key = Windowed { key: "ann", window: Window { start: 0, end: 60_000 } };
/// assert_eq!(key.to_string(), "[ann@0/60000]");
/// assert_eq!(serde_json::to_string(&key)?, r#"{"key":"ann","window":{"start":0,"end":60000}}"#);
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub struct Windowed<K> {
    /// The key.
    pub key: K,
    /// The window.
    pub window: Window,
}

impl<K: fmt::Display> fmt::Display for Windowed<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}@{}/{}]", self.key, self.window.start, self.window.end)
    }
}
