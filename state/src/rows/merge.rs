//! Merges in-memory rows with database rows for a range scan. If both have a key, the in-memory row wins. The merge
//! works page by page, because a range may be long and the reader may stop early.
use std::collections::BTreeMap;
use std::ops::Bound;

use crate::Result;
use crate::database::{KeyRange, RawRow, directed, is_valid_range};
use crate::format::small_bytes::Key;
use crate::rows::table::ScannedRow;

/// A page of database rows from one end of a range.
pub(crate) struct DatabasePage {
    pub(crate) rows: Vec<RawRow>,
    /// The last key that the page covers, or `None` if it covers the rest of the range.
    pub(crate) last_key: Option<Box<[u8]>>,
}

impl DatabasePage {
    /// Wraps the result of a read that was limited to `max_rows` rows.
    pub(crate) fn of(rows: Vec<RawRow>, max_rows: usize) -> Self {
        let last = rows.last().filter(|_| rows.len() == max_rows);
        let last_key = last.map(|(key, _)| key.clone());
        Self { rows, last_key }
    }
}

/// The inputs of a merged range read.
pub(crate) struct Sources<B, N, F, D> {
    /// Reads about one page of a range from the database.
    pub(crate) database: B,
    /// Iterates over the in-memory rows of a range in scan direction, including deleted ones.
    pub(crate) newer: N,
    /// Converts an in-memory row to a scan result, or `None` if it is deleted.
    pub(crate) decode_newer: F,
    /// Converts a database row to a scan result.
    pub(crate) decode: D,
}

/// Iterates over a range of a map in the given direction.
pub(crate) fn in_direction<'m, R>(
    rows: &'m BTreeMap<Key, R>,
    range: KeyRange<'_>,
    reverse: bool,
) -> impl Iterator<Item = (&'m [u8], &'m R)> + use<'m, R> {
    directed(rows.range::<[u8], KeyRange<'_>>(range), reverse).map(|(key, row)| (&**key, row))
}

/// Returns about `max_rows` merged rows of a range, in order or in reverse. An empty result means the end of the range.
pub(crate) fn page<'m, R, I: Iterator<Item = (&'m [u8], R)>>(
    range: KeyRange<'_>,
    reverse: bool,
    max_rows: usize,
    sources: &Sources<
        impl Fn(KeyRange<'_>) -> Result<DatabasePage>,
        impl Fn(KeyRange<'_>) -> I,
        impl Fn(R) -> Option<ScannedRow>,
        impl Fn(&[u8], &[u8]) -> ScannedRow,
    >,
) -> Result<Vec<ScannedRow>> {
    let mut lo: Bound<Box<[u8]>> = range.0.map(Into::into);
    let mut hi: Bound<Box<[u8]>> = range.1.map(Into::into);
    loop {
        let current = (lo.as_ref().map(|k| &**k), hi.as_ref().map(|k| &**k));
        if !is_valid_range(current) {
            return Ok(Vec::new());
        }
        let DatabasePage {
            rows: base,
            last_key: last,
        } = (sources.database)(current)?;
        let max_rows = max_rows.max(base.len());
        let covered_range = match (last.as_deref(), reverse) {
            (None, _) => current,
            (Some(last), false) => (current.0, Bound::Included(last)),
            (Some(last), true) => (Bound::Included(last), current.1),
        };
        let mut rows = Vec::with_capacity(base.len());
        let mut newer = (sources.newer)(covered_range);
        let mut next = newer.next();
        let mut base = base.into_iter().peekable();
        while rows.len() < max_rows {
            let take_newer = match (base.peek(), &next) {
                (None, None) => break,
                (Some(_), None) => false,
                (None, Some(_)) => true,
                (Some((b, _)), Some((k, _))) if **b == **k => {
                    base.next();
                    true
                }
                (Some((b, _)), Some((k, _))) => (**k < **b) != reverse,
            };
            if take_newer {
                rows.extend(next.and_then(|(_, row)| (sources.decode_newer)(row)));
                next = newer.next();
            } else if let Some((key, row)) = base.next() {
                rows.push((sources.decode)(&key, &row));
            }
        }
        match last {
            // Uncommitted deletions hide every row of this database page, so continue with the next page.
            Some(last) if rows.is_empty() && reverse => hi = Bound::Excluded(last),
            Some(last) if rows.is_empty() => lo = Bound::Excluded(last),
            _ => return Ok(rows),
        }
    }
}
