//! Reads the rows of upcoming records from the database in one batch, which costs less than one lookup for each.
//!
//! The results are kept apart from the overlay, which may be full. They stay valid until the next commit, because the overlay
//! has every row that was written since and is consulted first.
use std::ops::Range;

use smallvec::SmallVec;

use super::Table;
use crate::database::Database;

#[derive(Default)]
pub(super) struct Prefetched {
    bytes: Vec<u8>,
    keys: Vec<Range<usize>>,
    /// Keys with their values, or without one if there is no such row.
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

/// Larger rows are read one by one, so that a batch takes little memory.
const MAX_VALUE_BYTES: usize = 16 << 10;

impl Table {
    /// Returns whether the last [`announce_keys`](Self::announce_keys) missed at least two rows, which justifies a
    /// batch read.
    pub(crate) fn needs_batch_read(&self) -> bool {
        self.overlay.missing().filter(|missing| *missing).nth(1).is_some()
    }

    /// Reads the rows that the last [`announce_keys`](Self::announce_keys) did not find. `keys` must yield the same
    /// keys in the same order.
    pub(crate) fn prefetch(&mut self, database: &dyn Database, keys: impl FnOnce(&mut dyn FnMut(&[u8]))) {
        let (prefetched, mut missing) = (&mut self.prefetched, self.overlay.missing());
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
        let keys: SmallVec<[&[u8]; 16]> = ranges.iter().map(|range| &bytes[range.clone()]).collect();
        database.get_many(self.family, &keys, &mut |index, value| {
            if value.is_none_or(|value| value.len() <= MAX_VALUE_BYTES) {
                let start = values.len();
                values.extend_from_slice(value.unwrap_or_default());
                rows.push((ranges[index].clone(), value.map(|_| start..values.len())));
            }
        });
    }
}
