//! The writes of an in-flight commit, which are called *staged*. The task reads them as if they were committed; queries
//! and the disk do not see them yet. A *family* holds the rows of one store, and a *note* is a named metadata entry.
use std::ops::Bound;

use super::{BatchWriter, Checkpoint, Database, KeyRange, RawRow, directed, is_valid_range, write_row};
use crate::Result;

/// A database and the batch that its next [`apply`](Database::apply) writes.
pub(crate) struct StagedCommit {
    pub(crate) base: Box<dyn Database>,
    batch: Batch,
    /// The size of the last batch. Growing to it would copy the rows several times.
    last_bytes: usize,
}

#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    families: Vec<Family>,
    notes: Vec<(String, Vec<u8>)>,
}

#[derive(Default)]
struct Family {
    /// The rows, in key order once the batch is complete.
    rows: Vec<Row>,
    /// The rows of the database below this key are deleted.
    deleted_below: Vec<u8>,
    checkpoint: Option<Checkpoint>,
}

/// A staged row. Its key and its value are stored one after the other in [`Batch::bytes`], at these positions.
struct Row {
    start: usize,
    key_end: usize,
    /// `None` for a deletion.
    value_end: Option<usize>,
}

impl Row {
    fn key<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        &bytes[self.start..self.key_end]
    }

    fn value<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        self.value_end.map(|end| &bytes[self.key_end..end])
    }
}

impl Batch {
    fn family(&mut self, family: usize) -> &mut Family {
        if self.families.len() <= family {
            self.families.resize_with(family + 1, Family::default);
        }
        &mut self.families[family]
    }

    fn push(&mut self, family: usize, key: &[u8], value: Option<[&[u8]; 2]>) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        let key_end = self.bytes.len();
        let value_end = value.map(|parts| {
            parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
            self.bytes.len()
        });
        self.family(family).rows.push(Row {
            start,
            key_end,
            value_end,
        });
    }

    /// Keeps the last write of each key, sorted by key. Most stores already write in that order.
    fn sort(&mut self) {
        let bytes = &self.bytes;
        for Family { rows, .. } in &mut self.families {
            if !rows.is_sorted_by(|a, b| a.key(bytes) < b.key(bytes)) {
                // Among equal keys, the newest write sorts first, and `dedup_by` keeps the first.
                rows.sort_unstable_by(|a, b| (a.key(bytes), b.start).cmp(&(b.key(bytes), a.start)));
                rows.dedup_by(|older, newest| older.key(bytes) == newest.key(bytes));
            }
        }
    }

    fn write_to(&self, batch: &mut dyn BatchWriter) {
        for (index, family) in self.families.iter().enumerate() {
            if !family.deleted_below.is_empty() {
                batch.delete_below(index, &family.deleted_below);
            }
            for row in &family.rows {
                write_row(batch, index, row.key(&self.bytes), &[], row.value(&self.bytes));
            }
            if let Some(checkpoint) = family.checkpoint {
                batch.set_checkpoint(index, checkpoint);
            }
        }
        self.notes.iter().for_each(|(name, value)| batch.note(name, value));
    }
}

impl BatchWriter for Batch {
    fn put(&mut self, family: usize, key: &[u8], prefix: &[u8], value: &[u8]) {
        self.push(family, key, Some([prefix, value]));
    }

    fn delete(&mut self, family: usize, key: &[u8]) {
        self.push(family, key, None);
    }

    fn delete_below(&mut self, family: usize, end: &[u8]) {
        self.family(family);
        let family = &mut self.families[family];
        family.rows.retain(|row| row.key(&self.bytes) >= end);
        if *end > *family.deleted_below {
            family.deleted_below = end.to_vec();
        }
    }

    fn set_checkpoint(&mut self, family: usize, checkpoint: Checkpoint) {
        self.family(family).checkpoint = Some(checkpoint);
    }

    fn note(&mut self, name: &str, value: &[u8]) {
        self.notes.push((name.to_owned(), value.to_vec()));
    }

    fn prefers_sorted_rows(&self) -> bool {
        true
    }
}

impl StagedCommit {
    pub(crate) fn new(base: Box<dyn Database>) -> Self {
        let batch = Batch::default();
        Self {
            base,
            batch,
            last_bytes: 0,
        }
    }

    pub(crate) fn stage(&mut self, fill: impl FnOnce(&mut dyn BatchWriter)) {
        self.batch.bytes.reserve(self.last_bytes + self.last_bytes / 8);
        fill(&mut self.batch);
        self.last_bytes = self.batch.bytes.len();
        self.batch.sort();
    }

