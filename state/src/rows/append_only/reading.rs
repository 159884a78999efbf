//! Lookups and range scans in an append-only store. Its rows are grouped into *runs* (`run.rs`). A lookup reads the
//! runs in memory, and reads the database only if the Bloom filters (`evicted.rs`) report that an evicted row may
//! match. A row's *suffix* is its time and sequence number.
use std::collections::BTreeMap;
use std::ops::Bound;

use super::arrivals::{Arrivals, FoundRows};
use super::committed::MAX_BYTES_PER_PREFIX;
use super::log::Row;
use super::time_and_sequence::TimeAndSequence;
use super::{AppendOnlyRows, HotKey, row_key, split_row_key};
use crate::Result;
use crate::database::{Database, KeyRange};
use crate::format::keys::hash_of;
use crate::format::small_bytes::{Key, Value};
use crate::rows::merge::{Sources, in_direction, page};
use crate::rows::table::{ScannedRow, Times};

impl AppendOnlyRows {
    /// Loads each evicted run whose times overlap `lo..=hi` back into memory, from the log in the database (`log.rs`).
    fn fetch(&mut self, database: &dyn Database, (lo, hi): (TimeAndSequence, TimeAndSequence)) -> Result<()> {
        for run in &mut self.runs {
            if run.rows.is_some() || !run.overlaps(lo.time_ms(), hi.time_ms()) {
                continue;
            }
            let mut rows = Arrivals::default();
            let add = &mut |_, piece: &[u8]| rows.add_piece(piece);
            self.committed.for_each_piece(database, (run.number, run.number), add)?;
            run.rows = Some(rows);
            run.was_fetched = true;
        }
        Ok(())
    }

    /// Replaces `out` with the row's value. Returns whether the row exists.
    pub(crate) fn get(&mut self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        self.open(database)?;
        out.clear();
        let Some((segment, record_key, suffix)) = split_row_key(key) else {
            return Ok(false);
        };
        if segment != self.segments().id(suffix.time_ms()) {
            return Ok(false);
        }
        let hash = hash_of(record_key);
        let may_be_evicted = self.evicted.may_have(hash, (suffix, suffix));
        if may_be_evicted {
            self.fetch(database, (suffix, suffix))?;
        }
        let mut found = FoundRows::new();
        let runs = self.runs.iter().rev().filter_map(|run| run.rows.as_ref());
        runs.for_each(|rows| rows.find((record_key, hash), (suffix, suffix), &mut found));
        if let Some((_, value)) = found.first() {
            out.extend_from_slice(value);
            return Ok(true);
        }
        if !may_be_evicted {
            return Ok(false);
        }
        let range = (Bound::Included(key), Bound::Included(key));
        let stored = self.committed.page(database, range, false, 1)?;
        let row = stored.rows.first();
        if let Some((_, value)) = row {
            out.extend_from_slice(value);
        }
        Ok(row.is_some())
    }

    /// Returns a key's rows in a segment and time range. Returns `None` if there are too many: the caller must scan.
    pub(crate) fn rows_of_key(
        &mut self,
        database: &dyn Database,
        (segment, key): (i64, &[u8]),
        times: &Times,
        reverse: bool,
    ) -> Result<Option<Vec<ScannedRow>>> {
        let mut found = Vec::new();
        let add = &mut |suffix: TimeAndSequence, value: &[u8]| {
            let row_key = [&segment.to_be_bytes()[..], key, &suffix.to_bytes()].concat();
            found.push(ScannedRow::untimed(&row_key, value));
            true
        };
        let all = self.visit(database, (segment, key), times, reverse, add)?;
        Ok(all.then_some(found))
    }

