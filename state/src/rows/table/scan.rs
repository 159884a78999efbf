//! Range scans of a [`Table`], which merge its dirty rows with the database.
use std::cell::Cell;
use std::ops::Bound;

use super::known_ranges::Span;
use super::{ScannedRow, SortedDirtyRows, Table};
use crate::Result;
use crate::database::{Database, KeyRange};
use crate::format::small_bytes::Key;
use crate::rows::merge::{DatabasePage, Sources, in_direction, page};

pub(super) struct Page {
    pub(super) rows: Vec<ScannedRow>,
    /// Whether the range has no further rows.
    is_last: bool,
    /// The number of uncommitted deletions that the read has stepped over.
    skipped: u64,
}

impl Table {
    /// Implements [`HeldRows::page`](crate::rows::held::HeldRows::page).
    pub(super) fn scan_page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Vec<ScannedRow>> {
        let span = (!self.known_ranges.is_empty()).then(|| Span::of(range));
        let Some(mut rest) = span.filter(|span| self.known_ranges.overlaps(span)) else {
            return Ok(self.unknown_page(database, range, reverse, max_rows)?.rows);
        };
        let mut rows = Vec::new();
        while rows.len() < max_rows && !rest.is_empty() {
            let (part, is_known) = self.known_ranges.split_off_first(&mut rest, reverse);
            if is_known {
                self.read_known(database, &part, reverse, max_rows, &mut rows)?;
                continue;
            }
            let page = self.unknown_page(database, part.range(), reverse, max_rows - rows.len())?;
            rows.extend(page.rows);
            if !page.is_last {
                break;
            }
        }
        Ok(rows)
    }

    /// Appends the rows of a known range to `rows`, until that has `max_rows`.
    fn read_known(
        &mut self,
        database: &dyn Database,
        span: &Span,
        reverse: bool,
        max_rows: usize,
        rows: &mut Vec<ScannedRow>,
    ) -> Result<()> {
        let mut expired = Vec::new();
        for key in self.known_ranges.keys(span, reverse) {
            match self.scanned_row(database, key)? {
                Some(row) => rows.push(row),
                None => expired.push(key.clone()),
            }
            if rows.len() >= max_rows {
                break;
            }
        }
        for key in expired {
            self.known_ranges.record_write(&key, false, self.clean_budget_bytes);
        }
        Ok(())
    }

    /// Reads a page outside the known ranges. If that takes many steps over deleted rows, its range becomes known.
    fn unknown_page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Page> {
        let tombstones = database.skipped_tombstones();
        let page = self.merged_page(database, range, reverse, max_rows)?;
        let skipped = page.skipped + database.skipped_tombstones().saturating_sub(tombstones);
        // A table without a budget can be a view of rows that another thread writes.
        if super::KnownRanges::is_worth_keeping(skipped, page.rows.len()) && self.clean_budget_bytes > 0 {
            let read = match (page.rows.last().filter(|_| !page.is_last), reverse) {
                (None, _) => range,
                (Some(last), false) => (range.0, Bound::Included(&*last.key)),
                (Some(last), true) => (Bound::Included(&*last.key), range.1),
            };
            let keys = page.rows.iter().map(|row| &*row.key);
            (self.known_ranges).add(Span::of(read), keys, skipped, self.clean_budget_bytes);
        }
        Ok(page)
    }

    pub(super) fn merged_page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Page> {
        if self.ordered.is_none() {
            let row = |position: &usize| {
                let (key, slot) = self.overlay.slot(*position)?;
                slot.is_dirty().then(|| (key.into(), *position))
            };
            self.ordered = Some(self.dirty.iter().filter_map(row).collect());
        }
        let bounds = [range.0.map(Key::from), range.1.map(Key::from)];
        let is_exhausted = Cell::new(self.exhausted.take().is_some_and(|rest| rest == bounds));
        let (this, skipped) = (&*self, Cell::new(0));
        let empty = SortedDirtyRows::new();
        let ordered = this.ordered.as_ref().unwrap_or(&empty);
        let sources = Sources {
            database: |range: KeyRange<'_>| {
                let mut rows = match is_exhausted.get() {
                    true => Vec::new(),
                    false => database.page(this.family, range, reverse, max_rows)?,
                };
                this.lingering.merge_into(&mut rows, range, reverse, max_rows);
                is_exhausted.set(rows.len() < max_rows);
                Ok(DatabasePage::of(rows, max_rows))
            },
            newer: |range: KeyRange<'_>| in_direction(ordered, range, reverse),
            decode_newer: |position: &usize| {
                let row = this.row_at(*position);
                skipped.update(|skipped| skipped + u64::from(row.is_none()));
                row
            },
            decode: |key: &[u8], row: &[u8]| this.decode(key, row),
        };
        let rows = page(range, reverse, max_rows, &sources)?;
        let is_last = rows.is_empty() || (is_exhausted.get() && rows.len() < max_rows);
        if let Some(last) = rows.last().filter(|_| is_last) {
            self.exhausted.insert(bounds)[usize::from(reverse)] = Bound::Excluded(Key::from(&*last.key));
        }
        let skipped = skipped.get();
        Ok(Page { rows, is_last, skipped })
    }

    /// Returns the row that a scan would find under this key, without caching it.
    pub(super) fn scanned_row(&self, database: &dyn Database, key: &[u8]) -> Result<Option<ScannedRow>> {
        if let Some(position) = self.overlay.position(key) {
            return Ok(self.row_at(position));
        }
        if let Some(row) = self.lingering_row(key) {
            return Ok(Some(row));
        }
        let mut value = Vec::new();
        let timestamp = self.read(database, key, &mut value)?;
        Ok(timestamp.map(|timestamp| ScannedRow::new(key, &value, timestamp)))
    }

    fn row_at(&self, position: usize) -> Option<ScannedRow> {
        let row = self.overlay.scanned_row(position);
        row.or_else(|| self.lingering_row(self.overlay.key(position)))
    }

    /// Returns a row that is deleted from the store but still in the record cache.
    fn lingering_row(&self, key: &[u8]) -> Option<ScannedRow> {
        Some(self.decode(key, self.lingering.get(key)?))
    }
}
