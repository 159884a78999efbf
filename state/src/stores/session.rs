//! The session store.
use std::rc::Rc;

use crate::format::PREFIX_BYTES;
use crate::rows::held::HeldRows;
use crate::rows::segments::Segments;
use crate::rows::table::Ties;
use crate::rows::window_list::WindowList;
use crate::stores::closed::ClosedScan;
use crate::stores::core::{CachedUpdate, Core};
use crate::stores::window::{Keys, SegmentScans, segmented_store_methods};
use crate::{Headers, LoggedHeaders, Result, StoreBackend, UpdateContext};

/// A session row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRow {
    /// Key bytes.
    pub key: Rc<[u8]>,
    /// Time of the first record, milliseconds since the epoch.
    pub start: i64,
    /// Time of the last record.
    pub end: i64,
    /// Bytes of the aggregate.
    pub value: Rc<[u8]>,
    /// The row's headers; empty if the store keeps none.
    pub headers: Headers,
}

/// A session store of raw bytes. A session's end time determines its segment, and so when it expires.
pub struct SessionStore {
    core: Rc<Core>,
    segments: Segments,
}
millstream_record::opaque_debug!(SessionStore);

impl SessionStore {
    pub(crate) fn new(core: Rc<Core>, segments: Segments) -> Self {
        Self { core, segments }
    }

    segmented_store_methods!();

    /// Returns the sessions with `lo <= key <= hi` (`None` is unbounded), `end >= earliest_end` and
    /// `start <= latest_start`. A persistent store orders them by key, end and start within each segment, and an
    /// in-memory store by end, key and descending start.
    pub fn find(
        self: &Rc<Self>,
        lo: Option<&[u8]>,
        hi: Option<&[u8]>,
        earliest_end: i64,
        latest_start: i64,
        reverse: bool,
    ) -> SessionRows {
        let readable = self.segments.readable_from(self.core.max_timestamp_ms());
        let keys = Keys::between(lo, hi);
        let by_end = self.core.spec.backend == StoreBackend::InMemory;
        let earliest_end = earliest_end.max(0);
        let rows = SessionRows {
            scans: SegmentScans::new(
                &self.core,
                self.segments,
                keys,
                (earliest_end, i64::MAX),
                readable,
                reverse,
            ),
            earliest_end,
            latest_start,
            sorted: None,
        };
        if by_end { rows.by_end(reverse) } else { rows }
    }

