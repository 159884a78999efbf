//! A database wrapper that counts reads, for tests of the row caches.
use std::cell::Cell;

use super::memory::MemoryDatabase;
use super::{BatchWriter, Checkpoint, Database, KeyRange, RawRow};
use crate::Result;

pub(crate) struct CountingDatabase {
    pub(crate) rows: MemoryDatabase,
    pub(crate) reads: Cell<usize>,
    pub(crate) pages: Cell<usize>,
    /// How many tombstones each page claims to have stepped over.
    pub(crate) tombstones_per_page: u64,
}

impl CountingDatabase {
    pub(crate) fn new() -> Self {
        Self {
            rows: MemoryDatabase::new(1),
            reads: Cell::new(0),
            pages: Cell::new(0),
            tombstones_per_page: 0,
        }
    }
}

impl Database for CountingDatabase {
    fn get(&self, family: usize, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        self.reads.set(self.reads.get() + 1);
        self.rows.get(family, key, out)
    }
    fn page(&self, family: usize, range: KeyRange<'_>, reverse: bool, max_rows: usize) -> Result<Vec<RawRow>> {
        self.pages.set(self.pages.get() + 1);
        self.rows.page(family, range, reverse, max_rows)
    }
    fn skipped_tombstones(&self) -> u64 {
        self.pages.get() as u64 * self.tombstones_per_page
    }
    fn approximate_count(&self, family: usize) -> Result<u64> {
        self.rows.approximate_count(family)
    }
    fn checkpoint(&self, family: usize) -> Checkpoint {
        self.rows.checkpoint(family)
    }
    fn apply(&mut self, fill: &mut dyn FnMut(&mut dyn BatchWriter) -> Result<()>) -> Result<()> {
        self.rows.apply(fill)
    }
    fn wipe(&mut self, family: usize) -> Result<()> {
        self.rows.wipe(family)
    }
    fn flush(&mut self) -> Result<()> {
        self.rows.flush()
    }
}
