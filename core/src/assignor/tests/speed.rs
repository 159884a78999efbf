//! Bounds the assignor's running time, during which all members wait. It needs a clock for the CPU time of a thread.
#![cfg(unix)]
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use super::world::{NOW_MS, World, subtopology};
use crate::assignor::plan;

/// Returns the thread's CPU time, which does not depend on other load.
fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

#[test]
fn assigns_a_thousand_tasks_to_fifty_members_quickly() {
    let mut world = World::new((0..4).map(|number| subtopology(number, 250, Some(1_000_000)))).with_standbys(1);
    (0..49).for_each(|process| world.start(process, 1));
    let mut slowest = Duration::ZERO;
    let mut step = |world: &mut World| {
        let joined = world.joined();
        let start = cpu_time();
        let plan = plan(&joined, &world.tasks, &world.settings, NOW_MS);
        slowest = slowest.max(cpu_time() - start);
        world.apply_plan(&plan);
        world.catch_up();
    };
    // All processes start together, one joins later, then a fifth of them fail.
    step(&mut world);
    world.start(49, 1);
    step(&mut world);
    (0..10).for_each(|process| world.stop(process));
    step(&mut world);
    // An optimised build takes 20 ms. The limit allows for debug builds.
    assert!(!slowest.is_zero() && slowest < Duration::from_secs(5), "{slowest:?}");
}
