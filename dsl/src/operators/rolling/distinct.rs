//! Exact distinct counts in constant amortized time.
//!
//! Each distinct value has a row with its newest timestamp. A `Counter` counts the values that were last seen within
//! its *horizon*, the period that the feature covers. When the horizon moves, only the log entries between its old and
//! new start are visited. An *entry* is one record, or a *tile* of merged records. It has one encoded *cell* per
//! *slot*.
use std::ops::Range;

use rustc_hash::FxHashMap;

use super::{
    layout::Horizon,
    partial::cell,
    rows::{Result, Rows},
};
use crate::serde::framing::{Reader, put_varint};

/// One occurrence of a value, as stored in the cell of a distinct count.
#[derive(Clone, Copy)]
pub(super) struct Occurrence<'a> {
    /// The value's newest timestamp before this record arrived, or -1.
    pub(super) previous: i64,
    pub(super) value: &'a [u8],
}

impl<'a> Occurrence<'a> {
    pub(super) fn read(cells: &'a [u8], slot: usize) -> Result<Option<Self>> {
        let Some(mut cell) = cell(cells, slot)?.map(Reader) else {
            return Ok(None);
        };
        Ok(Some(Self {
            previous: cell.long()?,
            value: cell.0,
        }))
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

pub(super) struct Counter {
    pub(super) slot: usize,
    horizon: Horizon,
    /// Counts are kept per period of this length, so a period that has left the horizon is dropped without visiting its
    /// entries. That saves work after a gap in the records. It also discards any miscount from a record whose rows were
    /// only partly written before a crash under at-least-once processing.
    period: i64,
    start: i64,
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
            period: horizon.round(horizon.length / 2).saturating_add(horizon.tile),
            start: i64::MAX,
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
        for _ in 0..head.varint()? {
            self.counts.push((head.varint()? as i64, head.varint()?));
        }
        Ok(())
    }

    pub(super) fn write(&self, head: &mut Vec<u8>) {
        put_varint(self.start as u64, head);
        put_varint(self.counts.len() as u64, head);
        for (period, count) in &self.counts {
            put_varint(*period as u64, head);
            put_varint(*count, head);
        }
    }

    fn adjust_count(&mut self, time: i64, delta: i64) {
        let period = time / self.period;
        match self.counts.iter_mut().find(|(known, _)| *known == period) {
            Some((_, count)) => *count = count.saturating_add_signed(delta),
            None if delta > 0 => self.counts.push((period, 1)),
            None => {}
        }
    }

    /// Moves the horizon to end at `time`. The caller must then [`visit`](Self::visit) the entries in `passed_range`.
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
        let Some(Occurrence { previous, value }) = Occurrence::read(cells, self.slot)? else {
            return Ok(());
        };
        if time > end || previous > end {
            let (is_later, is_within) = self.reordered.entry(value.to_vec()).or_default();
            *is_later |= time > end;
            *is_within |= [time, previous].iter().any(|time| (self.start..=end).contains(time));
        }
        Ok(())
    }

    /// Counts a new record. `move_to` must have been called with the record's time.
    pub(super) fn add(&mut self, time: i64, cells: &[u8]) -> Result<()> {
        if let Some(Occurrence { previous, .. }) = Occurrence::read(cells, self.slot)?
            && previous < time
        {
            if previous >= self.start {
                self.adjust_count(previous, -1);
            }
            self.adjust_count(time, 1);
        }
        Ok(())
    }

    pub(super) fn count(&self) -> u64 {
        let only_later = self.reordered.values().filter(|flags| **flags == (true, false));
        let all = self.counts.iter().fold(0, |all, (_, count)| count.saturating_add(all));
        all.saturating_sub(only_later.count() as u64)
    }
}
