//! A time index over the windows or sessions of all keys. Rows are sorted by key. Without this index, an operator that
//! emits windows when they close would scan a whole segment to find the few windows that have just closed.
//!
//! The first read of a segment scans it, and later writes keep the index current. Each read drops the entries before its
//! position, because those windows have been emitted. If the open windows do not fit, the index keeps the earliest, and
//! the segment is scanned again once those have been read.
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Bound;

use smallvec::SmallVec;

use super::{ScannedRow, Table};
use crate::Result;
use crate::database::{Database, FIRST_PAGE_ROWS, next_page_rows};
use crate::format::small_bytes::Key;
use crate::rows::scan::Scanned;

const SEGMENT_BYTES: usize = 8;
const TIME_BYTES: usize = 8;
const ENTRY_BYTES: usize = size_of::<Entry>() * 3 / 2;
/// Whatever its budget, the index has room for this fraction of a segment's rows. That costs 4 bytes per row, and limits
/// the scans of a segment, whose number would otherwise grow with its size.
const MAX_SCANS: usize = 16;
/// The size of the rows of one read. Every operator with closed windows may hold that much at the same time.
const READ_BYTES: usize = 64 << 10;

/// The order of rows with the same time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ties {
    ByKey,
    /// By what follows the time in the row key, which is the start of a session, and then by key.
    ByStart,
}

/// A position in the order of time: `time(8) ++ record key ++ rest ++ length of rest(1)`, where `rest` follows the time in
/// the row key. With [`Ties::ByStart`] it is `time(8) ++ rest ++ record key ++ 0`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Entry(Key);

impl Entry {
    /// Returns the position between the rows before `time` and all others.
    pub(crate) fn before(time: i64) -> Self {
        Self(Key::from_parts(&time.to_be_bytes(), &[0]))
    }

    fn time(&self) -> i64 {
        self.0.first_chunk().map_or(0, |time| i64::from_be_bytes(*time))
    }

