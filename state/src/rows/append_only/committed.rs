//! Reads the committed data of an append-only store. The database holds it in three forms: single rows, *chunks* that
//! pack several rows of one key (`chunk.rs`), and log *pieces*, which hold recent rows in arrival order (`log.rs`).
//! Each piece belongs to a *run*, a group of consecutively written rows.
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use super::chunk::{self, ChunkFormat};
use super::log::{self, LOG_PREFIX};
use super::row_key;
use super::time_and_sequence::{SUFFIX_BYTES, TimeAndSequence};
use crate::database::{Database, FIRST_PAGE_ROWS, KeyRange, RawRow, is_valid_range, next_page_rows};
use crate::format::small_bytes::Value;
use crate::rows::merge::DatabasePage;
use crate::{Result, StateError, StoreSpec};

/// A lookup by key prefix reads about this many database rows or bytes at most. Beyond that, the caller must scan instead.
const MAX_ROWS_PER_PREFIX: usize = 1_024;
pub(super) const MAX_BYTES_PER_PREFIX: usize = 1 << 20;
/// The assumed number of rows per chunk. A page of `n` rows reads `n / ROWS_PER_CHUNK` database rows.
const ROWS_PER_CHUNK: usize = 8;
const PIECES_PER_READ: usize = 16;

/// Receives the number of a run and one piece of that run. Returns `None` if the piece is malformed.
type PieceVisitor<'a> = &'a mut dyn FnMut(u64, &[u8]) -> Option<()>;

/// The progress of a read of the database rows of one segment and record key.
pub(super) struct PrefixPages {
    /// The lowest key that has not been read, or `None` after the last page.
    from: Option<Vec<u8>>,
    to: Vec<u8>,
    rows: usize,
}

impl PrefixPages {
    pub(super) fn is_done(&self) -> bool {
        self.from.is_none()
    }
}

#[derive(Clone)]
pub(super) struct CommittedRows {
    family: usize,
    store: Arc<str>,
    chunks: ChunkFormat,
}

impl CommittedRows {
    pub(super) fn of(spec: &StoreSpec, family: usize) -> Option<Self> {
        Some(Self {
            family,
            store: spec.name.clone(),
            chunks: ChunkFormat::of(spec)?,
        })
    }

    pub(super) fn family(&self) -> usize {
        self.family
    }

    pub(super) fn chunks(&self) -> ChunkFormat {
        self.chunks
    }

    /// Returns the rows that have this prefix (segment and record key) and a suffix in `from..=to`, in order. Some rows
    /// after `to` may be included. Returns `None` if there are too many.
    pub(super) fn rows_with_prefix(
        &self,
        database: &dyn Database,
        prefix: &[u8],
        (from, to): (TimeAndSequence, TimeAndSequence),
    ) -> Result<Option<Vec<(TimeAndSequence, Value)>>> {
        let (mut pages, mut rows) = (self.pages_of(prefix, (from, to)), Vec::new());
        let (mut count, mut bytes) = (0, 0);
        while !pages.is_done() {
            if count >= MAX_ROWS_PER_PREFIX || bytes >= MAX_BYTES_PER_PREFIX {
                return Ok(None);
            }
            for (key, value) in self.next_page(database, prefix, &mut pages)? {
                (count, bytes) = (count + 1, bytes + value.len());
                let add = &mut |suffix: TimeAndSequence, value: &[u8]| {
                    rows.extend((suffix >= from).then(|| (suffix, value.into())));
                };
                chunk::unpack(&key, &value, add).ok_or_else(|| self.malformed())?;
            }
        }
        rows.sort_unstable_by_key(|(suffix, _)| *suffix);
        Ok(Some(rows))
    }

    /// Starts a read of the single rows and chunks that may have rows with this prefix and a suffix in `from..=to`.
    pub(super) fn pages_of(&self, prefix: &[u8], (from, to): (TimeAndSequence, TimeAndSequence)) -> PrefixPages {
        PrefixPages {
            from: Some(row_key(prefix, from)),
            to: row_key(prefix, self.chunks.max_chunk_suffix(to)),
            rows: FIRST_PAGE_ROWS,
        }
    }

    /// Returns the next single rows and chunks. A page before the last can be empty too.
    pub(super) fn next_page(
        &self,
        database: &dyn Database,
        prefix: &[u8],
        pages: &mut PrefixPages,
    ) -> Result<Vec<RawRow>> {
        let Some(from) = pages.from.take() else {
            return Ok(Vec::new());
        };
        let range = (Bound::Included(&from[..]), Bound::Included(&pages.to[..]));
        let mut page = database.page_with_prefix(self.family, (prefix, SUFFIX_BYTES), range, pages.rows)?;
        if let Some((last, _)) = page.last().filter(|_| page.len() >= pages.rows) {
            pages.from = Some([last, &[0][..]].concat());
            pages.rows = next_page_rows(pages.rows, page.iter().map(|(_, value)| value.len()));
        }
        // The range may also contain rows of longer record keys that start with the same bytes.
        page.retain(|(key, _)| key.len() == pages.to.len());
        Ok(page)
    }

