//! Rows of stores in which no row replaces another: the records that wait for those of another stream.
//!
//! Nobody looks for one such row: it is read with the others of its key, and most have expired soon. So rows lie in memory as they came, in runs
//! (`run.rs`, `arrivals.rs`) that leave as a whole, and a commit writes to the database what has come since the last one, in one piece (`log.rs`,
//! `committing.rs`).
//!
//! Where there are more rows than memory, the oldest runs leave it. Some of them wait in the log, whence they are fetched if somebody looks for
//! one of their rows. The rows of all others are put in order in the database (`chunk.rs`, `committed.rs`). Of what has left it is known which keys
//! it has, and of which times (`left.rs`).
mod arrivals;
mod at;
mod chunk;
mod committed;
mod committing;
mod left;
mod log;
mod reading;
mod run;

use std::collections::BTreeMap;
use std::ops::Bound;

use self::arrivals::Arrivals;
use self::at::{At, SUFFIX_BYTES};
use self::committed::Committed;
use self::left::Left;
use self::log::Row;
use self::run::Run;
use crate::database::{Database, RawRow};
use crate::format::PREFIX_BYTES;
use crate::format::keys::split;
use crate::format::small_bytes::{Key, Value};
use crate::rows::segments::Segments;
use crate::{Result, StoreSpec};

/// Runs for which there is room in memory.
const RUNS: usize = 8;
/// A run takes new rows until it has so many bytes.
const RUN_BYTES: std::ops::RangeInclusive<usize> = 4 << 10..=16 << 20;
/// Rows of the database that are read at once to be remembered.
const PAGE_ROWS: usize = 1_024;

/// The rows of a store that only ever adds some.
pub(crate) struct Appended {
    committed: Committed,
    /// From the oldest to the newest.
    runs: Vec<Run>,
    left: Left,
    /// Whether the runs of the log are known.
    is_open: bool,
    /// The highest time of all rows.
    observed: i64,
    /// Rows from here on can be read, as of the commit that is being written.
    readable_from: i64,
    /// Rows in memory by key, from the first scan since the last commit on.
    ordered: Option<BTreeMap<Key, Value>>,
    dirty_bytes: usize,
    clean_budget_bytes: usize,
}

/// Segment and key of a group.
fn parts(group: &[u8]) -> Option<(i64, &[u8])> {
    let (segment, key) = group.split_first_chunk::<PREFIX_BYTES>()?;
    Some((i64::from_be_bytes(*segment), key))
}

/// Segment, key of the record and end of a row key.
fn row_parts(row_key: &[u8]) -> Option<(i64, &[u8], At)> {
    let (group, end) = split(row_key, SUFFIX_BYTES)?;
    let (segment, key) = parts(group)?;
    Some((segment, key, end.into()))
}

fn row_key(group: &[u8], at: At) -> Vec<u8> {
    [group, &at.suffix()].concat()
}

impl Appended {
    /// `None`: such a store is another one.
    pub(crate) fn new(spec: &StoreSpec, family: usize, clean_budget_bytes: usize) -> Option<Self> {
        let committed = Committed::of(spec, family)?;
        Some(Self {
            left: Left::new(committed.chunks().span_ms()),
            committed,
            runs: Vec::new(),
            is_open: false,
            observed: -1,
            readable_from: 0,
            ordered: None,
            dirty_bytes: 0,
            clean_budget_bytes,
        })
    }

    fn segments(&self) -> Segments {
        self.committed.chunks().segments()
    }

    /// Whether [`open`](Self::open) need not be called.
    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Takes over what the database has. Before the first row is read or written.
    pub(crate) fn open(&mut self, database: &dyn Database) -> Result<()> {
        if self.is_open {
            return Ok(());
        }
        self.open_at(database, database.mark(self.committed.family()).observed)
    }

    /// The same with another time than the database has. Uncommitted rows are dropped.
    pub(crate) fn open_at(&mut self, database: &dyn Database, observed: i64) -> Result<()> {
        self.forget();
        self.observed = observed;
        self.readable_from = self.segments().readable_from(self.observed);
        self.remember(database)?;
        let (runs, left, budget) = (&mut self.runs, &mut self.left, self.clean_budget_bytes);
        let add = &mut |number: u64, piece: &[u8]| {
            if runs.last().is_none_or(|run| run.is_copy || run.number != number) {
                leave_beyond(budget, runs, left);
                runs.push(Run::new(number, Arrivals::default()));
            }
            runs.last_mut()?.add_piece(piece)
        };
        self.committed.pieces(database, (0, u64::MAX), add)?;
        self.is_open = true;
        Ok(())
    }

