//! Segments of window and session stores. A row key starts with its segment number, so that a whole segment can be
//! dropped at once.
//!
//! As in Kafka Streams, a put into a *live* (unexpired) segment is accepted, and a put into an expired segment is
//! dropped. Reads are more exact: they return no row before `max_timestamp_ms - retention + 1`, even from a live
//! segment. `max_timestamp_ms` is the highest time that was written to the store.
use crate::StoreKind;

/// Where a changelog key contains the time that selects its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimestampPosition {
    /// `key ++ start(8) ++ seq(4)`
    WindowStart,
    /// `key ++ end(8) ++ start(8)`
    SessionEnd,
}

/// The segments of a store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Segments {
    retention_ms: i64,
    interval_ms: i64,
    time_at: TimestampPosition,
}

impl Segments {
    pub(crate) fn of(kind: &StoreKind) -> Option<Self> {
        let (retention_ms, interval_ms, time_at) = match *kind {
            StoreKind::Window {
                retention_ms,
                segment_interval_ms,
                ..
            } => (retention_ms, segment_interval_ms, TimestampPosition::WindowStart),
            StoreKind::Session {
                retention_ms,
                segment_interval_ms,
            } => (retention_ms, segment_interval_ms, TimestampPosition::SessionEnd),
            _ => return None,
        };
        Some(Self {
            retention_ms,
            interval_ms: interval_ms.max(1),
            time_at,
        })
    }

    /// Returns the window start or the session end in a changelog key, or `None` if the key is too short.
    pub(crate) fn time_of(&self, key: &[u8]) -> Option<i64> {
        let bytes_after_time = match self.time_at {
            TimestampPosition::WindowStart => 4,
            TimestampPosition::SessionEnd => 8,
        };
        let time = key.get(..key.len().checked_sub(bytes_after_time)?)?.last_chunk::<8>()?;
        Some(i64::from_be_bytes(*time))
    }

    pub(crate) fn id(&self, time: i64) -> i64 {
        time.max(0) / self.interval_ms
    }

    /// Returns the first time of a segment. Segment 0 also holds all negative times, but its first time is 0.
    pub(crate) fn first_time(&self, id: i64) -> i64 {
        id.saturating_mul(self.interval_ms)
    }

    /// Returns the last time of a segment.
    pub(crate) fn last_time(&self, id: i64) -> i64 {
        id.saturating_add(1).saturating_mul(self.interval_ms).saturating_sub(1)
    }

    /// Returns `segment(8) ++ key` for the segment that contains `time`.
    pub(crate) fn row_key(&self, key: &[u8], time: i64) -> Vec<u8> {
        [&self.id(time).to_be_bytes()[..], key].concat()
    }

    /// Returns the number of the oldest segment that has not expired.
    pub(crate) fn first_live_segment(&self, max_timestamp_ms: i64) -> i64 {
        self.id(max_timestamp_ms.saturating_sub(self.retention_ms))
    }

    /// Returns the first time of the first live segment.
    pub(crate) fn kept_from(&self, max_timestamp_ms: i64) -> i64 {
        self.first_time(self.first_live_segment(max_timestamp_ms))
    }

    /// The first time that can still be read.
    pub(crate) fn readable_from(&self, max_timestamp_ms: i64) -> i64 {
        max_timestamp_ms.saturating_sub(self.retention_ms).saturating_add(1)
    }
}
