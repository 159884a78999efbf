//! Schedules one sans-I/O state machine of a simulated instance. An *actor* is such a state machine, which the
//! simulation steps where a real instance would run a thread.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use super::world::{SharedWorld, lock};
use crate::{
    clock::Now,
    cluster::internal::Waker,
    runtime::{
        Next,
        connectors::ConnectorRunner,
        control::{Control, GroupLeader},
        instance::assembly::StreamRunner,
        io::wake::Park,
        restore::{globals::GlobalRunner, updater::StateUpdater},
        versions::runner::VersionRunner,
    },
};

/// A `Waker` that only sets a flag, which makes its actor ready for the next step.
#[derive(Default)]
pub(super) struct WakeFlag(AtomicBool, Option<(usize, SharedWorld)>);

impl WakeFlag {
    /// Creates the flag of a stream thread, which can block on its producer.
    pub(super) fn of_stream_thread(instance: usize, world: &SharedWorld) -> Self {
        Self(AtomicBool::default(), Some((instance, world.clone())))
    }
}

impl Waker for WakeFlag {
    fn wake(&self) {
        self.0.store(true, SeqCst);
    }
}

impl Park for WakeFlag {
    /// A simulated thread cannot block inside a step, so the caller polls again. What it waits for may happen early instead.
    fn wait(&self, _limit: Duration) {
        let Some((instance, world)) = &self.1 else { return };
        let Some((mut in_flight, stage)) = lock(world).take_awaited(*instance) else {
            return;
        };
        in_flight.execute(stage);
        lock(world).schedule(in_flight);
    }
}

#[expect(clippy::large_enum_variant, reason = "one value per simulated thread")]
pub(super) enum Machine {
    Control(Control),
    Updater(StateUpdater),
    Leader(GroupLeader),
    Global(GlobalRunner),
    Stream(StreamRunner),
    Connector(ConnectorRunner),
    Versions(VersionRunner),
    Calls(crate::dsl::internal::calls::Stepped),
}

pub(super) struct Actor {
    pub(super) name: String,
    pub(super) machine: Machine,
    pub(super) flag: Arc<WakeFlag>,
    /// The time of the next step if there is no wake-up.
    due_us: u64,
    /// The actor is stalled until this time, even if it is woken.
    pub(super) busy_until_us: u64,
    pub(super) stopped: bool,
}

impl Actor {
    pub(super) fn new(name: String, machine: Machine, flag: Arc<WakeFlag>) -> Self {
        Self {
            name,
            machine,
            flag,
            due_us: 0,
            busy_until_us: 0,
            stopped: false,
        }
    }

    pub(super) fn is_stream(&self) -> bool {
        matches!(self.machine, Machine::Stream(_))
    }

    /// Returns when the actor can next be stepped, or `u64::MAX` for never.
    pub(super) fn ready_us(&self) -> u64 {
        if self.stopped {
            return u64::MAX;
        }
        let wanted = if self.flag.0.load(SeqCst) { 0 } else { self.due_us };
        wanted.max(self.busy_until_us)
    }

    /// Steps the state machine and schedules its next step. `started_us` is the origin of the instance's clock.
    pub(super) fn step(&mut self, now: Now, started_us: u64) -> Next {
        self.flag.0.store(false, SeqCst);
        let next = match &mut self.machine {
            Machine::Control(machine) => machine.step(now),
            Machine::Updater(machine) => machine.step(now),
            Machine::Leader(machine) => machine.step(now),
            Machine::Global(machine) => machine.step(now),
            Machine::Stream(machine) => machine.step(now),
            Machine::Connector(machine) => machine.step(now),
            Machine::Versions(machine) => machine.step(now),
            Machine::Calls(executor) => {
                executor.run(now.elapsed);
                Next::WaitUntil(executor.next_run().unwrap_or(Duration::MAX))
            }
        };
        match next {
            Next::Again => self.due_us = 0,
            // Round up, because a state machine that is stepped too early would request the same deadline forever.
            Next::WaitUntil(at) => {
                let micros = u64::try_from(at.as_nanos().div_ceil(1_000)).unwrap_or(u64::MAX);
                self.due_us = started_us.saturating_add(micros);
            }
            Next::Stopped => self.stopped = true,
        }
        next
    }
}
