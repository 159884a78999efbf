//! The running application: [`KafkaStreams`] and its builder.

mod finish;
mod launch;

use std::{path::PathBuf, sync::Arc, time::Duration};

use futures::Stream;

use crate::{
    cluster::kafka::Client,
    config::{GroupProtocol, ProcessingGuarantee, StreamsConfig, TopologyChanges},
    dsl::{engine::Handlers, store::Queryable},
    error::{Error, ErrorKind, Result},
    handle::StreamsHandle,
    metrics::{MetricsHandle, MetricsSnapshot, counters::Metrics},
    queries::Local,
    runtime::{Standstill, State, assembly::ErrorHandler, spawn::Instance, state_dir, state_machine::StateMachine},
};

#[cfg(feature = "http")]
use crate::queries::Remote;
pub use crate::runtime::stream::UncaughtAction;

/// How to close.
#[derive(Clone, Copy, Debug)]
pub struct CloseOptions {
    timeout: Duration,
    stays: bool,
}

impl Default for CloseOptions {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(30),
            stays: false,
        }
    }
}

impl CloseOptions {
    /// How long finishing the record in hand, committing, giving tasks back and leaving the group may take. Afterwards the threads
    /// stop where they are; what was not committed is done again by whoever gets the tasks. Zero: they stop at once. Default: 30 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Commits and closes everything, but remains a member of the group: for a restart. An instance that starts again on the same
    /// state directory has its tasks at once, and no state moves meanwhile. Until then nobody processes these tasks; if it does
    /// not come back, the others get them when its session has timed out (`streams.session.timeout.ms` of the group, 45 s unless
    /// configured). Default: the group is left.
    #[doc(alias = "REMAIN_IN_GROUP")]
    #[doc(alias = "leaveGroup")]
    pub fn remain_in_group(mut self) -> Self {
        self.stays = true;
        self
    }
}

/// A running instance of an application. Dropping it closes it cleanly, within 10 s. A thread of a tokio runtime does not wait for
/// that, the runtime does when it ends; any other thread waits. Call [`close`](KafkaStreams::close) to know when it is over.
#[must_use = "dropping the handle closes the application"]
pub struct KafkaStreams {
    instance: Instance,
    state: Arc<StateMachine>,
    metrics: Arc<Metrics>,
    process_id: String,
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
    /// Settings of an instance of the application with this id.
    pub fn builder(application_id: impl Into<String>) -> KafkaStreamsBuilder {
        Self::with_config(StreamsConfig::new(application_id))
    }

    /// An instance with settings made elsewhere, for instance [from a file](StreamsConfig::from_file) or [from environment
    /// variables](StreamsConfig::from_env).
    pub fn with_config(config: StreamsConfig) -> KafkaStreamsBuilder {
        KafkaStreamsBuilder {
            config,
            on_error: Arc::new(|_| UncaughtAction::default()),
            handle: StreamsHandle::default(),
        }
    }

    /// What it is doing now.
    pub fn state(&self) -> State {
        self.state.state()
    }

