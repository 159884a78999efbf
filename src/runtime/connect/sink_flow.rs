//! Decides what a sink partition sends after a failed write: which records again, and how many at once.

use std::collections::BTreeSet;

use super::sink_offset::SinkOffset;
use crate::connect::SinkRecord;

pub(super) const BATCH_RECORDS: usize = 1_000;

/// What a partition remembers across its connections.
pub(super) struct FlowControl {
    /// The most records of the next write.
    pub(super) batch_limit: usize,
    /// The durable records that follow one that is not. The committed offset cannot include them yet.
    pub(super) durable: BTreeSet<i64>,
}

impl FlowControl {
    pub(super) fn new() -> Self {
        Self {
            batch_limit: BATCH_RECORDS,
            durable: BTreeSet::new(),
        }
    }

    /// Grows the batch slowly, because the records that overflow a queue can be reordered or repeated.
    pub(super) fn on_written(&mut self, end: i64, offset: &mut SinkOffset) {
        (offset.written, offset.next) = (end, end);
        self.batch_limit = (self.batch_limit + self.batch_limit / 4 + 1).min(BATCH_RECORDS);
        self.durable = self.durable.split_off(&end);
    }

    /// Leaves only the records of a failed write that must be sent again, and moves the offset up to the first of them.
    pub(super) fn on_failed(&mut self, records: &mut Vec<SinkRecord>, durable: Vec<i64>, offset: &mut SinkOffset) {
        if durable.is_empty() {
            return;
        }
        let (durable, mut unwritten_keys) = (BTreeSet::from_iter(durable), BTreeSet::new());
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
    }
}
