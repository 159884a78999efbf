//! A simulated application instance, which can be started, stepped, killed and restarted on its disk. Each run from a
//! start to a stop is an *incarnation*, and each of its simulated threads is an *actor*.

use std::{cell::Cell, ops::ControlFlow, rc::Rc, sync::Arc, time::Duration};

use super::{
    actor::{Actor, Machine, WakeFlag},
    external::External,
    network::{InstanceNetwork, REQUEST_TIMEOUT_US},
    pace::SlowFunctions,
    simulator::{Plan, Version},
    world::{SharedWorld, lock},
};
use crate::{
    clock::Now,
    cluster::{Cluster, TaskId, memory::MemoryCluster},
    dsl::topology::Topology,
    error::{Error, Result},
    hosting::views::Role,
    metrics::MetricsSnapshot,
    queries::Queries,
    runtime::{
        State,
        connectors::{ConnectorRunner, ConnectorSetup},
        instance::assembly::{Assembly, ServiceWakers, StreamRunner, stream_threads},
        restore::globals::GlobalRunner,
        shared::{blueprint::Blueprint, link::ToControl},
        startup::{Startup, session::client_id, steps::Steps},
        versions::runner::VersionRunner,
    },
    state::{
        StateEngine,
        internal::{DiskCopy, MemoryDisk},
    },
};

/// Wall clock at the beginning of every simulation, in milliseconds.
pub(super) const EPOCH_MS: u64 = 1_700_000_000_000;

/// The minimum duration of a step of start-up with history, so that faults hit its load.
const LOAD_STEP: Duration = Duration::from_millis(20);

/// How long a closing instance waits until others are ready for its tasks.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Instance {
    pub(super) index: usize,
    /// The version of the application that the instance runs.
    pub(super) topology: Topology,
    pub(super) config: Arc<crate::StreamsConfig>,
    /// Whether the simulation has stopped the instance on purpose, so that it is not restarted automatically.
    pub(super) held: bool,
    pub(super) disk: MemoryDisk,
    /// An earlier snapshot of the disk, for rollbacks.
    pub(super) old_disk: Option<DiskCopy>,
    pub(super) external: Option<External>,
    cluster: MemoryCluster,
    world: SharedWorld,
    pub(super) lifecycle: Lifecycle,
    pub(super) paused_until_us: u64,
    /// The time at which a pause exceeds the session timeout, so that the instance resumes as a zombie.
    pub(super) zombie_from_us: u64,
    /// The offset of the instance's wall clock.
    pub(super) skew_ms: i64,
    /// The time of the next start, while the instance is down.
    pub(super) start_at_us: u64,
    /// Whether the previous incarnation ran with exactly-once.
    was_exactly_once: bool,
    /// Counters of previous incarnations.
    earlier_metrics: Vec<MetricsSnapshot>,
}

pub(super) enum Lifecycle {
    Down,
    Starting(Box<Starting>),
    Up(Box<Machines>),
}

pub(super) struct Starting {
    steps: Steps<'static, Blueprint>,
    /// The clock of `steps`.
    now: Rc<Cell<Now>>,
    /// Runs the checks of the adapters.
    executor: Actor,
    due_us: u64,
    started_us: u64,
}

pub(super) struct Machines {
    pub(super) actors: Vec<Actor>,
    assembly: Assembly,
    started_us: u64,
    services_notified: bool,
}

pub(super) enum StepOutcome {
    Continued,
    /// The instance has shut down cleanly.
    Stopped,
    /// The instance has failed with this error.
    Failed(Error),
}

impl Instance {
    /// An exact topology compares timestamps with the wall clock, so it needs a clock that is right within a minute.
    fn clock_error_ms(&self) -> i64 {
        match self.topology.event_time().is_exact() {
            true => self.skew_ms % 30_000,
            false => self.skew_ms,
        }
    }

