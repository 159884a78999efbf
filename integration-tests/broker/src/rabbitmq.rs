//! RabbitMQ on loopback, independent of a system-wide installation's settings and data.
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use super::error::{Context, Result};
use super::ports::free_ports;
use super::server::Server;

const START_LIMIT: Duration = Duration::from_secs(180);
/// The real start script. The `rabbitmq-server` on the `PATH` would switch to the system-wide user and directories.
const SCRIPT: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";
/// The variable that names the start script of another installation. Its Erlang must be beside it, as in a conda
/// environment, or on the `PATH`.
const OTHER_SCRIPT: &str = "MILLSTREAM_TEST_RABBITMQ";
const PATH_VARIABLES: [&str; 6] = [
    "CONF_ENV_FILE",
    "CONFIG_FILE",
    "CONFIG_FILES",
    "ADVANCED_CONFIG_FILE",
    "ENABLED_PLUGINS_FILE",
    "MNESIA_BASE",
];

/// A server with the user `guest`. It stops when this value is dropped.
pub struct RabbitServer {
    server: Option<Server>,
    port_mapper: Option<Server>,
    dir: TempDir,
    port: u16,
    mapper_port: u16,
    cluster_port: u16,
}

impl RabbitServer {
    /// Starts the server and waits until it accepts connections.
    pub fn start() -> Result<Self> {
        Self::start_with("")
    }

    /// Starts the server with these lines as its `rabbitmq.conf`.
    pub fn start_with(settings: &str) -> Result<Self> {
        let what = || "starting RabbitMQ".to_owned();
        let dir = TempDir::with_prefix("millstream-rabbitmq-").context(what)?;
        std::fs::write(dir.path().join("CONFIG_FILE.conf"), format!("{settings}\n")).context(what)?;
        let ports = free_ports(3)?;
        let mut server = Self {
            server: None,
            port_mapper: None,
            dir,
            port: ports[0],
            mapper_port: ports[1],
            cluster_port: ports[2],
        };
        // Start Erlang's port mapper, `epmd`, explicitly. Erlang would start it as a daemon that outlives the test.
        let mapper = server.command("epmd").spawn().context(what)?;
        server.port_mapper = Some(Server::watch_until_ready(
            "epmd",
            mapper,
            server.mapper_port,
            START_LIMIT,
        )?);
        server.restart().map(|()| server)
    }

    /// Restarts the server with the same data and port. A running server is killed first.
    pub fn restart(&mut self) -> Result<()> {
        self.server = None;
        let dir = self.dir.path();
        let child = self
            .command(std::env::var(OTHER_SCRIPT).as_deref().unwrap_or(SCRIPT))
            .envs(PATH_VARIABLES.map(|name| (format!("RABBITMQ_{name}"), dir.join(name))))
            .env("RABBITMQ_LOG_BASE", dir)
            .env("RABBITMQ_NODENAME", "rabbit@localhost")
            .env("RABBITMQ_NODE_IP_ADDRESS", "127.0.0.1")
            .env("RABBITMQ_NODE_PORT", self.port.to_string())
            .env("RABBITMQ_DIST_PORT", self.cluster_port.to_string())
            .env("ERL_FLAGS", "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}")
            // This variable makes the script `exec` the server, so that a signal to the child reaches the server.
            .env("RUNNING_UNDER_SYSTEMD", "true")
            .stdout(Stdio::null())
            .spawn()
            .context(|| "starting RabbitMQ".to_owned())?;
        self.server = Some(Server::watch_until_ready("RabbitMQ", child, self.port, START_LIMIT)?);
        Ok(())
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        if let Some((libraries, _)) = program.rsplit_once("/rabbitmq/") {
            let path = std::env::var("PATH").unwrap_or_default();
            command.env("PATH", format!("{libraries}/erlang/bin:{path}"));
        }
        command
            .env("HOME", self.dir.path())
            .env("ERL_EPMD_ADDRESS", "127.0.0.1")
            .env("ERL_EPMD_PORT", self.mapper_port.to_string())
            .current_dir(&self.dir)
            .stdin(Stdio::null());
        command
    }

    /// Returns the AMQP port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }
}
