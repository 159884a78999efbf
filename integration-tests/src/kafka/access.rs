//! Connection settings for applications under test.
use std::{fs, sync::Arc};

use millstream::{
    Client, KafkaStreams, KafkaStreamsBuilder,
    cluster::{self, kafka::KafkaCluster},
};
use millstream_test_broker::{Context, Result};
use tempfile::TempDir;

/// The name of the file that holds the client properties, for programs that take `--properties FILE`.
const SETTINGS: &str = "client.properties";

/// A bootstrap address and client properties. A test that connects its applications with these settings runs unchanged
/// on a cluster with TLS and SASL (see [`Security`](super::Security)).
#[derive(Clone, Debug, Default)]
pub struct Access {
    bootstrap: String,
    properties: Vec<(String, String)>,
    /// The directory of the files that the properties refer to, such as the CA certificate.
    files: Option<Arc<TempDir>>,
}

impl Access {
    /// Returns the settings for plaintext brokers without authentication.
    pub fn plain(bootstrap: impl Into<String>) -> Self {
        Self {
            bootstrap: bootstrap.into(),
            ..Self::default()
        }
    }

    /// Returns the settings for secured brokers. `files` holds the files that the properties refer to, and lives as
    /// long as any clone of the result.
    pub(super) fn secured(bootstrap: &str, properties: Vec<(String, String)>, files: Arc<TempDir>) -> Result<Self> {
        let lines = properties.iter().map(|(name, value)| format!("{name}={value}\n"));
        let settings = files.path().join(SETTINGS);
        fs::write(&settings, lines.collect::<String>()).context(|| format!("writing {}", settings.display()))?;
        Ok(Self {
            bootstrap: bootstrap.to_owned(),
            properties,
            files: Some(files),
        })
    }

    /// Returns the bootstrap servers, as `host:port,...`.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// Returns the client connection properties.
    pub fn properties(&self) -> &[(String, String)] {
        &self.properties
    }

    /// Returns a builder for an application on the cluster.
    pub fn application(&self, application_id: &str) -> KafkaStreamsBuilder {
        let builder = KafkaStreams::builder(application_id).bootstrap_servers(&*self.bootstrap);
        let properties = self.properties.iter();
        properties.fold(builder, |builder, (name, value)| builder.property(name, value))
    }

    /// Connects with the same settings as an application.
    ///
    /// # Errors
    /// When the properties are invalid.
    pub fn connect(&self) -> cluster::Result<KafkaCluster> {
        KafkaCluster::connect(&self.bootstrap, &self.properties)
    }

    /// Connects with the given client and additional properties.
    ///
    /// # Errors
    /// When the properties are invalid.
    pub fn connect_with(&self, client: Client, more: &[(&str, &str)]) -> cluster::Result<KafkaCluster> {
        let more = more.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
        let all: Vec<_> = self.properties.iter().cloned().chain(more).collect();
        KafkaCluster::connect_with(client, &self.bootstrap, &all)
    }

    /// Returns the connection arguments for the command-line tool and the examples.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = vec!["--bootstrap".to_owned(), self.bootstrap.clone()];
        if let Some(files) = &self.files {
            let settings = files.path().join(SETTINGS);
            arguments.extend(["--properties".to_owned(), settings.display().to_string()]);
        }
        arguments
    }
}
