//! Rows of append-only stores, which buffer the records of stream-stream joins.
//!
//! A join reads the rows of a record key together, and most rows expire soon. So rows are kept in arrival order, in
//! groups called *runs* (`run.rs`, `arrivals.rs`). A commit writes the new rows of a run as one database row, a
//! *piece*. The pieces form the store's *log* (`log.rs`, `committing.rs`), which is unrelated to the changelog topic.
//!
//! When memory is full, the oldest runs are evicted. Some evicted runs stay in the log, and are loaded again if one of
//! their rows is read. The rows of the other runs are written under their own keys, packed into *chunks* (`chunk.rs`,
//! `committed.rs`). Bloom filters track the keys and times of evicted rows (`evicted.rs`).
mod arrivals;
mod chunk;
mod committed;
mod committing;
mod evicted;
mod hot_key;
mod log;
mod reading;
mod run;
mod time_and_sequence;

use std::collections::BTreeMap;
use std::ops::Bound;

use self::arrivals::Arrivals;
use self::committed::CommittedRows;
use self::evicted::EvictedRows;
pub(crate) use self::hot_key::HotKey;
use self::log::Row;
use self::run::Run;
use self::time_and_sequence::{SUFFIX_BYTES, TimeAndSequence};
use crate::database::{BatchWriter, Database, FIRST_PAGE_ROWS, KeyRange, RawRow, next_page_rows};
use crate::format::PREFIX_BYTES;
use crate::format::keys::split;
use crate::format::small_bytes::{Key, Value};
use crate::rows::held::{HeldRows, KeyInSegment};
use crate::rows::segments::Segments;
use crate::rows::table::{RowVisitor, ScannedRow, Times};
use crate::{Result, StoreSpec};

/// A run is closed at 1/8 of the memory budget, so that about this many runs fit into memory.
const RUNS_IN_MEMORY: usize = 8;
/// Bounds for the size at which a run is closed.
const RUN_BYTES: std::ops::RangeInclusive<usize> = 4 << 10..=16 << 20;

pub(crate) struct AppendOnlyRows {
    committed: CommittedRows,
    /// The runs, oldest first.
    runs: Vec<Run>,
    evicted: EvictedRows,
    /// Whether the runs in the log have been loaded.
    is_open: bool,
    max_timestamp_ms: i64,
    /// Rows before this time have expired. It is updated when the store is opened and at each commit.
    readable_from: i64,
    /// The in-memory rows sorted by row key, for range scans. The first scan after a commit builds it.
    ordered: Option<BTreeMap<Key, Value>>,
    dirty_bytes: usize,
    clean_budget_bytes: usize,
}

/// Splits the prefix of a row key into segment and record key.
fn split_prefix(prefix: &[u8]) -> Option<(i64, &[u8])> {
    let (segment, key) = prefix.split_first_chunk::<PREFIX_BYTES>()?;
    Some((i64::from_be_bytes(*segment), key))
}

/// Splits a row key into segment, record key and suffix.
fn split_row_key(row_key: &[u8]) -> Option<(i64, &[u8], TimeAndSequence)> {
    let (prefix, end) = split(row_key, SUFFIX_BYTES)?;
    let (segment, key) = split_prefix(prefix)?;
    Some((segment, key, end.into()))
}

fn row_key(prefix: &[u8], suffix: TimeAndSequence) -> Vec<u8> {
    [prefix, &suffix.to_bytes()].concat()
}

impl AppendOnlyRows {
    /// Returns `None` if the store is not append-only.
    pub(crate) fn new(spec: &StoreSpec, family: usize, clean_budget_bytes: usize) -> Option<Self> {
        let committed = CommittedRows::of(spec, family)?;
        Some(Self {
            evicted: EvictedRows::new(committed.chunks().span_ms()),
            committed,
            runs: Vec::new(),
            is_open: false,
            max_timestamp_ms: -1,
            readable_from: 0,
            ordered: None,
            dirty_bytes: 0,
            clean_budget_bytes,
        })
    }

    fn segments(&self) -> Segments {
        self.committed.chunks().segments()
    }

    /// Returns whether [`open`](Self::open) has already loaded the state of the database.
    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Loads the runs from the database, unless they are already loaded. Must be called before the first read or write.
    pub(crate) fn open(&mut self, database: &dyn Database) -> Result<()> {
        if self.is_open {
            return Ok(());
        }
        self.open_at(database, database.checkpoint(self.committed.family()).max_timestamp_ms)
    }

    /// Like `open`, but uses `max_timestamp_ms` instead of the checkpoint's value. Uncommitted rows are dropped.
    pub(crate) fn open_at(&mut self, database: &dyn Database, max_timestamp_ms: i64) -> Result<()> {
        self.reset();
        self.max_timestamp_ms = max_timestamp_ms;
        self.readable_from = self.segments().readable_from(self.max_timestamp_ms);
        self.cache_stored_rows(database)?;
        let (runs, evicted, budget) = (&mut self.runs, &mut self.evicted, self.clean_budget_bytes);
        let add = &mut |number: u64, piece: &[u8]| {
            if runs.last().is_none_or(|run| run.is_cache_only || run.number != number) {
                evict_to_budget(budget, runs, evicted);
                runs.push(Run::new(number, Arrivals::default()));
            }
            runs.last_mut()?.add_piece(piece)
        };
        self.committed.for_each_piece(database, (0, u64::MAX), add)?;
        self.is_open = true;
        Ok(())
    }

