//! Counts dropped records by reason, to distinguish late records from invalid ones.
use std::cell::Cell;

/// Why an operator dropped a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DropReason {
    /// The operator needs a key or a value, and it was null.
    Null,
    /// Its window was closed, or it was older than the store's retention.
    Late,
    /// It had no valid timestamp.
    InvalidTimestamp,
    /// A newer record superseded it: it was an old row version or a stale foreign-key join response.
    Superseded,
    /// Deserialization failed, and the handler chose to continue.
    Deserialization,
    /// An operator failed, and the handler chose to continue.
    Processing,
    /// Producing it failed, and the handler chose to continue.
    Production,
    /// The partitioner chose no partition.
    NoPartition,
    /// No reason was given.
    Other,
}

impl DropReason {
    /// All reasons.
    pub const ALL: [Self; 9] = [
        Self::Null,
        Self::Late,
        Self::InvalidTimestamp,
        Self::Superseded,
        Self::Deserialization,
        Self::Processing,
        Self::Production,
        Self::NoPartition,
        Self::Other,
    ];

    /// Returns the label used in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Late => "late",
            Self::InvalidTimestamp => "invalid_timestamp",
            Self::Superseded => "superseded",
            Self::Deserialization => "deserialization",
            Self::Processing => "processing",
            Self::Production => "production",
            Self::NoPartition => "no_partition",
            Self::Other => "other",
        }
    }
}

/// Numbers of dropped records, by reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DroppedRecords([u64; DropReason::ALL.len()]);

impl DroppedRecords {
    /// Returns how many were dropped for this reason.
    pub fn of(&self, reason: DropReason) -> u64 {
        self.0[reason as usize]
    }

    /// Returns how many were dropped for any reason.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns every reason with its count.
    pub fn iter(&self) -> impl Iterator<Item = (DropReason, u64)> + '_ {
        DropReason::ALL.into_iter().zip(self.0.iter().copied())
    }

    /// Returns the increase since `earlier`.
    #[must_use]
    pub fn since(mut self, earlier: &Self) -> Self {
        for (now, before) in self.0.iter_mut().zip(&earlier.0) {
            *now = now.saturating_sub(*before);
        }
        self
    }

    /// Adds the counts of `more`.
    pub fn add(&mut self, more: &Self) {
        for (sum, more) in self.0.iter_mut().zip(&more.0) {
            *sum += more;
        }
    }
}

/// The drop counters of a running task.
#[derive(Default)]
pub(super) struct DropCounters([Cell<u64>; DropReason::ALL.len()]);

impl DropCounters {
    pub(super) fn count(&self, reason: DropReason) {
        self.0[reason as usize].update(|count| count + 1);
    }

    pub(super) fn read(&self) -> DroppedRecords {
        DroppedRecords(self.0.each_ref().map(Cell::get))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_are_counted_separately_by_reason() {
        let counters = DropCounters::default();
        for (times, reason) in (1..).zip(DropReason::ALL) {
            (0..times).for_each(|_| counters.count(reason));
        }
        let dropped = counters.read();
        for (times, reason) in (1..).zip(DropReason::ALL) {
            assert_eq!(dropped.of(reason), times, "{reason:?}");
        }
        assert_eq!(dropped.total(), 45);
        counters.count(DropReason::Late);
        let since = counters.read().since(&dropped);
        assert_eq!((since.of(DropReason::Late), since.total()), (1, 1));
    }
}
