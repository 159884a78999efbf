//! Plain, timestamped and LRU key-value stores.
use std::{ops::Bound, rc::Rc};

use crate::{
    Headers, RecordContext, Result, RowList, StoreIndex, StoreKind, UpdateContext,
    database::{FIRST_PAGE_ROWS, next_page_rows},
    format::keys::hash_of,
    rows::append_only::HotKey,
    rows::table::{DecodedSize, ScannedRow},
    stores::core::{CacheFlushTarget, CachedUpdate, Core, Refresh},
};

/// A key-value store of raw bytes. Keys are in unsigned byte order. A store without timestamps reports -1 for them.
pub struct KeyValueStore {
    pub(crate) core: Rc<Core>,
    timestamped: bool,
    max_entries: Option<usize>,
}
millstream_record::opaque_debug!(KeyValueStore);

impl KeyValueStore {
    pub(crate) fn new(core: Rc<Core>) -> Self {
        let timestamped = core.spec.kind.is_timestamped();
        let max_entries = match core.spec.kind {
            StoreKind::Lru { max_entries, .. } => Some(max_entries),
            _ => None,
        };
        Self {
            core,
            timestamped,
            max_entries,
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
    /// Returns whether the record cache is enabled. If so, only `flush_cache` may forward the updates.
    pub fn is_cached(&self) -> bool {
        self.core.is_cached()
    }
    /// Hints that these keys will be accessed next, in this order, so that their in-memory rows can be prefetched.
    /// Other keys can still be accessed. Returns `false` if the store ignores such hints.
    pub fn expect<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) -> bool {
        self.core.announce_keys(keys.map(hash_of))
    }
    /// Like [`expect`](Self::expect), but also reads the rows that are not in memory from disk, in one batch.
    pub fn expect_reads<'k>(&self, keys: impl Iterator<Item = &'k [u8]> + Clone) -> bool {
        let is_used = self.expect(keys.clone());
        if is_used {
            self.core.prefetch(|visit| keys.for_each(visit));
        }
        is_used
    }
    /// States that [`CachedUpdate::old`] is needed only for deletions, which saves a read before each write.
    pub fn skip_old_values(&self) {
        self.core.table.borrow_mut().keeps_old_values = false;
    }
    /// Returns the current budget of the store's row cache.
    pub fn row_cache_bytes(&self) -> usize {
        self.core.table.borrow().clean_budget_bytes
    }
    /// States that an operator keeps decoded rows, whose `bytes` are taken from the row cache. Those that it has yet to
    /// write count as cached updates and as uncommitted writes.
    pub fn set_decoded_size(&self, bytes: usize, unwritten_rows: usize, unwritten_bytes: usize) {
        self.core.table.borrow_mut().decoded = DecodedSize {
            bytes,
            unwritten_rows,
            unwritten_bytes,
        };
    }
    /// Replaces `value` with the row's value and returns its timestamp, or `None` if there is no row.
    pub fn get(&self, key: &[u8], value: &mut Vec<u8>) -> Result<Option<i64>> {
        if self.core.spec.keeps_headers() {
            return Ok(self.get_with_headers(key, value)?.map(|(timestamp, _)| timestamp));
        }
        let found = self.core.get(key, value)?;
        self.record_use(key, found.is_some());
        Ok(found)
    }
    /// Like [`get`](Self::get), with the row's headers, which are empty if the store keeps none.
    pub fn get_with_headers(&self, key: &[u8], value: &mut Vec<u8>) -> Result<Option<(i64, Headers)>> {
        let found = self.core.get_with_headers(key, value)?;
        self.record_use(key, found.is_some());
        Ok(found)
    }
    /// Marks the key as recently used in an LRU store. As in Kafka Streams, a record cache hit does not count as a use.
    #[inline]
    fn record_use(&self, key: &[u8], found: bool) {
        let tracks_recency = self.max_entries.is_some() && !self.core.is_read_only();
        if tracks_recency && found && self.core.read_missed_cache(key) {
            self.core
                .database
                .recency(self.core.index, |recency| recency.touch(key));
        }
    }
    /// Returns whether the store keeps record headers with its rows.
    pub fn keeps_headers(&self) -> bool {
        self.core.spec.keeps_headers()
    }
    /// Writes a row, or deletes it if `value` is `None`. Without a record cache, the update is logged immediately. The
    /// changelog record has `timestamp`, or the timestamp of `context` for a deletion or a store without timestamps.
    pub fn put(&self, key: &[u8], value: Option<&[u8]>, timestamp: i64, context: &dyn UpdateContext) -> Result<()> {
        self.core.check_writable()?;
        let logged_at = || {
            if self.timestamped && value.is_some() {
                timestamp
            } else {
                context.timestamp()
            }
        };
        if self.core.needs_admission(key, value, context) {
            self.core.admit(key, value, logged_at(), context.headers())?;
        }
        let row_timestamp = if self.timestamped { timestamp } else { -1 };
        if self.core.is_cached() {
            return self.core.put_cached(key, value, row_timestamp, context);
        }
        self.core.update_index(key, value, row_timestamp)?;
        self.core.put(key, value, row_timestamp)?;
        if let Some(max) = self.max_entries {
            self.evict(max, key, value.is_some(), context)?;
        }
        self.core.log(key, value, logged_at(), context.headers())
    }

