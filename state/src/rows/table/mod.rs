//! The rows of one store: an *overlay*, which is a hash table of uncommitted (*dirty*) rows, on top of the database.
//!
//! Committed rows stay in the overlay as *clean* rows, within a budget, so that a hot key costs a hash lookup instead
//! of a database read. A clean row equals the row in the database, so a scan merges only the dirty rows with the
//! database. The first scan after a commit sorts the dirty rows. A *position* is the index of a row in the overlay.
//!
//! The table also holds the record cache. A *pending* update has not been logged or forwarded yet (`waiting.rs`). A
//! *lingering* row was removed from the store, but is still visible through the record cache (`lingering.rs`).
mod by_time;
mod groups;
mod lingering;
mod overlay;
mod prefetch;
mod scan;
mod waiting;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

use self::by_time::ByTime;
pub(crate) use self::by_time::{Entry as TimePosition, Ties};
use self::groups::Groups;
pub(crate) use self::groups::{RowVisitor, Times};
use self::lingering::Lingering;
pub(crate) use self::overlay::commit_bytes;
use self::overlay::{Change, Overlay, Slot, row_bytes};
use self::prefetch::Prefetched;
pub(crate) use self::waiting::PendingUpdate;
use self::waiting::{OldValue, PendingUpdates, UPDATE_BYTES};
use crate::database::{BatchWriter, Database, KeyRange};
use crate::format::row_time;
use crate::format::small_bytes::{Key, Value};
use crate::rows::held::{HeldRows, KeyInSegment};
use crate::rows::known_ranges::KnownRanges;
use crate::rows::scan::Scanned;
use crate::{Result, UpdateContext};

/// A row that a scan has found.
#[derive(Clone)]
pub(crate) struct ScannedRow {
    pub(crate) key: Rc<[u8]>,
    pub(crate) value: Rc<[u8]>,
    pub(crate) timestamp: i64,
}

impl ScannedRow {
    fn new(key: &[u8], value: &[u8], timestamp: i64) -> Self {
        Self {
            key: key.into(),
            value: value.into(),
            timestamp,
        }
    }

    pub(crate) fn untimed(key: &[u8], value: &[u8]) -> Self {
        Self::new(key, value, -1)
    }
}

/// The rows that an operator keeps decoded outside the table, but within its budget.
#[derive(Default)]
pub(crate) struct DecodedSize {
    pub(crate) bytes: usize,
    /// The rows that the operator writes at the next flush, and their encoded size.
    pub(crate) unwritten_rows: usize,
    pub(crate) unwritten_bytes: usize,
}

/// Dirty rows in the order of their keys, with their positions.
type SortedDirtyRows = BTreeMap<Key, usize>;

#[derive(Default)]
pub(crate) struct Table {
    family: usize,
    /// Whether rows begin with an 8-byte timestamp.
    timestamped: bool,
    overlay: Overlay,
    dirty: Vec<usize>,
    /// The dirty rows in key order. Built by the first scan after a commit.
    ordered: Option<SortedDirtyRows>,
    /// The rest of the range of the last page, if the database has no more rows for it. A scan ends with an empty page,
    /// so a short one would otherwise cost two database iterators.
    exhausted: Option<[Bound<Key>; 2]>,
    pending: PendingUpdates,
    lingering: Lingering,
    groups: Groups,
    by_time: Option<Box<ByTime>>,
    known_ranges: KnownRanges,
    prefetched: Prefetched,
    /// If `false`, a cached put skips reading the row's previous value. Only a cached deletion then reads it.
    pub(crate) keeps_old_values: bool,
    /// The number of reads that missed the overlay and found their row in the database.
    pub(crate) reloaded_rows: u64,
    dirty_bytes: usize,
    bytes: usize,
    pub(crate) clean_budget_bytes: usize,
    pub(crate) decoded: DecodedSize,
}

