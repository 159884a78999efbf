//! Common arguments, cluster connection and application start-up.
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum, builder::RangedU64ValueParser};
use millstream::cluster::Cluster;
use millstream::cluster::memory::MemoryCluster;
use millstream::config::StreamsConfig;
use millstream::internal::dsl::manifest::{self, Manifest};
use millstream::prelude::*;
use millstream::{ErrorKind, UncaughtAction};

use crate::BoxError;

const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The start-up timeout for `serve`. It is long enough to wait for a broker restart, and for the group sessions of the
/// previous deployment to expire.
const SERVICE_STARTUP_TIMEOUT: Duration = Duration::from_secs(300);
/// The partition count of the topics that an example creates.
pub const PARTITIONS: i32 = 6;

/// See [`GroupProtocol`].
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Groups {
    /// Streams groups.
    Streams,
    /// Classic consumer groups.
    Classic,
    /// The protocol of the existing group, or else the newest that the brokers support.
    #[default]
    Auto,
}

/// Arguments of every example. The `MILLSTREAM_` environment variables set anything else.
#[derive(Args, Clone, Debug)]
pub struct CommonArguments {
    /// Run on Kafka at HOST:PORT instead of the in-process cluster.
    #[arg(long, value_name = "HOST:PORT", env = "MILLSTREAM_BOOTSTRAP_SERVERS")]
    pub bootstrap: Option<String>,
    /// With --bootstrap: a Java properties or TOML file with connection settings, such as TLS and SASL.
    #[arg(long, value_name = "FILE", requires = "bootstrap")]
    pub properties: Option<PathBuf>,
    /// The group protocol: `streams` needs Kafka 4.2 or newer; `classic` also works on older brokers.
    #[arg(long, value_enum, default_value_t)]
    pub group_protocol: Groups,
    /// Generate input (always on without --bootstrap). Otherwise the example processes the existing topics until it is
    /// stopped.
    #[arg(long)]
    pub generate: bool,
    /// Use exactly-once processing. An exact topology does so anyway.
    #[arg(long)]
    pub exactly_once: bool,
    /// Stream threads.
    #[arg(long, default_value_t = 2, value_parser = RangedU64ValueParser::<usize>::new().range(1..=1024))]
    pub threads: usize,
    /// Where state is kept (default: a temporary directory).
    #[arg(long)]
    pub state_dir: Option<PathBuf>,
    /// A unique name, such as that of the pod. An instance replaces an earlier one of the same name immediately.
    #[arg(long, value_name = "NAME")]
    pub instance_name: Option<String>,
    /// Standby replicas per task.
    #[arg(long, value_name = "COUNT")]
    pub standby_replicas: Option<usize>,
    /// Serve the web UI, metrics and interactive queries on this local port, and run until stopped.
    #[cfg(feature = "http")]
    #[arg(long, value_name = "PORT")]
    pub http: Option<u16>,
}

impl CommonArguments {
    /// Returns whether this run generates its own input. Such a run ends when it has processed that input.
    pub fn generates(&self) -> bool {
        self.generate || self.bootstrap.is_none()
    }
}

/// The state directory. It is the value of `--state-dir`, or else a temporary directory.
pub struct StateDir {
    path: Option<PathBuf>,
    #[cfg(feature = "rocksdb")]
    _temporary: Option<tempfile::TempDir>,
}

impl StateDir {
    /// Selects the directory. Without the `rocksdb` feature, state is in memory and no temporary directory is created.
    pub fn of(arguments: &CommonArguments) -> Result<Self, BoxError> {
        #[cfg(feature = "rocksdb")]
        if arguments.state_dir.is_none() {
            let temporary = tempfile::tempdir()?;
            return Ok(Self {
                path: Some(temporary.path().to_path_buf()),
                _temporary: Some(temporary),
            });
        }
        Ok(Self {
            path: arguments.state_dir.clone(),
            #[cfg(feature = "rocksdb")]
            _temporary: None,
        })
    }
}

/// Connects to Kafka or creates an in-process cluster, depending on the arguments.
pub fn connect(arguments: &CommonArguments) -> Result<Arc<dyn Cluster>, BoxError> {
    let Some(servers) = &arguments.bootstrap else {
        return Ok(Arc::new(MemoryCluster::new()));
    };
    let settings = match &arguments.properties {
        Some(path) => StreamsConfig::from_file(path)?,
        None => StreamsConfig::new(""),
    };
    Ok(Arc::new(
        settings.read_env("MILLSTREAM_")?.bootstrap_servers(servers).cluster()?,
    ))
}

/// Creates any missing topics without a retention limit, because an example's input can be older than the brokers' default.
pub fn create_lasting_topics(cluster: &dyn Cluster, names: &[&str]) -> Result<(), BoxError> {
    Ok(cluster.create_topics_with(names, PARTITIONS, &[("retention.ms", "-1")])?)
}

/// Fails if the application has state from `StreamsBuilder::like_kafka_streams()`. A killed instance leaves records in its repartition
/// topics, which an exact topology does not read.
pub fn require_exact_state(cluster: &dyn Cluster, application_id: &str) -> Result<(), BoxError> {
    let topics = cluster.admin(application_id)?.topics(START_TIMEOUT)?;
    let (prefix, manifests) = (format!("{application_id}-"), manifest::topic(application_id));
    let is_changelog = |topic: &String| topic.starts_with(&prefix) && topic.ends_with("-changelog");
    if !topics.iter().any(is_changelog) {
        return Ok(());
    }
    // An instance records its manifest before its changelogs are created. The first releases recorded none.
    if topics.contains(&manifests)
        && let Some((_, last)) = cluster.read(&manifests, BytesSerde, BytesSerde)?.last()
        && Manifest::decode(last)?.exact
    {
        return Ok(());
    }
    Err(format!(
        "{application_id} has the state of an earlier version of this example, which this version cannot continue; stop \
         all instances and run `millstream reset {application_id}`, or keep running the earlier version"
    )
    .into())
}

