//! Rewinds the maximum timestamp of a window or session store after a record with a future timestamp.
//!
//! Restoration derives the maximum timestamp from the changelog keys, so the rewind must be in the changelog too. It is
//! logged as a *marker*: a tombstone for a reserved key, with the new maximum timestamp as its window time. A reader
//! that does not know the marker just deletes a row that does not exist.
use std::ops::Bound;

use crate::database::{FIRST_PAGE_ROWS, next_page_rows};
use crate::format::{PREFIX_BYTES, is_append_only, suffix_bytes};
use crate::rows::segments::Segments;
use crate::stores::core::Core;
use crate::{ChangelogRecord, Headers, Result};

const MARKER: &[u8] = b"\xff\0millstream-rewind\0";

pub(crate) fn is_marker(record: &ChangelogRecord<'_>) -> bool {
    record.value.is_none() && record.key.starts_with(MARKER)
}

/// If the store's maximum timestamp is after `limit`, deletes the rows after `limit` and lowers the maximum timestamp.
/// The new maximum is `to`, or the time of the newest remaining row if that is later.
pub(crate) fn rewind(core: &Core, limit: i64, to: i64) -> Result<()> {
    let Some(segments) = Segments::of(&core.spec.kind).filter(|_| core.max_timestamp_ms() > limit) else {
        return Ok(());
    };
    let (mut newest, mut future) = (to, Vec::new());
    let mut from = Bound::Included(segments.id(to).to_be_bytes().to_vec());
    let mut page_rows = FIRST_PAGE_ROWS;
    loop {
        let page = core.page((from.as_ref().map(Vec::as_slice), Bound::Unbounded), false, page_rows)?;
        page_rows = next_page_rows(page_rows, page.iter().map(|row| row.value.len()));
        let Some(last) = page.last() else { break };
        from = Bound::Excluded(last.key.to_vec());
        for row in page {
            match segments.time_of(&row.key) {
                Some(time) if time <= limit => newest = newest.max(time),
                _ => future.push(row.key),
            }
        }
    }
    let headers = Headers::new();
    // An append-only store (a join buffer) cannot delete rows. Its future rows are hidden until its time reaches them.
    if !is_append_only(&core.spec.kind) {
        for key in future {
            core.put(&key, None, -1)?;
            core.log(key.get(PREFIX_BYTES..).unwrap_or_default(), None, limit, &headers)?;
        }
    }
    let mut marker = [MARKER, &newest.to_be_bytes()].concat();
    marker.resize(MARKER.len() + suffix_bytes(&core.spec.kind), 0);
    core.log(&marker, None, limit, &headers)?;
    core.set_max_timestamp_ms(newest)
}
