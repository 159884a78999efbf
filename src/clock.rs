//! The system clock. An application reads the time only through `Clock`, so that a simulation can replace it.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

pub(crate) use millstream_core::clock::{Now, before};

/// The system's monotonic and wall clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
    /// Replaces the wall clock in a simulation.
    wall_ms: Option<i64>,
}

impl Clock {
    pub(crate) fn new() -> Self {
        Self {
            start: Instant::now(),
            wall_ms: None,
        }
    }

    pub(crate) fn at(wall_ms: i64) -> Self {
        Self {
            wall_ms: Some(wall_ms),
            ..Self::new()
        }
    }

    /// Sleeps until this much time has elapsed since the start. Returns immediately in a simulation.
    pub(crate) fn sleep_until(&self, elapsed: Duration) {
        if self.wall_ms.is_none() {
            std::thread::sleep(elapsed.saturating_sub(self.start.elapsed()));
        }
    }

    pub(crate) fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now {
            elapsed: self.start.elapsed(),
            wall_ms: self
                .wall_ms
                .unwrap_or(i64::try_from(wall.as_millis()).unwrap_or(i64::MAX)),
        }
    }
}
