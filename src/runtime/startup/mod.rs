//! Everything that an instance does before its threads start. An application and the simulator both run it in
//! [steps](super::startup::steps).

mod check;
pub(crate) mod deployment;
pub(crate) mod history;
mod output_topics;
mod protocol;
pub(crate) mod state_dir;
pub(crate) mod state_move;
pub(crate) mod steps;

use std::{sync::Arc, time::Duration};

use check::StartupCheck;
use protocol::ProtocolChoice;

use super::{
    connect::ConnectorSetup,
    control::takeover::{find_members_by_name, remove_member},
    instance::assembly::stream_threads,
    io::{cluster_admin::ClusterAdmin, wake::ThreadWaker},
    shared::{
        blueprint::{Blueprint, ErrorHandler},
        coarse_clock::CoarseClock,
        patterns::Patterns,
        source_counts::SourceCounts,
        state_machine::StateMachine,
    },
    startup::{
        deployment::Deployment,
        history::WarmStart,
        state_move::{Mode, Reader},
        steps::Timer,
    },
};
use crate::{
    cluster::{Admin, Cluster},
    config::StreamsConfig,
    dsl::engine::{
        Topology,
        calls::{CallRuntime, Spawn},
    },
    error::{Error, ErrorKind, Result},
    metrics::counters::Metrics,
    state::StateEngine,
};

pub(crate) struct Startup {
    pub(crate) config: StreamsConfig,
    pub(crate) topology: Topology,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) engine: StateEngine,
    pub(crate) warm_start: WarmStart,
    pub(crate) connectors: ConnectorSetup,
    pub(crate) executor: Arc<dyn Spawn>,
    pub(crate) clock: Arc<dyn CoarseClock>,
    pub(crate) on_error: ErrorHandler,
}

impl Startup {
    /// Checks and prepares the cluster, and returns what the threads are built from.
    pub(crate) async fn run(mut self, timer: &Timer, admin: &mut dyn Admin) -> Result<Blueprint> {
        let (topology, config) = (&self.topology, &self.config);
        let patterns = Arc::new(Patterns::new(topology, &config.application_id)?);
        let mut check = StartupCheck::new(topology, config.startup_timeout, config.missing_topic_timeout)?;
        timer.repeat(|now| check.step(admin, now)).await?;
        timer.repeat(|now| self.connectors.check_adapters(now)).await?;
        state_dir::bind_to_cluster(&self.engine, admin)?;
        let reader = Reader::new(timer, &*self.cluster, admin, config);
        state_move::growth::run(reader, topology, !self.connectors.is_empty()).await?;
        let (config, deployment) = self.deploy(timer, admin, &patterns).await?;
        output_topics::request(topology, admin);
        timer.repeat(|now| self.connectors.create_topics(admin, now)).await?;
        self.load_history(timer, admin).await?;
        let reader = Reader::new(timer, &*self.cluster, admin, &config);
        let topology = state_move::prepare(reader, self.topology, &self.engine, Mode::Request).await?;
        let metrics = Arc::new(Metrics::default());
        Ok(Blueprint {
            state: StateMachine::new(&config.application_id, stream_threads(&topology, &config)),
            config,
            topology,
            description: deployment.description(),
            unrecorded: deployment.unrecorded(),
            compact_offsets: deployment.compact_offsets(),
            patterns,
            cluster: self.cluster,
            engine: self.engine,
            on_error: self.on_error,
            stop: Arc::default(),
            clock: self.clock,
            calls: (metrics.registry.calls)
                .get_or_init(|| CallRuntime::new(self.executor))
                .clone(),
            connectors: self.connectors.finish(),
            views: metrics.registry.views.get_or_init(Arc::default).clone(),
            metrics,
            owners: Arc::default(),
            sources: Arc::new(SourceCounts::new(check.into_counts())),
            counts: Arc::default(),
        })
    }

    pub(crate) fn client_id(&self) -> String {
        format!("{}-start", self.config.application_id)
    }

    /// Chooses the group protocol and prepares the group. Returns the settings with that protocol.
    async fn deploy(
        &self,
        timer: &Timer,
        admin: &mut dyn Admin,
        patterns: &Patterns,
    ) -> Result<(Arc<StreamsConfig>, Deployment)> {
        let choose = |timeout| ProtocolChoice::new(timer, &*self.cluster, &self.config, timeout);
        let mut choice = choose(self.config.startup_timeout).await?;
        loop {
            let config = Arc::new(self.config.clone().group_protocol(choice.protocol));
            config.validate_for_given_cluster()?;
            if !patterns.is_empty() && !config.group.is_classic() {
                return Err(check::patterns_unsupported());
            }
            let deployed = self.deploy_with(timer, admin, &config).await;
            // Choose again: streams groups may have been enabled meanwhile, or another instance may have created the group.
            match choose(Duration::ZERO).await {
                Ok(later) if later.protocol != choice.protocol => choice = later,
                _ => {
                    let deployment = deployed?;
                    choice.log(&config.application_id);
                    return Ok((config, deployment));
                }
            }
        }
    }

    async fn deploy_with(
        &self,
        timer: &Timer,
        admin: &mut dyn Admin,
        config: &Arc<StreamsConfig>,
    ) -> Result<Deployment> {
        let (cluster, group_id) = (&self.cluster, &config.application_id);
        let mut deployment = Deployment::new(&self.topology, config, cluster.clone());
        let Some(mut groups) = cluster.group_admin(&self.client_id())? else {
            return Ok(deployment);
        };
        let mut remover = None;
        loop {
            let groups = groups.as_mut();
            // A previous process with our `instance_name` would block a new topology until its session times out.
            if deployment.found_previous_version
                && remover.is_none()
                && let Some(name) = &config.group.instance_name
                && let Ok((members, _)) = find_members_by_name(groups, group_id, name)
            {
                let group =
                    remover.insert(cluster.group(&self.client_id(), group_id, Arc::new(ThreadWaker::default()))?);
                for member in &members {
                    remove_member(group.as_mut(), member);
                }
            }
            match deployment.step(ClusterAdmin { groups, topics: admin }, timer.now())? {
                Some(backoff) => timer.pause(backoff).await,
                None if deployment.take_key_check() => {
                    let reader = Reader::new(timer, &**cluster, admin, config);
                    state_move::prepare(reader, self.topology.clone(), &self.engine, Mode::Check).await?;
                }
                None => return Ok(deployment),
            }
        }
    }

    /// Loads the history of a warm start, or waits until another instance has loaded it.
    async fn load_history(&mut self, timer: &Timer, admin: &mut dyn Admin) -> Result<()> {
        if self.warm_start.is_done() {
            return Ok(());
        }
        let Some(mut groups) = self.cluster.group_admin(&self.client_id())? else {
            let message = "history_before needs a cluster that implements Cluster::group_admin";
            return Err(Error::new(ErrorKind::Configuration, message));
        };
        let step = |now| {
            let groups = groups.as_mut();
            self.warm_start.step(ClusterAdmin { groups, topics: admin }, now)
        };
        timer.repeat(step).await
    }
}
