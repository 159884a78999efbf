//! Determines the offset range from which a store is restored.

use crate::cluster::StartOffset;

/// The start and end offsets of a changelog partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangelogBounds {
    pub first: i64,
    /// High watermark.
    pub end: i64,
}

/// The restore plan of one store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorePlan {
    /// Whether to clear the store first, because it does not match the changelog.
    pub wipe: bool,
    pub start: StartOffset,
    /// The offset at which restoration is complete.
    pub target: i64,
}

/// A changelog that ends before the store's checkpoint, or lacks records that were committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lost {
    /// The store's checkpoint, or `None` if it is only known that the changelog had records.
    pub stored: Option<i64>,
    pub end: i64,
}

impl StorePlan {
    /// Plans a restore, and detects a changelog that has lost records. `logged` is true if the offset metadata shows
    /// that records were committed to the changelog. `unchecked` describes `stored` and `limit`.
    pub fn checked(
        stored: Option<i64>,
        bounds: ChangelogBounds,
        limit: Option<i64>,
        logged: bool,
    ) -> Result<Self, Lost> {
        // Only a source topic has a `limit`. The user may recreate that topic, and the table is then rebuilt from it.
        let lost = limit.is_none() && (stored.is_some_and(|s| s > bounds.end) || (logged && bounds.end == 0));
        if lost {
            let end = bounds.end;
            return Err(Lost { stored, end });
        }
        Ok(Self::unchecked(stored, bounds, limit))
    }

    /// `stored` is the store's checkpoint. `limit` is the committed offset of a source topic that serves as the
    /// changelog; only processed records belong in the store.
    fn unchecked(stored: Option<i64>, bounds: ChangelogBounds, limit: Option<i64>) -> Self {
        let target = limit.map_or(bounds.end, |l| l.min(bounds.end));
        let (wipe, start) = match stored {
            // If the checkpoint is below the log start offset, retention has deleted records that the store lacks. If
            // the checkpoint is beyond the log end offset, a source topic was recreated.
            Some(offset) if offset < bounds.first || offset > bounds.end => (true, StartOffset::Earliest),
            // The store is ahead of the committed offset, because the offsets of its source topic were reset.
            Some(offset) if limit.is_some_and(|l| offset > l) => (true, StartOffset::Earliest),
            Some(offset) => (false, StartOffset::At(offset)),
            // A crash during a wipe or a restore can leave rows without a checkpoint.
            None => (true, StartOffset::Earliest),
        };
        Self { wipe, start, target }
    }

    /// Returns whether there is nothing to read.
    pub fn is_done_at_once(&self, bounds: ChangelogBounds) -> bool {
        match self.start {
            StartOffset::At(offset) => offset >= self.target,
            StartOffset::Earliest | StartOffset::Latest => bounds.first >= self.target,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOUNDS: ChangelogBounds = ChangelogBounds { first: 10, end: 20 };

    #[test]
    fn starts_at_the_checkpoint() {
        let p = StorePlan::unchecked(Some(15), BOUNDS, None);
        assert_eq!((p.wipe, p.start, p.target), (false, StartOffset::At(15), 20));
        assert!(!p.is_done_at_once(BOUNDS));
        assert!(StorePlan::unchecked(Some(20), BOUNDS, None).is_done_at_once(BOUNDS));
    }

    #[test]
    fn store_without_a_checkpoint_is_wiped_and_restored_from_the_start() {
        let p = StorePlan::unchecked(None, BOUNDS, None);
        assert_eq!((p.wipe, p.start), (true, StartOffset::Earliest));
        let empty = ChangelogBounds { first: 0, end: 0 };
        assert!(StorePlan::unchecked(None, empty, None).is_done_at_once(empty));
    }

    #[test]
    fn checkpoint_outside_the_log_wipes_the_store() {
        let p = StorePlan::unchecked(Some(9), BOUNDS, None);
        assert_eq!((p.wipe, p.start), (true, StartOffset::Earliest));
        // A recreated source topic is empty.
        let empty_bounds = ChangelogBounds { first: 0, end: 0 };
        let p = StorePlan::checked(Some(5), empty_bounds, Some(5), false).unwrap();
        assert!(p.wipe && p.is_done_at_once(empty_bounds));
    }

    #[test]
    fn changelog_that_ends_before_the_checkpoint_is_reported_as_lost() {
        let empty_bounds = ChangelogBounds { first: 0, end: 0 };
        let lost = |stored, bounds, logged| StorePlan::checked(stored, bounds, None, logged).err();
        assert_eq!(
            lost(Some(21), BOUNDS, true),
            Some(Lost {
                stored: Some(21),
                end: 20
            })
        );
        assert_eq!(
            lost(Some(5), empty_bounds, false),
            Some(Lost {
                stored: Some(5),
                end: 0
            })
        );
        assert_eq!(lost(None, empty_bounds, true), Some(Lost { stored: None, end: 0 }));
        assert_eq!(lost(None, empty_bounds, false), None, "nothing was ever written");
        assert_eq!(lost(None, BOUNDS, true), None, "the changelog has the data");
        assert_eq!(lost(Some(20), BOUNDS, true), None);
    }

    #[test]
    fn source_topic_target_is_limited_to_the_committed_offset() {
        assert_eq!(StorePlan::unchecked(Some(12), BOUNDS, Some(17)).target, 17);
        assert_eq!(StorePlan::unchecked(Some(12), BOUNDS, Some(99)).target, 20);
        assert!(StorePlan::unchecked(Some(18), BOUNDS, Some(17)).wipe);
        assert!(StorePlan::unchecked(None, BOUNDS, Some(0)).is_done_at_once(BOUNDS));
    }
}
