//! A cluster of containers (image `apache/kafka`).
//!
//! Each broker's host port maps to the same container port, so that its address stays valid across restarts.
use std::process::{Command, Stdio};

use testcontainers::core::IntoContainerPort;
use testcontainers::runners::SyncRunner;
use testcontainers::{Container, ContainerRequest, GenericImage, ImageExt};

use crate::{Containers, Context, HarnessError, Result, ServerConfig, common_properties, free_ports};

const INTERNAL_PORT: u16 = 19_092;
const CONTROLLER_PORT: u16 = 9_093;

/// Containers of one cluster; removed on drop.
pub(crate) struct ContainerCluster {
    brokers: Vec<Container<GenericImage>>,
    ports: Vec<u16>,
}

impl ContainerCluster {
    pub(crate) fn start(config: &ServerConfig) -> Result<Self> {
        if !matches!(config.brokers, 1 | 3) {
            return Err(HarnessError::Unsupported(format!(
                "a cluster has 1 or 3 brokers, not {}",
                config.brokers
            )));
        }
        let ports = match config.first_port {
            Some(first) => (first..).take(config.brokers).collect(),
            None => free_ports(config.brokers)?,
        };
        // The first port is unique on this machine, so a network name that contains it is unique too.
        let network = format!("millstream-{}", ports.first().copied().unwrap_or_default());
        let mut brokers = Vec::with_capacity(ports.len());
        for (index, port) in ports.iter().enumerate() {
            brokers.push(
                request(config, &network, index, *port)
                    .start()
                    .context(|| "starting a container".to_owned())?,
            );
        }
        Ok(Self { brokers, ports })
    }

    fn broker(&self, index: usize) -> Result<&Container<GenericImage>> {
        let size = self.brokers.len();
        self.brokers
            .get(index)
            .ok_or_else(|| HarnessError::Unsupported(format!("no broker {index} of {size}")))
    }
}

impl Containers for ContainerCluster {
    fn addresses(&self) -> Vec<String> {
        self.ports.iter().map(|port| format!("127.0.0.1:{port}")).collect()
    }

    fn start_broker(&mut self, index: usize) -> Result<()> {
        self.broker(index)?
            .start()
            .context(|| "starting a container".to_owned())
    }

    fn stop_broker(&mut self, index: usize) -> Result<()> {
        self.broker(index)?.stop().context(|| "stopping a container".to_owned())
    }

    /// A stop timeout of zero makes the container runtime send SIGKILL.
    fn kill_broker(&mut self, index: usize) -> Result<()> {
        self.broker(index)?
            .stop_with_timeout(Some(0))
            .context(|| "killing a container".to_owned())
    }

    fn freeze(&mut self, index: usize, pause: bool) -> Result<()> {
        let verb = if pause { "pause" } else { "unpause" };
        let status = Command::new("docker")
            .args([verb, self.broker(index)?.id()])
            .stdout(Stdio::null())
            .status()
            .context(|| format!("docker {verb}"))?;
        if status.success() {
            Ok(())
        } else {
            Err(HarnessError::Unsupported(format!("docker {verb} ended with {status}")))
        }
    }
}

fn request(config: &ServerConfig, network: &str, index: usize, port: u16) -> ContainerRequest<GenericImage> {
    let name = |i: usize| format!("{network}-{}", i + 1);
    let voters: Vec<String> = (0..config.brokers)
        .map(|i| format!("{}@{}:{CONTROLLER_PORT}", i + 1, name(i)))
        .collect();
    let mut properties = common_properties(config);
    for (key, value) in [
        ("node.id", (index + 1).to_string()),
        ("controller.quorum.voters", voters.join(",")),
        (
            "listeners",
            format!(
                "PLAINTEXT://0.0.0.0:{port},INTERNAL://0.0.0.0:{INTERNAL_PORT},CONTROLLER://0.0.0.0:{CONTROLLER_PORT}"
            ),
        ),
        (
            "advertised.listeners",
            format!(
                "PLAINTEXT://127.0.0.1:{port},INTERNAL://{}:{INTERNAL_PORT}",
                name(index)
            ),
        ),
        (
            "listener.security.protocol.map",
            "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT".to_owned(),
        ),
        ("inter.broker.listener.name", "INTERNAL".to_owned()),
    ] {
        properties.insert(key.to_owned(), value);
    }
    // The caller waits for readiness later, because the first of three brokers is not ready until the second starts.
    let mut request = GenericImage::new("apache/kafka".to_owned(), config.version.to_string())
        .with_mapped_port(port, port.tcp())
        .with_network(network)
        .with_container_name(name(index))
        .with_env_var("CLUSTER_ID", "bWlsbHN0cmVhbS10ZXN0IQ")
        .with_env_var("KAFKA_HEAP_OPTS", format!("-Xmx{}m", config.heap_mib));
    for (key, value) in properties {
        request = request.with_env_var(environment_variable(&key), value);
    }
    request
}

/// Returns the image's environment variable for a broker property.
fn environment_variable(property: &str) -> String {
    format!(
        "KAFKA_{}",
        property
            .to_uppercase()
            .replace('_', "__")
            .replace('-', "___")
            .replace('.', "_")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_map_to_image_environment_variables() {
        assert_eq!(
            environment_variable("group.streams.session.timeout.ms"),
            "KAFKA_GROUP_STREAMS_SESSION_TIMEOUT_MS"
        );
        assert_eq!(environment_variable("a_b-c.d"), "KAFKA_A__B___C_D");
    }
}
