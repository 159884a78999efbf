//! The parts that all store types share: rows, record cache and changelog. To *log* an update means to write it to the
//! changelog. A *row key* is the changelog key, preceded by a segment number in a window or session store.
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

use crate::database::{BatchWriter, Checkpoint, Database, KeyRange};
use crate::format::keys::Suffix;
use crate::format::suffix_bytes;
use crate::rows::append_only::{AppendOnlyRows, HotKey};
use crate::rows::held::{HeldRows, KeyInSegment};
use crate::rows::row_headers::{split_headers, take_headers};
use crate::rows::row_list::RowList;
use crate::rows::segments::Segments;
use crate::rows::table::{RowVisitor, ScannedRow, Table, Times};
use crate::rows::time_ordered::TimeOrderedRows;
use crate::stores::lru::Recency;
use crate::stores::segments::CachedSegments;
use crate::stores::shared::DatabaseCell;
use crate::stores::time_index::TimeIndex;
use crate::stores::watch::Watch;
use crate::{
    Admission, ChangeLogger, Headers, LoggedHeaders, RecordContext, Result, StateError, StoreIndex, StoreSpec,
    UpdateContext,
};

/// An update flushed from the record cache.
pub struct CachedUpdate<'a> {
    /// Key as in the changelog.
    pub key: &'a [u8],
    /// The newest value with its timestamp, or `None` for a deletion.
    pub new: Option<(&'a [u8], i64)>,
    /// The value before the first cached update, with its timestamp.
    pub old: Option<(&'a [u8], i64)>,
    /// The context of the input record that caused the newest update.
    pub context: &'a RecordContext,
    /// `false` if the row expired before the flush. As in Kafka Streams, it is still logged and forwarded, and counts
    /// as a dropped record.
    pub kept: bool,
}
millstream_record::opaque_debug!(CachedUpdate<'a>);

/// The steps of a record cache flush that differ between store types.
pub(crate) trait CacheFlushTarget {
    /// Returns the part of a row key that is the changelog key.
    fn changelog_key<'k>(&self, row_key: &'k [u8]) -> &'k [u8] {
        row_key
    }
    /// Returns whether a read would find the row.
    fn is_visible(&self, _row_key: &[u8]) -> bool {
        true
    }
    /// Called for each flushed row before it is logged, so that the store can apply its retention or LRU eviction.
    /// `present` is `false` for a deletion. Returns `false` if the row has expired.
    fn apply_row(&self, row_key: &[u8], present: bool, context: &RecordContext) -> Result<bool>;
}

/// A callback that may replace the value of a row just before the row is flushed from the record cache. It receives the
/// key, the context of the newest update and the value. It returns whether it has replaced the value.
pub type Refresh<'a> = &'a mut dyn FnMut(&[u8], &RecordContext, &mut Vec<u8>) -> Result<bool>;

