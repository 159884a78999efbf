//! The phases of one simulation: faults, recovery, a clean shutdown and the final checks.

mod promotions;
mod rollout;
mod stage;
mod state_move;

pub use stage::Stage;

use std::{borrow::Cow, sync::Arc, time::Duration};

use super::{
    changes::{Change, Changes, is_denial},
    checks::Checker,
    external::External,
    faults::{
        Faults,
        schedule::{Consequence, FaultKind, inject_fault, kinds},
    },
    feed::Feed,
    instance::{EPOCH_MS, Instance, StepOutcome},
    observation::Observation,
    random::Random,
    report::{Failure, Records, Run},
    simulator::Plan,
    world::{DeliveryStage, InFlight, SharedWorld, World, lock},
};
use crate::{
    cluster::{
        TaskId,
        memory::{ManualClock, MemoryCluster, MemoryClusterConfig, RequestKind},
    },
    metrics::MetricsSnapshot,
    runtime::versions::service::Switch,
    task::task_name,
};

pub(super) const MS: u64 = 1_000;
pub(super) const SECOND: u64 = 1_000 * MS;
pub(super) const SESSION_TIMEOUT_MS: i64 = 6_000;
const CHECK_INTERVAL_US: u64 = 250 * MS;
const STOP_TIMEOUT_US: u64 = 60 * SECOND;
/// More steps than this within one simulated millisecond indicate a livelock.
const MAX_STEPS_PER_MS: u64 = 20_000;

type StepResult<T = ()> = Result<T, String>;

pub(super) struct Simulation<'a> {
    plan: Cow<'a, Plan>,
    seed: u64,
    world: SharedWorld,
    clock: Arc<ManualClock>,
    cluster: MemoryCluster,
    instances: Vec<Instance>,
    feed: Feed,
    checker: Checker,
    fault_kinds: Vec<FaultKind>,
    next_fault_us: u64,
    changes: Changes,
    next_check_us: u64,
    /// Whether instances restart after a clean shutdown.
    restarting: bool,
    /// Whether compaction may have removed overwritten records.
    compacted: bool,
    /// In a scripted simulation, the errors that stopped instances, which the script checks.
    script_errors: Option<Vec<(usize, crate::Error)>>,
    /// The errors with which instances rejected a deployment. `None` while a rejection would fail the simulation.
    rejections: Option<Vec<crate::Error>>,
    /// Whether the deployment is a rolling restart. Only then may the group reject an instance that has started.
    mixes_versions: bool,
    switches: Vec<Switch>,
}

impl<'a> Simulation<'a> {
    pub(super) fn new(plan: &'a Plan, seed: u64, keep_trace: bool) -> StepResult<Self> {
        let mut random = Random::new(seed);
        let faults = plan.faults.draw(&mut random);
        let clock = Arc::new(ManualClock::at(i64::try_from(EPOCH_MS).unwrap_or(i64::MAX)));
        let config = MemoryClusterConfig {
            session_timeout_ms: SESSION_TIMEOUT_MS,
            // Compaction is injected as a fault instead of running on a timer.
            cleanup_interval_ms: i64::MAX,
            num_standby_replicas: plan.standbys,
            ..MemoryClusterConfig::default()
        };
        let cluster = MemoryCluster::with_topic_ids_after(0, config, clock.clone());
        for (name, partitions) in &plan.topics {
            cluster
                .create_topic(name, *partitions, plan.topic_configs(name))
                .map_err(|e| e.to_string())?;
        }
        let aborts = if plan.is_exactly_once() { 50 } else { 0 };
        let feed = Feed::new(&cluster, plan, aborts, &mut random);
        let mut feed = feed.map_err(|e| e.to_string())?;
        let external = plan.adapters.as_ref().map(|a| External::new(plan, a, &cluster, seed));
        feed.external = external.transpose().map_err(|e| e.to_string())?;
        let fault_kinds = kinds(faults);
        let mut world = World::new(random, plan.instances, keep_trace);
        draw_network_conditions(&mut world, faults);
        world.network.slow_functions.fill((u64::MAX, micros(plan.record_cost)));
        let first = world.random.log_uniform(100 * MS, 4 * SECOND);
        let starts: Vec<u64> = (0..plan.instances)
            .map(|_| world.random.log_uniform(1, 10 * SECOND) - 1)
            .collect();
        let world: SharedWorld = Arc::new(std::sync::Mutex::new(world));
        let checker = Checker::new(&cluster, plan, &world)?;
        let instances = starts.iter().enumerate();
        let instances = instances
            .map(|(index, at)| {
                let start_at_us = if index == 0 { 0 } else { *at };
                let mut instance = Instance::new(index, plan.version(), &cluster, &world, start_at_us);
                instance.external.clone_from(&feed.external);
                instance
            })
            .collect();
        Ok(Self {
            plan: Cow::Borrowed(plan),
            seed,
            world,
            clock,
            cluster,
            instances,
            feed,
            checker,
            fault_kinds,
            next_fault_us: first,
            changes: Changes::draw(plan, seed),
            next_check_us: 0,
            restarting: true,
            compacted: false,
            script_errors: None,
            rejections: None,
            mixes_versions: false,
            switches: Vec::new(),
        })
    }

