//! Exact distinct counts in constant amortized time.
//!
//! Each distinct value has a row with its newest timestamp. A `Counter` counts the values that were last seen within
//! its *horizon*, the period that the feature covers. When the horizon moves, only the log entries between its old and
//! new start are visited. An *entry* is one record, or a *tile* of merged records. It has one encoded *cell* per
//! *slot*. `delayed_distinct.rs` moves the counter of a delayed horizon.
use std::{collections::BTreeMap, ops::Range};

use rustc_hash::FxHashMap;

use super::{
    layout::Horizon,
    partial::{Partial, cell},
    rows::{Result, Rows},
};
use crate::serde::framing::{Reader, put_varint};

const MAX_OVERTAKEN_BYTES: usize = 8 << 10;

/// One occurrence of a value, as stored in the cell of a distinct count.
#[derive(Clone, Copy)]
pub(super) struct Occurrence<'a> {
    /// The value's newest timestamp before this record arrived, or -1.
    pub(super) previous: i64,
    pub(super) value: &'a [u8],
}

impl<'a> Occurrence<'a> {
    pub(super) fn read(cells: &'a [u8], slot: usize) -> Result<Option<Self>> {
        cell(cells, slot)?.map(Self::parse).transpose()
    }

    fn parse(cell: &'a [u8]) -> Result<Self> {
        let mut cell = Reader(cell);
        Ok(Self {
            previous: cell.long()?,
            value: cell.0,
        })
    }

    fn each_in(summary_cell: &'a [u8], mut f: impl FnMut(Self)) -> Result<()> {
        let mut list = Reader(summary_cell);
        while !list.is_empty() {
            f(Self::parse(list.bytes()?)?);
        }
        Ok(())
    }

    pub(super) fn put(self, out: &mut Vec<u8>) {
        put_varint(self.value.len() as u64 + 9, out);
        out.extend(self.previous.to_be_bytes());
        out.extend_from_slice(self.value);
    }

    /// Returns whether this is the one occurrence by which the value is counted. That is the first one to arrive in the
    /// value's newest millisecond or, for a tiled horizon, in its newest tile.
    pub(super) fn is_newest(self, rows: &mut Rows, slot: usize, horizon: Horizon, time: i64) -> Result<bool> {
        let tile = horizon.round(time);
        Ok(self.previous < tile && horizon.round(rows.last_seen(slot, self.value)?) == tile)
    }
}

/// Returns the summary cell for pages that arrived after a record from the future. It lists those of their values that
/// had already occurred after `newest`, their highest time, which is all that [`Counter::visit_reordered`] needs of
/// them. `parts` are lists of occurrences. A null cell means that the values are unknown or too many.
pub(super) fn overtaken_values(parts: [Option<&[u8]>; 2], newest: i64) -> Result<Partial> {
    let (mut values, mut cell) = (BTreeMap::new(), Vec::new());
    for part in parts {
        let Some(part) = part else { return Ok(Partial::Empty) };
        Occurrence::each_in(part, |Occurrence { previous, value }| {
            let known = values.entry(value).or_insert(previous);
            *known = previous.max(*known);
        })?;
    }
    for (value, previous) in values.into_iter().filter(|(_, previous)| *previous > newest) {
        Occurrence { previous, value }.put(&mut cell);
    }
    Ok(match cell.len() {
        ..=MAX_OVERTAKEN_BYTES => Partial::Encoded(cell),
        _ => Partial::Empty,
    })
}

pub(super) struct Counter {
    pub(super) slot: usize,
    pub(super) horizon: Horizon,
    /// Counts are kept per period of this length, so a period that has left the horizon is dropped without visiting its
    /// entries. That saves work after a gap in the records. It also discards any miscount from a record whose rows were
    /// only partly written before a crash under at-least-once processing.
    pub(super) period: i64,
    pub(super) start: i64,
    /// The first time after a delayed horizon.
    pub(super) end: i64,
    /// For each period, its number (`time / period`) and the count of values that were last seen in it.
    counts: Vec<(i64, u64)>,
    /// The time range between the previous and the current `start`.
    pub(super) passed_range: Range<i64>,
    /// Used if the horizon ends before the key's newest record. Maps a value to `(occurs after the horizon, occurs
    /// within the horizon)`. A value with `(true, false)` is subtracted from the count.
    reordered: FxHashMap<Vec<u8>, (bool, bool)>,
}

impl Counter {
    pub(super) fn new(slot: usize, horizon: Horizon) -> Self {
        Self {
            slot,
            horizon,
            period: horizon
                .round((horizon.length - horizon.delay) / 2)
                .saturating_add(horizon.tile),
            start: i64::MAX,
            end: 0,
            counts: Vec::new(),
            passed_range: 0..0,
            reordered: FxHashMap::default(),
        }
    }

    /// Discards the counts, so that all values are counted again after the next `move_to`.
    pub(super) fn reset(&mut self) {
        self.start = i64::MAX;
        self.counts.clear();
    }