    pub(super) fn new(
        index: usize,
        version: Version,
        cluster: &MemoryCluster,
        world: &SharedWorld,
        start_at_us: u64,
    ) -> Self {
        let network = InstanceNetwork {
            instance: index,
            world: world.clone(),
        };
        Self {
            index,
            disk: MemoryDisk::new(format!("instance-{index}")),
            old_disk: None,
            topology: version.topology,
            config: version.config,
            held: false,
            was_exactly_once: true,
            external: None,
            cluster: cluster.through(Arc::new(network)),
            world: world.clone(),
            lifecycle: Lifecycle::Down,
            paused_until_us: 0,
            zombie_from_us: u64::MAX,
            skew_ms: 0,
            start_at_us,
            earlier_metrics: Vec::new(),
        }
    }

    fn machines(&self) -> Option<&Machines> {
        match &self.lifecycle {
            Lifecycle::Up(machines) => Some(machines),
            _ => None,
        }
    }

    pub(super) fn is_up(&self) -> bool {
        matches!(self.lifecycle, Lifecycle::Up(_))
    }

    pub(super) fn is_down(&self) -> bool {
        matches!(self.lifecycle, Lifecycle::Down)
    }

    pub(super) fn is_running(&self) -> bool {
        let Some(machines) = self.machines() else { return false };
        let state = &machines.assembly.blueprint.state;
        state.state() == State::Running && !state.awaits_history()
    }

    /// Returns whether it has opened the stores of an active task.
    pub(super) fn has_active(&self, task: TaskId) -> bool {
        let Some(machines) = self.machines() else { return false };
        let rows = machines.assembly.blueprint.views.for_task(task);
        rows.is_some_and(|rows| matches!(rows.role, Role::Active(_)))
    }

    /// Returns whether the instance resumes from a pause longer than its session timeout.
    pub(super) fn wakes_as_zombie(&mut self, now_us: u64) -> bool {
        std::mem::replace(&mut self.zombie_from_us, u64::MAX) <= now_us
    }

    /// Returns the earliest time at which one of its actors can be stepped.
    pub(super) fn ready_us(&self) -> u64 {
        let ready = match &self.lifecycle {
            Lifecycle::Down if self.held => u64::MAX,
            Lifecycle::Down => self.start_at_us,
            Lifecycle::Starting(starting) => starting.due_us,
            Lifecycle::Up(machines) => machines.actors.iter().map(Actor::ready_us).min().unwrap_or(u64::MAX),
        };
        ready.max(self.paused_until_us)
    }

    /// Returns the number of actors that can be stepped now.
    pub(super) fn count_ready(&self, now_us: u64) -> usize {
        if now_us < self.paused_until_us {
            return 0;
        }
        match &self.lifecycle {
            Lifecycle::Up(machines) => machines.actors.iter().filter(|a| a.ready_us() <= now_us).count(),
            _ => usize::from(self.ready_us() <= now_us),
        }
    }

    /// Advances the start-up, or steps the `nth_ready` of the actors that are ready. Returns the kind of step for the
    /// trace, the index of the actor, and the result.
    pub(super) fn step(
        &mut self,
        nth_ready: usize,
        now_us: u64,
        plan: &Plan,
    ) -> (&'static str, usize, Result<StepOutcome>) {
        let clock_error_ms = self.clock_error_ms();
        match &mut self.lifecycle {
            Lifecycle::Down => ("start", 0, self.begin(now_us, plan).map(|()| StepOutcome::Continued)),
            Lifecycle::Starting(_) => ("check", 0, self.check(now_us).map(|()| StepOutcome::Continued)),
            Lifecycle::Up(machines) => {
                let now = local_time(now_us, machines.started_us, clock_error_ms);
                let stepped = machines.step(nth_ready, now, now_us);
                if !matches!(stepped.1, StepOutcome::Continued) {
                    self.go_down();
                }
                ("step", stepped.0, Ok(stepped.1))
            }
        }
    }

