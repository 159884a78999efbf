//! The in-memory rows of one *run* (`run.rs`), a group of consecutively written rows that are evicted together.
//!
//! The rows share one buffer, in arrival order. Each row links to the previous row with the same record key, and a hash
//! table points to each key's last row. A *position* is an index into `Arrivals::entries`. A row's *suffix* is its time
//! and sequence number.
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use smallvec::SmallVec;

use super::log::{Row, for_each_row};
use super::time_and_sequence::TimeAndSequence;
use crate::format::keys::{hash_of, keys_equal};

const NONE: u32 = u32::MAX;

/// The suffix and the value of each row that a lookup has found.
pub(super) type FoundRows<'r> = SmallVec<(TimeAndSequence, &'r [u8]), 8>;

#[derive(Default)]
pub(super) struct Arrivals {
    /// The encoded rows, in the format of `log.rs`.
    bytes: Vec<u8>,
    entries: Vec<RowEntry>,
    /// The position of each key's last row.
    last: HashTable<u32>,
}

struct RowEntry {
    hash: u64,
    /// The highest time among this row and the earlier rows of its key. A lookup stops if this is before its range.
    max_time: u64,
    offset: u32,
    /// The position of the key's previous row, or [`NONE`].
    previous: u32,
}

fn row<'r>(bytes: &'r [u8], entry: &RowEntry) -> Option<Row<'r>> {
    Row::read(bytes.get(entry.offset as usize..)?)
}

impl Arrivals {
    /// Creates an empty `Arrivals` with the capacity for as many rows as `other` has.
    pub(super) fn with_capacity_of(other: &Self) -> Self {
        Self {
            bytes: Vec::with_capacity(other.bytes.len()),
            entries: Vec::with_capacity(other.entries.len()),
            last: HashTable::with_capacity(other.last.len()),
        }
    }

    /// Adds encoded rows that were read from the log (`log.rs`). Returns `None` if they are malformed.
    pub(super) fn add_piece(&mut self, piece: &[u8]) -> Option<()> {
        for_each_row(piece, &mut |row| self.push(&row))
    }

    pub(super) fn push(&mut self, row: &Row<'_>) {
        let hash = hash_of(row.key);
        // The offset and the position fit into a `u32`, because a run is far smaller than 4 GiB.
        let number = |number: usize| u32::try_from(number).unwrap_or(NONE);
        let (offset, position) = (number(self.bytes.len()), number(self.entries.len()));
        row.write(&mut self.bytes);
        let (bytes, entries) = (&self.bytes, &self.entries);
        let entry_at = |position: &u32| entries.get(*position as usize);
        let is_match = |position: &u32| entry_at(position).is_some_and(|entry| has_key(bytes, entry, (row.key, hash)));
        let hash_at = |position: &u32| entry_at(position).map_or(0, |entry| entry.hash);
        let previous = match self.last.entry(hash, is_match, hash_at) {
            Entry::Occupied(mut last) => std::mem::replace(last.get_mut(), position),
            Entry::Vacant(free) => {
                free.insert(position);
                NONE
            }
        };
        let max_time = entry_at(&previous).map_or(0, |entry| entry.max_time);
        self.entries.push(RowEntry {
            hash,
            max_time: max_time.max(row.suffix.time()),
            offset,
            previous,
        });
    }

    /// Appends the rows of `key` whose suffix is in `lo..=hi` to `found`. The row that arrived last comes first.
    pub(super) fn find<'r>(
        &'r self,
        (key, hash): (&[u8], u64),
        (lo, hi): (TimeAndSequence, TimeAndSequence),
        found: &mut FoundRows<'r>,
    ) {
        let entry_at = |position: u32| self.entries.get(position as usize);
        let is_match =
            |position: &u32| entry_at(*position).is_some_and(|entry| has_key(&self.bytes, entry, (key, hash)));
        let last = self.last.find(hash, is_match);
        let mut next = last.and_then(|position| entry_at(*position));
        while let Some(entry) = next.filter(|entry| entry.max_time >= lo.time()) {
            if let Some(row) = row(&self.bytes, entry).filter(|row| lo <= row.suffix && row.suffix <= hi) {
                found.push((row.suffix, row.value));
            }
            next = entry_at(entry.previous);
        }
    }

    /// Iterates in arrival order.
    pub(super) fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.entries.iter().filter_map(|entry| row(&self.bytes, entry))
    }

    /// Iterates over key hashes and suffixes.
    pub(super) fn hashes(&self) -> impl Iterator<Item = (u64, TimeAndSequence)> {
        let hashes = self.entries.iter().map(|entry| entry.hash);
        hashes.zip(self.rows().map(|row| row.suffix))
    }

    /// Returns the encoded rows, in the format of `log.rs`.
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.entries.capacity() * size_of::<RowEntry>() + self.last.allocation_size()
    }
}

fn has_key(bytes: &[u8], entry: &RowEntry, (key, hash): (&[u8], u64)) -> bool {
    let key_of_entry = || Row::key(bytes.get(entry.offset as usize..)?);
    entry.hash == hash && key_of_entry().is_some_and(|key_of_entry| keys_equal(key_of_entry, key))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(rows: &Arrivals, key: &[u8], lo: u64, hi: u64) -> Vec<(u64, Vec<u8>)> {
        let mut found = FoundRows::new();
        let ends = (TimeAndSequence::new(lo, 0), TimeAndSequence::last_at_time(hi));
        rows.find((key, hash_of(key)), ends, &mut found);
        let found = found.iter().map(|(suffix, value)| (suffix.time(), value.to_vec()));
        found.collect()
    }

    #[test]
    fn interleaved_rows_are_found_by_key_and_time() {
        let mut rows = Arrivals::default();
        for (number, (key, time)) in (0..).zip([(b"a", 5), (b"b", 6), (b"a", 30), (b"a", 7), (b"a", 31)]) {
            rows.push(&Row {
                key,
                suffix: TimeAndSequence::new(time, number),
                value: &[number as u8],
            });
        }
        let times = |lo, hi| -> Vec<u64> { find(&rows, b"a", lo, hi).into_iter().map(|(time, _)| time).collect() };
        assert_eq!(times(0, 99), [31, 7, 30, 5]);
        assert_eq!(times(6, 30), [7, 30]);
        assert_eq!(times(32, 99), [0; 0]);
        assert_eq!(find(&rows, b"b", 0, 99), [(6, vec![1])]);
        assert_eq!(find(&rows, b"c", 0, 99), []);
        let mut copy = Arrivals::with_capacity_of(&rows);
        assert_eq!(copy.add_piece(rows.as_bytes()), Some(()));
        assert!(copy.rows().eq(rows.rows()) && copy.hashes().eq(rows.hashes()));
        assert_eq!(copy.add_piece(b"torn"), None);
    }
}