impl Table {
    /// Creates an empty table. For a window or session store, `suffix_bytes` is the length of the part of a row key
    /// that follows the record key. For other stores it is 0.
    pub(crate) fn new(family: usize, timestamped: bool, suffix_bytes: usize, clean_budget_bytes: usize) -> Self {
        Self {
            family,
            timestamped,
            groups: Groups::new(suffix_bytes),
            keeps_old_values: true,
            clean_budget_bytes,
            ..Self::default()
        }
    }

    /// Returns whether deleted rows are dropped from the overlay. Remembering that a row does not exist saves reads in
    /// a key-value store, but is not worth the memory in a window or session store.
    fn drops_deleted_rows(&self) -> bool {
        self.groups.suffix_bytes() > 0
    }

    /// Returns the part of the budget that decoded rows leave.
    fn budget_bytes(&self) -> usize {
        self.clean_budget_bytes.saturating_sub(self.decoded.bytes)
    }

    /// Loads the rows with these key hashes, and their pending updates, into the CPU cache.
    pub(crate) fn announce_keys(&mut self, hashes: impl Iterator<Item = u64>) {
        let pending = &self.pending;
        let rows = self.overlay.announce_keys(hashes);
        let sequences = rows.filter_map(|slot| pending.sequence(slot.pending_position()?));
        std::hint::black_box(sequences.fold(0, u64::wrapping_add));
    }

    /// Like [`get`](Self::get), but only looks in memory. If the overlay has no entry for the key, returns `Err` with
    /// the key's hash, which the caller passes to [`fetch`](Self::fetch).
    #[inline]
    pub(crate) fn get_cached(&mut self, key: &[u8], out: &mut Vec<u8>) -> std::result::Result<Option<i64>, u64> {
        let position = self.overlay.look_up(key)?;
        Ok(self.copy_value(position, out).or_else(|| self.copy_lingering(key, out)))
    }

    /// Like [`get`](Self::get), for a row that is not in memory.
    pub(crate) fn fetch(
        &mut self,
        database: &dyn Database,
        (key, hash): (&[u8], u64),
        out: &mut Vec<u8>,
    ) -> Result<Option<i64>> {
        if let Some(time) = self.copy_lingering(key, out) {
            return Ok(Some(time));
        }
        let found = self.read(database, key, out)?;
        self.reloaded_rows += u64::from(found.is_some());
        if self.bytes < self.budget_bytes() {
            self.insert_clean((key, hash), found.map(|time| (out.as_slice(), time)), found.is_none());
        }
        Ok(found)
    }

    /// Like [`get_cached`](Self::get_cached), but returns the row's time for the timer or TTL index.
    #[inline]
    pub(crate) fn cached_time(&self, key: &[u8]) -> std::result::Result<Option<u64>, u64> {
        let row = self.overlay.slot(self.overlay.look_up(key)?);
        Ok(row.and_then(|(_, slot)| Some(row_time(self.timestamped, slot.value()?, slot.timestamp))))
    }

    /// Like `cached_time`, but reads the row from the database, and caches it if the clean rows are within the budget.
    /// Dirty rows do not count against the budget here, because a write of the row usually follows.
    pub(crate) fn fetch_time(&mut self, database: &dyn Database, (key, hash): (&[u8], u64)) -> Result<Option<u64>> {
        let mut value = Vec::new();
        let found = self.read(database, key, &mut value)?;
        if self.bytes < self.clean_budget_bytes.saturating_add(self.dirty_bytes) {
            self.insert_clean((key, hash), found.map(|time| (value.as_slice(), time)), found.is_none());
        }
        Ok(found.map(|time| row_time(self.timestamped, &value, time)))
    }

    pub(crate) fn is_pending(&self, key: &[u8]) -> bool {
        self.slot(key).and_then(Slot::pending_position).is_some()
    }

