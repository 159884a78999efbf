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
    clock: u64,
    turn_of: FxHashMap<Arc<[u8]>, u64>,
    by_turn: BTreeMap<u64, Arc<[u8]>>,
    /// For each key used or evicted since the last commit, its position in the order at that commit.
    before: FxHashMap<Arc<[u8]>, Option<u64>>,
    /// The equivalent of `before` for a commit that is in flight.
    staged: FxHashMap<Arc<[u8]>, Option<u64>>,
}

impl Recency {
    pub(crate) fn touch(&mut self, key: &[u8]) {
        self.clock += 1;
        let clock = self.clock;
        let (key, turn) = self.take(key);
        self.turn_of.insert(Arc::clone(&key), clock);
        self.by_turn.insert(clock, Arc::clone(&key));
        self.before.entry(key).or_insert(turn);
    }

    pub(crate) fn forget(&mut self, key: &[u8]) {
        if let (key, Some(turn)) = self.take(key) {
            self.before.entry(key).or_insert(Some(turn));
        }
    }

    fn take(&mut self, key: &[u8]) -> (Arc<[u8]>, Option<u64>) {
        let turn = self.turn_of.remove(key);
        let known = turn.and_then(|turn| self.by_turn.remove(&turn));
        (known.unwrap_or_else(|| key.into()), turn)
    }

    /// Removes and returns the least recently used key if there are more than `max`. The caller deletes its row.
    pub(crate) fn evict_beyond(&mut self, max: usize) -> Option<Arc<[u8]>> {
        if self.by_turn.len() <= max {
            return None;
        }
        let eldest = self.by_turn.values().next().cloned()?;
        self.forget(&eldest);
        Some(eldest)
    }

    pub(crate) fn committed(&mut self) {
        self.before.clear();
    }

    pub(crate) fn stage(&mut self) {
        self.staged = std::mem::take(&mut self.before);
    }

    pub(crate) fn confirm(&mut self) {
        self.staged.clear();
    }

    pub(crate) fn discard(&mut self) {
        for (key, turn) in std::mem::take(&mut self.before)
            .into_iter()
            .chain(std::mem::take(&mut self.staged))
        {
            if let Entry::Occupied(now) = self.turn_of.entry(Arc::clone(&key)) {
                self.by_turn.remove(&now.remove());
            }
            if let Some(turn) = turn {
                self.turn_of.insert(Arc::clone(&key), turn);
                self.by_turn.insert(turn, key);
            }
        }
    }
}
