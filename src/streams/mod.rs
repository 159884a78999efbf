//! The running application: [`KafkaStreams`] and its builder.

mod connectors;
mod drain;
mod finish;
mod history;
mod launch;
#[cfg(feature = "http")]
mod notice;
mod run;

use std::{path::PathBuf, sync::Arc, time::Duration};

use futures::Stream;

use crate::{
    cluster::{internal::Throttling, kafka::Client},
    config::{GroupProtocol, ProcessingGuarantee, StreamsConfig, TopologyChanges},
    dsl::{engine::Handlers, store::Queryable},
    error::{Error, ErrorKind, Result},
    handle::StreamsHandle,
    metrics::{MetricsHandle, MetricsSnapshot, counters::Metrics},
    queries::Local,
    runtime::{
        Stall, State,
        instance::spawn::Instance,
        shared::{blueprint::ErrorHandler, state_machine::StateMachine},
        startup::state_dir,
    },
};

#[cfg(feature = "http")]
use crate::queries::Remote;
pub use crate::runtime::shared::stop_flags::UncaughtAction;

/// The body of an `async fn` is compiled in each crate that awaits it. Public ones with a large body therefore await a
/// boxed future, which is compiled here. Released programs can rely on those futures being `Send` and `Sync`.
pub(crate) type SyncFuture<T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + Sync>>;

/// The part of the close timeout that a handover or a drain leaves for the last commit and for making the state durable.
const STOP_AFTER_HANDOVER: Duration = Duration::from_secs(10);

/// Options for closing an instance.
#[derive(Clone, Copy, Debug)]
pub struct CloseOptions {
    timeout: Duration,
    remains_in_group: bool,
    drains: bool,
}

impl Default for CloseOptions {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(30),
            remains_in_group: false,
            drains: false,
        }
    }
}

impl CloseOptions {
    /// Limits the time to finish the current record, commit, release tasks and leave the group. After that the threads
    /// stop, and the tasks' next owner reprocesses uncommitted work. Zero stops them immediately. Default: 30 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Commits and closes without leaving the group, for a restart. An instance that restarts on the same state
    /// directory gets its tasks back immediately, and no state moves. Until then the tasks are not processed. If it
    /// does not return, they are reassigned after the [session timeout](StreamsConfig::session_timeout).
    /// Default: leave the group.
    #[doc(alias = "REMAIN_IN_GROUP")]
    #[doc(alias = "leaveGroup")]
    pub fn remain_in_group(mut self) -> Self {
        self.remains_in_group = true;
        self
    }

    /// Stops reading the source topics, and first processes all records in repartition topics and async operators. The next
    /// version may then have other repartition topics. The producers of the source topics need not stop, and windows stay open.
    ///
    /// Close all instances at the same time, each with this option or with [`StreamsConfig::drain_on_close`]. The drain can take
    /// the timeout less 10 s, or half the timeout if that is more. If records remain, the instance closes cleanly all the same,
    /// and returns a `Timeout` error.
    pub fn drain(mut self) -> Self {
        self.drains = true;
        self
    }

    /// Returns the time for a handover or a drain.
    fn preparation_timeout(self) -> Duration {
        self.timeout - (self.timeout / 2).min(STOP_AFTER_HANDOVER)
    }
}

/// A running application instance. Dropping it closes it cleanly within 10 s. The drop blocks, except on a tokio
/// thread. There the instance closes in the background, and the runtime waits for it when it shuts down. Call
/// [`close`](KafkaStreams::close) to await completion.
#[must_use = "dropping the handle closes the application"]
pub struct KafkaStreams {
    instance: Instance,
    state: Arc<StateMachine>,
    metrics: Arc<Metrics>,
    process_id: String,
    join_timeout: Duration,
    throttling: Throttling,
    handle: StreamsHandle,
}

impl std::fmt::Debug for KafkaStreams {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KafkaStreams")
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

impl KafkaStreams {
    /// Returns a builder for an instance of the application with this ID.
    pub fn builder(application_id: impl Into<String>) -> KafkaStreamsBuilder {
        Self::with_config(StreamsConfig::new(application_id))
    }

    /// Returns a builder with existing settings, for example [from a file](StreamsConfig::from_file) or
    /// [from environment variables](StreamsConfig::from_env).
    pub fn with_config(config: StreamsConfig) -> KafkaStreamsBuilder {
        KafkaStreamsBuilder {
            config,
            on_error: Arc::new(|_| UncaughtAction::default()),
            histories: history::Inputs::default(),
            connectors: Default::default(),
            handle: StreamsHandle::default(),
        }
    }

    /// Returns the current lifecycle state.
    pub fn state(&self) -> State {
        self.state.state()
    }

