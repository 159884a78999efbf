//! In-memory rows in arrival order, with an index by key.
//!
//! Rows share one buffer and are evicted together.
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use smallvec::SmallVec;

use super::at::At;
use super::log::{Row, each_row};
use crate::format::keys::{hash_of, is_same};

/// The sentinel position that means "no row".
const NONE: u32 = u32::MAX;

/// Suffixes and values of rows.
pub(super) type Found<'r> = SmallVec<[(At, &'r [u8]); 8]>;

#[derive(Default)]
pub(super) struct Arrivals {
    /// The rows in log format.
    bytes: Vec<u8>,
    places: Vec<Place>,
    /// The position of each key's last row.
    last: HashTable<u32>,
}

struct Place {
    /// The hash of the key.
    hash: u64,
    /// The highest time of this row and the earlier rows of its key.
    highest: u64,
    /// The offset of the row in the buffer.
    at: u32,
    /// The position of the key's previous row, or [`NONE`].
    before: u32,
}

fn row<'r>(bytes: &'r [u8], place: &Place) -> Option<Row<'r>> {
    Row::read(bytes.get(place.at as usize..)?)
}

impl Arrivals {
    /// Creates an empty instance with room for the rows of `other`.
    pub(super) fn like(other: &Self) -> Self {
        Self {
            bytes: Vec::with_capacity(other.bytes.len()),
            places: Vec::with_capacity(other.places.len()),
            last: HashTable::with_capacity(other.last.len()),
        }
    }

    /// Adds the rows of a log piece. Returns `None` if they are malformed.
    pub(super) fn add_piece(&mut self, piece: &[u8]) -> Option<()> {
        each_row(piece, &mut |row| self.push(&row))
    }

    pub(super) fn push(&mut self, row: &Row<'_>) {
        let hash = hash_of(row.key);
        // The offset and the position fit into a `u32`, because a run is far smaller than 4 GiB.
        let number = |number: usize| u32::try_from(number).unwrap_or(NONE);
        let (at, position) = (number(self.bytes.len()), number(self.places.len()));
        row.write(&mut self.bytes);
        let (bytes, places) = (&self.bytes, &self.places);
        let at_place = |position: &u32| places.get(*position as usize);
        let is_it = |position: &u32| at_place(position).is_some_and(|place| is_of(bytes, place, (row.key, hash)));
        let hash_at = |position: &u32| at_place(position).map_or(0, |place| place.hash);
        let before = match self.last.entry(hash, is_it, hash_at) {
            Entry::Occupied(mut last) => std::mem::replace(last.get_mut(), position),
            Entry::Vacant(free) => {
                free.insert(position);
                NONE
            }
        };
        let highest = at_place(&before).map_or(0, |place| place.highest);
        self.places.push(Place {
            hash,
            highest: highest.max(row.at.time()),
            at,
            before,
        });
    }

    /// Appends a key's rows within an inclusive suffix range to `found`, last arrival first.
    pub(super) fn find<'r>(&'r self, (key, hash): (&[u8], u64), (lo, hi): (At, At), found: &mut Found<'r>) {
        let at_place = |position: u32| self.places.get(position as usize);
        let is_it = |position: &u32| at_place(*position).is_some_and(|place| is_of(&self.bytes, place, (key, hash)));
        let last = self.last.find(hash, is_it);
        let mut next = last.and_then(|position| at_place(*position));
        while let Some(place) = next.filter(|place| place.highest >= lo.time()) {
            if let Some(row) = row(&self.bytes, place).filter(|row| lo <= row.at && row.at <= hi) {
                found.push((row.at, row.value));
            }
            next = at_place(place.before);
        }
    }

    /// Iterates in arrival order.
    pub(super) fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.places.iter().filter_map(|place| row(&self.bytes, place))
    }

    /// Iterates over key hashes and suffixes.
    pub(super) fn hashes(&self) -> impl Iterator<Item = (u64, At)> {
        let hashes = self.places.iter().map(|place| place.hash);
        hashes.zip(self.rows().map(|row| row.at))
    }

    /// Returns the rows in log format.
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the memory usage in bytes.
    pub(super) fn memory(&self) -> usize {
        self.bytes.capacity() + self.places.capacity() * size_of::<Place>() + self.last.allocation_size()
    }
}

fn is_of(bytes: &[u8], place: &Place, (key, hash): (&[u8], u64)) -> bool {
    let of_place = || Row::key(bytes.get(place.at as usize..)?);
    place.hash == hash && of_place().is_some_and(|of_place| is_same(of_place, key))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(rows: &Arrivals, key: &[u8], lo: u64, hi: u64) -> Vec<(u64, Vec<u8>)> {
        let mut found = Found::new();
        let ends = (At::new(lo, 0), At::last_of(hi));
        rows.find((key, hash_of(key)), ends, &mut found);
        let found = found.iter().map(|(at, value)| (at.time(), value.to_vec()));
        found.collect()
    }

    #[test]
    fn interleaved_rows_are_found_by_key_and_time() {
        let mut rows = Arrivals::default();
        for (number, (key, time)) in (0..).zip([(b"a", 5), (b"b", 6), (b"a", 30), (b"a", 7), (b"a", 31)]) {
            rows.push(&Row {
                key,
                at: At::new(time, number),
                value: &[number as u8],
            });
        }
        let times = |lo, hi| -> Vec<u64> { find(&rows, b"a", lo, hi).into_iter().map(|(time, _)| time).collect() };
        assert_eq!(times(0, 99), [31, 7, 30, 5]);
        assert_eq!(times(6, 30), [7, 30]);
        assert_eq!(times(32, 99), [0; 0]);
        assert_eq!(find(&rows, b"b", 0, 99), [(6, vec![1])]);
        assert_eq!(find(&rows, b"c", 0, 99), []);
        let mut copy = Arrivals::like(&rows);
        assert_eq!(copy.add_piece(rows.as_bytes()), Some(()));
        assert!(copy.rows().eq(rows.rows()) && copy.hashes().eq(rows.hashes()));
        assert_eq!(copy.add_piece(b"torn"), None);
    }
}
