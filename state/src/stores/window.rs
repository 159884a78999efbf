//! The window store.
use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::Bound;
use std::rc::Rc;

use crate::format::keys::{Suffix, hash_of};
use crate::format::{PREFIX_BYTES, suffix_bytes};
use crate::rows::segments::Segments;
use crate::rows::table::{ScannedRow, Ties};
use crate::rows::window_list::WindowList;
use crate::stores::closed::ClosedScan;
use crate::stores::core::{CachedUpdate, Core};
use crate::stores::key_value::Scan;
use crate::{Headers, Rekeying, Result, StoreBackend, StoreKind, UpdateContext};

/// Defines the methods that window and session stores have in common, for a type with the fields `core` and `segments`.
/// These methods are already public as inherent methods of both types, so moving them to a trait would break the API.
///
/// The time of a row is the start of its window or the end of its session.
macro_rules! segmented_store_methods {
    () => {
        /// Index among the stores of the task.
        pub fn index(&self) -> $crate::StoreIndex {
            self.core.index
        }

        /// Name of the store.
        pub fn name(&self) -> &str {
            &self.core.spec.name
        }

        /// Returns the highest row time that was written, or -1.
        pub fn observed_time(&self) -> i64 {
            self.core.max_timestamp_ms()
        }

        /// Returns the earliest row time that is still readable if the highest row time written is `max_timestamp_ms`.
        pub fn readable_from(&self, max_timestamp_ms: i64) -> i64 {
            self.segments.readable_from(max_timestamp_ms)
        }

        /// Like [`readable_from`](Self::readable_from), but includes expired rows whose segment is not deleted yet.
        pub fn kept_from(&self, max_timestamp_ms: i64) -> i64 {
            self.segments.kept_from(max_timestamp_ms)
        }

        /// Returns whether the store keeps record headers with its rows.
        pub fn keeps_headers(&self) -> bool {
            self.core.spec.keeps_headers()
        }

        /// Returns whether the record cache is enabled. If so, only `flush_cache` may forward the updates.
        pub fn is_cached(&self) -> bool {
            self.core.is_cached()
        }

        /// Returns whether the record cache is over its budget. If so, the caller should flush it soon.
        pub fn cache_is_full(&self) -> bool {
            self.core.cache_is_full()
        }

        /// Like [`flush_cache`](Self::flush_cache), but first calls `refresh`, which may replace each value.
        pub fn flush_refreshed(
            &self,
            refresh: Option<$crate::Refresh<'_>>,
            f: &mut dyn FnMut(CachedUpdate<'_>) -> Result<()>,
        ) -> Result<()> {
            self.segments.flush(&self.core, Some(f), refresh).map(|_| ())
        }

        /// Logs every cached update without forwarding, including rows created and deleted since the last flush.
        /// Returns the number of expired rows, which count as dropped records.
        ///
        /// # Errors
        /// Propagates errors from the database and the changelog.
        pub fn log_cache(&self) -> Result<u64> {
            self.segments.flush(&self.core, None, None)
        }
    };
}
pub(crate) use segmented_store_methods;

/// A window row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WindowRow {
    /// Key bytes.
    pub key: Rc<[u8]>,
    /// Start of the window, milliseconds since the epoch.
    pub start: i64,
    /// Value bytes.
    pub value: Rc<[u8]>,
    /// The time of the last update, or -1 if the store keeps no timestamps.
    pub timestamp: i64,
    /// The row's headers; empty if the store keeps none.
    pub headers: Headers,
}

/// A window store of raw bytes. A row older than the retention cannot be read, and is deleted with its segment.
pub struct WindowStore {
    core: Rc<Core>,
    segments: Segments,
    retain_duplicates: bool,
    order: Cell<RowOrder>,
}
millstream_record::opaque_debug!(WindowStore);

/// The order of multi-key scans. The rows of one key are always ordered by window start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RowOrder {
    /// As in Kafka Streams: a persistent store orders by key and then start, an in-memory store by start and then key.
    #[default]
    OfBackend,
    /// By start and then key, like the store that Kafka Streams uses for windows that are emitted when they close.
    ByStart,
    /// Like `ByStart`, but by key and then start if a key bound is given, as in Kafka Streams' key-indexed store.
    ByStartOverAllKeys,
}

