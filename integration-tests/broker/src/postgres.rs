//! PostgreSQL on loopback, with logical replication.
use std::fs;
use std::os::unix::{fs::MetadataExt, fs::PermissionsExt, process::CommandExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::error::{Context, HarnessError, Result};
use super::ports::free_ports;
use super::server::Server;

const START_LIMIT: Duration = Duration::from_secs(120);
/// PostgreSQL refuses to run as root. If the tests run as root, it runs with this user and group ID instead.
const UNPRIVILEGED_ID: u32 = 65_534;
const SETTINGS: [&str; 7] = [
    "--listen_addresses=127.0.0.1",
    "--unix_socket_directories=",
    "--wal_level=logical",
    "--fsync=off",
    "--jit=off",
    "--timezone=UTC",
    "--log_min_messages=fatal",
];

/// A server with the user and database `postgres`, and no password. It stops when this value is dropped.
pub struct PostgresServer {
    server: Option<Server>,
    pooler: Option<Server>,
    port: u16,
    dir: TempDir,
}

impl PostgresServer {
    /// Starts the server and waits until it accepts queries.
    pub fn start() -> Result<Self> {
        let what = || "preparing the directory of PostgreSQL".to_owned();
        let dir = TempDir::with_prefix("millstream-postgres-").context(what)?;
        if dir.path().metadata().context(what)?.uid() == 0 {
            std::os::unix::fs::chown(&dir, Some(UNPRIVILEGED_ID), Some(UNPRIVILEGED_ID)).context(what)?;
        }
        let options = [
            "--auth=trust",
            "--username=postgres",
            "--encoding=UTF8",
            "--locale=C",
            "--no-sync",
        ];
        output(program("initdb", dir.path())?.args(options))?;
        let mut server = Self {
            server: None,
            pooler: None,
            port: free_ports(1)?[0],
            dir,
        };
        server.restart().map(|()| server)
    }

    /// Restarts the server with the same data and port. A running server is first stopped without a checkpoint.
    pub fn restart(&mut self) -> Result<()> {
        self.stop();
        let child = program("postgres", self.dir.path())?
            .arg(format!("--port={}", self.port))
            .args(SETTINGS)
            .spawn();
        let child = child.context(|| "starting PostgreSQL".to_owned())?;
        self.server = Some(Server::watch_until_ready("PostgreSQL", child, self.port, START_LIMIT)?);
        // The port opens before recovery ends.
        let start = Instant::now();
        while self.sql("").is_err() && start.elapsed() < START_LIMIT {
            std::thread::sleep(Duration::from_millis(100));
        }
        self.sql("").map(drop)
    }

    /// Starts PgBouncer in transaction mode, and returns its port. It requires `password` from the user `postgres`.
    pub fn start_pooler(&mut self, password: &str) -> Result<u16> {
        let port = free_ports(1)?[0];
        let settings = format!(
            "[databases]\npostgres = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
             unix_socket_dir =\npool_mode = transaction\nauth_type = scram-sha-256\nauth_file = data/users.txt\n",
            self.port
        );
        self.write_file("pgbouncer.ini", settings.as_bytes())?;
        self.write_file("users.txt", format!("\"postgres\" \"{password}\"\n").as_bytes())?;
        let child = program("/usr/sbin/pgbouncer", self.dir.path())?
            .args(["--quiet", "data/pgbouncer.ini"])
            .spawn();
        let child = child.context(|| "starting PgBouncer".to_owned())?;
        self.pooler = Some(Server::watch_until_ready("PgBouncer", child, port, START_LIMIT)?);
        Ok(port)
    }

    /// Stops the server with `pg_ctl`, because SIGKILL alone would leak shared memory.
    fn stop(&mut self) {
        if let Ok(mut control) = program("pg_ctl", self.dir.path()) {
            let _ = control.args(["stop", "--mode=immediate"]).output();
        }
        self.server = None;
    }

    /// Writes a file of the data directory, such as `pg_hba.conf` or `server.key`.
    pub fn write_file(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = self.dir.path().join("data").join(name);
        let write = || {
            let owner = self.dir.path().metadata()?;
            fs::write(&path, content)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
            std::os::unix::fs::chown(&path, Some(owner.uid()), Some(owner.gid()))
        };
        write().context(|| format!("writing {}", path.display()))
    }

    /// Returns the port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Runs statements in one session. Returns a line per row, with `|` between columns.
    pub fn sql(&self, statements: &str) -> Result<String> {
        let script = self.dir.path().join("script.sql");
        let script = fs::write(&script, statements).and_then(|()| fs::File::open(&script));
        let script = script.context(|| "writing an SQL script".to_owned())?;
        let address = format!("postgresql://postgres@127.0.0.1:{}/postgres", self.port);
        output(
            program("psql", self.dir.path())?
                .args(["-XqAt", "-vON_ERROR_STOP=1", &address])
                .stdin(script),
        )
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Returns a command that runs as the owner of `dir`, without the user's `PG*` variables.
fn program(name: &str, dir: &Path) -> Result<Command> {
    // Debian installs the server programs in `/usr/lib/postgresql/VERSION/bin`, which is not on the `PATH`.
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let folders = versions.map(|version| version.path().join("bin"));
    let folder: Option<PathBuf> = folders.filter(|bin| bin.join("initdb").exists()).max();
    let owner = dir.metadata().context(|| format!("reading {}", dir.display()))?;
    let mut command = Command::new(folder.unwrap_or_default().join(name));
    command
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("PGDATA", "data");
    command
        .current_dir(dir)
        .uid(owner.uid())
        .gid(owner.gid())
        .stdin(Stdio::null());
    Ok(command)
}

fn output(command: &mut Command) -> Result<String> {
    let what = format!("running {}", command.get_program().display());
    let output = command.output().context(|| what.clone())?;
    if !output.status.success() {
        let source = String::from_utf8_lossy(&output.stderr).into();
        return Err(HarnessError::Failed { what, source });
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
