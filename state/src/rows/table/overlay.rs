//! The *overlay*: a store's hash table of in-memory rows, both uncommitted (*dirty*) and committed (*clean*).
//!
//! The rows are in a vector, and store short keys and values inline. The hash table maps a key to its *position*, the
//! index in that vector. Positions are valid until `retain` or `clear`. The last position found is remembered, so a
//! write that follows a read of the same key costs only a key comparison. An insert reuses the position of a removed
//! row. A session's key changes with each record, and this reuse keeps its row in the CPU cache.
use std::cell::Cell;

use hashbrown::HashTable;

use super::ScannedRow;
use crate::format::keys::{hash_of, keys_equal, sort_by_keys};
use crate::format::small_bytes::{Key, Value};

/// The fixed memory cost of a row: its slot and its share of the hash table and the lists.
const ROW_BYTES: usize = size_of::<Row>() + 24;

const NO_PENDING_UPDATE: u32 = u32::MAX;

/// Whether the next commit must write a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// The row equals the row in the database.
    None,
    /// Nothing must be written, but the position is still in `Table::dirty`, the list of rows for the next commit.
    Cancelled,
    /// The row must be written.
    Dirty,
    /// The row must be written and can then be evicted.
    DirtyThenEvict,
}

/// The value and the status of a row.
#[derive(Debug)]
pub(super) struct Slot {
    /// `None` if the row is deleted or known not to exist.
    pub(super) value: Option<Value>,
    pub(super) timestamp: i64,
    pub(super) change: Change,
    /// The database has no row for this key, so deleting it before a commit needs no tombstone.
    pub(super) unstored: bool,
    /// Whether the row was read or written since clean rows were last evicted. Unused rows are evicted first.
    pub(super) used: bool,
    /// Whether the row was accessed through the record cache, so that Kafka Streams' cache would still hold it.
    pub(super) cached: bool,
    /// The index of the row's update in the record cache, or `NO_PENDING_UPDATE`. An `Option` would enlarge the row.
    pending_position: u32,
}

impl Slot {
    pub(super) fn clean(value: Option<Value>, timestamp: i64) -> Self {
        Self {
            value,
            timestamp,
            change: Change::None,
            unstored: false,
            used: false,
            cached: false,
            pending_position: NO_PENDING_UPDATE,
        }
    }

    pub(super) fn is_dirty(&self) -> bool {
        matches!(self.change, Change::Dirty | Change::DirtyThenEvict)
    }

    pub(super) fn pending_position(&self) -> Option<u32> {
        (self.pending_position != NO_PENDING_UPDATE).then_some(self.pending_position)
    }

    pub(super) fn set_pending_position(&mut self, position: Option<u32>) {
        self.pending_position = position.unwrap_or(NO_PENDING_UPDATE);
    }

    pub(super) fn value(&self) -> Option<&[u8]> {
        self.value.as_deref()
    }

    /// Encodes the row in database format.
    pub(super) fn row(&self, timestamped: bool) -> Option<Box<[u8]>> {
        let value = self.value()?;
        Some(if timestamped {
            [&self.timestamp.to_be_bytes(), value].concat().into()
        } else {
            value.into()
        })
    }

    pub(super) fn set(&mut self, value: Option<&[u8]>) {
        match (&mut self.value, value) {
            (Some(old), Some(new)) => old.set(new),
            (old, new) => *old = new.map(Value::from),
        }
    }
}

pub(super) fn row_bytes(key: &[u8], value: Option<&[u8]>) -> usize {
    let value = value.map_or(0, <[u8]>::len);
    ROW_BYTES + Key::heap_bytes(key.len()) + Value::heap_bytes(value)
}

/// Returns the extra memory for committing a row: its copies in the batch and the memtable, with their overhead.
pub(crate) fn commit_bytes(key: &[u8], value: Option<&[u8]>) -> usize {
    2 * (key.len() + value.map_or(0, <[u8]>::len)) + 72
}

#[derive(Debug)]
struct Row {
    key: Key,
    /// `None` if the slot is free.
    slot: Option<Slot>,
}

