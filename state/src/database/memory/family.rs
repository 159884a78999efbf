//! The rows of an in-memory store: a hash table, plus an ordered index built by the first range query.
//!
//! An update costs one lookup regardless of the number of keys; only inserts and deletes touch the index. The hash
//! table is sharded so that no put has to rehash all rows.
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault};
use std::ops::Bound;
use std::sync::OnceLock;

use rustc_hash::FxHasher;

use super::grouped::Grouped;
use crate::database::{Checkpoint, KeyRange, RawRow, directed};
use crate::format::small_bytes::{Key, Value};

pub(super) const SHARDS: usize = 64;
/// The shard is selected by the middle bits of the hash, because each `HashMap` uses the lowest and highest bits.
const SHARD_SHIFT: u32 = 40;

pub(super) type Hasher = BuildHasherDefault<FxHasher>;
type Shard = HashMap<Key, Value, Hasher>;

#[derive(Clone)]
enum Rows {
    /// Rows indexed by their whole key.
    Single(Vec<Shard>),
    /// Window and session rows, grouped by their record key.
    Grouped(Grouped),
}

#[derive(Clone)]
pub(super) struct Family {
    rows: Rows,
    /// All keys in order. Built by the first range query.
    order: OnceLock<BTreeSet<Key>>,
    pub(super) checkpoint: Checkpoint,
}

pub(super) fn shard_of(key: &[u8]) -> usize {
    let hash = Hasher::default().hash_one(key) >> SHARD_SHIFT;
    usize::try_from(hash).unwrap_or(0) % SHARDS
}

impl Family {
    /// `suffix_bytes` is the length of the window or session times at the end of a row key, or 0 for other stores.
    pub(super) fn new(suffix_bytes: usize) -> Self {
        Self {
            rows: match Grouped::new(suffix_bytes) {
                Some(grouped) => Rows::Grouped(grouped),
                None => Rows::Single(vec![Shard::default(); SHARDS]),
            },
            order: OnceLock::new(),
            checkpoint: Checkpoint::default(),
        }
    }

    /// Removes all rows and the checkpoint.
    pub(super) fn wipe(&mut self) {
        *self = Self::new(match &self.rows {
            Rows::Grouped(grouped) => grouped.suffix_bytes(),
            Rows::Single(_) => 0,
        });
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        match &self.rows {
            Rows::Grouped(grouped) => grouped.get(key),
            Rows::Single(shards) => shards.get(shard_of(key))?.get(key).map(|value| &**value),
        }
    }

    pub(super) fn put(&mut self, key: Key, value: Value) {
        let shards = match &mut self.rows {
            Rows::Grouped(grouped) => {
                if grouped.put(&key, value)
                    && let Some(order) = self.order.get_mut()
                {
                    order.insert(key);
                }
                return;
            }
            Rows::Single(shards) => shards,
        };
        let Some(shard) = shards.get_mut(shard_of(&key)) else {
            return;
        };
        if let Some(old) = shard.get_mut(&*key) {
            *old = value;
            return;
        }
        if let Some(order) = self.order.get_mut() {
            order.insert(key.clone());
        }
        shard.insert(key, value);
    }

    pub(super) fn delete(&mut self, key: &[u8]) {
        let removed = match &mut self.rows {
            Rows::Grouped(grouped) => grouped.remove(key),
            Rows::Single(shards) => shards
                .get_mut(shard_of(key))
                .and_then(|shard| shard.remove(key))
                .is_some(),
        };
        if removed && let Some(order) = self.order.get_mut() {
            order.remove(key);
        }
    }