    /// Copies the rows that are stored under their own keys into a cache-only run. If they do not fit, none are cached.
    fn cache_stored_rows(&mut self, database: &dyn Database) -> Result<()> {
        let segments = self.segments();
        let mut from = Bound::Included(segments.id(self.readable_from).to_be_bytes().to_vec());
        let mut cache_run = Run::new(0, Arrivals::default());
        cache_run.is_cache_only = true;
        let mut room = (self.clean_budget_bytes / 2).min(*RUN_BYTES.end());
        let mut page_rows = FIRST_PAGE_ROWS;
        loop {
            let range = (from.as_ref().map(Vec::as_slice), Bound::Unbounded);
            let page = self.committed.page(database, range, false, page_rows)?;
            page_rows = next_page_rows(page_rows, page.rows.iter().map(|(_, value)| value.len()));
            for (key, value) in &page.rows {
                let Some((_, key, suffix)) = split_row_key(key) else {
                    continue;
                };
                let row = Row { key, suffix, value };
                let Some(rest) = room.checked_sub(row.bytes()) else {
                    self.evicted.assume_any_key_stored_until(self.max_timestamp_ms);
                    return Ok(());
                };
                room = rest;
                if suffix.time_ms() >= self.readable_from {
                    cache_run.push(&row);
                }
            }
            match page.last_key {
                Some(last) => from = Bound::Excluded(last.into()),
                None => break,
            }
        }
        // The next commit drops this run if it is empty.
        self.runs.push(cache_run);
        Ok(())
    }

    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) {
        let Some((_, record_key, suffix)) = split_row_key(key) else {
            return;
        };
        let row = Row {
            key: record_key,
            suffix,
            value,
        };
        self.max_timestamp_ms = self.max_timestamp_ms.max(suffix.time_ms());
        // Counts the row and its copy in the write batch.
        self.dirty_bytes += 2 * row.bytes();
        if let Some(run) = self.run_for_new_rows() {
            run.push(&row);
        }
        if let Some(ordered) = &mut self.ordered {
            ordered.insert(key.into(), value.into());
        }
    }

    /// Returns the run that receives new rows. Starts a new run if the last run is full, evicted or cache-only.
    fn run_for_new_rows(&mut self) -> Option<&mut Run> {
        let max_run_bytes = (self.clean_budget_bytes / RUNS_IN_MEMORY).clamp(*RUN_BYTES.start(), *RUN_BYTES.end());
        let last = self.runs.last();
        let rows = last.filter(|run| !run.is_cache_only).and_then(|run| run.rows.as_ref());
        if rows.is_none_or(|rows| rows.as_bytes().len() >= max_run_bytes) {
            let number = last.map_or(0, |run| run.number + 1);
            let rows = rows.map(Arrivals::with_capacity_of).unwrap_or_default();
            self.runs.push(Run::new(number, rows));
        }
        self.runs.last_mut()
    }
}

/// Evicts the oldest runs until the rest fit into the budget. The runs must already be in the database.
fn evict_to_budget(budget: usize, runs: &mut [Run], evicted: &mut EvictedRows) {
    let mut used_bytes: usize = runs.iter().map(Run::memory_bytes).sum();
    for run in runs {
        if used_bytes <= budget {
            break;
        }
        used_bytes -= run.memory_bytes();
        run.evict(evicted);
    }
}

pub(crate) fn is_valid_row_key(key: &[u8]) -> bool {
    split(key, SUFFIX_BYTES).is_some_and(|(_, end)| !chunk::is_chunk(end.into()))
}

/// Expands chunks and log pieces into rows, in key order.
///
/// # Errors
/// Fails if a chunk or piece is malformed.
pub(crate) fn unpacked(spec: &StoreSpec, rows: Vec<RawRow>) -> Result<Vec<RawRow>> {
    let Some(committed) = CommittedRows::of(spec, 0) else {
        return Ok(rows);
    };
    let mut unpacked = Vec::with_capacity(rows.len());
    for row in rows {
        committed.unpack_into(row, &mut unpacked)?;
    }
    unpacked.sort_unstable();
    Ok(unpacked)
}

impl HeldRows for AppendOnlyRows {
    /// Append-only rows are never deleted individually.
    fn put(&mut self, key: &[u8], value: Option<&[u8]>, _: i64) {
        if let Some(value) = value {
            self.put(key, value);
        }
    }

    fn get(&mut self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<Option<i64>> {
        AppendOnlyRows::get(self, database, key, out).map(|found| found.then_some(-1))
    }

    fn page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Vec<ScannedRow>> {
        self.page(database, range, reverse, max_rows)
    }

    fn rows_of_key(
        &mut self,
        database: &dyn Database,
        group: KeyInSegment<'_>,
        times: &Times,
        reverse: bool,
    ) -> Result<Option<Vec<ScannedRow>>> {
        self.rows_of_key(database, (group.segment, group.key), times, reverse)
    }

    fn visit_rows_of_key(
        &mut self,
        database: &dyn Database,
        group: KeyInSegment<'_>,
        times: &Times,
        reverse: bool,
        f: RowVisitor<'_>,
    ) -> Result<bool> {
        let visit = &mut |suffix: TimeAndSequence, value: &[u8]| f(suffix.times(), value, -1);
        self.visit(database, (group.segment, group.key), times, reverse, visit)
    }

    fn write(&mut self, batch: &mut dyn BatchWriter, expired: Option<&[u8]>) {
        self.write(batch, expired);
    }

    fn committed(&mut self, _: Option<&[u8]>) {
        self.committed();
    }

    fn reset(&mut self) {
        self.runs.clear();
        self.evicted = EvictedRows::new(self.committed.chunks().span_ms());
        self.is_open = false;
        self.ordered = None;
        self.dirty_bytes = 0;
    }

    fn is_dirty(&self) -> bool {
        self.runs.iter().any(Run::is_dirty)
    }

    fn uncounted_rows(&self) -> u64 {
        self.runs.iter().map(Run::uncounted_rows).sum()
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