/// Receives the updates that leave the record cache.
pub(crate) type FlushTo<'a> = &'a mut dyn FnMut(CachedUpdate<'_>) -> Result<()>;

/// The structure that holds a store's rows instead of `Core::table`, if the store has a special access pattern.
enum SpecializedRows {
    UsesTable,
    AppendOnly(RefCell<AppendOnlyRows>),
    TimeOrdered(RefCell<TimeOrderedRows>),
}

/// Borrows the rows of a store, whichever structure holds them. It is a macro so that each call is dispatched
/// statically and can be inlined: this is the per-record path.
macro_rules! rows {
    ($core:expr, |$rows:ident| $use:expr) => {
        match &$core.specialized {
            SpecializedRows::UsesTable => {
                let $rows = &mut *$core.table.borrow_mut();
                $use
            }
            SpecializedRows::AppendOnly(rows) => {
                let $rows = &mut *rows.borrow_mut();
                $use
            }
            SpecializedRows::TimeOrdered(rows) => {
                let $rows = &mut *rows.borrow_mut();
                $use
            }
        }
    };
}

/// Like [`rows`], but also borrows the database, for a read. A view of a global store first drops outdated rows.
macro_rules! read_rows {
    ($core:expr, |$database:ident, $rows:ident| $use:expr) => {{
        $core.drop_stale_rows();
        let found = $core.database.with($core.index, |$database| rows!($core, |$rows| $use));
        $core.report_error(found)
    }};
}

pub(crate) struct Core {
    pub(crate) spec: StoreSpec,
    pub(crate) index: StoreIndex,
    pub(crate) database: Rc<DatabaseCell>,
    /// The rows of a store with random reads and updates. Only such a store has a record cache.
    pub(crate) table: RefCell<Table>,
    /// The rows of an append-only or time-ordered store. The macro [`rows`] selects between this field and `table`.
    specialized: SpecializedRows,
    /// The highest timestamp written. Retention is measured from it.
    max_timestamp_ms: Cell<i64>,
    /// Rows below this key have expired.
    pub(crate) expired_below: RefCell<Option<Vec<u8>>>,
    /// `max_timestamp_ms` at the last commit. Rows that have expired since then are not deleted yet.
    pub(crate) committed_max_timestamp_ms: Cell<i64>,
    /// Whether the next commit must delete the expired rows.
    pub(crate) expiry_pending: Cell<bool>,
    /// The segment of each row in the record cache, in segmented stores.
    pub(crate) cached_segments: CachedSegments,
    /// In a store with duplicates, a sequence number makes each key unique. As in Kafka Streams, rows and changelog
    /// records have separate counters. They diverge when a null value is put, which is logged but adds no row.
    pub(crate) row_sequence: Cell<i32>,
    pub(crate) log_sequence: Cell<i32>,
    /// `(row_sequence, log_sequence)` at the last completed commit.
    committed_sequences: Cell<(i32, i32)>,
    /// `(row_sequence, log_sequence)` at the start of the latest commit, which may still be in flight.
    staged_sequences: Cell<(i32, i32)>,
    cached: bool,
    cache_bytes: Cell<usize>,
    clean_budget_bytes: Cell<usize>,
    logger: Rc<dyn ChangeLogger>,
    /// Whether `admit` has logged an update that may still be in the record cache. If so, a flush must log every
    /// deletion, even the deletion of a row that was created since the previous flush.
    logged_ahead: Cell<bool>,
    /// The maximum number of updates in the next flush.
    pub(crate) flush_limit: Cell<Option<usize>>,
    /// A reused buffer for row keys, so that a put allocates only its row. A user takes it out and then puts it back.
    key_buffer: Cell<Vec<u8>>,
    /// The number of times that uncommitted writes were discarded, which invalidates anything derived from the rows.
    generation: Cell<u64>,
    /// Notifies a reader of a global store about the global thread's writes.
    watch: Option<Watch>,
    read_only: bool,
    /// The index that orders the rows by time. Only stores with timers or a TTL have this index.
    pub(crate) by_time: OnceCell<Box<TimeIndex>>,
    /// The index that orders the rows [by score](super::score_index).
    pub(crate) by_score: OnceCell<Rc<Core>>,
}

impl Core {
    pub(crate) fn new(
        spec: StoreSpec,
        index: StoreIndex,
        database: Rc<DatabaseCell>,
        logger: Rc<dyn ChangeLogger>,
        cache_bytes: usize,
        clean_budget_bytes: usize,
    ) -> Self {
        let checkpoint = database.checkpoint(index).unwrap_or_default();
        let sequence = first_sequence(checkpoint);
        let family = index.0 as usize;
        let append_only_rows = AppendOnlyRows::new(&spec, family, clean_budget_bytes);
        // As in Kafka Streams, a store that retains duplicates has no record cache.
        let cached = spec.caching && cache_bytes > 0 && append_only_rows.is_none();
        let (timestamped, suffix_bytes) = (spec.kind.is_timestamped(), suffix_bytes(&spec.kind));
        let table = Table::new(family, timestamped, suffix_bytes, clean_budget_bytes);
        let specialized = match append_only_rows {
            Some(rows) => SpecializedRows::AppendOnly(RefCell::new(rows)),
            None if !cached && TimeOrderedRows::applies_to(&spec.kind) => {
                SpecializedRows::TimeOrdered(RefCell::new(TimeOrderedRows::new(family, clean_budget_bytes)))
            }
            None => SpecializedRows::UsesTable,
        };
        let core = Self {
            row_sequence: Cell::new(sequence),
            log_sequence: Cell::new(sequence),
            committed_sequences: Cell::new((sequence, sequence)),
            staged_sequences: Cell::new((sequence, sequence)),
            table: RefCell::new(table),
            specialized,
            cached,
            cache_bytes: Cell::new(cache_bytes),
            clean_budget_bytes: Cell::new(clean_budget_bytes),
            max_timestamp_ms: Cell::new(checkpoint.max_timestamp_ms),
            committed_max_timestamp_ms: Cell::new(checkpoint.max_timestamp_ms),
            expired_below: RefCell::default(),
            expiry_pending: Cell::new(false),
            cached_segments: CachedSegments::default(),
            key_buffer: Cell::default(),
            generation: Cell::new(0),
            logged_ahead: Cell::new(false),
            flush_limit: Cell::new(None),
            watch: None,
            read_only: false,
            by_time: OnceCell::new(),
            by_score: OnceCell::new(),
            spec,
            index,
            database,
            logger,
        };
        core.mark_new_segments();
        core
    }

    /// Records that the database has no segment after the committed maximum timestamp, so that reads can skip it.
    fn mark_new_segments(&self) {
        let committed = self.committed_max_timestamp_ms.get();
        // With a record cache, a committed row may be later than the maximum timestamp, which advances only on flush.
        if self.cached {
            return;
        }
        if let Some(segments) = Segments::of(&self.spec.kind) {
            let unstored_from = segments.id(committed).saturating_add(1);
            rows!(self, |rows| HeldRows::set_unstored_from(rows, unstored_from));
        }
    }

    /// Makes this a read-only view of rows that are written elsewhere.
    pub(crate) fn into_read_only(mut self) -> Self {
        self.table.borrow_mut().set_unstored_from(None);
        self.specialized = SpecializedRows::UsesTable;
        self.read_only = true;
        self
    }

    /// Makes this a read-only view of a global store. It drops its cached rows whenever `watch` reports a write.
    pub(crate) fn watching(self, watch: Watch) -> Self {
        Self {
            watch: Some(watch),
            ..self.into_read_only()
        }
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.read_only
    }

    pub(crate) fn check_writable(&self) -> Result<()> {
        if self.is_read_only() {
            let store = self.spec.name.to_string();
            return Err(StateError::ReadOnlyStore { store });
        }
        Ok(())
    }

    pub(crate) fn max_timestamp_ms(&self) -> i64 {
        self.drop_stale_rows();
        self.max_timestamp_ms.get()
    }

    /// In a view of a global store, drops the cached rows if the global thread has changed the store.
    fn drop_stale_rows(&self) {
        if let Some(max_timestamp_ms) = self.watch.as_ref().and_then(Watch::take_update) {
            self.table.borrow_mut().reset();
            self.max_timestamp_ms.set(max_timestamp_ms);
        }
    }

    /// Calls `read` with the database and `self.table`. It does not apply to the structures in `specialized`.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&dyn Database, &mut Table) -> Result<T>) -> Result<T> {
        self.drop_stale_rows();
        let found = self
            .database
            .with(self.index, |database| read(database, &mut self.table.borrow_mut()));
        self.report_error(found)
    }

    /// In a view of a global store, wraps a read error and reports corruption to the global thread.
    fn report_error<T>(&self, found: Result<T>) -> Result<T> {
        match (&self.watch, found) {
            (Some(watch), Err(error)) => Err(watch.wrap_read_error(&self.spec.name, error)),
            (_, found) => found,
        }
    }

    /// Writes a row, bypassing the record cache.
    pub(crate) fn put(&self, key: &[u8], value: Option<&[u8]>, timestamp: i64) -> Result<()> {
        if let SpecializedRows::AppendOnly(rows) = &self.specialized
            && !rows.borrow().is_open()
        {
            self.database
                .with(self.index, |database| rows.borrow_mut().open(database))?;
        }
        rows!(self, |rows| HeldRows::put(rows, key, value, timestamp));
        Ok(())
    }

    /// Updates the time index, if there is one, before a row is written.
    #[inline]
    pub(crate) fn update_index(&self, key: &[u8], value: Option<&[u8]>, timestamp: i64) -> Result<()> {
        self.by_time
            .get()
            .map_or(Ok(()), |index| index.update(self, key, value, timestamp))
    }

    pub(crate) fn is_dirty(&self) -> bool {
        rows!(self, |rows| HeldRows::is_dirty(rows))
    }

    pub(crate) fn is_cached(&self) -> bool {
        self.cached
    }

    pub(crate) fn cache_is_full(&self) -> bool {
        self.cached && self.table.borrow().pending_bytes() > self.cache_bytes.get()
    }

    pub(crate) fn cache_bytes(&self) -> usize {
        self.cache_bytes.get()
    }

    pub(crate) fn clean_budget_bytes(&self) -> usize {
        self.clean_budget_bytes.get()
    }

    pub(crate) fn share_memory(&self, cache_bytes: usize, clean_budget_bytes: usize) {
        self.cache_bytes.set(cache_bytes);
        self.clean_budget_bytes.set(clean_budget_bytes);
        rows!(self, |rows| HeldRows::set_clean_budget(rows, clean_budget_bytes));
    }

    /// Passes the row key `segment(8) ++ key ++ suffix` to `f`.
    pub(crate) fn with_row_key<R>(
        &self,
        segment: i64,
        key: &[u8],
        suffix: &[&[u8]],
        f: impl FnOnce(&mut [u8]) -> R,
    ) -> R {
        let mut buffer = self.key_buffer.take();
        buffer.clear();
        buffer.extend_from_slice(&segment.to_be_bytes());
        buffer.extend_from_slice(key);
        suffix.iter().for_each(|part| buffer.extend_from_slice(part));
        let result = f(&mut buffer);
        self.key_buffer.set(buffer);
        result
    }

    /// Marks the rows below this key as expired. The next commit deletes them.
    pub(crate) fn expire_below(&self, end: &[u8]) {
        let mut below = self.expired_below.borrow_mut();
        if below.as_deref().is_none_or(|known| known < end) {
            *below = Some(end.to_vec());
            self.expiry_pending.set(true);
        }
    }

    pub(crate) fn observe_timestamp(&self, time: i64) -> i64 {
        let max_timestamp_ms = self.max_timestamp_ms.get().max(time);
        self.max_timestamp_ms.set(max_timestamp_ms);
        max_timestamp_ms
    }

    /// Lowers the maximum timestamp to `time`. Requires that no row has expired since the store was opened.
    pub(crate) fn set_max_timestamp_ms(&self, time: i64) -> Result<()> {
        self.max_timestamp_ms.set(time);
        match &self.specialized {
            SpecializedRows::AppendOnly(rows) => self
                .database
                .with(self.index, |database| rows.borrow_mut().open_at(database, time)),
            _ => Ok(()),
        }
    }

    /// Prefetches the in-memory rows of the next keys, given their hashes in order. Returns `false` if unsupported.
    pub(crate) fn announce_keys(&self, hashes: impl Iterator<Item = u64>) -> bool {
        let is_table = matches!(self.specialized, SpecializedRows::UsesTable);
        if is_table {
            self.table.borrow_mut().announce_keys(hashes);
        }
        is_table
    }

    /// Reads from disk the rows that the last [`announce_keys`](Self::announce_keys) missed. `keys` must yield the same
    /// row keys.
    #[inline]
    pub(crate) fn prefetch(&self, keys: impl FnOnce(&mut dyn FnMut(&[u8]))) {
        if self.watch.is_none() && self.table.borrow().needs_batch_read() {
            // An error can be ignored, because the later read of the single row reports it.
            let _ = self.read(|database, table| {
                if database.reads_batches() {
                    table.prefetch(database, keys);
                }
                Ok(())
            });
        }
    }

    #[inline]
    pub(crate) fn get(&self, key: &[u8], out: &mut Vec<u8>) -> Result<Option<i64>> {
        // Most reads find their row in memory.
        if matches!(self.specialized, SpecializedRows::UsesTable) && self.watch.is_none() && self.database.is_open() {
            let held = self.table.borrow_mut().get_cached(key, out);
            return match held {
                Ok(found) => Ok(found),
                Err(hash) => self.read(|database, table| table.fetch(database, (key, hash), out)),
            };
        }
        read_rows!(self, |database, rows| HeldRows::get(rows, database, key, out))
    }

    pub(crate) fn page(&self, range: KeyRange<'_>, reverse: bool, max_rows: usize) -> Result<Vec<ScannedRow>> {
        read_rows!(self, |database, rows| HeldRows::page(
            rows, database, range, reverse, max_rows
        ))
    }

    /// Returns the rows of one key in one segment; see [`HeldRows::rows_of_key`].
    pub(crate) fn rows_of_key(
        &self,
        (segment, key): (i64, &[u8]),
        times: &Times,
        end: Suffix,
        reverse: bool,
    ) -> Result<Option<Vec<ScannedRow>>> {
        let mut buffer = self.key_buffer.take();
        let group = KeyInSegment {
            segment,
            key,
            end,
            buffer: &mut buffer,
        };
        let found = read_rows!(self, |database, rows| HeldRows::rows_of_key(
            rows, database, group, times, reverse
        ));
        self.key_buffer.set(buffer);
        found
    }

    /// In an append-only store, starts to read a key that has too many rows for `rows_of_key`.
    pub(crate) fn hot_key(&self, key: (i64, &[u8]), times: &Times) -> Result<Option<HotKey>> {
        let SpecializedRows::AppendOnly(rows) = &self.specialized else {
            return Ok(None);
        };
        (self.database).with(self.index, |database| {
            rows.borrow_mut().hot_key(database, key, times).map(Some)
        })
    }

    pub(crate) fn page_of_hot_key(&self, key: &mut HotKey, max_rows: usize) -> Result<Vec<ScannedRow>> {
        let SpecializedRows::AppendOnly(rows) = &self.specialized else {
            return Ok(Vec::new());
        };
        (self.database).with(self.index, |database| key.page(database, &rows.borrow(), max_rows))
    }

    /// Passes the rows of one key in one segment to `f`; see [`HeldRows::visit_rows_of_key`].
    pub(crate) fn visit_rows_of_key(
        &self,
        (segment, key): (i64, &[u8]),
        end: Suffix,
        times: &Times,
        reverse: bool,
        f: RowVisitor<'_>,
    ) -> Result<bool> {
        let mut buffer = self.key_buffer.take();
        let group = KeyInSegment {
            segment,
            key,
            end,
            buffer: &mut buffer,
        };
        let visited = read_rows!(self, |database, rows| HeldRows::visit_rows_of_key(
            rows, database, group, times, reverse, f
        ));
        self.key_buffer.set(buffer);
        visited
    }

    /// Replaces `list` with about `max_rows` rows in key order, from `lo` onwards. An empty list means no more rows.
    pub(crate) fn list(&self, lo: &[u8], max_rows: usize, list: &mut RowList) -> Result<()> {
        read_rows!(self, |database, rows| HeldRows::list(
            rows, database, lo, max_rows, list
        ))
    }

    pub(crate) fn log(&self, key: &[u8], value: Option<&[u8]>, timestamp: i64, headers: &Headers) -> Result<()> {
        if !self.spec.logging {
            return Ok(());
        }
        self.as_logged(value, headers, |value, headers| {
            self.logger.log(self.index, key, value, Some(timestamp), headers)
        })
    }

    /// Passes the value and headers of a row's changelog record to `f`.
    #[inline]
    fn as_logged<T>(
        &self,
        value: Option<&[u8]>,
        headers: &Headers,
        f: impl FnOnce(Option<&[u8]>, Option<&Headers>) -> Result<T>,
    ) -> Result<T> {
        let logs_headers = match (self.spec.logged_headers, value) {
            (LoggedHeaders::Kept, Some(row)) => {
                let (headers, value) = split_headers(row).ok_or_else(|| self.malformed())?;
                return f(Some(value), Some(&headers));
            }
            (LoggedHeaders::Never, _) => false,
            (LoggedHeaders::OfDeletions | LoggedHeaders::Kept, _) => value.is_none(),
            (LoggedHeaders::Always, _) => true,
        };
        f(value, logs_headers.then_some(headers))
    }

    /// Returns whether the changelog record may be too large, so that [`admit`](Self::admit) must check it.
    #[inline]
    pub(crate) fn needs_admission(&self, key: &[u8], value: Option<&[u8]>, context: &dyn UpdateContext) -> bool {
        let is_large = key.len() + value.map_or(0, <[u8]>::len) > Admission::UNCHECKED_BYTES;
        let logs_headers = self.spec.logged_headers == LoggedHeaders::Always || value.is_none();
        (is_large || (logs_headers && !context.headers().is_empty())) && self.spec.logging
    }

    /// Fails if [`log`](Self::log) would reject the update. Call this before changing the store, so that the store and
    /// its changelog stay equal. Returns `true` if the logger had to write the update in order to check it.
    #[inline(never)]
    pub(crate) fn admit(&self, key: &[u8], value: Option<&[u8]>, timestamp: i64, headers: &Headers) -> Result<bool> {
        self.as_logged(value, headers, |value, headers| {
            self.handle_admission(self.logger.admit(self.index, key, value, Some(timestamp), headers)?)
        })
    }

    /// Like `admit`, for [`log_with_headers`](Self::log_with_headers).
    pub(crate) fn admit_with_headers(
        &self,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: i64,
        headers: &Headers,
    ) -> Result<bool> {
        if !self.spec.logging || key.len() + value.map_or(0, <[u8]>::len) <= Admission::UNCHECKED_BYTES {
            return Ok(false);
        }
        self.handle_admission(
            self.logger
                .admit(self.index, key, value, Some(timestamp), Some(headers))?,
        )
    }

    /// Like `admit`, for [`log_untimed`](Self::log_untimed).
    pub(crate) fn admit_untimed(&self, key: &[u8], value: &[u8], headers: Option<&Headers>) -> Result<bool> {
        if !self.spec.logging || key.len() + value.len() <= Admission::UNCHECKED_BYTES {
            return Ok(false);
        }
        self.handle_admission(self.logger.admit(self.index, key, Some(value), None, headers)?)
    }

    fn handle_admission(&self, admission: Admission) -> Result<bool> {
        match admission {
            Admission::Accepted => Ok(false),
            Admission::Logged => {
                self.logged_ahead.set(true);
                Ok(true)
            }
            Admission::Rejected(reason) => {
                let store = self.spec.name.to_string();
                Err(StateError::UpdateRejected { store, reason })
            }
        }
    }

    /// Reads a row's value into `out`, and returns its timestamp and stored headers.
    pub(crate) fn get_with_headers(&self, key: &[u8], out: &mut Vec<u8>) -> Result<Option<(i64, Headers)>> {
        let Some(timestamp) = self.get(key, out)? else {
            return Ok(None);
        };
        Ok(Some((timestamp, self.take_headers(out)?)))
    }

    /// Splits the stored headers off a row.
    pub(crate) fn take_headers(&self, row: &mut Vec<u8>) -> Result<Headers> {
        if !self.spec.keeps_headers() {
            return Ok(Headers::new());
        }
        take_headers(row).ok_or_else(|| self.malformed())
    }

    /// Returns the value and the stored headers of a row.
    pub(crate) fn value_and_headers(&self, row: Rc<[u8]>) -> Result<(Rc<[u8]>, Headers)> {
        if !self.spec.keeps_headers() {
            return Ok((row, Headers::new()));
        }
        let (headers, value) = split_headers(&row).ok_or_else(|| self.malformed())?;
        Ok((value.into(), headers))
    }

    /// Writes to the changelog with these headers, whichever headers the store usually logs.
    pub(crate) fn log_with_headers(
        &self,
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: i64,
        headers: &Headers,
    ) -> Result<()> {
        if !self.spec.logging {
            return Ok(());
        }
        self.logger.log(self.index, key, value, Some(timestamp), Some(headers))
    }

    /// Writes to the changelog; the broker assigns the time.
    pub(crate) fn log_untimed(&self, key: &[u8], value: Option<&[u8]>, headers: Option<&Headers>) -> Result<()> {
        if !self.spec.logging {
            return Ok(());
        }
        self.logger.log(self.index, key, value, None, headers)
    }

    #[cold]
    pub(crate) fn malformed(&self) -> StateError {
        StateError::malformed_row(&self.spec.name)
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.get()
    }

    /// Writes a row to the record cache.
    pub(crate) fn put_cached(
        &self,
        row_key: &[u8],
        value: Option<&[u8]>,
        timestamp: i64,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        // If the store has a time index, the fast path requires a timestamp that does not decrease. Otherwise the index
        // would need an update.
        let time = (timestamp, self.by_time.get().is_some());
        if self.database.is_open() && self.table.borrow_mut().update_in_place(row_key, value, time, context) {
            return Ok(());
        }
        self.update_index(row_key, value, timestamp)?;
        self.database.with(self.index, |database| {
            self.table
                .borrow_mut()
                .put_pending(database, row_key, value, timestamp, context)
        })
    }

    /// Logs the cached updates and passes them to `f`. If `f` is given, a row that has neither an old nor a new value
    /// is skipped. Returns the number of rows that had already expired.
    ///
    /// Nothing is borrowed while `f` runs, because downstream operators may read and write this store.
    pub(crate) fn flush(
        &self,
        mut f: Option<FlushTo<'_>>,
        mut refresh: Option<Refresh<'_>>,
        target: &dyn CacheFlushTarget,
    ) -> Result<u64> {
        let mut expired = 0;
        let order = self.table.borrow().pending_order();
        let (mut row_key, mut value) = (Vec::new(), Vec::new());
        for position in order.into_iter().take(self.flush_limit.take().unwrap_or(usize::MAX)) {
            let Some(update) = self.table.borrow_mut().take_pending(position) else {
                continue;
            };
            let timestamp = self.table.borrow_mut().copy_update(&update, &mut row_key, &mut value);
            if let (Some(refresh), Some(timestamp)) = (&mut refresh, timestamp)
                && refresh(target.changelog_key(&row_key), &update.context, &mut value)?
            {
                let (key, context) = (target.changelog_key(&row_key), &update.context);
                if self.needs_admission(key, Some(&value), context) {
                    let logged_at = if self.spec.kind.is_timestamped() {
                        timestamp
                    } else {
                        context.timestamp
                    };
                    self.admit(key, Some(&value), logged_at, &context.headers)?;
                }
                self.table.borrow_mut().rewrite(&update, &value, timestamp);
            }
            let new = timestamp.map(|timestamp| (value.as_slice(), timestamp));
            let old = update.old().filter(|_| target.is_visible(&row_key));
            let context = &update.context;
            if let Some(f) = f.as_mut().filter(|_| new.is_none() && old.is_none()) {
                let key = target.changelog_key(&row_key);
                if self.logged_ahead.get() {
                    self.log(key, None, context.timestamp, &context.headers)?;
                }
                // The row had an old value, but earlier rows of this flush made it expire. Downstream operators still
                // have that value, so they must receive the deletion.
                if update.old().is_some() {
                    f(CachedUpdate {
                        key,
                        new,
                        old: update.old(),
                        context,
                        kept: true,
                    })?;
                }
                continue;
            }
            let kept = target.apply_row(&row_key, new.is_some(), context)?;
            if !kept {
                self.table.borrow_mut().expire(&row_key, self.cache_bytes.get());
                expired += 1;
            }
            let key = target.changelog_key(&row_key);
            let logged_at = new
                .filter(|_| self.spec.kind.is_timestamped())
                .map_or(context.timestamp, |(_, time)| time);
            self.log(key, new.map(|(value, _)| value), logged_at, &context.headers)?;
            if let Some(f) = &mut f {
                f(CachedUpdate {
                    key,
                    new,
                    old,
                    context,
                    kept,
                })?;
            }
        }
        Ok(expired)
    }

    /// Returns whether the row is in the record cache, which keeps it visible even after it has expired.
    pub(crate) fn is_in_cache(&self, row_key: &[u8]) -> bool {
        self.cached && self.table.borrow().is_cached(row_key)
    }

    /// Returns whether the record cache has unflushed updates.
    pub(crate) fn has_pending(&self) -> bool {
        self.cached && !self.table.borrow().pending_is_empty()
    }

    /// Deletes a row from the store but not from the record cache; see [`Table::delete_beneath_cache`].
    pub(crate) fn delete_beneath_cache(&self, row_key: &[u8]) {
        let mut table = self.table.borrow_mut();
        table.delete_beneath_cache(row_key, self.cache_bytes.get());
    }

    /// Returns whether a read missed the record cache. The cache holds the row from now on.
    pub(crate) fn read_missed_cache(&self, row_key: &[u8]) -> bool {
        !self.cached || self.table.borrow_mut().enter_cache(row_key)
    }

    /// Adds the uncommitted rows to the batch of a commit.
    pub(crate) fn write(&self, batch: &mut dyn BatchWriter) {
        let family = self.index.0 as usize;
        let expired = self.expired_below.borrow();
        let expired = expired.as_deref().filter(|_| self.expiry_pending.get());
        if let Some(end) = expired {
            batch.delete_below(family, end);
        }
        rows!(self, |rows| HeldRows::write(rows, batch, expired));
    }

    /// Called when the rows have been written to the database, or set aside (*staged*) for a commit that is in flight.
    pub(crate) fn committed(&self) {
        if let Some(index) = self.by_time.get() {
            index.committed();
        }
        let expired = self.expired_below.borrow();
        let newly_expired = expired.as_deref().filter(|_| self.expiry_pending.take());
        rows!(self, |rows| HeldRows::committed(rows, newly_expired));
        let uncounted_rows = rows!(self, |rows| HeldRows::uncounted_rows(rows));
        self.database.set_uncounted_rows(self.index, uncounted_rows);
        self.committed_max_timestamp_ms.set(self.max_timestamp_ms.get());
        self.mark_new_segments();
        if !self.has_pending() {
            self.logged_ahead.set(false);
            self.cached_segments.clear();
        }
        self.database.recency(self.index, Recency::stage);
        self.staged_sequences
            .set((self.row_sequence.get(), self.log_sequence.get()));
    }

    /// Called when the commit of the last [`committed`](Self::committed) call has completed and cannot be discarded.
    pub(crate) fn confirm_commit(&self) {
        self.database.recency(self.index, Recency::confirm);
        self.committed_sequences.set(self.staged_sequences.get());
    }

    pub(crate) fn discard(&self) {
        self.generation.set(self.generation.get() + 1);
        if let Some(index) = self.by_time.get() {
            index.reset();
        }
        self.expired_below.take();
        self.expiry_pending.set(false);
        self.cached_segments.clear();
        rows!(self, |rows| HeldRows::reset(rows));
        self.database.recency(self.index, Recency::discard);
        let checkpoint = self.database.checkpoint(self.index).unwrap_or_default();
        self.max_timestamp_ms.set(checkpoint.max_timestamp_ms);
        self.committed_max_timestamp_ms.set(checkpoint.max_timestamp_ms);
        let (row, log) = self.committed_sequences.get();
        self.staged_sequences.set((row, log));
        self.row_sequence.set(row);
        self.log_sequence.set(log);
    }

    pub(crate) fn uncommitted_bytes(&self) -> usize {
        rows!(self, |rows| HeldRows::dirty_bytes(rows))
    }
}

/// Returns the first sequence number for duplicates after a restart: the checkpointed changelog offset. Each number in
/// use has a changelog record, so none is higher. Kafka Streams restarts at 0, and can overwrite earlier rows.
fn first_sequence(checkpoint: Checkpoint) -> i32 {
    let offset = checkpoint.offset.unwrap_or(0) & i64::from(i32::MAX);
    i32::try_from(offset).unwrap_or(0)
}
