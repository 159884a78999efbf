//! Starts an instance. Settings and topics are validated first, so that an invalid setup fails immediately.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use super::{CloseOptions, KafkaStreams, KafkaStreamsBuilder, SyncFuture};
use crate::{
    application_scope,
    client::Progress,
    clock::{Clock, unthrottled},
    cluster::{Admin, Cluster},
    config::{KAFKA_SESSION_TIMEOUT, StreamsConfig},
    dsl::topology::Topology,
    error::{Error, ErrorKind, Result},
    handle::{Running, StreamsHandle},
    queries::Queries,
    runtime::{
        connectors::ConnectorSetup,
        instance::spawn::{Instance, cancellable, is_any_instance_closing},
        shared::{blueprint::Blueprint, coarse_clock::TickingClock, state_machine::StateMachine},
        startup::{
            DeploymentPlan, Startup,
            session::client_id,
            state_dir,
            steps::{Steps, complete},
        },
    },
    state::StateEngine,
};

impl KafkaStreamsBuilder {
    /// Starts an instance on the cluster at `bootstrap_servers`. Returns once it has loaded its global stores and
    /// its [history](Self::history), which takes time proportional to their size, and joined the group.
    /// An invalid setup fails within 30 s. Requires a tokio runtime with time enabled. Dropping the future stops the
    /// start-up and releases the state directory.
    ///
    /// # Errors
    /// By kind: `Configuration`, `BrokerUnavailable`, `UnsupportedBroker`, `MissingSourceTopic`, `IncorrectlyPartitioned`,
    /// `StateLocked`, `State`, `Topology`.
    #[doc(alias = "KafkaStreams.start")]
    pub async fn start(self, topology: Topology) -> Result<KafkaStreams> {
        self.config.validate()?;
        let cluster = self.config.cluster()?;
        self.launch(Arc::new(cluster), topology).await
    }

    /// Like `start`, on the given cluster, for example an in-memory one.
    pub async fn start_on(self, cluster: impl Cluster + 'static, topology: Topology) -> Result<KafkaStreams> {
        self.config.validate_for_given_cluster()?;
        self.launch(Arc::new(cluster), topology).await
    }

    /// Finds out what [`start`](Self::start) would do, without writing to the cluster or opening the state directory.
    /// The application may be running. Serdes run as in a start, so one for a schema registry may register its schema.
    ///
    /// Use the settings and credentials of the deployment. The verdict can change while the application runs, because
    /// it depends on unprocessed records and pending results. A dry run does not check the ACLs for writing, history
    /// files, local rows without a changelog, or rows whose keys become equal.
    ///
    /// # Errors
    /// Fails as `start` does if the settings, the source topics or the adapters are invalid, or the cluster cannot be
    /// read. A rejected change is no error: see [`DeploymentPlan::rejections`].
    pub async fn dry_run(self, topology: Topology) -> Result<DeploymentPlan> {
        self.config.validate()?;
        let cluster = self.config.cluster()?;
        self.plan(Arc::new(cluster), topology).await
    }

    /// Like `dry_run`, on the given cluster.
    pub async fn dry_run_on(self, cluster: impl Cluster + 'static, topology: Topology) -> Result<DeploymentPlan> {
        self.config.validate_for_given_cluster()?;
        self.plan(Arc::new(cluster), topology).await
    }

    fn plan(self, cluster: Arc<dyn Cluster>, topology: Topology) -> SyncFuture<Result<DeploymentPlan>> {
        Box::pin(
            self.with_startup(cluster, topology, Arc::default(), |startup, admin, clock, cancelled| {
                let now = unthrottled(&*startup.cluster, move || clock.now());
                let steps = Steps::new(now, async |timer| startup.dry_run(timer, admin).await);
                complete(steps, cancelled)
            }),
        )
    }

    fn launch(self, cluster: Arc<dyn Cluster>, topology: Topology) -> SyncFuture<Result<KafkaStreams>> {
        Box::pin(async {
            let app = self.create(cluster, topology, Arc::default()).await?;
            let in_time = app.wait_until_joined().await;
            app.check_started(in_time).await
        })
    }

    /// Checks the setup and starts the threads.
    pub(super) async fn create(
        self,
        cluster: Arc<dyn Cluster>,
        topology: Topology,
        cancelled: Arc<AtomicBool>,
    ) -> Result<KafkaStreams> {
        let handle = self.handle.clone();
        self.with_startup(
            cluster,
            topology,
            cancelled,
            move |mut startup, admin, clock, cancelled| {
                #[cfg(feature = "http")]
                handle.check_services(&startup.config)?;
                startup.engine = open_state_dir(&startup.config, &startup.topology, cancelled)?;
                let now = unthrottled(&*startup.cluster, move || clock.now());
                let steps = Steps::new(now, async |timer| startup.run(timer, admin).await);
                let blueprint = complete(steps, cancelled)?;
                let progress = Arc::new(Progress::new(
                    blueprint.cluster.clone(),
                    admin,
                    &blueprint.topology,
                    blueprint.patterns.clone(),
                    blueprint.counts.clone(),
                    &blueprint.config.application_id,
                    clock.now().wall_ms,
                )?);
                KafkaStreams::spawn(blueprint, clock, progress, handle)
            },
        )
        .await
    }

