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

#[derive(Clone, Copy)]
enum Holder {
    None,
    Commit,
    Join,
}

#[derive(Debug, Default)]
pub(crate) struct GenerationLock(AtomicU8);

impl GenerationLock {
    fn pass(&self, from: Holder, to: Holder) -> bool {
        (self.0.compare_exchange(from as u8, to as u8, SeqCst, SeqCst)).is_ok()
    }

    /// Returns `false` while a join is in flight.
    pub(crate) fn try_commit(&self) -> bool {
        self.pass(Holder::None, Holder::Commit) || self.0.load(SeqCst) == Holder::Commit as u8
    }

    pub(crate) fn end_commit(&self) {
        self.pass(Holder::Commit, Holder::None);
    }

    /// Returns `false` while a commit is in flight, unless the join has `waited` too long for it.
    pub(crate) fn try_join(&self, waited: Duration) -> bool {
        if waited >= MAX_JOIN_DELAY {
            self.0.store(Holder::Join as u8, SeqCst);
        }
        self.pass(Holder::None, Holder::Join) || self.0.load(SeqCst) == Holder::Join as u8
    }

    /// Call it after the new generation has been published.
    pub(crate) fn end_join(&self) {
        self.pass(Holder::Join, Holder::None);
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
        assert!(lock.try_join(Duration::ZERO) && !lock.try_commit());
        lock.end_join();
        assert!(lock.try_commit() && lock.try_join(MAX_JOIN_DELAY));
        lock.end_commit();
        assert!(!lock.try_commit(), "the join is still in flight");
    }
}