    fn begin(&mut self, now_us: u64, plan: &Plan) -> Result<()> {
        let config = &self.config;
        self.start_at_us = u64::MAX;
        // Writes of the previous process may still be in flight. They are fenced only if both processes use
        // transactions. An unfenced write that arrives late is a fault, so it is discarded unless `losses` is enabled.
        let is_fenced = std::mem::replace(&mut self.was_exactly_once, config.exactly_once()) && config.exactly_once();
        if !plan.faults.losses && !is_fenced {
            lock(&self.world).lose_writes(self.index);
        }
        lock(&self.world).count_late_group_request(self.index);
        let version = Version {
            topology: self.topology.clone(),
            config: config.clone(),
        };
        let (mut startup, executor) = self.startup(&version, Arc::new(self.cluster.clone()), now_us, plan)?;
        if plan.varies_order_limits && config.reports_progress(&self.topology) {
            lock(&self.world).vary_order_limits(&mut startup.config);
        }
        let mut admin = self.cluster.admin(&client_id(config))?;
        let now = Rc::new(Cell::new(local_time(now_us, now_us, self.clock_error_ms())));
        self.lifecycle = Lifecycle::Starting(Box::new(Starting {
            now: now.clone(),
            steps: Steps::new(
                move || now.get(),
                async move |timer| startup.run(timer, admin.as_mut()).await,
            ),
            executor,
            due_us: now_us,
            started_us: now_us,
        }));
        Ok(())
    }

    /// Returns the start-up of a version, and the actor that runs its async calls.
    pub(super) fn startup(
        &self,
        version: &Version,
        cluster: Arc<dyn Cluster>,
        now_us: u64,
        plan: &Plan,
    ) -> Result<(Startup, Actor)> {
        let (calls, executor) = super::calls::executor(self.index, &self.world, plan, now_us);
        let adapters = self
            .external
            .as_ref()
            .map(|external| external.adapters(&calls, &self.world));
        let mut config = (*version.config).clone();
        // Each instance has an address of its own.
        (config.application_server.iter_mut()).for_each(|(host, _)| *host = format!("instance-{}.{host}", self.index));
        let startup = Startup {
            config,
            topology: version.topology.clone(),
            engine: StateEngine::on_memory_disk(&self.disk),
            warm_start: super::history::warm_start(plan, &version.topology, &cluster, &self.world)?,
            connectors: ConnectorSetup::new(adapters.unwrap_or_default(), &version.topology, &version.config, &calls)?,
            executor: calls,
            clock: Arc::new(SlowFunctions {
                instance: self.index,
                world: self.world.clone(),
                started_us: now_us,
            }),
            on_error: plan.on_error.clone(),
            cluster,
        };
        Ok((startup, executor))
    }

    fn check(&mut self, now_us: u64) -> Result<()> {
        let Lifecycle::Starting(mut starting) = std::mem::replace(&mut self.lifecycle, Lifecycle::Down) else {
            return Ok(());
        };
        starting
            .now
            .set(local_time(now_us, starting.started_us, self.clock_error_ms()));
        starting.executor.step(starting.now.get(), starting.started_us);
        self.lifecycle = match starting.steps.step()? {
            ControlFlow::Continue(pause) => {
                let has_history = self.topology.plan().history_plan().cut_over.is_some();
                let pause = if has_history { pause.max(LOAD_STEP) } else { pause };
                starting.due_us = now_us + u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
                Lifecycle::Starting(starting)
            }
            ControlFlow::Break(mut blueprint) => {
                blueprint.cluster = clients(&self.cluster);
                Lifecycle::Up(Box::new(self.actors(
                    blueprint,
                    starting.executor,
                    starting.started_us,
                )?))
            }
        };
        Ok(())
    }

