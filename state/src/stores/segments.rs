//! Reads, writes and expiry in a window or session store. Its rows are grouped by time into *segments*, which expire as
//! a whole. The retention is measured back from the store's *maximum timestamp*, the highest row time written.
use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;

use crate::format::PREFIX_BYTES;
use crate::format::keys::Suffix;
use crate::rows::segments::Segments;
use crate::rows::table::RowVisitor;
use crate::stores::core::{CacheFlushTarget, Core, FlushTo, Refresh};
use crate::{RecordContext, Result, StoreBackend};

/// In a store with a record cache, `visit_rows` leaves a wider range of segments to a scan. A cached row can be any
/// number of segments ahead of the other rows, and only a scan skips the empty segments in between.
const MAX_VISITED_SEGMENTS: i64 = 4;
const MAX_SCANNED_SEGMENTS: i64 = 1_024;

impl Segments {
    /// Returns whether a row is visible: it has not expired, or is still in the record cache.
    pub(crate) fn is_visible(&self, core: &Core, time: i64, row_key: &[u8]) -> bool {
        time >= self.readable_from(core.max_timestamp_ms()) || core.is_in_cache(row_key)
    }

    /// Advances the maximum timestamp for a new row and expires segments. Returns the row's segment, or `None` if the
    /// row has expired.
    pub(crate) fn segment_for_write(&self, core: &Core, time: i64) -> Option<i64> {
        let max_timestamp_ms = core.observe_timestamp(time);
        let (segment, first) = (self.id(time), self.first_live_segment(max_timestamp_ms));
        let alive = match core.spec.backend {
            // Kafka Streams' in-memory store expires exactly; the persistent one expires whole segments.
            StoreBackend::InMemory => time >= self.readable_from(max_timestamp_ms),
            StoreBackend::Persistent => segment >= first,
        };
        if alive && first > 0 {
            core.expire_below(&first.to_be_bytes());
        }
        alive.then_some(segment)
    }

    /// Flushes the record cache. A cached row advances the store's maximum timestamp only when it is flushed.
    pub(crate) fn flush(&self, core: &Core, f: Option<FlushTo<'_>>, refresh: Option<Refresh<'_>>) -> Result<u64> {
        core.flush(f, refresh, &SegmentedFlushTarget { segments: self, core })
    }

    /// Passes each row of a key in the time range `from..=to` to `f`, until `f` returns `false`. This method returns
    /// `false` if the caller must use a range scan instead. In that case `f` may already have received some rows.
    pub(crate) fn visit_rows(
        &self,
        core: &Core,
        key: &[u8],
        (from, to): (i64, i64),
        reverse: bool,
        f: RowVisitor<'_>,
    ) -> Result<bool> {
        // `f` has no parameter for headers, so a store that keeps headers must be scanned.
        if core.spec.keeps_headers() {
            return Ok(false);
        }
        let max_timestamp_ms = core.max_timestamp_ms();
        let readable = self.readable_from(max_timestamp_ms);
        // The record cache also exposes expired rows, and rows after the store's maximum timestamp.
        let latest = match core.is_cached() {
            true if from < readable => return Ok(false),
            true => self.last_time(core.cached_segments.newest().max(self.id(max_timestamp_ms.max(0)))),
            false => max_timestamp_ms,
        };
        let (from, to) = (from.max(readable).max(0), to.min(latest));
        if from > to {
            return Ok(true);
        }
        let times = (Suffix::from_time(from), Suffix::to_time(to));
        let (first, last) = (self.id(from), self.id(to));
        if core.is_cached() && last - first > MAX_VISITED_SEGMENTS {
            return Ok(false);
        }
        let mut more = true;
        for segment in 0..=last - first {
            let segment = if reverse { last - segment } else { first + segment };
            let end = Suffix::to_time(self.last_time(segment));
            let visit = &mut |times: [i64; 2], value: &[u8], timestamp| {
                more = f(times, value, timestamp);
                more
            };
            let known = core.visit_rows_of_key((segment, key), end, &times, reverse, visit)?;
            if !known || !more {
                return Ok(known);
            }
        }
        Ok(true)
    }