    /// Records a write or deletion in an LRU store, and evicts the least recently used rows while there are more than
    /// `max`. As in Kafka Streams, the LRU store is below the record cache. So a cached put counts as a use only when
    /// it is flushed, and an evicted row stays visible in the cache.
    fn evict(&self, max: usize, key: &[u8], present: bool, context: &dyn UpdateContext) -> Result<()> {
        let database = &self.core.database;
        database.recency(self.core.index, |recency| {
            if present {
                recency.touch(key);
            } else {
                recency.remove(key);
            }
        });
        let eldest = || {
            database
                .recency(self.core.index, |recency| recency.evict_beyond(max))
                .flatten()
        };
        while let Some(eldest) = eldest() {
            self.core.delete_beneath_cache(&eldest);
            if !self.timestamped {
                self.core.log(&eldest, None, context.timestamp(), context.headers())?;
            }
        }
        Ok(())
    }

    /// Rows with lo <= key <= hi (`None` is unbounded) in order, or in reverse.
    pub fn range(self: &Rc<Self>, lo: Option<&[u8]>, hi: Option<&[u8]>, reverse: bool) -> Rows {
        let bound = |key: Option<&[u8]>| key.map_or(Bound::Unbounded, |key| Bound::Included(key.into()));
        Rows {
            scan: Scan::new(Rc::clone(&self.core), bound(lo), bound(hi), reverse),
        }
    }

    /// Replaces `list` with about `max_rows` rows in key order, from `lo` onwards. An empty list means no more rows.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn list(&self, lo: &[u8], max_rows: usize, list: &mut RowList) -> Result<()> {
        self.core.list(lo, max_rows, list)
    }

    /// Rows whose key starts with `prefix`, in order.
    pub fn prefix(self: &Rc<Self>, prefix: &[u8]) -> Rows {
        let hi = after_prefix(prefix).map_or(Bound::Unbounded, |end| Bound::Excluded(end.as_slice().into()));
        Rows {
            scan: Scan::new(Rc::clone(&self.core), Bound::Included(prefix.into()), hi, false),
        }
    }

    /// Returns the number of committed rows, which is an estimate for persistent stores.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn approximate_count(&self) -> Result<u64> {
        self.core.database.with(self.core.index, |database| {
            database.approximate_count(self.core.index.0 as usize)
        })
    }

    /// Returns whether the record cache is over its budget. If so, the caller should flush it soon.
    pub fn cache_is_full(&self) -> bool {
        self.core.cache_is_full()
    }

    /// Logs every cached update and passes it to `f`, in the order of the last update of each key.
    ///
    /// # Errors
    /// Propagates errors from the database, the changelog and `f`.
    pub fn flush_cache(&self, f: &mut dyn FnMut(CachedUpdate<'_>) -> Result<()>) -> Result<()> {
        self.flush_refreshed(None, f)
    }

    /// Like [`flush_cache`](Self::flush_cache), but first calls `refresh`, which may replace each value.
    pub fn flush_refreshed(
        &self,
        refresh: Option<Refresh<'_>>,
        f: &mut dyn FnMut(CachedUpdate<'_>) -> Result<()>,
    ) -> Result<()> {
        self.core.flush(Some(f), refresh, self).map(|_| ())
    }

    /// Logs every cached update without forwarding, including rows created and deleted since the last flush.
    ///
    /// # Errors
    /// Propagates errors from the database and the changelog.
    pub fn log_cache(&self) -> Result<()> {
        self.core.flush(None, None, self).map(|_| ())
    }
}

impl CacheFlushTarget for KeyValueStore {
    fn apply_row(&self, row_key: &[u8], present: bool, context: &RecordContext) -> Result<bool> {
        if let Some(max) = self.max_entries {
            self.evict(max, row_key, present, context)?;
        }
        Ok(true)
    }
}

/// Returns the smallest key after all keys with the prefix.
pub(crate) fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix.get(..=last)?.to_vec();
    if let Some(byte) = end.last_mut() {
        *byte += 1;
    }
    Some(end)
}

