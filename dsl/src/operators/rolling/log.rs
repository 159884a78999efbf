//! An append-only log of entries in arrival order, which aggregates a time range in logarithmic time.
//!
//! The newest entries are in the head row. Only a purge changes a full page. As in a Fenwick tree, page `n` has summaries
//! of the last 1, 2, 4 ... pages, for each power of two that divides `n + 1`. For example, page 3 summarizes page 3,
//! pages 2-3 and pages 0-3. A read starts at the newest page and uses the largest summary that the `Visitor` accepts,
//! so it reads single entries only near the ends of a time range. `mod.rs` defines head row, entry, cell and tile.
use std::ops::{Range, RangeInclusive};

use millstream_state::internal::UpdateContext;

use super::{
    distinct::{Occurrence, overtaken_values},
    layout::Layout,
    partial::{Partial, cell},
    rows::{LogKind, Result, Row, Rows},
};
use crate::serde::framing::{Malformed, Reader, put_field, put_varint};

pub(super) const MAX_VARINT_BYTES: usize = 10;
const PAGE_ENTRIES: u64 = 16;
/// Fewer entries fill a page if they have this size.
const PAGE_BYTES: usize = 32 << 10;
/// A page has only as many summaries as fit in this size, because Kafka accepts 1 MiB by default.
const MAX_ROW_BYTES: usize = 900 << 10;
/// A page that is further behind the newest time of its log lists its [`overtaken_values`].
const OVERTAKEN_MS: i64 = 100;
/// The oldest time of a summary without cells. It is before every horizon, so no result uses that summary.
const BLANK: i64 = -1;

pub(super) trait Visitor {
    /// Returns whether a summary can replace the entries from `oldest` to `newest`. `max_time` is the highest time in
    /// the log up to those entries.
    fn accepts(&self, oldest: i64, newest: i64, max_time: i64, cells: &[u8]) -> bool;
    fn summary(&mut self, oldest: i64, cells: &[u8]) -> Result<()>;
    fn entries(&mut self, rows: &mut Rows, entries: &[u8]) -> Result<()>;
}

/// Receives the entries that leave a log.
pub(super) type OnRemovedEntry<'a> = &'a mut dyn FnMut(&mut Rows, i64, &[u8]) -> Result<()>;

pub(super) struct Log {
    log_kind: LogKind,
    pages: Range<u64>,
    /// A lower bound for the highest time in the first page. It lets `trim_pages` skip reading a page that has not expired.
    first_newest: i64,
    /// The highest time in any page.
    max_time: i64,
    /// Entries before this time may have been removed.
    pub(super) complete_from: i64,
    tail_entries: u64,
    /// The newest entries, which are stored in the head row until they fill a page.
    tail: Vec<u8>,
}

struct Page<'a> {
    max_time: i64,
    summaries: Reader<'a>,
    entries: &'a [u8],
}

impl<'a> Page<'a> {
    #[inline]
    fn parse(row: &'a [u8]) -> Result<Self> {
        let mut row = Reader(row);
        Ok(Self {
            max_time: row.long()?,
            summaries: Reader(row.bytes()?),
            entries: row.0,
        })
    }

    /// Returns the next larger summary as `(oldest time, newest time, cells)`.
    #[inline]
    fn next_summary(&mut self) -> Result<Option<(i64, i64, &'a [u8])>> {
        let summaries = &mut self.summaries;
        if summaries.is_empty() {
            return Ok(None);
        }
        Ok(Some((summaries.long()?, summaries.long()?, summaries.bytes()?)))
    }
}

fn put_summary(oldest: i64, newest: i64, cells: &[u8], out: &mut Vec<u8>) {
    out.extend(oldest.to_be_bytes());
    put_entry(newest, cells, out);
}

fn put_entry(time: i64, cells: &[u8], out: &mut Vec<u8>) {
    out.extend(time.to_be_bytes());
    put_field(Some(cells), out);
}

fn page_row(max_time: i64, summaries: &[u8], entries: &[u8]) -> Vec<u8> {
    let mut row = Vec::with_capacity(summaries.len() + entries.len() + 12);
    put_entry(max_time, summaries, &mut row);
    row.extend_from_slice(entries);
    row
}

