//! Range scans that avoid the deleted rows of [known ranges](super::known_ranges).
use std::ops::Bound;

use super::known_ranges::{KnownRanges, Span};
use super::table::ScannedRow;
use crate::Result;
use crate::database::{Database, KeyRange};

pub(super) struct Page {
    pub(super) rows: Vec<ScannedRow>,
    /// Whether the range has no further rows.
    pub(super) is_last: bool,
    /// The number of uncommitted deletions that the read has stepped over.
    pub(super) skipped: u64,
}

/// In-memory rows over a database, which report each write to their known ranges.
pub(super) trait Scanned {
    fn known_ranges(&self) -> &KnownRanges;
    fn known_ranges_mut(&mut self) -> &mut KnownRanges;
    fn row_cache_bytes(&self) -> usize;
    /// Merges the in-memory rows of a range with those of the database.
    fn merged_page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Page>;
    /// Returns the row that a scan would find under this key, without caching it.
    fn scanned_row(&self, database: &dyn Database, key: &[u8]) -> Result<Option<ScannedRow>>;

    /// Implements [`HeldRows::page`](crate::rows::held::HeldRows::page).
    fn scan_page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Vec<ScannedRow>> {
        let span = (!self.known_ranges().is_empty()).then(|| Span::of(range));
        let Some(mut rest) = span.filter(|span| self.known_ranges().overlaps(span)) else {
            return Ok(self.unknown_page(database, range, reverse, max_rows)?.rows);
        };
        let mut rows = Vec::new();
        while rows.len() < max_rows && !rest.is_empty() {
            let (part, is_known) = self.known_ranges().split_off_first(&mut rest, reverse);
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
        let (mut expired, budget) = (Vec::new(), self.row_cache_bytes());
        for key in self.known_ranges().keys(span, reverse) {
            match self.scanned_row(database, key)? {
                Some(row) => rows.push(row),
                None => expired.push(key.clone()),
            }
            if rows.len() >= max_rows {
                break;
            }
        }
        for key in expired {
            self.known_ranges_mut().record_write(&key, false, budget);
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
        let (tombstones, budget) = (database.skipped_tombstones(), self.row_cache_bytes());
        let page = self.merged_page(database, range, reverse, max_rows)?;
        let skipped = page.skipped + database.skipped_tombstones().saturating_sub(tombstones);
        // Rows without a budget can be a view of those that another thread writes.
        if KnownRanges::is_worth_keeping(skipped, page.rows.len()) && budget > 0 {
            let read = match (page.rows.last().filter(|_| !page.is_last), reverse) {
                (None, _) => range,
                (Some(last), false) => (range.0, Bound::Included(&*last.key)),
                (Some(last), true) => (Bound::Included(&*last.key), range.1),
            };
            let keys = page.rows.iter().map(|row| &*row.key);
            self.known_ranges_mut().add(Span::of(read), keys, skipped, budget);
        }
        Ok(page)
    }
}