/// An owned row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Key bytes.
    pub key: Rc<[u8]>,
    /// Value bytes.
    pub value: Rc<[u8]>,
    /// The row's timestamp in milliseconds since the epoch, or -1 if the store keeps no timestamps.
    pub timestamp: i64,
    /// The row's headers; empty if the store keeps none.
    pub headers: Headers,
}

/// An iterator over a key range. It copies the rows page by page, so the store may be written during the iteration.
pub struct Rows {
    scan: Scan,
}
millstream_record::opaque_debug!(Rows);

impl Iterator for Rows {
    type Item = Result<Row>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.scan.next()?;
        Some(row.and_then(|ScannedRow { key, value, timestamp }| {
            let (value, headers) = self.scan.core.value_and_headers(value)?;
            Ok(Row {
                key,
                value,
                timestamp,
                headers,
            })
        }))
    }
}

/// Reads a range in pages of increasing size, because most ranges are short.
pub(crate) struct Scan {
    core: Rc<Core>,
    lo: Bound<Rc<[u8]>>,
    hi: Bound<Rc<[u8]>>,
    reverse: bool,
    page: std::vec::IntoIter<ScannedRow>,
    page_rows: usize,
    done: bool,
    /// Supplies the pages instead of the range.
    hot_key: Option<Box<HotKey>>,
}

impl Scan {
    pub(crate) fn new(core: Rc<Core>, lo: Bound<Rc<[u8]>>, hi: Bound<Rc<[u8]>>, reverse: bool) -> Self {
        Self {
            core,
            lo,
            hi,
            reverse,
            page: Vec::new().into_iter(),
            page_rows: FIRST_PAGE_ROWS,
            done: false,
            hot_key: None,
        }
    }

    pub(crate) fn of_hot_key(core: Rc<Core>, rows: HotKey) -> Self {
        Self {
            hot_key: Some(Box::new(rows)),
            ..Self::new(core, Bound::Unbounded, Bound::Unbounded, false)
        }
    }

    /// Wraps rows that have already been read.
    pub(crate) fn of(core: Rc<Core>, rows: Vec<ScannedRow>) -> Self {
        Self {
            page: rows.into_iter(),
            done: true,
            ..Self::new(core, Bound::Unbounded, Bound::Unbounded, false)
        }
    }
}

impl Iterator for Scan {
    type Item = Result<ScannedRow>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(found) = self.page.next() {
            return Some(Ok(found));
        }
        if self.done {
            return None;
        }
        let range = (self.lo.as_ref().map(|key| &**key), self.hi.as_ref().map(|key| &**key));
        let rows = match &mut self.hot_key {
            Some(key) => self.core.page_of_hot_key(key, self.page_rows),
            None => self.core.page(range, self.reverse, self.page_rows),
        };
        let rows = match rows {
            Ok(rows) => rows,
            Err(error) => {
                self.done = true;
                return Some(Err(error));
            }
        };
        let Some(last) = rows.last() else {
            self.done = true;
            return None;
        };
        let passed = Bound::Excluded(Rc::clone(&last.key));
        if self.reverse {
            self.hi = passed;
        } else {
            self.lo = passed;
        }
        self.page_rows = next_page_rows(self.page_rows, rows.iter().map(|row| row.value.len()));
        self.page = rows.into_iter();
        self.page.next().map(Ok)
    }
}
