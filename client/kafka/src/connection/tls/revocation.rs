//! Checks broker certificates against the certificate revocation lists of `ssl.crl.location`.
//!
//! As in librdkafka, the issuer of the broker's certificate must have a list that has not expired.
use std::sync::{Arc, Mutex, PoisonError};

use millstream_cluster::internal::log_throttle;
use rustls::{RootCertStore, client::WebPkiServerVerifier, crypto::CryptoProvider};

use super::pem::blocks;

#[derive(Debug)]
pub(super) struct Revocation {
    path: String,
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    latest: Mutex<Arc<WebPkiServerVerifier>>,
}

impl Revocation {
    pub(super) fn new(path: &str, roots: Arc<RootCertStore>, provider: Arc<CryptoProvider>) -> Result<Self, String> {
        Ok(Self {
            latest: Mutex::new(load(path, &roots, &provider)?),
            path: path.into(),
            roots,
            provider,
        })
    }

    /// Returns the verifier. It reloads the file each time, because revocation lists expire while the application runs.
    pub(super) fn verifier(&self) -> Arc<WebPkiServerVerifier> {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        match load(&self.path, &self.roots, &self.provider) {
            Ok(verifier) => *latest = verifier,
            Err(message) => {
                if let Some(left_out) = log_throttle::left_out(&message) {
                    tracing::warn!(left_out, "{message}; using its previous content");
                }
            }
        }
        latest.clone()
    }
}

fn load(
    path: &str,
    roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<WebPkiServerVerifier>, String> {
    let invalid_crl_error =
        |why: String| format!("ssl.crl.location: {path} is not a PEM file with version 2 CRLs: {why}");
    let text = std::fs::read_to_string(path).map_err(|error| invalid_crl_error(error.to_string()))?;
    let mut lists = blocks(&text).map_err(invalid_crl_error)?;
    lists.retain(|block| block.label == "X509 CRL");
    if lists.is_empty() {
        return Err(invalid_crl_error("it contains no CRL".into()));
    }
    WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone())
        .with_crls(lists.into_iter().map(|block| block.der.into()))
        .only_check_end_entity_revocation()
        .enforce_revocation_expiration()
        .build()
        .map_err(|error| invalid_crl_error(error.to_string()))
}