    /// Returns a stream of future state changes, which ends after the final state. For a stopped instance, it yields
    /// only that state.
    #[doc(alias = "setStateListener")]
    pub fn state_changes(&self) -> impl Stream<Item = State> + Send + Unpin + 'static {
        self.state.listen()
    }

    /// Returns the ID stored in the state directory. Transactional IDs are
    /// `<application id>-<process id>-<thread from 1>`, with `@<instance name>` instead of the process ID if there is one.
    pub fn process_id(&self) -> &str {
        &self.process_id
    }

    /// Reports a stall if work has been uncommitted for longer than the commit interval plus 30 s, because brokers are
    /// unresponsive, a partition has no leader, or a user function does not return. The [state](Self::state) does not
    /// show stalls, so alert on this.
    ///
    /// It also reports source, changelog and global partitions that could not be read for 30 s, with the last error,
    /// and a [source](KafkaStreamsBuilder::source) or sink that has made no progress for 30 s.
    ///
    /// With librdkafka, an unreadable partition is detected up to about 12 s later. A standby replica is not reported
    /// if its changelog has no leader when the replica opens. A task whose committed offsets are held by a hanging
    /// transaction is reported under one of its source partitions. The log repeats a stall once a minute.
    pub fn stall(&self) -> Option<Stall> {
        self.handle.stall()
    }

    /// Returns the counters since start-up.
    pub fn metrics(&self) -> MetricsSnapshot {
        self.metrics.snapshot()
    }

    /// Returns a handle for reading metrics later, for example while `until_stopped` runs.
    pub fn metrics_handle(&self) -> MetricsHandle {
        MetricsHandle(self.metrics.clone())
    }

    /// Returns the error that stopped the instance, if any.
    pub fn error(&self) -> Option<Error> {
        self.state.error()
    }

    /// Waits up to `timeout` until every thread is processing.
    pub async fn until_running(&self, timeout: Duration) -> Result<()> {
        self.handle.until_running(timeout).await
    }

    /// Waits until the instance [is ready](StreamsHandle::is_ready): every thread is processing, and the application
    /// has processed the [history](KafkaStreamsBuilder::history) of a warm start. Live input does not prolong the wait.
    ///
    /// # Errors
    /// The error that stopped the application, or `Timeout`.
    pub async fn until_ready(&self, timeout: Duration) -> Result<()> {
        self.handle.until_ready(timeout).await
    }

    /// Returns the whole application's consumer lag: the records in input and repartition topics that are not yet
    /// committed. This includes processed records that await a commit (see [`StreamsConfig::commit_interval`]).
    ///
    /// # Errors
    /// Fails if the cluster does not respond.
    pub async fn lag(&self) -> Result<u64> {
        self.handle.lag().await
    }

    /// Waits until the whole application has processed and committed all input, so that the results are readable.
    /// This instance commits as soon as it runs out of input. Requires a tokio runtime with time enabled.
    ///
    /// The lag may never be zero while input keeps arriving. To wait for the start-up of a service, use
    /// [`until_ready`](Self::until_ready).
    ///
    /// # Errors
    /// The error that stopped the application, or `Timeout` with the remaining lag.
    pub async fn until_caught_up(&self, timeout: Duration) -> Result<()> {
        self.handle.caught_up(timeout).await
    }

    /// Returns a non-owning [`StreamsHandle`] for health probes and interactive queries.
    pub fn handle(&self) -> StreamsHandle {
        self.handle.clone()
    }

    /// Opens a table or store for interactive queries on this instance. They read committed rows from any thread
    /// without blocking. Get `store` from the table's `queryable()` while building the topology.
    ///
    /// # Errors
    /// `Topology` if the topology has no such store.
    #[doc(alias = "KafkaStreams.store")]
    #[doc(alias = "query")]
    pub fn local<K: 'static, V: 'static>(&self, store: &Queryable<K, V>) -> Result<Local<K, V>> {
        self.handle.local(store)
    }

    /// Opens a table or store for interactive queries across all instances; see [`Remote`]. Every instance must set
    /// [`StreamsConfig::application_server`] and run an [`HttpService`](crate::http::HttpService) at that address.
    ///
    /// # Errors
    /// `Topology` if the topology has no such store.
    #[cfg(feature = "http")]
    #[cfg_attr(docsrs, doc(cfg(feature = "http")))]
    pub fn remote<K: 'static, V: 'static>(&self, store: &Queryable<K, V>) -> Result<Remote<K, V>> {
        self.handle.remote(store)
    }

    /// Makes a store queryable by name. For window stores, see [`StreamsHandle::windows`].
    ///
    /// # Errors
    /// `Topology` if there is no such store, or its types differ.
    pub fn store<K: 'static, V: 'static>(&self, name: &str) -> Result<Queryable<K, V>> {
        self.handle.store(name)
    }