/// A free slot.
#[derive(Debug)]
struct FreeSlot {
    position: u32,
    /// Whether the position is still in `Table::dirty`. A row that reuses the position must not be added there again.
    in_dirty_list: bool,
}

#[derive(Default)]
pub(super) struct Overlay {
    positions: HashTable<u32>,
    rows: Vec<Row>,
    free: Vec<FreeSlot>,
    /// The position found by the last lookup.
    last: Cell<usize>,
    expected: ExpectedRows,
}

/// The positions that `announce_keys` has looked up in advance for the next input records.
#[derive(Default)]
struct ExpectedRows {
    hashes: Vec<u64>,
    /// The position of each record's row, in record order, or `NO_ROW`.
    positions: Vec<u32>,
    next: Cell<usize>,
}

const NO_ROW: u32 = u32::MAX;

impl ExpectedRows {
    /// Advances `next` past the position `found`, if it is expected later. The rows expected before it were not read.
    fn skip_to(&self, found: u32) {
        let next = self.next.get();
        let remaining = self.positions.get(next..).unwrap_or_default();
        if let Some(skipped) = remaining.iter().position(|position| *position == found) {
            self.next.set(next + skipped + 1);
        }
    }
}

fn key_at(rows: &[Row], position: u32) -> &[u8] {
    rows.get(position as usize).map_or(&[], |row| &row.key)
}

impl Overlay {
    pub(super) fn position(&self, key: &[u8]) -> Option<usize> {
        self.look_up(key).ok()
    }

    /// Returns `Ok(position)` if the key is present. Otherwise returns `Err(hash)`, with the key's hash for `insert`.
    pub(super) fn look_up(&self, key: &[u8]) -> Result<usize, u64> {
        let last = self.last.get();
        if self.is_at(last, key) {
            return Ok(last);
        }
        if let Some(expected) = self.next_expected(key) {
            self.last.set(expected);
            return Ok(expected);
        }
        let is_match = |position: &u32| keys_equal(key_at(&self.rows, *position), key);
        let hash = hash_of(key);
        let found = *self.positions.find(hash, is_match).ok_or(hash)?;
        self.expected.skip_to(found);
        self.last.set(found as usize);
        Ok(found as usize)
    }

    /// Returns whether the row at this position has this key.
    #[inline]
    fn is_at(&self, position: usize, key: &[u8]) -> bool {
        let row = self.rows.get(position);
        row.is_some_and(|row| row.slot.is_some() && keys_equal(&row.key, key))
    }

    #[inline]
    fn next_expected(&self, key: &[u8]) -> Option<usize> {
        let next = self.expected.next.get();
        let position = *self.expected.positions.get(next)? as usize;
        if !self.is_at(position, key) {
            return None;
        }
        self.expected.next.set(next + 1);
        Some(position)
    }

    /// Looks up the rows of the next input records by their key hashes, and returns the rows found. The work is split
    /// into passes over all keys, so that the CPU cache misses of different keys overlap.
    pub(super) fn announce_keys(&mut self, hashes: impl Iterator<Item = u64>) -> impl Iterator<Item = &Slot> {
        let Self {
            positions,
            rows,
            expected,
            ..
        } = self;
        expected.next.set(0);
        expected.hashes.clear();
        expected.hashes.extend(hashes);
        expected.positions.clear();
        // The key is compared later, when the record is processed.
        let find = |hash: &u64| positions.find(*hash, |_| true).copied().unwrap_or(NO_ROW);
        expected.positions.extend(expected.hashes.iter().map(find));
        let row = |position: &u32| rows.get(*position as usize);
        let touched = expected.positions.iter().filter_map(row);
        let touched = touched.map(|row| u32::from(row.key.is_inline()) + u32::from(row.slot.is_some()));
        std::hint::black_box(touched.sum::<u32>());
        expected
            .positions
            .iter()
            .filter_map(move |position| row(position)?.slot.as_ref())
    }

    /// Returns, for each hash of the last `announce_keys`, whether the overlay certainly has no row for that key.
    pub(super) fn missing_flags(&self) -> impl Iterator<Item = bool> {
        self.expected.positions.iter().map(|position| *position == NO_ROW)
    }

