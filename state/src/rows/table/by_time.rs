//! A time index over the windows or sessions of all keys. Rows are sorted by key. Without this index, an operator that
//! emits windows when they close would scan whole segments to find the few windows that have just closed.
//!
//! The first read of a segment scans and indexes that segment, and later writes keep the index current. Each read drops
//! the entries before its time range, because those windows have been emitted. So the index holds only open windows.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use smallvec::SmallVec;

use super::{ScannedRow, Table};
use crate::Result;
use crate::database::Database;
use crate::format::small_bytes::Key;
use crate::rows::held::HeldRows;

const SEGMENT_BYTES: usize = 8;
const TIME_BYTES: usize = 8;
const ROW_BYTES: usize = size_of::<Key>() * 3 / 2;
const PAGE_ROWS: usize = 1_024;

#[derive(Default)]
struct Segment {
    /// The index is complete from this time onwards.
    from: i64,
    /// One entry per row: `window start or session end(8) ++ record key ++ the rest of the row key`.
    rows: BTreeSet<Key>,
}

/// The time index of the segments that have been read.
#[derive(Default)]
pub(super) struct ByTime {
    segments: BTreeMap<i64, Segment>,
}

/// Returns the segment number and the index entry for a row key.
fn entry(key: &[u8], suffix_bytes: usize) -> Option<(i64, SmallVec<u8, 64>)> {
    let (segment, rest) = key.split_first_chunk::<SEGMENT_BYTES>()?;
    let (record_key, suffix) = rest.split_at_checked(rest.len().checked_sub(suffix_bytes)?)?;
    let (time, after_time) = suffix.split_at_checked(TIME_BYTES)?;
    let mut entry = SmallVec::from(time);
    entry.extend(record_key);
    entry.extend(after_time);
    Some((i64::from_be_bytes(*segment), entry))
}

impl ByTime {
    /// Records that a row was inserted or deleted.
    pub(super) fn record_change(&mut self, key: &[u8], suffix_bytes: usize, present: bool) {
        if self.segments.is_empty() {
            return;
        }
        let Some((segment, entry)) = entry(key, suffix_bytes) else {
            return;
        };
        let Some(segment) = self.segments.get_mut(&segment) else {
            return;
        };
        if !present {
            segment.rows.remove(&*entry);
        } else if *entry >= segment.from.to_be_bytes()[..] {
            segment.rows.insert((&*entry).into());
        }
    }

    pub(super) fn clear(&mut self) {
        self.segments.clear();
    }

    pub(super) fn bytes(&self) -> usize {
        self.segments
            .values()
            .map(|segment| segment.rows.len() * ROW_BYTES)
            .sum()
    }
}

impl Table {
    /// Appends a segment's rows in a time range to `found`, in time order. Drops the index entries of earlier rows.
    pub(crate) fn rows_by_time(
        &mut self,
        database: &dyn Database,
        segment: i64,
        (from, to): (i64, i64),
        found: &mut Vec<ScannedRow>,
    ) -> Result<()> {
        self.index_segment(database, segment, from)?;
        // Earlier segments have already been emitted.
        self.by_time.segments = self.by_time.segments.split_off(&segment);
        let fixed_bytes = SEGMENT_BYTES + TIME_BYTES;
        let tail = self.groups.suffix_bytes().saturating_sub(TIME_BYTES);
        let Some(known) = self.by_time.segments.get_mut(&segment) else {
            return Ok(());
        };
        known.rows = known.rows.split_off(&from.to_be_bytes()[..]);
        known.from = from;
        let end = to.saturating_add(1).to_be_bytes();
        let range = (Bound::Unbounded, Bound::Excluded(&end[..]));
        let keys: Vec<Vec<u8>> = known
            .rows
            .range::<[u8], (Bound<&[u8]>, Bound<&[u8]>)>(range)
            .filter_map(|entry| {
                let (time, rest) = entry.split_at_checked(TIME_BYTES)?;
                let (record_key, last) = rest.split_at_checked(rest.len().checked_sub(tail)?)?;
                let mut key = Vec::with_capacity(fixed_bytes + rest.len());
                key.extend_from_slice(&segment.to_be_bytes());
                [record_key, time, last]
                    .iter()
                    .for_each(|part| key.extend_from_slice(part));
                Some(key)
            })
            .collect();
        let mut value = Vec::new();
        for key in keys {
            found.extend(match self.overlay.position(&key) {
                Some(position) => self.overlay.scanned_row(position),
                None => self
                    .read(database, &key, &mut value)?
                    .map(|timestamp| ScannedRow::new(&key, &value, timestamp)),
            });
        }
        Ok(())
    }

    /// Scans and indexes a segment from the time `from` onwards, unless the index already covers that time.
    fn index_segment(&mut self, database: &dyn Database, segment: i64, from: i64) -> Result<()> {
        if self
            .by_time
            .segments
            .get(&segment)
            .is_some_and(|known| known.from <= from)
        {
            return Ok(());
        }
        let suffix_bytes = self.groups.suffix_bytes();
        let empty = Segment {
            from,
            rows: BTreeSet::new(),
        };
        let mut index = ByTime {
            segments: BTreeMap::from([(segment, empty)]),
        };
        let end = segment.saturating_add(1).to_be_bytes();
        let mut last = Bound::Included(segment.to_be_bytes().to_vec());
        loop {
            let lo = last.as_ref().map(Vec::as_slice);
            let page = self.page(database, (lo, Bound::Excluded(&end[..])), false, PAGE_ROWS)?;
            page.iter()
                .for_each(|row| index.record_change(&row.key, suffix_bytes, true));
            match page.last() {
                Some(row) => last = Bound::Excluded(row.key.to_vec()),
                None => break,
            }
        }
        self.by_time.segments.append(&mut index.segments);
        Ok(())
    }
}
