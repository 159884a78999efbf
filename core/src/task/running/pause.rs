//! Pauses a task while its database is behind with flushes or compactions. The task keeps committing.

use std::time::Duration;

/// How often a paused task rechecks its database.
const RECHECK_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Default)]
pub struct Pause {
    since: Option<Duration>,
}

impl Pause {
    pub(super) fn is_active(&self) -> bool {
        self.since.is_some()
    }

    /// Pauses or resumes the task. Call it before each iteration of the stream thread's processing loop.
    pub fn update(&mut self, is_behind: bool, now: Duration) {
        self.since = is_behind.then(|| self.since.unwrap_or(now));
    }

    /// Returns how long the task has been paused, if it is.
    pub fn duration(&self, now: Duration) -> Option<Duration> {
        self.since.map(|since| now.saturating_sub(since))
    }

    /// Returns when a paused task must be checked again.
    pub fn next_check(&self, now: Duration) -> Option<Duration> {
        self.since.map(|_| now + RECHECK_INTERVAL)
    }
}