    fn copy_value(&mut self, position: usize, out: &mut Vec<u8>) -> Option<i64> {
        out.clear();
        let (_, slot) = self.overlay.slot_mut(position)?;
        slot.used = true;
        let value = slot.value.as_ref()?;
        out.extend_from_slice(value);
        Some(slot.timestamp)
    }

    fn copy_lingering(&self, key: &[u8], out: &mut Vec<u8>) -> Option<i64> {
        if self.lingering.is_empty() {
            return None;
        }
        out.clear();
        out.extend_from_slice(self.lingering.get(key)?);
        Some(self.split_timestamp(out))
    }

    /// Adds a clean row and returns its position. `unstored` means that the database certainly has no such row.
    fn insert_clean(&mut self, (key, hash): (&[u8], u64), found: Option<(&[u8], i64)>, unstored: bool) -> usize {
        let value = found.map(|(value, _)| value);
        self.bytes += row_bytes(key, value);
        let mut slot = Slot::clean(value.map(Value::from), found.map_or(-1, |(_, time)| time));
        slot.unstored = unstored;
        self.overlay.insert((key, hash), slot)
    }

    fn read(&self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<Option<i64>> {
        let found = match self.prefetched.get(key, out) {
            Some(found) => found,
            None => database.get(self.family, key, out)?,
        };
        Ok(found.then(|| self.split_timestamp(out)))
    }

    /// Removes the leading timestamp from a row in database format and returns it. Returns -1 if the store has none.
    fn split_timestamp(&self, row: &mut Vec<u8>) -> i64 {
        if !self.timestamped {
            return -1;
        }
        let timestamp = row.first_chunk::<8>().map_or(-1, |time| i64::from_be_bytes(*time));
        row.drain(..row.len().min(8));
        timestamp
    }

    /// Like `put`, for a row that will not be read soon. The next commit evicts it.
    pub(crate) fn put_cold(&mut self, key: &[u8], value: &[u8]) {
        self.put(key, Some(value), -1);
        let position = self.overlay.position(key);
        if let Some((_, slot)) = position.and_then(|position| self.overlay.slot_mut(position))
            && slot.is_dirty()
        {
            slot.change = Change::DirtyThenEvict;
        }
    }

    /// Called after a deletion. If the row never reached the database, the commit need not write a tombstone for it. A
    /// session's key changes whenever the session grows, so each old key would otherwise leave a tombstone.
    fn cancel_unstored_write(&mut self, position: usize) {
        let drops_deleted = self.drops_deleted_rows();
        let Some((key, slot)) = self.overlay.slot_mut(position) else {
            return;
        };
        if !slot.unstored || !slot.is_dirty() || slot.pending_position().is_some() {
            return;
        }
        slot.change = Change::Cancelled;
        self.dirty_bytes -= row_bytes(key, None) + commit_bytes(key, None);
        if let Some(ordered) = &mut self.ordered {
            ordered.remove(key);
        }
        if drops_deleted && !slot.cached {
            self.bytes = self.bytes.saturating_sub(row_bytes(key, None));
            self.overlay.remove(position);
        }
    }

    /// The fast path of [`put_pending`](Self::put_pending): overwrites a row that already has a pending update and
    /// whose value keeps its length, such as a counter. If `only_later` is set, the row's current timestamp must also
    /// be in `0..=timestamp`. Returns `false`, and changes nothing, if a condition is not met.
    pub(crate) fn update_in_place(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        (timestamp, only_later): (i64, bool),
        context: &dyn UpdateContext,
    ) -> bool {
        let Ok(position) = self.overlay.look_up(key) else {
            return false;
        };
        let Some((_, slot)) = self.overlay.slot_mut(position) else {
            return false;
        };
        if let (Some(pending_position), Some(new)) = (slot.pending_position(), value)
            && slot.is_dirty()
            && (!only_later || (0..=timestamp).contains(&slot.timestamp))
            && let Some(old) = &mut slot.value
            && old.len() == new.len()
        {
            old.set(new);
            slot.used = true;
            slot.timestamp = timestamp;
            self.pending.replace_context(pending_position, position, context);
            return true;
        }
        false
    }

    /// Like `put`, and adds the update to the record cache with the row's previous value.
    pub(crate) fn put_pending(
        &mut self,
        database: &dyn Database,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: i64,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        self.lingering.remove(key);
        let read = |table: &Self| {
            let mut out = Vec::new();
            Ok::<_, crate::StateError>(table.read(database, key, &mut out)?.map(|time| (out, time)))
        };
        let (position, is_unread) = match self.overlay.look_up(key) {
            Ok(position) => (position, false),
            Err(hash) if self.groups.hints(key).is_complete => (self.insert_clean((key, hash), None, true), false),
            Err(hash) if value.is_some() && !self.keeps_old_values => {
                (self.insert_clean((key, hash), None, false), true)
            }
            Err(hash) => {
                let found = read(self)?;
                let row = found.as_ref().map(|(value, time)| (value.as_slice(), *time));
                (self.insert_clean((key, hash), row, found.is_none()), false)
            }
        };
        // The earlier put skipped reading the previous value. A deletion needs that value, because a row that is
        // created and deleted between two flushes must not produce a tombstone.
        if value.is_none()
            && let Some(pending_position) = self
                .overlay
                .slot(position)
                .and_then(|(_, slot)| slot.pending_position())
            && self.pending.is_unread(pending_position)
        {
            let found = read(self)?.map(|(value, time)| (Value::from(value.as_slice()), time));
            self.pending.set_old(pending_position, found);
        }
        let Some((_, slot)) = self.overlay.slot_mut(position) else {
            return Ok(());
        };
        let new = value.map_or(0, <[u8]>::len);
        if let Some(pending_position) = slot.pending_position() {
            self.pending.grow(new, slot.value().map_or(0, <[u8]>::len));
            self.pending.replace_context(pending_position, position, context);
        } else {
            let old = slot.value.clone().map(|value| (value, slot.timestamp));
            let old_bytes = old.as_ref().map_or(0, |(value, _)| value.len());
            self.pending.grow(2 * key.len() + old_bytes + new + UPDATE_BYTES, 0);
            let old = if is_unread {
                OldValue::Unread
            } else {
                OldValue::Known(old)
            };
            slot.set_pending_position(Some(self.pending.add(position, old, context)));
        }
        slot.cached = true;
        self.write_row(position, value, timestamp);
        Ok(())
    }

    fn write_row(&mut self, position: usize, value: Option<&[u8]>, timestamp: i64) {
        let Some((key, slot)) = self.overlay.slot_mut(position) else {
            return;
        };
        let replaced = row_bytes(key, slot.value());
        let written = row_bytes(key, value);
        self.bytes = (self.bytes + written).saturating_sub(replaced);
        self.dirty_bytes += written + commit_bytes(key, value);
        if slot.is_dirty() {
            self.dirty_bytes -= replaced + commit_bytes(key, slot.value());
        } else {
            if slot.change == Change::None {
                self.dirty.push(position);
            }
            slot.change = Change::Dirty;
            if let Some(ordered) = &mut self.ordered {
                ordered.insert(key.into(), position);
            }
        }
        let is_visible = || value.is_some() || self.lingering.get(key).is_some();
        if slot.value.is_some() != value.is_some() {
            self.groups.record_change(key, value.map(|_| position));
            if let Some(by_time) = &mut self.by_time {
                by_time.record_change(key, is_visible(), self.clean_budget_bytes);
            }
        }
        // This includes the deletion of a row that was not in the overlay.
        if !self.known_ranges.is_empty() {
            self.known_ranges
                .record_write(key, is_visible(), self.clean_budget_bytes);
        }
        slot.used = true;
        slot.timestamp = timestamp;
        slot.set(value);
    }

    /// Replaces the value of the row of an update that is being flushed from the record cache.
    pub(crate) fn rewrite(&mut self, update: &PendingUpdate, value: &[u8], timestamp: i64) {
        self.write_row(update.row, Some(value), timestamp);
    }

    /// Returns the positions of the cached updates, least recently updated first.
    pub(crate) fn pending_order(&self) -> Vec<u32> {
        self.pending.order()
    }

    /// Removes an update from the record cache.
    pub(crate) fn take_pending(&mut self, position: u32) -> Option<PendingUpdate> {
        let update = self.pending.take(position)?;
        if let Some((_, slot)) = self.overlay.slot_mut(update.row) {
            slot.set_pending_position(None);
        }
        Some(update)
    }

    fn slot(&self, key: &[u8]) -> Option<&Slot> {
        let position = self.overlay.position(key)?;
        self.overlay.slot(position).map(|(_, slot)| slot)
    }

    /// Returns whether Kafka Streams' record cache would hold the row. That cache holds a row from the first time that
    /// the row is read or written through the cache.
    pub(crate) fn is_cached(&self, key: &[u8]) -> bool {
        self.slot(key).is_some_and(|slot| slot.cached) || self.lingering.get(key).is_some()
    }

    /// Handles a row that had expired when the record cache flushed it. It stays visible only through the cache.
    pub(crate) fn expire(&mut self, key: &[u8], budget_bytes: usize) {
        let row = self.slot(key).and_then(|slot| slot.row(self.timestamped));
        if let Some(row) = row {
            self.lingering.add(key, row, budget_bytes);
        }
        self.put(key, None, -1);
        // Cancel the deletion above. The row need not be written, and a deletion would hide the lingering row.
        let Some((key, slot)) = self.overlay.position(key).and_then(|at| self.overlay.slot_mut(at)) else {
            return;
        };
        // `put` may have cancelled the write already.
        if !slot.is_dirty() {
            return;
        }
        slot.change = Change::Cancelled;
        self.dirty_bytes -= row_bytes(key, None) + commit_bytes(key, None);
        if let Some(ordered) = &mut self.ordered {
            ordered.remove(key);
        }
    }

    /// Returns the expired segments that still have rows in the record cache.
    pub(crate) fn lingering_segments(&self) -> Vec<i64> {
        self.lingering.prefixes().into_iter().map(i64::from_be_bytes).collect()
    }

    /// Deletes a row from the store but not from the record cache. If the row has a pending update, the update stays,
    /// and its old value becomes `None`. If the row is only cached, it remains visible as a lingering row.
    pub(crate) fn delete_beneath_cache(&mut self, key: &[u8], budget_bytes: usize) {
        let slot = self.slot(key);
        if let Some(pending_position) = slot.and_then(Slot::pending_position) {
            self.pending.set_old(pending_position, None);
            return;
        }
        let held = slot.filter(|slot| slot.cached);
        if let Some(row) = held.and_then(|slot| slot.row(self.timestamped)) {
            self.lingering.add(key, row, budget_bytes);
        }
        self.put(key, None, -1);
    }

    /// Marks a row as read through the record cache. Returns `false` if it was already cached.
    pub(crate) fn enter_cache(&mut self, key: &[u8]) -> bool {
        if self.is_cached(key) {
            return false;
        }
        if let Some((_, slot)) = self.overlay.position(key).and_then(|at| self.overlay.slot_mut(at)) {
            slot.cached = true;
        }
        true
    }

    pub(crate) fn pending_is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(crate) fn pending_count(&self) -> usize {
        self.pending.len()
    }

    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending.bytes()
    }

