//! Storage backends for committed rows.
//!
//! A *family* holds the rows of one store, like a RocksDB column family. A *note* is a named metadata entry of the
//! task.
//!
//! When the memtables of a process exceed their shared budget, one is flushed, chosen by size and age. Flushes are
//! therefore small, which suits universal compaction.
#[cfg(test)]
pub(crate) mod counting;
pub(crate) mod disk;
#[cfg(any(feature = "rocksdb", test))]
mod failure;
pub(crate) mod layout;
pub(crate) mod memory;
#[cfg(feature = "rocksdb")]
pub(crate) mod rocksdb;
pub(crate) mod staged;

use std::ops::Bound;
use std::sync::Arc;

use crate::Result;

/// The key and the value of a committed row.
pub(crate) type RawRow = (Box<[u8]>, Box<[u8]>);

/// A range of keys in unsigned byte order.
pub(crate) type KeyRange<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The checkpoint of a family, written in the same batch as its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// The next changelog offset to read.
    pub(crate) offset: Option<i64>,
    /// The highest time written to a windowed store, or -1.
    pub(crate) max_timestamp_ms: i64,
}

impl Checkpoint {
    /// Returns the checkpoint of a store that is restored up to `next_offset`.
    pub(crate) fn at(next_offset: i64, max_timestamp_ms: i64) -> Self {
        Self {
            offset: Some(next_offset),
            max_timestamp_ms,
        }
    }
}

/// The default means that there is no checkpoint. Its timestamp is -1 and not 0, because a store without a changelog
/// has no offset either, and its highest timestamp can be 0.
impl Default for Checkpoint {
    fn default() -> Self {
        Self {
            offset: None,
            max_timestamp_ms: -1,
        }
    }
}

/// Receives the writes of one atomic batch.
pub(crate) trait BatchWriter {
    /// Writes the concatenation of `prefix` and `value`.
    fn put(&mut self, family: usize, key: &[u8], prefix: &[u8], value: &[u8]);
    fn delete(&mut self, family: usize, key: &[u8]);
    /// Deletes all keys below `end`.
    fn delete_below(&mut self, family: usize, end: &[u8]);
    fn set_checkpoint(&mut self, family: usize, checkpoint: Checkpoint);
    /// Writes a named task metadata entry.
    fn note(&mut self, name: &str, value: &[u8]);
    /// Returns whether sorted rows are written faster.
    fn prefers_sorted_rows(&self) -> bool {
        false
    }
}