    /// Like `look_up`, but first tries `guess`, the row's last known position.
    pub(super) fn look_up_with_hint(&self, guess: u32, key: &[u8]) -> Result<usize, u64> {
        let guess = guess as usize;
        if !self.is_at(guess, key) {
            return self.look_up(key);
        }
        self.last.set(guess);
        Ok(guess)
    }

    /// Inserts a row with a new key and its hash.
    pub(super) fn insert(&mut self, (key, hash): (&[u8], u64), mut slot: Slot) -> usize {
        let free = self.free.pop();
        if free.as_ref().is_some_and(|free| free.in_dirty_list) {
            slot.change = Change::Cancelled;
        }
        let next = || u32::try_from(self.rows.len()).unwrap_or(u32::MAX);
        let position = free.map_or_else(next, |free| free.position);
        let row = Row {
            key: key.into(),
            slot: Some(slot),
        };
        match self.rows.get_mut(position as usize) {
            Some(free_row) => *free_row = row,
            None => self.rows.push(row),
        }
        let rows = &self.rows;
        self.positions
            .insert_unique(hash, position, |position| hash_of(key_at(rows, *position)));
        self.last.set(position as usize);
        position as usize
    }

    pub(super) fn remove(&mut self, position: usize) {
        let Some(row) = self.rows.get_mut(position) else {
            return;
        };
        let Some(slot) = row.slot.take() else { return };
        let hash = hash_of(&row.key);
        if let Ok(entry) = self.positions.find_entry(hash, |found| *found as usize == position) {
            let in_dirty_list = slot.change != Change::None;
            let (position, _) = entry.remove();
            self.free.push(FreeSlot {
                position,
                in_dirty_list,
            });
        }
    }

    /// Called after the list of dirty rows was cleared.
    pub(super) fn dirty_list_cleared(&mut self) {
        self.free.iter_mut().for_each(|free| free.in_dirty_list = false);
    }

    pub(super) fn slot(&self, position: usize) -> Option<(&[u8], &Slot)> {
        let row = self.rows.get(position)?;
        Some((&row.key, row.slot.as_ref()?))
    }

    pub(super) fn slot_mut(&mut self, position: usize) -> Option<(&[u8], &mut Slot)> {
        let row = self.rows.get_mut(position)?;
        Some((&row.key, row.slot.as_mut()?))
    }

    /// Returns the row as a scan result, or `None` if it is deleted.
    pub(super) fn scanned_row(&self, position: usize) -> Option<ScannedRow> {
        let (key, slot) = self.slot(position)?;
        Some(ScannedRow::new(key, slot.value()?, slot.timestamp))
    }

    /// Puts positions in the order of their keys.
    pub(super) fn sort(&self, positions: &mut [usize]) {
        sort_by_keys(positions, |position| self.key(position));
    }

    /// Returns the size of the rows that have the `used` flag and whose key is not below `expired`.
    pub(super) fn used_bytes(&self, expired: &[u8]) -> usize {
        let used = |row: &Row| {
            let slot = row.slot.as_ref().filter(|slot| slot.used && *row.key >= *expired)?;
            Some(row_bytes(&row.key, slot.value()))
        };
        self.rows.iter().filter_map(used).sum()
    }

    pub(super) fn key(&self, position: usize) -> &[u8] {
        self.slot(position).map_or(&[], |(key, _)| key)
    }