    /// Like `rows_of_key`, but passes each row's suffix and value to `f`, until `f` returns `false`. This method
    /// returns `false` if there are too many rows, and the caller must use a range scan instead.
    pub(super) fn visit(
        &mut self,
        database: &dyn Database,
        (segment, key): (i64, &[u8]),
        times: &Times,
        reverse: bool,
        f: &mut dyn FnMut(TimeAndSequence, &[u8]) -> bool,
    ) -> Result<bool> {
        self.open(database)?;
        let (lo, hi) = self.within(segment, times);
        if lo > hi {
            return Ok(true);
        }
        let hash = hash_of(key);
        let mut stored = Vec::new();
        if self.evicted.may_have(hash, (lo, hi)) {
            self.fetch(database, (lo, hi))?;
            if self.evicted.may_be_stored_by_key(lo) {
                let prefix = [&segment.to_be_bytes()[..], key].concat();
                let Some(rows) = self.committed.rows_with_prefix(database, &prefix, (lo, hi))? else {
                    return Ok(false);
                };
                stored = rows;
            }
        }
        let mut found = FoundRows::new();
        for run in self
            .runs
            .iter()
            .rev()
            .filter(|run| run.overlaps(lo.time_ms(), hi.time_ms()))
        {
            if let Some(rows) = &run.rows {
                rows.find((key, hash), (lo, hi), &mut found);
            }
        }
        if found.len() > 1
            && !reverse
            && found.iter().map(|(_, value)| value.len()).sum::<usize>() > MAX_BYTES_PER_PREFIX
        {
            return Ok(false);
        }
        let stored = stored.iter().rev().filter(|(suffix, _)| *suffix <= hi);
        found.extend(stored.map(|(suffix, value)| (*suffix, &**value)));
        found.reverse();
        sort_and_dedup(&mut found);
        let mut f = |(suffix, value): &(TimeAndSequence, &[u8])| f(*suffix, value);
        let _ = if reverse {
            found.iter().rev().all(&mut f)
        } else {
            found.iter().all(&mut f)
        };
        Ok(true)
    }

    /// Starts to read a key's rows in a segment and time range, however many there are.
    pub(crate) fn hot_key(
        &mut self,
        database: &dyn Database,
        (segment, key): (i64, &[u8]),
        times: &Times,
    ) -> Result<HotKey> {
        self.open(database)?;
        let range = self.within(segment, times);
        self.fetch(database, range)?;
        Ok(HotKey::new(self, (segment, key), range))
    }

    /// Returns the part of a time range that is in a segment.
    #[inline]
    fn within(&self, segment: i64, (lo, hi): &Times) -> (TimeAndSequence, TimeAndSequence) {
        let segments = self.segments();
        let [first, last] = [segments.first_time(segment), segments.last_time(segment)].map(i64::cast_unsigned);
        (
            TimeAndSequence::from(*lo).max(TimeAndSequence::new(first, 0)),
            TimeAndSequence::from(*hi).min(TimeAndSequence::last_at_time(last)),
        )
    }

    /// Returns about `max_rows` rows of a range, in order or in reverse. An empty result means the end of the range.
    pub(crate) fn page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Vec<ScannedRow>> {
        self.open(database)?;
        let ordered = if let Some(ordered) = self.ordered.take() {
            ordered
        } else {
            let last = TimeAndSequence::last_at_time(i64::MAX.cast_unsigned());
            self.fetch(database, (TimeAndSequence::default(), last))?;
            self.by_key()
        };
        let committed = &self.committed;
        let sources = Sources {
            database: |range: KeyRange<'_>| committed.page(database, range, reverse, max_rows),
            newer: |range: KeyRange<'_>| in_direction(&ordered, range, reverse).map(|(key, value)| (key, (key, value))),
            decode_newer: |(key, value): (&[u8], &Value)| Some(ScannedRow::untimed(key, value)),
            decode: ScannedRow::untimed,
        };
        let found = page(range, reverse, max_rows, &sources);
        self.ordered = Some(ordered);
        found
    }

    fn by_key(&self) -> BTreeMap<Key, Value> {
        let segments = self.segments();
        let rows = self.runs.iter().filter_map(|run| run.rows.as_ref());
        let row = |row: Row<'_>| {
            let prefix = segments.row_key(row.key, row.suffix.times()[0]);
            (Key::from(&row_key(&prefix, row.suffix)[..]), row.value.into())
        };
        rows.flat_map(Arrivals::rows).map(row).collect()
    }
}

/// Sorts rows from arrival order into suffix order. If two rows have the same suffix, the row that arrived later is
/// kept. This happens in a store without a changelog, where sequence numbers repeat after a restart.
fn sort_and_dedup(found: &mut FoundRows<'_>) {
    if found.len() < 2 || found.is_sorted_by(|(a, _), (b, _)| a < b) {
        return;
    }
    found.sort_by_key(|(suffix, _)| *suffix);
    found.dedup_by(|later, earlier| {
        let same = later.0 == earlier.0;
        if same {
            *earlier = *later;
        }
        same
    });
}
