//! Stops an input during a key migration, at its *limit*: the offset of the first record with the new partitioning.

use super::Input;
use crate::{cluster::internal::RecordBatch, dsl::engine::RawRecord};

impl Input {
    /// Applies the committed limit. A source topic has none, and stops at its current position.
    pub(crate) fn start_draining(&mut self) {
        self.buffer.limit = self.metadata().move_limit.or(self.buffer.position);
        if let Some(limit) = self.buffer.limit.filter(|limit| self.buffer.position >= Some(*limit)) {
            self.buffer.reached_end(limit);
        }
    }

    pub(crate) fn has_processed_to_limit(&self) -> bool {
        self.buffer.position >= self.buffer.limit
    }

    pub(crate) fn has_fetched_to_limit(&self) -> bool {
        self.buffer.limit.is_some_and(|limit| self.buffer.end >= Some(limit))
    }

    pub(crate) fn add_records_below(&mut self, limit: i64, records: Box<dyn RecordBatch>) {
        let len = (0..records.len())
            .take_while(|n| records.get(*n).offset < limit)
            .count();
        let is_complete = len < records.len();
        self.buffer.add(Box::new(FirstRecords { records, len }));
        if is_complete {
            self.buffer.reached_end(limit);
        }
    }
}

struct FirstRecords {
    records: Box<dyn RecordBatch>,
    len: usize,
}

impl RecordBatch for FirstRecords {
    fn len(&self) -> usize {
        self.len
    }

    fn get(&self, index: usize) -> RawRecord<'_> {
        self.records.get(index)
    }
}