/// Lets an example add its own settings and HTTP routes to those that all examples share.
pub trait Extension: Sync {
    /// Changes the settings.
    fn settings(&self, builder: KafkaStreamsBuilder) -> KafkaStreamsBuilder {
        builder
    }

    /// Adds routes.
    #[cfg(feature = "http")]
    fn routes(&self, service: millstream::http::HttpService) -> millstream::http::HttpService {
        service
    }
}

impl Extension for () {}

/// Starts an application and waits until it is running.
pub async fn start(
    application_id: &str,
    topology: Topology,
    cluster: &Arc<dyn Cluster>,
    arguments: &CommonArguments,
    state: &StateDir,
) -> Result<KafkaStreams, BoxError> {
    start_with(application_id, topology, cluster, arguments, state, &()).await
}

/// Like [`start`], with an extension.
pub async fn start_with(
    application_id: &str,
    topology: Topology,
    cluster: &Arc<dyn Cluster>,
    arguments: &CommonArguments,
    state: &StateDir,
    extension: &dyn Extension,
) -> Result<KafkaStreams, BoxError> {
    let builder = configure(application_id, arguments, state, extension)?;
    let app = builder.start_on(cluster.clone(), topology).await?;
    app.until_running(START_TIMEOUT).await?;
    Ok(app)
}

/// Runs an application as a service, until Ctrl-C or SIGTERM. No timeout applies to restoration or to broker outages.
pub async fn serve(
    application_id: &str,
    topology: Topology,
    cluster: &Arc<dyn Cluster>,
    arguments: &CommonArguments,
    state: &StateDir,
) -> Result<(), BoxError> {
    serve_with(application_id, topology, cluster, arguments, state, &()).await
}

/// Like [`serve`], with an extension.
pub async fn serve_with(
    application_id: &str,
    topology: Topology,
    cluster: &Arc<dyn Cluster>,
    arguments: &CommonArguments,
    state: &StateDir,
    extension: &dyn Extension,
) -> Result<(), BoxError> {
    let builder = configure(application_id, arguments, state, extension)?
        .startup_timeout(SERVICE_STARTUP_TIMEOUT)
        .on_uncaught_error(|error| match error.kind() {
            ErrorKind::Retry => UncaughtAction::ReplaceThread,
            _ => UncaughtAction::ShutdownClient,
        });
    Ok(builder
        .run_on(cluster.clone(), topology, CloseOptions::default())
        .await?)
}

fn configure(
    application_id: &str,
    arguments: &CommonArguments,
    state: &StateDir,
    extension: &dyn Extension,
) -> Result<KafkaStreamsBuilder, BoxError> {
    let config = StreamsConfig::new(application_id)
        .commit_interval(Duration::from_millis(100))
        .stream_threads(arguments.threads);
    let builder = KafkaStreams::with_config(config.read_env("MILLSTREAM_")?);
    let mut builder = match arguments.group_protocol {
        Groups::Streams => builder.group_protocol(GroupProtocol::Streams),
        Groups::Classic => builder.group_protocol(GroupProtocol::Classic),
        Groups::Auto => builder,
    };
    if arguments.exactly_once {
        builder = builder.processing_guarantee(ProcessingGuarantee::ExactlyOnce);
    }
    if let Some(path) = &state.path {
        builder = builder.state_dir(path);
    }
    if let Some(name) = &arguments.instance_name {
        builder = builder.instance_name(name);
    }
    if let Some(replicas) = arguments.standby_replicas {
        builder = builder.standby_replicas(replicas);
    }
    #[cfg(feature = "http")]
    if let Some(port) = arguments.http {
        builder = with_http_server(port, builder, extension);
    }
    Ok(extension.settings(builder))
}

/// Adds the HTTP server, which responds from the start, even while state is being restored.
#[cfg(feature = "http")]
fn with_http_server(port: u16, builder: KafkaStreamsBuilder, extension: &dyn Extension) -> KafkaStreamsBuilder {
    let service = extension.routes(millstream::http::HttpService::new(builder.handle()));
    let address = std::env::var("MILLSTREAM_APPLICATION_SERVER").ok();
    let is_local = address.as_ref().is_none_or(|address| address.starts_with("127.0.0.1:"));
    let listen = if is_local { "127.0.0.1" } else { "0.0.0.0" };
    tokio::spawn(async move {
        if let Err(error) = service.serve_at((listen, port)).await {
            tracing::error!(%error, "the HTTP service has stopped");
        }
    });
    match address {
        Some(_) => builder,
        None => builder.application_server(listen, port),
    }
}

/// Closes the application after the example has finished. With `--http`, it first serves queries until Ctrl-C.
#[cfg_attr(feature = "http", expect(clippy::print_stdout, reason = "it says where to look"))]
#[cfg_attr(not(feature = "http"), expect(unused_variables, reason = "they have no port"))]
pub async fn finish(app: KafkaStreams, arguments: &CommonArguments) -> Result<(), BoxError> {
    #[cfg(feature = "http")]
    if let Some(port) = arguments.http {
        println!("look at http://127.0.0.1:{port}/ until you press ctrl-c");
        return Ok(app.until_stopped().await?);
    }
    Ok(app.close(CloseOptions::default()).await?)
}
