//! The row layout of a versioned store. The first byte of a row key selects one of three kinds of row:
//!
//! - `0 ++ segment(8) ++ length of the key(4) ++ key ++ valid to(8)` is a *superseded* (older) version. It is in the
//!   segment where its validity ends, so that whole segments can be dropped;
//! - `1 ++ key` is the newest version, which may be a deletion;
//! - `2 ++ segment(8) ++ key` is a *deletion marker*. When that segment expires, the deleted key can be removed.
//!
//! The value of a version is `valid from(8) ++ 1 ++ value`, or `valid from(8) ++ 0` for a deletion. An in-order put
//! writes two rows, however long the history is. This layout is specific to Millstream, but the changelog has the
//! format of Kafka Streams.
use std::ops::Bound;
use std::rc::Rc;

use smallvec::SmallVec;

use super::{Retention, VALID_TO_UNDEFINED, VersionedRow};
use crate::database::Database;
use crate::format::keys::{sortable, sorted_time};
use crate::format::small_bytes::Key;
use crate::rows::held::HeldRows;
use crate::rows::table::Table;
use crate::{Result, StateError};

const SUPERSEDED: u8 = 0;
pub(crate) const NEWEST: u8 = 1;
const MARKER: u8 = 2;
const PAGE_ROWS: usize = 256;

/// Returns the first row key of a segment of superseded versions.
pub(super) fn segment_start(segment: i64) -> [u8; 9] {
    let mut start = [SUPERSEDED; 9];
    start[1..].copy_from_slice(&segment.to_be_bytes());
    start
}

pub(super) fn newest_key(key: &[u8]) -> Key {
    Key::from_parts(&[NEWEST], key)
}

pub(super) fn marker_key(segment: i64, key: &[u8]) -> Vec<u8> {
    [&[MARKER], &segment.to_be_bytes()[..], key].concat()
}

/// Returns the record key in a deletion marker.
pub(super) fn key_in_marker(marker: &[u8]) -> &[u8] {
    marker.get(9..).unwrap_or_default()
}

fn superseded_key(segment: i64, key: &[u8], valid_to: i64) -> SmallVec<u8, 64> {
    // The length fits into a `u32`, because a key is limited by the maximum record size.
    let length = u32::try_from(key.len()).unwrap_or(u32::MAX).to_be_bytes();
    let mut row_key = SmallVec::from(&segment_start(segment));
    row_key.extend(&length);
    row_key.extend(key);
    row_key.extend(&sortable(valid_to));
    row_key
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Version<'a> {
    pub(crate) from: i64,
    /// `None` for a deletion.
    pub(crate) value: Option<&'a [u8]>,
}

impl<'a> Version<'a> {
    pub(crate) fn decode(row: &'a [u8]) -> Option<Self> {
        let (from, rest) = row.split_first_chunk::<8>()?;
        let (present, value) = rest.split_first()?;
        Some(Self {
            from: i64::from_be_bytes(*from),
            value: (*present == 1).then_some(value),
        })
    }

    pub(crate) fn encode(self, row: &mut Vec<u8>) {
        row.clear();
        row.extend_from_slice(&self.from.to_be_bytes());
        row.push(u8::from(self.value.is_some()));
        row.extend_from_slice(self.value.unwrap_or_default());
    }
}

pub(super) struct Superseded {
    to: i64,
    row: Rc<[u8]>,
}

pub(crate) struct Rows<'a> {
    pub(crate) store: &'a str,
    pub(crate) database: &'a dyn Database,
    pub(crate) table: &'a mut Table,
    pub(crate) retention: Retention,
}