impl WindowStore {
    pub(crate) fn new(core: Rc<Core>, segments: Segments) -> Self {
        let retain_duplicates = Rekeying::has_duplicates(&core.spec.kind);
        Self {
            core,
            segments,
            retain_duplicates,
            order: Cell::default(),
        }
    }

    segmented_store_methods!();

    /// Sets the order of multi-key scans for all handles of the store.
    pub fn set_order(&self, order: RowOrder) {
        self.order.set(order);
    }

    /// Length of a window.
    pub fn window_size_ms(&self) -> i64 {
        match self.core.spec.kind {
            StoreKind::Window { window_size_ms, .. } => window_size_ms,
            _ => 0,
        }
    }

    /// Hints that these `(key, window start)` pairs will be accessed next, in this order, so that their in-memory rows
    /// can be prefetched. Other windows can still be accessed. Returns `false` if the store ignores such hints.
    pub fn expect<'k>(&self, windows: impl Iterator<Item = (&'k [u8], i64)>) -> bool {
        let hash = |(key, start)| self.with_row_key(key, start, 0, |row_key| hash_of(row_key));
        self.core.announce_keys(windows.map(hash))
    }

    /// Like [`expect`](Self::expect), but also reads the rows that are not in memory from disk, in one batch.
    pub fn expect_reads<'k>(&self, windows: impl Iterator<Item = (&'k [u8], i64)> + Clone) -> bool {
        let is_used = self.expect(windows.clone());
        if is_used {
            self.core.prefetch(|visit| {
                windows.for_each(|(key, start)| self.with_row_key(key, start, 0, |row_key| visit(row_key)));
            });
        }
        is_used
    }

    /// Replaces `value` with the row's value and returns its timestamp, or `None` if there is no row.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn get(&self, key: &[u8], start: i64, value: &mut Vec<u8>) -> Result<Option<i64>> {
        Ok(self
            .get_with_headers(key, start, value)?
            .map(|(timestamp, _)| timestamp))
    }

    /// Like [`get`](Self::get), with the row's headers, which are empty if the store keeps none.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn get_with_headers(&self, key: &[u8], start: i64, value: &mut Vec<u8>) -> Result<Option<(i64, Headers)>> {
        value.clear();
        // This matches Kafka Streams for stores with duplicates. Its persistent store finds only the row with the
        // latest sequence number. Its in-memory store finds nothing, which sequence number 0 reproduces.
        let sequence = match self.core.spec.backend {
            StoreBackend::Persistent if self.retain_duplicates => self.core.row_sequence.get(),
            _ => 0,
        };
        self.with_row_key(key, start, sequence, |row_key| {
            if self.segments.is_visible(&self.core, start, row_key) {
                self.core.get_with_headers(row_key, value)
            } else {
                Ok(None)
            }
        })
    }

    /// Builds the row key `segment(8) ++ key ++ start(8) ++ sequence(4)`. Without the segment, it is the changelog key.
    fn with_row_key<T>(&self, key: &[u8], start: i64, sequence: i32, f: impl FnOnce(&mut [u8]) -> T) -> T {
        self.with_key_in(self.segments.id(start), key, (start, sequence), f)
    }

    /// Like `with_row_key`, but the caller supplies the segment.
    fn with_key_in<T>(
        &self,
        segment: i64,
        key: &[u8],
        (start, sequence): (i64, i32),
        f: impl FnOnce(&mut [u8]) -> T,
    ) -> T {
        let suffix = [&start.to_be_bytes()[..], &sequence.to_be_bytes()];
        self.core.with_row_key(segment, key, &suffix, f)
    }

    /// Writes a row, or deletes it if `value` is `None`. Without a record cache, the update is logged immediately.
    /// Returns `false` and drops the row if the window has expired.
    ///
    /// # Errors
    /// Propagates errors from the database and the changelog.
    pub fn put(
        &self,
        key: &[u8],
        value: Option<&[u8]>,
        start: i64,
        timestamp: i64,
        context: &dyn UpdateContext,
    ) -> Result<bool> {
        self.core.check_writable()?;
        let is_logged =
            self.core.needs_admission(key, value, context) && self.admit(key, value, (start, timestamp), context)?;
        if self.retain_duplicates && value.is_none() && self.core.spec.backend == StoreBackend::Persistent {
            // With duplicates, a deletion is only logged and does not advance the maximum timestamp. (Kafka Streams'
            // in-memory store does advance it.)
            self.log(key, None, start, context.timestamp(), context)?;
            return Ok(true);
        }
        let row_timestamp = if self.core.spec.kind.is_timestamped() {
            timestamp
        } else {
            -1
        };
        if self.core.is_cached() {
            self.core.cached_segments.add(self.segments.id(start));
            self.with_row_key(key, start, 0, |row_key| {
                self.core.put_cached(row_key, value, row_timestamp, context)
            })?;
            return Ok(true);
        }
        let segment = self.segments.segment_for_write(&self.core, start);
        let logged_at = if row_timestamp >= 0 && value.is_some() {
            timestamp
        } else {
            context.timestamp()
        };
        // Only log the update if the window has expired, or if it is a deletion in a store with duplicates.
        let Some(segment) = segment.filter(|_| value.is_some() || !self.retain_duplicates) else {
            self.log(key, value, start, logged_at, context)?;
            return Ok(segment.is_some());
        };
        let times = (start, self.next_sequence(&self.core.row_sequence));
        self.with_key_in(segment, key, times, |row_key| {
            self.core.put(row_key, value, row_timestamp)?;
            let logged = row_key.get_mut(PREFIX_BYTES..).unwrap_or_default();
            if let Some(number) = logged.last_chunk_mut() {
                *number = self.next_sequence(&self.core.log_sequence).to_be_bytes();
            }
            if is_logged {
                return Ok(());
            }
            self.core.log(logged, value, logged_at, context.headers())
        })?;
        Ok(true)
    }

    /// Fails if the changelog would reject the update. Returns whether the check has logged it; see [`Core::admit`].
    fn admit(
        &self,
        key: &[u8],
        value: Option<&[u8]>,
        (start, timestamp): (i64, i64),
        context: &dyn UpdateContext,
    ) -> Result<bool> {
        let has_timestamp = self.core.spec.kind.is_timestamped() && timestamp >= 0 && value.is_some();
        let logged_at = if has_timestamp { timestamp } else { context.timestamp() };
        // Advance a clone of the counter, so that a rejected update does not use up a sequence number.
        let sequence = self.next_sequence(&self.core.log_sequence.clone());
        self.with_row_key(key, start, sequence, |row_key| {
            let logged = row_key.get(PREFIX_BYTES..).unwrap_or_default();
            self.core.admit(logged, value, logged_at, context.headers())
        })
    }

    fn log(
        &self,
        key: &[u8],
        value: Option<&[u8]>,
        start: i64,
        timestamp: i64,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        self.with_row_key(key, start, self.next_sequence(&self.core.log_sequence), |row_key| {
            let logged = row_key.get(PREFIX_BYTES..).unwrap_or_default();
            self.core.log(logged, value, timestamp, context.headers())
        })
    }

    fn next_sequence(&self, sequence: &Cell<i32>) -> i32 {
        if !self.retain_duplicates {
            return 0;
        }
        sequence.set(sequence.get().wrapping_add(1) & i32::MAX);
        sequence.get()
    }

    /// Windows of one key with from <= start <= to, in order of start.
    pub fn fetch(self: &Rc<Self>, key: &[u8], from: i64, to: i64, reverse: bool) -> WindowRows {
        self.rows(Keys::of(key), from, to, reverse)
    }

    /// Like `fetch` in ascending order, replacing the list's contents. Does not allocate once the list is large enough.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn fetch_into(self: &Rc<Self>, key: &[u8], from: i64, to: i64, list: &mut WindowList) -> Result<()> {
        self.read_into(key, (from, to), false, list, &mut |_| false)
    }

    /// Like `fetch_into`, for a key with any number of windows. The list may get only some of them, or none, and the
    /// result supplies the others.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn fetch_first_into(
        self: &Rc<Self>,
        key: &[u8],
        from: i64,
        to: i64,
        list: &mut WindowList,
    ) -> Result<MoreWindows> {
        list.clear();
        let add = &mut |times: [i64; 2], value: &[u8], timestamp| {
            list.push(times, value, timestamp);
            true
        };
        if self
            .segments
            .visit_rows(&self.core, key, (from.max(0), to), false, add)?
        {
            return Ok(MoreWindows(None));
        }
        list.clear();
        Ok(MoreWindows(Some(Box::new(self.fetch(key, from, to, false)))))
    }

    /// Like `fetch_into`, newest first, stopping at the first window for which `is_last` is true.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn fetch_back_into(
        self: &Rc<Self>,
        key: &[u8],
        (from, to): (i64, i64),
        list: &mut WindowList,
        is_last: &mut dyn FnMut(i64) -> bool,
    ) -> Result<()> {
        self.read_into(key, (from, to), true, list, is_last)
    }

    fn read_into(
        self: &Rc<Self>,
        key: &[u8],
        (from, to): (i64, i64),
        reverse: bool,
        list: &mut WindowList,
        is_last: &mut dyn FnMut(i64) -> bool,
    ) -> Result<()> {
        let from = from.max(0);
        list.clear();
        let add = &mut |times: [i64; 2], value: &[u8], timestamp| {
            list.push(times, value, timestamp);
            !is_last(times[0])
        };
        if self.segments.visit_rows(&self.core, key, (from, to), reverse, add)? {
            return Ok(());
        }
        list.clear();
        for row in self.fetch(key, from, to, reverse) {
            let row = row?;
            list.push([row.start, 0], &row.value, row.timestamp);
            if is_last(row.start) {
                break;
            }
        }
        Ok(())
    }

    /// Returns the windows with `lo <= key <= hi` (`None` is unbounded) and `from <= start <= to`.
    pub fn fetch_range(
        self: &Rc<Self>,
        lo: Option<&[u8]>,
        hi: Option<&[u8]>,
        from: i64,
        to: i64,
        reverse: bool,
    ) -> WindowRows {
        self.rows(Keys::between(lo, hi), from, to, reverse)
    }

    /// Returns the windows of all keys with `from <= start <= to`, ordered by start and key. This is for an operator that
    /// emits windows when they close, and whose store retains no duplicates.
    pub fn fetch_closed(&self, from: i64, to: i64) -> ClosedScan {
        let readable = self.segments.readable_from(self.core.max_timestamp_ms());
        ClosedScan::new(&self.core, self.segments, Ties::ByKey, (from, to), readable)
    }

    /// All windows that can be read.
    pub fn all(self: &Rc<Self>, reverse: bool) -> WindowRows {
        self.rows(Keys { lo: None, hi: None }, 0, i64::MAX, reverse)
    }

    fn rows(&self, keys: Keys, from: i64, to: i64, reverse: bool) -> WindowRows {
        let from = from.max(0);
        let by_start = match (self.core.spec.backend, self.order.get()) {
            (StoreBackend::InMemory, _) | (_, RowOrder::ByStart) => true,
            (_, RowOrder::OfBackend) => false,
            (_, RowOrder::ByStartOverAllKeys) => keys.lo.is_none() && keys.hi.is_none(),
        };
        let by_key = keys.single().is_some() || !by_start;
        let readable = self.segments.readable_from(self.core.max_timestamp_ms());
        let scans = SegmentScans::new(&self.core, self.segments, keys, (from, to), readable, reverse);
        let rows = WindowRows {
            scans,
            from,
            to,
            sorted: None,
        };
        if by_key { rows } else { rows.by_start(reverse) }
    }

    /// Logs every cached update and passes it to `f`, in the order of the last update of each window. The key is
    /// `key ++ start(8) ++ seq(4)`.
    ///
    /// # Errors
    /// Propagates errors from the database, the changelog and `f`.
    pub fn flush_cache(&self, f: &mut dyn FnMut(CachedUpdate<'_>) -> Result<()>) -> Result<()> {
        self.flush_refreshed(None, f)
    }
}