    /// Replaces the list with a key's sessions that have end >= `earliest_end` and start <= `latest_start`, ordered by
    /// (end, start). Does not allocate once the list is large enough.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn find_into(
        self: &Rc<Self>,
        key: &[u8],
        earliest_end: i64,
        latest_start: i64,
        list: &mut WindowList,
    ) -> Result<()> {
        list.clear();
        let add = &mut |times: [i64; 2], value: &[u8], timestamp| {
            if times[1] <= latest_start {
                list.push(times, value, timestamp);
            }
            true
        };
        let times = (earliest_end.max(0), i64::MAX);
        if self.segments.visit_rows(&self.core, key, times, false, add)? {
            return Ok(());
        }
        list.clear();
        for row in self.find(Some(key), Some(key), earliest_end, latest_start, false) {
            let row = row?;
            list.push([row.end, row.start], &row.value, -1);
        }
        Ok(())
    }

    /// Returns the sessions that end in `earliest_end..=latest_end`, for an operator that emits sessions when they
    /// close. That operator may run late, so the result includes expired sessions whose segment has not been dropped
    /// yet. Sessions are ordered by end. As in Kafka Streams, a persistent store breaks ties by start, and an in-memory
    /// store by key.
    pub fn find_kept(&self, earliest_end: i64, latest_end: i64) -> ClosedScan {
        let ties = match self.core.spec.backend {
            StoreBackend::InMemory => Ties::ByKey,
            StoreBackend::Persistent => Ties::ByStart,
        };
        let kept = self.kept_from(self.core.max_timestamp_ms());
        ClosedScan::new(&self.core, self.segments, ties, (earliest_end, latest_end), kept)
    }

    /// Replaces `value` with the session's aggregate. Returns `false` if there is no such session.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn get(&self, key: &[u8], start: i64, end: i64, value: &mut Vec<u8>) -> Result<bool> {
        Ok(self.get_with_headers(key, start, end, value)?.is_some())
    }

    /// Like [`get`](Self::get), with the row's headers, which are empty if the store keeps none.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn get_with_headers(&self, key: &[u8], start: i64, end: i64, value: &mut Vec<u8>) -> Result<Option<Headers>> {
        value.clear();
        let found = self.with_row_key(key, start, end, |row_key| {
            if self.segments.is_visible(&self.core, end, row_key) {
                self.core.get_with_headers(row_key, value)
            } else {
                Ok(None)
            }
        })?;
        Ok(found.map(|(_, headers)| headers))
    }

    /// Writes a session, or removes it with `None`. Returns `false` and drops the row if the session has expired.
    ///
    /// # Errors
    /// Propagates errors from the database and the changelog.
    pub fn put(
        &self,
        key: &[u8],
        start: i64,
        end: i64,
        value: Option<&[u8]>,
        context: &dyn UpdateContext,
    ) -> Result<bool> {
        self.admit(key, start, end, value, context)?;
        if self.core.is_cached() {
            self.core.cached_segments.add(self.segments.id(end));
            self.with_row_key(key, start, end, |row_key| {
                self.core.put_cached(row_key, value, -1, context)
            })?;
            return Ok(true);
        }
        let segment = self.segments.segment_for_write(&self.core, end);
        // The changelog key has no segment prefix.
        self.with_key_in(segment.unwrap_or_default(), key, (start, end), |row_key| {
            if segment.is_some() {
                self.core.table.borrow_mut().put(row_key, value, -1);
            }
            let logged = row_key.get(PREFIX_BYTES..).unwrap_or_default();
            self.core.log(logged, value, context.timestamp(), context.headers())
        })?;
        Ok(segment.is_some())
    }

    /// Checks that the changelog would accept a session. Call this before removing the sessions that are merged into
    /// it. If the check succeeds, the caller must [`put`](Self::put) the session, because the check may log it.
    ///
    /// # Errors
    /// Same as `put`.
    #[inline]
    pub fn admit(
        &self,
        key: &[u8],
        start: i64,
        end: i64,
        value: Option<&[u8]>,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        self.core.check_writable()?;
        if self.core.needs_admission(key, value, context) {
            self.with_row_key(key, start, end, |row_key| {
                let logged = row_key.get(PREFIX_BYTES..).unwrap_or_default();
                self.core.admit(logged, value, context.timestamp(), context.headers())
            })?;
        }
        Ok(())
    }

    fn with_row_key<R>(&self, key: &[u8], start: i64, end: i64, f: impl FnOnce(&mut [u8]) -> R) -> R {
        self.with_key_in(self.segments.id(end), key, (start, end), f)
    }

    /// Passes the row key `segment(8) ++ key ++ end(8) ++ start(8)` to `f`.
    fn with_key_in<R>(&self, segment: i64, key: &[u8], (start, end): (i64, i64), f: impl FnOnce(&mut [u8]) -> R) -> R {
        let suffix = [&end.to_be_bytes()[..], &start.to_be_bytes()];
        self.core.with_row_key(segment, key, &suffix, f)
    }

    /// Returns whether the store is header-aware, that is, logs record headers for at least some changes.
    pub fn is_header_aware(&self) -> bool {
        self.core.spec.logged_headers != LoggedHeaders::Never
    }

    /// Logs every cached update and passes it to `f`, in the order of the last update of each session. The key is
    /// `key ++ end(8) ++ start(8)`.
    ///
    /// # Errors
    /// Propagates errors from the database, the changelog and `f`.
    pub fn flush_cache(&self, f: &mut dyn FnMut(CachedUpdate<'_>) -> Result<()>) -> Result<()> {
        self.flush_refreshed(None, f)
    }
}

/// Sessions of a range read.
pub struct SessionRows {
    scans: SegmentScans,
    earliest_end: i64,
    latest_start: i64,
    /// All rows, if the result order differs from the scan order.
    sorted: Option<std::vec::IntoIter<Result<SessionRow>>>,
}
millstream_record::opaque_debug!(SessionRows);

impl SessionRows {
    /// Sorts like Kafka Streams' in-memory store: by end, then key, then descending start.
    fn by_end(mut self, reverse: bool) -> Self {
        let mut rows: Vec<Result<SessionRow>> = std::iter::from_fn(|| self.advance()).collect();
        rows.sort_by(|a, b| match (a, b) {
            (Ok(a), Ok(b)) if reverse => (b.end, &b.key, a.start).cmp(&(a.end, &a.key, b.start)),
            (Ok(a), Ok(b)) => (a.end, &a.key, b.start).cmp(&(b.end, &b.key, a.start)),
            _ => std::cmp::Ordering::Equal,
        });
        self.sorted = Some(rows.into_iter());
        self
    }

    fn advance(&mut self) -> Option<Result<SessionRow>> {
        loop {
            let (key, [end, start], found) = match self.scans.next()? {
                Ok(row) => row,
                Err(error) => return Some(Err(error)),
            };
            if end >= self.earliest_end && start <= self.latest_start {
                let row = self.scans.core.value_and_headers(found.value);
                return Some(row.map(|(value, headers)| SessionRow {
                    key,
                    start,
                    end,
                    value,
                    headers,
                }));
            }
        }
    }
}

impl Iterator for SessionRows {
    type Item = Result<SessionRow>;

    fn next(&mut self) -> Option<Self::Item> {
        match &mut self.sorted {
            Some(sorted) => sorted.next(),
            None => self.advance(),
        }
    }
}
