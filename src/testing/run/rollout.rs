//! Replaces the running version of a simulated application, as an operator would.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use super::{MS, SECOND, STOP_TIMEOUT_US, Simulation, StepResult, micros};
use crate::{
    cluster::{Cluster, TaskId},
    runtime::startup::{DeploymentPlan, steps::Steps},
    state::StateEngine,
    testing::{
        instance::{Instance, local_time},
        simulator::{Rollout, RolloutKind, Version},
        world::lock,
    },
};

/// How long a rolling restart waits for each instance.
const ROLLING_TIMEOUT_US: u64 = 5 * SECOND;
/// How long the old and the new version process input together between two restarts of a rolling restart.
const MIXED_US: u64 = 100 * MS;
/// If no instance has started after this time, the faults are ended.
const START_TIMEOUT_US: u64 = 15 * SECOND;

impl Simulation<'_> {
    /// Deploys a version. Returns whether it was accepted.
    pub(super) fn roll_out(&mut self, rollout: &Rollout) -> StepResult<bool> {
        if !rollout.grown.is_empty() {
            return self
                .without_input(|sim| sim.move_state(&rollout.version, &rollout.grown))
                .map(|()| true);
        }
        if !rollout.may_be_rejected() {
            self.stop_all()?;
            return self.start_all(&rollout.version).map(|()| true);
        }
        self.rejections = Some(Vec::new());
        self.mixes_versions = rollout.kind == RolloutKind::Rolling;
        let has_rolled = self.mixes_versions && self.rolling_restart(&rollout.version)?;
        let is_accepted = has_rolled || self.without_input(|sim| sim.replace(rollout))?;
        self.rejections = None;
        lock(&self.world).count_event(match is_accepted {
            true => "deployment accepted",
            false => "deployment rejected",
        });
        Ok(is_accepted)
    }

    /// Runs `work` while the input is paused, so that each version receives its input however long it takes to start.
    pub(super) fn without_input<T>(&mut self, work: impl FnOnce(&mut Self) -> StepResult<T>) -> StepResult<T> {
        if self.plan.has_steady_input {
            return work(self);
        }
        let (began, delay_us) = (self.now(), std::mem::replace(&mut self.feed.delay_us, u64::MAX));
        let outcome = work(self);
        self.feed.delay_us = delay_us + self.now() - began;
        outcome
    }

    pub(super) fn wait_until_started(&mut self) -> StepResult {
        self.wait_until(Instance::is_running)
    }

    fn wait_until(&mut self, is_ready: impl Fn(&Instance) -> bool) -> StepResult {
        let is_decided = |sim: &mut Self| Ok(sim.is_rejected() || sim.instances.iter().any(&is_ready));
        if !self.advance(self.now() + START_TIMEOUT_US, is_decided)? {
            let ended = self.end_faults();
            if !self.advance(ended + self.plan.recovery_bound_us(), is_decided)? {
                return Err("the deployed version neither runs nor is rejected".into());
            }
        }
        Ok(())
    }

    fn is_rejected(&self) -> bool {
        self.rejections.as_ref().is_some_and(|errors| !errors.is_empty())
    }

    /// Restarts the instances one by one with the new version. Returns `false` if the versions cannot run together.
    fn rolling_restart(&mut self, version: &Version) -> StepResult<bool> {
        let predicted = self.without_input(|sim| sim.dry_run(version))?;
        for index in 0..self.instances.len() {
            let is_running = self.without_input(|sim| {
                sim.stop(index..index + 1)?;
                sim.start(index, version);
                let is_decided = |sim: &mut Self| Ok(sim.is_rejected() || sim.instances[index].is_running());
                sim.advance(sim.now() + ROLLING_TIMEOUT_US, is_decided)
            })?;
            self.advance(self.now() + MIXED_US, |_| Ok(false))?;
            if !is_running || self.is_rejected() {
                return Ok(false);
            }
        }
        // With one instance, or while the others are down, a rolling restart stops all.
        if !predicted.rejections().is_empty() && !predicted.requires_stop() {
            return Err(format!(
                "a rolling restart succeeded, but the dry run said: {predicted}"
            ));
        }
        lock(&self.world).count_event("rolling restart");
        self.adopt_version(version).map(|()| true)
    }

    /// Restarts all instances with the new version, and returns whether it was accepted. A rejection must leave the
    /// cluster unchanged, and the previous version is then started again.
    fn replace(&mut self, rollout: &Rollout) -> StepResult<bool> {
        let version = &rollout.version;
        self.stop_all()?;
        self.mixes_versions = false;
        self.delete_topics(&rollout.deleted).map_err(|e| e.to_string())?;
        let (previous, before) = (self.plan.version(), self.checker.describe_offsets()?);
        let predicted = self.dry_run(version)?;
        if let Some(write) = self.checker.describe_offsets()?.symmetric_difference(&before).next() {
            return Err(format!("a dry run changed {write}"));
        }
        self.rejections = Some(Vec::new());
        self.start_all(version)?;
        self.wait_until_started()?;
        let rejection = self.rejections.iter().flatten().next().cloned();
        if rejection.is_none() != predicted.rejections().is_empty() {
            return Err(format!(
                "the rejection is {rejection:?}, but the dry run said: {predicted}"
            ));
        }
        let Some(error) = rejection else {
            // In a classic group, the removal of a store is recorded only with the first task. An earlier rollback
            // would rightly report its changelog as lost.
            self.wait_until(|instance| rollout.deleted.is_empty() || instance.has_active(TaskId::new(0, 0)))?;
            return Ok(true);
        };
        if rollout.expects_acceptance {
            return Err(format!("a deployment that must be accepted was rejected: {error}"));
        }
        self.stop_all()?;
        if let Some(write) = self.checker.describe_offsets()?.symmetric_difference(&before).next() {
            return Err(format!("a deployment changed {write} before it was rejected: {error}"));
        }
        self.start_all(&previous).map(|()| false)
    }

    /// Plans a version from a host without faults and state, while the simulation continues.
    fn dry_run(&mut self, version: &Version) -> StepResult<DeploymentPlan> {
        let (began, world) = (self.now(), self.world.clone());
        let now = move || local_time(lock(&world).now_us, began, 0);
        let startup = self.instances[0].startup(version, Arc::new(self.cluster.clone()), began, &self.plan);
        let (mut startup, mut executor) = startup.map_err(|e| e.to_string())?;
        startup.engine = StateEngine::in_memory();
        // Injected faults can keep a transaction open for longer than the default.
        startup.config.startup_timeout *= 10;
        let mut admin = self.cluster.admin("dry-run").map_err(|e| e.to_string())?;
        let mut steps = Steps::new(now.clone(), async |timer| startup.dry_run(timer, admin.as_mut()).await);
        loop {
            executor.step(now(), began);
            match steps.step().map_err(|error| format!("the dry run failed: {error}"))? {
                ControlFlow::Continue(pause) => self.advance(self.now() + micros(pause), |_| Ok(false))?,
                ControlFlow::Break(plan) => return Ok(plan),
            };
        }
    }

    fn delete_topics(&self, topics: &[String]) -> crate::cluster::Result<()> {
        for topic in self.cluster.topics().into_iter().filter(|topic| topics.contains(topic)) {
            lock(&self.world).trace_event("operator", "deletes", || topic.clone());
            self.cluster
                .admin("operator")?
                .delete_topics(&[topic], Duration::ZERO)?;
        }
        Ok(())
    }

    fn stop(&mut self, instances: std::ops::Range<usize>) -> StepResult {
        for instance in &mut self.instances[instances.clone()] {
            instance.held = true;
            instance.request_stop(false);
        }
        let is_down = |sim: &mut Self| Ok(sim.instances[instances.clone()].iter().all(Instance::is_down));
        self.advance(self.now() + STOP_TIMEOUT_US, is_down)?;
        self.instances[instances]
            .iter_mut()
            .for_each(|instance| instance.kill(u64::MAX));
        Ok(())
    }

    /// Stops all instances and waits until the group is empty.
    pub(super) fn stop_all(&mut self) -> StepResult {
        self.stop(0..self.instances.len())?;
        let mut groups = self.cluster.group_admin("deployment").map_err(|e| e.to_string())?;
        self.advance(self.now() + STOP_TIMEOUT_US, |sim| {
            let id = &sim.plan.config.application_id;
            let group = groups.members(id, Duration::ZERO).ok().flatten();
            let is_quiet = lock(&sim.world).next_message_us() == u64::MAX && sim.cluster.open_transactions().is_empty();
            Ok(is_quiet && group.is_none_or(|group| group.members.is_empty()))
        })
        .map(drop)
    }

    fn start(&mut self, index: usize, version: &Version) {
        let (now, instance) = (self.now(), &mut self.instances[index]);
        (instance.held, instance.start_at_us) = (false, now);
        (instance.topology, instance.config) = (version.topology.clone(), version.config.clone());
        lock(&self.world).trace_event("operator", "deploys", || format!("instance {index}"));
    }

    pub(super) fn start_all(&mut self, version: &Version) -> StepResult {
        lock(&self.world).count_event("deployment");
        (0..self.instances.len()).for_each(|index| self.start(index, version));
        self.adopt_version(version)
    }

    /// Makes the checks expect this version.
    fn adopt_version(&mut self, version: &Version) -> StepResult {
        let plan = self.plan.to_mut();
        plan.config = version.config.clone();
        let previous = std::mem::replace(&mut plan.topology, version.topology.clone());
        plan.earlier_versions.push(previous);
        self.checker.expect_version(plan);
        self.checker.check_committed_offsets()
    }
}