    /// Retains the rows for which `keep` returns `true`. The overlay is likely to grow again, so its memory is released
    /// only if less than a quarter of its capacity was in use before this call.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&[u8], &mut Slot) -> bool) {
        let before = self.rows.len();
        self.rows
            .retain_mut(|Row { key, slot }| slot.as_mut().is_some_and(|slot| keep(key, slot)));
        if before < self.rows.capacity() / 4 {
            self.rows.shrink_to(before);
        }
        self.free = Vec::new();
        self.positions.clear();
        let rows = &self.rows;
        let hash_at = |position: &u32| hash_of(key_at(rows, *position));
        if before < self.positions.capacity() / 4 {
            self.positions.shrink_to(before, hash_at);
        }
        for (position, row) in (0..).zip(rows) {
            self.positions.insert_unique(hash_of(&row.key), position, hash_at);
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Overlay {
        fn add(&mut self, key: &[u8], slot: Slot) -> usize {
            self.insert((key, hash_of(key)), slot)
        }
    }

    #[test]
    fn lookup_is_correct_after_retain_moves_rows() {
        let mut overlay = Overlay::default();
        for key in [&b"a"[..], b"b", b"c"] {
            overlay.add(key, Slot::clean(Some(Value::from(key)), 1));
        }
        assert_eq!(overlay.position(b"c"), Some(2));
        assert_eq!(overlay.position(b"a"), Some(0));
        overlay.retain(|key, _| key != b"a");
        // The last lookup found position 0, where "b" is now.
        assert_eq!(overlay.position(b"a"), None);
        assert_eq!(overlay.position(b"b"), Some(0));
        assert_eq!(overlay.key(1), b"c");
        overlay.clear();
        assert_eq!(overlay.position(b"b"), None);
    }

    #[test]
    fn lookup_is_correct_with_and_without_prefetch() {
        let mut overlay = Overlay::default();
        let keys: Vec<[u8; 1]> = (0..9).map(|n| [n]).collect();
        for key in &keys {
            overlay.add(key, Slot::clean(None, i64::from(key[0])));
        }
        let found = overlay.announce_keys([3, 99, 5, 1].map(|n| hash_of(&[n])).into_iter());
        assert_eq!(found.map(|slot| slot.timestamp).collect::<Vec<_>>(), [3, 5, 1]);
        // Key 3 is looked up twice, the announced key 99 is skipped, and keys 7, 0 and 8 were not announced.
        for n in [3, 3, 7, 5, 1, 0, 8] {
            assert_eq!(overlay.position(&[n]), Some(usize::from(n)));
        }
        assert_eq!(overlay.position(&[99]), None);
        // Move rows and free a slot after they were prefetched.
        drop(overlay.announce_keys([8, 2].map(|n| hash_of(&[n])).into_iter()));
        overlay.retain(|key, _| key[0] > 1);
        overlay.remove(0);
        assert_eq!((overlay.position(&[8]), overlay.position(&[2])), (Some(6), None));
    }

    #[test]
    fn insert_reuses_slot_of_removed_row() {
        let mut overlay = Overlay::default();
        for key in [&b"a"[..], b"b"] {
            overlay.add(key, Slot::clean(Some(Value::from(key)), 1));
        }
        overlay.remove(0);
        overlay.remove(0);
        assert_eq!((overlay.position(b"a"), overlay.position(b"b")), (None, Some(1)));
        assert!(overlay.slot(0).is_none() && overlay.slot_mut(0).is_none());
        let slot = || Slot::clean(None, -1);
        assert_eq!((overlay.add(b"c", slot()), overlay.add(b"d", slot())), (0, 2));
        assert_eq!((overlay.position(b"c"), overlay.key(0)), (Some(0), &b"c"[..]));
        overlay.remove(1);
        overlay.retain(|_, _| true);
        assert_eq!((overlay.position(b"c"), overlay.position(b"d")), (Some(0), Some(1)));
        assert_eq!(overlay.add(b"e", slot()), 2);
    }

    #[test]
    fn memory_is_released_after_low_usage_between_sweeps() {
        let mut overlay = Overlay::default();
        for n in 0..1_000_u32 {
            overlay.add(&n.to_be_bytes(), Slot::clean(None, -1));
        }
        overlay.retain(|_, _| false);
        assert!(overlay.rows.capacity() >= 1_000 && overlay.positions.capacity() >= 1_000);
        overlay.add(b"a", Slot::clean(None, -1));
        overlay.retain(|_, _| true);
        assert!(overlay.rows.capacity() < 100 && overlay.positions.capacity() < 100);
        assert_eq!(overlay.position(b"a"), Some(0));
    }

    #[test]
    fn long_keys_and_values_cost_more_than_short_ones() {
        assert!(size_of::<Row>() <= 80, "a row has grown");
        let short = row_bytes(b"key", Some(b"value"));
        assert_eq!(row_bytes(&[0; 38], Some(&[0; 22])), short);
        assert_eq!(row_bytes(&[0; 100], Some(&[0; 100])), short + 200);
    }
}
