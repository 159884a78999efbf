//! A simulation that a test script drives. The script acts as the operator, and checks the results itself.

use std::time::Duration;

use super::{Simulation, StepResult, micros};
use crate::{
    Error,
    cluster::memory::MemoryCluster,
    dsl::topology::Topology,
    queries::Local,
    testing::{
        instance::Instance,
        report::{Failure, Records, Run},
        world::lock,
    },
};

/// The controls of a scripted simulation. For Millstream's own tests; not a stable interface.
///
/// Faults are injected as in any simulation, but the script writes the input and checks the results: the built-in checks assume
/// that logs and committed offsets only grow.
pub struct Stage<'a>(Simulation<'a>);
millstream_dsl::internal::opaque_debug!(Stage<'a>);

impl<'a> Simulation<'a> {
    pub(in crate::testing) fn run_script(
        mut self,
        script: impl FnOnce(&mut Stage<'a>) -> StepResult,
    ) -> Result<Run, Failure> {
        self.script_errors = Some(Vec::new());
        let mut stage = Stage(self);
        let outcome = script(&mut stage);
        stage.0.record_totals(0);
        stage.0.report(outcome.map(|()| (Records::new(), 0)))
    }
}

impl Stage<'_> {
    /// Returns the cluster without the simulated network in between.
    pub fn cluster(&self) -> &MemoryCluster {
        &self.0.cluster
    }

    /// Lets time pass. Returns the instances that ended with an error; each is restarted unless it was [stopped](Self::stop).
    pub fn advance(&mut self, by: Duration) -> StepResult<Vec<(usize, Error)>> {
        self.0.advance(self.0.now() + micros(by), |_| Ok(false))?;
        Ok(self.0.script_errors.replace(Vec::new()).unwrap_or_default())
    }

    /// Lets a stream thread wait for a broker within its step, as for a record that is sent alone. Those responses are not traced.
    pub fn allow_blocking(&self) {
        lock(&self.0.world).allows_blocking = true;
    }

    /// Ends all faults.
    pub fn end_faults(&mut self) {
        self.0.end_faults();
    }

    /// Counts an event and adds it to the trace.
    pub fn record(&self, event: &'static str, detail: impl FnOnce() -> String) {
        let mut world = lock(&self.0.world);
        world.count_event(event);
        world.trace_event("script", event, detail);
    }

    /// Returns whether a fault or a recorded event has happened so far.
    pub fn has_happened(&self, event: &str) -> bool {
        lock(&self.0.world).happened.contains_key(event)
    }

    /// Returns whether no request or response is in flight.
    pub fn is_network_idle(&self) -> bool {
        lock(&self.0.world).next_message_us() == u64::MAX
    }

    /// Asks an instance to close, or kills it. It stays down until [`start`](Self::start).
    pub fn stop(&mut self, instance: usize, kill: bool) {
        self.change(instance, |instance| {
            instance.held = true;
            match kill {
                true => instance.kill(u64::MAX),
                false => instance.request_stop(false),
            }
        });
    }

    /// Starts an instance that is down, with this topology.
    pub fn start(&mut self, instance: usize, topology: &Topology) {
        let now = self.0.now();
        self.change(instance, |instance| {
            instance.held = false;
            instance.topology = topology.clone();
            instance.start_at_us = now;
        });
    }

    /// Like [`start`](Self::start), as an instance of another application.
    pub fn start_application(&mut self, instance: usize, mut config: crate::StreamsConfig, topology: &Topology) {
        config.adapt_to(topology);
        self.change(instance, |instance| instance.config = config.into());
        self.start(instance, topology);
    }

    /// Kills an instance and deletes its state directory.
    pub fn delete_state(&mut self, instance: usize) {
        let now = self.0.now();
        self.change(instance, |instance| {
            instance.kill(now);
            instance.disk.erase();
        });
    }

    /// Returns whether the instance has no process.
    pub fn is_down(&self, instance: usize) -> bool {
        self.0.instances.get(instance).is_none_or(Instance::is_down)
    }

    /// Returns whether an instance has passed start-up. It need not have joined the group.
    pub fn has_started(&self, instance: usize) -> bool {
        self.0.instances.get(instance).is_some_and(Instance::is_up)
    }

    /// Returns whether the instance is in the state `Running`.
    pub fn is_running(&self, instance: usize) -> bool {
        self.0.instances.get(instance).is_some_and(Instance::is_running)
    }

    /// Opens a store for interactive queries. Returns `None` until the instance has started.
    pub fn store<K: 'static, V: 'static>(&self, instance: usize, name: &str) -> StepResult<Option<Local<K, V>>> {
        let Some(queries) = self.0.instances.get(instance).and_then(|i| i.queries(self.0.now())) else {
            return Ok(None);
        };
        let store = queries.local(&queries.topology.queryable(name)?);
        store.map(Some).map_err(|error| error.to_string())
    }

    fn change(&mut self, instance: usize, change: impl FnOnce(&mut Instance)) {
        if let Some(instance) = self.0.instances.get_mut(instance) {
            change(instance);
        }
    }
}
