//! Runs the calls of async operators in simulated time. The seed decides their latency, and which responses are lost.

use std::{sync::Arc, time::Duration};

use super::{
    actor::{Actor, Machine, WakeFlag},
    run::micros,
    simulator::Plan,
    world::{SharedWorld, lock},
};
use crate::{
    cluster::internal::Waker,
    dsl::internal::calls::{BoxFuture, Spawn, Stepped},
};

/// An executor that uses simulated time, and injects latency and lost responses.
struct SimulatedExecutor {
    executor: Arc<dyn Spawn>,
    world: SharedWorld,
    started_us: u64,
    faults_end_us: u64,
    loses_responses: bool,
}

/// Returns the executor of one run of an instance, from its start to its stop, and the actor that steps it.
pub(super) fn executor(instance: usize, world: &SharedWorld, plan: &Plan, started_us: u64) -> (Arc<dyn Spawn>, Actor) {
    let flag = Arc::new(WakeFlag::default());
    let woken = flag.clone();
    let stepped = Stepped::new(Arc::new(move || woken.wake()));
    let runtime = Arc::new(SimulatedExecutor {
        executor: stepped.spawner(),
        world: world.clone(),
        started_us,
        faults_end_us: micros(plan.fault_period),
        loses_responses: plan.faults.losses,
    });
    (
        runtime,
        Actor::new(format!("{instance}.calls"), Machine::Calls(stepped), flag),
    )
}

impl Spawn for SimulatedExecutor {
    fn spawn(&self, future: BoxFuture<()>) {
        self.executor.spawn(future);
    }

    fn now(&self) -> Duration {
        Duration::from_micros(lock(&self.world).now_us.saturating_sub(self.started_us))
    }

    fn sleep_until(&self, deadline: Duration) -> BoxFuture<()> {
        self.executor.sleep_until(deadline)
    }

    /// Returns the latency of the next call, and whether its response is lost.
    fn interference(&self) -> Option<(Duration, bool)> {
        let mut world = lock(&self.world);
        world.count_event("async call");
        let has_faults = world.now_us < self.faults_end_us;
        let (shortest, longest) = if has_faults && world.random.chance(300) {
            (20_000, 2_000_000)
        } else {
            (50, 20_000)
        };
        let latency = Duration::from_micros(world.random.log_uniform(shortest, longest));
        Some((latency, has_faults && self.loses_responses && world.random.chance(50)))
    }
}
