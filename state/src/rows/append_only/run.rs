//! A *run*: consecutively written rows of an append-only store, which are evicted and expire together. Each commit
//! writes the new rows of a run as one database row, a *piece*. The pieces form the store's local *log* (`log.rs`).
use super::arrivals::Arrivals;
use super::evicted::EvictedRows;
use super::log::{self, Row};

/// The action that the next commit takes on a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum CommitAction {
    /// The run stays where it is: in memory and in the log, or only in the log.
    #[default]
    Keep,
    /// The run is evicted from memory and remains only in the log.
    Evict,
    /// The run's rows are written to the database under their own keys. The run is removed from memory and the log.
    StoreByKey,
    /// All rows of the run have expired.
    Expire,
}

#[derive(Default)]
pub(super) struct Run {
    pub(super) number: u64,
    /// `None` if the rows are only in the log.
    pub(super) rows: Option<Arrivals>,
    /// Whether the run only caches rows that are already stored under their own keys.
    pub(super) is_cache_only: bool,
    /// Whether the run was loaded back from the log after an eviction. If so, its next eviction stores it by key.
    pub(super) was_fetched: bool,
    pub(super) action: CommitAction,
    row_count: u64,
    /// The earliest and the latest time of its rows, in milliseconds.
    times: Option<(i64, i64)>,
    /// The number of the run's pieces in the log. `logged_bytes` is their total size.
    piece_count: u32,
    logged_bytes: usize,
}

impl Run {
    pub(super) fn new(number: u64, rows: Arrivals) -> Self {
        Self {
            number,
            rows: Some(rows),
            ..Self::default()
        }
    }

    fn extend_times(&mut self, time: i64) {
        let (first, last) = self.times.unwrap_or((time, time));
        self.times = Some((first.min(time), last.max(time)));
    }

    pub(super) fn push(&mut self, row: &Row<'_>) {
        self.extend_times(row.suffix.time_ms());
        self.row_count += 1;
        if let Some(rows) = &mut self.rows {
            rows.push(row);
        }
    }

    /// Adds the rows of a piece that was read from the log. Returns `None` if the piece is malformed.
    pub(super) fn add_piece(&mut self, piece: &[u8]) -> Option<()> {
        log::for_each_row(piece, &mut |row| self.push(&row))?;
        self.piece_count += 1;
        self.logged_bytes += piece.len();
        Some(())
    }

    /// Returns whether the time range of the run's rows overlaps `from..=to`.
    pub(super) fn overlaps(&self, from: i64, to: i64) -> bool {
        self.times.is_some_and(|(first, last)| first <= to && from <= last)
    }

    /// Returns whether all rows of the run are earlier than `time`.
    pub(super) fn is_before(&self, time: i64) -> bool {
        self.times.is_none_or(|(_, last)| last < time)
    }

    /// Returns the rows that are not in the log yet.
    fn unlogged(&self) -> &[u8] {
        let rows = self.rows.as_ref().filter(|_| !self.is_cache_only);
        rows.and_then(|rows| rows.as_bytes().get(self.logged_bytes..))
            .unwrap_or_default()
    }

    pub(super) fn is_dirty(&self) -> bool {
        !self.unlogged().is_empty()
    }

    /// If some rows are not in the log yet, passes the key and the value of a new piece with those rows to `put`.
    pub(super) fn log(&self, put: &mut dyn FnMut(&[u8], &[u8])) {
        if self.is_dirty() {
            put(&log::key(self.number, self.piece_count), self.unlogged());
        }
    }

    pub(super) fn mark_logged(&mut self) {
        let added = self.unlogged().len();
        self.piece_count += u32::from(added > 0);
        self.logged_bytes += added;
    }

    pub(super) fn for_each_piece_key(&self, f: &mut dyn FnMut(&[u8])) {
        (0..self.piece_count).for_each(|piece| f(&log::key(self.number, piece)));
    }

    /// Drops the rows from memory, and records their keys and times in `evicted`.
    pub(super) fn evict(&mut self, evicted: &mut EvictedRows) {
        if let Some(rows) = self.rows.take() {
            rows.hashes().for_each(|(hash, suffix)| evicted.add(hash, suffix));
        }
        if let Some((_, last)) = self
            .times
            .filter(|_| self.is_cache_only || self.action == CommitAction::StoreByKey)
        {
            evicted.mark_stored_until(last);
        }
    }

    /// Returns how many rows the database's row count misses, because the database counts a whole piece as one row.
    pub(super) fn uncounted_rows(&self) -> u64 {
        let logged = if self.is_cache_only { 0 } else { self.row_count };
        logged.saturating_sub(self.piece_count.into())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.rows.as_ref().map_or(0, Arrivals::memory_bytes)
    }
}
