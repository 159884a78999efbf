//! Redis on loopback, with an append-only file.
use std::io::{Seek, Write};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::error::{Context, HarnessError, Result};
use super::ports::free_ports;
use super::server::Server;

const START_LIMIT: Duration = Duration::from_secs(60);

/// A server whose default user has no password. It stops when this value is dropped.
pub struct RedisServer {
    server: Option<Server>,
    port: u16,
    options: Vec<String>,
    dir: TempDir,
}

impl RedisServer {
    /// Starts the server with further command-line options, and waits until it accepts commands.
    pub fn start(options: &[&str]) -> Result<Self> {
        let mut server = Self {
            server: None,
            port: free_ports(1)?[0],
            options: options.iter().map(ToString::to_string).collect(),
            dir: TempDir::with_prefix("millstream-redis-").context(|| "preparing the directory of Redis".to_owned())?,
        };
        server.restart().map(|()| server)
    }

    /// Returns the port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self) {
        self.server = None;
    }

    /// Restarts the server with the same data and port. A running server is killed first.
    pub fn restart(&mut self) -> Result<()> {
        self.kill();
        let child = Command::new("redis-server")
            .args(["--bind", "127.0.0.1", "--port", &self.port.to_string()])
            .args(["--save", "", "--appendonly", "yes", "--appendfsync", "no"])
            .args(&self.options)
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn();
        let child = child.context(|| "starting Redis".to_owned())?;
        self.server = Some(Server::watch_until_ready("Redis", child, self.port, START_LIMIT)?);
        // The port opens before the data is loaded.
        let start = Instant::now();
        while self.cli("DBSIZE").is_err() && start.elapsed() < START_LIMIT {
            std::thread::sleep(Duration::from_millis(20));
        }
        self.cli("DBSIZE").map(drop)
    }

    /// Runs `commands`, one per line, with `redis-cli`. Returns one line per value. Fails if any command fails.
    pub fn cli(&self, commands: &str) -> Result<String> {
        let what = || "running redis-cli".to_owned();
        let mut input = tempfile::tempfile().context(what)?;
        writeln!(input, "{commands}")
            .and_then(|()| input.rewind())
            .context(what)?;
        let output = Command::new("redis-cli")
            .args(["-h", "127.0.0.1", "-p", &self.port.to_string(), "--raw"])
            .env_remove("REDISCLI_AUTH")
            .stdin(input)
            .output()
            .context(what)?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        // `redis-cli` always exits with status 0 when it reads commands from stdin, so search its output for errors.
        let errors = ["ERR ", "LOADING ", "WRONGTYPE ", "Could not connect"];
        match text
            .lines()
            .find(|line| errors.iter().any(|error| line.starts_with(error)))
        {
            Some(line) => Err(HarnessError::Failed {
                what: what(),
                source: line.into(),
            }),
            None => Ok(text.trim().to_owned()),
        }
    }
}
