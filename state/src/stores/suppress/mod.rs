//! The buffer of `suppress`. It holds the newest update of each key, in the order in which the updates will be emitted.
//!
//! That order is given by a key's *buffer time*, which its first buffered update sets and later updates keep. Each key
//! has two rows. The *index row* `0 ++ key` holds the buffer time. The row `1 ++ buffer time(8) ++ key` holds the
//! update in changelog format. An update's *prior* value is the key's value before its first buffered update. The
//! number and the size of the updates are computed once after opening, and are then maintained incrementally.
pub(super) mod rekey;
mod restore;
pub(crate) mod value;

use std::cell::{Cell, RefCell};
use std::collections::{HashSet, VecDeque};
use std::hash::BuildHasherDefault;
use std::ops::Bound;
use std::rc::Rc;

use rustc_hash::{FxHashMap, FxHasher};

pub(crate) use restore::restore;
pub(crate) use value::{BufferValue, Values, encode};

use crate::database::next_page_rows;
use crate::format::keys::sortable;
use crate::format::small_bytes::Key;
use crate::rows::held::HeldRows;
use crate::rows::table::ScannedRow;
use crate::stores::core::Core;
use crate::stores::key_value::Scan;
use crate::{Headers, RecordContext, Result, SourceRecord, StateError, StoreIndex, UpdateContext};

pub(super) const INDEX: u8 = 0;
const ROW: u8 = 1;
const ROW_PREFIX_BYTES: usize = 9;
/// The changelog record header that identifies the format.
const FORMAT: (&str, &[u8]) = ("v", &[3]);

/// The size of a suppression buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BufferTotals {
    /// Number of keys.
    pub records: u64,
    /// The total size of the buffered updates, as Kafka Streams estimates it.
    pub bytes: u64,
}

