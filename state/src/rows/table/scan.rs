//! Range scans of a [`Table`], which merge its dirty rows with the database.
use std::cell::Cell;
use std::ops::Bound;

use super::{ScannedRow, SortedDirtyRows, Table};
use crate::Result;
use crate::database::{Database, KeyRange};
use crate::format::small_bytes::Key;
use crate::rows::known_ranges::KnownRanges;
use crate::rows::merge::{DatabasePage, Sources, in_direction, page};
use crate::rows::scan::{Page, Scanned};

impl Scanned for Table {
    fn known_ranges(&self) -> &KnownRanges {
        &self.known_ranges
    }

    fn known_ranges_mut(&mut self) -> &mut KnownRanges {
        &mut self.known_ranges
    }

    fn row_cache_bytes(&self) -> usize {
        self.clean_budget_bytes
    }

    fn merged_page(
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

    fn scanned_row(&self, database: &dyn Database, key: &[u8]) -> Result<Option<ScannedRow>> {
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
}
