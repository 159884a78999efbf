//! The time, as the state machines receive it.

use std::time::Duration;

/// A reading of the monotonic clock and the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// The monotonic time since the clock was created.
    pub elapsed: Duration,
    /// Milliseconds since the epoch.
    pub wall_ms: i64,
}

/// Returns the wall-clock time that is `age` before `wall_ms`.
pub fn before(wall_ms: i64, age: Duration) -> i64 {
    wall_ms.saturating_sub(millis(age))
}

/// Returns the whole milliseconds of a duration, at most `i64::MAX`.
pub fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
