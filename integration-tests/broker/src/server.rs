//! Server processes that do not outlive their test.
use std::process::Child;
use std::time::Duration;

use super::error::{Context, HarnessError, Result};
use super::ports::wait_until_open;
use super::process::Watchdog;

/// A server process that stops when this value is dropped or the test process exits.
pub(crate) struct Server {
    pub(crate) child: Child,
    _watchdog: Watchdog,
}

impl Server {
    /// Takes ownership of a newly started server.
    pub(crate) fn watch(child: Child) -> std::io::Result<Self> {
        let _watchdog = Watchdog::watch(child.id())?;
        Ok(Self { child, _watchdog })
    }

    /// Takes ownership of a newly started server and waits until it accepts connections.
    ///
    /// # Errors
    /// Fails if the server exits or does not accept connections in time.
    pub(crate) fn watch_until_ready(name: &'static str, child: Child, port: u16, limit: Duration) -> Result<Self> {
        let mut server = Self::watch(child).context(|| format!("starting the watchdog of {name}"))?;
        match wait_until_open(port, Some(&mut server.child), limit) {
            Ok(()) => Ok(server),
            Err(reason) => Err(HarnessError::Server { server: name, reason }),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
