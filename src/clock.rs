//! The system clock. An application reads the time only through `Clock`, so that a simulation can replace it.

use std::{
    cell::Cell,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

pub(crate) use millstream_core::internal::clock::{Now, before, millis};

use crate::cluster::{Cluster, internal::Throttling};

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

/// Returns a clock whose monotonic time pauses while quotas delay the clients of the cluster. Code that measures its
/// timeouts with it is only slowed down by a quota.
pub(crate) fn unthrottled<F: Fn() -> Now>(cluster: &dyn Cluster, clock: F) -> impl Fn() -> Now + use<F> {
    let (stopwatch, latest) = (cluster.throttling().stopwatch(), Cell::new(Duration::ZERO));
    move || {
        let now = clock();
        // `clock` may return the time of an earlier step, while the delays have continued.
        latest.set(latest.get().max(now.elapsed.saturating_sub(stopwatch.throttled())));
        Now {
            elapsed: latest.get(),
            ..now
        }
    }
}

/// Returns whether a wait ends within `timeout`, without the time for which quotas delay the clients.
pub(crate) async fn ends_in_time(throttling: &Throttling, timeout: Duration, wait: impl Future) -> bool {
    let (stopwatch, mut wait) = (throttling.stopwatch(), std::pin::pin!(wait));
    let (mut excluded, mut left) = (Duration::ZERO, timeout);
    while tokio::time::timeout(left, &mut wait).await.is_err() {
        // Wait again for as long as quotas have delayed the last wait.
        left = stopwatch.throttled().saturating_sub(excluded);
        if left.is_zero() {
            return false;
        }
        excluded += left;
    }
    true
}
