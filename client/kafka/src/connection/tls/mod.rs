//! TLS with rustls. New connections use renewed certificate files without a restart.
mod config;
mod explain;
pub(super) mod files;
#[cfg(feature = "keystores")]
mod jks;
mod pem;
pub(crate) mod policy;
mod provider;
mod revocation;
mod store_types;
#[cfg(feature = "keystores")]
mod stores;
#[cfg(test)]
mod tests;
mod verify;

use std::{
    fs, io,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::SystemTime,
};

pub(crate) use explain::explain_tls_error;
use millstream_cluster::{
    Result,
    internal::{codes::TLS, log_throttle},
};
pub use provider::provider as crypto_provider;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{Properties, errors::fatal};

/// The length and modification time of each file.
type FileVersions = Vec<(u64, Option<SystemTime>)>;

/// The TLS configuration of a cluster's connections. Cheap to clone.
#[derive(Clone)]
pub(super) struct Tls {
    properties: Properties,
    loaded: Arc<Mutex<(FileVersions, Arc<ClientConfig>)>>,
}

impl Tls {
    pub(super) fn new(properties: &Properties) -> Result<Self> {
        // Read the versions first, so that a file that changes during the load is loaded again.
        let versions = file_versions(&properties.tracking_copy());
        let config = config::load(properties).map_err(|message| fatal(TLS, message))?;
        Ok(Self {
            properties: properties.clone(),
            loaded: Arc::new(Mutex::new((versions, config))),
        })
    }

    fn current_config(&self) -> Arc<ClientConfig> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let versions = file_versions(&self.properties);
        if versions != loaded.0 {
            match config::load(&self.properties) {
                Ok(config) => {
                    tracing::info!("reloaded the TLS certificates");
                    *loaded = (versions, config);
                }
                // For example, the certificate has been replaced but its key has not.
                Err(message) => {
                    if let Some(left_out) = log_throttle::left_out(&message) {
                        tracing::warn!(left_out, "{message}; using the previous TLS certificates");
                    }
                }
            }
        }
        loaded.1.clone()
    }

    pub(super) async fn handshake(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(self.current_config()).connect(name, stream).await
    }
}

/// Returns the versions of the certificate files. It follows symbolic links, which Kubernetes uses to replace a secret.
fn file_versions(properties: &Properties) -> FileVersions {
    let locations = files::LOCATIONS
        .into_iter()
        .filter_map(|name| properties.non_empty(name));
    let paths = locations.flat_map(|path| match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).collect(),
        Err(_) => vec![PathBuf::from(path)],
    });
    paths
        .flat_map(fs::metadata)
        .map(|file| (file.len(), file.modified().ok()))
        .collect()
}