    fn actors(&self, blueprint: Blueprint, executor: Actor, started_us: u64) -> Result<Machines> {
        let threads = stream_threads(&blueprint.topology, &blueprint.config);
        let [for_control, for_updater, for_leader] = [(); 3].map(|()| Arc::new(WakeFlag::default()));
        let wakers = ServiceWakers {
            control: for_control.clone(),
            updater: for_updater.clone(),
            leader: for_leader.clone(),
        };
        let (assembly, services) = Assembly::new(blueprint, wakers)?;
        assembly.blueprint.state.transition_to(State::Rebalancing);
        let name = |part: &str| format!("{}.{part}", self.index);
        let mut actors = vec![
            Actor::new(name("control"), Machine::Control(services.control), for_control),
            Actor::new(name("updater"), Machine::Updater(services.updater), for_updater),
        ];
        if let Some(leader) = services.leader {
            actors.push(Actor::new(name("leader"), Machine::Leader(leader), for_leader));
        }
        let flag = Arc::new(WakeFlag::default());
        if let Some(factory) = assembly.globals(flag.clone()) {
            let runner = GlobalRunner::new(factory);
            actors.push(Actor::new(name("global"), Machine::Global(runner), flag));
        }
        for index in 0..threads {
            let flag = Arc::new(WakeFlag::of_stream_thread(self.index, &self.world));
            let runner = StreamRunner::new(assembly.thread(index, flag.clone()));
            actors.push(Actor::new(
                name(&format!("stream-{index}")),
                Machine::Stream(runner),
                flag,
            ));
        }
        for (runner, flag) in ConnectorRunner::all::<WakeFlag>(&assembly.blueprint, &self.index.to_string())? {
            actors.push(Actor::new(runner.name().to_owned(), Machine::Connector(runner), flag));
        }
        if let Some(role) = assembly.blueprint.role.clone() {
            let flag = Arc::new(WakeFlag::default());
            let runner = VersionRunner::new(assembly.blueprint.clone(), role, flag.clone(), local_time(0, 0, 0));
            actors.push(Actor::new(name("versions"), Machine::Versions(runner), flag));
        }
        actors.extend((self.topology.plan().has_async() || self.external.is_some()).then_some(executor));
        Ok(Machines {
            actors,
            assembly,
            started_us,
            services_notified: false,
        })
    }

    pub(super) fn queries(&self, now_us: u64) -> Option<Arc<Queries>> {
        let wall_ms = local_time(now_us, 0, self.clock_error_ms()).wall_ms;
        let blueprint = &self.machines()?.assembly.blueprint;
        Some(Arc::new(Queries::new(blueprint, None, move || wall_ms)))
    }

    /// Stops the instance without flushing or leaving the group.
    pub(super) fn kill(&mut self, start_at_us: u64) {
        self.go_down();
        self.start_at_us = start_at_us;
        self.paused_until_us = 0;
        self.zombie_from_us = u64::MAX;
    }

    /// Prepares the instance for another application, whose state no fault may bring back.
    pub(super) fn erase_with_backup(&mut self) {
        self.disk.erase();
        self.old_disk = None;
    }

    fn go_down(&mut self) {
        self.earlier_metrics.extend(self.current_metrics());
        self.lifecycle = Lifecycle::Down;
        self.start_at_us = u64::MAX;
    }

    /// Requests a graceful shutdown. If `remains_in_group` is set, the instance remains in the group.
    pub(super) fn request_stop(&mut self, remains_in_group: bool) {
        if let Lifecycle::Up(machines) = &self.lifecycle {
            if let Some(control) = machines.assembly.handover().filter(|_| !remains_in_group) {
                return control.send(ToControl::HandOver(HANDOVER_TIMEOUT));
            }
            machines.assembly.blueprint.state.transition_to(State::PendingShutdown);
            match remains_in_group {
                true => machines.assembly.blueprint.stop.request_remaining_in_group(),
                false => machines.assembly.blueprint.stop.request(),
            }
            machines.wake_streams();
        } else {
            self.go_down();
        }
    }

