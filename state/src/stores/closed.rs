//! Reads the windows or sessions of all keys in time order, for an operator that emits them when they close.
use std::collections::VecDeque;
use std::rc::Rc;

use crate::Result;
use crate::format::suffix_bytes;
use crate::rows::segments::Segments;
use crate::rows::table::{ScannedRow, Ties, TimePosition};
use crate::stores::core::Core;
use crate::stores::window::split_row_key;

/// A window or session of a [`ClosedScan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedRow {
    /// Key bytes.
    pub key: Rc<[u8]>,
    /// The start of the window, or the end of the session.
    pub time: i64,
    /// The start of the session. It has no meaning for a window.
    pub session_start: i64,
    /// Value bytes.
    pub value: Rc<[u8]>,
    /// The time of the last update, or -1 if the store keeps no timestamps.
    pub timestamp: i64,
}

/// The rows of a time range, which are read in pages because any number of windows can close at once. The first read of a
/// segment scans it. Later reads cost only as much as their result, provided that each continues where the last ended.
pub struct ClosedScan {
    core: Rc<Core>,
    ties: Ties,
    /// The segments that may have further rows.
    ids: VecDeque<i64>,
    position: TimePosition,
    to: i64,
    /// Earlier rows count as expired, unless they are still in the record cache.
    visible_from: i64,
    page: VecDeque<ScannedRow>,
}
millstream_record::opaque_debug!(ClosedScan);

impl ClosedScan {
    pub(crate) fn new(
        core: &Rc<Core>,
        segments: Segments,
        ties: Ties,
        (from, to): (i64, i64),
        visible_from: i64,
    ) -> Self {
        let from = from.max(0);
        Self {
            core: Rc::clone(core),
            ties,
            ids: segments.ids_to_scan(core, from, to, visible_from),
            position: TimePosition::before(from),
            // Only the record cache can have visible rows after the store's maximum timestamp.
            to: if core.is_cached() {
                to
            } else {
                to.min(core.max_timestamp_ms())
            },
            visible_from,
            page: VecDeque::new(),
        }
    }

    /// Returns the next row, or `None` at the end of the range.
    ///
    /// # Errors
    /// Fails if the database cannot be read.
    pub fn next_row(&mut self) -> Result<Option<ClosedRow>> {
        loop {
            while let Some(row) = self.page.pop_front() {
                if let Some((key, [time, session_start])) = split_row_key(&row.key, suffix_bytes(&self.core.spec.kind))
                    && (time >= self.visible_from || self.core.is_in_cache(&row.key))
                {
                    return Ok(Some(ClosedRow {
                        key: key.into(),
                        time,
                        session_start,
                        value: self.core.value_and_headers(row.value)?.0,
                        timestamp: row.timestamp,
                    }));
                }
            }
            let Some(&id) = self.ids.front() else { return Ok(None) };
            let (segment, range, page) = ((id, self.ties), (&mut self.position, self.to), &mut self.page);
            if !(self.core).read(|database, table| table.rows_by_time(database, segment, range, page))? {
                self.ids.pop_front();
            }
        }
    }
}