    /// Every change of state from now on; ends after the last one.
    #[doc(alias = "setStateListener")]
    pub fn state_changes(&self) -> impl Stream<Item = State> + Send + Unpin + 'static {
        self.state.listen()
    }

    /// The id kept in the state directory. Transactional ids are `<application id>-<process id>-<thread from 1>`.
    pub fn process_id(&self) -> &str {
        &self.process_id
    }

    /// Whether it has done work that it cannot commit, for longer than a commit interval and half a minute: because brokers do not
    /// answer, a partition has no leader, or a function of the topology does not return. Its [state](Self::state) does not tell:
    /// ask this, too, where a supervisor asks whether the instance is well.
    ///
    /// It also reports source, changelog and global partitions that could not be read for half a minute, with the last error.
    pub fn standstill(&self) -> Option<Standstill> {
        self.handle.standstill()
    }

    /// Counters since the start.
    pub fn metrics(&self) -> MetricsSnapshot {
        self.metrics.snapshot()
    }

    /// Counters for whoever wants to read them later, for instance while `until_stopped` runs.
    pub fn metrics_handle(&self) -> MetricsHandle {
        MetricsHandle(self.metrics.clone())
    }

    /// Why it stopped, if it stopped because of an error.
    pub fn error(&self) -> Option<Error> {
        self.state.error()
    }

    /// Waits until every thread processes, at most this long.
    pub async fn until_running(&self, timeout: Duration) -> Result<()> {
        self.handle.until_running(timeout).await
    }

    /// How many records of the input topics, repartition topics included, are not yet processed and committed by the whole
    /// application. Results that wait for a commit (see [`StreamsConfig::commit_interval`]) count as not processed.
    ///
    /// # Errors
    /// When the cluster does not answer.
    pub async fn lag(&self) -> Result<u64> {
        self.handle.lag().await
    }

    /// Waits until every record of the input topics is processed and committed by the whole application, so that its results can
    /// be read. Instances in this process commit without waiting for their interval. Needs a tokio runtime with time enabled.
    ///
    /// # Errors
    /// What stopped the application; `Timeout` with the number of records that are left.
    pub async fn until_caught_up(&self, timeout: Duration) -> Result<()> {
        self.handle.caught_up(timeout).await
    }

    /// For everybody who does not own the application: probes, tasks that answer queries. See [`StreamsHandle`].
    pub fn handle(&self) -> StreamsHandle {
        self.handle.clone()
    }

    /// Asks for the rows of a table or store that this instance has: committed ones, from any thread, without a wait for those that
    /// process. `store` is what `queryable()` of the table gave while the topology was made.
    ///
    /// # Errors
    /// `Topology` if the topology has no such store.
    #[doc(alias = "KafkaStreams.store")]
    #[doc(alias = "query")]
    pub fn local<K: 'static, V: 'static>(&self, store: &Queryable<K, V>) -> Result<Local<K, V>> {
        self.handle.local(store)
    }

    /// Asks for the rows of a table or store, whichever instance has them: see [`Remote`]. Every instance has to say where it answers
    /// ([`StreamsConfig::application_server`]), and to answer there ([`HttpService`](crate::http::HttpService)).
    ///
    /// # Errors
    /// `Topology` if the topology has no such store.
    #[cfg(feature = "http")]
    #[cfg_attr(docsrs, doc(cfg(feature = "http")))]
    pub fn remote<K: 'static, V: 'static>(&self, store: &Queryable<K, V>) -> Result<Remote<K, V>> {
        self.handle.remote(store)
    }

    /// Makes a store queryable by its name, where the topology was made by names. For those of windows see
    /// [`StreamsHandle::windows`].
    ///
    /// # Errors
    /// `Topology` if there is no such store, or its rows are of other types.
    pub fn store<K: 'static, V: 'static>(&self, name: &str) -> Result<Queryable<K, V>> {
        self.handle.store(name)
    }

    /// Runs until ctrl-c, SIGTERM (closes cleanly, `Ok`), or until the instance has stopped by itself (its error, if any).
    /// Needs a tokio runtime with time and I/O enabled.
    pub async fn until_stopped(self) -> Result<()> {
        self.until_stopped_with(CloseOptions::default()).await
    }

    /// The same, closing as these options say: a service that is restarted by its supervisor may want to
    /// [remain in the group](CloseOptions::remain_in_group).
    pub async fn until_stopped_with(self, options: CloseOptions) -> Result<()> {
        let over = self.state.until(|s| s.state().is_final());
        tokio::select! {
            () = over => {}
            signal = stop_signal() => {
                tracing::info!("{signal} received, closing");
                return self.close(options).await;
            }
        }
        self.state.error().map_or(Ok(()), Err)
    }

    /// Finishes the records in hand, commits, gives the tasks back, leaves the group and makes the state durable, so that the next
    /// start restores nothing. Blocks no thread of the executor.
    ///
    /// # Errors
    /// What the instance had stopped because of; `Timeout` if the time was not enough.
    pub async fn close(mut self, options: CloseOptions) -> Result<()> {
        self.state.become_(State::PendingShutdown);
        let over = |s: &StateMachine| s.state().is_final();
        // Stopping where they are takes a moment, too.
        let last_moment = (options.timeout / 10).min(Duration::from_secs(1));
        let in_time = !options.timeout.is_zero() && {
            self.instance.request_stop(options.stays);
            let in_order = options.timeout - last_moment;
            tokio::time::timeout(in_order, self.state.until(over)).await.is_ok()
        };
        if in_time {
            return self.state.error().map_or(Ok(()), Err);
        }
        self.instance.kill();
        let last_moment = match options.timeout.is_zero() {
            true => Duration::from_secs(5),
            false => last_moment.max(Duration::from_millis(200)),
        };
        let stopped = tokio::time::timeout(last_moment, self.state.until(over)).await.is_ok();
        self.instance.leave_behind();
        if let Some(error) = self.state.error() {
            return Err(error);
        }
        let what = match stopped {
            true => "the threads were stopped where they were",
            false => "a thread is still busy, maybe in a function of the topology, and ends behind it",
        };
        let message = format!("closing took longer than {:?}; {what}", options.timeout);
        Err(Error::new(ErrorKind::Timeout, message))
    }
}

