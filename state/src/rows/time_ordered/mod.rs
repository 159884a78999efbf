//! The in-memory rows of a store whose keys start with a time, such as records that wait for a join match or for a
//! table to catch up. Most such rows are deleted again before the next commit.
//!
//! Rows are kept in key order, which is also the order in which they are removed. Deleting a row that never reached the
//! database leaves no tombstone. As in a [`Table`](crate::rows::table::Table), committed rows stay in memory within a
//! budget. The rows with the latest times stay, so the database is read only for earlier times (`stored.rs`).
mod place;
mod rows;
mod stored;

use std::cell::Cell;
use std::ops::Bound;

use self::place::SortKey;
use self::rows::{RowLocation, Rows};
use self::stored::StoredKeyBound;
use crate::database::{BatchWriter, Database, KeyRange};
use crate::format::small_bytes::{Key, Value};
use crate::rows::held::HeldRows;
use crate::rows::known_ranges::KnownRanges;
use crate::rows::merge::{DatabasePage, Sources, page};
use crate::rows::row_list::RowList;
use crate::rows::scan::{Page, Scanned};
use crate::rows::table::{ScannedRow, commit_bytes};
use crate::{Result, StoreKind};

struct Row {
    /// `None` is a deletion that must be written to the database.
    value: Option<Value>,
    /// Whether the next commit must write the row.
    dirty: bool,
    /// Whether the database may have a row with this key.
    stored: bool,
}

/// The memory used by a row, including spare capacity.
const ROW_BYTES: usize = size_of::<(SortKey, Option<Row>)>() * 3 / 2;

/// Visiting this many rows in order costs about as much as one lookup by key.
const ROWS_PER_LOOKUP: usize = 8;

fn row_bytes(key: &[u8], value: Option<&[u8]>) -> usize {
    ROW_BYTES + Key::heap_bytes(key.len()) + Value::heap_bytes(value.map_or(0, <[u8]>::len))
}

fn dirty_row_bytes(key: &[u8], value: Option<&[u8]>) -> usize {
    row_bytes(key, value) + commit_bytes(key, value)
}

pub(crate) struct TimeOrderedRows {
    family: usize,
    rows: Rows,
    stored: StoredKeyBound,
    known_ranges: KnownRanges,
    dirty: usize,
    /// The keys written since the last commit, so that a small commit need not visit every cached row. `None` if so
    /// many keys were written that visiting every row is cheaper.
    changed: Option<Vec<SortKey>>,
    dirty_bytes: usize,
    bytes: usize,
    clean_budget_bytes: usize,
}

impl TimeOrderedRows {
    /// Returns whether stores of this kind are time-ordered.
    pub(crate) fn applies_to(kind: &StoreKind) -> bool {
        matches!(kind, StoreKind::Raw | StoreKind::RecordBuffer)
    }

    pub(crate) fn new(family: usize, clean_budget_bytes: usize) -> Self {
        Self {
            family,
            rows: Rows::default(),
            stored: StoredKeyBound::default(),
            known_ranges: KnownRanges::default(),
            dirty: 0,
            changed: Some(Vec::new()),
            dirty_bytes: 0,
            bytes: 0,
            clean_budget_bytes,
        }
    }

