//! Computes the features of one pass (`pass.rs`) in one walk through the logs of a key.
//!
//! A *horizon* is the period that a feature covers. All horizons end at the same time, so their starts cut time into
//! *bands*: horizons of 1 h and 24 h give the bands 0-1 h and 1-24 h ago. Each log entry is added to its band, and a
//! horizon is the sum of its bands. An entry has a *cell* (a partial aggregate) for each *slot* (an aggregated value).
use std::ops::RangeInclusive;

use super::{
    distinct::Counter,
    features::{Features, Value},
    history::History,
    layout::Layout,
    log::{Run, Visitor, each_entry},
    partial::{Kind, Partial, cell},
    pass::{Pass, Stage},
    rows::{Result, RollingError, Rows},
};
use crate::{engine::repeats, operators::FeatureError, serde::framing::Reader};

const SLOW_ENTRIES: usize = 10_000;
const SLOW_ENTRIES_WARNING: &str = "for a record that is out of order, a rolling distinct count has read 10,000 or more \
    records of its key; sort the input with sort_within (docs/performance.md)";

/// Buffers that are reused for each record.
#[derive(Default)]
pub(super) struct Bands {
    /// The start time of each band, newest first.
    starts: Vec<i64>,
    /// One total per band and slot, ordered by band.
    totals: Vec<Partial>,
}

struct BandVisitor<'a> {
    layout: &'a Layout,
    bands: &'a mut Bands,
    counters: &'a mut [Counter],
    /// The indexes of the counters that this walk moves.
    moved: &'a [usize],
    end: i64,
    /// Whether the key has entries after `end`. The distinct counters include those entries and must subtract them.
    is_reordered: bool,
    /// The entries that the distinct counters have read because of that.
    reordered_entries: usize,
}

impl BandVisitor<'_> {
    /// Returns the band of `time`: `None` if it is after `end`, and the number of bands if it is before all horizons.
    #[inline]
    fn band(&self, time: i64) -> Option<usize> {
        (time <= self.end).then(|| self.bands.starts.iter().take_while(|start| time < **start).count())
    }

    /// Returns the time range and the totals of the band that contains `time`. There are no totals outside the
    /// horizons.
    fn span(&mut self, time: i64) -> (RangeInclusive<i64>, &mut [Partial]) {
        let Some(band) = self.band(time) else {
            return (time..=i64::MAX, &mut []);
        };
        let Bands { starts, totals } = &mut *self.bands;
        let last = band
            .checked_sub(1)
            .map_or(self.end, |newer| self.end.min(starts[newer] - 1));
        let first = starts.get(band).copied().unwrap_or(i64::MIN);
        (first..=last, &mut totals[band * self.layout.slots.len()..])
    }
}

impl Visitor for BandVisitor<'_> {
    fn accepts(&self, oldest: i64, newest: i64, max_time: i64, cells: &[u8]) -> bool {
        let needs_entries = |index: &usize| {
            let Counter { passed_range, slot, .. } = &self.counters[*index];
            (max_time > self.end && (newest > self.end || !matches!(cell(cells, *slot), Ok(Some(_)))))
                || (!passed_range.is_empty() && passed_range.start <= newest && oldest < passed_range.end)
        };
        self.band(oldest) == self.band(newest) && !self.moved.iter().any(needs_entries)
    }

    fn summary(&mut self, oldest: i64, cells: &[u8]) -> Result<()> {
        if self.is_reordered {
            for index in self.moved {
                self.counters[*index].visit_summary(self.end, oldest, cells)?;
            }
        }
        self.layout.add(self.span(oldest).1, cells)
    }

    fn entries(&mut self, rows: &mut Rows, entries: &[u8]) -> Result<()> {
        for index in self.moved {
            let counter = &mut self.counters[*index];
            each_entry(entries, |time, cells| {
                counter.visit(rows, time, cells)?;
                self.reordered_entries += usize::from(self.is_reordered);
                match self.is_reordered {
                    true => counter.visit_reordered(self.end, time, cells),
                    false => Ok(()),
                }
            })?;
        }
        // Consecutive entries usually have the same band and byte length, so they are added together as a `Run`.
        let (layout, mut entries) = (self.layout, Reader(entries));
        while !entries.is_empty() {
            let (times, totals) = self.span(Reader(entries.0).long()?);
            while let Some(run) = Run::take(&mut entries, &times)? {
                match run.entries.len() == run.length {
                    true => layout.add(totals, &run.entries[run.cells_offset..])?,
                    false => layout.add_all(totals, run.entries, run.length, run.cells_offset)?,
                }
            }
        }
        Ok(())
    }
}