    pub(crate) fn discard(&mut self) {
        self.batch = Batch::default();
    }

    pub(crate) fn bytes(&self) -> usize {
        let rows: usize = self.batch.families.iter().map(|family| family.rows.len()).sum();
        self.batch.bytes.len() + rows * size_of::<Row>()
    }

    /// Returns the task's view of the rows, which is the base database if nothing is staged.
    pub(crate) fn readable(&self) -> &dyn Database {
        if self.batch.families.is_empty() {
            &*self.base
        } else {
            self
        }
    }

    /// Merges the staged rows into pages of the database. Callers treat a short page as the end of the range, so this
    /// keeps reading when staged deletions have removed rows.
    fn merged_page(
        &self,
        family: usize,
        range: KeyRange<'_>,
        (reverse, max_rows): (bool, usize),
        read: impl Fn(KeyRange<'_>) -> Result<Vec<RawRow>>,
    ) -> Result<Vec<RawRow>> {
        let Some(family) = self.batch.families.get(family).filter(|_| is_valid_range(range)) else {
            return read(range);
        };
        let bytes = &self.batch.bytes;
        let count = |bound: Bound<&[u8]>, with_equal: bool| match bound {
            Bound::Included(key) => Some(family.count_below(bytes, key, with_equal)),
            Bound::Excluded(key) => Some(family.count_below(bytes, key, !with_equal)),
            Bound::Unbounded => None,
        };
        let within = count(range.0, false).unwrap_or(0)..count(range.1, true).unwrap_or(family.rows.len());
        let mut staged = directed(family.rows.get(within).unwrap_or_default().iter(), reverse).peekable();
        let mut unread_range = (range.0.map(Box::<[u8]>::from), range.1.map(Box::<[u8]>::from));
        if matches!(range.0, Bound::Included(lo) | Bound::Excluded(lo) if *lo < *family.deleted_below)
            || (range.0 == Bound::Unbounded && !family.deleted_below.is_empty())
        {
            unread_range.0 = Bound::Included(family.deleted_below.as_slice().into());
        }
        let owned = |row: &Row| Some((row.key(bytes).into(), row.value(bytes)?.into()));
        let mut page: Vec<RawRow> = Vec::new();
        while page.len() < max_rows {
            let rows = read((
                unread_range.0.as_ref().map(|key| &**key),
                unread_range.1.as_ref().map(|key| &**key),
            ))?;
            let last = rows
                .last()
                .filter(|_| rows.len() >= max_rows)
                .map(|(key, _)| key.clone());
            for (key, value) in rows {
                let is_reached = |row: &&Row| {
                    if reverse {
                        *row.key(bytes) >= *key
                    } else {
                        *row.key(bytes) <= *key
                    }
                };
                let mut is_replaced = false;
                while let Some(row) = staged.next_if(is_reached) {
                    is_replaced = *row.key(bytes) == *key;
                    page.extend(owned(row));
                    if page.len() >= max_rows {
                        break;
                    }
                }
                if page.len() >= max_rows {
                    return Ok(page);
                }
                page.extend((!is_replaced).then_some((key, value)));
                if page.len() >= max_rows {
                    return Ok(page);
                }
            }
            match last {
                Some(last) if reverse => unread_range.1 = Bound::Excluded(last),
                Some(last) => unread_range.0 = Bound::Excluded(last),
                None => break,
            }
        }
        page.extend(staged.filter_map(owned).take(max_rows - page.len()));
        Ok(page)
    }
}

impl Family {
    /// Returns the staged value, `Some(None)` if the batch deletes the row, or `None` if the batch does not change it.
    fn get<'a>(&self, bytes: &'a [u8], key: &[u8]) -> Option<Option<&'a [u8]>> {
        match self.rows.binary_search_by(|row| row.key(bytes).cmp(key)) {
            Ok(at) => Some(self.rows[at].value(bytes)),
            Err(_) => (*key < *self.deleted_below).then_some(None),
        }
    }

    fn count_below(&self, bytes: &[u8], key: &[u8], with_equal: bool) -> usize {
        self.rows
            .partition_point(|row| row.key(bytes) < key || (with_equal && row.key(bytes) == key))
    }
}

impl Database for StagedCommit {
    fn get(&self, family: usize, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        let staged = self.batch.families.get(family);
        let Some(value) = staged.and_then(|staged| staged.get(&self.batch.bytes, key)) else {
            return self.base.get(family, key, out);
        };
        out.clear();
        out.extend_from_slice(value.unwrap_or_default());
        Ok(value.is_some())
    }