    /// Rows with places of their own in the database come into memory if they are few.
    fn remember(&mut self, database: &dyn Database) -> Result<()> {
        let segments = self.segments();
        let mut from = Bound::Included(segments.id(self.readable_from).to_be_bytes().to_vec());
        let mut copy = Run::new(0, Arrivals::default());
        copy.is_copy = true;
        let mut room = (self.clean_budget_bytes / 2).min(*RUN_BYTES.end());
        loop {
            let range = (from.as_ref().map(Vec::as_slice), Bound::Unbounded);
            let page = self.committed.page(database, range, false, PAGE_ROWS)?;
            for (key, value) in &page.rows {
                let Some((_, key, at)) = row_parts(key) else {
                    continue;
                };
                let row = Row { key, at, value };
                let Some(rest) = room.checked_sub(row.bytes()) else {
                    self.left.file_any(self.observed);
                    return Ok(());
                };
                room = rest;
                if at.millis() >= self.readable_from {
                    copy.push(&row);
                }
            }
            match page.passed {
                Some(last) => from = Bound::Excluded(last.into()),
                None => break,
            }
        }
        // Without rows it leaves with the next commit.
        self.runs.push(copy);
        Ok(())
    }

    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) {
        let Some((_, record_key, at)) = row_parts(key) else {
            return;
        };
        let row = Row {
            key: record_key,
            at,
            value,
        };
        self.observed = self.observed.max(at.millis());
        // The row, and its copy on the way to the database.
        self.dirty_bytes += 2 * row.bytes();
        if let Some(run) = self.open_run() {
            run.push(&row);
        }
        if let Some(ordered) = &mut self.ordered {
            ordered.insert(key.into(), value.into());
        }
    }

    /// The run that takes new rows.
    fn open_run(&mut self) -> Option<&mut Run> {
        let most = (self.clean_budget_bytes / RUNS).clamp(*RUN_BYTES.start(), *RUN_BYTES.end());
        let last = self.runs.last();
        let rows = last.filter(|run| !run.is_copy).and_then(|run| run.rows.as_ref());
        if rows.is_none_or(|rows| rows.as_bytes().len() >= most) {
            let number = last.map_or(0, |run| run.number + 1);
            let rows = rows.map(Arrivals::like).unwrap_or_default();
            self.runs.push(Run::new(number, rows));
        }
        self.runs.last_mut()
    }

    /// Nothing was written since the last commit, and nothing is known about it.
    pub(crate) fn forget(&mut self) {
        self.runs.clear();
        self.left = Left::new(self.committed.chunks().span_ms());
        self.is_open = false;
        self.ordered = None;
        self.dirty_bytes = 0;
    }

    /// How many committed rows the database does not count.
    pub(crate) fn uncounted(&self) -> u64 {
        self.runs.iter().map(Run::uncounted).sum()
    }

    pub(crate) fn is_dirty(&self) -> bool {
        self.runs.iter().any(Run::is_dirty)
    }

    /// How many bytes of committed rows may stay.
    pub(crate) fn set_clean_budget(&mut self, bytes: usize) {
        self.clean_budget_bytes = bytes;
    }

    /// What the rows take that were written since the last commit, and what committing them will.
    pub(crate) fn dirty_bytes(&self) -> usize {
        self.dirty_bytes
    }
}

/// The oldest runs leave memory, which the log has, until the others fit.
fn leave_beyond(budget: usize, runs: &mut [Run], left: &mut Left) {
    let mut held: usize = runs.iter().map(Run::memory).sum();
    for run in runs {
        if held <= budget {
            break;
        }
        held -= run.memory();
        run.leave(left);
    }
}

/// Whether a key of the changelog is one that a row of such a store can have.
pub(crate) fn is_row(key: &[u8]) -> bool {
    split(key, SUFFIX_BYTES).is_some_and(|(_, end)| !chunk::is_chunk(end.into()))
}

/// All rows that rows of the database stand for, in the order of their keys.
///
/// # Errors
/// When one is malformed.
pub(crate) fn unpacked(spec: &StoreSpec, rows: Vec<RawRow>) -> Result<Vec<RawRow>> {
    let Some(committed) = Committed::of(spec, 0) else {
        return Ok(rows);
    };
    let mut unpacked = Vec::with_capacity(rows.len());
    for row in rows {
        committed.unpack_into(row, &mut unpacked)?;
    }
    unpacked.sort_unstable();
    Ok(unpacked)
}

#[cfg(test)]
mod tests;
