//! Everything that an instance does before its threads start: [`inspect`] the cluster, [`plan`] the deployment, and
//! [`apply`] the plan. An application and the simulator both run it in [`steps`].
//!
//! - `moves` takes the state of an application to more partitions.
//! - `history` loads the history of a warm start. The manifest must record since when each source is complete before
//!   any task runs, so such a start plans twice.
//! - `version` registers a version in the record of its service.
//!
//! A topology that the leader of a classic group may still reject records its manifest only once it has a task.

mod apply;
mod facts;
pub(crate) mod history;
mod inspect;
pub(crate) mod moves;
mod plan;
mod required_topics;
pub(crate) mod session;
pub(crate) mod state_dir;
#[cfg(test)]
mod tests;
mod version;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use apply::Recorded;
use facts::Known;
use history::WarmStart;
use inspect::{Inspector, protocol::ProtocolChoice, sources};
pub use plan::DeploymentPlan;
use plan::{Access, Context, Plan};
use session::{Session, client_id};
use steps::Timer;
use version::Registration;

pub(crate) use super::io::steps;
use super::{
    connectors::ConnectorSetup,
    control::takeover::{find_members_by_name, remove_member},
    instance::assembly::stream_threads,
    io::retry::Failure,
    shared::{
        blueprint::{Blueprint, ErrorHandler},
        coarse_clock::CoarseClock,
        patterns::Patterns,
        role::SharedRole,
        source_counts::SourceCounts,
        state_machine::StateMachine,
    },
    topics::Completeness,
};
use crate::{
    clock::millis,
    cluster::{
        Admin, Cluster,
        internal::{GroupClient, NoopWaker},
    },
    config::StreamsConfig,
    dsl::{
        engine::TopicRef,
        internal::{
            calls::{CallRuntime, Spawn},
            changes::manifest_of,
            manifest::Exposure,
        },
        topology::Topology,
    },
    error::{Error, ErrorKind, Result},
    metrics::counters::Metrics,
    state::StateEngine,
};