    /// Returns the time at which a scan should start. If the range spans more than `MAX_SCANNED_SEGMENTS`, as it can
    /// with an extended retention, this skips ahead to the first segment that has a row. Otherwise it is `from`.
    fn skip_empty_segments(&self, core: &Core, from: i64, readable_from: i64) -> i64 {
        let span_ms = core.max_timestamp_ms().saturating_sub(from.max(readable_from));
        if span_ms / MAX_SCANNED_SEGMENTS <= self.first_time(1) {
            return from;
        }
        // An error is ignored here, because the scan that follows reports it.
        let rows = core
            .page((Bound::Unbounded, Bound::Unbounded), false, 1)
            .unwrap_or_default();
        let first = rows.first().and_then(|row| self.time_of(&row.key));
        first.map_or(from, |time| from.max(self.first_time(self.id(time))))
    }

    /// Returns, in order, the segments in which a scan may find rows in `from..=to`. Even for an unbounded range the
    /// result is short, because it has only recently retained segments and the segments of cached rows.
    pub(crate) fn ids_to_scan(&self, core: &Core, from: i64, to: i64, readable_from: i64) -> VecDeque<i64> {
        let from = self.skip_empty_segments(core, from, readable_from);
        let range = |first: i64, max_timestamp_ms: i64| {
            let (first, last) = (from.max(first), to.min(max_timestamp_ms));
            (first <= last).then(|| self.id(first)..=self.id(last))
        };
        let max_timestamp_ms = core.max_timestamp_ms();
        if !core.is_cached() {
            return range(readable_from, max_timestamp_ms).into_iter().flatten().collect();
        }
        let alive = range(self.kept_from(max_timestamp_ms).min(readable_from), max_timestamp_ms);
        let committed = core.committed_max_timestamp_ms.get();
        let alive_before = range(self.kept_from(committed), committed);
        let mut ids: BTreeSet<i64> = alive.into_iter().chain(alive_before).flatten().collect();
        if from <= to {
            let wanted = self.id(from)..=self.id(to);
            let lingering = core.table.borrow().lingering_segments();
            let cached = core.cached_segments.ids.borrow();
            ids.extend(cached.iter().chain(&lingering).filter(|id| wanted.contains(id)));
        }
        ids.into_iter().collect()
    }
}

/// Applies the retention of a window or session store to the rows that are flushed from its record cache.
struct SegmentedFlushTarget<'a> {
    segments: &'a Segments,
    core: &'a Core,
}

impl SegmentedFlushTarget<'_> {
    fn time(&self, row_key: &[u8]) -> i64 {
        self.segments.time_of(self.changelog_key(row_key)).unwrap_or_default()
    }
}

impl CacheFlushTarget for SegmentedFlushTarget<'_> {
    fn changelog_key<'k>(&self, row_key: &'k [u8]) -> &'k [u8] {
        row_key.get(PREFIX_BYTES..).unwrap_or_default()
    }
    fn is_visible(&self, row_key: &[u8]) -> bool {
        self.time(row_key) >= self.segments.readable_from(self.core.max_timestamp_ms())
    }
    fn apply_row(&self, row_key: &[u8], _present: bool, _context: &RecordContext) -> Result<bool> {
        Ok(self.segments.segment_for_write(self.core, self.time(row_key)).is_some())
    }
}

/// The segments of the rows written to the record cache since the last commit. Some of these segments may have expired.
#[derive(Default)]
pub(crate) struct CachedSegments {
    ids: RefCell<BTreeSet<i64>>,
    /// The segment that was added last. The next row is usually in the same segment, which saves an insert.
    last: Cell<Option<i64>>,
}

impl CachedSegments {
    pub(crate) fn add(&self, id: i64) {
        if self.last.replace(Some(id)) != Some(id) {
            self.ids.borrow_mut().insert(id);
        }
    }

    fn newest(&self) -> i64 {
        self.ids.borrow().last().copied().unwrap_or(0)
    }

    pub(crate) fn clear(&self) {
        self.ids.borrow_mut().clear();
        self.last.set(None);
    }
}