/// An update evicted from the buffer.
pub struct Evicted<'a> {
    /// Key bytes.
    pub key: &'a [u8],
    /// The value after the newest update, or `None` for a deletion.
    pub new: Option<&'a [u8]>,
    /// The value before the newest update.
    pub old: Option<&'a [u8]>,
    /// The context of the input record that caused the newest update.
    pub context: &'a RecordContext,
}
millstream_record::opaque_debug!(Evicted<'a>);

#[derive(Clone, Copy)]
struct BufferSummary {
    totals: BufferTotals,
    /// A lower bound for the times of the rows, or `i64::MAX` if there are none.
    earliest: i64,
    /// The `Core::generation` at which this was computed. Discarding uncommitted writes changes the generation.
    generation: u64,
}

#[derive(Default)]
struct Buffers {
    index: Vec<u8>,
    row: Vec<u8>,
    time: Vec<u8>,
    before: Vec<u8>,
    after: Vec<u8>,
}

/// The keys whose newest state has not been written to the changelog.
#[derive(Default)]
struct UnloggedKeys {
    keys: HashSet<Key, BuildHasherDefault<FxHasher>>,
    /// The key that changed last, if `has_last`. Often it is the only changed key, and then `keys` is not needed.
    last: Vec<u8>,
    has_last: bool,
    /// The row of `last`, if the last operation on it was a put.
    row: Option<Vec<u8>>,
}

impl UnloggedKeys {
    fn add(&mut self, key: &[u8], row: Option<&[u8]>) {
        match (row, &mut self.row) {
            (Some(row), Some(known)) => {
                known.clear();
                known.extend_from_slice(row);
            }
            (row, known) => *known = row.map(Into::into),
        }
        if self.has_last && self.last == key {
            return;
        }
        if self.has_last && !self.keys.contains(&*self.last) {
            self.keys.insert(self.last.as_slice().into());
        }
        self.last.clear();
        self.last.extend_from_slice(key);
        self.has_last = true;
    }

    fn clear(&mut self) {
        self.keys.clear();
        self.has_last = false;
    }
}

/// A buffer of the latest suppressed update per key.
pub struct SuppressBuffer {
    core: Rc<Core>,
    summary: Cell<Option<BufferSummary>>,
    evicts_prior: Cell<bool>,
    /// If `evicts_prior` is set, the row key of the update that is being forwarded. `prior` treats that update as
    /// already emitted, so that downstream operators read its new value.
    forwarding_row_key: RefCell<Vec<u8>>,
    /// The row key at which a scan starts. Many rows can share a time, so starting at a time would rescan removed rows.
    from: RefCell<Vec<u8>>,
    unlogged: RefCell<UnloggedKeys>,
    /// By key, the raw input record of each update whose context has one. It is not stored in a row or the changelog.
    sources: RefCell<FxHashMap<Key, Rc<SourceRecord>>>,
    buffers: RefCell<Buffers>,
    format: Headers,
}
millstream_record::opaque_debug!(SuppressBuffer);

impl SuppressBuffer {
    pub(crate) fn new(core: Rc<Core>) -> Self {
        Self {
            core,
            summary: Cell::new(None),
            evicts_prior: Cell::new(false),
            forwarding_row_key: RefCell::default(),
            from: RefCell::default(),
            unlogged: RefCell::default(),
            sources: RefCell::default(),
            buffers: RefCell::default(),
            format: rekey::headers(),
        }
    }

    /// Index among the stores of the task.
    pub fn index(&self) -> StoreIndex {
        self.core.index
    }

    /// Name of the store.
    pub fn name(&self) -> &str {
        &self.core.spec.name
    }

    /// Returns the buffer's size.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn totals(&self) -> Result<BufferTotals> {
        Ok(self.summary()?.totals)
    }

    /// Adds an update with the buffer time `time`. If the key is already buffered, the new update replaces the buffered
    /// update, but the key keeps its buffer time and its prior value.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn put(
        &self,
        key: &[u8],
        time: i64,
        new: Option<&[u8]>,
        old: Option<&[u8]>,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        self.put_update(key, (time, false), (new, old), context)
    }

    /// Like `put`, but saves a lookup if all updates of the key have the same `time`, as the updates of a window do.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn put_at_time_of_key(
        &self,
        key: &[u8],
        time: i64,
        new: Option<&[u8]>,
        old: Option<&[u8]>,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        self.put_update(key, (time, true), (new, old), context)
    }

    fn put_update(
        &self,
        key: &[u8],
        (time, has_fixed_time): (i64, bool),
        (new, old): (Option<&[u8]>, Option<&[u8]>),
        context: &dyn UpdateContext,
    ) -> Result<()> {
        let mut summary = self.summary()?;
        let mut buffers = self.buffers.take();
        let Buffers {
            index,
            row,
            time: stored_time,
            before,
            after,
        } = &mut buffers;
        row_key(time, key, row);
        let mut time = time;
        let mut is_buffered = has_fixed_time && self.core.get(row, before)?.is_some();
        if !is_buffered {
            index_key(key, index);
        }
        if !is_buffered && self.core.get(index, stored_time)?.is_some() {
            is_buffered = true;
            time = self.time(stored_time)?;
            row_key(time, key, row);
            self.core.get(row, before)?;
        }
        let prior = if is_buffered {
            let value = self.parse(before)?;
            summary.totals.bytes = summary.totals.bytes.saturating_sub(value.size(key));
            value.values.prior
        } else {
            summary.totals.records += 1;
            old
        };
        after.clear();
        let values = Values { prior, old, new };
        let context = context.to_record_context();
        encode(&context, values, time, after);
        self.core.admit_untimed(key, after, Some(&self.format))?;
        summary.totals.bytes += values.size_with(key, &context);
        summary.earliest = summary.earliest.min(time);
        {
            let mut table = self.core.table.borrow_mut();
            if !is_buffered {
                table.put(index, Some(&time.to_be_bytes()), -1);
                let mut from = self.from.borrow_mut();
                if *row < *from {
                    from.clone_from(row);
                }
            }
            table.put(row, Some(after), -1);
        }
        if let Some(source) = context.source {
            self.sources.borrow_mut().insert(key.into(), source);
        }
        self.mark_unlogged(key, Some(after));
        self.summary.set(Some(summary));
        self.buffers.replace(buffers);
        Ok(())
    }

    /// Reads the key's value from before its buffered updates into `out`. Returns `Some(true)` if there was such a
    /// value, `Some(false)` if there was none, and `None` if the key is not buffered.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn prior(&self, key: &[u8], out: &mut Vec<u8>) -> Result<Option<bool>> {
        let (mut key_buffer, mut found) = (Vec::new(), Vec::new());
        index_key(key, &mut key_buffer);
        if self.core.get(&key_buffer, &mut found)?.is_none() {
            return Ok(None);
        }
        row_key(self.time(&found)?, key, &mut key_buffer);
        if *self.forwarding_row_key.borrow() == key_buffer {
            return Ok(None);
        }
        self.core.get(&key_buffer, &mut found)?;
        out.clear();
        let value = self.parse(&found)?;
        Ok(Some(
            value.values.prior.map(|prior| out.extend_from_slice(prior)).is_some(),
        ))
    }

    /// Passes updates to `f` and removes them, oldest first, while `should_evict` returns `true` for the next buffer
    /// time and the buffer's size. While `f` runs, the buffer is not borrowed, and downstream operators can look up the
    /// update.
    ///
    /// # Errors
    /// Propagates errors from the database and `f`. The entry then stays buffered.
    pub fn evict_while<E: From<StateError>>(
        &self,
        mut should_evict: impl FnMut(i64, BufferTotals) -> bool,
        mut f: impl FnMut(Evicted<'_>) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let mut page = VecDeque::new();
        // Start with a small page: a bounded buffer usually evicts one row, and stops at the second row.
        let mut page_rows = 2;
        loop {
            let mut summary = self.summary()?;
            if !should_evict(summary.earliest, summary.totals) {
                return Ok(());
            }
            if page.is_empty() {
                page.extend(self.page(page_rows)?);
                page_rows = next_page_rows(page_rows, page.iter().map(|row: &ScannedRow| row.value.len()));
            }
            let Some(first): Option<&ScannedRow> = page.front() else {
                summary.earliest = i64::MAX;
                self.summary.set(Some(summary));
                return Ok(());
            };
            let value = self.parse(&first.value)?;
            if value.time > summary.earliest {
                // `earliest` was the time of a row that has been removed. Raise it, and call `should_evict` again.
                summary.earliest = value.time;
                self.summary.set(Some(summary));
                continue;
            }
            let key = first.key.get(ROW_PREFIX_BYTES..).unwrap_or_default();
            let source = self.sources.borrow().get(key).cloned();
            if self.evicts_prior.get() {
                first.key[..].clone_into(&mut self.forwarding_row_key.borrow_mut());
            }
            let forwarded = f(Evicted {
                key,
                new: value.values.new,
                old: if self.evicts_prior.get() {
                    value.values.prior
                } else {
                    value.values.old
                },
                context: &RecordContext {
                    source,
                    ..value.origin.context()
                },
            });
            self.forwarding_row_key.borrow_mut().clear();
            forwarded?;
            self.remove(key, &first.key, value.size(key))?;
            page.pop_front();
        }
    }

    /// Makes [`Evicted::old`] the value before the first buffered update, which is the last value that was emitted.
    pub fn evict_prior_values(&self) {
        self.evicts_prior.set(true);
    }

    /// Returns a lower bound for the buffer times of the updates. `i64::MAX` means that the buffer is empty.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn earliest(&self) -> Result<i64> {
        Ok(self.summary()?.earliest)
    }

    /// Returns the record timestamp of the update that will be emitted last, or -1 if the buffer is empty.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn last_timestamp(&self) -> Result<i64> {
        let (lo, hi) = ([ROW], [ROW + 1]);
        let last = self
            .core
            .page((Bound::Included(&lo[..]), Bound::Excluded(&hi[..])), true, 1)?;
        last.first()
            .map_or(Ok(-1), |row| Ok(self.parse(&row.value)?.origin.context().timestamp))
    }

    /// Writes the newest state of each changed key to the changelog. This must be called for every commit.
    ///
    /// # Errors
    /// Propagates errors from the database and the changelog.
    pub fn log_changes(&self) -> Result<()> {
        self.summary()?;
        let mut unlogged = self.unlogged.take();
        let logged = self.log_all(&mut unlogged);
        unlogged.clear();
        self.unlogged.replace(unlogged);
        logged
    }

    fn log_all(&self, unlogged: &mut UnloggedKeys) -> Result<()> {
        if !unlogged.has_last {
            return Ok(());
        }
        if unlogged.keys.is_empty()
            && let Some(row) = &unlogged.row
        {
            return self.core.log_untimed(&unlogged.last, Some(row), Some(&self.format));
        }
        unlogged.keys.insert(unlogged.last.as_slice().into());
        let mut keys: Vec<&Key> = unlogged.keys.iter().collect();
        keys.sort_unstable();
        let (mut key_buffer, mut found) = (Vec::new(), Vec::new());
        for key in keys {
            index_key(key, &mut key_buffer);
            if self.core.get(&key_buffer, &mut found)?.is_none() {
                self.core.log_untimed(key, None, None)?;
                continue;
            }
            row_key(self.time(&found)?, key, &mut key_buffer);
            self.core.get(&key_buffer, &mut found)?;
            self.core.log_untimed(key, Some(&found), Some(&self.format))?;
        }
        Ok(())
    }

    /// Reads the next updates in emission order.
    fn page(&self, rows: usize) -> Result<Vec<ScannedRow>> {
        let from = self.from.borrow();
        let hi = [ROW + 1];
        self.core
            .page((Bound::Included(&from), Bound::Excluded(&hi[..])), false, rows)
    }

    fn remove(&self, key: &[u8], row: &[u8], bytes: u64) -> Result<()> {
        let mut summary = self.summary()?;
        summary.totals.records = summary.totals.records.saturating_sub(1);
        summary.totals.bytes = summary.totals.bytes.saturating_sub(bytes);
        let mut buffers = self.buffers.take();
        index_key(key, &mut buffers.index);
        {
            let mut table = self.core.table.borrow_mut();
            table.put(&buffers.index, None, -1);
            table.put(row, None, -1);
        }
        {
            // The removed row was the first, so advance the lower bound past it.
            let mut from = self.from.borrow_mut();
            row.clone_into(&mut from);
            from.push(0);
        }
        self.buffers.replace(buffers);
        // The map is usually empty, so avoid hashing the key.
        if !self.sources.borrow().is_empty() {
            self.sources.borrow_mut().remove(key);
        }
        self.mark_unlogged(key, None);
        if summary.totals.records == 0 {
            summary.earliest = i64::MAX;
        }
        self.summary.set(Some(summary));
        Ok(())
    }

    /// Records that the next `log_changes` must log this key. `row` is the key's encoded update, if it has one.
    fn mark_unlogged(&self, key: &[u8], row: Option<&[u8]>) {
        if self.core.spec.logging {
            self.unlogged.borrow_mut().add(key, row);
        }
    }

    /// Returns the totals, recounting them if uncommitted writes were discarded.
    fn summary(&self) -> Result<BufferSummary> {
        let generation = self.core.generation();
        if let Some(summary) = self.summary.get()
            && summary.generation == generation
        {
            return Ok(summary);
        }
        self.unlogged.borrow_mut().clear();
        self.sources.borrow_mut().clear();
        let mut summary = BufferSummary {
            totals: BufferTotals { records: 0, bytes: 0 },
            earliest: i64::MAX,
            generation,
        };
        let (lo, hi): (Rc<[u8]>, Rc<[u8]>) = ([ROW].into(), [ROW + 1].into());
        for found in Scan::new(Rc::clone(&self.core), Bound::Included(lo), Bound::Excluded(hi), false) {
            let found = found?;
            let value = self.parse(&found.value)?;
            summary.totals.records += 1;
            summary.totals.bytes += value.size(found.key.get(ROW_PREFIX_BYTES..).unwrap_or_default());
            summary.earliest = summary.earliest.min(value.time);
        }
        row_key(summary.earliest, &[], &mut self.from.borrow_mut());
        self.summary.set(Some(summary));
        Ok(summary)
    }

    fn parse<'a>(&self, bytes: &'a [u8]) -> Result<BufferValue<'a>> {
        BufferValue::parse(bytes).ok_or_else(|| self.core.malformed())
    }
    fn time(&self, bytes: &[u8]) -> Result<i64> {
        time_of_index(bytes).ok_or_else(|| self.core.malformed())
    }
}

fn index_key(key: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.push(INDEX);
    out.extend_from_slice(key);
}
fn row_key(time: i64, key: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.push(ROW);
    out.extend_from_slice(&sortable(time));
    out.extend_from_slice(key);
}
fn time_of_index(bytes: &[u8]) -> Option<i64> {
    bytes.try_into().ok().map(i64::from_be_bytes)
}