    pub(super) fn run(mut self) -> Result<Run, Failure> {
        let outcome = self.run_phases();
        let outcome = outcome.and_then(|outcome| (self.plan.final_check)(&self.cluster).map(|()| outcome));
        self.report(outcome)
    }

    fn report(self, outcome: StepResult<(Records, u64)>) -> Result<Run, Failure> {
        let world = &mut *lock(&self.world);
        match outcome {
            Ok((records, recovery_ms)) => Ok(Run {
                seed: self.seed,
                records,
                happened: world.happened.clone(),
                fingerprint: world.trace.fingerprint,
                steps: world.trace.lines,
                virtual_ms: world.now_us / MS,
                recovery_ms,
                switches: self.switches,
                observed: std::mem::take(&mut world.observed),
                trace: world.trace.text.take(),
            }),
            Err(violation) => Err(Failure {
                seed: self.seed,
                violation,
                at_ms: world.now_us / MS,
                happened: world.happened.clone(),
                observed: std::mem::take(&mut world.observed),
                trace: world.trace.text.take(),
            }),
        }
    }

    fn change_versions(&mut self) -> StepResult {
        if let Some((follower, force)) = self.plan.follower.clone() {
            return self.run_promotions(follower, force);
        }
        let mut rollouts = self.plan.rollouts.iter();
        if rollouts.any(|rollout| rollout.may_be_rejected() && rollout.grown.is_empty()) {
            self.without_input(Self::wait_until_started)?;
        }
        for rollout in self.plan.rollouts.clone() {
            self.advance(micros(rollout.at) + self.feed.delay_us, |_| Ok(false))?;
            if !self.roll_out(&rollout)? {
                break;
            }
        }
        Ok(())
    }

    /// Returns the committed records and the recovery time.
    fn run_phases(&mut self) -> StepResult<(Records, u64)> {
        self.change_versions()?;
        self.advance(micros(self.plan.fault_period) + self.feed.delay_us, |_| Ok(false))?;
        let faults_ended_at = self.end_faults();
        let within = faults_ended_at + self.plan.recovery_bound_us();
        let (mut left, mut idle_since) = (None, None);
        let recovered = self.advance(within, |sim| {
            left = sim.unfinished_work()?;
            let is_idle = left.is_none() && sim.feed.next_us() == u64::MAX;
            let is_idle = is_idle && sim.instances.iter().all(Instance::is_running);
            Ok(is_idle && sim.now() >= *idle_since.get_or_insert(sim.now()) + micros(sim.plan.settling))
        })?;
        if !recovered {
            let left = left.unwrap_or_else(|| "not all instances are running".into());
            let bound = (within - faults_ended_at) / SECOND;
            return Err(format!("{left}, {bound} s after the last fault"));
        }
        let recovery_ms = (self.now() - faults_ended_at) / MS;
        lock(&self.world).observe(Observation::Recovered);
        self.restarting = false;
        self.instances
            .iter_mut()
            .for_each(|instance| instance.request_stop(false));
        let stopped = self.advance(self.now() + STOP_TIMEOUT_US, |sim| {
            Ok(sim.instances.iter().all(Instance::is_down))
        })?;
        if !stopped {
            return Err(format!(
                "an instance did not stop within {} s",
                STOP_TIMEOUT_US / SECOND
            ));
        }
        self.drain()?;
        let is_checked =
            |i: &&Instance| self.plan.follower.is_none() || i.config.application_id == self.plan.config.application_id;
        let disks = self.instances.iter().filter(is_checked).map(|i| (i.index, &i.disk));
        let (records, rows) = self.checker.finish(&self.plan, disks, self.compacted)?;
        let misfits = self.record_totals(rows);
        // A promoted standby replica should never reread its changelog. The exception is a run that has cleaned the
        // logs: if retention deletes records that are being restored, restoration starts again from the beginning.
        if misfits > 0 && !self.compacted {
            return Err(format!(
                "{misfits} tasks restored changelog records that their standby replicas already had"
            ));
        }
        if let Some(external) = &self.feed.external {
            external.finish(&self.checker)?;
        }
        if self.plan.sorted {
            let compared = super::sorted::compare(&self.plan, &records)?;
            lock(&self.world)
                .happened
                .insert("result compared with the test driver", compared);
        }
        Ok((records, recovery_ms))
    }