    /// Copies the current key and value of an update's row. Returns the row's timestamp, or `None` if it is deleted.
    pub(crate) fn copy_update(
        &mut self,
        update: &PendingUpdate,
        key: &mut Vec<u8>,
        value: &mut Vec<u8>,
    ) -> Option<i64> {
        key.clear();
        key.extend_from_slice(self.overlay.key(update.row));
        self.copy_value(update.row, value)
    }

    fn row_at(&self, position: usize) -> Option<ScannedRow> {
        let row = self.overlay.scanned_row(position);
        row.or_else(|| self.lingering_row(self.overlay.key(position)))
    }

    /// Returns a row that is deleted from the store but still in the record cache.
    fn lingering_row(&self, key: &[u8]) -> Option<ScannedRow> {
        Some(self.decode(key, self.lingering.get(key)?))
    }

    fn decode(&self, key: &[u8], row: &[u8]) -> ScannedRow {
        let (value, timestamp) = self.value_and_timestamp(row);
        ScannedRow::new(key, value, timestamp)
    }

    fn value_and_timestamp<'r>(&self, row: &'r [u8]) -> (&'r [u8], i64) {
        match row.split_first_chunk::<8>() {
            Some((time, value)) if self.timestamped => (value, i64::from_be_bytes(*time)),
            _ => (row, -1),
        }
    }

    /// Drops the rows whose key is below `expired`. If the table is over its budget, also evicts the rows that were not
    /// used since the last sweep, and then the oldest rows (second-chance eviction).
    fn sweep(&mut self, expired: &[u8]) {
        let is_over_budget = self.bytes + self.groups.bytes() > self.budget_bytes();
        // A quarter is left free, so that the next commit need not sweep again.
        let budget = (self.budget_bytes() / 4 * 3).saturating_sub(self.groups.bytes());
        let mut excess = if is_over_budget {
            self.overlay.used_bytes(expired).saturating_sub(budget)
        } else {
            0
        };
        let mut bytes = 0;
        let (lingering, groups, timestamped) = (&mut self.lingering, &mut self.groups, self.timestamped);
        self.overlay.retain(|key, slot| {
            if key < expired {
                if let Some(row) = slot.row(timestamped).filter(|_| slot.cached) {
                    lingering.add(key, row, self.clean_budget_bytes);
                }
                return false;
            }
            let cost = row_bytes(key, slot.value());
            let keep = !is_over_budget || (std::mem::take(&mut slot.used) && excess == 0);
            if keep {
                bytes += cost;
            } else {
                excess = excess.saturating_sub(cost);
                groups.record_eviction(key);
            }
            keep
        });
        groups.sweep(expired);
        self.bytes = bytes;
    }

    /// Records that the database has no keys from `prefix` onwards. `None` means that any key may be in the database.
    pub(crate) fn set_unstored_from(&mut self, prefix: Option<[u8; 8]>) {
        self.groups.set_unstored_from(prefix);
    }
}

