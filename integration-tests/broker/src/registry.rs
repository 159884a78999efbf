//! Apicurio Registry on loopback. It also implements the Confluent Schema Registry API.
use std::process::{Command, Stdio};
use std::time::Duration;

use super::error::{Context, HarnessError, Result};
use super::jars::registry_libs;
use super::ports::free_ports;
use super::server::Server;

/// Start-up takes three seconds on an idle machine.
const START_LIMIT: Duration = Duration::from_secs(120);

/// An in-memory schema registry. It stops when this value is dropped or the test process exits.
pub struct RegistryServer {
    _server: Server,
    port: u16,
}

impl RegistryServer {
    /// Starts the registry and waits until it accepts connections. The first call downloads about 100 MB.
    ///
    /// # Errors
    /// Fails if Java or Maven is missing, or the registry does not start.
    pub fn start() -> Result<Self> {
        let libs = registry_libs()?;
        let port = free_ports(1)?[0];
        let jar = std::fs::read_dir(&libs)
            .context(|| format!("looking into {}", libs.display()))?
            .filter_map(|file| Some(file.ok()?.path()))
            .find(|path| path.to_string_lossy().ends_with("-runner.jar"))
            .ok_or_else(|| HarnessError::Missing(format!("there is no program in {}", libs.display())))?;
        let child = Command::new("java")
            .args(["-Xmx256m", "-jar"])
            .arg(jar)
            .env("QUARKUS_HTTP_HOST", "127.0.0.1")
            .env("QUARKUS_HTTP_PORT", port.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| {
                HarnessError::Missing(format!("a JDK is needed for the schema registry: java: {error}"))
            })?;
        let _server = Server::watch_until_ready("the schema registry", child, port, START_LIMIT)?;
        Ok(Self { _server, port })
    }

    /// Returns the URL of the Confluent-compatible API.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}/apis/ccompat/v6", self.port)
    }
}