    fn get_many(&self, family: usize, keys: &[&[u8]], found: &mut dyn FnMut(usize, Option<&[u8]>)) {
        let staged = self.batch.families.get(family);
        self.base.get_many(family, keys, &mut |index, value| {
            if staged.is_none_or(|staged| staged.get(&self.batch.bytes, keys[index]).is_none()) {
                found(index, value);
            }
        });
    }

    fn reads_batches(&self) -> bool {
        self.base.reads_batches()
    }

    fn page(&self, family: usize, range: KeyRange<'_>, reverse: bool, max_rows: usize) -> Result<Vec<RawRow>> {
        self.merged_page(family, range, (reverse, max_rows), |range| {
            self.base.page(family, range, reverse, max_rows)
        })
    }

    fn page_with_prefix(
        &self,
        family: usize,
        group: (&[u8], usize),
        range: KeyRange<'_>,
        max_rows: usize,
    ) -> Result<Vec<RawRow>> {
        self.merged_page(family, range, (false, max_rows), |range| {
            self.base.page_with_prefix(family, group, range, max_rows)
        })
    }

    fn skipped_tombstones(&self) -> u64 {
        self.base.skipped_tombstones()
    }

    fn approximate_count(&self, family: usize) -> Result<u64> {
        self.base.approximate_count(family)
    }

    fn checkpoint(&self, family: usize) -> Checkpoint {
        let staged = self.batch.families.get(family).and_then(|family| family.checkpoint);
        staged.unwrap_or_else(|| self.base.checkpoint(family))
    }

    /// Atomically writes the staged batch followed by what `fill` adds.
    fn apply(&mut self, fill: &mut dyn FnMut(&mut dyn BatchWriter) -> Result<()>) -> Result<()> {
        let staged = std::mem::take(&mut self.batch);
        self.base.apply(&mut |batch| {
            staged.write_to(batch);
            fill(batch)
        })
    }

    fn wipe(&mut self, family: usize) -> Result<()> {
        self.batch.families.get_mut(family).map(std::mem::take);
        self.base.wipe(family)
    }

    fn flush(&mut self) -> Result<()> {
        self.base.flush()
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;
    use crate::database::memory::MemoryDatabase;

    /// A key and a change: `Some(Some(_))` is a put, `Some(None)` deletes the key, and `None` deletes all lower keys.
    type Write = (u8, Option<Option<u8>>);

    fn writes() -> impl Strategy<Value = Vec<Write>> {
        let change = proptest::option::weighted(0.95, proptest::option::of(any::<u8>()));
        proptest::collection::vec((0..30_u8, change), 0..60)
    }

    fn fill(batch: &mut dyn BatchWriter, writes: &[Write]) {
        for (key, change) in writes {
            match change {
                Some(value) => write_row(batch, 1, &[*key], &[7], value.as_ref().map(std::slice::from_ref)),
                None => batch.delete_below(1, &[*key]),
            }
        }
    }

    fn database(writes: &[Write]) -> Box<dyn Database> {
        let mut database = MemoryDatabase::new(2);
        let applied = database.apply(&mut |batch| {
            fill(batch, writes);
            Ok(())
        });
        applied.unwrap();
        Box::new(database)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(34), cases: 1_000, ..ProptestConfig::default() })]

        #[test]
        fn staged_rows_read_like_committed_ones_and_stay_out_of_the_database(
            old in writes(),
            new in writes(),
            (lo, hi) in (any::<Bound<u8>>(), any::<Bound<u8>>()),
            (reverse, max_rows) in (any::<bool>(), 1..12_usize),
        ) {
            let (before, after) = (database(&old), database(&[&old[..], &new].concat()));
            let mut staged = StagedCommit::new(database(&old));
            staged.stage(|batch| fill(batch, &new));
            let (lo, hi) = (lo.map(|key| [key % 30]), hi.map(|key| [key % 30]));
            let range = (lo.as_ref().map(|key| &key[..]), hi.as_ref().map(|key| &key[..]));
            let read = |database: &dyn Database| {
                let get = |key| {
                    let mut value = vec![1];
                    (database.get(1, &[key], &mut value).unwrap(), value)
                };
                (database.page(1, range, reverse, max_rows).unwrap(), (0..30).map(get).collect::<Vec<_>>())
            };
            prop_assert_eq!(read(staged.readable()), read(&*after));
            prop_assert_eq!(read(&*staged.base), read(&*before));
            staged.apply(&mut |_| Ok(())).unwrap();
            prop_assert_eq!(read(&*staged.base), read(&*after));
        }
    }
}