/// A range of keys, both ends inclusive.
pub(crate) struct Keys {
    pub(crate) lo: Option<Rc<[u8]>>,
    pub(crate) hi: Option<Rc<[u8]>>,
}

impl Keys {
    pub(crate) fn between(lo: Option<&[u8]>, hi: Option<&[u8]>) -> Self {
        Self {
            lo: lo.map(Into::into),
            hi: hi.map(Into::into),
        }
    }

    fn of(key: &[u8]) -> Self {
        let key: Rc<[u8]> = key.into();
        Self {
            lo: Some(Rc::clone(&key)),
            hi: Some(key),
        }
    }

    fn single(&self) -> Option<&Rc<[u8]>> {
        self.lo.as_ref().filter(|_| self.lo == self.hi)
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.lo.as_deref().is_none_or(|lo| lo <= key) && self.hi.as_deref().is_none_or(|hi| key <= hi)
    }
}

/// Scans a key range segment by segment. Skips expired rows, unless they are still in the record cache.
pub(crate) struct SegmentScans {
    pub(crate) core: Rc<Core>,
    segments: Segments,
    ids: VecDeque<i64>,
    keys: Keys,
    times: (i64, i64),
    readable_from: i64,
    reverse: bool,
    suffix_bytes: usize,
    current: Option<Scan>,
}

