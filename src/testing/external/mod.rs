//! Systems outside Kafka, from which sources read the input of a simulation and to which sinks publish its output.
//!
//! They share no code with the runtime, and behave as badly as the `Source` and `Sink` contracts allow.

mod check;
mod source;
mod target;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use super::{
    random::Random,
    run::micros,
    simulator::{Input, Plan},
    world::{EventCounts, SharedWorld, lock},
};
use crate::{
    cluster::{self, Cluster, memory::MemoryCluster},
    connect::{ConnectError, SinkOptions, SourceOptions},
    dsl::internal::{HistoryPlan, IntoOrdered, calls::Spawn},
    runtime::connectors::DeclaredConnectors,
};

const DEAD_LETTERS: &str = "external-dead-letters";
const MAX_MESSAGE_BYTES: usize = 20_000;

/// The topics that have adapters.
#[derive(Clone)]
pub(super) struct Adapters {
    pub(super) outputs: Vec<String>,
    /// Whether each input must keep its order, which rules out redelivery and several splits.
    pub(super) keeps_order: bool,
}

#[derive(Clone)]
pub(super) struct External(Arc<Mutex<Systems>>);

/// The state of all external systems. It cannot use the random generator and the event counts of the `World`, because
/// readers are dropped while the simulation holds the lock of the `World`.
struct Systems {
    random: Random,
    happened: EventCounts,
    /// The time of the last call.
    now_us: u64,
    faults_end_us: u64,
    failure_per_mille: u32,
    down_until_us: u64,
    violation: Option<String>,
    sources: BTreeMap<Arc<str>, source::Broker>,
    targets: BTreeMap<String, target::Target>,
}

impl Systems {
    fn count_event(&mut self, what: &'static str) {
        *self.happened.entry(what).or_default() += 1;
    }

    fn fault(&mut self, per_mille: u32, what: &'static str) -> bool {
        let occurs = self.now_us < self.faults_end_us && self.failure_per_mille > 0 && self.random.chance(per_mille);
        if occurs {
            self.count_event(what);
        }
        occurs
    }
}

impl External {
    /// Creates the systems, and the topics that the sources need.
    pub(super) fn new(plan: &Plan, adapters: &Adapters, cluster: &MemoryCluster, seed: u64) -> cluster::Result<Self> {
        let mut random = Random::new(!seed);
        let mut sources = BTreeMap::new();
        for input in &plan.input {
            let draw = || source::Broker::draw(&mut random, adapters.keeps_order);
            sources.entry(input.topic.clone()).or_insert_with(draw);
        }
        let limit = [("max.message.bytes".to_owned(), MAX_MESSAGE_BYTES.to_string())];
        for topic in sources.keys() {
            cluster
                .admin("external")?
                .set_topic_configs(topic, &limit, Duration::ZERO)?;
        }
        let positions = HistoryPlan::positions_topic(&plan.config.application_id);
        cluster.create_topic(&positions, 1, &[("cleanup.policy", "compact")])?;
        cluster.create_topic(DEAD_LETTERS, 1, &[])?;
        let targets = adapters.outputs.iter();
        Ok(Self(Arc::new(Mutex::new(Systems {
            targets: (targets.map(|topic| (topic.clone(), target::Target::draw(&mut random)))).into_map(),
            failure_per_mille: random.pick(&[0, 5, 20, 60]).copied().unwrap_or(0),
            random,
            happened: EventCounts::new(),
            now_us: 0,
            faults_end_us: micros(plan.fault_period),
            down_until_us: 0,
            violation: None,
            sources,
        }))))
    }

    fn lock(&self) -> MutexGuard<'_, Systems> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn publish(&self, input: Input, now_us: u64) {
        let systems = &mut *self.lock();
        if let Some(broker) = systems.sources.get_mut(&input.topic) {
            broker.publish(input, now_us, &mut systems.random);
        }
    }

    /// Returns the adapters of one run of an instance, from its start to its stop.
    pub(super) fn adapters(&self, executor: &Arc<dyn Spawn>, world: &SharedWorld) -> DeclaredConnectors {
        let link = |topic: &str| Link {
            external: self.clone(),
            topic: topic.into(),
            executor: executor.clone(),
            world: world.clone(),
        };
        let source = |topic: &Arc<str>| {
            let options = SourceOptions::new(link(topic)).allow_null_keys();
            (topic.to_string(), options.dead_letter_topic(DEAD_LETTERS))
        };
        let sink = |(topic, target): (&String, &target::Target)| {
            (
                topic.clone(),
                SinkOptions::new(link(topic)).max_connections(target.max_connections),
            )
        };
        let systems = self.lock();
        DeclaredConnectors {
            sources: systems.sources.keys().map(source).collect(),
            sinks: systems.targets.iter().map(sink).collect(),
        }
    }
}

/// The adapter of one topic, as a source or as a sink.
#[derive(Clone)]
struct Link {
    external: External,
    topic: Arc<str>,
    executor: Arc<dyn Spawn>,
    world: SharedWorld,
}

impl Link {
    /// Applies a request after a delay. An injected failure can happen before or after the request has taken effect.
    async fn request<T>(&self, apply: impl FnOnce(&mut Systems) -> Result<T, ConnectError>) -> Result<T, ConnectError> {
        let (latency_us, is_slow) = {
            let mut systems = self.systems();
            let is_slow = systems.fault(10, "slow adapter call");
            (
                systems.random.log_uniform(50, if is_slow { 8_000_000 } else { 20_000 }),
                is_slow,
            )
        };
        self.sleep(Duration::from_micros(latency_us)).await;
        let result = {
            let systems = &mut *self.systems();
            let rate = systems.failure_per_mille;
            if systems.fault(rate / 5, "outage of an external system") {
                let until_us = systems.now_us + systems.random.log_uniform(10_000, 8_000_000);
                systems.down_until_us = until_us.min(systems.faults_end_us);
            }
            if systems.now_us < systems.down_until_us || systems.fault(rate, "adapter request lost") {
                return Err(ConnectError::unavailable("the system is unreachable"));
            }
            let result = apply(systems)?;
            if systems.fault(rate, "adapter response lost") {
                return Err(ConnectError::unavailable("the response is lost"));
            }
            result
        };
        if is_slow {
            self.sleep(Duration::from_micros(latency_us)).await;
        }
        Ok(result)
    }

    fn systems(&self) -> MutexGuard<'_, Systems> {
        let now_us = lock(&self.world).now_us;
        let mut systems = self.external.lock();
        systems.now_us = now_us;
        systems
    }

    async fn sleep(&self, duration: Duration) {
        self.executor.sleep_until(self.executor.now() + duration).await;
    }
}

fn unknown_topic() -> ConnectError {
    ConnectError::fatal("the simulation has no system for this topic")
}
