//! Exact distinct counts over a delayed horizon.
//!
//! The newest time of a value says nothing about a horizon that has ended, so each occurrence has a row. When the horizon
//! moves, only the values that enter or leave it are looked up.
use std::{collections::BTreeSet, ops::Range};

use super::{
    distinct::{Counter, Occurrence},
    log::{Log, Visitor, each_entry},
    rows::{Result, Rows},
};

/// Collects the values of the entries that either end of the horizon has passed.
struct PassedValues {
    slot: usize,
    ranges: [Range<i64>; 2],
    values: BTreeSet<Vec<u8>>,
}

impl Visitor for PassedValues {
    fn accepts(&self, oldest: i64, newest: i64, _: i64, _: &[u8]) -> bool {
        (self.ranges.iter()).all(|range| range.is_empty() || newest < range.start || range.end <= oldest)
    }

    fn summary(&mut self, _: i64, _: &[u8]) -> Result<()> {
        Ok(())
    }

    fn entries(&mut self, _: &mut Rows, entries: &[u8]) -> Result<()> {
        each_entry(entries, |time, cells| {
            if self.ranges.iter().any(|range| range.contains(&time)) {
                let occurrence = Occurrence::read(cells, self.slot)?;
                self.values
                    .extend(occurrence.map(|occurrence| occurrence.value.to_vec()));
            }
            Ok(())
        })
    }
}

impl Counter {
    /// Moves a delayed horizon to a record at `time`.
    pub(super) fn slide_to(&mut self, rows: &mut Rows, records: &Log, time: i64) -> Result<()> {
        let new = self.horizon.start(time)..time.saturating_sub(self.horizon.delay - 1).max(0);
        // `move_to` drops the counts of the periods before the new start.
        let mut old = self.start.max(new.start - new.start % self.period)..self.end;
        if old.start.max(new.start) >= old.end.min(new.end) {
            self.reset();
            old = new.start..new.start;
        }
        self.move_to(time);
        self.end = new.end;
        let mut passed = PassedValues {
            slot: self.slot,
            ranges: [(old.start, new.start), (old.end, new.end)].map(|(a, b)| a.min(b)..a.max(b)),
            values: BTreeSet::new(),
        };
        records.walk(rows, old.start.min(new.start), &mut passed)?;
        for value in &passed.values {
            let before = rows.last_seen_in(self.slot, value, &old)?;
            self.replace(before, rows.last_seen_in(self.slot, value, &new)?);
        }
        Ok(())
    }
}