impl Drop for KafkaStreams {
    fn drop(&mut self) {
        if !self.state.state().is_final() {
            self.state.become_(State::PendingShutdown);
            self.instance.end_behind();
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

/// Settings of an instance that is about to start. [`StreamsConfig`] explains each of them.
#[must_use]
pub struct KafkaStreamsBuilder {
    config: StreamsConfig,
    on_error: ErrorHandler,
    handle: StreamsHandle,
}

macro_rules! settings {
    ($($(#[$doc:meta])* $name:ident($($arg:ident: $type:ty),*);)*) => {
        $($(#[$doc])* pub fn $name(mut self, $($arg: $type),*) -> Self {
            self.config = self.config.$name($($arg),*);
            self
        })*
    };
}

impl KafkaStreamsBuilder {
    settings! {
        /// See [`StreamsConfig::bootstrap_servers`].
        bootstrap_servers(servers: impl Into<String>);
        /// See [`StreamsConfig::client_id`].
        client_id(id: impl Into<String>);
        /// See [`StreamsConfig::processing_guarantee`].
        processing_guarantee(guarantee: ProcessingGuarantee);
        /// See [`StreamsConfig::commit_interval`].
        commit_interval(interval: Duration);
        /// See [`StreamsConfig::stream_threads`].
        stream_threads(threads: usize);
        /// See [`StreamsConfig::state_dir`].
        state_dir(dir: impl Into<PathBuf>);
        /// See [`StreamsConfig::state_cleanup_delay`].
        state_cleanup_delay(delay: Duration);
        /// See [`StreamsConfig::state_memory_bytes`].
        state_memory_bytes(bytes: usize);
        /// See [`StreamsConfig::record_cache_bytes`].
        record_cache_bytes(bytes: usize);
        /// See [`StreamsConfig::uncommitted_bytes`].
        uncommitted_bytes(bytes: usize);
        /// See [`StreamsConfig::buffered_records_per_partition`].
        buffered_records_per_partition(records: usize);
        /// See [`StreamsConfig::max_task_idle`].
        max_task_idle(idle: impl Into<Option<Duration>>);
        /// See [`StreamsConfig::transaction_timeout`].
        transaction_timeout(timeout: Duration);
        /// See [`StreamsConfig::rebalance_timeout`].
        rebalance_timeout(timeout: Duration);
        /// See [`StreamsConfig::startup_timeout`].
        startup_timeout(timeout: Duration);
        /// See [`StreamsConfig::missing_topic_timeout`].
        missing_topic_timeout(timeout: Duration);
        /// See [`StreamsConfig::restore_batch_records`].
        restore_batch_records(records: usize);
        /// See [`StreamsConfig::rewind_stream_time`].
        rewind_stream_time(timestamp_ms: i64);
        /// See [`StreamsConfig::repartition_purge_interval`].
        repartition_purge_interval(interval: Duration);
        /// See [`StreamsConfig::metadata_max_age`].
        metadata_max_age(age: Duration);
        /// See [`StreamsConfig::replication_factor`].
        replication_factor(replicas: i16);
        /// See [`StreamsConfig::topology_changes`].
        topology_changes(changes: TopologyChanges);
        /// See [`StreamsConfig::group_protocol`].
        group_protocol(protocol: GroupProtocol);
        /// See [`StreamsConfig::join_kafka_streams`].
        join_kafka_streams(yes: bool);
        /// See [`StreamsConfig::standby_replicas`].
        standby_replicas(replicas: usize);
        /// See [`StreamsConfig::session_timeout`].
        session_timeout(timeout: Duration);
        /// See [`StreamsConfig::warmup_replicas`].
        warmup_replicas(replicas: usize);
        /// See [`StreamsConfig::acceptable_recovery_lag`].
        acceptable_recovery_lag(records: u64);
        /// See [`StreamsConfig::probing_interval`].
        probing_interval(interval: Duration);
        /// See [`StreamsConfig::spread_standbys_over`].
        spread_standbys_over(tag: impl Into<String>);
        /// See [`StreamsConfig::http_token`].
        http_token(token: impl Into<String>);
        /// See [`StreamsConfig::application_server`].
        application_server(host: impl Into<String>, port: u16);
        /// See [`StreamsConfig::client_tag`].
        client_tag(key: impl Into<String>, value: impl Into<String>);
        /// See [`StreamsConfig::handlers`].
        handlers(handlers: Handlers);
        /// See [`StreamsConfig::property`].
        property(key: impl Into<String>, value: impl Into<String>);
        /// See [`StreamsConfig::client`].
        client(client: Client);
    }

    /// Decides what happens when a stream thread has ended with an error. Default: this instance stops.
    #[doc(alias = "setUncaughtExceptionHandler")]
    pub fn on_uncaught_error(mut self, f: impl Fn(&Error) -> UncaughtAction + Send + Sync + 'static) -> Self {
        self.on_error = Arc::new(f);
        self
    }

    /// For everybody who wants to know of the instance before its start is over, which may take long where state is restored.
    pub fn handle(&self) -> StreamsHandle {
        self.handle.clone()
    }

    /// The settings as they are now.
    pub fn config(&self) -> &StreamsConfig {
        &self.config
    }

    /// Deletes the state that the application has in its [state directory](StreamsConfig::state_dir), for a person who wants to start over;
    /// other instances keep theirs. What the group has committed stays, and what changelogs hold is restored: to count from the
    /// beginning, reset the offsets of the group and delete the internal topics as well.
    ///
    /// # Errors
    /// `StateLocked` while an instance is at work there; `State` when the disk does not do it.
    #[doc(alias = "cleanUp")]
    pub fn clean_up(&self) -> Result<()> {
        state_dir::clean_up(&self.config)
    }
}
