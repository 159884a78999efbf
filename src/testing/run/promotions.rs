//! Runs two versions of a service on alternate instances, and promotes each in turn under faults.
use std::{ops::ControlFlow, sync::Arc, time::Duration};

use super::{MS, SECOND, Simulation, StepResult, micros};
use crate::{
    cluster::{Cluster, Isolation, TopicPartition},
    runtime::{
        io::steps::Steps,
        versions::service::{InDoubt, Phase, Service, versions_topic},
    },
    testing::{
        checks::read,
        instance::{Instance, local_time},
        network::InstanceNetwork,
        simulator::Version,
        world::lock,
    },
    versions::Promotion,
};

/// The record of the service, as far as it has been read.
struct Observer {
    partition: TopicPartition,
    next: i64,
    service: Service,
}

impl Observer {
    fn other<'v>(&self, versions: &'v [Version; 2]) -> &'v str {
        &versions[usize::from(versions[1].config.application_id != self.service.live)]
            .config
            .application_id
    }
}

impl Simulation<'_> {
    /// Ends with a promotion that must succeed, and makes the checks expect the version that is then live.
    pub(super) fn run_promotions(&mut self, follower: Version, force: Option<InDoubt>) -> StepResult {
        let versions = [self.plan.version(), follower];
        let partition = TopicPartition::new(versions_topic(&self.plan.config.application_id), 0);
        let mut observer = Observer {
            partition,
            next: 0,
            service: Service::default(),
        };
        let rounds = 1 + self.random_below(4);
        let share_us = micros(self.plan.fault_period) / (rounds + 2);
        self.start_follower(&versions, share_us)?;
        for round in (0..rounds).rev() {
            let pause_us = self.random_below(share_us);
            self.advance(self.now() + pause_us, |_| Ok(false))?;
            if self.random_below(5) > 0 {
                self.recover()?;
            }
            self.observe(&mut observer)?;
            self.expire(&versions, false)?;
            let mut promotion = Promotion::of(observer.other(&versions));
            if let Some(in_doubt) = force.filter(|_| round == 0) {
                self.advance(self.now() + share_us / 2, |_| Ok(false))?;
                promotion = promotion.force(in_doubt);
                if self.random_below(3) > 0 {
                    let restart_us = self.now() + 100 * MS + self.random_below(10 * SECOND);
                    let live = self
                        .instances
                        .iter_mut()
                        .filter(|i| i.config.application_id == observer.service.live);
                    live.for_each(|instance| instance.kill(restart_us));
                }
            }
            // Under faults, any rejection is right.
            self.command(promotion, &mut observer, share_us).map(drop)?;
        }
        self.promote_without_faults(&versions, &mut observer, share_us)?;
        let live = &versions[usize::from(versions[1].config.application_id == observer.service.live)];
        if observer
            .service
            .versions
            .values()
            .any(|version| version.retired.is_some())
        {
            let now = self.now();
            for instance in self
                .instances
                .iter_mut()
                .filter(|i| i.config.application_id != observer.service.live)
            {
                instance.kill(now);
                instance.erase_with_backup();
                (instance.config, instance.topology) = (live.config.clone(), live.topology.clone());
            }
        }
        let plan = self.plan.to_mut();
        (plan.config, plan.topology) = (live.config.clone(), live.topology.clone());
        self.checker.switch_to(&observer.service.live);
        self.checker.expect_version(plan);
        Ok(())
    }

    /// If topics expire, the first version runs alone for a while.
    fn start_follower(&mut self, versions: &[Version; 2], input_us: u64) -> StepResult {
        let starts_late = !self.plan.expiring.is_empty();
        if starts_late {
            self.recover()?;
            self.advance(self.now() + input_us / 2, |_| Ok(false))?;
            self.expire(versions, true)?;
        }
        let now = self.now();
        for instance in self.instances.iter_mut().skip(1).step_by(2) {
            if starts_late {
                instance.kill(now);
                instance.erase_with_backup();
            }
            (instance.config, instance.topology) = (versions[1].config.clone(), versions[1].topology.clone());
        }
        Ok(())
    }

    /// Deletes the records of the expiring topics that the checker has seen, and that no version has yet to commit.
    fn expire(&mut self, versions: &[Version; 2], includes_journals: bool) -> StepResult {
        if self.plan.expiring.is_empty() {
            return Ok(());
        }
        self.checker.check_progress()?;
        let ids = versions.each_ref().map(|version| &version.config.application_id);
        let committed = Vec::from_iter(ids.iter().flat_map(|id| self.cluster.committed_offsets(id)));
        let mut ends = Vec::new();
        for topic in &self.plan.expiring {
            let is_journal = self.plan.topics.iter().all(|(name, _)| name != topic);
            let is_input = self.plan.input.iter().any(|input| *input.topic == **topic);
            for partition in self.checker.partitions(topic)? {
                let offsets = committed.iter().filter(|offset| offset.partition == partition);
                let end = match is_input {
                    true => offsets.map(|offset| offset.offset).min().unwrap_or(0),
                    false => self.checker.bounds(&partition, Isolation::ReadCommitted)?.1,
                };
                ends.extend((end > 0 && (includes_journals || !is_journal)).then_some((partition, end)));
            }
        }
        let deleted =
            (self.cluster.admin("retention")).and_then(|mut admin| admin.delete_records(&ends, Duration::ZERO));
        if !ends.is_empty() {
            lock(&self.world).count_event("topics expired");
        }
        deleted.map_err(|error| format!("records cannot be deleted: {error}"))
    }

    fn promote_without_faults(
        &mut self,
        versions: &[Version; 2],
        observer: &mut Observer,
        input_us: u64,
    ) -> StepResult {
        let (deadline, mut last) = (self.end_faults() + 2 * self.plan.recovery_bound_us(), None);
        while self.now() < deadline {
            self.without_input(|sim| sim.advance(sim.now() + 500 * MS, |_| Ok(false)))?;
            self.observe(observer)?;
            if observer.service.switch.is_some() {
                continue;
            }
            if observer
                .service
                .versions
                .values()
                .any(|version| version.retired.is_some())
            {
                return Ok(());
            }
            let promotion = Promotion::of(observer.other(versions));
            last = self.command(promotion, observer, if last.is_none() { input_us } else { 0 })?;
            if last.is_none() {
                return Ok(());
            }
        }
        Err(format!(
            "no promotion succeeds without faults: {last:?}, during {:?}",
            observer.service.switch
        ))
    }

    fn random_below(&self, end: u64) -> u64 {
        lock(&self.world).random.next() % end.max(1)
    }

    /// Waits without input and new faults, so that a promotion has a chance.
    fn recover(&mut self) -> StepResult {
        let kinds = std::mem::take(&mut self.fault_kinds);
        self.without_input(|sim| {
            sim.advance(sim.now() + 25 * SECOND, |sim| {
                Ok(sim.instances.iter().all(Instance::is_running))
            })
        })?;
        (self.fault_kinds, self.next_fault_us) = (kinds, self.now() + self.random_below(6 * SECOND));
        Ok(())
    }

    /// Runs a command until it ends or dies, and returns its error. The input flows for `input_us`.
    fn command(&mut self, promotion: Promotion, observer: &mut Observer, input_us: u64) -> StepResult<Option<String>> {
        let (world, began) = (self.world.clone(), self.now());
        let cluster = self.cluster.through(Arc::new(InstanceNetwork {
            instance: 0,
            world: world.clone(),
        }));
        // The checks take what is in doubt from the plan of each switch.
        let promotion = promotion.accept_doubt().accept_incomplete();
        let request = promotion.timeout(Duration::from_secs(40)).0;
        let clock = move || local_time(lock(&world).now_us, began, 0);
        let mut steps = Steps::new(clock, async move |timer| request.run(timer, &cluster).await);
        let dies = !self.fault_kinds.is_empty() && self.random_below(4) == 0;
        for _ in 0..if dies { self.random_below(40) } else { u64::MAX } {
            let stepped = steps.step();
            if self.observe(observer)? && !self.fault_kinds.is_empty() && self.random_below(4) == 0 {
                self.next_fault_us = self.now() + self.random_below(200 * MS);
            }
            let until = match stepped {
                Ok(ControlFlow::Continue(pause)) => self.now() + micros(pause).max(MS),
                ended => return Ok(ended.err().map(|error| error.to_string())),
            };
            match until < began + input_us {
                true => self.advance(until, |_| Ok(false))?,
                false => self.without_input(|sim| sim.advance(until, |_| Ok(false)))?,
            };
        }
        lock(&self.world).count_event("promotion command killed");
        Ok(None)
    }

    /// Reads the new records of the service, and returns whether there were any.
    fn observe(&mut self, observer: &mut Observer) -> StepResult<bool> {
        let before = observer.service.generation;
        if self.checker.partitions(&observer.partition.topic)?.is_empty() {
            return Ok(false);
        }
        for record in read(
            &self.cluster,
            &observer.partition,
            Isolation::ReadUncommitted,
            observer.next,
        )? {
            observer.next = record.offset + 1;
            let next: Service = serde_json::from_slice(&record.value.unwrap_or_default()).map_err(|e| e.to_string())?;
            if next.generation != observer.service.generation + 1 {
                continue;
            }
            let (previous, mut world) = (std::mem::replace(&mut observer.service, next), lock(&self.world));
            let Service { switch, outcome, .. } = &observer.service;
            world.trace_event("world", "versions", || format!("{switch:?} after {outcome:?}"));
            if let Some(switch) = switch
                .as_ref()
                .filter(|switch| switch.phase == Phase::Publish && switch.to != previous.live)
            {
                world.count_event(match (switch.force, switch.in_doubt_from) {
                    (None, _) if switch.to == previous.name => "version rolled back",
                    (None, _) => "version promoted",
                    (Some(_), None) => "promotion forced",
                    (Some(_), Some(_)) => "promotion forced with results in doubt",
                });
                self.switches.push(switch.clone());
            }
            match previous.switch.filter(|_| switch.is_none()).map(|ended| ended.phase) {
                Some(Phase::Prepare) => world.count_event("promotion refused"),
                Some(Phase::Pause | Phase::Drain) => world.count_event("promotion cancelled"),
                _ => {}
            }
        }
        Ok(observer.service.generation > before)
    }
}