/// A callback that receives the key and the value of a row. The value is `None` for a deletion.
pub(crate) type RowSink<'a> = &'a mut dyn FnMut(&[u8], Option<&[u8]>) -> Result<()>;
/// A function that passes distinct rows to a sink, in key order.
pub(crate) type SortedRows<'a> = &'a mut dyn FnMut(RowSink<'_>) -> Result<()>;

/// Creates a read-only handle to the same rows.
pub(crate) type MakeReader = Arc<dyn Fn() -> Box<dyn Database + Sync> + Send + Sync>;

/// The committed rows of one task: a family per store.
pub(crate) trait Database: Send {
    /// Replaces `out` with the row's value. Returns whether the row exists.
    fn get(&self, family: usize, key: &[u8], out: &mut Vec<u8>) -> Result<bool>;
    /// Reads rows in one batch, if that is cheaper, and calls `found` with each key's index and value. Keys may be
    /// skipped, for example after an error, which a later [`get`](Self::get) reports.
    fn get_many(&self, _family: usize, _keys: &[&[u8]], _found: &mut dyn FnMut(usize, Option<&[u8]>)) {}
    /// Returns whether [`get_many`](Self::get_many) is implemented.
    fn reads_batches(&self) -> bool {
        false
    }
    /// Returns at most `max_rows` rows of a range, in order or in reverse.
    fn page(&self, family: usize, range: KeyRange<'_>, reverse: bool, max_rows: usize) -> Result<Vec<RawRow>>;
    /// Like `page` in ascending order, but the caller needs only the keys that match `group`: a key prefix, and the
    /// number of bytes that follow it. The result may include other rows of the range.
    fn page_with_prefix(
        &self,
        family: usize,
        _group: (&[u8], usize),
        range: KeyRange<'_>,
        max_rows: usize,
    ) -> Result<Vec<RawRow>> {
        self.page(family, range, false, max_rows)
    }
    /// Returns how many tombstones the scans of this thread have stepped over so far.
    fn skipped_tombstones(&self) -> u64 {
        0
    }
    /// Frees the in-memory index built by a scan, which every write would otherwise update.
    fn drop_scan_index(&mut self, _family: usize) {}
    fn approximate_count(&self, family: usize) -> Result<u64>;
    /// Returns the size of a family's files, or 0 if it has none.
    fn disk_bytes(&self, _family: usize) -> Result<u64> {
        Ok(0)
    }
    /// Returns whether writes should wait for flushes or compactions. It is cheap enough to call very often.
    fn is_behind(&self) -> bool {
        false
    }
    fn checkpoint(&self, family: usize) -> Checkpoint;
    /// Returns the metadata entry with this name.
    fn note(&self, _name: &str) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }
    /// Atomically applies what `fill` writes. A failure poisons the database.
    fn apply(&mut self, fill: &mut dyn FnMut(&mut dyn BatchWriter) -> Result<()>) -> Result<()>;
    /// Bulk-loads sorted, distinct rows and deletions of about `bytes` in total, and then writes the checkpoint. This
    /// need not be atomic: after a crash, restoration overwrites the rows that are ahead of the checkpoint.
    fn load(&mut self, family: usize, rows: SortedRows<'_>, _bytes: usize, checkpoint: Checkpoint) -> Result<()> {
        self.apply(&mut |batch| {
            write_rows(batch, family, rows)?;
            batch.set_checkpoint(family, checkpoint);
            Ok(())
        })
    }
    /// Returns the preferred size of a bulk load.
    fn load_bytes(&self) -> usize {
        1 << 20
    }
    /// Clears a family and its checkpoint.
    fn wipe(&mut self, family: usize) -> Result<()>;
    /// Makes everything durable.
    fn flush(&mut self) -> Result<()>;
    /// Returns a factory for concurrent readers, if supported. No family can be wiped while readers exist.
    fn share(&self) -> Option<MakeReader> {
        None
    }
}

/// Writes a row, or deletes it. Its value is the concatenation of `prefix` and `value`.
pub(crate) fn write_row(batch: &mut dyn BatchWriter, family: usize, key: &[u8], prefix: &[u8], value: Option<&[u8]>) {
    match value {
        Some(value) => batch.put(family, key, prefix, value),
        None => batch.delete(family, key),
    }
}

pub(crate) fn write_rows(batch: &mut dyn BatchWriter, family: usize, rows: SortedRows<'_>) -> Result<()> {
    rows(&mut |key, value| {
        write_row(batch, family, key, &[], value);
        Ok(())
    })
}

/// The rows of a scan's first page. Most ranges are short, and the size of their rows is not known yet.
pub const FIRST_PAGE_ROWS: usize = 16;
const MAX_PAGE_ROWS: usize = 1_024;
const MAX_PAGE_BYTES: usize = 512 << 10;

/// Returns how many rows a scan reads after a page of at most `rows` rows, whose values had these sizes.
pub fn next_page_rows(rows: usize, sizes: impl Iterator<Item = usize>) -> usize {
    let fitting = MAX_PAGE_BYTES / sizes.max().unwrap_or(0).max(1);
    (rows * 4).min(fitting).clamp(1, MAX_PAGE_ROWS)
}

/// Returns whether the range is valid. `BTreeMap::range` panics on inverted bounds.
pub(crate) fn is_valid_range(range: KeyRange<'_>) -> bool {
    match range {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => true,
        (Bound::Included(a), Bound::Included(b)) => a <= b,
        (Bound::Included(a) | Bound::Excluded(a), Bound::Included(b) | Bound::Excluded(b)) => a < b,
    }
}

/// Iterates over `items` from the front or, with `reverse`, from the back.
pub(crate) fn directed<I: DoubleEndedIterator>(mut items: I, reverse: bool) -> impl Iterator<Item = I::Item> {
    std::iter::from_fn(move || if reverse { items.next_back() } else { items.next() })
}

/// Merges newer rows into a page. Both must be sorted in the same direction.
pub(crate) fn merge_newer_rows(
    page: &mut Vec<RawRow>,
    newer: impl Iterator<Item = RawRow>,
    reverse: bool,
    max_rows: usize,
) {
    let database_rows = page.len();
    page.extend(newer.take(max_rows));
    if database_rows == page.len() || database_rows == 0 {
        return;
    }
    page.sort_by(|(a, _), (b, _)| if reverse { b.cmp(a) } else { a.cmp(b) });
    // For duplicate keys, the second row is the newer one.
    page.dedup_by(|newer, older| {
        let same = newer.0 == older.0;
        if same {
            std::mem::swap(newer, older);
        }
        same
    });
    page.truncate(max_rows);
}
