//! Decides what a sink partition sends after a failed write: which records again, and how many at once.

use std::collections::BTreeSet;

use super::sink_offset::SinkOffset;
use crate::{connect::SinkRecord, dsl::internal::IntoOrdered};

pub(super) const BATCH_RECORDS: usize = 1_000;
/// Once a target has taken only part of a write, at most one record in this many is repeated because it overflows.
const RECORDS_PER_REPEAT: usize = 200;

/// What a partition remembers across its connections.
pub(super) struct FlowControl {
    /// The most records of the next write.
    pub(super) batch_limit: usize,
    /// The durable records that follow one that is not. The committed offset cannot include them yet.
    pub(super) durable: BTreeSet<i64>,
    /// The written records, less `RECORDS_PER_REPEAT` for each repeated one.
    credit: usize,
    has_overflowed: bool,
}

impl FlowControl {
    pub(super) fn new() -> Self {
        Self {
            batch_limit: BATCH_RECORDS,
            durable: BTreeSet::new(),
            credit: 0,
            has_overflowed: false,
        }
    }

    /// Grows the batch slowly, because the records that overflow a queue can be reordered or repeated.
    pub(super) fn on_written(&mut self, records: &[SinkRecord], offset: &mut SinkOffset) {
        let end = records.last().map_or(offset.next, |last| last.offset + 1);
        (offset.written, offset.next) = (end, end);
        self.credit = self.credit.saturating_add(records.len());
        self.batch_limit = (self.batch_limit + self.batch_limit / 4 + 1).min(BATCH_RECORDS);
        if self.has_overflowed {
            // At worst, a write repeats all its records but the first.
            self.batch_limit = self.batch_limit.min(1 + self.credit / RECORDS_PER_REPEAT);
        }
        self.durable = self.durable.split_off(&end);
    }

    /// Leaves only the records of a failed write that must be sent again, and moves the offset up to the first of them.
    pub(super) fn on_failed(&mut self, records: &mut Vec<SinkRecord>, durable: Vec<i64>, offset: &mut SinkOffset) {
        if durable.is_empty() {
            return;
        }
        let (durable, mut unwritten_keys) = (durable.into_set(), BTreeSet::new());
        records.retain(|record| {
            // A record that has overtaken one of its key is repeated, so that the key ends with its newest value.
            let is_left =
                !durable.contains(&record.offset) || record.key.is_some() && unwritten_keys.contains(&record.key);
            if is_left {
                unwritten_keys.insert(record.key.clone());
            } else if unwritten_keys.is_empty() {
                (offset.written, offset.next) = (record.offset + 1, record.offset + 1);
            } else {
                self.durable.insert(record.offset);
            }
            is_left
        });
        let repeated = records.iter().filter(|record| durable.contains(&record.offset)).count();
        self.credit = self
            .credit
            .saturating_add(durable.len() - repeated)
            .saturating_sub(repeated * RECORDS_PER_REPEAT);
        self.has_overflowed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_records_repeat_if_the_first_of_every_fifth_write_overflows() {
        let (mut flow, mut offset) = (
            FlowControl::new(),
            SinkOffset::resume(None, None, "id", (0, 0)).unwrap(),
        );
        let (mut repeated, key) = (0, Some(b"card".to_vec()));
        flow.batch_limit = 1;
        for write in 1..=5_000 {
            let record = |offset| SinkRecord {
                offset,
                key: key.clone(),
                ..SinkRecord::default()
            };
            let mut records = Vec::from_iter((offset.next..).take(flow.batch_limit).map(record));
            if write % 5 == 0 {
                let durable = Vec::from_iter(records[1..].iter().map(|record| record.offset));
                repeated += durable.len() as i64;
                flow.on_failed(&mut records, durable, &mut offset);
                flow.batch_limit = 1;
            } else {
                flow.on_written(&records, &mut offset);
            }
        }
        assert!(
            (1..offset.next / 100).contains(&repeated),
            "{repeated} of {}",
            offset.next
        );
    }
}