    fn current_metrics(&self) -> Option<MetricsSnapshot> {
        Some(self.machines()?.assembly.blueprint.metrics.snapshot())
    }

    /// Returns the counters of each of its incarnations.
    pub(super) fn metrics(&self) -> impl Iterator<Item = MetricsSnapshot> {
        self.earlier_metrics.iter().copied().chain(self.current_metrics())
    }

    pub(super) fn actor_name(&self, number: usize) -> String {
        let actor = self.machines().and_then(|machines| machines.actors.get(number));
        actor.map_or_else(|| self.index.to_string(), |actor| actor.name.clone())
    }

    /// Ends the delays that faults have caused. A step of the start-up adds up the timeouts of all its requests, but
    /// only one of them can be in flight.
    pub(super) fn unblock(&mut self, now_us: u64) {
        match &mut self.lifecycle {
            Lifecycle::Starting(starting) => {
                starting.due_us = starting.due_us.clamp(now_us, now_us + REQUEST_TIMEOUT_US);
            }
            _ => (0..32).for_each(|number| self.keep_busy(number, now_us)),
        }
    }

    pub(super) fn keep_busy(&mut self, number: usize, until_us: u64) {
        match &mut self.lifecycle {
            Lifecycle::Up(machines) => {
                if let Some(actor) = machines.actors.get_mut(number) {
                    actor.busy_until_us = until_us;
                }
            }
            Lifecycle::Starting(starting) => starting.due_us = starting.due_us.max(until_us),
            Lifecycle::Down => {}
        }
    }
}

pub(super) fn local_time(now_us: u64, started_us: u64, skew_ms: i64) -> Now {
    let wall_ms = i64::try_from(EPOCH_MS + now_us / 1_000).unwrap_or(i64::MAX);
    Now {
        elapsed: Duration::from_micros(now_us.saturating_sub(started_us)),
        wall_ms: wall_ms.saturating_add(skew_ms),
    }
}

/// Returns the simulated cluster's clients, with the injected bug if there is one.
fn clients(cluster: &MemoryCluster) -> Arc<dyn Cluster> {
    #[cfg(feature = "mutants")]
    return Arc::new(super::client_bugs::Mistaken::new(cluster.clone()));
    #[cfg(not(feature = "mutants"))]
    Arc::new(cluster.clone())
}

impl Machines {
    fn wake_streams(&self) {
        use crate::cluster::internal::Waker;
        for actor in self.actors.iter().filter(|a| a.is_stream()) {
            actor.flag.wake();
        }
    }

    /// Steps one actor and reacts as the supervisor of a real instance would.
    fn step(&mut self, nth_ready: usize, now: Now, now_us: u64) -> (usize, StepOutcome) {
        let mut ready = self
            .actors
            .iter_mut()
            .enumerate()
            .filter(|(_, a)| a.ready_us() <= now_us);
        let Some((number, actor)) = ready.nth(nth_ready) else {
            return (0, StepOutcome::Continued);
        };
        actor.step(now, self.started_us);
        if self.assembly.blueprint.stop.requested() && actor.is_stream() && actor.stopped {
            self.wake_streams();
        }
        let mut streams = self.actors.iter().filter(|a| a.is_stream()).peekable();
        // A topology with only global stores has no stream thread.
        let may_end = streams.peek().is_some() || self.assembly.blueprint.stop.requested();
        if !self.services_notified && may_end && streams.all(|a| a.stopped) {
            self.services_notified = true;
            self.assembly.threads_have_ended();
        }
        if !self
            .actors
            .iter()
            .all(|a| a.stopped || matches!(a.machine, Machine::Calls(_)))
        {
            return (number, StepOutcome::Continued);
        }
        self.assembly.blueprint.state.end();
        let ended = match self.assembly.blueprint.state.error() {
            Some(error) => StepOutcome::Failed(error),
            None => StepOutcome::Stopped,
        };
        (number, ended)
    }
}
