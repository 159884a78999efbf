//! The interface between a store and the rows that it holds in memory. A row is *dirty* until it is committed, and
//! *clean* while it is cached afterwards. In a window or session store, a row key is `segment ++ record key ++ suffix`.
//! The *suffix* holds two numbers: a window's start and sequence number, or a session's end and start.
use std::ops::Bound;

use crate::Result;
use crate::database::{BatchWriter, Database, KeyRange};
use crate::format::keys::Suffix;
use crate::rows::row_list::RowList;
use crate::rows::table::{RowVisitor, ScannedRow, Times};

/// Selects the rows of one record key in one segment of a window or session store.
pub(crate) struct KeyInSegment<'a> {
    pub(crate) segment: i64,
    pub(crate) key: &'a [u8],
    /// An upper bound for the suffix of any row that this key can have in this segment.
    pub(crate) end: Suffix,
    /// A buffer for building row keys.
    pub(crate) buffer: &'a mut Vec<u8>,
}

impl KeyInSegment<'_> {
    /// Returns the key prefix of the selected rows.
    pub(super) fn row_key(&mut self) -> &[u8] {
        self.buffer.clear();
        self.buffer.extend_from_slice(&self.segment.to_be_bytes());
        self.buffer.extend_from_slice(self.key);
        self.buffer
    }
}

/// In-memory rows layered over a database. Writes reach the database only with the next commit.
pub(crate) trait HeldRows {
    /// Writes a row, or deletes the row if `value` is `None`.
    fn put(&mut self, key: &[u8], value: Option<&[u8]>, timestamp: i64);
    /// Replaces `out` with the row's value and returns its timestamp, which is -1 in stores without timestamps.
    fn get(&mut self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<Option<i64>>;
    /// Returns about `max_rows` rows of a range, in order or in reverse. An empty result means the end of the range.
    fn page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Vec<ScannedRow>>;
    /// Returns the rows of one key in one segment and time range. `None` means that the caller must use `page` instead.
    fn rows_of_key(
        &mut self,
        _: &dyn Database,
        _: KeyInSegment<'_>,
        _: &Times,
        _reverse: bool,
    ) -> Result<Option<Vec<ScannedRow>>> {
        Ok(None)
    }
    /// Like `rows_of_key`, but passes each row's suffix, value and timestamp to the visitor, until the visitor returns
    /// `false`. This method returns `false` if the caller must use `page` instead.
    fn visit_rows_of_key(
        &mut self,
        _: &dyn Database,
        _: KeyInSegment<'_>,
        _: &Times,
        _reverse: bool,
        _: RowVisitor<'_>,
    ) -> Result<bool> {
        Ok(false)
    }
    /// Replaces the list with up to about `max_rows` rows from `lo` onwards, in order.
    fn list(&mut self, database: &dyn Database, lo: &[u8], max_rows: usize, list: &mut RowList) -> Result<()> {
        list.clear();
        let range = (Bound::Included(lo), Bound::Unbounded);
        let rows = self.page(database, range, false, max_rows)?;
        rows.iter().for_each(|row| list.push(&row.key, &row.value));
        Ok(())
    }
    /// Records that the database has no rows from this segment onwards.
    fn set_unstored_from(&mut self, _segment: i64) {}
    /// Adds the dirty rows to `batch`. They stay dirty until `committed` is called. Keys below `expired` have expired.
    fn write(&mut self, batch: &mut dyn BatchWriter, expired: Option<&[u8]>);
    /// Called after the database has applied the dirty rows. Drops the rows whose key is below `expired`.
    fn committed(&mut self, expired: Option<&[u8]>);
    /// Discards uncommitted writes and cached rows.
    fn reset(&mut self);
    fn is_dirty(&self) -> bool;
    /// Returns how many committed rows the database's row count misses, because several rows share one database row.
    fn uncounted_rows(&self) -> u64 {
        0
    }
    /// Returns the memory used by uncommitted rows, including the cost of committing them.
    fn dirty_bytes(&self) -> usize;
    /// Sets the memory budget for committed rows.
    fn set_clean_budget(&mut self, bytes: usize);
}
