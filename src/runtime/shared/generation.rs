//! Keeps a member's JoinGroup requests and its transactional commits apart.
//!
//! librdkafka aborts a transaction whose offsets arrive after the group's generation has changed. The generation cannot
//! change without this member's join, so the two take turns. Only such a producer ever makes a join wait.

use std::{
    sync::atomic::{AtomicU8, Ordering::SeqCst},
    time::Duration,
};

/// How long a join waits for a commit. It sends no heartbeats meanwhile.
const MAX_JOIN_DELAY: Duration = Duration::from_secs(1);

/// A commit is in flight.
const COMMIT: u8 = 1;
/// A join is in flight, or goes next. Slow commits follow each other without a gap, so it would otherwise never get its turn.
const JOIN: u8 = 2;

#[derive(Debug, Default)]
pub(crate) struct GenerationLock(AtomicU8);

impl GenerationLock {
    /// Returns `false` while a join has the turn.
    pub(crate) fn try_commit(&self) -> bool {
        (self.0.compare_exchange(0, COMMIT, SeqCst, SeqCst)).map_or_else(|held| held & COMMIT != 0, |_| true)
    }

    pub(crate) fn end_commit(&self) {
        self.0.fetch_and(!COMMIT, SeqCst);
    }

    /// Returns `false` while a commit is in flight, unless the join has `waited` too long for it.
    pub(crate) fn try_join(&self, waited: Duration) -> bool {
        self.0.fetch_or(JOIN, SeqCst) & COMMIT == 0 || waited >= MAX_JOIN_DELAY
    }

    /// Call it after the new generation has been published.
    pub(crate) fn end_join(&self) {
        self.0.fetch_and(!JOIN, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_and_joins_take_turns_but_a_stuck_commit_ends_no_session() {
        let lock = GenerationLock::default();
        assert!(lock.try_commit() && !lock.try_join(Duration::ZERO));
        lock.end_commit();
        assert!(!lock.try_commit(), "the join has waited");
        assert!(lock.try_join(Duration::ZERO) && !lock.try_commit());
        lock.end_join();
        assert!(lock.try_commit() && lock.try_join(MAX_JOIN_DELAY));
        lock.end_commit();
        assert!(!lock.try_commit(), "the join is still in flight");
    }
}