impl Rows<'_> {
    fn decode<'r>(&self, row: &'r [u8]) -> Result<Version<'r>> {
        Version::decode(row).ok_or_else(|| StateError::malformed_row(self.store))
    }

    /// Reads the key's newest version, which may be a deletion. `row` is the buffer that the result borrows from.
    pub(super) fn newest<'r>(&mut self, key: &[u8], row: &'r mut Vec<u8>) -> Result<Option<Version<'r>>> {
        if self.table.get(self.database, &newest_key(key), row)?.is_none() {
            return Ok(None);
        }
        self.decode(row).map(Some)
    }

    /// Adds a version that is valid from the time `from`, and returns the end of its validity. `from` must be within
    /// the history retention. An existing version with the same timestamp is replaced. `row` is a scratch buffer.
    pub(crate) fn put(&mut self, key: &[u8], value: Option<&[u8]>, from: i64, row: &mut Vec<u8>) -> Result<i64> {
        let row_key = newest_key(key);
        let found = self.table.get(self.database, &row_key, row)?;
        let newest = found.map(|_| self.decode(row)).transpose()?;
        let replaces_value = newest.is_some_and(|newest| newest.from == from && newest.value.is_some());
        let newest = newest.map(|newest| newest.from);
        if value.is_none() && replaces_value && self.retract_newest(key, from, row)? {
            return Ok(VALID_TO_UNDEFINED);
        }
        match newest {
            Some(newest) if from < newest => return self.put_before(key, Version { from, value }, newest),
            Some(newest) if from > newest => self.supersede(key, from, row),
            _ => {}
        }
        Version { from, value }.encode(row);
        self.table.put(&row_key, Some(row), -1);
        if value.is_none() {
            self.table
                .put(&marker_key(self.retention.segment(from), key), Some(&[]), -1);
        }
        Ok(VALID_TO_UNDEFINED)
    }

    /// Replaces the newest version with one from before the history retention. Its predecessor has thus expired. A deletion
    /// is kept for one history retention from `max_timestamp_ms`, so that an older version that follows cannot revive the key.
    pub(crate) fn put_old(&mut self, key: &[u8], version: Version<'_>, max_timestamp_ms: i64) {
        let mut row = Vec::new();
        version.encode(&mut row);
        self.table.put(&newest_key(key), Some(&row), -1);
        if version.value.is_none() {
            let marker = marker_key(self.retention.segment(max_timestamp_ms), key);
            self.table.put(&marker, Some(&[]), -1);
        }
    }

    /// Handles a deletion at exactly the timestamp of the newest version. As in Kafka Streams, that version is removed
    /// entirely. If an earlier deletion precedes it, that deletion becomes the newest version again. If a value
    /// precedes it, this changes nothing and returns `false`, and the caller stores the deletion as usual.
    fn retract_newest(&mut self, key: &[u8], from: i64, row: &mut Vec<u8>) -> Result<bool> {
        let before = superseded_key(self.retention.segment(from), key, from);
        let found = self.table.get(self.database, &before, row)?.is_some();
        if found && self.decode(row)?.value.is_some() {
            return Ok(false);
        }
        self.table.put(&newest_key(key), found.then_some(&**row), -1);
        if found {
            self.table.put(&before, None, -1);
        }
        Ok(true)
    }

    /// Removes the versions that start after `time`.
    pub(super) fn remove_after(&mut self, key: &[u8], time: i64) -> Result<()> {
        let mut row = Vec::new();
        while let Some(from) = self
            .newest(key, &mut row)?
            .map(|newest| newest.from)
            .filter(|from| *from > time)
        {
            let before = superseded_key(self.retention.segment(from), key, from);
            let found = self.table.get(self.database, &before, &mut row)?.is_some();
            self.table.put(&newest_key(key), found.then_some(&*row), -1);
            self.table.put(&before, None, -1);
        }
        Ok(())
    }

    fn supersede(&mut self, key: &[u8], to: i64, row: &[u8]) {
        let row_key = superseded_key(self.retention.segment(to), key, to);
        self.table.put_cold(&row_key, row);
    }

    /// Inserts an out-of-order version and returns the end of its validity. The newest version starts at `newest`.
    fn put_before(&mut self, key: &[u8], version: Version<'_>, newest: i64) -> Result<i64> {
        let to = match self.first_ending_after(key, version.from, newest, 0)? {
            // The new version precedes all known versions.
            None => newest,
            Some(Superseded { to, row }) => {
                let next = self.decode(&row)?.from;
                if next < version.from {
                    self.supersede(key, version.from, &row);
                }
                if next > version.from { next } else { to }
            }
        };
        let mut row = Vec::new();
        version.encode(&mut row);
        self.supersede(key, to, &row);
        Ok(to)
    }

    /// Returns the first version whose validity ends after `time`. `newest` is the start of the newest version.
    fn first_ending_after(
        &mut self,
        key: &[u8],
        time: i64,
        newest: i64,
        first_live_segment: i64,
    ) -> Result<Option<Superseded>> {
        let from = time.saturating_add(1);
        for segment in self.retention.segment(from).max(first_live_segment)..=self.retention.segment(newest) {
            if let Some(found) = self.page(key, segment, from, 1)?.pop() {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Versions of a key in a segment whose validity ends at `from` or later, earliest first.
    fn page(&mut self, key: &[u8], segment: i64, from: i64, max_rows: usize) -> Result<Vec<Superseded>> {
        let (lo, hi) = (
            superseded_key(segment, key, from),
            superseded_key(segment, key, i64::MAX),
        );
        let range = (Bound::Included(&lo[..]), Bound::Included(&hi[..]));
        let found = self.table.page(self.database, range, false, max_rows)?;
        let superseded = found.into_iter().filter_map(|found| {
            let to = found.key.last_chunk::<8>()?;
            Some(Superseded {
                to: sorted_time(*to),
                row: found.value,
            })
        });
        Ok(superseded.collect())
    }

    /// Returns the version that was valid at a time within the history retention.
    pub(super) fn version_at(
        &mut self,
        key: &[u8],
        time: i64,
        newest: i64,
        first_live_segment: i64,
    ) -> Result<Option<VersionedRow>> {
        match self.first_ending_after(key, time, newest, first_live_segment)? {
            Some(found) if self.decode(&found.row)?.from <= time => self.row(&found),
            _ => Ok(None),
        }
    }

    /// Returns the superseded versions that were valid in an inclusive time range, earliest first.
    pub(super) fn versions_between(
        &mut self,
        key: &[u8],
        (from, to): (i64, i64),
        newest: i64,
        first_live_segment: i64,
    ) -> Result<Vec<VersionedRow>> {
        let mut rows = Vec::new();
        let first = from.saturating_add(1);
        for segment in self.retention.segment(first).max(first_live_segment)..=self.retention.segment(newest) {
            let mut next = first;
            loop {
                let page = self.page(key, segment, next, PAGE_ROWS)?;
                for found in &page {
                    if self.decode(&found.row)?.from > to {
                        return Ok(rows);
                    }
                    rows.extend(self.row(found)?);
                }
                match page.last() {
                    Some(last) if page.len() >= PAGE_ROWS => next = last.to.saturating_add(1),
                    _ => break,
                }
            }
        }
        Ok(rows)
    }

    fn row(&self, found: &Superseded) -> Result<Option<VersionedRow>> {
        let version = self.decode(&found.row)?;
        Ok(version.value.map(|value| VersionedRow {
            value: value.into(),
            valid_from: version.from,
            valid_to: Some(found.to),
        }))
    }
}
