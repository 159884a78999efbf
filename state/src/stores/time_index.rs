//! Orders the rows of a key-value store by time, for timers and TTL.
//!
//! The time of a row is its timestamp or, in a store without timestamps, the first eight bytes of its value. The index
//! is a separate store without a changelog. Its keys, called *entries*, are `time(8) ++ key`. Every row has an entry at
//! or before the row's time. When a row's time increases, its entry is not updated until that entry is the first in the
//! index. The top bit of a time selects one of two independent orders, the *timelines*. Wall-clock timers use the
//! second timeline.
//!
//! A running task keeps a small index only in memory, because rebuilding it costs less than writing every change.
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::rc::Rc;

use crate::database::Checkpoint;
use crate::format::{leading_time, row_time, small_bytes::Key};
use crate::stores::core::Core;
use crate::{Headers, KeyValueStore, Result, StateError, StoreKind, StoreSpec};

const PAGE_ENTRIES: usize = 256;
/// The memory used by an entry in a `BTreeSet` whose nodes are partly full.
const ENTRY_BYTES: usize = 64;
/// The bit that is set in the times of the second timeline. Each timeline has its own earliest row.
const SECOND_TIMELINE: u64 = 1 << 63;
/// The checkpoint of an index whose entries are not all in the database. It matches no changelog offset, so the index
/// is rebuilt when the task opens.
pub(crate) const NOT_STORED: Checkpoint = Checkpoint {
    offset: None,
    max_timestamp_ms: -2,
};

impl StoreSpec {
    /// Returns the spec of the time index for this key-value store. A task opened with both specs maintains the index.
    #[must_use]
    pub fn time_index(&self) -> Self {
        let purpose = if self.kind.is_timestamped() { "ttl" } else { "timer" };
        Self::unlogged(format!("{}.{purpose}-index", self.name), StoreKind::Raw, self.backend)
    }
}

pub(crate) fn write_entry(time: u64, key: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(&time.to_be_bytes());
    out.extend_from_slice(key);
}

/// The first entries of a timeline, cached in memory. The next read starts after `end`, so it does not have to skip the
/// tombstones of the entries that were already removed.
struct Head {
    /// All entries up to `end`.
    entries: BTreeSet<Key>,
    end: Vec<u8>,
    /// A lower bound for the times of the entries after `end`.
    next_time: u64,
}

impl Head {
    fn starting_at(time: u64) -> Self {
        Self {
            entries: BTreeSet::new(),
            end: Vec::new(),
            next_time: time,
        }
    }

    fn earliest(&self) -> u64 {
        self.entries.first().map_or(self.next_time, |first| leading_time(first))
    }

    fn insert(&mut self, entry: &[u8]) {
        if entry > self.end.as_slice() {
            self.next_time = self.next_time.min(leading_time(entry));
            return;
        }
        self.entries.insert(entry.into());
        if self.entries.len() > 2 * PAGE_ENTRIES {
            self.entries.pop_last();
            self.end_at_last();
        }
    }

    fn end_at_last(&mut self) {
        if let Some(last) = self.entries.last() {
            self.end = last.to_vec();
            self.next_time = leading_time(last);
        }
    }

    fn read_next_page(&mut self, index: &Core, is_second: bool) -> Result<()> {
        let (next_time, border) = (self.next_time.to_be_bytes(), SECOND_TIMELINE.to_be_bytes());
        let lo = if next_time[..] > self.end[..] {
            Bound::Included(&next_time[..])
        } else {
            Bound::Excluded(&self.end[..])
        };
        let hi = if is_second {
            Bound::Unbounded
        } else {
            Bound::Excluded(&border[..])
        };
        let page = index.page((lo, hi), false, PAGE_ENTRIES)?;
        self.entries = page.iter().map(|row| Key::from(&*row.key)).collect();
        self.next_time = u64::MAX;
        self.end_at_last();
        Ok(())
    }
}

fn entry_bytes(entry: &[u8]) -> usize {
    ENTRY_BYTES + Key::heap_bytes(entry.len())
}

/// Where the entries of an index are kept.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EntryLocation {
    /// Nothing has been read or written yet.
    Unknown,
    /// `TimeIndex::heads` holds all entries, which use this many bytes. The index store is empty.
    InMemory(usize),
    InStore,
}

/// The index of a running task's store.
pub(crate) struct TimeIndex {
    pub(crate) core: Rc<Core>,
    heads: RefCell<[Head; 2]>,
    /// A lower bound for the times of each timeline.
    earliest: [Cell<i64>; 2],
    entry: RefCell<Vec<u8>>,
    location: Cell<EntryLocation>,
    /// The value of `location` when the latest commit began. That commit may still be in flight.
    location_at_commit: Cell<EntryLocation>,
}