#[inline]
pub(super) fn each_entry(entries: &[u8], mut f: impl FnMut(i64, &[u8]) -> Result<()>) -> Result<()> {
    let mut entries = Reader(entries);
    while !entries.is_empty() {
        f(entries.long()?, entries.bytes()?)?;
    }
    Ok(())
}

/// Consecutive entries of equal length.
pub(super) struct Run<'a> {
    pub(super) entries: &'a [u8],
    pub(super) length: usize,
    /// The position of the cells in each entry.
    pub(super) cells_offset: usize,
}

impl<'a> Run<'a> {
    /// Reads the longest leading run with times in `times`. Returns `None` if there is no first entry in that range.
    #[inline(always)]
    pub(super) fn take(entries: &mut Reader<'a>, times: &RangeInclusive<i64>) -> Result<Option<Self>> {
        let (all, mut first, range) = (entries.0, *entries, *times.start()..=*times.end());
        if first.is_empty() || !range.contains(&first.long()?) {
            return Ok(None);
        }
        let cells = first.bytes()?;
        let (length, mut rest) = (all.len() - first.0.len(), first.0);
        // An entry starts with its time (8 bytes) and a varint length. Compare only lengths that fit in one byte.
        while let Some([time @ .., length_byte @ ..0x80]) = rest.first_chunk::<9>()
            && *length_byte == all[8]
            && range.contains(&i64::from_be_bytes(*time))
            && let Some(next) = rest.get(length..)
        {
            rest = next;
        }
        entries.0 = rest;
        Ok(Some(Self {
            entries: &all[..all.len() - rest.len()],
            length,
            cells_offset: length - cells.len(),
        }))
    }
}

impl Log {
    pub(super) fn new(log_kind: LogKind, complete_from: i64) -> Self {
        Self {
            log_kind,
            pages: 0..0,
            first_newest: 0,
            max_time: 0,
            complete_from,
            tail_entries: 0,
            tail: Vec::new(),
        }
    }

    pub(super) fn read(&mut self, head: &mut Reader<'_>) -> Result<()> {
        self.pages = head.varint()?..head.varint()?;
        for time in [&mut self.first_newest, &mut self.max_time, &mut self.complete_from] {
            *time = head.varint()? as i64;
        }
        self.tail_entries = head.varint()?.min(PAGE_ENTRIES);
        head.bytes()?.clone_into(&mut self.tail);
        match self.pages.start <= self.pages.end && self.pages.end < 1 << 62 {
            true => Ok(()),
            false => Err(Malformed.into()),
        }
    }

    pub(super) fn write(&self, head: &mut Vec<u8>) {
        put_varint(self.pages.start, head);
        put_varint(self.pages.end, head);
        for time in [self.first_newest, self.max_time, self.complete_from] {
            put_varint(time as u64, head);
        }
        put_varint(self.tail_entries, head);
        put_field(Some(&self.tail), head);
    }

    /// Returns an upper bound for what [`write`](Self::write) appends.
    pub(super) fn max_bytes(&self) -> usize {
        self.tail.len() + 7 * MAX_VARINT_BYTES
    }

    pub(super) fn has_had_pages(&self) -> bool {
        self.pages.end > 0
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.tail.capacity()
    }

    /// Like `clone_from`, with the buffer that `self` has.
    pub(super) fn copy_from(&mut self, other: &Self) {
        let (pages, mut tail) = (other.pages.clone(), std::mem::take(&mut self.tail));
        tail.clone_from(&other.tail);
        *self = Self { pages, tail, ..*other };
    }

    /// Returns an arrival number that is higher than those of earlier entries with this time. Only entries with the
    /// same time are counted, because older ones may be trimmed from the head row between two calls.
    pub(super) fn next_arrival(&self, time: i64) -> Result<u64> {
        let mut arrival = self.pages.end.saturating_mul(PAGE_ENTRIES);
        each_entry(&self.tail, |other, _| {
            arrival = arrival.saturating_add(u64::from(other == time));
            Ok(())
        })?;
        Ok(arrival)
    }

    pub(super) fn push(&mut self, time: i64, cells: &[u8]) {
        put_entry(time, cells, &mut self.tail);
        self.tail_entries += 1;
    }

