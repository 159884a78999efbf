//! Keeps the recently used keys of a store decoded: the head row (`history.rs`) and the pages that were read or written.
//!
//! If a record changes no row but the head, the head stays *unwritten* until a commit, an eviction, or a record that
//! changes another row of the key. The changelog thus only skips versions of a head, and its order is unchanged.
//!
//! The record cache (`table/decoded.rs`) cannot do this: it reorders writes, and needs a store write for each record.
use std::{collections::BTreeSet, mem::swap, rc::Rc};

use millstream_state::internal::KeyValueStore;
use rustc_hash::FxHashMap;

use super::{
    history::History,
    layout::Layout,
    rows::{Pages, Result},
};

/// The memory of an entry in the map and the lists, and the overhead of its allocations.
const ENTRY_BYTES: usize = size_of::<Entry>() + 144;

struct Entry {
    key: Rc<[u8]>,
    history: History,
    pages: Pages,
    /// The memory use of the entry when it was last kept.
    bytes: usize,
    unwritten: Option<Unwritten>,
    /// Whether the key has had a record since an eviction last passed it.
    is_used: bool,
}

/// A head that is newer than its row.
#[derive(Clone, Copy)]
pub(super) struct Unwritten {
    /// The timestamp for the changelog record.
    pub(super) time: i64,
    /// An upper bound for the size of the row.
    pub(super) bytes: usize,
}

/// Writes the head of a key, with a timestamp.
pub(super) type WriteHead<'a> = &'a mut dyn FnMut(&[u8], &History, i64) -> Result<()>;

#[derive(Default)]
pub(super) struct KeyCache {
    positions: FxHashMap<Rc<[u8]>, usize>,
    #[expect(
        clippy::vec_box,
        reason = "the spare capacity is outside the budget, so it must be small"
    )]
    entries: Vec<Box<Entry>>,
    /// The positions of the unwritten heads.
    unwritten: BTreeSet<usize>,
    unwritten_bytes: usize,
    bytes: usize,
    /// The position at which the next eviction starts.
    next_victim: usize,
    /// The position of the entry that the current record has taken.
    taken: Option<usize>,
}

impl KeyCache {
    /// Exchanges `history` and `pages` with those of a cached key. Returns `false` if the key is not cached.
    /// [`keep`](Self::keep) or [`roll_back`](Self::roll_back) must follow.
    #[inline]
    pub(super) fn take(&mut self, key: &[u8], history: &mut History, pages: &mut Pages) -> bool {
        self.taken = self.positions.get(key).copied();
        let Some(position) = self.taken else { return false };
        let entry = &mut *self.entries[position];
        swap(&mut entry.history, history);
        swap(&mut entry.pages, pages);
        pages.prefetch();
        if entry.unwritten.is_some() {
            // If the record fails, the earlier ones must not be lost with it.
            entry.history.copy_logs_from(history);
        }
        true
    }

    /// Notes that the head of the current key has been written, so that a failure no longer restores an older one.
    pub(super) fn mark_written(&mut self) {
        if let Some(position) = self.taken {
            self.set_unwritten(position, None);
        }
    }

    /// Moves the state of the current key into the cache, after its record has succeeded.
    #[inline]
    pub(super) fn keep(
        &mut self,
        layout: &Layout,
        key: &[u8],
        (history, pages): (&mut History, &mut Pages),
        unwritten: Option<Unwritten>,
    ) {
        let position = self.taken.take().unwrap_or_else(|| self.insert(layout, key));
        let entry = &mut *self.entries[position];
        swap(&mut entry.history, history);
        swap(&mut entry.pages, pages);
        let bytes = ENTRY_BYTES + key.len() + entry.history.heap_bytes() + entry.pages.heap_bytes();
        self.bytes = self.bytes + bytes - entry.bytes;
        (entry.bytes, entry.is_used) = (bytes, true);
        self.set_unwritten(position, unwritten);
    }

    /// Discards what a failed record has changed. It does nothing after [`keep`](Self::keep).
    #[inline]
    pub(super) fn roll_back(&mut self) {
        if let Some(position) = self.taken.take()
            && self.entries[position].unwritten.is_none()
        {
            self.remove(position);
        }
    }

    fn insert(&mut self, layout: &Layout, key: &[u8]) -> usize {
        let (key, position) = (Rc::<[u8]>::from(key), self.entries.len());
        self.positions.insert(key.clone(), position);
        self.entries.push(Box::new(Entry {
            key,
            history: History::new(layout),
            pages: Pages::default(),
            bytes: 0,
            unwritten: None,
            is_used: true,
        }));
        position
    }

    fn remove(&mut self, position: usize) {
        self.set_unwritten(position, None);
        let entry = self.entries.swap_remove(position);
        self.positions.remove(&entry.key);
        self.bytes -= entry.bytes;
        if let Some(moved) = self.entries.get(position) {
            self.positions.insert(moved.key.clone(), position);
            if self.unwritten.remove(&self.entries.len()) {
                self.unwritten.insert(position);
            }
        }
    }

    #[inline]
    fn set_unwritten(&mut self, position: usize, new: Option<Unwritten>) {
        let old = std::mem::replace(&mut self.entries[position].unwritten, new);
        let bytes = |head: Option<Unwritten>| head.map_or(0, |head| head.bytes);
        self.unwritten_bytes = self.unwritten_bytes + bytes(new) - bytes(old);
        match (old, new) {
            (None, Some(_)) => self.unwritten.insert(position),
            (Some(_), None) => self.unwritten.remove(&position),
            _ => false,
        };
    }

    fn write(&mut self, position: usize, write: WriteHead<'_>) -> Result<()> {
        let entry = &self.entries[position];
        if let Some(head) = entry.unwritten {
            write(&entry.key, &entry.history, head.time)?;
            self.set_unwritten(position, None);
        }
        Ok(())
    }

    /// Writes and removes a key, so that the caller can read and change its rows.
    pub(super) fn evict(&mut self, key: &[u8], write: WriteHead<'_>) -> Result<()> {
        if let Some(position) = self.positions.get(key).copied() {
            self.write(position, write)?;
            self.remove(position);
        }
        Ok(())
    }

    /// Evicts keys, with a second chance for used ones, until the cache fits into `budget` or has only `kept` left.
    #[inline]
    pub(super) fn shrink(&mut self, budget: usize, kept: &[u8], write: WriteHead<'_>) -> Result<()> {
        while self.bytes > budget && self.entries.len() > 1 {
            let position = self.next_victim % self.entries.len();
            self.next_victim = position + 1;
            let entry = &mut self.entries[position];
            if !std::mem::take(&mut entry.is_used) && *entry.key != *kept {
                self.write(position, write)?;
                self.remove(position);
            }
        }
        Ok(())
    }

    /// Writes all unwritten heads. Also empties the cache if its budget has fallen below its size.
    pub(super) fn flush(&mut self, budget: usize, write: WriteHead<'_>) -> Result<()> {
        while let Some(position) = self.unwritten.first() {
            self.write(*position, write)?;
        }
        if self.bytes > budget && self.entries.len() > 1 {
            *self = Self::default();
        }
        Ok(())
    }

    /// Tells the store how much of its row cache this cache uses, and what the next commit must write.
    #[inline]
    pub(super) fn report_to(&self, store: &KeyValueStore) {
        store.set_decoded_size(self.bytes, self.unwritten.len(), self.unwritten_bytes);
    }
}
