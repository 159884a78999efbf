//! How late is it in the middle of a round? Functions of a topology are fast or slow, and nobody knows before. Reading a clock after
//! each record would cost a good part of what a fast record costs, so a thread reads one only when somebody has ticked.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::clock::Clock;

/// Tells a stream thread between two records how late it is.
pub(crate) trait Pace: Send + Sync {
    /// `seen` is the caller's, who begins with 0. `None`: hardly any time has passed since the last answer; otherwise the time since
    /// the start of the clock.
    fn look(&self, seen: &mut u64) -> Option<Duration>;

    /// Returns the exact time since the start of the clock. Too expensive for each record.
    fn now(&self) -> Duration;

    /// Returns the time of the last tick in milliseconds, if there are ticks.
    fn coarse_ms(&self) -> Option<&Arc<AtomicU64>> {
        None
    }

    /// Some time has passed.
    fn tick(&self) {}
}

/// In real time: who looks after the threads ticks.
pub(crate) struct Ticks {
    count: AtomicU64,
    coarse_ms: Arc<AtomicU64>,
    clock: Clock,
}

impl Ticks {
    pub(crate) fn new(clock: Clock) -> Self {
        Self {
            count: AtomicU64::new(1),
            coarse_ms: Arc::default(),
            clock,
        }
    }
}

impl Pace for Ticks {
    fn look(&self, seen: &mut u64) -> Option<Duration> {
        let count = self.count.load(Relaxed);
        if count == *seen {
            return None;
        }
        *seen = count;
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
    fn the_clock_is_read_once_a_tick() {
        let ticks = Ticks::new(Clock::new());
        let mut seen = 0;
        assert!(ticks.look(&mut seen).is_some(), "the first look always tells");
        assert_eq!(ticks.look(&mut seen), None);
        ticks.tick();
        assert!(ticks.look(&mut seen).is_some());
        assert_eq!(ticks.look(&mut seen), None);
    }
}