impl SegmentScans {
    pub(crate) fn new(
        core: &Rc<Core>,
        segments: Segments,
        keys: Keys,
        (from, to): (i64, i64),
        readable_from: i64,
        reverse: bool,
    ) -> Self {
        let ids = segments.ids_to_scan(core, from, to, readable_from);
        // Expired rows are visible only through the record cache.
        let times = if core.is_cached() {
            (from, to)
        } else {
            (from.max(readable_from), to.min(core.max_timestamp_ms()))
        };
        Self {
            suffix_bytes: suffix_bytes(&core.spec.kind),
            core: Rc::clone(core),
            segments,
            ids,
            keys,
            times,
            readable_from,
            reverse,
            current: None,
        }
    }

    /// For a single key, returns its rows in this segment without a range scan. Returns `None` if a scan is needed.
    fn scan_from_memory(&self, segment: i64) -> Result<Option<Scan>> {
        let Some(key) = self.keys.single() else {
            return Ok(None);
        };
        let times = (Suffix::from_time(self.times.0), Suffix::to_time(self.times.1));
        let end = Suffix::to_time(self.segments.last_time(segment));
        let rows = self.core.rows_of_key((segment, key), &times, end, self.reverse)?;
        Ok(match rows {
            Some(rows) => Some(Scan::of(Rc::clone(&self.core), rows)),
            None if self.reverse => None,
            None => {
                (self.core.hot_key((segment, key), &times)?).map(|rows| Scan::of_hot_key(Rc::clone(&self.core), rows))
            }
        })
    }