impl HeldRows for Table {
    fn put(&mut self, key: &[u8], value: Option<&[u8]>, timestamp: i64) {
        let hints = self.groups.hints(key);
        let position = match self.overlay.look_up_with_hint(hints.position, key) {
            Ok(position) => position,
            // The previous value does not matter, because it is overwritten immediately.
            Err(hash) => self.insert_clean((key, hash), None, hints.is_complete),
        };
        self.write_row(position, value, timestamp);
        if value.is_none() {
            self.cancel_unstored_write(position);
        }
    }

    fn get(&mut self, database: &dyn Database, key: &[u8], out: &mut Vec<u8>) -> Result<Option<i64>> {
        match self.get_cached(key, out) {
            Ok(found) => Ok(found),
            Err(hash) => self.fetch(database, (key, hash), out),
        }
    }

    fn page(
        &mut self,
        database: &dyn Database,
        range: KeyRange<'_>,
        reverse: bool,
        max_rows: usize,
    ) -> Result<Vec<ScannedRow>> {
        self.scan_page(database, range, reverse, max_rows)
    }

    fn rows_of_key(
        &mut self,
        database: &dyn Database,
        mut group: KeyInSegment<'_>,
        times: &Times,
        reverse: bool,
    ) -> Result<Option<Vec<ScannedRow>>> {
        let end = group.end;
        self.rows_of_key(database, group.row_key(), times, end, reverse)
    }

