//! Detects local state that may have missed tombstones.
//!
//! Compaction removes a tombstone after `delete.retention.ms`. A store that resumes later than that would keep the
//! deleted row forever.

use super::Changelog;

/// The broker's default for `delete.retention.ms`.
pub const DELETIONS_KEPT_MS: i64 = 24 * 3_600_000;

impl Changelog {
    /// Returns whether compaction may have removed records after `stored`, the store's checkpoint. Compaction never
    /// removes the last record of a log. So if only one offset follows the checkpoint, such as a transaction marker,
    /// the store has missed nothing. An idle store therefore stays valid indefinitely.
    pub fn may_have_gaps(&self, stored: i64) -> bool {
        let end = self.limit.map_or(self.bounds.end, |limit| limit.min(self.bounds.end));
        end.saturating_sub(stored) > 1
    }
}

/// Returns whether state that was last up to date `age_ms` ago may have missed a tombstone. `deletions_kept_ms` is
/// the changelog's `delete.retention.ms`. A tenth of it is a safety margin for clock skew and for catching up.
pub fn is_too_old(age_ms: i64, deletions_kept_ms: i64) -> bool {
    age_ms >= deletions_kept_ms - deletions_kept_ms / 10
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster::TopicPartition, restore::ChangelogBounds, state::internal::StoreIndex};

    #[test]
    fn checkpoint_within_one_offset_of_the_end_has_no_gaps() {
        let changelog = |limit| Changelog {
            store: StoreIndex(0),
            partition: TopicPartition::new("app-store-changelog", 0),
            bounds: ChangelogBounds { first: 0, end: 20 },
            limit,
            logged: true,
        };
        let gaps = |limit| [17, 18, 19, 20, 21].map(|stored| changelog(limit).may_have_gaps(stored));
        assert_eq!(gaps(None), [true, true, false, false, false]);
        assert_eq!(
            gaps(Some(19)),
            [true, false, false, false, false],
            "only what was processed"
        );
    }

    #[test]
    fn state_expires_before_tombstones_do() {
        assert!(!is_too_old(21 * 3_600_000, DELETIONS_KEPT_MS));
        assert!(is_too_old(22 * 3_600_000, DELETIONS_KEPT_MS));
        assert!(!is_too_old(-5, 0), "the clock was set back");
        assert!(is_too_old(0, 0), "nothing is kept");
    }
}
