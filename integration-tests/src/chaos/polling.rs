//! Polling with a timeout.

use std::time::{Duration, Instant};

use super::ChaosResult;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Polls at least once, until there is a result. Returns `None` on timeout.
pub(super) fn poll_for<T>(limit: Duration, mut poll: impl FnMut() -> ChaosResult<Option<T>>) -> ChaosResult<Option<T>> {
    let deadline = Instant::now() + limit;
    loop {
        let result = poll()?;
        if result.is_some() || Instant::now() > deadline {
            return Ok(result);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Polls until the condition holds. Returns `false` on timeout.
pub(super) fn wait_until(limit: Duration, mut poll: impl FnMut() -> ChaosResult<bool>) -> ChaosResult<bool> {
    Ok(poll_for(limit, || Ok(poll()?.then_some(())))?.is_some())
}
