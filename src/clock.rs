//! The system clock. An application reads the time only through `Clock`, so that a simulation can replace it.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

pub(crate) use millstream_core::clock::{Now, before, millis};

/// The system's monotonic and wall clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    pub(crate) fn new() -> Self {
        Self { start: Instant::now() }
    }

    pub(crate) fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now {
            elapsed: self.start.elapsed(),
            wall_ms: i64::try_from(wall.as_millis()).unwrap_or(i64::MAX),
        }
    }
}
