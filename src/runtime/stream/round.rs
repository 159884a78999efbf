//! How long may a round take? Whatever else is due waits for its end: a commit, the group, a punctuation, a stop.

use std::time::Duration;

use super::StopFlags;
use crate::{clock::Now, runtime::pace::Pace};

/// As long as it takes, the record in hand on top of it. Far below a commit interval, far above what looking around costs.
pub(super) const LONGEST: Duration = Duration::from_millis(20);

/// A round visits every task, with or without records. These keep the visits a small part of the work of many tasks.
const LENGTH_PER_TASK: Duration = Duration::from_micros(40);
const PAUSE_PER_TASK: Duration = Duration::from_micros(15);
const MANY_TASKS: usize = 64;

/// The length of a round that would take `usual` with few tasks.
pub(super) fn length(usual: Duration, tasks: usize) -> Duration {
    usual.max(LENGTH_PER_TASK.saturating_mul(u32::try_from(tasks).unwrap_or(u32::MAX)))
}

/// How long records may collect after a round that found hardly any.
pub(super) fn pause(tasks: usize, records: u64) -> Duration {
    if tasks < MANY_TASKS || records >= 2 * tasks as u64 {
        return Duration::ZERO;
    }
    LONGEST.min(PAUSE_PER_TASK.saturating_mul(u32::try_from(tasks).unwrap_or(u32::MAX)))
}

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
    pub(super) fn new(pace: &'a dyn Pace, stop: &'a StopFlags, now: Now, length: Duration) -> Self {
        Self {
            pace,
            stop,
            seen: 0,
            ends_at: now.elapsed + length,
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