impl Bands {
    /// Aggregates the horizons of a record at `time`, and moves the distinct counters there.
    pub(super) fn fill(
        &mut self,
        rows: &mut Rows,
        layout: &Layout,
        pass: &Pass,
        history: &mut History,
        time: i64,
    ) -> Result<()> {
        let (slots, end) = (layout.slots.len(), time.saturating_sub(pass.delay));
        self.starts.clear();
        self.starts
            .extend(pass.horizons.iter().map(|horizon| horizon.start(time)));
        self.totals.clear();
        self.totals.resize_with(slots * self.starts.len(), Partial::default);
        let mut from = self.starts.last().copied().unwrap_or(0);
        for index in &pass.counters {
            let counter = &mut history.counters[*index];
            if pass.delay > 0 {
                counter.slide_to(rows, &history.records, time)?;
            } else {
                counter.move_to(time);
                from = from.min(counter.passed_range.start);
            }
        }
        let mut visitor = BandVisitor {
            layout,
            bands: self,
            counters: &mut history.counters,
            moved: if pass.delay > 0 { &[] } else { &pass.counters },
            end,
            is_reordered: history.newest > end,
            reordered_entries: 0,
        };
        history.records.walk(rows, from, &mut visitor)?;
        history.tiles.walk(rows, from, &mut visitor)?;
        if visitor.reordered_entries >= SLOW_ENTRIES {
            repeats::warn(SLOW_ENTRIES_WARNING, format!("store {}", rows.store.name()));
        }
        for band in 1..self.starts.len() {
            let (shorter, longer) = self.totals[(band - 1) * slots..].split_at_mut(slots);
            for ((slot, shorter), longer) in layout.slots.iter().zip(shorter).zip(longer) {
                if let Some(slot) = slot {
                    slot.kind.merge(longer, shorter);
                }
            }
        }
        Ok(())
    }

    /// Writes the feature values to `out`. `record_cells` belongs to the current record, and is empty if the log lacks it.
    pub(super) fn finish(
        &self,
        layout: &Layout,
        pass: &Pass,
        history: &History,
        time: i64,
        record_cells: &[u8],
        out: &mut Features,
    ) -> Result<()> {
        out.values
            .resize_with(layout.features.len(), || (Value::Int(None), false));
        for &(index, band) in &pass.features {
            let (feature, (out, is_complete)) = (&layout.features[index], &mut out.values[index]);
            let total = &self.totals[band * layout.slots.len() + feature.slot];
            let overflow = || RollingError::Rejected(FeatureError::Overflow(feature.name.clone()));
            if pass.stage == Stage::OverflowCheck {
                Value::of(&feature.kind, total, time).ok_or_else(overflow)?;
                continue;
            }
            *is_complete = self.starts[band] > feature.added_at && history.covers(feature.horizon, time);
            if out.update(&feature.kind, total) {
                continue;
            }
            let value = match (&feature.kind, total) {
                (Kind::Distinct, _) => {
                    let index = layout
                        .distinct
                        .partition_point(|other| *other < (feature.slot, feature.horizon));
                    Value::of(
                        &feature.kind,
                        &Partial::Int(history.counters[index].count(record_cells)?.into()),
                        time,
                    )
                }
                (Kind::SincePrevious, Partial::Recent(recent)) => {
                    let previous = recent.time(usize::from(cell(record_cells, feature.slot)?.is_some()));
                    Some(Value::Int(previous.map(|previous| time.saturating_sub(previous))))
                }
                (Kind::Last(list), _) => {
                    let values = if let Partial::Recent(recent) = total {
                        recent.values()
                    } else {
                        Vec::new()
                    };
                    Some(Value::Folded(
                        list.values.read(Some(&values)).map_err(RollingError::Unreadable)?,
                    ))
                }
                (kind, _) => Value::of(kind, total, time),
            };
            *out = value.ok_or_else(overflow)?;
        }
        Ok(())
    }
}
