//! What a store asks of its rows, however they are held.
use std::ops::Bound;

use crate::Result;
use crate::database::{BatchWriter, Database, KeyRange};
use crate::format::keys::Suffix;
use crate::rows::append_only::Appended;
use crate::rows::row_list::RowList;
use crate::rows::table::{Found, LendRow, Table, Times};
use crate::rows::time_ordered::Passing;

/// The rows of a key in a segment, up to a suffix.
pub(crate) struct Group<'a> {
    pub(crate) segment: i64,
    pub(crate) key: &'a [u8],
    /// Nothing is behind it.
    pub(crate) end: Suffix,
    /// Where a row key can be composed.
    pub(crate) buffer: &'a mut Vec<u8>,
}

impl Group<'_> {
    /// What the keys of its rows begin with.
    fn row_key(&mut self) -> &[u8] {
        self.buffer.clear();
        self.buffer.extend_from_slice(&self.segment.to_be_bytes());
        self.buffer.extend_from_slice(self.key);
        self.buffer
    }
}

/// Rows in memory, over those of a database. Nothing that was written is in the database before the next commit.
pub(crate) trait HeldRows {
    /// Writes a row, or deletes it.
    fn put(&mut self, key: &[u8], value: Option<&[u8]>, timestamp: i64);
    /// Copies the value into `out` (cleared first) and gives the timestamp, -1 where rows have none.
    fn get(&mut self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<Option<i64>>;
    fn page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Vec<Found>>;
    /// The rows of a group at these times. `None`: they have to be scanned.
    fn of_group(&mut self, _: &dyn Database, _: Group<'_>, _: &Times, _reverse: bool) -> Result<Option<Vec<Found>>> {
        Ok(None)
    }
    /// Lends times, values and timestamps of the same rows to `f`, as long as it returns true. False: they have to be scanned.
    fn lend_group(
        &mut self,
        _: &dyn Database,
        _: Group<'_>,
        _: &Times,
        _reverse: bool,
        _: LendRow<'_>,
    ) -> Result<bool> {
        Ok(false)
    }
    /// At most about `max_rows` rows from a key on, in order, into a list (cleared first).
    fn list(&mut self, database: &dyn Database, lo: &[u8], max_rows: usize, list: &mut RowList) -> Result<()> {
        list.clear();
        let range = (Bound::Included(lo), Bound::Unbounded);
        let rows = self.page(database, range, false, max_rows)?;
        rows.iter().for_each(|row| list.push(&row.key, &row.value));
        Ok(())
    }
    /// The database has no rows of segments from this one on.
    fn set_new_from(&mut self, _segment: i64) {}
    /// Whether rows have an order by time beside that by key.
    fn knows_times(&self) -> bool {
        false
    }
    /// Writes what a commit has to make final; it stays dirty until `committed`.
    fn write(&mut self, batch: &mut dyn BatchWriter, expired: Option<&[u8]>);
    /// The database has taken the dirty rows. Those below `expired` are gone.
    fn committed(&mut self, expired: Option<&[u8]>);
    /// Nothing was written since the last commit, and nothing is known about it.
    fn forget(&mut self);
    fn is_dirty(&self) -> bool;
    /// How many committed rows the database does not count, because many lie in one of its own.
    fn uncounted(&self) -> u64 {
        0
    }
    /// What the dirty rows take, and what committing them will.
    fn dirty_bytes(&self) -> usize;
    /// How many bytes of committed rows may stay.
    fn set_clean_budget(&mut self, bytes: usize);
}

impl HeldRows for Table {
    fn put(&mut self, key: &[u8], value: Option<&[u8]>, timestamp: i64) {
        self.put(key, value, timestamp);
    }
    fn get(&mut self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<Option<i64>> {
        self.get(database, key, out)
    }
    fn page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Vec<Found>> {
        self.page(database, range, reverse, max_rows)
    }
    fn of_group(
        &mut self,
        database: &dyn Database,
        mut group: Group<'_>,
        times: &Times,
        reverse: bool,
    ) -> Result<Option<Vec<Found>>> {
        let end = group.end;
        self.of_group(database, group.row_key(), times, end, reverse)
    }
    fn lend_group(
        &mut self,
        database: &dyn Database,
        mut group: Group<'_>,
        times: &Times,
        reverse: bool,
        f: LendRow<'_>,
    ) -> Result<bool> {
        let end = group.end;
        self.lend_group(database, (group.row_key(), end), times, reverse, f)
    }
    fn set_new_from(&mut self, segment: i64) {
        self.set_new_from(Some(segment.to_be_bytes()));
    }
    fn knows_times(&self) -> bool {
        true
    }
    fn write(&mut self, batch: &mut dyn BatchWriter, expired: Option<&[u8]>) {
        Table::write(self, batch, expired);
    }
    fn committed(&mut self, expired: Option<&[u8]>) {
        self.committed(expired);
    }
    fn forget(&mut self) {
        self.forget();
    }
    fn is_dirty(&self) -> bool {
        self.is_dirty()
    }
    /// What waits in the record cache counts, too.
    fn dirty_bytes(&self) -> usize {
        self.dirty_bytes() + self.waiting_bytes()
    }
    fn set_clean_budget(&mut self, bytes: usize) {
        self.set_clean_budget(bytes);
    }
}

impl HeldRows for Appended {
    /// Nobody deletes one such row.
    fn put(&mut self, key: &[u8], value: Option<&[u8]>, _: i64) {
        if let Some(value) = value {
            self.put(key, value);
        }
    }
    fn get(&mut self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<Option<i64>> {
        Appended::get(self, database, key, out).map(|found| found.then_some(-1))
    }
    fn page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Vec<Found>> {
        self.page(database, range, reverse, max_rows)
    }
    fn of_group(
        &mut self,
        database: &dyn Database,
        group: Group<'_>,
        times: &Times,
        reverse: bool,
    ) -> Result<Option<Vec<Found>>> {
        self.of_group(database, (group.segment, group.key), times, reverse)
    }
    fn lend_group(
        &mut self,
        database: &dyn Database,
        group: Group<'_>,
        times: &Times,
        reverse: bool,
        f: LendRow<'_>,
    ) -> Result<bool> {
        self.lend_group(database, (group.segment, group.key), times, reverse, f)
    }
    fn write(&mut self, batch: &mut dyn BatchWriter, expired: Option<&[u8]>) {
        self.write(batch, expired);
    }
    fn committed(&mut self, _: Option<&[u8]>) {
        self.committed();
    }
    fn forget(&mut self) {
        self.forget();
    }
    fn is_dirty(&self) -> bool {
        self.is_dirty()
    }
    fn uncounted(&self) -> u64 {
        self.uncounted()
    }
    fn dirty_bytes(&self) -> usize {
        self.dirty_bytes()
    }
    fn set_clean_budget(&mut self, bytes: usize) {
        self.set_clean_budget(bytes);
    }
}

/// They have no retention, so nothing expires.
impl HeldRows for Passing {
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
    ) -> Result<Vec<Found>> {
        self.page(database, range, reverse, max_rows)
    }
    fn list(&mut self, database: &dyn Database, lo: &[u8], max_rows: usize, list: &mut RowList) -> Result<()> {
        self.list(database, lo, max_rows, list)
    }
    fn write(&mut self, batch: &mut dyn BatchWriter, _: Option<&[u8]>) {
        Passing::write(self, batch);
    }
    fn committed(&mut self, _: Option<&[u8]>) {
        self.committed();
    }
    fn forget(&mut self) {
        self.forget();
    }
    fn is_dirty(&self) -> bool {
        self.is_dirty()
    }
    fn dirty_bytes(&self) -> usize {
        self.dirty_bytes()
    }
    fn set_clean_budget(&mut self, bytes: usize) {
        self.set_clean_budget(bytes);
    }
}
