//! Brokers in containers. The interface exists without the cargo feature `containers`, so that its callers are the same
//! code in every build, and only this crate needs a type check with that feature.
use crate::{Result, ServerConfig};

/// The containers of one cluster, which are removed on drop. Brokers are numbered from zero.
pub trait Containers: Send + Sync {
    /// Returns the `host:port` of each broker.
    fn addresses(&self) -> Vec<String>;
    /// Starts a stopped broker, without waiting until it responds.
    fn start_broker(&mut self, index: usize) -> Result<()>;
    /// Shuts a broker down gracefully.
    fn stop_broker(&mut self, index: usize) -> Result<()>;
    /// Kills a broker with SIGKILL.
    fn kill_broker(&mut self, index: usize) -> Result<()>;
    /// Pauses or resumes a broker.
    fn freeze(&mut self, index: usize, pause: bool) -> Result<()>;
}

/// Starts a cluster, without waiting until it responds. Returns `None` without the cargo feature `containers`.
#[cfg_attr(not(feature = "containers"), expect(unused_variables, reason = "nothing is started"))]
pub fn start_containers(config: &ServerConfig) -> Result<Option<Box<dyn Containers>>> {
    #[cfg(feature = "containers")]
    return Ok(Some(Box::new(crate::docker::ContainerCluster::start(config)?)));
    #[cfg(not(feature = "containers"))]
    Ok(None)
}