    fn open(&self, segment: i64) -> Scan {
        let prefix = segment.to_be_bytes();
        let single = self.keys.single().is_some();
        let mut lo = [&prefix[..], self.keys.lo.as_deref().unwrap_or_default()].concat();
        if single {
            lo.extend_from_slice(&self.times.0.to_be_bytes());
        }
        let hi = match &self.keys.hi {
            Some(hi) => {
                let mut end = prefix.to_vec();
                let last_time = if single {
                    self.times.1.to_be_bytes()
                } else {
                    i64::MAX.to_be_bytes()
                };
                // A row key is `key ++ time`, so the row of a shorter key may sort after the rows of `hi`. So cut `hi`
                // before its first byte that is smaller than the first byte of the time, as Kafka Streams does.
                let kept = if single {
                    hi.len()
                } else {
                    hi.iter().take_while(|byte| **byte >= last_time[0]).count()
                };
                end.extend_from_slice(hi.get(..kept).unwrap_or_default());
                end.extend_from_slice(&last_time);
                end.resize(end.len() + self.suffix_bytes.saturating_sub(8).max(8), u8::MAX);
                if single {
                    Bound::Included(end.into())
                } else {
                    multi_key_upper_bound(&prefix, hi, end)
                }
            }
            None => Bound::Excluded((segment + 1).to_be_bytes()[..].into()),
        };
        Scan::new(Rc::clone(&self.core), Bound::Included(lo.into()), hi, self.reverse)
    }
}

/// Returns the upper bound of a scan over several keys. This is the larger of two bounds: `end`, which Kafka Streams
/// uses, and the key `hi` followed by the highest possible suffix.
fn multi_key_upper_bound(prefix: &[u8], hi: &[u8], end: Vec<u8>) -> Bound<Rc<[u8]>> {
    let mut plain = [prefix, hi].concat();
    plain.resize(plain.len() + 16, u8::MAX);
    Bound::Included(plain.max(end).into())
}

