//! The prefix extractor that lets RocksDB skip the SST files that have no window or session of a record key. A row key
//! consists of a segment number, the record key and the times. Its prefix, or *head*, is added to the Bloom filters
//! along with the whole row key.
//!
//! IMPORTANT: rows with the same head must be contiguous. When a filter skips a file and the next file starts with
//! another head, RocksDB ends the scan, so it would miss later rows. The head therefore cannot be the row key without
//! its times: the rows of a longer record key can sort between two rows of a shorter record key. Instead, the head ends
//! with the first bytes that look like a timestamp. If such bytes occur inside the record key, several record keys
//! share one head, and the filters skip fewer files.
use std::ops::Bound;

use rocksdb::SliceTransform;

use crate::database::KeyRange;
use crate::format::PREFIX_BYTES;

/// The name of this prefix extractor. RocksDB ignores prefix filters that were built under another name.
const NAME: &str = "millstream.heads.1";
/// The first bytes of millisecond timestamps from November 2004 to September 2039.
const TIMESTAMP_PREFIX: [u8; 3] = [0, 0, 1];
/// The first bytes of timestamps in the first segment.
const FIRST_SEGMENT_TIMESTAMP_PREFIX: [u8; 3] = [0, 0, 0];

/// Returns the segment, the key and the first bytes of the timestamp, or `None` if nothing looks like a timestamp.
pub(super) fn head(row_key: &[u8]) -> Option<&[u8]> {
    let (segment, rest) = row_key.split_first_chunk::<PREFIX_BYTES>()?;
    let time = if *segment == [0; PREFIX_BYTES] {
        FIRST_SEGMENT_TIMESTAMP_PREFIX
    } else {
        TIMESTAMP_PREFIX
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
