//! How long may a round take? Whatever else is due waits for its end: a commit, the group, a punctuation, a stop.

use std::time::Duration;

use super::StopFlags;
use crate::{clock::Now, runtime::pace::Pace};

/// As long as it takes, the record in hand on top of it. Far below a commit interval, far above what looking around costs.
pub(super) const LONGEST: Duration = Duration::from_millis(20);

/// One round of a stream thread.
pub(super) struct Round<'a> {
    pace: &'a dyn Pace,
    stop: &'a StopFlags,
    seen: u64,
    ends_at: Duration,
    /// The time, as far as it is known.
    pub(super) at: Duration,
    pub(super) is_over: bool,
}

impl<'a> Round<'a> {
    pub(super) fn new(pace: &'a dyn Pace, stop: &'a StopFlags, now: Now) -> Self {
        Self {
            pace,
            stop,
            seen: 0,
            ends_at: now.elapsed + LONGEST,
            at: now.elapsed,
            is_over: false,
        }
    }

    /// Asked after each record: whether there is time for another one.
    pub(super) fn goes_on(&mut self) -> bool {
        if let Some(at) = self.pace.look(&mut self.seen) {
            self.advance(at);
        }
        !self.is_over
    }

    /// The same after a punctuation or a part of a cache flush.
    pub(super) fn has_time(&mut self) -> bool {
        self.advance(self.pace.now());
        !self.is_over
    }

    fn advance(&mut self, at: Duration) {
        self.at = self.at.max(at);
        self.is_over |= at >= self.ends_at || self.stop.requested();
    }
}