    /// Splits the bytes after the record key, so that a key sorts before the longer keys that start with it.
    fn parts(&self) -> (&[u8], &[u8]) {
        let (length, bytes) = self.0.split_last().unwrap_or((&0, &[]));
        bytes.split_at(bytes.len().saturating_sub(usize::from(*length)))
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + Key::heap_bytes(self.0.len())
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        // Most entries differ in their times, which are the fastest to compare.
        let by_time = self.time().cast_unsigned().cmp(&other.time().cast_unsigned());
        by_time.then_with(|| self.parts().cmp(&other.parts()))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The index of the segment that was read last. Earlier segments have been emitted.
pub(super) struct ByTime {
    segment: [u8; SEGMENT_BYTES],
    ties: Ties,
    /// The number of bytes after the time in a row key.
    rest_bytes: usize,
    /// An entry for each row after `after` and up to `last`. An entry may outlive its row.
    entries: BTreeSet<Entry>,
    after: Entry,
    /// `None` if the entries reach the end of the segment.
    last: Option<Entry>,
    bytes: usize,
    /// The most rows that a scan has found in the segment.
    segment_rows: usize,
}

impl ByTime {
    /// Returns `None` for a row of another segment.
    fn entry(&self, row_key: &[u8]) -> Option<Entry> {
        let row_key = row_key.strip_prefix(&self.segment)?;
        let (record_key, suffix) = row_key.split_at(row_key.len().checked_sub(TIME_BYTES + self.rest_bytes)?);
        let (time, rest) = suffix.split_at(TIME_BYTES);
        let (first, second, length) = match self.ties {
            Ties::ByKey => (record_key, rest, rest.len() as u8),
            Ties::ByStart => (rest, record_key, 0),
        };
        let mut bytes = SmallVec::<u8, 64>::from(time);
        [first, second, &[length]]
            .into_iter()
            .for_each(|part| bytes.extend(part));
        Some(Entry(Key::from(&*bytes)))
    }

    fn write_row_key(&self, entry: &Entry, row_key: &mut Vec<u8>) {
        let (head, tail) = entry.parts();
        let (time, head) = head.split_at(TIME_BYTES);
        let (rest, record_key) = match self.ties {
            Ties::ByKey => (tail, head),
            Ties::ByStart => head.split_at(self.rest_bytes),
        };
        row_key.clear();
        for part in [&self.segment, record_key, time, rest] {
            row_key.extend_from_slice(part);
        }
    }

    /// Records that a row was inserted or deleted.
    pub(super) fn record_change(&mut self, row_key: &[u8], present: bool, budget_bytes: usize) {
        let entry = self.entry(row_key);
        let Some(entry) =
            entry.filter(|entry| self.after < *entry && self.last.as_ref().is_none_or(|last| entry <= last))
        else {
            return;
        };
        let bytes = entry.bytes();
        if !present {
            self.bytes -= bytes * usize::from(self.entries.remove(&entry));
            return;
        }
        self.bytes += bytes * usize::from(self.entries.insert(entry));
        while self.bytes > budget_bytes && self.entries.len() > self.segment_rows / MAX_SCANS + 1 {
            self.bytes -= self.entries.pop_last().map_or(0, |entry| entry.bytes());
            self.last = self.entries.last().cloned();
        }
    }

    /// Whether the index knows the rows of a segment that follow a position.
    fn continues(&self, segment: i64, position: &Entry) -> bool {
        self.segment == segment.to_be_bytes()
            && self.after <= *position
            && self.last.as_ref().is_none_or(|last| position < last)
    }

    fn drop_until(&mut self, position: &Entry) {
        while self.entries.first().is_some_and(|first| first <= position) {
            self.bytes -= self.entries.pop_first().map_or(0, |entry| entry.bytes());
        }
        self.after.clone_from(position);
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Table {
    /// Appends the next rows of a segment after `position` to `found`, in time order and up to the time `to`, and
    /// advances `position`. Returns whether the segment may have more such rows.
    pub(crate) fn rows_by_time(
        &mut self,
        database: &dyn Database,
        (segment, ties): (i64, Ties),
        (position, to): (&mut Entry, i64),
        found: &mut impl Extend<ScannedRow>,
    ) -> Result<bool> {
        match &mut self.by_time {
            Some(index) if index.continues(segment, position) => index.drop_until(position),
            _ => self.index_segment(database, (segment, ties), position)?,
        }
        let Some(index) = &self.by_time else { return Ok(false) };
        let (mut row_key, mut bytes) = (Vec::new(), 0);
        for entry in index.entries.iter().take_while(|entry| entry.time() <= to) {
            if bytes >= READ_BYTES {
                return Ok(true);
            }
            index.write_row_key(entry, &mut row_key);
            let row = self.scanned_row(database, &row_key)?;
            bytes += 2 * entry.bytes() + row.as_ref().map_or(0, |row| row.value.len());
            found.extend(row);
            position.clone_from(entry);
        }
        let last = index.last.as_ref().filter(|last| last.time() <= to);
        Ok(last.inspect(|last| position.clone_from(last)).is_some())
    }

    /// Scans a segment, and indexes its first rows after a position.
    fn index_segment(&mut self, database: &dyn Database, (segment, ties): (i64, Ties), after: &Entry) -> Result<()> {
        let (start, end) = (segment.to_be_bytes(), segment.saturating_add(1).to_be_bytes());
        let previous = self.by_time.take().filter(|previous| previous.segment == start);
        let mut index = ByTime {
            segment: start,
            ties,
            rest_bytes: self.groups.suffix_bytes().saturating_sub(TIME_BYTES),
            entries: BTreeSet::new(),
            after: after.clone(),
            last: None,
            bytes: 0,
            segment_rows: previous.map_or(0, |previous| previous.segment_rows),
        };
        let (mut from, mut page_rows, mut rows) = (Bound::Included(start[..].into()), FIRST_PAGE_ROWS, 0);
        loop {
            let range = (from.as_ref().map(AsRef::as_ref), Bound::Excluded(&end[..]));
            let page = self.merged_page(database, range, false, page_rows)?.rows;
            let Some(last) = page.last() else { break };
            from = Bound::Excluded(std::rc::Rc::clone(&last.key));
            page_rows = next_page_rows(page_rows, page.iter().map(|row| row.value.len()));
            rows += page.len();
            index.segment_rows = index.segment_rows.max(rows);
            for row in &page {
                index.record_change(&row.key, true, self.clean_budget_bytes);
            }
        }
        self.by_time = Some(Box::new(index));
        Ok(())
    }
}
