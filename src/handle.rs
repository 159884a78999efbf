//! [`StreamsHandle`]: access to the health, progress and state of an instance without owning it.
use std::{
    sync::{Arc, OnceLock, atomic::Ordering::SeqCst},
    time::{Duration, Instant},
};

use futures::future::BoxFuture;

#[cfg(feature = "http")]
use crate::queries::exposure::ExposedService;
use crate::{
    MetricsHandle,
    client::Progress,
    clock::{Clock, ends_in_time},
    cluster::internal::{Stopwatch, Throttling},
    config::StreamsConfig,
    connect::status::Role,
    dsl::{store::Queryable, topology::Topology, window::Windowed},
    error::{Error, ErrorKind, Result},
    metrics::{StoreReport, counters::Metrics},
    queries::{Local, Queries},
    runtime::{
        Stall, State,
        connectors::CatchUp,
        instance::spawn::{ThreadControls, blocking},
        shared::{connectors::Connectors, state_machine::StateMachine},
    },
};

/// How long `caught_up` waits for committed results to become readable. It takes longer only with a slow disk or with
/// another producer's open transaction. In those cases `caught_up` returns anyway.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between lag checks while waiting for the application.
const LAG_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The shared state of an instance, available once it has been created.
pub(crate) struct Running {
    pub(crate) role: Option<Arc<crate::runtime::shared::role::SharedRole>>,
    pub(crate) state: Arc<StateMachine>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) clock: Clock,
    pub(crate) config: Arc<StreamsConfig>,
    pub(crate) progress: Arc<Progress>,
    pub(crate) queries: Arc<Queries>,
    pub(crate) controls: ThreadControls,
    pub(crate) connectors: Arc<Connectors>,
}

/// A non-owning handle to an instance, for interactive queries, health probes and waiting. Cheap to clone.
///
/// Get one from [`KafkaStreamsBuilder::handle`](crate::KafkaStreamsBuilder::handle) before start-up, to serve probes
/// during restoration, or from [`KafkaStreams::handle`](crate::KafkaStreams::handle) afterwards.
///
/// ```
/// use millstream::prelude::*;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = StreamsBuilder::exact();
/// builder.stream::<String, String>("in").to("out");
/// let cluster = MemoryCluster::new();
/// cluster.create_topics(&["in", "out"], 1)?;
///
/// let starting = KafkaStreams::builder("copy");
/// let handle = starting.handle();
/// assert!(handle.is_live() && !handle.is_ready());
/// let app = starting.start_on(cluster, builder.build()?).await?;
/// handle.caught_up(seconds(30)).await?;
/// assert!(handle.is_ready());
/// app.close(CloseOptions::default()).await?;
/// assert!(!handle.is_live());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct StreamsHandle(
    Arc<OnceLock<Running>>,
    #[cfg(feature = "http")] Arc<std::sync::Mutex<Vec<ExposedService>>>,
);

impl std::fmt::Debug for StreamsHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StreamsHandle")
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

fn not_started() -> Error {
    let what = "the application has not started yet";
    Error::new(ErrorKind::Retry, what).advised("retry after `start` has returned")
}

fn not_caught_up(lag: u64, timeout: Duration, quota_hint: &str) -> Error {
    if lag == 0 {
        let what = format!(
            "the clock has not reached the newest record after {timeout:?}; it waits EventTime::max_delay for an idle partition"
        );
        return Error::new(ErrorKind::Timeout, what);
    }
    let what = format!("{lag} records are not processed after {timeout:?}{quota_hint}");
    Error::new(ErrorKind::Timeout, what)
        .advised("allow more time; if input keeps arriving, the lag may never be zero, so use until_ready for start-up")
}

impl StreamsHandle {
    pub(crate) fn set(&self, running: Running) {
        // One builder starts one instance.
        let _ = self.0.set(running);
    }

    pub(crate) fn running(&self) -> Result<&Running> {
        self.0.get().ok_or_else(not_started)
    }

