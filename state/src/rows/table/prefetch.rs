//! Reads the rows of upcoming records from the database in one batch, which costs less than one lookup for each.
//!
//! The results are not put into the *overlay*, the store's table of in-memory rows, because the overlay may be full.
//! The results stay valid until the next commit: a row that is written meanwhile is in the overlay, which is checked
//! before these results.
use std::ops::Range;

use smallvec::SmallVec;

use super::Table;
use crate::database::Database;

#[derive(Default)]
pub(super) struct Prefetched {
    bytes: Vec<u8>,
    keys: Vec<Range<usize>>,
    /// For each result, the range of its key in `bytes` and the range of its value in `values`, or `None` if absent.
    rows: Vec<(Range<usize>, Option<Range<usize>>)>,
    values: Vec<u8>,
}

impl Prefetched {
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.keys.clear();
        self.rows.clear();
        self.values.clear();
    }

    /// Like [`Database::get`], but returns `None` if the row was not prefetched.
    pub(super) fn get(&self, key: &[u8], out: &mut Vec<u8>) -> Option<bool> {
        let (_, value) = self.rows.iter().find(|(known, _)| self.bytes[known.clone()] == *key)?;
        out.clear();
        out.extend_from_slice(value.clone().map_or(&[], |value| &self.values[value]));
        Some(value.is_some())
    }
}

/// A larger value is dropped from the batch and read again when it is needed, so that a batch uses little memory.
const MAX_VALUE_BYTES: usize = 16 << 10;

impl Table {
    /// Returns whether the last [`announce_keys`](Self::announce_keys) missed at least two rows, which justifies a
    /// batch read.
    pub(crate) fn needs_batch_read(&self) -> bool {
        self.overlay.missing_flags().filter(|missing| *missing).nth(1).is_some()
    }

    /// Reads the rows that the last [`announce_keys`](Self::announce_keys) did not find in memory. `keys` must pass all
    /// announced keys to its callback, in the order in which they were announced.
    pub(crate) fn prefetch(&mut self, database: &dyn Database, keys: impl FnOnce(&mut dyn FnMut(&[u8]))) {
        let (prefetched, mut missing) = (&mut self.prefetched, self.overlay.missing_flags());
        prefetched.clear();
        let Prefetched {
            bytes,
            keys: ranges,
            rows,
            values,
        } = prefetched;
        keys(&mut |key| {
            if missing.next() == Some(true) {
                ranges.push(bytes.len()..bytes.len() + key.len());
                bytes.extend_from_slice(key);
            }
        });
        let keys: SmallVec<&[u8], 16> = ranges.iter().map(|range| &bytes[range.clone()]).collect();
        database.get_many(self.family, &keys, &mut |index, value| {
            if value.is_none_or(|value| value.len() <= MAX_VALUE_BYTES) {
                let start = values.len();
                values.extend_from_slice(value.unwrap_or_default());
                rows.push((ranges[index].clone(), value.map(|_| start..values.len())));
            }
        });
    }
}