    pub(super) fn delete_below(&mut self, end: &[u8]) {
        let deleted_keys = self.order.get_mut().map(|order| {
            let kept = order.split_off(end);
            std::mem::replace(order, kept)
        });
        match (&mut self.rows, deleted_keys) {
            (Rows::Grouped(grouped), _) => grouped.remove_below(end),
            (Rows::Single(shards), Some(deleted_keys)) => {
                for key in deleted_keys {
                    if let Some(shard) = shards.get_mut(shard_of(&key)) {
                        shard.remove(&*key);
                    }
                }
            }
            (Rows::Single(shards), None) => {
                for shard in shards {
                    shard.retain(|key, _| **key >= *end);
                }
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        match &self.rows {
            Rows::Grouped(grouped) => grouped.len(),
            Rows::Single(shards) => shards.iter().map(Shard::len).sum(),
        }
    }

    pub(super) fn drop_scan_index(&mut self) {
        self.order.take();
    }

    /// Returns at most `max_rows` rows of a valid range, in order or in reverse.
    pub(super) fn page(&self, range: KeyRange<'_>, reverse: bool, max_rows: usize) -> Vec<RawRow> {
        let order = self.order.get_or_init(|| match &self.rows {
            Rows::Grouped(grouped) => grouped.keys().collect(),
            Rows::Single(shards) => shards.iter().flat_map(HashMap::keys).cloned().collect(),
        });
        let keys = order.range::<[u8], (Bound<&[u8]>, Bound<&[u8]>)>(range);
        let row = |key: &Key| Some((Box::from(&**key), Box::from(self.get(key)?)));
        directed(keys, reverse).take(max_rows).filter_map(row).collect()
    }

    /// Returns the first rows of a range whose keys consist of `group` and a suffix of `suffix_bytes`.
    pub(super) fn page_with_prefix(
        &self,
        (group, suffix_bytes): (&[u8], usize),
        range: KeyRange<'_>,
        max_rows: usize,
    ) -> Vec<RawRow> {
        match &self.rows {
            Rows::Grouped(grouped) if grouped.suffix_bytes() == suffix_bytes => grouped.page(group, range, max_rows),
            _ => self.page(range, false, max_rows),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn group_reads_match_model() {
        let range = (Bound::Included(&b"a00"[..]), Bound::Included(&b"a99"[..]));
        let keys = |family: &Family| -> Vec<String> {
            let rows = family.page_with_prefix((b"a", 2), range, 100);
            let text = |(key, _): &RawRow| String::from_utf8_lossy(key).into_owned();
            rows.iter().map(text).collect()
        };
        for suffix_bytes in [0, 2] {
            let mut family = Family::new(suffix_bytes);
            for key in ["a05", "a01", "a03", "ab02", "b01", "a03"] {
                family.put(key.as_bytes().into(), b"v"[..].into());
            }
            family.delete(b"a05");
            assert_eq!(keys(&family), ["a01", "a03"]);
            family.put(b"a05"[..].into(), b"v"[..].into());
            family.delete_below(b"a03");
            assert_eq!(keys(&family), ["a03", "a05"]);
            family.delete_below(b"b");
            assert_eq!((keys(&family).len(), family.len()), (0, 1));
            assert_eq!((family.get(b"b01"), family.get(b"b02")), (Some(&b"v"[..]), None));
            family.wipe();
            assert_eq!((family.len(), family.get(b"b01")), (0, None));
        }
    }

    /// Applies the same changes before and after the index is built.
    #[test]
    fn range_reads_match_sorted_map() {
        let everything = (Bound::Unbounded, Bound::Unbounded);
        for (first_scan_at, suffix_bytes) in [(0, 0), (250, 0), (999, 0), (0, 3), (250, 2), (999, 1)] {
            let (mut family, mut model) = (Family::new(suffix_bytes), BTreeMap::new());
            for n in 0..1_000_u32 {
                // Cycles through 200 keys, some of them long.
                let number = n.wrapping_mul(7_919) % 200;
                let key = format!("{number:03}{}", "x".repeat(number as usize % 50));
                if n % 7 == 3 {
                    family.delete(key.as_bytes());
                    model.remove(key.as_bytes());
                } else if n % 331 == 330 {
                    family.delete_below(b"050");
                    model = model.split_off(&b"050"[..]);
                } else {
                    let value = n.to_string().repeat(n as usize % 9);
                    family.put(Key::from(key.as_bytes()), Value::from(value.as_bytes()));
                    model.insert(key.into_bytes(), value.into_bytes());
                }
                if n == first_scan_at {
                    assert_eq!(family.page(everything, false, usize::MAX).len(), model.len());
                }
            }
            let rows = family.page(everything, false, usize::MAX);
            assert_eq!(family.len(), model.len());
            assert!(
                rows.iter()
                    .map(|(k, v)| (&**k, &**v))
                    .eq(model.iter().map(|(k, v)| (&k[..], &v[..])))
            );
            let backwards = family.page((Bound::Excluded(b"100"), Bound::Included(b"150")), true, 5);
            let expected = model.range(b"100".to_vec()..=b"150".to_vec()).rev();
            let expected: Vec<&[u8]> = expected.map(|(k, _)| &k[..]).filter(|k| *k != b"100").take(5).collect();
            assert!(backwards.iter().map(|(k, _)| &**k).eq(expected));
            assert_eq!(family.get(b"none"), None);
        }
    }
}
