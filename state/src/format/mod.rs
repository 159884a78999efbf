//! Row formats that the databases and the in-memory structures share.
pub(crate) mod keys;
pub(crate) mod small_bytes;

use crate::StoreKind;

/// Length of the segment number that starts a window or session key.
pub(crate) const PREFIX_BYTES: usize = 8;

/// Returns the number of bytes that follow the record key in a window or session row key, or 0 for other stores.
pub(crate) fn suffix_bytes(kind: &StoreKind) -> usize {
    match kind {
        StoreKind::Window { .. } => 12,
        StoreKind::Session { .. } => 16,
        _ => 0,
    }
}

/// Returns whether stores of this kind never replace a row.
pub(crate) fn is_append_only(kind: &StoreKind) -> bool {
    matches!(
        kind,
        StoreKind::Window {
            retain_duplicates: true,
            timestamped: false,
            ..
        }
    )
}

/// Reads the time at the start of a row or of an entry of a time index.
pub(crate) fn leading_time(bytes: &[u8]) -> u64 {
    bytes.first_chunk().map_or(0, |time| u64::from_be_bytes(*time))
}

/// Returns the time by which a row is indexed. A missing timestamp counts as the epoch.
#[inline]
pub(crate) fn row_time(timestamped: bool, value: &[u8], timestamp: i64) -> u64 {
    if timestamped {
        timestamp.max(0).cast_unsigned()
    } else {
        leading_time(value)
    }
}
