//! Certificates, a user and ports for a cluster with TLS, SASL and an authorizer.
use std::{fs, path::PathBuf, sync::Arc};

use millstream_test_broker::{Context, HarnessError, Listener, Result, ServerConfig, Version, free_ports};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tempfile::TempDir;
use tokio_rustls::TlsAcceptor;

use super::Access;

/// If this environment variable is set, every test cluster has an authorizer, and applications connect with TLS and a
/// password. The test's own clients and Kafka's command-line tools still connect without authentication.
const SECURED_VARIABLE: &str = "MILLSTREAM_TEST_SECURED";

/// The name of the super user.
const ADMIN: &str = "admin";
/// The super user's password. It has characters that need escaping, but no comma, which Kafka's `StorageTool` rejects.
const PASSWORD: &str = "a=b;c d'e";

/// The kind of certificate that a broker presents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CertKind {
    /// Valid for `localhost` and signed by the CA that clients trust.
    Good,
    /// Expired years ago.
    Expired,
    /// Signed by an untrusted CA.
    Foreign,
    /// Self-signed.
    SelfSigned,
    /// Issued for another host.
    OtherHost,
}

/// The certificate files and ports that [`Self::secure`] configures. The files are deleted when this value, its clones
/// and the results of [`access`](Self::access) have all been dropped. Cloning is cheap.
#[derive(Clone)]
pub struct Security(Arc<Inner>);

struct Inner {
    dir: Arc<TempDir>,
    authority: CertifiedIssuer<'static, KeyPair>,
    /// The brokers' certificate and private key.
    certificate: String,
    listeners: Vec<Listener>,
    bootstrap: String,
}

impl Security {
    /// Generates certificates and allocates a port for each broker.
    ///
    /// # Errors
    /// When a file cannot be written or no port is free.
    pub fn new(brokers: usize) -> Result<Self> {
        let ports = free_ports(brokers)?.into_iter();
        Self::of_listeners("SASL_SSL", ports.map(|port| (port, port)))
    }

    /// Creates settings for brokers behind a proxy that [terminates](Self::acceptor) TLS, so the brokers use SASL
    /// without TLS. `ports` yields `(broker port, proxy port)` for each broker.
    ///
    /// # Errors
    /// When a file cannot be written.
    pub fn behind_proxy(ports: impl Iterator<Item = (u16, u16)>) -> Result<Self> {
        Self::of_listeners("SASL_PLAINTEXT", ports)
    }

    /// Generates the certificates. `ports` yields `(listening port, advertised port)` for each broker.
    fn of_listeners(protocol: &'static str, ports: impl Iterator<Item = (u16, u16)>) -> Result<Self> {
        let dir = TempDir::with_prefix("millstream-certificates-")
            .context(|| "creating a directory for certificates".to_owned())?;
        let listeners = ports.enumerate().map(|(broker, (port, advertised))| Listener {
            broker,
            name: "SECURE".to_owned(),
            protocol,
            port,
            advertised: format!("localhost:{advertised}"),
        });
        let listeners: Vec<Listener> = listeners.collect();
        let addresses: Vec<&str> = listeners.iter().map(|listener| &*listener.advertised).collect();
        let authority = authority("Millstream tests")?;
        let security = Self(Arc::new(Inner {
            certificate: certificate(&authority, CertKind::Good)?,
            authority,
            bootstrap: addresses.join(","),
            listeners,
            dir: Arc::new(dir),
        }));
        security.write("ca.pem", &security.0.authority.pem())?;
        Ok(security)
    }

    /// Returns whether `MILLSTREAM_TEST_SECURED` requests secured clusters.
    pub fn is_wanted() -> bool {
        std::env::var_os(SECURED_VARIABLE).is_some_and(|value| !value.is_empty())
    }

    /// Returns the super user's connection settings for brokers of this version.
    ///
    /// # Errors
    /// When its settings cannot be written.
    pub fn access(&self, version: Version) -> Result<Access> {
        // Versions with ZooKeeper store SCRAM credentials there, so the harness cannot create them before start-up.
        let mechanism = if version.has_zookeeper() {
            "PLAIN"
        } else {
            "SCRAM-SHA-512"
        };
        Access::secured(self.bootstrap(), self.admin(mechanism), Arc::clone(&self.0.dir))
    }

    /// Returns a TLS acceptor with the brokers' certificate, for a proxy.
    ///
    /// # Errors
    /// When the certificate is invalid.
    pub fn acceptor(&self) -> Result<TlsAcceptor> {
        let pem = self.0.certificate.as_bytes();
        let key = PrivateKeyDer::from_pem_slice(pem).map_err(certificate_error)?;
        let chain: Result<Vec<_>> = CertificateDer::pem_slice_iter(pem)
            .map(|one| one.map_err(certificate_error))
            .collect();
        let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls_graviola::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(certificate_error)?
            .with_no_client_auth()
            .with_single_cert(chain?, key)
            .map_err(certificate_error)?;
        Ok(TlsAcceptor::from(Arc::new(config)))
    }

