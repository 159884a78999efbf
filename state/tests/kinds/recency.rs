//! The model of an LRU store: a list ordered by last use, and a map for the record cache.
use std::collections::BTreeMap;

use millstream_state::{StoreKind, StoreSpec, internal::TaskState};

use super::Kind;
use crate::support::{Logged, context, spec};

const MAX_ENTRIES: usize = 4;

#[derive(Clone, Copy)]
pub(crate) struct Lru {
    pub(crate) timestamped: bool,
    pub(crate) caching: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Model {
    /// Key and value, least recently used first.
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    /// The record cache: every row that was written or read. In these tests it is large enough never to evict a row.
    cache: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Keys with unflushed updates in the cache, in the order of their last update.
    dirty_keys: Vec<Vec<u8>>,
    /// Whether the store has no record cache.
    uncached: bool,
}

impl Model {
    fn put(&mut self, key: &[u8], value: Option<Vec<u8>>) {
        self.rows.retain(|(other, _)| other != key);
        self.rows.extend(value.map(|value| (key.to_vec(), value)));
        if self.rows.len() > MAX_ENTRIES {
            self.rows.remove(0);
        }
    }

    fn value(&self, key: &[u8]) -> Option<Vec<u8>> {
        let row = self.rows.iter().find(|(other, _)| other == key)?;
        Some(row.1.clone())
    }

    /// Reads a key. The read makes the row the most recently used only if it misses the record cache.
    fn get(&mut self, key: &[u8], caching: bool) -> Option<Vec<u8>> {
        if let Some(known) = self.cache.get(key) {
            return known.clone();
        }
        let found = self.value(key)?;
        self.put(key, Some(found.clone()));
        if caching {
            self.cache.insert(key.to_vec(), Some(found.clone()));
        }
        Some(found)
    }
}

impl Kind for Lru {
    type Model = Model;

    fn spec(&self) -> StoreSpec {
        let kind = StoreKind::Lru {
            timestamped: self.timestamped,
            max_entries: MAX_ENTRIES,
        };
        StoreSpec {
            caching: self.caching,
            ..spec("lru", kind)
        }
    }

    fn put(&self, state: &TaskState, model: &mut Model, key: &[u8], value: Option<&[u8]>, time: i64) {
        let store = state.key_value("lru").unwrap();
        store.put(key, value, time, &context(time)).unwrap();
        let value = value.map(<[u8]>::to_vec);
        if self.caching {
            model.cache.insert(key.to_vec(), value);
            model.dirty_keys.retain(|other| other != key);
            model.dirty_keys.push(key.to_vec());
        } else {
            model.put(key, value);
        }
    }

    fn read(&self, state: &TaskState, model: &mut Model, key: &[u8], _: i64, reverse: bool) {
        let store = state.key_value("lru").unwrap();
        let mut value = Vec::new();
        let found = store.get(key, &mut value).unwrap().map(|_| value);
        assert_eq!(found, model.get(key, self.caching && !model.uncached));
        let rows = store.range(None, None, reverse).map(|row| row.unwrap());
        let rows: Vec<_> = rows.map(|row| (row.key.to_vec(), row.value.to_vec())).collect();
        let mut expected: BTreeMap<_, _> = model.rows.iter().cloned().collect();
        for (key, value) in &model.cache {
            match value {
                Some(value) => drop(expected.insert(key.clone(), value.clone())),
                None => drop(expected.remove(key)),
            }
        }
        let mut expected: Vec<_> = expected.into_iter().collect();
        if reverse {
            expected.reverse();
        }
        assert_eq!(rows, expected);
    }

    /// Replays the changelog. The result can differ from the live store, because reads are not logged and a timestamped
    /// store logs no tombstone for an evicted row.
    fn restored(&self, _: &Model, records: &[Logged]) -> Model {
        let mut model = Model {
            uncached: true,
            ..Model::default()
        };
        records.iter().for_each(|(key, value, _)| model.put(key, value.clone()));
        model
    }

    fn forget(&self, model: &mut Model) {
        model.cache.clear();
        model.dirty_keys.clear();
    }

    fn flush(&self, state: &TaskState, model: &mut Model) {
        let mut expected = Vec::new();
        for key in std::mem::take(&mut model.dirty_keys) {
            let new = model.cache.get(&key).cloned().flatten();
            let old = model.value(&key);
            if new.is_some() || old.is_some() {
                model.put(&key, new.clone());
                expected.push((key, new, old));
            }
        }
        model.cache.retain(|_, value| value.is_some());
        let mut forwarded = Vec::new();
        let owned = |side: Option<(&[u8], i64)>| side.map(|(value, _)| value.to_vec());
        let store = state.key_value("lru").unwrap();
        store
            .flush_cache(&mut |update| {
                forwarded.push((update.key.to_vec(), owned(update.new), owned(update.old)));
                Ok(())
            })
            .unwrap();
        assert_eq!(forwarded, expected, "wrong forwarded updates");
    }
}
