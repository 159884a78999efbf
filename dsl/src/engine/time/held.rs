//! Reports the results that operators hold until event time advances.
use std::sync::Arc;

use super::Clocks;

/// What an operator holds until its clock advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Held {
    OpenWindows,
    SuppressedUpdates,
    UnmatchedRecords,
    RecordsInJoinGrace,
    Timers,
}

impl Clocks {
    /// Returns the name and the event time of each timed operator.
    pub fn operator_times(&self) -> impl Iterator<Item = (&Arc<str>, i64)> {
        self.timed.iter().map(|node| (&node.name, node.operator.clock().now()))
    }

    /// Returns what the operator with this index in `operator_times` holds. This may read its store.
    pub fn held_by(&self, index: usize) -> Option<Held> {
        self.timed.get(index)?.operator.held()
    }
}
