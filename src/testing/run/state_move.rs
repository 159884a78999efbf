//! Moves the state of a simulated application to more partitions, and kills the moving process at random requests.
//!
//! The move runs while all instances are down, on a network without delays.

use std::{
    cell::Cell,
    ops::ControlFlow,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
};

use super::{MS, SECOND, Simulation, StepResult};
use crate::{
    clock::Now,
    cluster::{Cluster, memory::RequestKind},
    runtime::startup::{moves, session::Session, steps::Steps},
    testing::{
        checks::error_text,
        instance::{Instance, local_time},
        simulator::Version,
        world::lock,
    },
};
use millstream_memory::internal::transport::{Connection, Delivery, Message, Network};

const MAX_KILLS: u64 = 5;
/// If the old application has not caught up after this time, the faults are ended.
const CATCH_UP_US: u64 = 5 * SECOND;

/// A network that simulates a kill: after a number of steps, it delivers nothing more. A
/// request and its response are one step each.
struct Kill {
    steps: AtomicI64,
    /// Whether reads count as steps. Reads far outnumber writes, so counting them makes few kills hit a write.
    counts_reads: bool,
}

impl Kill {
    fn survives_step(&self) -> bool {
        self.steps.fetch_sub(1, Relaxed) > 0
    }

    fn has_happened(&self) -> bool {
        self.steps.load(Relaxed) < 0
    }
}

impl Network for Kill {
    fn send(&self, _: Connection, mut message: Box<dyn Message>) {
        if self.survives_step() {
            message.arrive().ok();
        }
        if self.survives_step() {
            message.answer();
        }
    }
    fn fate(&self, _: RequestKind) -> Delivery {
        match self.has_happened() || (self.counts_reads && !self.survives_step()) {
            true => Delivery::RequestLost,
            false => Delivery::Answered,
        }
    }
    fn clients_ask_again(&self, _: RequestKind) -> bool {
        false
    }
    fn fetch_limit(&self, max_records: usize) -> usize {
        max_records
    }
    fn fetches_former_end(&self) -> bool {
        false
    }
}

impl Simulation<'_> {
    /// Moves the state as the manual describes. `topics` has the new partition counts.
    pub(super) fn move_state(&mut self, version: &Version, topics: &[(String, i32)]) -> StepResult {
        self.catch_up_and_stop()?;
        for (topic, partitions) in topics {
            self.grow(topic, *partitions)?;
        }
        let before = self.checker.describe_offsets()?;
        let mut kills = lock(&self.world).random.between(0, MAX_KILLS);
        while !self.attempt_move(version, kills > 0)? {
            kills -= 1;
            let pause = lock(&self.world).random.log_uniform(MS, 15 * SECOND);
            self.advance(self.now() + pause, |_| Ok(false))?;
        }
        if let Some(write) = before.difference(&self.checker.describe_offsets()?).next() {
            return Err(format!("the move changed {write}"));
        }
        let merges =
            |(topic, new): &(String, i32)| self.plan.topics.iter().any(|(t, old)| t == topic && new % old != 0);
        lock(&self.world).count_event(match topics.iter().any(merges) {
            true => "state moved to a count that is no multiple",
            false => "state moved to a multiple",
        });
        self.checker.switch_to(&version.config.application_id);
        // The new application has its own state directory.
        for instance in &mut self.instances {
            instance.disk.erase();
            instance.old_disk = None;
        }
        self.start_all(version)
    }

    fn catch_up_and_stop(&mut self) -> StepResult {
        let has_caught_up = |sim: &mut Self| {
            let is_running = sim.instances.iter().all(Instance::is_running);
            Ok(is_running && sim.unfinished_work()?.is_none())
        };
        let was_ready = self.advance(self.now() + CATCH_UP_US, has_caught_up)?;
        self.stop_all()?;
        // The checker tracks the highest offsets ever committed, but the move reads the last committed offsets. Under
        // at-least-once the last offsets may be lower, so reset the checker.
        self.checker.switch_to(&self.plan.config.application_id);
        if was_ready && self.unfinished_work()?.is_none() {
            return Ok(());
        }
        let (kinds, ended) = (self.fault_kinds.clone(), self.end_faults());
        self.start_all(&self.plan.version())?;
        // A task that has just been opened may have timers or window results that are due, which no offset shows yet.
        self.advance(ended + CATCH_UP_US, |_| Ok(false))?;
        if !self.advance(ended + self.plan.recovery_bound_us(), has_caught_up)? {
            return Err("the old application does not catch up".into());
        }
        self.stop_all()?;
        self.fault_kinds = kinds;
        Ok(())
    }

    /// Runs the move once. Returns `false` if the attempt was killed.
    fn attempt_move(&mut self, version: &Version, may_be_killed: bool) -> StepResult<bool> {
        let mut world = lock(&self.world);
        let steps = if may_be_killed {
            world.random.between(0, 120).cast_signed()
        } else {
            i64::MAX
        };
        let kill = Arc::new(Kill {
            steps: steps.into(),
            counts_reads: world.random.chance(300),
        });
        let now = Rc::new(Cell::new(local_time(world.now_us, world.now_us, 0)));
        drop(world);
        let cluster = self.cluster.through(kill.clone());
        let mut admin = cluster.admin("start").map_err(error_text)?;
        let clock = now.clone();
        let mut steps = Steps::new(
            move || clock.get(),
            async |timer| {
                let session = Session::new(timer, &cluster, admin.as_mut(), &version.config)?;
                moves::run(session, &version.topology, None, false).await
            },
        );
        loop {
            let step = steps.step();
            if kill.has_happened() {
                lock(&self.world).record_fault(None, "move killed");
                return Ok(false);
            }
            let ControlFlow::Continue(pause) = step.map_err(|error| error.to_string())? else {
                return Ok(true);
            };
            now.update(|now| Now {
                elapsed: now.elapsed + pause,
                ..now
            });
        }
    }
}