    /// Registers a service for [`check_services`](Self::check_services), or checks it if the instance has started.
    #[cfg(feature = "http")]
    pub(crate) fn expose(&self, service: ExposedService) -> Result<()> {
        self.1
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner())
            .push(service);
        self.0.get().map_or(Ok(()), |running| service.check(&running.config))
    }

    #[cfg(feature = "http")]
    pub(crate) fn check_services(&self, config: &StreamsConfig) -> Result<()> {
        let services = self.1.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
        services.iter().try_for_each(|service| service.check(config))
    }

    /// Returns what the other instances should know about this one, if it has stopped and has an address.
    #[cfg(feature = "http")]
    pub(crate) fn notice(&self) -> Option<crate::hosting::departures::Notice> {
        let running = self.0.get().filter(|running| running.state.state().is_final())?;
        let (address, report) = (running.queries.address.clone()?, self.metrics().ok()?.report());
        Some(crate::hosting::departures::Notice {
            address,
            error: running.state.error().map(|error| error.to_string()),
            dead_letters: report.counters.dead_letters,
            dropped: report
                .dropped
                .iter()
                .map(|(reason, count)| (reason.name().to_owned(), count))
                .collect(),
        })
    }

    /// Returns the current state, which is `Created` before start-up.
    pub fn state(&self) -> State {
        self.0.get().map_or(State::Created, |running| running.state.state())
    }

    /// Returns `false` if the instance needs a restart: it has stopped, is stopping after an error, or has been stuck
    /// in user code for the commit interval plus 30 s. Use it for liveness probes. An instance that waits for brokers
    /// or partitions is still live, because a restart would not help; [`stall`](Self::stall) reports such waits.
    pub fn is_live(&self) -> bool {
        self.liveness_failure().is_none()
    }

    /// Returns why [`is_live`](Self::is_live) is false. The text can quote the error of a function, and so a record.
    pub fn liveness_failure(&self) -> Option<String> {
        let running = self.0.get()?;
        let state = running.state.state();
        match running.state.error() {
            Some(error) => Some(error.to_string()),
            None if state.is_final() => Some("the application has been closed".into()),
            None => running
                .state
                .stuck_thread(running.clock.now().elapsed, running.config.effective_commit_interval())
                .map(|stall| stall.to_string()),
        }
    }

    /// Returns whether every thread is processing its tasks. Returns `false` during restoration, and until the
    /// application has processed its [historical input](crate::KafkaStreamsBuilder::history).
    pub fn is_ready(&self) -> bool {
        self.state() == State::Running && !self.awaits_history()
    }

    pub(crate) fn awaits_history(&self) -> bool {
        self.0.get().is_some_and(|running| running.state.awaits_history())
    }

    /// Returns `true` from the first time the instance [is ready](Self::is_ready) until it begins to stop, including while
    /// it restores further tasks. Use it for readiness probes.
    pub fn is_serving(&self) -> bool {
        self.0.get().is_some_and(|running| running.state.is_serving())
    }

    /// Returns this instance's stores that are being restored, with their progress. Empty if all tasks are running.
    #[doc(alias = "StateRestoreListener")]
    pub fn restoring(&self) -> Vec<StoreReport> {
        let Ok(metrics) = self.metrics() else {
            return Vec::new();
        };
        metrics.report().restoring().cloned().collect()
    }

    /// See [`KafkaStreams::stall`](crate::KafkaStreams::stall).
    pub fn stall(&self) -> Option<Stall> {
        let running = self.0.get()?;
        let now = running.clock.now().elapsed;
        let commits = running.state.stall(now, running.config.effective_commit_interval());
        Stall::of_instance(commits, &running.metrics, now).filter(|_| !self.state().is_final())
    }

    /// Returns a handle to the instance's metrics.
    ///
    /// # Errors
    /// `Retry` until start-up has made this available.
    pub fn metrics(&self) -> Result<MetricsHandle> {
        Ok(MetricsHandle(self.running()?.metrics.clone()))
    }

    /// Returns the instance's topology.
    ///
    /// # Errors
    /// `Retry` until start-up has made this available.
    pub fn topology(&self) -> Result<&Topology> {
        Ok(&self.running()?.queries.topology)
    }

    /// See [`KafkaStreams::lag`](crate::KafkaStreams::lag).
    ///
    /// # Errors
    /// Fails if the cluster does not respond, or with `Retry` before start-up.
    pub async fn lag(&self) -> Result<u64> {
        let progress = self.running()?.progress.clone();
        Ok(blocking(move || progress.remaining()).await?.records)
    }

    /// Waits until the whole application has processed and committed all input, for example after a backfill or in a
    /// test. This includes the messages now waiting in external sources, and the delivery of the results to external
    /// sinks. This instance commits as soon as it runs out of input. Requires a tokio runtime with time enabled.
    ///
    /// The lag may never be zero while input keeps arriving. To wait for the start-up of a service, use
    /// [`KafkaStreams::until_ready`](crate::KafkaStreams::until_ready).
    ///
    /// # Errors
    /// The error that stopped the application, or `Timeout` with the remaining lag.
    pub async fn caught_up(&self, timeout: Duration) -> Result<()> {
        self.catching_up(timeout).await
    }

    fn catching_up(&self, timeout: Duration) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let (start, mut waited) = (Instant::now(), Duration::ZERO);
            while self.0.get().is_none() {
                if start.elapsed() > timeout {
                    return Err(Error::new(ErrorKind::Timeout, format!("not started after {timeout:?}")));
                }
                tokio::time::sleep(LAG_CHECK_INTERVAL).await;
                waited = start.elapsed();
            }
            let (start, timeout) = (&self.throttling()?.stopwatch(), timeout.saturating_sub(waited));
            self.until_connectors_caught_up(Role::Source, start, timeout).await?;
            // A topology with ordered repartition may still have timers or windows to fire when the lag is zero. Wait for
            // those that are due by `target`, the highest input timestamp when the lag is first zero. It is not
            // updated afterwards, because live input would raise it forever.
            let mut target = None;
            loop {
                self.wait_until_open(timeout.saturating_sub(start.elapsed())).await?;
                // Check for unfinished historical input first, so that the lag includes all records that it has caused.
                let awaits_history = self.awaits_history();
                let remaining = self.read_progress((start, timeout), Progress::remaining).await?;
                let left = remaining.records.max(awaits_history.into());
                target = target.or(remaining.max_fetched_ms.filter(|_| left == 0));
                if left == 0 && remaining.next_due.zip(target).is_none_or(|(due, target)| due > target) {
                    self.until_state_is_visible().await?;
                    self.until_output_is_visible((start, timeout)).await?;
                    return self.until_connectors_caught_up(Role::Sink, start, timeout).await;
                }
                if start.elapsed() > timeout {
                    return Err(not_caught_up(left, timeout, &self.throttling()?.hint()));
                }
                self.running()?.controls.request_commit();
                tokio::time::sleep(LAG_CHECK_INTERVAL).await;
            }
        })
    }

    pub(crate) fn throttling(&self) -> Result<Throttling> {
        Ok(self.running()?.progress.application().0.throttling())
    }

    /// Retries while a coordinator or a leader moves, until a wait with this start and timeout is over.
    pub(crate) async fn read_progress<T: Send + 'static>(
        &self,
        (start, timeout): (&Stopwatch, Duration),
        read: impl FnOnce(&Progress) -> Result<T> + Clone + Send + 'static,
    ) -> Result<T> {
        loop {
            let (progress, read) = (self.running()?.progress.clone(), read.clone());
            match blocking(move || read(&progress)).await {
                Err(error)
                    if error.kind() == ErrorKind::Retry && start.elapsed() < timeout && !self.state().is_final() => {}
                result => return result,
            }
            tokio::time::sleep(LAG_CHECK_INTERVAL).await;
        }
    }

    async fn wait_until_open(&self, timeout: Duration) -> Result<()> {
        self.until_running(timeout).await?;
        match self.state().is_final() {
            true => Err(Error::new(ErrorKind::IllegalState, "the application has been closed")),
            false => Ok(()),
        }
    }

    /// Waits until all sources have copied the current messages of their external systems to Kafka, or until all sinks
    /// have published the current records of their topics. `role` selects which.
    async fn until_connectors_caught_up(&self, role: Role, start: &Stopwatch, timeout: Duration) -> Result<()> {
        let running = self.running()?;
        let (connectors, statuses) = (running.connectors.clone(), running.metrics.registry.connectors.clone());
        if role == Role::Source && connectors.sources.is_empty() || role == Role::Sink && connectors.sinks.is_empty() {
            return Ok(());
        }
        let (mut application, now_ms) = (running.progress.application(), running.clock.now().wall_ms);
        match &running.role {
            Some(version) if version.is_follower() => return Ok(()),
            Some(version) => application.1.clone_from(&version.service),
            None => {}
        }
        let mut wait = blocking(move || CatchUp::new(connectors, statuses, application, now_ms)).await?;
        loop {
            self.wait_until_open(timeout.saturating_sub(start.elapsed())).await?;
            let behind;
            (behind, wait) = blocking(move || Ok((wait.poll(role)?, wait))).await?;
            match behind {
                None => return Ok(()),
                Some(what) if start.elapsed() > timeout => {
                    return Err(Error::new(ErrorKind::Timeout, format!("after {timeout:?}, {what}")));
                }
                Some(_) => tokio::time::sleep(LAG_CHECK_INTERVAL).await,
            }
        }
    }

    /// Waits until queries see the committed state, which an instance writes to its stores shortly after the commit.
    async fn until_state_is_visible(&self) -> Result<()> {
        let start = Instant::now();
        while self.running()?.metrics.committing.load(SeqCst) != 0 && start.elapsed() < VISIBILITY_TIMEOUT {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Waits until `read_committed` consumers can read the results. Brokers acknowledge a commit before they have
    /// written the transaction marker to every partition.
    async fn until_output_is_visible(&self, wait: (&Stopwatch, Duration)) -> Result<()> {
        let results = Arc::new(self.read_progress(wait, Progress::output_end_offsets).await?);
        let start = Instant::now();
        // The end offsets may include uncommitted results of newer records, which need another commit.
        self.running()?.controls.request_commit();
        loop {
            let results = results.clone();
            let hidden = self.read_progress(wait, move |progress| progress.partition_with_hidden_output(&results));
            let Some(hidden) = hidden.await? else {
                return Ok(());
            };
            if start.elapsed() > VISIBILITY_TIMEOUT {
                tracing::warn!(topic = %hidden.topic, partition = hidden.partition, "results are committed, but an open transaction hides them from readers");
                return Ok(());
            }
            tokio::time::sleep(LAG_CHECK_INTERVAL / 10).await;
        }
    }

    pub(crate) async fn until_running(&self, timeout: Duration) -> Result<()> {
        self.wait_for(|| self.state() == State::Running, timeout).await
    }

    pub(crate) async fn until_ready(&self, timeout: Duration) -> Result<()> {
        self.wait_for(|| self.is_ready(), timeout).await
    }

    /// Waits until `is_reached` or until the instance has stopped. Returns the error that stopped it.
    async fn wait_for(&self, is_reached: impl Fn() -> bool, timeout: Duration) -> Result<()> {
        let state = &self.running()?.state;
        let done = |s: &StateMachine| is_reached() || s.state() == State::PendingError || s.state().is_final();
        let waited = ends_in_time(&self.throttling()?, timeout, state.wait_until(done)).await;
        let what = match (waited, state.error()) {
            (_, Some(error)) => return Err(error),
            (true, None) => return Ok(()),
            _ if state.state() == State::Running && state.awaits_history() => "the history is not processed",
            _ => "not running",
        };
        Err(Error::new(ErrorKind::Timeout, format!("{what} after {timeout:?}")))
    }

    /// Pauses processing in this instance. It commits its work and keeps its tasks and group membership.
    ///
    /// # Errors
    /// `Retry` before start-up.
    pub fn pause(&self) -> Result<()> {
        self.running()?.controls.pause(true);
        Ok(())
    }

    /// Resumes processing after [`pause`](Self::pause).
    ///
    /// # Errors
    /// `Retry` before start-up.
    pub fn resume(&self) -> Result<()> {
        self.running()?.controls.pause(false);
        Ok(())
    }

    /// Changes the number of stream threads and returns immediately. New threads join the group and receive tasks;
    /// surplus threads commit, release their tasks and leave. A restart reverts to
    /// [`stream_threads`](crate::StreamsConfig::stream_threads).
    ///
    /// # Errors
    /// `Configuration` for 0 or more than 1,024 threads; `Retry` before start-up.
    #[doc(alias = "addStreamThread")]
    #[doc(alias = "removeStreamThread")]
    pub fn set_stream_threads(&self, threads: usize) -> Result<()> {
        if !(1..=1024).contains(&threads) {
            let what = format!("an instance has 1 to 1,024 stream threads, not {threads}");
            return Err(Error::new(ErrorKind::Configuration, what).advised("pause() stops processing"));
        }
        self.running()?.controls.request_thread_count(threads);
        Ok(())
    }

    /// Returns whether [`pause`](Self::pause) is in effect.
    #[doc(alias = "isPaused")]
    pub fn is_paused(&self) -> bool {
        self.0.get().is_some_and(|running| running.controls.is_paused())
    }

    /// See [`KafkaStreams::local`](crate::KafkaStreams::local).
    ///
    /// # Errors
    /// `Topology` if there is no such store; `Retry` before start-up.
    pub fn local<K: 'static, V: 'static>(&self, store: &Queryable<K, V>) -> Result<Local<K, V>> {
        self.running()?.queries.local(store)
    }

    /// See [`KafkaStreams::remote`](crate::KafkaStreams::remote).
    ///
    /// # Errors
    /// `Topology` if there is no such store. Before start-up this method always succeeds, so that a web server can keep
    /// the `Remote`. Its queries fail with `Retry` until the instance starts, and only then report a missing store.
    #[cfg(feature = "http")]
    #[cfg_attr(docsrs, doc(cfg(feature = "http")))]
    pub fn remote<K: 'static, V: 'static>(&self, store: &Queryable<K, V>) -> Result<crate::queries::Remote<K, V>> {
        use crate::queries::Remote;
        if self.0.get().is_some() {
            let local = self.local(store)?;
            return Ok(Remote::new(store.store_name(), move || Ok(local.clone())));
        }
        let (handle, queryable) = (self.clone(), store.clone());
        Ok(Remote::new(store.store_name(), move || handle.local(&queryable)))
    }

    /// Makes a store queryable by its name: see [`Topology::queryable`].
    ///
    /// # Errors
    /// `Topology` if there is no such store, or its types differ; `Retry` before start-up.
    pub fn store<K: 'static, V: 'static>(&self, name: &str) -> Result<Queryable<K, V>> {
        self.topology()?.queryable(name).map_err(no_such_store)
    }

    /// Makes a store with windows or sessions queryable by its name: see [`Topology::queryable_windows`].
    ///
    /// # Errors
    /// Same as [`store`](Self::store).
    pub fn windows<K: 'static, V: 'static>(&self, name: &str) -> Result<Queryable<Windowed<K>, V>> {
        self.topology()?.queryable_windows(name).map_err(no_such_store)
    }
}

fn no_such_store(what: String) -> Error {
    Error::new(ErrorKind::Topology, what).advised("use the name and types that the store has in the topology")
}
