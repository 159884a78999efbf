//! A thread that fires timeouts under a real-time clock while all clients sleep.
//!
//! Normally each request runs the timers that are due. When the members of a classic group wait for a dead member,
//! however, no client sends requests.
use std::time::Duration;

use crate::dispatch::MemoryCluster;

/// The longest sleep of the timer thread. It is bounded because a new request may add an earlier timeout.
const MAX_SLEEP_MS: i64 = 20;

impl MemoryCluster {
    /// Starts the timer thread if a JoinGroup or SyncGroup request is waiting. It stops when no such request is left.
    pub(crate) fn start_timer_thread(&self) {
        if !self.is_in_real_time() {
            return;
        }
        let is_needed = self.with_broker(|broker| {
            let is_needed = !broker.has_timer_thread && broker.groups.has_waiting_member();
            broker.has_timer_thread |= is_needed;
            is_needed
        });
        if !is_needed {
            return;
        }
        let cluster = self.downgrade();
        let started = std::thread::Builder::new()
            .name("millstream-memory-cluster".into())
            .spawn(move || {
                while let Some(sleep) = cluster().and_then(|cluster| cluster.tick()) {
                    std::thread::sleep(sleep);
                }
            });
        if started.is_err() {
            // Requests and polls still run the timers.
            self.with_broker(|broker| broker.has_timer_thread = false);
        }
    }

    /// Runs the timers and returns how long to sleep, or `None` if no request is waiting.
    fn tick(&self) -> Option<Duration> {
        self.run_timers();
        let next_ms = self.with_broker(|broker| {
            broker.has_timer_thread = broker.groups.has_waiting_member();
            broker.has_timer_thread.then(|| broker.next_timer_ms())
        })?;
        let sleep_ms = next_ms.saturating_sub(self.now_ms()).clamp(1, MAX_SLEEP_MS);
        Some(Duration::from_millis(sleep_ms.unsigned_abs()))
    }
}