    /// Removes the first entry of the head row that passes `test`, and returns its cells.
    pub(super) fn take(&mut self, test: impl Fn(i64, &[u8]) -> bool) -> Result<Option<Vec<u8>>> {
        let mut entries = Reader(&self.tail);
        while !entries.is_empty() {
            let start = self.tail.len() - entries.0.len();
            let (time, cells) = (entries.long()?, entries.bytes()?);
            if test(time, cells) {
                let (cells, end) = (cells.to_vec(), self.tail.len() - entries.0.len());
                self.tail.drain(start..end);
                self.tail_entries = self.tail_entries.saturating_sub(1);
                return Ok(Some(cells));
            }
        }
        Ok(None)
    }

    /// Moves the entries of the head row to a page, if they fill one.
    pub(super) fn seal_page_if_full(
        &mut self,
        rows: &mut Rows,
        layout: &Layout,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        match self.tail_entries >= PAGE_ENTRIES || self.tail.len() >= PAGE_BYTES {
            true => self.seal_page(rows, layout, context),
            false => Ok(()),
        }
    }

    pub(super) fn seal_page(&mut self, rows: &mut Rows, layout: &Layout, context: &dyn UpdateContext) -> Result<()> {
        if self.tail.is_empty() {
            return Ok(());
        }
        let mut totals: Vec<_> = layout.slots.iter().map(|_| Partial::Empty).collect();
        let (mut oldest, mut newest) = (i64::MAX, 0);
        each_entry(&self.tail, |time, cells| {
            (oldest, newest) = (time.min(oldest), time.max(newest));
            layout.add(&mut totals, cells)
        })?;
        self.max_time = self.max_time.max(newest);
        if self.max_time.saturating_sub(newest) > OVERTAKEN_MS {
            for (index, _) in layout.distinct_slots() {
                let mut all = Vec::new();
                each_entry(&self.tail, |_, cells| {
                    Occurrence::read(cells, index)?
                        .into_iter()
                        .for_each(|one| one.put(&mut all));
                    Ok(())
                })?;
                totals[index] = overtaken_values([Some(&all[..]), Some(&[][..])], newest)?;
            }
        }
        let (number, mut summaries, mut cells) = (self.pages.end, Vec::new(), Vec::new());
        for level in 0..=(number + 1).trailing_zeros() {
            if level > 0 {
                let is_whole = number + 1 - (1 << level) >= self.pages.start;
                let older_half = if is_whole {
                    rows.page(self.log_kind, number - (1 << (level - 1)))?
                } else {
                    None
                };
                let Some(row) = older_half else { break };
                let (mut page, mut summary) = (Page::parse(&row)?, None);
                for _ in 0..level {
                    summary = page.next_summary()?;
                }
                let Some((from, to, cells)) = summary else { break };
                (oldest, newest) = (oldest.min(from), newest.max(to));
                layout.add(&mut totals, cells)?;
                for (index, total) in totals.iter_mut().enumerate() {
                    if let Partial::Encoded(newer) = total {
                        *total = overtaken_values([Some(&newer[..]), cell(cells, index)?], newest)?;
                    }
                }
            }
            cells.clear();
            layout.put(&totals, &mut cells)?;
            if self.tail.len() + summaries.len() + cells.len() > MAX_ROW_BYTES {
                break;
            }
            put_summary(oldest, newest, &cells, &mut summaries);
        }
        if summaries.is_empty() {
            put_summary(BLANK, newest, &[], &mut summaries);
        }
        let row = page_row(self.max_time, &summaries, &self.tail);
        self.tail.clear();
        (self.tail_entries, self.pages.end) = (0, number + 1);
        rows.put(Row::Page(self.log_kind, number), &row, context)
    }

    /// Visits each entry from time `from` on exactly once, alone or in a summary. It may also visit older ones.
    pub(super) fn walk(&self, rows: &mut Rows, from: i64, visitor: &mut impl Visitor) -> Result<()> {
        visitor.entries(rows, &self.tail)?;
        let mut end = if self.max_time < from { 0 } else { self.pages.end };
        while end > self.pages.start {
            let Some(row) = rows.page(self.log_kind, end - 1)? else {
                break;
            };
            let mut page = Page::parse(&row)?;
            if page.max_time < from {
                break;
            }
            let (mut largest, mut size) = (None, 1);
            // Skip summaries that include removed pages. Their records may now be in tiles, and would count twice.
            while size <= end - self.pages.start
                && let Some((oldest, newest, cells)) = page.next_summary()?
                && visitor.accepts(oldest, newest, page.max_time, cells)
            {
                largest = Some((oldest, cells));
                size *= 2;
            }
            match largest {
                Some((oldest, cells)) => visitor.summary(oldest, cells)?,
                None => visitor.entries(rows, page.entries)?,
            }
            end -= (size / 2).max(1);
        }
        Ok(())
    }