    /// Returns the first rows of a range, in order or in reverse.
    pub(super) fn page(
        &self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<DatabasePage> {
        let max_rows = max_rows.div_ceil(ROWS_PER_CHUNK);
        let before_log = match range.1 {
            Bound::Unbounded => Bound::Excluded(&LOG_PREFIX[..]),
            end => end,
        };
        let mut page = database.page(self.family, (range.0, before_log), reverse, max_rows)?;
        let last = page.last().filter(|_| page.len() == max_rows);
        let last_key = last.map(|(key, _)| key.clone());
        let read = match (last_key.as_deref(), reverse) {
            (None, _) => range,
            (Some(last), false) => (range.0, Bound::Included(last)),
            (Some(last), true) => (Bound::Included(last), range.1),
        };
        page.extend(self.chunks_after(database, read.1)?);
        let mut rows = Vec::with_capacity(page.len());
        for (key, value) in page {
            self.unpack_into((key, value), &mut rows)?;
        }
        rows.retain(|(key, _)| RangeBounds::<[u8]>::contains::<[u8]>(&read, key));
        rows.sort_unstable_by(|(a, _), (b, _)| if reverse { b.cmp(a) } else { a.cmp(b) });
        Ok(DatabasePage { rows, last_key })
    }

    /// Reads the chunks just after `end`. A chunk sorts after its rows, so it may contain rows that are before `end`.
    fn chunks_after(&self, database: &dyn Database, end: Bound<&[u8]>) -> Result<Vec<RawRow>> {
        let (after_end, end) = match end {
            Bound::Unbounded => return Ok(Vec::new()),
            Bound::Included(end) => (Bound::Excluded(end), end),
            Bound::Excluded(end) => (Bound::Included(end), end),
        };
        let max_chunk_key = self.chunks.max_chunk_key(end);
        let range = (after_end, Bound::Included(&max_chunk_key[..]));
        if !is_valid_range(range) {
            return Ok(Vec::new());
        }
        database.page(self.family, range, false, usize::MAX)
    }

    /// Passes each piece of the runs numbered `first..=last` to `f`, in order.
    pub(super) fn for_each_piece(
        &self,
        database: &dyn Database,
        (first, last): (u64, u64),
        f: PieceVisitor<'_>,
    ) -> Result<()> {
        let (mut lo, hi) = (Bound::Included(log::key(first, 0)), log::key(last, u32::MAX));
        loop {
            let range = (lo.as_ref().map(|key| &key[..]), Bound::Included(&hi[..]));
            let page = database.page(self.family, range, false, PIECES_PER_READ)?;
            for (key, piece) in &page {
                let (run, number) = log::parse_key(key).ok_or_else(|| self.malformed())?;
                f(run, piece).ok_or_else(|| self.malformed())?;
                lo = Bound::Excluded(log::key(run, number));
            }
            if page.len() < PIECES_PER_READ {
                return Ok(());
            }
        }
    }

    /// Decodes a database row, which is a log piece, a chunk or a single row, and appends the result to `rows`.
    pub(super) fn unpack_into(&self, (key, value): RawRow, rows: &mut Vec<RawRow>) -> Result<()> {
        if log::parse_key(&key).is_some() {
            let segments = self.chunks.segments();
            let add = &mut |row: log::Row<'_>| {
                let prefix = segments.row_key(row.key, row.suffix.times()[0]);
                rows.push((row_key(&prefix, row.suffix).into(), row.value.into()));
            };
            return log::for_each_row(&value, add).ok_or_else(|| self.malformed());
        }
        let Some((prefix, end)) = key.split_last_chunk::<SUFFIX_BYTES>() else {
            return Err(self.malformed());
        };
        if !chunk::is_chunk(TimeAndSequence::of(end)) {
            rows.push((key, value));
            return Ok(());
        }
        let add =
            &mut |suffix: TimeAndSequence, value: &[u8]| rows.push((row_key(prefix, suffix).into(), value.into()));
        chunk::unpack(&key, &value, add).ok_or_else(|| self.malformed())
    }

    pub(super) fn malformed(&self) -> StateError {
        StateError::malformed_row(&self.store)
    }
}
