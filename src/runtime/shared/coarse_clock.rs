//! A cheap clock for time checks between records.
//!
//! User functions can be arbitrarily slow, so a stream thread must check the time after each record. Reading the system
//! clock that often is expensive. Instead, the supervisor thread periodically increments a counter (a *tick*), and a
//! stream thread reads the system clock only if the counter has changed.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::clock::Clock;

/// The time source of a stream thread while it processes records.
pub(crate) trait CoarseClock: Send + Sync {
    /// Returns the monotonic time if there has been a tick since the last call. The caller keeps `seen_ticks` between
    /// calls, starting at 0, and this method updates it.
    fn now_if_ticked(&self, seen_ticks: &mut u64) -> Option<Duration>;

    /// Returns the exact monotonic time. Too expensive to call for each record.
    fn now(&self) -> Duration;

    /// Returns the shared time of the last tick in milliseconds, or `None` if this clock does not tick.
    fn coarse_ms(&self) -> Option<&Arc<AtomicU64>> {
        None
    }

    /// Signals that time has passed.
    fn tick(&self) {}
}

/// The real-time [`CoarseClock`], which the supervisor thread ticks.
pub(crate) struct TickingClock {
    count: AtomicU64,
    coarse_ms: Arc<AtomicU64>,
    clock: Clock,
}

impl TickingClock {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            count: AtomicU64::new(1),
            coarse_ms: Arc::default(),
            clock,
        }
    }
}

impl CoarseClock for TickingClock {
    fn now_if_ticked(&self, seen_ticks: &mut u64) -> Option<Duration> {
        let count = self.count.load(Relaxed);
        if count == *seen_ticks {
            return None;
        }
        *seen_ticks = count;
        Some(self.clock.now().elapsed)
    }

    fn now(&self) -> Duration {
        self.clock.now().elapsed
    }

    fn coarse_ms(&self) -> Option<&Arc<AtomicU64>> {
        Some(&self.coarse_ms)
    }

    fn tick(&self) {
        self.coarse_ms.store(self.now().as_millis() as u64, Relaxed);
        self.count.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn now_if_ticked_returns_the_time_once_per_tick() {
        let ticks = TickingClock::new(Clock::new());
        let mut seen_ticks = 0;
        assert!(
            ticks.now_if_ticked(&mut seen_ticks).is_some(),
            "the first look always tells"
        );
        assert_eq!(ticks.now_if_ticked(&mut seen_ticks), None);
        ticks.tick();
        assert!(ticks.now_if_ticked(&mut seen_ticks).is_some());
        assert_eq!(ticks.now_if_ticked(&mut seen_ticks), None);
    }
}