    /// Writes a row, or deletes the row if `value` is `None`.
    pub(crate) fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        match &mut self.changed {
            Some(changed) if changed.len() * ROWS_PER_LOOKUP * ROW_BYTES < self.bytes => changed.push(SortKey::of(key)),
            changed => *changed = None,
        }
        if !self.known_ranges.is_empty() {
            self.known_ranges
                .record_write(key, value.is_some(), self.clean_budget_bytes);
        }
        match self.rows.find(key) {
            Some(at) => self.replace(at, key, value),
            None => self.insert(key, value),
        }
    }

    fn insert(&mut self, key: &[u8], value: Option<&[u8]>) {
        let sort_key = SortKey::of(key);
        let stored = !self.stored.is_in_memory_from(&sort_key);
        if value.is_none() && !stored {
            return;
        }
        let row = Row {
            value: value.map(Value::from),
            dirty: true,
            stored,
        };
        self.rows.insert(sort_key, row);
        self.dirty += 1;
        self.bytes += row_bytes(key, value);
        self.dirty_bytes += dirty_row_bytes(key, value);
    }

    fn replace(&mut self, at: RowLocation, key: &[u8], value: Option<&[u8]>) {
        let Some(row) = self.rows.get_mut(at, key) else { return };
        let before = row.value.as_deref();
        self.bytes -= row_bytes(key, before);
        if row.dirty {
            self.dirty_bytes -= dirty_row_bytes(key, before);
            self.dirty -= 1;
        }
        if value.is_none() && !row.stored {
            self.rows.remove(at, key);
            return;
        }
        row.value = value.map(Value::from);
        row.dirty = true;
        self.dirty += 1;
        self.bytes += row_bytes(key, value);
        self.dirty_bytes += dirty_row_bytes(key, value);
    }

    /// Replaces `out` with the row's value. Returns whether the row exists.
    pub(crate) fn get(&mut self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        self.stored.load(database, self.family)?;
        self.read(database, key, out)
    }

    #[inline]
    fn read(&self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        if let Some(row) = self.rows.find(key).and_then(|at| self.rows.get(at, key)) {
            out.clear();
            out.extend_from_slice(row.value.as_deref().unwrap_or_default());
            return Ok(row.value.is_some());
        }
        if self.stored.is_in_memory_from(&SortKey::of(key)) {
            return Ok(false);
        }
        database.get(self.family, key, out)
    }

    /// Returns whether all rows from a bound onwards are in memory.
    fn has_all_from(&self, lo: Bound<&[u8]>) -> bool {
        match lo {
            Bound::Included(lo) | Bound::Excluded(lo) => self.stored.is_in_memory_from(&SortKey::of(lo)),
            Bound::Unbounded => matches!(self.stored, StoredKeyBound::UpTo(None)),
        }
    }

    fn mark_clean(&mut self, key: &[u8]) {
        let Some(at) = self.rows.find(key) else { return };
        match self.rows.get_mut(at, key) {
            Some(row) if row.value.is_some() => (row.dirty, row.stored) = (false, true),
            _ => {
                self.bytes -= row_bytes(key, None);
                self.rows.remove(at, key);
            }
        }
    }

    /// Evicts the rows with the earliest times. Those rows are needed together, so they can be read back in pages.
    fn sweep(&mut self) {
        // A quarter is left free, so that the next commit need not sweep again.
        while self.bytes > self.clean_budget_bytes / 4 * 3 {
            let Some((sort_key, row)) = self.rows.pop_first() else {
                break;
            };
            self.bytes -= row_bytes(sort_key.key(), row.value.as_deref());
            self.stored.record_eviction(sort_key);
        }
    }
}

impl Scanned for TimeOrderedRows {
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
        let (this, is_exhausted, skipped) = (&*self, Cell::new(false), Cell::new(0));
        let sources = Sources {
            database: |range: KeyRange<'_>| {
                let rows = if this.has_all_from(range.0) {
                    Vec::new()
                } else {
                    database.page(this.family, range, reverse, max_rows)?
                };
                is_exhausted.set(rows.len() < max_rows);
                Ok(DatabasePage::of(rows, max_rows))
            },
            newer: |range: KeyRange<'_>| {
                this.rows
                    .range(range, reverse)
                    .map(|(sort_key, row)| (sort_key.key(), (sort_key, row)))
            },
            decode_newer: |(sort_key, row): (&SortKey, &Row)| {
                skipped.update(|skipped| skipped + u64::from(row.value.is_none()));
                Some(ScannedRow::untimed(sort_key.key(), row.value.as_deref()?))
            },
            decode: ScannedRow::untimed,
        };
        let rows = page(range, reverse, max_rows, &sources)?;
        let is_last = rows.is_empty() || (is_exhausted.get() && rows.len() < max_rows);
        let skipped = skipped.get();
        Ok(Page { rows, is_last, skipped })
    }

    fn scanned_row(&self, database: &dyn Database, key: &[u8]) -> Result<Option<ScannedRow>> {
        let mut value = Vec::new();
        Ok(self
            .read(database, key, &mut value)?
            .then(|| ScannedRow::untimed(key, &value)))
    }
}

