//! Lets the test driver and a replay fire the timers that are pending when their input ends.
//!
//! They advance time to [`Clocks::pending_until`], so timers fire in their usual order with all other due work. The results
//! can set timers downstream, so this *pass* is repeated, up to `Topology::timer_passes` times. That limit also ends a cycle.
use super::Clocks;
use crate::engine::ProcessError;

impl Clocks {
    /// Sets whether a timer that fires is kept from adding event-time timers. A periodic timer would never end otherwise.
    pub fn end_timers(&self, is_ending: bool) {
        self.context.deadlines.is_ending.set(is_ending);
    }

    /// Returns the input time at which the last pending timer fires. If `with_results`, it also covers the results that
    /// operators hold, such as those of open windows, because they can set timers too.
    pub fn pending_until(&self, with_results: bool) -> Result<Option<i64>, Box<ProcessError>> {
        let mut until = None;
        for node in &self.timed {
            let is_open = with_results && node.operator.clock().now() < node.closes_at();
            let closes_at = (is_open && node.operator.held().is_some()).then(|| node.closes_at());
            let last = node.operator.last_timer(&self.context)?.max(closes_at);
            until = until.max(last.map(|time| time.saturating_add(node.lag_ms)));
        }
        Ok(until)
    }
}
