//! Simulates slow user functions by advancing time within a step.

use std::time::Duration;

use super::world::{SharedWorld, lock};
use crate::runtime::shared::coarse_clock::CoarseClock;

/// The clock of an instance's stream threads. It is read after each record, and then advances by the record's cost.
pub(super) struct SlowFunctions {
    pub(super) instance: usize,
    pub(super) world: SharedWorld,
    /// The simulated time at which the instance was last started. The clock counts from this time.
    pub(super) started_us: u64,
}

impl CoarseClock for SlowFunctions {
    fn now(&self) -> Duration {
        let world = lock(&self.world);
        Duration::from_micros((world.now_us + world.blocked_us).saturating_sub(self.started_us))
    }

    fn now_if_ticked(&self, _seen: &mut u64) -> Option<Duration> {
        let mut world = lock(&self.world);
        let cost_us = world.cost_of_a_record(self.instance);
        if cost_us == 0 {
            return None;
        }
        world.count_event("slow record");
        world.blocked_us += cost_us;
        let now_us = world.now_us + world.blocked_us;
        Some(Duration::from_micros(now_us.saturating_sub(self.started_us)))
    }
}
