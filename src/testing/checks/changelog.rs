//! Compares a store with its changelog.
//!
//! Under exactly-once they must match row by row. Under at-least-once, as in Kafka Streams, two instances may run the
//! same task until the old owner learns that it has lost the task. Both write to the changelog, and neither reads the
//! other's writes. A row may therefore be older than the changelog, if another producer wrote its key last.

use std::collections::{BTreeMap, BTreeSet};

use super::end_state::ChangelogEntry;
use crate::dsl::internal::IntoOrdered;

type Row = (Box<[u8]>, Box<[u8]>);

/// A changelog to which other producers may have written concurrently.
pub(super) struct ConcurrentWrites<'a> {
    /// The changelog up to the store's checkpoint.
    pub(super) below: &'a [ChangelogEntry],
    /// Whether compaction may have removed overwritten records.
    pub(super) compacted: bool,
}

/// Describes the first wrong row, if any.
pub(super) fn difference(rows: &[Row], expected: &[Row], concurrent: Option<&ConcurrentWrites<'_>>) -> Option<String> {
    let (found, wanted) = (by_key(rows), by_key(expected));
    let keys: BTreeSet<&[u8]> = found.keys().chain(wanted.keys()).copied().into_set();
    let is_wrong_row = |key: &&[u8]| {
        let row = found.get(key).copied();
        row != wanted.get(key).copied() && !concurrent.is_some_and(|r| r.explain(key, row))
    };
    let key = keys.into_iter().find(is_wrong_row)?;
    let what = match (found.get(key), wanted.get(key)) {
        (Some(_), Some(_)) => "another value",
        (Some(_), None) => "a row too many",
        (None, _) => "a row is missing",
    };
    let at = key.escape_ascii();
    Some(format!(
        "{what} at key {at} ({} rows, {} expected)",
        rows.len(),
        expected.len()
    ))
}

fn by_key(rows: &[Row]) -> BTreeMap<&[u8], &[u8]> {
    rows.iter().map(|(key, value)| (&**key, &**value)).into_map()
}

impl ConcurrentWrites<'_> {
    /// Returns whether concurrent writes explain a row that differs from the changelog. The producer of the last
    /// changelog record is assumed to own the store, and another producer must have written this key last. The row must
    /// also be absent or hold an earlier value of the key, unless compaction may have removed that value.
    fn explain(&self, key: &[u8], row: Option<&[u8]>) -> bool {
        let owner = self.below.last().map(|l| l.writer);
        let mut of_key = self.below.iter().rev().filter(|l| l.record.key.as_deref() == Some(key));
        if of_key.next().is_none_or(|last| Some(last.writer) == owner) {
            return false;
        }
        // A row may start with the timestamp of its record.
        let is_row = |logged: &ChangelogEntry| match (logged.record.value.as_deref(), row) {
            (Some(value), Some(row)) => row.ends_with(value),
            (None, None) => true,
            _ => false,
        };
        self.compacted || row.is_none() || of_key.any(is_row)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::SeenRecord;

    /// Builds a changelog from the key, the value and the producer ID of each record.
    fn logged(all: &[(&str, &str, i64)]) -> Vec<ChangelogEntry> {
        let records = all
            .iter()
            .zip(0..)
            .map(|((key, value, writer), offset)| ChangelogEntry {
                record: SeenRecord {
                    topic: "app-store-changelog".into(),
                    partition: 0,
                    offset,
                    timestamp: 0,
                    key: Some(key.as_bytes().to_vec()),
                    value: Some(value.as_bytes().to_vec()),
                },
                writer: *writer,
            });
        records.collect()
    }

    fn row(key: &str, value: &str) -> Row {
        (key.as_bytes().into(), value.as_bytes().into())
    }

    fn difference_with_log(rows: &[Row], expected: &[Row], log: &[(&str, &str, i64)]) -> Option<String> {
        let below = logged(log);
        let concurrent = ConcurrentWrites {
            below: &below,
            compacted: false,
        };
        difference(rows, expected, Some(&concurrent))
    }

    #[test]
    fn a_row_may_be_older_than_the_changelog_only_if_another_producer_wrote_last() {
        let (rows, expected) = ([row("a", "2"), row("b", "1")], [row("a", "1"), row("b", "1")]);
        let overtaken = [("a", "2", 8), ("a", "1", 5), ("b", "1", 8)];
        assert_eq!(difference_with_log(&rows, &expected, &overtaken), None);
        assert!(difference(&rows, &expected, None).is_some_and(|what| what.starts_with("another value at key a")));

        let own = [("a", "2", 8), ("a", "1", 8), ("b", "1", 8)];
        assert!(
            difference_with_log(&rows, &expected, &own).is_some(),
            "its own record is newer"
        );
        let never = [("a", "3", 8), ("a", "1", 5), ("b", "1", 8)];
        assert!(
            difference_with_log(&rows, &expected, &never).is_some(),
            "no producer wrote this value"
        );
    }

    #[test]
    fn missing_and_extra_rows_are_reported() {
        let (one, none) = ([row("a", "1")], []);
        assert!(difference(&none, &one, None).is_some_and(|what| what.starts_with("a row is missing")));
        assert!(difference(&one, &none, None).is_some_and(|what| what.starts_with("a row too many")));
    }
}