    pub(super) fn read(&mut self, head: &mut Reader<'_>) -> Result<()> {
        self.start = head.varint()? as i64;
        if self.horizon.delay > 0 {
            self.end = head.varint()? as i64;
        }
        for _ in 0..head.varint()? {
            self.counts.push((head.varint()? as i64, head.varint()?));
        }
        Ok(())
    }

    pub(super) fn write(&self, head: &mut Vec<u8>) {
        put_varint(self.start as u64, head);
        if self.horizon.delay > 0 {
            put_varint(self.end as u64, head);
        }
        put_varint(self.counts.len() as u64, head);
        for (period, count) in &self.counts {
            put_varint(*period as u64, head);
            put_varint(*count, head);
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.counts.capacity() * size_of::<(i64, u64)>()
    }

    fn adjust_count(&mut self, time: i64, delta: i64) {
        let period = time / self.period;
        match self.counts.iter_mut().find(|(known, _)| *known == period) {
            Some((_, count)) => *count = count.saturating_add_signed(delta),
            None if delta > 0 => self.counts.push((period, 1)),
            None => {}
        }
    }

    /// Changes the time at which a value was last seen. A time of -1 means that it is outside the horizon.
    pub(super) fn replace(&mut self, old: i64, new: i64) {
        for (time, delta) in [(old, -1), (new, 1)] {
            if time >= 0 {
                self.adjust_count(time, delta);
            }
        }
    }

    /// Moves the horizon to a record at `time`. The caller must then [`visit`](Self::visit) the entries in `passed_range`.
    pub(super) fn move_to(&mut self, time: i64) {
        let start = self.horizon.start(time);
        let first = start / self.period;
        self.counts.retain(|(period, count)| *period >= first && *count > 0);
        self.passed_range = match start < self.start {
            true => start..self.start,
            false => self.start.max(first * self.period)..start,
        };
        self.start = start;
        self.reordered = FxHashMap::default();
    }

    #[inline]
    pub(super) fn visit(&mut self, rows: &mut Rows, time: i64, cells: &[u8]) -> Result<()> {
        if self.passed_range.contains(&time)
            && let Some(occurrence) = Occurrence::read(cells, self.slot)?
            && occurrence.is_newest(rows, self.slot, self.horizon, time)?
        {
            self.adjust_count(time, if time < self.start { -1 } else { 1 });
        }
        Ok(())
    }

    /// Fills `reordered` for a horizon that ends at `end`. Call it for the first entry with a time after `end`, and for
    /// every entry that arrived later. Earlier entries need no call, because `previous` carries their times.
    pub(super) fn visit_reordered(&mut self, end: i64, time: i64, cells: &[u8]) -> Result<()> {
        if let Some(occurrence) = Occurrence::read(cells, self.slot)? {
            self.note_reordered(end, time, occurrence);
        }
        Ok(())
    }

    /// Like [`visit_reordered`](Self::visit_reordered), for a summary that crosses no end of the horizon.
    pub(super) fn visit_summary(&mut self, end: i64, oldest: i64, cells: &[u8]) -> Result<()> {
        let overtaken = cell(cells, self.slot)?.unwrap_or_default();
        Occurrence::each_in(overtaken, |occurrence| self.note_reordered(end, oldest, occurrence))
    }

    fn note_reordered(&mut self, end: i64, time: i64, Occurrence { previous, value }: Occurrence<'_>) {
        if time > end || previous > end {
            let (is_later, is_within) = self.reordered.entry(value.to_vec()).or_default();
            *is_later |= time > end;
            *is_within |= [time, previous].iter().any(|time| (self.start..=end).contains(time));
        }
    }

    /// Counts a new record, before its rows are written.
    pub(super) fn add(&mut self, rows: &mut Rows, time: i64, cells: &[u8]) -> Result<()> {
        // The counter stays in memory until the key's next record, which has no use for these values.
        self.reordered = FxHashMap::default();
        let previous = match Occurrence::read(cells, self.slot)?.filter(|_| time >= self.start) {
            Some(new) if self.horizon.delay == 0 => new.previous,
            Some(new) if time < self.end => rows.last_seen_in(self.slot, new.value, &(self.start..self.end))?,
            _ => return Ok(()),
        };
        if previous < time {
            self.replace(if previous < self.start { -1 } else { previous }, time);
        }
        Ok(())
    }

    /// Returns the count, including the cells of a record that has not been added yet.
    pub(super) fn count(&self, record_cells: &[u8]) -> Result<u64> {
        let is_new = Occurrence::read(record_cells, self.slot)?.is_some_and(|own| own.previous < self.start);
        let only_later = self.reordered.values().filter(|flags| **flags == (true, false));
        let all = self
            .counts
            .iter()
            .fold(u64::from(is_new), |all, (_, count)| count.saturating_add(all));
        Ok(all.saturating_sub(only_later.count() as u64))
    }
}