impl TimeIndex {
    pub(crate) fn new(core: Rc<Core>) -> Self {
        let heads = RefCell::new([0, SECOND_TIMELINE].map(Head::starting_at));
        Self {
            core,
            heads,
            earliest: Default::default(),
            entry: RefCell::default(),
            location: Cell::new(EntryLocation::Unknown),
            location_at_commit: Cell::new(EntryLocation::Unknown),
        }
    }

    /// Drops the cached entries, after uncommitted writes were discarded.
    pub(crate) fn reset(&self) {
        self.heads.replace([0, SECOND_TIMELINE].map(Head::starting_at));
        self.earliest.iter().for_each(|time| time.set(0));
        self.location.set(EntryLocation::Unknown);
        self.committed();
    }

    /// Called after the uncommitted writes were written to the database, or set aside for a commit that is in flight.
    pub(crate) fn committed(&self) {
        self.location_at_commit.set(self.location.get());
    }

    /// Returns whether the index store will have all entries after a commit. With `with_overlay`, the commit includes
    /// all uncommitted writes. Otherwise it includes only the writes up to the last call of `committed`.
    pub(crate) fn is_stored(&self, with_overlay: bool) -> bool {
        let location = if with_overlay {
            &self.location
        } else {
            &self.location_at_commit
        };
        !matches!(location.get(), EntryLocation::InMemory(_))
    }

    /// Before the first use, moves the entries into memory if they fit. Returns whether this was the first use.
    fn load(&self) -> Result<bool> {
        if self.location.get() != EntryLocation::Unknown {
            return Ok(false);
        }
        if self.core.database.checkpoint(self.core.index) == Some(NOT_STORED) {
            return Err(StateError::Poisoned);
        }
        let (mut entries, mut bytes) = (Vec::<Key>::new(), 0);
        while bytes <= self.core.clean_budget_bytes() {
            let lo = entries.last().map_or(Bound::Unbounded, |last| Bound::Excluded(&**last));
            let page = self.core.page((lo, Bound::Unbounded), false, PAGE_ENTRIES)?;
            if page.is_empty() {
                return self.keep_in_memory(entries, bytes).map(|()| true);
            }
            bytes += page.iter().map(|row| entry_bytes(&row.key)).sum::<usize>();
            entries.extend(page.iter().map(|row| Key::from(&*row.key)));
        }
        self.location.set(EntryLocation::InStore);
        Ok(true)
    }

    fn keep_in_memory(&self, entries: Vec<Key>, bytes: usize) -> Result<()> {
        entries.iter().try_for_each(|entry| self.core.put(entry, None, -1))?;
        let (second, first) = entries
            .into_iter()
            .partition(|entry| leading_time(entry) >= SECOND_TIMELINE);
        for (is_second, entries) in [(false, first), (true, second)] {
            self.with_head(is_second, |head| (head.entries, head.next_time) = (entries, u64::MAX));
        }
        self.location.set(EntryLocation::InMemory(bytes));
        Ok(())
    }

    /// Moves the entries from memory to the index store. They then stay in that store while the task runs.
    fn spill(&self) -> Result<()> {
        for head in &mut *self.heads.borrow_mut() {
            let mut entries = head.entries.iter();
            entries.try_for_each(|entry| self.core.put(entry, Some(&[]), -1))?;
            *head = Head::starting_at(head.earliest());
        }
        self.location.set(EntryLocation::InStore);
        Ok(())
    }

    fn with_head<T>(&self, is_second: bool, f: impl FnOnce(&mut Head) -> T) -> T {
        let timeline = usize::from(is_second);
        let head = &mut self.heads.borrow_mut()[timeline];
        let result = f(head);
        self.earliest[timeline].set((head.earliest() & !SECOND_TIMELINE).cast_signed());
        result
    }

    /// Updates the index for a write to the indexed store. It must be called before each write.
    pub(crate) fn update(&self, rows: &Core, key: &[u8], value: Option<&[u8]>, timestamp: i64) -> Result<()> {
        let new = value.map(|value| row_time(rows.spec.kind.is_timestamped(), value, timestamp));
        match (rows.time_of(key)?, new) {
            // The row's time does not decrease and its timeline bit is unchanged, so the existing entry stays valid.
            (Some(old), Some(new)) if old <= new && (old ^ new) < SECOND_TIMELINE => Ok(()),
            (old, new) => self.move_entry(key, old, new),
        }
    }

