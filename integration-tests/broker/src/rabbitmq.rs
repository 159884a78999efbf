//! RabbitMQ on loopback, independent of a system-wide installation's settings and data.
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use super::error::{Context, Result};
use super::ports::free_ports;
use super::server::Server;

const START_LIMIT: Duration = Duration::from_secs(180);
/// The script on the path would switch to the system's user and directories.
const SCRIPT: &str = "/usr/lib/rabbitmq/bin/rabbitmq-server";
const PATHS: [&str; 6] = [
    "CONF_ENV_FILE",
    "CONFIG_FILE",
    "CONFIG_FILES",
    "ADVANCED_CONFIG_FILE",
    "ENABLED_PLUGINS_FILE",
    "MNESIA_BASE",
];

/// A server with the user `guest`. It stops when this value is dropped.
pub struct RabbitServer {
    _server: Server,
    _port_mapper: Server,
    _dir: TempDir,
    port: u16,
}

impl RabbitServer {
    /// Starts the server and waits until it accepts connections.
    pub fn start() -> Result<Self> {
        let what = || "starting RabbitMQ".to_owned();
        let dir = TempDir::with_prefix("millstream-rabbitmq-").context(what)?;
        let ports = free_ports(3)?;
        let (port, mapper_port, cluster_port) = (ports[0], ports[1], ports[2]);
        let command = |program: &str| {
            let mut command = Command::new(program);
            command
                .env("HOME", dir.path())
                .env("ERL_EPMD_ADDRESS", "127.0.0.1")
                .env("ERL_EPMD_PORT", mapper_port.to_string())
                .current_dir(&dir)
                .stdin(Stdio::null());
            command
        };
        // Erlang would start its port mapper as a daemon that outlives the test.
        let mapper = command("epmd").spawn().context(what)?;
        let _port_mapper = Server::attend("epmd", mapper, mapper_port, START_LIMIT)?;
        let child = command(SCRIPT)
            .envs(PATHS.map(|name| (format!("RABBITMQ_{name}"), dir.path().join(name))))
            .env("RABBITMQ_LOG_BASE", dir.path())
            .env("RABBITMQ_NODENAME", "rabbit@localhost")
            .env("RABBITMQ_NODE_IP_ADDRESS", "127.0.0.1")
            .env("RABBITMQ_NODE_PORT", port.to_string())
            .env("RABBITMQ_DIST_PORT", cluster_port.to_string())
            .env("ERL_FLAGS", "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}")
            // Makes the script replace itself with the server, so that a signal reaches the server.
            .env("RUNNING_UNDER_SYSTEMD", "true")
            .stdout(Stdio::null())
            .spawn()
            .context(what)?;
        let _server = Server::attend("RabbitMQ", child, port, START_LIMIT)?;
        Ok(Self {
            _server,
            _port_mapper,
            _dir: dir,
            port,
        })
    }

    /// Returns the AMQP port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }
}