    /// Runs until Ctrl-C or SIGTERM, then closes cleanly and returns `Ok`. If the instance stops first, returns its
    /// error, if any. Requires a tokio runtime with time and I/O enabled. [`KafkaStreamsBuilder::run`] also handles
    /// signals during start-up.
    pub async fn until_stopped(self) -> Result<()> {
        self.until_stopped_with(CloseOptions::default()).await
    }

    /// Like `until_stopped`, with close options. A service that a supervisor restarts can
    /// [remain in the group](CloseOptions::remain_in_group).
    pub async fn until_stopped_with(self, options: CloseOptions) -> Result<()> {
        self.stopping(options).await
    }

    fn stopping(self, options: CloseOptions) -> SyncFuture<Result<()>> {
        Box::pin(async move {
            let has_ended = self.state.wait_until(|s| s.state().is_final());
            tokio::select! {
                () = has_ended => {}
                signal = stop_signal() => {
                    tracing::info!("{signal} received, closing");
                    return self.close(options).await;
                }
            }
            self.outcome().await
        })
    }

    /// Returns the error of an instance that has stopped.
    #[cfg_attr(
        not(feature = "http"),
        expect(clippy::unused_async, reason = "only the web UI needs the notice")
    )]
    async fn outcome(&self) -> Result<()> {
        #[cfg(feature = "http")]
        notice::send(&self.handle).await;
        self.state.error().map_or(Ok(()), Err)
    }

    /// Finishes the current records, commits, releases the tasks, leaves the group and makes the state durable, so that
    /// the next start needs no restoration. Does not block the executor.
    ///
    /// With an exact topology in a classic group, the instance first keeps running until the others have restored the
    /// state of its tasks. It waits for at most the timeout less 10 s, or half the timeout if that is more.
    ///
    /// # Errors
    /// The error that had stopped the instance, or `Timeout` if closing took too long or a [drain](CloseOptions::drain) has left records.
    pub async fn close(self, options: CloseOptions) -> Result<()> {
        self.closing(options).await
    }

    fn closing(self, options: CloseOptions) -> SyncFuture<Result<()>> {
        let configured = self
            .handle
            .running()
            .map_or(Duration::ZERO, |running| running.config.drain_timeout);
        let own = if options.drains {
            options.preparation_timeout()
        } else {
            Duration::ZERO
        };
        match !configured.max(own).is_zero() && !options.timeout.is_zero() {
            true => Box::pin(self.drain_and_close(configured.max(own), options.timeout(options.timeout - own))),
            false => self.stop(options, !options.remains_in_group),
        }
    }

    fn stop(mut self, options: CloseOptions, may_hand_over: bool) -> SyncFuture<Result<()>> {
        Box::pin(async move {
            let hands_over =
                may_hand_over && !options.timeout.is_zero() && self.instance.hand_over(options.preparation_timeout());
            if !hands_over {
                self.state.transition_to(State::PendingShutdown);
            }
            let has_ended = |s: &StateMachine| s.state().is_final();
            // Reserve time for a forced stop.
            let forced_stop_timeout = (options.timeout / 10).min(Duration::from_secs(1));
            let in_time = !options.timeout.is_zero() && {
                if !hands_over {
                    self.instance.request_stop(options.remains_in_group);
                }
                let clean_stop_timeout = options.timeout - forced_stop_timeout;
                tokio::time::timeout(clean_stop_timeout, self.state.wait_until(has_ended))
                    .await
                    .is_ok()
            };
            if in_time {
                return self.outcome().await;
            }
            self.instance.controls().kill();
            let forced_stop_timeout = match options.timeout.is_zero() {
                true => Duration::from_secs(5),
                false => forced_stop_timeout.max(Duration::from_millis(200)),
            };
            let stopped = tokio::time::timeout(forced_stop_timeout, self.state.wait_until(has_ended))
                .await
                .is_ok();
            self.instance.detach();
            if let Some(error) = self.state.error() {
                return Err(error);
            }
            let what = match stopped {
                true => "the threads were stopped before they had finished",
                false => {
                    "a thread is still busy, possibly in a function of the topology, and will stop when that returns"
                }
            };
            let message = format!("closing took longer than {:?}; {what}", options.timeout);
            Err(Error::new(ErrorKind::Timeout, message))
        })
    }
}

impl Drop for KafkaStreams {
    fn drop(&mut self) {
        if !self.state.state().is_final() {
            self.state.transition_to(State::PendingShutdown);
            self.instance.close_in_background();
        }
    }
}

