//! TLS with rustls: the trusted certificates and the client's own.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{error::Error, io};

use millstream::connect::ConnectError;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use rustls::{ClientConfig, RootCertStore};

/// The PEM files that the parameters of a URL name. Each connection reads them again, so renewal needs no restart.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TlsFiles {
    /// The trusted certificates. The default is those of the system.
    pub(crate) ca: Option<PathBuf>,
    /// The client's certificate chain.
    pub(crate) certificate: Option<PathBuf>,
    /// The client's private key, without a password.
    pub(crate) key: Option<PathBuf>,
}

impl TlsFiles {
    pub(crate) const PARAMETERS: [&str; 3] = ["ca_file", "cert_file", "key_file"];

    /// Applies a parameter, and returns whether it is known. The spellings of libpq and RabbitMQ work too.
    pub(crate) fn set(&mut self, name: &str, path: String) -> bool {
        let file = match name {
            "ca_file" | "sslrootcert" | "cacertfile" => &mut self.ca,
            "cert_file" | "sslcert" | "certfile" => &mut self.certificate,
            "key_file" | "sslkey" | "keyfile" => &mut self.key,
            _ => return false,
        };
        *file = Some(path.into());
        true
    }

    /// Returns a configuration that verifies the server's certificate and host name.
    pub(crate) fn client_config(&self) -> Result<Arc<ClientConfig>, ConnectError> {
        let provider =
            millstream::internal::crypto_provider().map_err(|error| ConnectError::fatal(error.to_string()))?;
        let failed = |error: rustls::Error| ConnectError::fatal(format!("cannot set up TLS: {error}"));
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(failed)?.with_root_certificates(self.roots()?);
        let config = match self.identity()? {
            Some((chain, key)) => builder.with_client_auth_cert(chain, key).map_err(failed)?,
            None => builder.with_no_client_auth(),
        };
        Ok(Arc::new(config))
    }

    /// Returns the CA certificates, for a client that does not accept a whole configuration.
    pub(crate) fn ca_certificates(&self) -> Result<Vec<CertificateDer<'static>>, ConnectError> {
        match &self.ca {
            Some(path) => certificates(path),
            None => Ok(rustls_native_certs::load_native_certs().certs),
        }
    }

    fn roots(&self) -> Result<RootCertStore, ConnectError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.ca_certificates()?);
        if roots.is_empty() {
            return Err(ConnectError::fatal(
                "found no usable CA certificate; name a PEM file with the URL's parameter `ca_file`",
            ));
        }
        Ok(roots)
    }

    fn identity(&self) -> Result<Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>, ConnectError> {
        match (&self.certificate, &self.key) {
            (None, None) => Ok(None),
            (Some(certificate), Some(path)) => {
                // The parser's error can quote the file.
                let key = PrivateKeyDer::from_pem_slice(&read(path)?).map_err(|_| {
                    ConnectError::fatal(format!("{} has no unencrypted PEM private key", path.display()))
                })?;
                Ok(Some((certificates(certificate)?, key)))
            }
            _ => Err(ConnectError::fatal(
                "a client certificate needs both parameters of the URL, `cert_file` and `key_file`",
            )),
        }
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ConnectError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    let found = parsed.ok().filter(|found| !found.is_empty());
    found.ok_or_else(|| ConnectError::fatal(format!("{} has no PEM certificate", path.display())))
}

fn read(path: &Path) -> Result<Vec<u8>, ConnectError> {
    std::fs::read(path).map_err(|error| ConnectError::fatal(format!("cannot read {}: {error}", path.display())))
}

/// Returns whether a failed TLS negotiation is among the causes of `error`. A retry does not help against one.
pub(crate) fn is_tls_failure(error: &(dyn Error + 'static)) -> bool {
    if let Some(error) = error.downcast_ref::<rustls::Error>() {
        return *error != rustls::Error::DecryptError;
    }
    // For an `io::Error` or an `Arc`, `source()` skips the wrapped error and returns its cause. So unwrap both here.
    let cause: Option<&(dyn Error + 'static)> = if let Some(io) = error.downcast_ref::<io::Error>() {
        io.get_ref().map(|inner| inner as _)
    } else if let Some(shared) = error.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
        Some(&**shared)
    } else {
        error.source()
    };
    cause.is_some_and(is_tls_failure)
}