    /// Runs `work` on a thread that may block. The state directory is not open yet.
    async fn with_startup<T: Send + 'static>(
        mut self,
        cluster: Arc<dyn Cluster>,
        topology: Topology,
        cancelled: Arc<AtomicBool>,
        work: impl FnOnce(Startup, &mut dyn Admin, Clock, &AtomicBool) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.config.adapt_to(&topology);
        self.config.validate_for_given_cluster()?;
        for warning in topology.warnings().iter() {
            tracing::warn!("{warning}");
        }
        if cfg!(panic = "abort") {
            tracing::warn!(
                "this program is built with panic = \"abort\", so a panic in a function of the topology ends the \
                 process, and reaches no handler or dead letter topic"
            );
        }
        let (id, executor) = (
            Some(self.config.application_id.clone()),
            crate::runtime::instance::calls::current_executor(),
        );
        let run = move |cancelled: &AtomicBool| {
            let (config, clock) = (self.config, Clock::new());
            let startup = Startup {
                warm_start: self.histories.prepare(&topology, &Arc::new(config.clone()), &cluster)?,
                connectors: ConnectorSetup::new(self.connectors, &topology, &config, &executor)?,
                engine: StateEngine::in_memory(),
                clock: Arc::new(TickingClock::new(clock)),
                on_error: self.on_error,
                config,
                topology,
                cluster,
                executor,
            };
            let mut admin = startup.cluster.admin(&client_id(&startup.config))?;
            work(startup, admin.as_mut(), clock, cancelled)
        };
        cancellable(cancelled, move |cancelled| {
            application_scope::within(id, || run(cancelled))
        })
        .await
    }
}

impl KafkaStreams {
    fn spawn(blueprint: Blueprint, clock: Clock, progress: Arc<Progress>, handle: StreamsHandle) -> Result<Self> {
        let wall_ms = move || clock.now().wall_ms;
        let queries = Arc::new(Queries::new(&blueprint, Some(progress.clone()), wall_ms));
        let (state, metrics) = (blueprint.state.clone(), blueprint.metrics.clone());
        let (process_id, connectors) = (blueprint.engine.process_id().to_owned(), blueprint.connectors.clone());
        let (config, join_timeout) = (blueprint.config.clone(), join_timeout(&blueprint.config));
        let (role, throttling) = (blueprint.role.clone(), blueprint.cluster.throttling());
        // A service that was spawned just before the start may not have been listening at the first check.
        #[cfg(feature = "http")]
        handle.check_services(&config)?;
        let instance = Instance::start(blueprint, clock)?;
        handle.set(Running {
            role,
            connectors,
            state: state.clone(),
            metrics: metrics.clone(),
            clock,
            config,
            progress,
            queries,
            controls: instance.controls().clone(),
        });
        Ok(Self {
            instance,
            state,
            metrics,
            process_id,
            join_timeout,
            throttling,
            handle,
        })
    }

    /// Waits until the instance has joined the group or has failed. Returns false after a timeout.
    pub(super) async fn wait_until_joined(&self) -> bool {
        let has_ended = |s: &StateMachine| s.error().is_some() || s.state().is_final();
        // No timeout, because loading time depends on the size of the global topics. The global thread detects a
        // stalled load.
        self.state.wait_until(|s| s.are_globals_ready() || has_ended(s)).await;
        let has_joined_or_ended = |s: &StateMachine| s.all_joined() || has_ended(s);
        let joined = self.state.wait_until(has_joined_or_ended);
        crate::clock::ends_in_time(&self.throttling, self.join_timeout, joined).await
            || has_joined_or_ended(&self.state)
    }

    /// Returns the instance, or closes it if its start has failed. `in_time` is the result of `wait_until_joined`.
    pub(super) async fn check_started(self, in_time: bool) -> Result<Self> {
        let limit = self.join_timeout;
        match self.state.error() {
            // A stream thread joined the group and then failed on a record. Return the instance anyway, so that the
            // result of `start` does not depend on how early that record arrives.
            Some(error)
                if self.state.are_globals_ready()
                    && matches!(error.kind(), ErrorKind::Processing | ErrorKind::Production) =>
            {
                Ok(self)
            }
            Some(error) => {
                self.close(CloseOptions::default().timeout(Duration::from_secs(3)))
                    .await
                    .ok();
                Err(error)
            }
            None if in_time => Ok(self),
            None => {
                let cause = self
                    .state
                    .coordinator_error()
                    .map(|t| format!(": {t}"))
                    .unwrap_or_default();
                self.close(CloseOptions::default().timeout(Duration::from_secs(1)))
                    .await
                    .ok();
                Err(Error::new(
                    ErrorKind::BrokerUnavailable,
                    format!("the group coordinator did not respond within {limit:?}{cause}"),
                )
                .advised(
                    "check bootstrap_servers, the network and the security settings; exactly-once also needs as many brokers as \
                     their transaction.state.log.replication.factor, by default 3: lower it, or set \
                     processing_guarantee(ProcessingGuarantee::AtLeastOnce)",
                ))
            }
        }
    }
}

fn join_timeout(config: &StreamsConfig) -> Duration {
    match config.group.is_classic() {
        // A classic join waits for all members, including a killed one until its session expires. The default of an
        // exact topology is shorter, but that member may run an earlier version, or the brokers may have rejected it.
        true => config.startup_timeout + config.group.session_timeout.unwrap_or(KAFKA_SESSION_TIMEOUT),
        false => config.startup_timeout,
    }
}

/// Opens and exclusively locks the state directory.
fn open_state_dir(config: &StreamsConfig, topology: &Topology, cancelled: &AtomicBool) -> Result<StateEngine> {
    loop {
        // Read this first, because the holder may finish closing just after the attempt has failed.
        let was_closing = is_any_instance_closing();
        match state_dir::open(config, topology) {
            // An instance that was just dropped may still hold the lock. A cancelled start would wait for itself.
            Err(e) if e.kind() == ErrorKind::StateLocked && was_closing && !cancelled.load(SeqCst) => {
                std::thread::sleep(Duration::from_millis(10));
            }
            opened => return opened,
        }
    }
}