async fn stop_signal() -> &'static str {
    #[cfg(unix)]
    {
        use tokio::signal::unix::{SignalKind, signal};
        if let Ok(mut term) = signal(SignalKind::terminate()) {
            return tokio::select! {
                _ = term.recv() => "SIGTERM",
                _ = tokio::signal::ctrl_c() => "ctrl-c",
            };
        }
    }
    if tokio::signal::ctrl_c().await.is_err() {
        std::future::pending::<()>().await;
    }
    "ctrl-c"
}

/// Configures and starts an instance. [`StreamsConfig`] documents each setting.
#[must_use]
pub struct KafkaStreamsBuilder {
    config: StreamsConfig,
    on_error: ErrorHandler,
    histories: history::Inputs,
    connectors: crate::runtime::connectors::DeclaredConnectors,
    handle: StreamsHandle,
}
millstream_dsl::internal::opaque_debug!(KafkaStreamsBuilder);

macro_rules! settings {
    ($($name:ident($($arg:ident: $type:ty),*);)*) => {
        $(#[doc = concat!("See [`StreamsConfig::", stringify!($name), "`].")]
        pub fn $name(mut self, $($arg: $type),*) -> Self {
            self.config = self.config.$name($($arg),*);
            self
        })*
    };
}

impl KafkaStreamsBuilder {
    /// Makes a small topology report its promises as a large one does, for the fault tests.
    #[cfg(feature = "failpoints")]
    #[doc(hidden)]
    pub fn without_markers(mut self) -> Self {
        self.config.order_limits.marker_partitions = 0;
        self
    }

    settings! {
        bootstrap_servers(servers: impl Into<String>);
        client_id(id: impl Into<String>);
        processing_guarantee(guarantee: ProcessingGuarantee);
        commit_interval(interval: Duration);
        commit_when_idle(yes: bool);
        stream_threads(threads: usize);
        state_dir(dir: impl Into<PathBuf>);
        state_cleanup_delay(delay: Duration);
        memory_bytes(bytes: usize);
        state_memory_bytes(bytes: usize);
        record_cache_bytes(bytes: usize);
        uncommitted_bytes(bytes: usize);
        buffered_records_per_partition(records: usize);
        max_task_idle(idle: impl Into<Option<Duration>>);
        transaction_timeout(timeout: Duration);
        rebalance_timeout(timeout: Duration);
        startup_timeout(timeout: Duration);
        drain_on_close(timeout: Duration);
        missing_topic_timeout(timeout: Duration);
        accept_expired_results(topic: impl Into<String>);
        accept_unchecked_topics(yes: bool);
        restore_batch_records(records: usize);
        read_committed(yes: bool);
        rewind_stream_time(timestamp_ms: i64);
        journal(retention: Duration);
        follow(application_id: impl Into<String>);
        move_state_from(application_id: impl Into<String>);
        move_dry_run(yes: bool);
        repartition_purge_interval(interval: Duration);
        metadata_max_age(age: Duration);
        replication_factor(replicas: i16);
        topology_changes(changes: TopologyChanges);
        group_protocol(protocol: GroupProtocol);
        instance_name(name: impl Into<String>);
        join_kafka_streams(yes: bool);
        standby_replicas(replicas: usize);
        session_timeout(timeout: Duration);
        warmup_replicas(replicas: usize);
        acceptable_recovery_lag(records: u64);
        probing_interval(interval: Duration);
        spread_standbys_over(tag: impl Into<String>);
        http_token(token: impl Into<String>);
        allow_anonymous(yes: bool);
        application_server(host: impl Into<String>, port: u16);
        client_tag(key: impl Into<String>, value: impl Into<String>);
        handlers(handlers: Handlers);
        property(key: impl Into<String>, value: impl Into<String>);
        client(client: Client);
    }

    /// Sets the handler for stream thread failures. Default: this instance stops.
    #[doc(alias = "setUncaughtExceptionHandler")]
    pub fn on_uncaught_error(mut self, f: impl Fn(&Error) -> UncaughtAction + Send + Sync + 'static) -> Self {
        self.on_error = Arc::new(f);
        self
    }

    /// Returns a handle for observing the instance during start-up, which restoration can make slow.
    pub fn handle(&self) -> StreamsHandle {
        self.handle.clone()
    }

    /// Returns the current settings.
    pub fn config(&self) -> &StreamsConfig {
        &self.config
    }

    /// Deletes the application's local state from its [state directory](StreamsConfig::state_dir). Other instances and
    /// committed offsets are not affected, and stores are restored from their changelogs. To reprocess from the
    /// beginning, also reset the group's offsets and delete the internal topics.
    ///
    /// # Errors
    /// `StateLocked` while an instance uses the directory; `State` on an I/O error.
    #[doc(alias = "cleanUp")]
    pub fn clean_up(&self) -> Result<()> {
        state_dir::clean_up(&self.config)
    }
}