    /// Removes up to `limit` pages that end before `floor` from the start of the log. Returns whether there were fewer.
    pub(super) fn trim_pages(
        &mut self,
        rows: &mut Rows,
        floor: i64,
        limit: usize,
        removed: OnRemovedEntry<'_>,
    ) -> Result<bool> {
        for _ in 0..limit {
            if self.pages.is_empty() || self.first_newest >= floor {
                return Ok(true);
            }
            if let Some(row) = rows.page(self.log_kind, self.pages.start)? {
                let mut page = Page::parse(&row)?;
                (_, self.first_newest, _) = page.next_summary()?.ok_or(Malformed)?;
                if self.first_newest >= floor {
                    return Ok(true);
                }
                each_entry(page.entries, |time, cells| removed(rows, time, cells))?;
                rows.delete_later(Row::Page(self.log_kind, self.pages.start));
                self.complete_from = self.complete_from.max(self.first_newest + 1);
            }
            (self.pages.start, self.first_newest) = (self.pages.start + 1, 0);
        }
        Ok(false)
    }

    /// Removes entries before `floor` from the start of a log without pages.
    pub(super) fn trim_tail(&mut self, rows: &mut Rows, floor: i64, removed: OnRemovedEntry<'_>) -> Result<()> {
        let (mut entries, mut length) = (Reader(&self.tail), 0);
        while self.pages.is_empty() && !entries.is_empty() {
            let time = entries.long()?;
            if time >= floor {
                break;
            }
            removed(rows, time, entries.bytes()?)?;
            length = self.tail.len() - entries.0.len();
            self.tail_entries = self.tail_entries.saturating_sub(1);
            self.complete_from = self.complete_from.max(time + 1);
        }
        self.tail.drain(..length);
        Ok(())
    }

    /// Removes all entries before `floor` from the head row.
    pub(super) fn purge_tail(&mut self, rows: &mut Rows, floor: i64, removed: OnRemovedEntry<'_>) -> Result<()> {
        self.tail_entries = 0;
        each_entry(&std::mem::take(&mut self.tail), |time, cells| {
            if time < floor {
                return removed(rows, time, cells);
            }
            self.push(time, cells);
            Ok(())
        })
    }

    /// Rewrites the pages that have entries before `floor`, or summaries of such entries.
    pub(super) fn purge_pages(
        &self,
        rows: &mut Rows,
        floor: i64,
        removed: OnRemovedEntry<'_>,
        context: &dyn UpdateContext,
    ) -> Result<()> {
        let mut end = self.pages.end;
        while end > self.pages.start
            && let Some(row) = rows.page(self.log_kind, end - 1)?
        {
            let (mut page, mut summaries, mut entries) = (Page::parse(&row)?, Vec::new(), Vec::new());
            let mut size = 1_u64;
            while let Some((oldest, newest, cells)) = page.next_summary()? {
                if oldest >= floor {
                    put_summary(oldest, newest, cells, &mut summaries);
                    size = size.saturating_mul(2);
                } else if summaries.is_empty() {
                    put_summary(BLANK, newest, &[], &mut summaries);
                }
            }
            each_entry(page.entries, |time, cells| {
                if time < floor {
                    return removed(rows, time, cells);
                }
                put_entry(time, cells, &mut entries);
                Ok(())
            })?;
            let purged = page_row(page.max_time, &summaries, &entries);
            if purged != *row {
                // Only the old page leads to the rows of its distinct values, so delete them first.
                rows.delete_obsolete(context)?;
                rows.put(Row::Page(self.log_kind, end - 1), &purged, context)?;
            }
            end = end.saturating_sub((size / 2).max(1));
        }
        Ok(())
    }
}
