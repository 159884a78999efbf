//! A map from byte keys to values. The values are in a vector, and a hash table maps each key to its index there. That
//! index is the value's *position*. It changes only when `retain` removes values.
//!
//! The map remembers the position of the last lookup, so repeating that lookup costs only a key comparison. Repeats are
//! common, because processing a record often reads a few windows of one key and then writes some of them.
use std::cell::Cell;

use hashbrown::HashTable;

use crate::format::keys::{hash_of, keys_equal};
use crate::format::small_bytes::Key;

pub(crate) struct IndexedMap<T> {
    positions: HashTable<u32>,
    values: Vec<(Key, T)>,
    /// The position found by the last lookup.
    last: Cell<usize>,
}

impl<T> Default for IndexedMap<T> {
    fn default() -> Self {
        Self {
            positions: HashTable::new(),
            values: Vec::new(),
            last: Cell::new(0),
        }
    }
}

fn key_at<T>(values: &[(Key, T)], position: u32) -> &[u8] {
    values.get(position as usize).map_or(&[], |(key, _)| key)
}

impl<T> IndexedMap<T> {
    /// Returns `Ok(position)` if the key is present. Otherwise returns `Err(hash)`, with the key's hash for `insert`.
    pub(crate) fn look_up(&self, key: &[u8]) -> Result<usize, u64> {
        let last = self.last.get();
        if self.values.get(last).is_some_and(|(known, _)| keys_equal(known, key)) {
            return Ok(last);
        }
        let hash = hash_of(key);
        let is_match = |position: &u32| keys_equal(key_at(&self.values, *position), key);
        let found = *self.positions.find(hash, is_match).ok_or(hash)? as usize;
        self.last.set(found);
        Ok(found)
    }

    pub(crate) fn entry_at(&self, position: usize) -> Option<(&[u8], &T)> {
        self.values.get(position).map(|(key, value)| (&**key, value))
    }

    pub(crate) fn value_at_mut(&mut self, position: usize) -> Option<&mut T> {
        self.values.get_mut(position).map(|(_, value)| value)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&T> {
        self.entry_at(self.look_up(key).ok()?).map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, key: &[u8]) -> Option<&mut T> {
        let position = self.look_up(key).ok()?;
        self.value_at_mut(position)
    }

    /// Inserts a new key with this hash and returns its position.
    pub(crate) fn insert(&mut self, (key, hash): (&[u8], u64), value: T) -> usize {
        let position = self.values.len();
        self.values.push((key.into(), value));
        self.last.set(position);
        self.index(hash, position);
        position
    }

    pub(crate) fn put(&mut self, key: &[u8], value: T) {
        match self.get_mut(key) {
            Some(known) => *known = value,
            None => _ = self.insert((key, hash_of(key)), value),
        }
    }

    fn index(&mut self, hash: u64, position: usize) {
        let values = &self.values;
        let hash_at = |position: &u32| hash_of(key_at(values, *position));
        let position = u32::try_from(position).unwrap_or(u32::MAX);
        self.positions.insert_unique(hash, position, hash_at);
    }

    /// Retains the entries for which `keep` returns `true`. The map is likely to grow again, so its memory is released
    /// only if less than a quarter of its capacity was in use before this call.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&[u8], &mut T) -> bool) {
        let before = self.values.len();
        self.values.retain_mut(|(key, value)| keep(key, value));
        if self.values.len() == before {
            return;
        }
        if before < self.values.capacity() / 4 {
            self.values.shrink_to(before);
            self.positions = HashTable::new();
        }
        self.index_all();
    }

    fn index_all(&mut self) {
        self.positions.clear();
        for position in 0..self.values.len() {
            let hash = self.values.get(position).map_or(0, |(key, _)| hash_of(key));
            self.index(hash, position);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_is_correct_after_retain_moves_values() {
        let mut values = IndexedMap::default();
        for (key, value) in [(&b"a"[..], 1), (b"b", 2), (b"c", 3)] {
            values.put(key, value);
        }
        let found = [&b"c"[..], b"a", b"d"].map(|key| values.get(key));
        assert_eq!(found, [Some(&3), Some(&1), None]);
        // The last lookup found position 0, where "b" is about to move.
        values.retain(|key, _| key != b"a");
        assert_eq!((values.get(b"a"), values.get(b"b"), values.len()), (None, Some(&2), 2));
        values.put(b"c", 4);
        assert_eq!((values.get(b"c"), values.is_empty()), (Some(&4), false));
    }

    #[test]
    fn memory_is_released_after_low_usage_between_sweeps() {
        let mut values = IndexedMap::default();
        (0..1_000_u32).for_each(|n| values.put(&n.to_be_bytes(), ()));
        values.retain(|_, ()| false);
        values.put(b"a", ());
        values.retain(|_, ()| false);
        assert!(values.values.capacity() < 100 && values.positions.capacity() < 100);
    }
}