    /// Returns the addresses of the listeners with TLS and SASL, as `host:port,...`.
    pub fn bootstrap(&self) -> &str {
        &self.0.bootstrap
    }

    /// Returns the path of the trusted CA certificate.
    pub fn authority(&self) -> PathBuf {
        self.0.dir.path().join("ca.pem")
    }

    /// Returns the super user's client properties. `mechanism` is PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512.
    pub fn admin(&self, mechanism: &str) -> Vec<(String, String)> {
        [
            ("security.protocol", "SASL_SSL"),
            ("ssl.ca.location", &self.authority().to_string_lossy()),
            ("sasl.mechanism", mechanism),
            ("sasl.username", ADMIN),
            ("sasl.password", PASSWORD),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
    }

    /// Writes a PEM file with a key and a certificate of this kind, and returns its path.
    ///
    /// # Errors
    /// When it cannot be generated or written.
    pub fn certificate(&self, kind: CertKind) -> Result<PathBuf> {
        self.write(&format!("{kind:?}.pem"), &certificate(&self.0.authority, kind)?)
    }

    fn write(&self, name: &str, text: &str) -> Result<PathBuf> {
        let path = self.0.dir.path().join(name);
        fs::write(&path, text).context(|| format!("writing {}", path.display()))?;
        Ok(path)
    }

    /// Adds an authorizer, and a TLS and SASL listener for each broker at [`Self::bootstrap`]. The default listener
    /// keeps full access, so that tests can inspect the cluster.
    #[must_use]
    pub fn secure(&self, mut config: ServerConfig) -> ServerConfig {
        for listener in &self.0.listeners {
            config = config.listener(listener.clone());
        }
        for (name, value) in self.broker_properties(config.version) {
            config = config.property(&name, value);
        }
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
            let user = format!("{mechanism}=[name={ADMIN},password={PASSWORD}]");
            config = config.format_argument("--add-scram".to_owned()).format_argument(user);
        }
        config
    }

    fn broker_properties(&self, version: Version) -> Vec<(String, String)> {
        let authorizer = if version.has_zookeeper() {
            "kafka.security.authorizer.AclAuthorizer"
        } else {
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        };
        // Pass the certificate inline, because Kafka 2.8 cannot load a PEM file with an unencrypted key.
        let certificate = self.0.certificate.replace('\n', "\\n");
        let login = |module: &str, options: &str| {
            format!("org.apache.kafka.common.security.{module}LoginModule required{options};")
        };
        let users = format!(" user_{ADMIN}=\"{PASSWORD}\"");
        let scram = login("scram.Scram", "");
        [
            ("listener.name.secure.ssl.keystore.type", "PEM"),
            ("listener.name.secure.ssl.keystore.certificate.chain", &certificate),
            ("listener.name.secure.ssl.keystore.key", &certificate),
            (
                "listener.name.secure.sasl.enabled.mechanisms",
                "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
            ),
            (
                "listener.name.secure.plain.sasl.jaas.config",
                &login("plain.Plain", &users),
            ),
            ("listener.name.secure.scram-sha-256.sasl.jaas.config", &scram),
            ("listener.name.secure.scram-sha-512.sasl.jaas.config", &scram),
            ("authorizer.class.name", authorizer),
            // Brokers, controllers and the test's own clients connect anonymously.
            ("super.users", &format!("User:ANONYMOUS;User:{ADMIN}")),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
    }
}

fn authority(name: &str) -> Result<CertifiedIssuer<'static, KeyPair>> {
    let mut parameters = CertificateParams::new(Vec::new()).map_err(certificate_error)?;
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().map_err(certificate_error)?;
    CertifiedIssuer::self_signed(parameters, key).map_err(certificate_error)
}

/// Generates a key and a certificate in PEM format.
fn certificate(signed_by: &CertifiedIssuer<'static, KeyPair>, kind: CertKind) -> Result<String> {
    let host = if kind == CertKind::OtherHost {
        "elsewhere.example"
    } else {
        "localhost"
    };
    let key = KeyPair::generate().map_err(certificate_error)?;
    let mut parameters = CertificateParams::new([host.to_owned()]).map_err(certificate_error)?;
    parameters.distinguished_name.push(DnType::CommonName, host);
    if kind == CertKind::Expired {
        parameters.not_before = date_time_ymd(2020, 1, 1);
        parameters.not_after = date_time_ymd(2021, 1, 1);
    }
    let signed = match kind {
        CertKind::SelfSigned => parameters.self_signed(&key),
        CertKind::Foreign => parameters.signed_by(&key, &*authority("Untrusted CA")?),
        _ => parameters.signed_by(&key, signed_by),
    };
    Ok(key.serialize_pem() + &signed.map_err(certificate_error)?.pem())
}

fn certificate_error(error: impl std::fmt::Display) -> HarnessError {
    HarnessError::Unsupported(format!("a certificate could not be made: {error}"))
}
