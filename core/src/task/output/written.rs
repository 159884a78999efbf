//! Counts the records that are in flight from one task of a thread to another.

use std::cell::RefCell;

/// The records that a thread wrote to a repartition topic and has not read back, by partition. The consumer cannot
/// see these records while they are in flight or uncommitted, so it reports the end of the partition too early.
#[derive(Default)]
pub struct Written(RefCell<Vec<UnreadRecords>>);

/// The unread records of one partition. Neither field is enough alone. `count` reaches zero too early if the task reads
/// older records first. `newest`, the highest timestamp written, does not change for out-of-order records.
#[derive(Clone, Default)]
struct UnreadRecords {
    count: u64,
    newest: Option<i64>,
}

impl Written {
    pub(super) fn add(&self, partition: i32, timestamp: i64) {
        self.with_partition(partition, |unread| {
            unread.count += 1;
            unread.newest = unread.newest.max(Some(timestamp));
        });
    }

    /// Subtracts `read` records, and returns whether any remain. `partition_time` is the highest timestamp that was read.
    pub(crate) fn has_unread(&self, partition: i32, read: u64, partition_time: i64, has_timed_out: bool) -> bool {
        self.with_partition(partition, |unread| {
            unread.count = unread.count.saturating_sub(read);
            if has_timed_out {
                *unread = UnreadRecords::default();
            }
            unread.count > 0 || unread.newest > Some(partition_time)
        })
    }

    fn with_partition<T>(&self, partition: i32, f: impl FnOnce(&mut UnreadRecords) -> T) -> T {
        let (mut all, index) = (self.0.borrow_mut(), usize::try_from(partition).unwrap_or(0));
        if all.len() <= index {
            all.resize(index + 1, UnreadRecords::default());
        }
        f(&mut all[index])
    }

    pub fn clear(&self) {
        self.0.borrow_mut().clear();
    }
}
