//! TLS, by rustls: whom we believe, and who we are.
mod explain;
mod files;
mod pem;
pub(crate) mod policy;
mod provider;
mod revocation;
mod verify;

use std::{io, sync::Arc};

pub(crate) use explain::explained;
pub(crate) use files::Source;
use millstream_cluster::{Result, codes::TLS};
pub use provider::provider as crypto_provider;
use rustls::{ClientConfig, RootCertStore, client::Resumption, pki_types::ServerName};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
pub(crate) use verify::Check;

use super::{Properties, errors::fatal};

/// What is read from properties.
pub(super) struct Files<'a> {
    /// None: what the operating system trusts.
    pub(super) authorities: Option<Source<'a>>,
    /// Certificate and key of ours.
    pub(super) identity: Option<(Source<'a>, Source<'a>)>,
    pub(super) key_password: Option<&'a str>,
    /// The path of a file with certificate revocation lists.
    pub(super) revoked: Option<&'a str>,
    pub(super) check: Check,
}

/// How connections are secured. Cheap to clone.
#[derive(Clone)]
pub(super) struct Tls(TlsConnector);

impl Tls {
    pub(super) fn new(files: &Files<'_>, properties: &Properties) -> Result<Self> {
        let wrong = |message: String| fatal(TLS, message);
        if files.revoked.is_some() && files.check == Check::Nothing {
            return Err(wrong(
                "ssl.crl.location has no effect with enable.ssl.certificate.verification=false: remove one".into(),
            ));
        }
        let mut provider = Arc::unwrap_or_clone(provider::provider()?);
        let versions = policy::restrict(&mut provider, properties).map_err(wrong)?;
        let provider = Arc::new(provider);
        let (roots, trusted) = authorities(files).map_err(wrong)?;
        let revocation = |path| revocation::Revocation::new(path, Arc::new(roots.clone()), provider.clone());
        let verifier = verify::Verifier {
            revocation: files.revoked.map(revocation).transpose().map_err(wrong)?,
            roots,
            trusted,
            algorithms: provider.signature_verification_algorithms,
            check: files.check,
        };
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .map_err(|error| wrong(format!("TLS cannot be set up: {error}")))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match files.identity {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => {
                let chain = files::certificates(certificate).map_err(wrong)?;
                let key = files::key(key, files.key_password).map_err(wrong)?;
                let config = config.with_client_auth_cert(chain, key);
                config.map_err(|error| wrong(format!("the client certificate and key do not match: {error}")))?
            }
        };
        if files.revoked.is_some() {
            // A resumed session skips the verification of the certificate.
            config.resumption = Resumption::disabled();
        }
        Ok(Self(TlsConnector::from(Arc::new(config))))
    }

    pub(super) async fn secure(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        self.0.connect(name, stream).await
    }
}

type Authorities = (RootCertStore, Vec<rustls::pki_types::CertificateDer<'static>>);

fn authorities(files: &Files<'_>) -> std::result::Result<Authorities, String> {
    let mut roots = RootCertStore::empty();
    if files.check == Check::Nothing {
        return Ok((roots, Vec::new()));
    }
    let Some(source) = files.authorities else {
        let found = rustls_native_certs::load_native_certs();
        roots.add_parsable_certificates(found.certs);
        if roots.is_empty() {
            return Err(
                "this machine has no list of trusted CA certificates (Debian: package ca-certificates): \
                 install it, or set ssl.ca.location to a PEM file"
                    .into(),
            );
        }
        return Ok((roots, Vec::new()));
    };
    let trusted = files::certificates(source)?;
    roots.add_parsable_certificates(trusted.iter().cloned());
    match roots.is_empty() {
        true => Err("the trusted CA certificates cannot be read".into()),
        false => Ok((roots, trusted)),
    }
}