    fn unfinished_work(&mut self) -> StepResult<Option<String>> {
        let mut left = self.checker.unfinished_work(&self.plan, true)?;
        if let Some(external) = &self.feed.external {
            left = external.unfinished_work(&self.checker)?.or(left);
        }
        // Without transactions, a killed instance's write is not fenced, and may still add records to a repartition
        // topic.
        if left.is_none() && !self.plan.config.exactly_once() && lock(&self.world).has_writes_in_flight() {
            left = Some("a produce request has not arrived".into());
        }
        if left.is_none() && !self.plan.earlier_versions.is_empty() {
            let task = self.unopened_task()?;
            left = task.map(|task| format!("task {} is not running", task_name(task)));
        }
        Ok(left)
    }

    /// Returns a stateful task that no instance has opened. Such a task may still have to migrate its state, and its
    /// committed offsets do not show that.
    fn unopened_task(&mut self) -> StepResult<Option<TaskId>> {
        let stateful = self
            .plan
            .topology
            .subtopologies()
            .iter()
            .filter(|part| !part.stores.is_empty());
        for part in stateful {
            for source in part.sources.iter().filter(|source| !source.is_pattern()) {
                for input in self
                    .checker
                    .partitions(&source.full_name(&self.plan.config.application_id))?
                {
                    let task = TaskId::new(part.id, input.partition);
                    if !self.instances.iter().any(|instance| instance.has_active(task)) {
                        return Ok(Some(task));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Delivers the messages in flight, and waits for any transaction that they begin to time out.
    fn drain(&mut self) -> StepResult {
        let within = self.now() + 30 * SECOND + micros(self.plan.config.transaction_timeout);
        self.advance(within, |sim| {
            let quiet = lock(&sim.world).next_message_us() == u64::MAX;
            Ok(quiet && sim.cluster.open_transactions().is_empty())
        })
        .map(|_| ())
    }

    fn now(&self) -> u64 {
        lock(&self.world).now_us
    }

    /// Ends all faults, and returns the current time.
    fn end_faults(&mut self) -> u64 {
        let mut world = lock(&self.world);
        world.end_faults();
        let now = world.now_us;
        world.trace_event("world", "calm", String::new);
        world.observe(Observation::Cleared);
        drop(world);
        self.fault_kinds.clear();
        self.changes.end();
        for instance in &mut self.instances {
            instance.paused_until_us = 0;
            // A source derives its watermark, the event time up to which it is complete, from the wall clock. A clock
            // that stays behind would hold event time back forever.
            if self.plan.adapters.is_some() {
                instance.skew_ms = instance.skew_ms.max(0);
            }
            instance.disk.fail_writes(0);
            if instance.is_down() {
                instance.start_at_us = now;
            }
            instance.unblock(now);
        }
        now
    }

    /// Runs until `until_us`, or until `done` returns true at a periodic check. Returns whether `done` returned true.
    fn advance(&mut self, until_us: u64, mut done: impl FnMut(&mut Self) -> StepResult<bool>) -> StepResult<bool> {
        // The current simulated millisecond, and the number of steps within it.
        let mut in_this_ms = (0, 0);
        loop {
            let now = self.now();
            if now >= until_us {
                return Ok(false);
            }
            in_this_ms = match in_this_ms {
                (ms, steps) if ms == now / MS => (ms, steps + 1),
                _ => (now / MS, 0),
            };
            if in_this_ms.1 > MAX_STEPS_PER_MS {
                return Err("livelock: steps are executed, but simulated time does not advance".into());
            }
            if now >= self.next_check_us {
                self.next_check_us = now + CHECK_INTERVAL_US;
                if self.script_errors.is_none() {
                    self.checker.check_progress()?;
                }
                if done(self)? {
                    return Ok(true);
                }
            }
            if self.feed.next_us() <= now {
                self.write_input(now)?;
            }
            if let Some(change) = self.changes.take_due(now) {
                self.change(change)?;
            }
            if !self.fault_kinds.is_empty() && now >= self.next_fault_us {
                self.inject_fault();
            } else if !self.deliver()? && !self.step_any_actor(now)? {
                self.sleep(until_us);
            }
        }
    }

    fn write_input(&mut self, now: u64) -> StepResult {
        let mut world = lock(&self.world);
        let written = self.feed.write_due(now, &mut world.random);
        let (written, aborted) = written.map_err(|e| format!("the input cannot be written: {e}"))?;
        world.trace_event("feed", "wrote", || {
            format!("{} records, {aborted} aborted", written.len())
        });
        for record in written {
            world.observe(Observation::Produced(record));
        }
        if aborted > 0 {
            world.count_event("input of an aborted transaction");
        }
        Ok(())
    }

    fn inject_fault(&mut self) {
        let mut world = lock(&self.world);
        let consequence = inject_fault(&mut world, &mut self.instances, &self.cluster, &self.fault_kinds);
        self.next_fault_us = world.now_us + world.random.log_uniform(20 * MS, 8 * SECOND);
        drop(world);
        match consequence {
            Consequence::None => {}
            Consequence::Leap(by_us) => self.advance_clock(by_us),
            Consequence::Compacted => {
                let newest_ms = self.plan.newest_record_ms();
                self.cluster.clean_logs_as_of(newest_ms.unwrap_or(i64::MAX));
                self.compacted = true;
            }
        }
    }

    fn change(&mut self, change: Change) -> StepResult {
        let mut world = lock(&self.world);
        world.trace_event("world", "change", || format!("{change:?}"));
        match change {
            Change::Deny { permission, until_us } => {
                world.record_fault(None, "a right was taken away");
                world.network.denied = Some((permission, until_us));
            }
            Change::CutOffCommit { instance, for_us } => {
                if let Some(slot) = world.network.cut_off_commits.get_mut(instance) {
                    *slot = Some(for_us);
                }
            }
            Change::Grow { topic, partitions } => {
                world.record_fault(None, "partitions added");
                drop(world);
                self.grow(&topic, partitions)?;
            }
        }
        Ok(())
    }

    fn grow(&mut self, topic: &str, partitions: i32) -> StepResult {
        let grown = self.cluster.add_partitions(topic, partitions);
        grown
            .and_then(|()| self.feed.on_partitions_added(topic))
            .map_err(|e| format!("no partitions can be added: {e}"))?;
        self.checker.on_partitions_added(topic, partitions)
    }

    /// Executes the next due stage of a message in flight, such as its arrival or its response. Returns `false` if none
    /// is due.
    fn deliver(&mut self) -> StepResult<bool> {
        let Some((mut in_flight, stage)) = lock(&self.world).take_due() else {
            return Ok(false);
        };
        let rejection = in_flight.execute(stage);
        let mut world = lock(&self.world);
        trace_delivery_stage(&mut world, &in_flight, stage, rejection.as_ref());
        let committed =
            in_flight.message.kind() == RequestKind::CommitOffsets && matches!(stage, DeliveryStage::Arrive);
        world.schedule(in_flight);
        drop(world);
        if committed && self.script_errors.is_none() {
            self.checker.check_committed_offsets()?;
        }
        self.advance_clock(20);
        Ok(true)
    }

    /// Steps a random one of the simulated threads that are ready. Returns `false` if none is ready.
    fn step_any_actor(&mut self, now: u64) -> StepResult<bool> {
        let ready: Vec<usize> = self.instances.iter().map(|i| i.count_ready(now)).collect();
        let all: usize = ready.iter().sum();
        if all == 0 {
            return Ok(false);
        }
        let mut world = lock(&self.world);
        let mut nth = world.random.next_below(all);
        world.blocked_us = 0;
        drop(world);
        for (index, ready) in ready.into_iter().enumerate() {
            if nth < ready {
                self.step_instance(index, nth, now)?;
                break;
            }
            nth -= ready;
        }
        Ok(true)
    }

    fn step_instance(&mut self, index: usize, nth: usize, now: u64) -> StepResult {
        let Some(instance) = self.instances.get_mut(index) else {
            return Ok(());
        };
        if instance.wakes_as_zombie(now) {
            lock(&self.world).record_fault(Some(index), "zombie woke up");
        }
        let was_up = instance.is_up();
        let (what, part, stepped) = instance.step(nth, now, &self.plan);
        let name = instance.actor_name(part);
        let mut world = lock(&self.world);
        world.trace_event(&name, what, String::new);
        let cost = world.random.log_uniform(5, 200);
        // A blocking request inside a step delays only this actor.
        let blocked = std::mem::take(&mut world.blocked_us);
        if blocked > 0 {
            instance.keep_busy(part, now + blocked);
        }
        let error = match stepped {
            Ok(StepOutcome::Continued) => None,
            Ok(StepOutcome::Stopped) => {
                world.trace_event(&name, "stopped", String::new);
                if self.restarting {
                    instance.start_at_us = now + world.random.log_uniform(10 * MS, 5 * SECOND);
                }
                None
            }
            Ok(StepOutcome::Failed(error)) | Err(error) => Some(error),
        };
        if let Some(error) = error {
            // An injected outage can outlast `startup_timeout` in the long runs that have a script or a deployment. A
            // start that fails for that reason does not fail the simulation.
            let is_outage = !was_up
                && matches!(
                    error.kind(),
                    crate::ErrorKind::Retry | crate::ErrorKind::BrokerUnavailable
                );
            let is_race = !was_up && !self.mixes_versions && is_overtaken_by_a_join(&error);
            let is_tolerated = is_outage && self.plan.is_long() || is_race && !instance.config.exactly_once();
            if let Some(errors) = &mut self.script_errors {
                if !is_outage {
                    errors.push((index, error.clone()));
                }
            } else if let (Some(errors), crate::ErrorKind::TopologyChanged) = (&mut self.rejections, error.kind())
                && !is_tolerated
            {
                if was_up && !self.mixes_versions {
                    return Err(format!(
                        "instance {index} rejected a deployment after start-up: {error}"
                    ));
                }
                errors.push(error.clone());
            } else if !is_tolerated && !restarts_after(&self.plan, &error, world.has_just_been_denied(index)) {
                return Err(format!("instance {index} stopped because of an error: {error}"));
            }
            world.trace_event(&name, "failed", || error.to_string());
            world.record_fault(Some(index), "failed and was started again");
            let again = now + world.random.log_uniform(10 * MS, 5 * SECOND);
            instance.kill(if self.restarting { again } else { u64::MAX });
        }
        drop(world);
        self.advance_clock(cost);
        Ok(())
    }

    /// Advances time to the next scheduled event.
    fn sleep(&mut self, until_us: u64) {
        let now = self.now();
        let timer_ms = self.cluster.next_timer_ms().saturating_sub_unsigned(EPOCH_MS);
        let timer = u64::try_from(timer_ms).unwrap_or(0).saturating_mul(MS);
        let fault_us = if self.fault_kinds.is_empty() {
            u64::MAX
        } else {
            self.next_fault_us
        };
        let instances = self.instances.iter().map(Instance::ready_us);
        let next = instances
            .chain([
                lock(&self.world).next_message_us(),
                self.feed.next_us(),
                self.next_check_us,
                fault_us,
                self.changes.next_us(),
                until_us,
                timer.max(now + MS),
            ])
            .min();
        self.advance_clock(next.unwrap_or(until_us).saturating_sub(now).max(1));
        self.cluster.run_timers();
    }

    fn advance_clock(&mut self, by_us: u64) {
        let mut world = lock(&self.world);
        let before_ms = world.now_us / MS;
        world.now_us += by_us;
        let (passed_ms, failover_ms) = (world.now_us / MS - before_ms, world.network.failover_until_us / MS);
        drop(world);
        if before_ms < failover_ms {
            millstream_memory::internal::restart_sessions(&self.cluster, (EPOCH_MS + failover_ms).cast_signed());
        }
        self.clock.advance(i64::try_from(passed_ms).unwrap_or(i64::MAX));
    }

    /// Adds the totals of the run to its event counts, and returns how many standby replicas could not be taken over.
    fn record_totals(&mut self, rows: u64) -> u64 {
        let (sessions, transactions) = self.cluster.timed_out();
        let metrics: Vec<MetricsSnapshot> = self.instances.iter().flat_map(Instance::metrics).collect();
        let total = |count: fn(&MetricsSnapshot) -> u64| metrics.iter().map(count).sum::<u64>();
        let totals = [
            ("session expired", sessions),
            ("transaction timed out", transactions),
            ("row of state compared with its changelog", rows),
            ("record processed", total(|c| c.records_processed)),
            ("commit", total(|c| c.commits)),
            ("abort", total(|c| c.aborts)),
            ("record restored", total(|c| c.records_restored)),
            ("record copied", total(|c| c.standby_records)),
            ("record dropped", total(|c| c.records_dropped)),
            ("record out of order", total(|c| c.records_out_of_order)),
            ("copy of a task's state taken over", total(|c| c.standby_takeovers)),
        ];
        let misfits = total(|c| c.standby_misfits);
        let mut world = lock(&self.world);
        for (what, count) in totals {
            *world.happened.entry(what).or_default() += count;
        }
        misfits
    }
}

/// Returns whether a supervisor restarts an instance after this error. `denied` means that a request of the instance
/// recently failed authorization.
fn restarts_after(plan: &Plan, error: &crate::Error, denied: bool) -> bool {
    (plan.restart_after)(error)
        || plan.denials && (denied || is_denial(error))
        || plan.follower.is_some() && is_caused_by_role(error)
        || !plan.growing.is_empty() && is_caused_by_added_partitions(error)
}

/// Without transactions, the instance that records a change cannot tell the version of one that joins meanwhile.
fn is_overtaken_by_a_join(error: &crate::Error) -> bool {
    error.message().contains("an instance joined the group")
}

/// A follower may start before the live version, and a retired version is started again.
fn is_caused_by_role(error: &crate::Error) -> bool {
    ["it has no journal", "is retired"]
        .iter()
        .any(|cause| error.message().contains(cause))
}

/// Returns whether added partitions can explain the error. An instance that has not noticed the new partitions gets
/// `TopologyChanged`, because the other instances have restarted with the new count.
fn is_caused_by_added_partitions(error: &crate::Error) -> bool {
    use crate::ErrorKind::{PartitionsAdded, TopologyChanged};
    matches!(error.kind(), PartitionsAdded | TopologyChanged)
}

fn draw_network_conditions(world: &mut World, faults: Faults) {
    if faults.losses {
        world.network.failure_per_mille = u32::try_from(world.random.log_uniform(1, 30)).unwrap_or(1);
    }
    if world.random.chance(300) {
        world.network.slow_per_mille = u32::try_from(world.random.log_uniform(2, 100)).unwrap_or(2);
    }
    world.network.small_fetches = world.random.chance(500);
    world.network.stale_end_offsets = world.random.chance(500);
    world.clients_retry = faults.losses && world.random.chance(500);
    if faults.refusals {
        world.network.fenced_per_mille = u32::try_from(world.random.log_uniform(1, 10)).unwrap_or(1);
    }
}

fn trace_delivery_stage(
    world: &mut World,
    in_flight: &InFlight,
    stage: DeliveryStage,
    rejection: Option<&crate::cluster::ClusterError>,
) {
    let kind = in_flight.message.kind();
    if let (DeliveryStage::Arrive, Some(error)) = (stage, rejection) {
        world.count_event(match error.code {
            47 | 49 | 90 => "producer fenced",
            22 | 110 | 113 => "member fenced",
            25 | 82 => "member removed or replaced",
            88 => "offsets unstable",
            _ => "request refused",
        });
        match kind {
            RequestKind::EndTransaction if in_flight.is_abandoned => world.count_event("late EndTxn refused"),
            RequestKind::AddOffsets if in_flight.is_abandoned => world.count_event("late offsets refused"),
            _ => {}
        }
    }
    if matches!(stage, DeliveryStage::Arrive)
        && rejection.is_none()
        && kind == RequestKind::Heartbeat
        && in_flight.is_abandoned
    {
        world.count_event("response to an abandoned heartbeat");
    }
    let name = format!("{}", in_flight.instance);
    world.trace_event(&name, "net", || {
        let client = in_flight.connection.client;
        let number = in_flight.connection.number;
        let outcome = rejection
            .map(|e| format!(" -> {} {}", e.code, e.message))
            .unwrap_or_default();
        format!(
            "{client}/{number} {stage:?} {kind:?} {}{outcome}",
            in_flight.message.describe()
        )
    });
}

pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