impl Iterator for SegmentScans {
    /// The record key, the two numbers that `split_row_key` returns, and the row.
    type Item = Result<(Rc<[u8]>, [i64; 2], ScannedRow)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let Some(scan) = &mut self.current else {
                let id = if self.reverse {
                    self.ids.pop_back()
                } else {
                    self.ids.pop_front()
                }?;
                match self.scan_from_memory(id) {
                    Ok(rows) => self.current = Some(rows.unwrap_or_else(|| self.open(id))),
                    Err(error) => return Some(Err(error)),
                }
                continue;
            };
            let found = match scan.next() {
                None => {
                    self.current = None;
                    continue;
                }
                Some(Err(error)) => return Some(Err(error)),
                Some(Ok(found)) => found,
            };
            let Some((key, times)) = split_row_key(&found.key, self.suffix_bytes) else {
                continue;
            };
            if self.keys.contains(key) {
                if times[0] < self.readable_from && !self.core.is_in_cache(&found.key) {
                    continue;
                }
                let key = self.keys.single().map_or_else(|| key.into(), Rc::clone);
                return Some(Ok((key, times, found)));
            }
        }
    }
}

/// Returns the record key in a row key, and `[start, sequence number]` for a window or `[end, start]` for a session.
pub(crate) fn split_row_key(row_key: &[u8], suffix_bytes: usize) -> Option<(&[u8], [i64; 2])> {
    let row = row_key.get(PREFIX_BYTES..)?;
    let (key, suffix) = row.split_at_checked(row.len().checked_sub(suffix_bytes)?)?;
    Some((key, Suffix::of(suffix).times(suffix_bytes)))
}

/// Windows of a range read.
pub struct WindowRows {
    scans: SegmentScans,
    from: i64,
    to: i64,
    sorted: Option<std::vec::IntoIter<Result<WindowRow>>>,
}
millstream_record::opaque_debug!(WindowRows);

impl WindowRows {
    /// Reads all rows and sorts them by start and then key.
    fn by_start(mut self, reverse: bool) -> Self {
        let mut rows: Vec<Result<WindowRow>> = std::iter::from_fn(|| self.advance()).collect();
        rows.sort_by(|a, b| match (a, b) {
            (Ok(a), Ok(b)) if reverse => (b.start, &b.key).cmp(&(a.start, &a.key)),
            (Ok(a), Ok(b)) => (a.start, &a.key).cmp(&(b.start, &b.key)),
            _ => std::cmp::Ordering::Equal,
        });
        self.sorted = Some(rows.into_iter());
        self
    }

    fn next_into(&mut self, list: &mut WindowList) -> Result<bool> {
        const LIST_BYTES: usize = 256 << 10;
        list.clear();
        let mut bytes = 0;
        while bytes < LIST_BYTES
            && let Some(row) = self.next().transpose()?
        {
            bytes += size_of::<WindowRow>() + row.value.len();
            list.push([row.start, 0], &row.value, row.timestamp);
        }
        Ok(bytes > 0)
    }

    fn advance(&mut self) -> Option<Result<WindowRow>> {
        loop {
            let (key, [start, _], found) = match self.scans.next()? {
                Ok(row) => row,
                Err(error) => return Some(Err(error)),
            };
            if (self.from..=self.to).contains(&start) {
                let ScannedRow { value, timestamp, .. } = found;
                let row = self.scans.core.value_and_headers(value);
                return Some(row.map(|(value, headers)| WindowRow {
                    key,
                    start,
                    value,
                    timestamp,
                    headers,
                }));
            }
        }
    }
}

impl Iterator for WindowRows {
    type Item = Result<WindowRow>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(sorted) = &mut self.sorted {
            return sorted.next();
        }
        self.advance()
    }
}

/// The windows that [`WindowStore::fetch_first_into`] has not read yet.
#[derive(Debug)]
pub struct MoreWindows(Option<Box<WindowRows>>);

impl MoreWindows {
    /// Whether the first list has all windows.
    pub fn is_none(&self) -> bool {
        self.0.is_none()
    }

    /// Replaces the list's contents with the next windows. Returns `false` if there are no more.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    #[inline]
    pub fn next_into(&mut self, list: &mut WindowList) -> Result<bool> {
        self.0.as_mut().map_or(Ok(false), |rows| rows.next_into(list))
    }
}
