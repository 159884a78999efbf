//! Tells a back-fill, whose results retention would delete, from late records among current ones.
//!
//! Kafka deletes a partition from its start, so a current record protects all that follow it. A back-fill is certain while the
//! task's own time is older than the retention. Once that is current, only many expired results without protection show one.

use std::cell::Cell;

use crate::dsl::internal::OutgoingRecord;

/// From this many input records on, their expired results are a back-fill.
const MAX_LATE_RECORDS: u32 = 100;

/// Watches the results of one task in one topic.
#[derive(Default)]
pub(super) struct BackfillDetector {
    /// A bit for each partition, modulo 64, that has got a current result.
    protected: Cell<u64>,
    /// How many input records have had an expired result in another partition, and the offset of the last.
    late: Cell<(u32, i64)>,
}

impl BackfillDetector {
    /// If the result belongs to a back-fill, returns the time that the topic would have to keep.
    #[inline]
    pub(super) fn expired_time(&self, result: &OutgoingRecord<'_>, partition: i32, kept_since: i64) -> Option<i64> {
        let bit = 1_u64.rotate_left(partition.cast_unsigned());
        if result.timestamp >= kept_since {
            self.protected.update(|protected| protected | bit);
            return None;
        }
        if result.progress.time < kept_since {
            return Some(result.timestamp.max(result.progress.time));
        }
        if self.protected.get() & bit != 0 {
            return None;
        }
        // One record can close many old windows.
        let (count, last_offset) = self.late.get();
        let count = count.saturating_add((count == 0 || last_offset != result.progress.offset).into());
        self.late.set((count, result.progress.offset));
        (count >= MAX_LATE_RECORDS).then_some(result.timestamp)
    }
}
