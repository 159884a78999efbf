//! Runs the message queue servers ActiveMQ Classic, ElasticMQ (a substitute for Amazon SQS) and Pulsar on the loopback
//! interface. Each server comes with its official Java client.
mod client;
mod systems;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

pub use client::{QueueClient, QueueMessage};
pub use systems::{PULSAR_TOKEN, QueueSystem};
use tempfile::TempDir;

use super::error::{Context, HarnessError, Result};
use super::ports::free_ports;
use super::server::Server;

const START_LIMIT: Duration = Duration::from_secs(240);

/// A server that stops when this value is dropped. ActiveMQ and Pulsar have the user `app` with the password `s3cret`.
pub struct QueueServer {
    server: Option<Server>,
    system: QueueSystem,
    /// Four ports. 0: plaintext connections. 1: TLS. 2: the Java client, or the ElasticMQ server behind the relay on
    /// the first two ports. 3: AMQP without conversion to JMS (ActiveMQ only).
    ports: Vec<u16>,
    dir: TempDir,
}

impl QueueServer {
    /// Starts the server and waits until it is ready. The first call downloads the server. `certificate` and `key` are
    /// the server's TLS certificate and elliptic-curve private key, in PEM format.
    pub fn start(system: QueueSystem, certificate: &str, key: &str) -> Result<Self> {
        let what = || format!("preparing the directory of {}", system.name());
        let dir = TempDir::with_prefix("millstream-queues-").context(what)?;
        let ports = free_ports(4)?;
        let mut files = system.files(&ports);
        files.extend([("server.pem", certificate.into()), ("server.key", key.into())]);
        for (name, text) in &files {
            fs::write(dir.path().join(name), text).context(what)?;
        }
        let mut server = Self {
            server: None,
            system,
            ports,
            dir,
        };
        let mut javac = server.java("javac", system.client_libs()?);
        javac.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-nowarn"]);
        javac.args(
            files
                .iter()
                .map(|(name, _)| name)
                .filter(|name| name.ends_with(".java")),
        );
        if !javac.status().context(|| "running javac".to_owned())?.success() {
            return Err(server.failure("its Java classes do not compile"));
        }
        server.restart()?;
        Ok(server)
    }

    /// Kills the server if it runs, and starts it again with its data.
    pub fn restart(&mut self) -> Result<()> {
        self.kill();
        let name = self.system.name();
        let what = || format!("starting {name}");
        let ready = self.dir.path().join("ready");
        let _ = fs::remove_file(&ready);
        let log = File::create(self.dir.path().join("server.log")).context(what)?;
        let mut java = self.java("java", self.system.server_libs()?);
        java.args(["-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"])
            .args(self.system.server_arguments())
            .args(self.ports.iter().map(u16::to_string))
            .stdin(Stdio::null())
            .stdout(log.try_clone().context(what)?)
            .stderr(log);
        let server = Server::watch_until_ready(name, java.spawn().context(what)?, self.port(), START_LIMIT);
        self.server = Some(server.map_err(|error| self.failure(&error.to_string()))?);
        let start = Instant::now();
        while !ready.exists() {
            if start.elapsed() > START_LIMIT {
                return Err(self.failure("it did not become ready"));
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Kills the server, and keeps its data.
    pub fn kill(&mut self) {
        self.server = None;
    }

    /// Returns the port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.ports[0]
    }

    /// Returns the port for TLS.
    pub fn tls_port(&self) -> u16 {
        self.ports[1]
    }

    /// Returns the port on which ActiveMQ leaves messages unchanged. The main port converts them to JMS and adds IDs.
    pub fn unconverted_port(&self) -> u16 {
        self.ports[3]
    }

    /// Starts a client, which keeps working after a restart of the server.
    pub fn client(&self) -> Result<QueueClient> {
        let port = self.ports[if self.system == QueueSystem::ElasticMq { 0 } else { 2 }];
        let mut java = self.java("java", self.system.client_libs()?);
        java.args(["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"])
            .args(systems::OPENED_PACKAGES)
            .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=error")
            .arg(format!("-Dtoken={PULSAR_TOKEN}"))
            .args(["Client", &format!("{}Client", self.system.name()), &port.to_string()]);
        QueueClient::spawn(java)
    }

    /// Returns a Java command with a cleared environment, so that the AWS SDK finds neither credentials nor a proxy.
    fn java(&self, program: &str, libs: PathBuf) -> Command {
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .envs(["AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"].map(|name| (name, "/dev/null")))
            .args(["-cp", &format!(".:{}", libs.join("*").display())])
            .current_dir(&self.dir);
        command
    }

    fn failure(&self, reason: &str) -> HarnessError {
        let log = fs::read_to_string(self.dir.path().join("server.log")).unwrap_or_default();
        let lines: Vec<_> = log.lines().collect();
        HarnessError::Server {
            server: self.system.name(),
            reason: format!("{reason}\n{}", lines[lines.len().saturating_sub(30)..].join("\n")),
        }
    }
}
