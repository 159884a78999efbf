//! A cheap clock for time checks between records.
//!
//! User functions can be arbitrarily slow, so a stream thread must check the time after each record. Reading the exact
//! clock that often is expensive. So it reads the system's coarse clock, which advances in *ticks* of a few milliseconds,
//! and the exact one only after a tick.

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

    /// Returns the milliseconds that time each call of a user's function. That must cost even less than a tick, so they
    /// advance only in `publish`.
    fn published_ms(&self) -> Option<&Arc<AtomicU64>> {
        None
    }

    fn publish(&self) {}
}

/// The real-time [`CoarseClock`]. The supervisor thread publishes it.
pub(crate) struct TickingClock {
    published_ms: Arc<AtomicU64>,
    clock: Clock,
}

impl TickingClock {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            published_ms: Arc::default(),
            clock,
        }
    }
}

impl CoarseClock for TickingClock {
    fn now_if_ticked(&self, seen_ticks: &mut u64) -> Option<Duration> {
        let ticks = coarsetime::Instant::now_without_cache_update().as_ticks();
        (std::mem::replace(seen_ticks, ticks) != ticks).then(|| self.now())
    }

    fn now(&self) -> Duration {
        self.clock.now().elapsed
    }

    fn published_ms(&self) -> Option<&Arc<AtomicU64>> {
        Some(&self.published_ms)
    }

    fn publish(&self) {
        self.published_ms.store(self.now().as_millis() as u64, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_advances_without_another_thread_but_is_rarely_read() {
        let (clock, mut seen_ticks) = (TickingClock::new(Clock::new()), 0);
        let first = clock.now_if_ticked(&mut seen_ticks).unwrap();
        std::thread::sleep(Duration::from_millis(40));
        assert!(clock.now_if_ticked(&mut seen_ticks) >= Some(first + Duration::from_millis(40)));
        assert!((0..1_000).filter_map(|_| clock.now_if_ticked(&mut seen_ticks)).count() < 100);
    }
}
