//! The eviction order of an LRU store.
//!
//! The order is part of the store's state: restoration rebuilds it in changelog order, and discarding a transaction
//! rolls it back.
use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use rustc_hash::FxHashMap;

/// The keys in order of use.
#[derive(Default)]
pub(crate) struct Recency {
    /// A counter that increases with every use of a key. A key's *last use* is the value of this counter at that use.
    clock: u64,
    last_use_by_key: FxHashMap<Arc<[u8]>, u64>,
    keys_by_last_use: BTreeMap<u64, Arc<[u8]>>,
    /// For each key used or removed since the last commit, its last use as of that commit. `None` if the key is new.
    undo_log: FxHashMap<Arc<[u8]>, Option<u64>>,
    /// The `undo_log` of the commit that is in flight. It is needed if that commit fails.
    staged_undo_log: FxHashMap<Arc<[u8]>, Option<u64>>,
}

impl Recency {
    pub(crate) fn touch(&mut self, key: &[u8]) {
        self.clock += 1;
        let clock = self.clock;
        let (key, last_use) = self.take(key);
        self.last_use_by_key.insert(Arc::clone(&key), clock);
        self.keys_by_last_use.insert(clock, Arc::clone(&key));
        self.undo_log.entry(key).or_insert(last_use);
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        if let (key, Some(last_use)) = self.take(key) {
            self.undo_log.entry(key).or_insert(Some(last_use));
        }
    }

    fn take(&mut self, key: &[u8]) -> (Arc<[u8]>, Option<u64>) {
        let last_use = self.last_use_by_key.remove(key);
        let known = last_use.and_then(|last_use| self.keys_by_last_use.remove(&last_use));
        (known.unwrap_or_else(|| key.into()), last_use)
    }

    /// Removes and returns the least recently used key if there are more than `max`. The caller deletes its row.
    pub(crate) fn evict_beyond(&mut self, max: usize) -> Option<Arc<[u8]>> {
        if self.keys_by_last_use.len() <= max {
            return None;
        }
        let eldest = self.keys_by_last_use.values().next().cloned()?;
        self.remove(&eldest);
        Some(eldest)
    }

    pub(crate) fn committed(&mut self) {
        self.undo_log.clear();
    }

    pub(crate) fn stage(&mut self) {
        self.staged_undo_log = std::mem::take(&mut self.undo_log);
    }

    pub(crate) fn confirm(&mut self) {
        self.staged_undo_log.clear();
    }

    pub(crate) fn discard(&mut self) {
        for (key, last_use) in std::mem::take(&mut self.undo_log)
            .into_iter()
            .chain(std::mem::take(&mut self.staged_undo_log))
        {
            if let Entry::Occupied(now) = self.last_use_by_key.entry(Arc::clone(&key)) {
                self.keys_by_last_use.remove(&now.remove());
            }
            if let Some(last_use) = last_use {
                self.last_use_by_key.insert(Arc::clone(&key), last_use);
                self.keys_by_last_use.insert(last_use, key);
            }
        }
    }
}