    fn visit_rows_of_key(
        &mut self,
        database: &dyn Database,
        mut group: KeyInSegment<'_>,
        times: &Times,
        reverse: bool,
        f: RowVisitor<'_>,
    ) -> Result<bool> {
        let end = group.end;
        self.visit_rows_of_key(database, (group.row_key(), end), times, reverse, f)
    }

    fn set_unstored_from(&mut self, segment: i64) {
        self.set_unstored_from(Some(segment.to_be_bytes()));
    }

    /// Skips the rows whose key is below `expired`. Sorts the other rows by key if the batch prefers sorted rows.
    fn write(&mut self, batch: &mut dyn BatchWriter, expired: Option<&[u8]>) {
        let overlay = &self.overlay;
        let end = expired.unwrap_or_default();
        let is_written = |position: &usize| {
            let row = overlay.slot(*position);
            row.is_some_and(|(key, slot)| slot.is_dirty() && key >= end)
        };
        let mut written: Vec<usize> = self.dirty.iter().copied().filter(is_written).collect();
        if batch.prefers_sorted_rows() {
            overlay.sort(&mut written);
        }
        for position in written {
            let Some((key, slot)) = overlay.slot(position) else {
                continue;
            };
            match slot.value() {
                Some(value) if self.timestamped => batch.put(self.family, key, &slot.timestamp.to_be_bytes(), value),
                Some(value) => batch.put(self.family, key, &[], value),
                None if slot.unstored => {}
                None => batch.delete(self.family, key),
            }
        }
    }

