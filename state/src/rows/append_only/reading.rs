//! Key and range reads over in-memory rows and, where necessary, evicted ones.
use std::collections::BTreeMap;
use std::ops::Bound;

use super::arrivals::{Arrivals, Found as FoundRows};
use super::at::At;
use super::log::Row;
use super::{Appended, row_key, row_parts};
use crate::Result;
use crate::database::{Database, KeyRange};
use crate::format::keys::hash_of;
use crate::format::small_bytes::{Key, Value};
use crate::rows::merge::{Sources, in_direction, page};
use crate::rows::table::{Found, LendRow, Times};

impl Appended {
    /// Fetches from the log the evicted runs that overlap a suffix range.
    fn fetch(&mut self, database: &dyn Database, (lo, hi): (At, At)) -> Result<()> {
        for run in &mut self.runs {
            if run.rows.is_some() || !run.overlaps(lo.millis(), hi.millis()) {
                continue;
            }
            let mut rows = Arrivals::default();
            let add = &mut |_, piece: &[u8]| rows.add_piece(piece);
            self.committed.pieces(database, (run.number, run.number), add)?;
            run.rows = Some(rows);
            run.was_fetched = true;
        }
        Ok(())
    }

    /// Replaces `out` with the row's value. Returns whether the row exists.
    pub(crate) fn get(&mut self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<bool> {
        self.open(database)?;
        out.clear();
        let Some((segment, record_key, at)) = row_parts(key) else {
            return Ok(false);
        };
        if segment != self.segments().id(at.millis()) {
            return Ok(false);
        }
        let hash = hash_of(record_key);
        let may_be_evicted = self.left.may_have(hash, (at, at));
        if may_be_evicted {
            self.fetch(database, (at, at))?;
        }
        let mut found = FoundRows::new();
        let runs = self.runs.iter().rev().filter_map(|run| run.rows.as_ref());
        runs.for_each(|rows| rows.find((record_key, hash), (at, at), &mut found));
        if let Some((_, value)) = found.first() {
            out.extend_from_slice(value);
            return Ok(true);
        }
        if !may_be_evicted {
            return Ok(false);
        }
        let range = (Bound::Included(key), Bound::Included(key));
        let filed = self.committed.page(database, range, false, 1)?;
        let row = filed.rows.first();
        if let Some((_, value)) = row {
            out.extend_from_slice(value);
        }
        Ok(row.is_some())
    }

    /// Returns a key's rows in a segment and time range, or `None` if there are so many that the caller must scan.
    pub(crate) fn of_group(
        &mut self,
        database: &dyn Database,
        (segment, key): (i64, &[u8]),
        times: &Times,
        reverse: bool,
    ) -> Result<Option<Vec<Found>>> {
        let mut found = Vec::new();
        let add = &mut |at: At, value: &[u8]| {
            let row_key = [&segment.to_be_bytes()[..], key, &at.suffix()].concat();
            found.push(Found::untimed(&row_key, value));
            true
        };
        let all = self.visit(database, (segment, key), times, reverse, add)?;
        Ok(all.then_some(found))
    }

    /// Like `of_group`, but passes each row's times and value to `f` while it returns `true`. Returns `false` if the
    /// caller must scan.
    pub(crate) fn lend_group(
        &mut self,
        database: &dyn Database,
        group: (i64, &[u8]),
        times: &Times,
        reverse: bool,
        f: LendRow<'_>,
    ) -> Result<bool> {
        self.visit(database, group, times, reverse, &mut |at, value| {
            f(at.times(), value, -1)
        })
    }

    fn visit(
        &mut self,
        database: &dyn Database,
        (segment, key): (i64, &[u8]),
        (lo, hi): &Times,
        reverse: bool,
        f: &mut dyn FnMut(At, &[u8]) -> bool,
    ) -> Result<bool> {
        self.open(database)?;
        let segments = self.segments();
        let [first, last] = [segments.first_time(segment), segments.last_time(segment)].map(i64::cast_unsigned);
        let (lo, hi) = (
            At::from(*lo).max(At::new(first, 0)),
            At::from(*hi).min(At::last_of(last)),
        );
        if lo > hi {
            return Ok(true);
        }
        let hash = hash_of(key);
        let mut filed = Vec::new();
        if self.left.may_have(hash, (lo, hi)) {
            self.fetch(database, (lo, hi))?;
            if self.left.may_be_filed(lo) {
                let group = [&segment.to_be_bytes()[..], key].concat();
                let Some(rows) = self.committed.group(database, &group, (lo, hi))? else {
                    return Ok(false);
                };
                filed = rows;
            }
        }
        let mut found = FoundRows::new();
        for run in self
            .runs
            .iter()
            .rev()
            .filter(|run| run.overlaps(lo.millis(), hi.millis()))
        {
            if let Some(rows) = &run.rows {
                rows.find((key, hash), (lo, hi), &mut found);
            }
        }
        let filed = filed.iter().rev().filter(|(at, _)| *at <= hi);
        found.extend(filed.map(|(at, value)| (*at, &**value)));
        found.reverse();
        in_order(&mut found);
        let mut f = |(at, value): &(At, &[u8])| f(*at, value);
        let _ = if reverse {
            found.iter().rev().all(&mut f)
        } else {
            found.iter().all(&mut f)
        };
        Ok(true)
    }

    /// Returns up to about `max_rows` rows of a range, in order or in reverse. Empty only at the end of the range.
    pub(crate) fn page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Vec<Found>> {
        self.open(database)?;
        let ordered = if let Some(ordered) = self.ordered.take() {
            ordered
        } else {
            self.fetch(database, (At::default(), At::last_of(i64::MAX.cast_unsigned())))?;
            self.by_key()
        };
        let committed = &self.committed;
        let sources = Sources {
            database: |range: KeyRange<'_>| committed.page(database, range, reverse, max_rows),
            newer: |range: KeyRange<'_>| in_direction(&ordered, range, reverse).map(|(key, value)| (key, (key, value))),
            found: |(key, value): (&[u8], &Value)| Some(Found::untimed(key, value)),
            decode: Found::untimed,
        };
        let found = page(range, reverse, max_rows, &sources);
        self.ordered = Some(ordered);
        found
    }

    /// Sorts the in-memory rows by key.
    fn by_key(&self) -> BTreeMap<Key, Value> {
        let segments = self.segments();
        let rows = self.runs.iter().filter_map(|run| run.rows.as_ref());
        let row = |row: Row<'_>| {
            let group = segments.row_key(row.key, row.at.times()[0]);
            (Key::from(&row_key(&group, row.at)[..]), row.value.into())
        };
        rows.flat_map(Arrivals::rows).map(row).collect()
    }
}

/// Sorts rows from arrival order into suffix order. The later of two equal suffixes wins: without a changelog, sequence
/// numbers repeat after a restart.
fn in_order(found: &mut FoundRows<'_>) {
    if found.len() < 2 || found.is_sorted_by(|(a, _), (b, _)| a < b) {
        return;
    }
    found.sort_by_key(|(at, _)| *at);
    found.dedup_by(|later, earlier| {
        let same = later.0 == earlier.0;
        if same {
            *earlier = *later;
        }
        same
    });
}
