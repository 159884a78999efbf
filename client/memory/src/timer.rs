//! In real time: who lets time-outs happen while all clients sleep until they are woken?
//!
//! Every request does what has fallen due. But when the members of a classic group wait for one that has died, nobody makes any.
use std::time::Duration;

use crate::dispatch::MemoryCluster;

/// A request may bring a time-out that is nearer than the one that is waited for.
const LONGEST_SLEEP_MS: i64 = 20;

impl MemoryCluster {
    /// Called after a request that waits. The thread ends when nobody waits any more.
    pub(crate) fn keep_time(&self) {
        if !self.is_in_real_time() {
            return;
        }
        let is_needed = self.with_broker(|broker| {
            let is_needed = !broker.is_timed && broker.groups.somebody_waits();
            broker.is_timed |= is_needed;
            is_needed
        });
        if !is_needed {
            return;
        }
        let cluster = self.weak();
        let started = std::thread::Builder::new()
            .name("millstream-memory-cluster".into())
            .spawn(move || {
                while let Some(sleep) = cluster().and_then(|cluster| cluster.tick()) {
                    std::thread::sleep(sleep);
                }
            });
        if started.is_err() {
            // Requests and polls go on doing it.
            self.with_broker(|broker| broker.is_timed = false);
        }
    }

    /// Gives when to come again; None: nobody waits.
    fn tick(&self) -> Option<Duration> {
        self.run_timers();
        let next_ms = self.with_broker(|broker| {
            broker.is_timed = broker.groups.somebody_waits();
            broker.is_timed.then(|| broker.next_timer_ms())
        })?;
        let sleep_ms = next_ms.saturating_sub(self.now_ms()).clamp(1, LONGEST_SLEEP_MS);
        Some(Duration::from_millis(sleep_ms.unsigned_abs()))
    }
}
