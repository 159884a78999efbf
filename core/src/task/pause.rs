//! Pauses a task while its database is behind with flushes or compactions. The task keeps committing.

use std::time::Duration;

use super::Task;

/// How often a paused task rechecks its database.
const RECHECK_INTERVAL: Duration = Duration::from_millis(5);

impl Task {
    /// Pauses or resumes the task. Call it before each iteration of the stream thread's processing loop.
    pub fn check_backlog(&mut self, now: Duration) {
        let is_behind = self.graph.state().is_behind();
        self.paused_since = is_behind.then(|| self.paused_since.unwrap_or(now));
    }

    /// Returns how long the task has been paused, if it is.
    pub fn paused_for(&self, now: Duration) -> Option<Duration> {
        self.paused_since.map(|since| now.saturating_sub(since))
    }

    /// Returns when a paused task must be checked again.
    pub fn paused_until(&self, now: Duration) -> Option<Duration> {
        self.paused_since.map(|_| now + RECHECK_INTERVAL)
    }
}