/// How long another version is given to join the group after it has recorded its manifest.
const JOIN_GRACE_PERIOD: Duration = Duration::from_secs(3);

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
    pub(crate) async fn run(self, timer: &Timer, admin: &mut dyn Admin) -> Result<Blueprint> {
        let mut acls = self.needed_acls(None);
        let prepared = self.prepare(timer, admin, &mut acls).await;
        let blueprint = prepared.map_err(|error| error.with_needed_acls(&acls))?;
        blueprint.state.set_needed_acls(acls);
        Ok(blueprint)
    }

    fn needed_acls(&self, version: Option<&Registration>) -> String {
        let (topology, config, connectors) = (&self.topology, &self.config, &self.connectors);
        let parts = topology.subtopologies();
        let has_state = parts
            .iter()
            .any(|part| !part.stores.is_empty() || part.sinks.iter().any(|sink| matches!(sink, TopicRef::Internal(_))));
        let access = Access {
            topology,
            config,
            connectors,
            version,
            has_internal_topics: has_state || topology.event_time().is_exact() || connectors.has_sources(),
        };
        access.to_string()
    }

    async fn prepare(mut self, timer: &Timer, admin: &mut dyn Admin, acls: &mut String) -> Result<Blueprint> {
        let (patterns, sources) = self.check_setup(timer, admin).await?;
        state_dir::bind_to_cluster(&self.engine, admin)?;
        let version = self.inspect_version(timer, admin).await?;
        *acls = self.needed_acls(version.as_ref());
        self.move_state(timer, admin, false).await?;
        let cluster = self.cluster.clone();
        let mut choice = ProtocolChoice::new(timer, &*cluster, &self.config, self.config.startup_timeout).await?;
        let (config, (plan, recorded)) = loop {
            let config = choice.configure(&self.config, !patterns.is_empty())?;
            let deployed = self
                .deploy(&mut Session::new(timer, &*cluster, admin, &config)?, version.as_ref())
                .await;
            // Choose again: streams groups may have been enabled meanwhile, or another instance may have created the group.
            match ProtocolChoice::new(timer, &*cluster, &self.config, Duration::ZERO).await {
                Ok(later) if later.protocol != choice.protocol => choice = later,
                _ => break (config, deployed?),
            }
        };
        choice.log(&config);
        if let Some(version) = &version {
            let mut session = Session::new(timer, &*cluster, admin, &config)?;
            session.retry(async |session| version.apply(session).await).await?;
        }
        let metrics = Arc::new(Metrics::default());
        Ok(Blueprint {
            completeness: Arc::new(self.completeness(timer, &plan, recorded.unrepaired, version.as_ref())),
            manifest_mark: plan.manifest_mark,
            state: StateMachine::new(&config.application_id, stream_threads(&plan.topology, &config)),
            config,
            whole_since: recorded.whole_since,
            topology: plan.topology,
            description: Arc::new(plan.description),
            generation: recorded.generation + u64::from(recorded.pending.is_some()),
            unrecorded: recorded.pending,
            patterns: Arc::new(patterns),
            cluster,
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
            sources: Arc::new(sources),
            counts: Arc::default(),
            role: version.map(|version| Arc::new(SharedRole::new(version.service))),
        })
    }

    fn completeness(
        &self,
        timer: &Timer,
        plan: &Plan,
        unrepaired: Vec<Exposure>,
        version: Option<&Registration>,
    ) -> Completeness {
        let (clock, began, began_ms) = (self.clock.clone(), self.clock.now(), timer.now().wall_ms);
        let (mut topics, mut exposures) = (plan.topics.clone(), unrepaired);
        // A broker may still report a setting that has been repaired in time.
        exposures.extend(plan.found.iter().filter(|found| found.begins_ms.is_some()).cloned());
        exposures.extend(plan.exposures.iter().map(|exposure| Exposure {
            ended_ms: exposure.ended_ms.or(Some(began_ms)),
            ..exposure.clone()
        }));
        if let Some(Registration { followed, .. }) = version {
            topics.extend_from_slice(&followed.topics);
            exposures.extend_from_slice(&followed.exposures);
        }
        let wall_ms = move || began_ms + millis(clock.now().saturating_sub(began));
        Completeness::new(&self.config, topics, exposures, wall_ms).with_settings(plan.settings.clone())
    }

    /// Returns what `run` would do, and writes nothing.
    pub(crate) async fn dry_run(mut self, timer: &Timer, admin: &mut dyn Admin) -> Result<DeploymentPlan> {
        self.config.move_dry_run = false;
        let (patterns, _) = self.check_setup(timer, admin).await?;
        let (version, verdict) = match self.inspect_version(timer, admin).await {
            Ok(version) => (version, self.move_state(timer, admin, true).await),
            Err(error) => (None, Err(error)),
        };
        let state_move = match verdict {
            Err(error) if error.kind() != ErrorKind::TopologyChanged => return Err(error),
            verdict => verdict,
        };
        let cluster = self.cluster.clone();
        let choice = ProtocolChoice::new(timer, &*cluster, &self.config, self.config.startup_timeout).await?;
        let config = choice.configure(&self.config, !patterns.is_empty())?;
        let mut session = Session::new(timer, &*cluster, admin, &config)?;
        let report = |cx: Context<'_>| DeploymentPlan::new(Context { is_dry_run: true, ..cx }, &state_move);
        self.plan(&mut session, version.as_ref(), report, |plan| {
            plan.rejections().is_empty()
        })
        .await
    }

    /// Checks what no plan can do without: the brokers, the source topics and the adapters.
    async fn check_setup(&mut self, timer: &Timer, admin: &mut dyn Admin) -> Result<(Patterns, SourceCounts)> {
        let patterns = Patterns::new(&self.topology, &self.config.application_id)?;
        let counts = sources::check(timer, admin, &self.topology, &self.config).await?;
        if self.config.replication_factor.is_none() {
            let names = Vec::from_iter(counts.iter().map(|(topic, _)| topic.clone()));
            let mut session = Session::new(timer, &*self.cluster, admin, &self.config)?;
            let replicas = session.retry(async |session| sources::default_replicas(session.admin, &names));
            self.config.default_replicas = replicas.await?;
            self.connectors.set_default_replicas(self.config.default_replicas);
        }
        timer.repeat(|now| self.connectors.check_adapters(now)).await?;
        Ok((patterns, SourceCounts::new(counts)))
    }

    /// If the application has a journal, adapts it to its place in the service.
    async fn inspect_version(&mut self, timer: &Timer, admin: &mut dyn Admin) -> Result<Option<Registration>> {
        let mut session = Session::new(timer, &*self.cluster, admin, &self.config)?;
        let found = session
            .retry(async |session| version::inspect(session, &self.topology, &self.connectors).await)
            .await?;
        if let Some(version) = &found {
            self.topology = version.adapt(&self.topology);
            self.warm_start.set_topology(&self.topology);
            self.connectors.belong_to(&version.service);
        }
        Ok(found)
    }

    async fn move_state(&self, timer: &Timer, admin: &mut dyn Admin, checks_only: bool) -> Result<Option<String>> {
        let session = Session::new(timer, &*self.cluster, admin, &self.config)?;
        moves::run(session, &self.topology, Some(&self.connectors), checks_only).await
    }

    /// Inspects the cluster as far as `planner` needs. A rejection counts only if no other instance has deployed meanwhile.
    async fn plan<T>(
        &mut self,
        session: &mut Session<'_>,
        version: Option<&Registration>,
        planner: impl Fn(Context<'_>) -> Known<T>,
        is_accepted: fn(&T) -> bool,
    ) -> Result<T> {
        let (topology, config, connectors) = (&self.topology, session.config, &self.connectors);
        let manifest = &manifest_of(topology, &config.application_id);
        loop {
            let mut inspector = Inspector::new(session, topology, &self.engine, &mut self.warm_start).await?;
            let plan = inspector.evaluate(session, |facts| {
                planner(Context {
                    topology,
                    manifest,
                    config,
                    connectors,
                    version,
                    unrepaired: &[],
                    facts,
                    is_dry_run: false,
                })
            });
            let plan = plan.await?;
            if is_accepted(&plan)
                || !session
                    .retry(async |session| inspector.is_overtaken(session).await)
                    .await?
            {
                return Ok(plan);
            }
        }
    }

    /// Adds what would reject the version after the other instances have stopped, so that they are not stopped in vain.
    async fn with_later_rejections(
        &mut self,
        session: &mut Session<'_>,
        version: Option<&Registration>,
        error: Error,
    ) -> Error {
        let planner = |cx: Context<'_>| plan::plan(Context { is_dry_run: true, ..cx });
        let plan = self.plan(session, version, planner, |_| true).await;
        let Ok(plan) = plan else { return error };
        match (plan.rejection(), plan.shift_advice()) {
            (Some(rejection), _) if rejection.kind() == error.kind() => rejection.and(&error),
            (_, Some(advice)) => error.and(&Error::new(ErrorKind::TopologyChanged, advice)),
            _ => error,
        }
    }

    /// Plans until a plan is rejected or completely applied.
    async fn deploy(&mut self, session: &mut Session<'_>, version: Option<&Registration>) -> Result<(Plan, Recorded)> {
        let (mut waits_since, mut fails_since, mut has_awaited_join, mut remover) = (None, None, false, None);
        let (mut unrepaired, mut logged) = (Vec::new(), BTreeSet::new());
        loop {
            let planner = |cx: Context<'_>| {
                plan::plan(Context {
                    unrepaired: &unrepaired,
                    ..cx
                })
            };
            let mut plan = self
                .plan(session, version, planner, |plan| plan.rejections.is_empty())
                .await?;
            plan.rejection().map_or(Ok(()), Err)?;
            if let Some((error, timeout)) = plan.wait.take() {
                if waits_since.is_none() {
                    tracing::warn!("waiting up to {timeout:?}: {}", error.message());
                }
                if remover.is_none() && !session.config.group.is_classic() {
                    remover = remove_predecessor(session);
                }
                if let Err(error) = session.back_off(&mut waits_since, timeout, error).await {
                    return Err(self.with_later_rejections(session, version, error).await);
                }
                continue;
            }
            if plan.assumes_no_other_version && !std::mem::replace(&mut has_awaited_join, true) {
                session.timer.pause(JOIN_GRACE_PERIOD).await;
                continue;
            }
            plan.changes.iter().for_each(|change| tracing::info!("{change}"));
            let warnings = plan.warnings.iter().filter(|warning| logged.insert((*warning).clone()));
            warnings.for_each(|warning| tracing::warn!("{warning}"));
            match apply::apply(
                session,
                &plan,
                &self.cluster,
                self.engine.process_id(),
                &mut self.connectors,
                &mut self.warm_start,
            )
            .await
            {
                Ok(_) if plan.loads_features() => {}
                // Such a setting can remove records after this start, so a further plan records it.
                Ok(recorded)
                    if unrepaired.is_empty() && !recorded.unrepaired.iter().all(|e| plan.exposures.contains(e)) =>
                {
                    unrepaired = recorded.unrepaired;
                }
                Ok(mut recorded) => {
                    recorded.unrepaired.append(&mut unrepaired);
                    return Ok((plan, recorded));
                }
                Err(Failure::Fatal(error)) => return Err(error),
                Err(failure) => {
                    session
                        .back_off(&mut fails_since, session.config.startup_timeout, failure.into())
                        .await?
                }
            }
            has_awaited_join = false;
        }
    }
}

/// Removes the members of a previous process with our `instance_name`, which would block a new topology until their
/// sessions time out. Returns the client that sends the requests.
fn remove_predecessor(session: &mut Session<'_>) -> Option<Box<dyn GroupClient>> {
    let (config, id) = (session.config, &session.config.application_id);
    let (members, _) = find_members_by_name(&mut *session.groups, id, config.group.instance_name.as_ref()?).ok()?;
    let mut client = session
        .cluster
        .group(&client_id(config), id, Arc::new(NoopWaker))
        .ok()?;
    members.iter().for_each(|member| remove_member(client.as_mut(), member));
    Some(client)
}