/// Time-ordered stores have no retention period, so `expired` is ignored.
impl HeldRows for TimeOrderedRows {
    fn put(&mut self, key: &[u8], value: Option<&[u8]>, _: i64) {
        self.put(key, value);
    }

    fn get(&mut self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<Option<i64>> {
        self.get(database, key, out).map(|found| found.then_some(-1))
    }

    fn page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Vec<ScannedRow>> {
        self.stored.load(database, self.family)?;
        self.scan_page(database, range, reverse, max_rows)
    }

    /// If all rows from `lo` onwards are in memory, copies them into `list` without an allocation for each row.
    fn list(&mut self, database: &dyn Database, lo: &[u8], max_rows: usize, list: &mut RowList) -> Result<()> {
        list.clear();
        self.stored.load(database, self.family)?;
        let range = (Bound::Included(lo), Bound::Unbounded);
        if self.has_all_from(range.0) {
            for (sort_key, row) in self.rows.range(range, false) {
                if list.len() == max_rows {
                    break;
                }
                if let Some(value) = &row.value {
                    list.push(sort_key.key(), value);
                }
            }
            return Ok(());
        }
        for row in self.page(database, range, false, max_rows)? {
            list.push(&row.key, &row.value);
        }
        Ok(())
    }

    /// Writes the dirty rows in key order.
    fn write(&mut self, batch: &mut dyn BatchWriter, _: Option<&[u8]>) {
        let write = |(sort_key, row): (&SortKey, &Row)| match &row.value {
            _ if !row.dirty => {}
            Some(value) => batch.put(self.family, sort_key.key(), &[], value),
            None => batch.delete(self.family, sort_key.key()),
        };
        let Some(changed) = &self.changed else {
            return self
                .rows
                .range((Bound::Unbounded, Bound::Unbounded), false)
                .for_each(write);
        };
        let mut sort_keys = Vec::from_iter(changed);
        sort_keys.sort_unstable();
        sort_keys.dedup();
        let row = |key| self.rows.get(self.rows.find(key)?, key);
        let rows = sort_keys
            .into_iter()
            .filter_map(|sort_key| Some((sort_key, row(sort_key.key())?)));
        rows.for_each(write);
    }

    fn committed(&mut self, _: Option<&[u8]>) {
        if let Some(changed) = self.changed.replace(Vec::new()) {
            changed.iter().for_each(|sort_key| self.mark_clean(sort_key.key()));
        } else if self.dirty > 0 {
            let bytes = &mut self.bytes;
            self.rows.retain(|sort_key, row| {
                row.dirty = false;
                row.stored = true;
                if row.value.is_none() {
                    *bytes -= row_bytes(sort_key.key(), None);
                }
                row.value.is_some()
            });
        }
        self.rows.shrink();
        self.dirty = 0;
        self.dirty_bytes = 0;
        if self.bytes > self.clean_budget_bytes {
            self.sweep();
        }
    }

    fn reset(&mut self) {
        *self = Self::new(self.family, self.clean_budget_bytes);
    }

    fn is_dirty(&self) -> bool {
        self.dirty > 0
    }

    fn dirty_bytes(&self) -> usize {
        self.dirty_bytes
    }

    fn set_clean_budget(&mut self, bytes: usize) {
        self.clean_budget_bytes = bytes;
    }
}

#[cfg(test)]
mod tests;
