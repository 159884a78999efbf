//! The prefix extractor that lets RocksDB skip SST files without windows or sessions of a key. The prefix, or *head*,
//! of each row is added to the Bloom filters along with the whole key.
//!
//! IMPORTANT: rows with the same head must be contiguous. When a filter skips a file, RocksDB does not continue with
//! the next file if that starts with another head, so later rows would be missed. Stripping a fixed-length suffix does
//! not work, because rows of longer keys sort between those of shorter ones. Instead, the head ends with the first
//! bytes that look like a timestamp. If these are inside the record key, several keys share the head and the filters
//! skip less.
use std::ops::Bound;

use rocksdb::SliceTransform;

use crate::database::KeyRange;
use crate::format::PREFIX_BYTES;

/// Identifies the rule. RocksDB ignores filters that were built under another name.
const NAME: &str = "millstream.heads.1";
/// The first bytes of millisecond timestamps from November 2004 to September 2039.
const TIME: [u8; 3] = [0, 0, 1];
/// The first bytes of timestamps in the first segment.
const FIRST_TIME: [u8; 3] = [0, 0, 0];

/// Returns the segment, the key and the first bytes of the timestamp, or `None` if nothing looks like a timestamp.
pub(super) fn head(row_key: &[u8]) -> Option<&[u8]> {
    let (segment, rest) = row_key.split_first_chunk::<PREFIX_BYTES>()?;
    let time = if *segment == [0; PREFIX_BYTES] {
        FIRST_TIME
    } else {
        TIME
    };
    let at = rest.windows(time.len()).position(|bytes| bytes == time)?;
    row_key.get(..PREFIX_BYTES + at + time.len())
}

pub(super) fn extractor() -> SliceTransform {
    SliceTransform::create(
        NAME,
        |row_key| head(row_key).unwrap_or(row_key),
        Some(|row_key| head(row_key).is_some()),
    )
}

/// Whether all rows of a range have the same head.
pub(super) fn is_shared(range: KeyRange<'_>) -> bool {
    match range {
        (Bound::Included(lo), Bound::Included(hi)) => head(lo).is_some_and(|of_lo| head(hi) == Some(of_lo)),
        _ => false,
    }
}