    fn committed(&mut self, expired: Option<&[u8]>) {
        let drops_deleted = self.drops_deleted_rows();
        for position in self.dirty.drain(..) {
            let Some((key, slot)) = self.overlay.slot_mut(position) else {
                continue;
            };
            let is_deleted = slot.value.is_none();
            if slot.is_dirty() {
                slot.unstored = is_deleted;
            }
            // Each record of a session leaves a deleted row, which would displace the live ones.
            let is_gone = is_deleted && drops_deleted && (slot.unstored || !slot.cached);
            let should_evict = slot.change == Change::DirtyThenEvict || is_gone;
            slot.change = Change::None;
            if should_evict && slot.pending_position().is_none() {
                self.bytes = self.bytes.saturating_sub(row_bytes(key, slot.value()));
                self.overlay.remove(position);
            }
        }
        self.overlay.dirty_list_cleared();
        self.prefetched.clear();
        self.dirty_bytes = 0;
        (self.ordered, self.exhausted) = (None, None);
        let is_over_budget = self.bytes + self.groups.bytes() > self.budget_bytes();
        // A sweep moves rows. Pending updates refer to their rows by position, so sweep only if there are none.
        if self.pending.is_empty() && (expired.is_some() || is_over_budget) {
            self.sweep(expired.unwrap_or_default());
        }
    }

    fn reset(&mut self) {
        self.overlay.clear();
        self.prefetched.clear();
        self.pending.clear();
        self.lingering.clear();
        self.groups.clear();
        self.by_time = None;
        self.known_ranges = KnownRanges::default();
        self.dirty.clear();
        (self.ordered, self.exhausted) = (None, None);
        self.dirty_bytes = 0;
        self.bytes = 0;
    }

    fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Includes the updates in the record cache, and unwritten rows with their copies in the batch and the memtable.
    fn dirty_bytes(&self) -> usize {
        self.dirty_bytes + self.pending_bytes() + 3 * self.decoded.unwritten_bytes
    }

    fn set_clean_budget(&mut self, bytes: usize) {
        self.clean_budget_bytes = bytes;
    }
}

#[cfg(test)]
mod growth_tests;
#[cfg(test)]
mod tests;
