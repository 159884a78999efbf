//! Maintains a store's [time index](crate::stores::time_index) and [score index](crate::stores::score_index) while
//! its task is being opened or restored.
//!
//! The checkpoint of an index holds the changelog offset of the indexed store. If the store's own checkpoint has
//! another offset, the index is rebuilt. That happens if the store was written without the index, or after a crash
//! between the write of the index and the write of the store.
use std::ops::Bound;

use crate::database::{Checkpoint, Database, FIRST_PAGE_ROWS, next_page_rows};
use crate::format::{leading_time, row_time};
use crate::stores::score_index::entry_of;
use crate::stores::time_index::{NOT_STORED, write_entry};
use crate::task::load::{BulkLoad, NewestRows};
use crate::{Result, StoreKind, StoreSpec};

/// Returns a pair of positions in `specs` for each index: `(store, index)`.
pub(super) fn index_pairs(specs: &[StoreSpec]) -> Vec<(usize, usize)> {
    let candidates = specs
        .iter()
        .enumerate()
        .filter(|(_, spec)| spec.kind == StoreKind::Raw && !spec.logging);
    let pair = |(index, spec): (usize, &StoreSpec)| {
        Some((
            specs
                .iter()
                .position(|store| [store.time_index().name, store.score_index().name].contains(&spec.name))?,
            index,
        ))
    };
    candidates.filter_map(pair).collect()
}

/// Returns the checkpoint for an index whose store is at `offset`. The index has no changelog, so its own `offset`
/// field stays `None`, and the store's offset is kept in the `max_timestamp_ms` field.
pub(super) fn index_checkpoint(offset: Option<i64>) -> Checkpoint {
    Checkpoint {
        offset: None,
        max_timestamp_ms: offset.unwrap_or(-1),
    }
}

/// Writes index entries in sorted batches of bounded size.
pub(super) struct IndexWriter<'a> {
    database: &'a mut dyn Database,
    store: usize,
    index: usize,
    timestamped: bool,
    by_score: bool,
    entries: BulkLoad,
    entry: Vec<u8>,
}

impl<'a> IndexWriter<'a> {
    pub(super) fn new(database: &'a mut dyn Database, specs: &[StoreSpec], (store, index): (usize, usize)) -> Self {
        Self {
            database,
            store,
            index,
            timestamped: specs[store].kind.is_timestamped(),
            by_score: specs[index].is_score_index(),
            entries: BulkLoad::default(),
            entry: Vec::new(),
        }
    }

    /// Rebuilds the index unless it is known to match its store.
    pub(super) fn repair(mut self) -> Result<()> {
        let offset = self.database.checkpoint(self.store).offset;
        if offset.is_some() && self.database.checkpoint(self.index) == index_checkpoint(offset) {
            return Ok(());
        }
        if !self
            .database
            .page(self.index, (Bound::Unbounded, Bound::Unbounded), false, 1)?
            .is_empty()
        {
            self.database.wipe(self.index)?;
        }
        let mut last_key: Option<Box<[u8]>> = None;
        let mut page_rows = FIRST_PAGE_ROWS;
        loop {
            let lo = last_key.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let mut rows = self
                .database
                .page(self.store, (lo, Bound::Unbounded), false, page_rows)?;
            page_rows = next_page_rows(page_rows, rows.iter().map(|(_, row)| row.len()));
            rows.iter().try_for_each(|(key, row)| self.push(key, row, true))?;
            let Some((last, _)) = rows.pop() else { break };
            last_key = Some(last);
        }
        self.database.drop_scan_index(self.store);
        self.write(index_checkpoint(offset))
    }

    /// Indexes restored rows before they are written. Also removes the index entries of the rows that they replace. A
    /// running task removes outdated entries when it reaches them, but a standby replica never reads its index.
    pub(super) fn index_restored_rows(mut self, rows: &NewestRows<'_>, offset: Option<i64>) -> Result<()> {
        let mut old = Vec::new();
        for (key, row) in rows.iter() {
            if self.database.get(self.store, key, &mut old)? {
                self.push(key, &old, false)?;
            }
            if let Some(row) = row {
                self.push(key, row, true)?;
            }
        }
        self.write(index_checkpoint(offset))
    }

    fn push(&mut self, key: &[u8], row: &[u8], is_present: bool) -> Result<()> {
        if self.by_score {
            let value = row.get(if self.timestamped { 8 } else { 0 }..);
            let Some(entry) = value.and_then(|value| entry_of(key, value)) else {
                return Ok(());
            };
            self.entry = entry;
        } else {
            let time = row_time(self.timestamped, row, leading_time(row).cast_signed());
            write_entry(time, key, &mut self.entry);
        }
        self.entries.push(&self.entry, &[], is_present.then_some(&[][..]));
        if self.entries.bytes() < self.database.load_bytes() / 2 {
            return Ok(());
        }
        self.write(NOT_STORED)
    }

    fn write(&mut self, checkpoint: Checkpoint) -> Result<()> {
        let entries = std::mem::take(&mut self.entries);
        let sorted = entries.newest();
        self.database.load(
            self.index,
            &mut |sink| sorted.write_to(sink),
            entries.bytes(),
            checkpoint,
        )
    }
}
