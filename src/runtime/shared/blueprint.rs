//! The result of start-up, from which the threads of an instance are built.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    coarse_clock::CoarseClock,
    connectors::Connectors,
    patterns::Patterns,
    source_counts::SourceCounts,
    state_machine::StateMachine,
    stop_flags::{StopFlags, UncaughtAction},
};
use crate::{
    cluster::{
        Cluster,
        internal::{Consumer, ConsumerConfig, TopologyDescription, Waker},
    },
    config::StreamsConfig,
    dsl::{internal::calls::CallRuntime, topology::Topology},
    error::{Error, Result},
    hosting::{owners::PartitionOwners, views::Views},
    metrics::counters::Metrics,
    runtime::{
        io::manifests::UnrecordedManifest,
        topics::{CheckedConsumer, Completeness},
    },
    state::StateEngine,
    task::{KnownCounts, ManifestMark, Output},
};

/// Called with the error that stopped a stream thread.
pub(crate) type ErrorHandler = Arc<dyn Fn(&Error) -> UncaughtAction + Send + Sync>;

/// The configuration and shared state from which all state machines are built.
pub(crate) struct Blueprint {
    pub(crate) config: Arc<StreamsConfig>,
    pub(crate) topology: Topology,
    /// The topology description that is sent to the group coordinator.
    pub(crate) description: Arc<TopologyDescription>,
    /// The topology manifest that must be written to Kafka once the instance has been assigned a task.
    pub(crate) unrecorded: Option<UnrecordedManifest>,
    /// The generation of the manifest of this version, or zero if it has none.
    pub(crate) generation: u64,
    /// See `Manifest::whole_since`.
    pub(crate) whole_since: BTreeMap<String, i64>,
    pub(crate) completeness: Arc<Completeness>,
    pub(crate) manifest_mark: Option<ManifestMark>,
    pub(crate) patterns: Arc<Patterns>,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) engine: StateEngine,
    pub(crate) on_error: ErrorHandler,
    pub(crate) state: Arc<StateMachine>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) stop: Arc<StopFlags>,
    pub(crate) clock: Arc<dyn CoarseClock>,
    pub(crate) calls: Arc<CallRuntime>,
    pub(crate) connectors: Arc<Connectors>,
    /// The store views for interactive queries.
    pub(crate) views: Arc<Views>,
    pub(crate) owners: Arc<PartitionOwners>,
    pub(crate) sources: Arc<SourceCounts>,
    /// The partition counts of the output topics.
    pub(crate) counts: Arc<KnownCounts>,
    /// Present if the application is a version of a service.
    pub(crate) role: Option<Arc<super::role::SharedRole>>,
}

impl Blueprint {
    /// Returns the application ID under which sources and sinks keep their progress.
    pub(crate) fn service_name(&self) -> &str {
        self.role
            .as_ref()
            .map_or(&self.config.application_id, |role| &role.service)
    }

    /// Returns the settings with that ID.
    pub(in crate::runtime) fn service_config(&self) -> StreamsConfig {
        let mut config = (*self.config).clone();
        self.service_name().clone_into(&mut config.application_id);
        config
    }

    pub(in crate::runtime) fn with_dead_letter_topics(&self, output: Output) -> Output {
        let of_sources = self
            .topology
            .plan()
            .dead_letter_topics()
            .into_iter()
            .map(|(topic, _)| Some(topic));
        let all = of_sources.chain([self.config.handlers.dead_letter_topic.clone()]);
        all.fold(output, Output::with_dead_letter_topic)
    }

    /// Returns what reads the settings of a thread's topics. The request blocks the thread briefly, as the lookup of a
    /// partition count does.
    pub(in crate::runtime) fn known_rules(&self, thread: &str) -> crate::task::KnownRules {
        let (cluster, client_id) = (self.cluster.clone(), format!("{thread}-admin"));
        let (completeness, mut admin) = (self.completeness.clone(), None);
        let lookup = move |topic: &str| {
            let client = admin.take().map_or_else(|| cluster.admin(&client_id), Ok)?;
            completeness.rules(admin.insert(client).as_mut(), topic)
        };
        crate::task::KnownRules::new(Box::new(lookup), self.config.expiring_outputs.clone())
    }

    /// Creates a consumer that reports the partitions it cannot read to the metrics and to `KafkaStreams::stall`.
    pub(in crate::runtime) fn consumer(
        &self,
        config: &ConsumerConfig,
        waker: Arc<dyn Waker>,
    ) -> Result<Box<CheckedConsumer>> {
        let application = (&self.cluster, &*self.config.application_id);
        let mut consumer = CheckedConsumer::new(application, config, waker, &self.completeness)?;
        consumer.report_failures_to(self.metrics.registry.read_failures.clone());
        Ok(Box::new(consumer))
    }
}