    #[inline(never)]
    fn move_entry(&self, key: &[u8], from: Option<u64>, to: Option<u64>) -> Result<()> {
        self.load()?;
        let entry = &mut *self.entry.borrow_mut();
        if let Some(time) = from {
            write_entry(time, key, entry);
            self.remove(entry, time >= SECOND_TIMELINE)?;
        }
        if let Some(time) = to {
            write_entry(time, key, entry);
            self.insert(entry, time >= SECOND_TIMELINE)?;
        }
        Ok(())
    }

    fn remove(&self, entry: &[u8], is_second: bool) -> Result<()> {
        let was_there = self.with_head(is_second, |head| head.entries.remove(entry));
        match self.location.get() {
            EntryLocation::InMemory(bytes) if was_there => {
                self.location.set(EntryLocation::InMemory(bytes - entry_bytes(entry)))
            }
            EntryLocation::InMemory(_) => {}
            _ => self.core.put(entry, None, -1)?,
        }
        Ok(())
    }

    fn insert(&self, entry: &[u8], is_second: bool) -> Result<()> {
        let EntryLocation::InMemory(mut bytes) = self.location.get() else {
            self.with_head(is_second, |head| head.insert(entry));
            return self.core.put(entry, Some(&[]), -1);
        };
        if self.with_head(is_second, |head| head.entries.insert(entry.into())) {
            bytes += entry_bytes(entry);
            self.location.set(EntryLocation::InMemory(bytes));
        }
        if bytes > self.core.clean_budget_bytes() {
            self.spill()?;
        }
        Ok(())
    }
}

impl Core {
    #[inline]
    fn time_of(&self, key: &[u8]) -> Result<Option<u64>> {
        let held = self.table.borrow().cached_time(key);
        held.or_else(|hash| self.read(|database, table| table.fetch_time(database, (key, hash))))
    }
}

impl KeyValueStore {
    /// Returns a lower bound for the times of the rows on one timeline, or `i64::MAX` if there are no rows or no index.
    #[inline]
    pub fn earliest_time(&self, is_second: bool) -> i64 {
        self.core
            .by_time
            .get()
            .map_or(i64::MAX, |index| index.earliest[usize::from(is_second)].get())
    }

    /// Returns whether the index has an entry on one timeline.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn has_times(&self, is_second: bool) -> Result<bool> {
        let Some(index) = self.core.by_time.get() else {
            return Ok(false);
        };
        index.load()?;
        index.with_head(is_second, |head| {
            if head.entries.is_empty() && head.next_time < u64::MAX {
                head.read_next_page(&index.core, is_second)?;
            }
            Ok(!head.entries.is_empty())
        })
    }

    /// If a row has exactly the [earliest time](Self::earliest_time), writes its key to `key` and returns `true`. That
    /// time is only a lower bound. If no row is known to have it, this takes one step to raise the bound, by loading
    /// entries or moving an outdated entry, and returns `false`. The caller should then try again.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn earliest_row(&self, is_second: bool, key: &mut Vec<u8>) -> Result<bool> {
        let Some(index) = self.core.by_time.get() else {
            return Ok(false);
        };
        if index.load()? {
            return Ok(false);
        }
        let entry_time = index.with_head(is_second, |head| {
            let Some(first) = head.entries.first() else {
                return head.read_next_page(&index.core, is_second).map(|()| None);
            };
            key.clear();
            key.extend_from_slice(first.get(8..).unwrap_or_default());
            Ok(Some(leading_time(first)))
        })?;
        let Some(entry_time) = entry_time else { return Ok(false) };
        match self.core.time_of(key)? {
            Some(time) if time == entry_time => Ok(true),
            time => index.move_entry(key, Some(entry_time), time).map(|()| false),
        }
    }

    /// Returns the time of a row that is about to be written, without copying its value.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn time_of(&self, key: &[u8]) -> Result<Option<i64>> {
        Ok(self.core.time_of(key)?.map(u64::cast_signed))
    }

    /// Returns whether the record cache holds an update of the row.
    pub fn is_waiting(&self, key: &[u8]) -> bool {
        self.core.table.borrow().is_pending(key)
    }

    /// Deletes a row that is not [waiting](Self::is_waiting) and logs the tombstone, bypassing the record cache.
    ///
    /// # Errors
    /// Propagates errors from the database and the changelog.
    pub fn delete_uncached(&self, key: &[u8], timestamp: i64) -> Result<()> {
        self.core.update_index(key, None, timestamp)?;
        self.core.put(key, None, timestamp)?;
        self.core.log(key, None, timestamp, &Headers::new())
    }
}
