//! A standalone Kafka Connect worker with Debezium's PostgreSQL source and JDBC sink, or with MirrorMaker 2.
use std::fs;
#[cfg(unix)]
use std::os::unix::fs::symlink;
#[cfg(windows)]
use std::os::windows::fs::symlink_dir as symlink;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use super::error::{Context, HarnessError, Result};
use super::jars::{download, kafka_libs, kafka_libs_of, libs, once};
use super::ports::free_ports;
use super::server::Server;

/// The Debezium plugins and their versions. Later versions of the JDBC sink cannot be resolved from Maven Central.
const PLUGINS: [(&str, &str); 2] = [
    ("debezium-connector-postgres", "3.7.1.Final"),
    ("debezium-connector-jdbc", "3.1.2.Final"),
];
/// The name prefixes of jars that the worker provides. They are removed from plugins, where they would conflict.
const PROVIDED_JAR_PREFIXES: [&str; 3] = ["kafka-", "connect-", "jackson-"];
const CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
/// The version of MirrorMaker that the manual describes.
const MIRROR_VERSION: &str = "4.3.1";
const MIRROR_SETTINGS: &str = "
    source.cluster.alias=source
    target.cluster.alias=target
    key.converter=org.apache.kafka.connect.converters.ByteArrayConverter
    value.converter=org.apache.kafka.connect.converters.ByteArrayConverter
    header.converter=org.apache.kafka.connect.converters.ByteArrayConverter
    replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy
    consumer.isolation.level=read_committed
    offset.lag.max=0
    sync.group.offsets.enabled=true
    sync.group.offsets.interval.seconds=1
    emit.checkpoints.interval.seconds=1
    sync.topic.acls.enabled=false
    replication.factor=1
    checkpoints.topic.replication.factor=1
    offset-syncs.topic.replication.factor=1";

/// A Connect worker that logs errors to the standard output, and stops when this value is dropped.
pub struct ConnectWorker {
    _server: Server,
    _dir: TempDir,
}

impl ConnectWorker {
    /// Starts a worker with the given connectors, each the text of a properties file. Downloads the plugins once.
    pub fn start(bootstrap: &str, connectors: &[String]) -> Result<Self> {
        Self::with_libraries(bootstrap, connectors, &PLUGINS, &[kafka_libs()?])
    }

    /// Starts MirrorMaker 2 with the settings from the manual. It mirrors all topics and groups without renaming them.
    pub fn mirror(source: &str, target: &str) -> Result<Self> {
        let connectors = ["MirrorSourceConnector", "MirrorCheckpointConnector"].map(|name| {
            format!(
                "name={name}\nconnector.class=org.apache.kafka.connect.mirror.{name}\n\
                 source.cluster.bootstrap.servers={source}\ntarget.cluster.bootstrap.servers={target}\n{MIRROR_SETTINGS}"
            )
        });
        let mirror = [("org.apache.kafka", "connect-mirror", MIRROR_VERSION)];
        let mirror = libs(&format!("connect-mirror-{MIRROR_VERSION}"), &mirror)?;
        let worker = kafka_libs_of(MIRROR_VERSION.parse().map_err(HarnessError::Unsupported)?)?;
        Self::with_libraries(target, &connectors, &[], &[worker, mirror])
    }

    fn with_libraries(
        bootstrap: &str,
        connectors: &[String],
        plugins: &[(&str, &str)],
        jars: &[PathBuf],
    ) -> Result<Self> {
        let class_path: Vec<_> = jars.iter().map(|dir| format!("{}/*", dir.display())).collect();
        let what = || "starting Kafka Connect".to_owned();
        let dir = TempDir::with_prefix("millstream-connect-").context(what)?;
        for (name, version) in plugins {
            symlink(plugin(name, version)?, dir.path().join(name)).context(what)?;
        }
        let port = free_ports(1)?[0];
        let worker = format!(
            "bootstrap.servers={bootstrap}\nlisteners=http://127.0.0.1:{port}\noffset.storage.file.filename=offsets\n\
             offset.flush.interval.ms=1000\n\
             key.converter={CONVERTER}\nvalue.converter={CONVERTER}\nplugin.discovery=service_load\nplugin.path={}\n",
            dir.path().display()
        );
        let mut java = Command::new("java");
        java.args([
            "-Xmx700m",
            "-XX:+UseSerialGC",
            "-XX:TieredStopAtLevel=1",
            "-Duser.timezone=UTC",
            "-cp",
        ])
        .arg(class_path.join(":"))
        .arg("org.apache.kafka.connect.cli.ConnectStandalone");
        for (index, properties) in [&worker].into_iter().chain(connectors).enumerate() {
            let path = dir.path().join(format!("{index}.properties"));
            fs::write(&path, properties).context(what)?;
            java.arg(path);
        }
        let child = java.current_dir(&dir).stdin(Stdio::null()).spawn().context(what)?;
        let _server = Server::watch_until_ready("Kafka Connect", child, port, Duration::from_secs(180))?;
        Ok(Self { _server, _dir: dir })
    }
}

fn plugin(name: &str, version: &str) -> Result<PathBuf> {
    once(&format!("{name}-{version}"), |dir| {
        download(&[("io.debezium", name, version)], dir)?;
        let what = || format!("removing duplicate libraries from {name}");
        for jar in fs::read_dir(dir.join("libs")).context(what)?.flatten() {
            if PROVIDED_JAR_PREFIXES
                .iter()
                .any(|prefix| jar.file_name().to_string_lossy().starts_with(prefix))
            {
                fs::remove_file(jar.path()).context(what)?;
            }
        }
        Ok(())
    })
}
