//! Registry client settings: URLs, credentials, TLS and timeouts.
use std::fs;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use millstream::prelude::BoxError;
use ureq::Agent;
use ureq::tls::{Certificate, ClientCert, PemItem, PrivateKey, RootCerts, TlsConfig, parse_pem};

use super::authorization::{Authorization, OAuth};
use super::rest::Rest;
use super::serializer::SerializerSettings;
use super::{RegistryError, Result, SchemaRegistry};

const URL: &str = "schema.registry.url";
const PREFIX: &str = "schema.registry.";

/// Configures a schema registry client. Created by [`SchemaRegistry::builder`].
#[derive(Clone)]
pub struct RegistryBuilder {
    addresses: String,
    authorization: Option<Authorization>,
    headers: Vec<(&'static str, String)>,
    serializer: SerializerSettings,
    ca_pem: Option<Vec<u8>>,
    /// The PEM-encoded client certificate chain and private key.
    identity: Option<(Vec<u8>, Vec<u8>)>,
    retry_timeout: Duration,
    timeout: Duration,
}
millstream::internal::dsl::opaque_debug!(RegistryBuilder);

impl RegistryBuilder {
    pub(super) fn new(addresses: &str) -> Self {
        Self {
            addresses: addresses.to_owned(),
            authorization: None,
            headers: Vec::new(),
            serializer: SerializerSettings::default(),
            ca_pem: None,
            identity: None,
            retry_timeout: Duration::from_secs(60),
            timeout: Duration::from_secs(10),
        }
    }

    /// Uses HTTP Basic authentication, as does a URL of the form `https://user:password@host`.
    #[must_use]
    pub fn basic_auth(mut self, user: &str, password: &str) -> Self {
        self.authorization = Some(Authorization::Fixed(basic_auth_header(&format!("{user}:{password}"))));
        self
    }

    /// Authenticates with a bearer token.
    #[must_use]
    pub fn bearer_token(mut self, token: &str) -> Self {
        self.authorization = Some(Authorization::Fixed(format!("Bearer {token}")));
        self
    }

    /// Calls `provide` before each request to obtain the bearer token, so that tokens can be renewed. If `provide`
    /// fails, the error is logged and the request is retried, as for an unreachable registry.
    #[must_use]
    pub fn bearer_token_provider(
        mut self,
        provide: impl Fn() -> std::result::Result<String, BoxError> + Send + Sync + 'static,
    ) -> Self {
        self.authorization = Some(Authorization::Provided(Arc::new(provide)));
        self
    }

    /// Sets `APPLICATION` in the subjects of state stores, `APPLICATION-TYPE-state`. Default: the running application.
    #[must_use]
    pub fn application_id(mut self, id: &str) -> Self {
        self.serializer.application_id = Some(id.to_owned());
        self
    }

    /// Trusts only these PEM-encoded CA certificates. Default: the operating system's trust store.
    #[must_use]
    pub fn ca_certificates(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.ca_pem = Some(pem.into());
        self
    }

    /// Sets the PEM-encoded client certificate chain and key for mutual TLS.
    #[must_use]
    pub fn certificate(mut self, chain: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        self.identity = Some((chain.into(), key.into()));
        self
    }

    /// Sets how long to retry an unreachable registry. Processing is blocked meanwhile. After the timeout, the task
    /// stops without calling an exception handler, so that a valid record is never skipped. Default: 1 min.
    #[must_use]
    pub fn retry_timeout(mut self, retry_timeout: Duration) -> Self {
        self.retry_timeout = retry_timeout;
        self
    }

    /// Sets the request timeout. Default: 10 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Creates the client without sending a request.
    ///
    /// # Errors
    /// Fails if a URL or certificate is invalid.
    pub fn build(self) -> Result<SchemaRegistry> {
        let mut authorization = self.authorization.clone();
        let mut addresses = Vec::new();
        for address in self.addresses.split(',').map(str::trim).filter(|a| !a.is_empty()) {
            let (address, user) = split_credentials(address)?;
            authorization = authorization.or(user.map(Authorization::Fixed));
            addresses.push(address);
        }
        if addresses.is_empty() {
            return Err(setting_error(
                URL,
                "an address is needed, for example http://localhost:8081",
            ));
        }
        let mut config = Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(Some(self.timeout))
            .user_agent("millstream");
        if addresses.iter().any(|address| address.starts_with("https:"))
            || authorization.as_ref().is_some_and(Authorization::needs_tls)
        {
            config = config.tls_config(self.tls()?);
        }
        let rest = Rest {
            agent: config.build().into(),
            addresses,
            authorization,
            headers: self.headers,
            current: AtomicUsize::new(0),
        };
        Ok(SchemaRegistry::new(Box::new(rest), self.retry_timeout, self.serializer))
    }

    fn tls(&self) -> Result<TlsConfig> {
        let provider =
            millstream::internal::crypto_provider().map_err(|error| RegistryError::Setting(error.to_string()))?;
        let roots = match &self.ca_pem {
            Some(pem) => certificates("the CA certificates of the schema registry", pem)?,
            None => {
                let found = rustls_native_certs::load_native_certs().certs;
                found
                    .iter()
                    .map(|found| Certificate::from_der(found).to_owned())
                    .collect()
            }
        };
        let mut tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(provider)
            .root_certs(RootCerts::Specific(Arc::new(roots)));
        if let Some((chain, key)) = &self.identity {
            let chain = certificates("the certificate for the schema registry", chain)?;
            let key = PrivateKey::from_pem(key).map_err(|_| {
                setting_error(
                    "the key for the schema registry",
                    "there is no private key in the PEM text",
                )
            })?;
            tls = tls.client_cert(Some(ClientCert::new_with_certs(&chain, key)));
        }
        Ok(tls.build())
    }

    pub(super) fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        settings: impl IntoIterator<Item = (K, V)>,
    ) -> Result<Self> {
        let mut builder = Self::new("");
        let (mut chain, mut key) = (None, None);
        let (mut oauth, mut use_oauth) = (OAuth::default(), false);
        for (name, value) in settings {
            let (name, value) = (name.as_ref().trim(), value.as_ref().trim());
            // Java registry clients accept the name with or without the prefix.
            match name.strip_prefix(PREFIX).unwrap_or(name) {
                "url" if name == URL => value.clone_into(&mut builder.addresses),
                "basic.auth.user.info" => builder.authorization = Some(Authorization::Fixed(basic_auth_header(value))),
                "bearer.auth.token" => builder = builder.bearer_token(value),
                "bearer.auth.logical.cluster" => builder.headers.push(("target-sr-cluster", value.to_owned())),
                "bearer.auth.identity.pool.id" => {
                    builder.headers.push(("Confluent-Identity-Pool-Id", value.to_owned()))
                }
                "bearer.auth.issuer.endpoint.url" => value.clone_into(&mut oauth.endpoint),
                "bearer.auth.client.id" => value.clone_into(&mut oauth.client_id),
                "bearer.auth.client.secret" => value.clone_into(&mut oauth.client_secret),
                "bearer.auth.scope" => oauth.scope = Some(value.to_owned()),
                "bearer.auth.credentials.source" if value == "OAUTHBEARER" => use_oauth = true,
                "basic.auth.credentials.source" | "bearer.auth.credentials.source" => {
                    check_credentials_source(name, value)?
                }
                "request.timeout.ms" if name.starts_with(PREFIX) => {
                    let time = value
                        .parse()
                        .map_err(|_| setting_error(name, "milliseconds are expected"))?;
                    builder.timeout = Duration::from_millis(time);
                }
                "ssl.ca.location" if name.starts_with(PREFIX) => builder.ca_pem = Some(read(name, value)?),
                "ssl.certificate.location" if name.starts_with(PREFIX) => chain = Some(read(name, value)?),
                "ssl.key.location" if name.starts_with(PREFIX) => key = Some(read(name, value)?),
                other if name.starts_with(PREFIX) && other.contains("store.") => {
                    let message = "Java keystores cannot be read: save the certificates as PEM and name the files in \
                         schema.registry.ssl.ca.location, .ssl.certificate.location and .ssl.key.location";
                    return Err(setting_error(name, message));
                }
                other if builder.serializer.set(other, value)? => {}
                _ if name.starts_with(PREFIX) => return Err(setting_error(name, "this setting is not known")),
                _ => {}
            }
        }
        builder.authorization = oauth.into_authorization(use_oauth)?.or(builder.authorization);
        builder.identity = match (chain, key) {
            (Some(chain), Some(key)) => Some((chain, key)),
            (None, None) => None,
            _ => {
                let message = "schema.registry.ssl.certificate.location and .ssl.key.location belong together";
                return Err(RegistryError::Setting(message.to_owned()));
            }
        };
        Ok(builder)
    }
}

fn check_credentials_source(name: &str, value: &str) -> Result<()> {
    if ["URL", "USER_INFO", "STATIC_TOKEN"].contains(&value) {
        return Ok(());
    }
    Err(setting_error(
        name,
        "only URL, USER_INFO, STATIC_TOKEN and OAUTHBEARER are supported",
    ))
}

pub(super) fn setting_error(name: &str, message: &str) -> RegistryError {
    RegistryError::Setting(format!("{name}: {message}"))
}

fn read(name: &str, path: &str) -> Result<Vec<u8>> {
    fs::read(path).map_err(|error| setting_error(name, &format!("{path}: {error}")))
}

pub(super) fn basic_auth_header(user: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(user))
}

fn certificates(what: &str, pem: &[u8]) -> Result<Vec<Certificate<'static>>> {
    let found: Vec<_> = parse_pem(pem)
        .filter_map(|item| match item {
            Ok(PemItem::Certificate(certificate)) => Some(certificate),
            _ => None,
        })
        .collect();
    if found.is_empty() {
        return Err(setting_error(what, "there is no certificate in the PEM text"));
    }
    Ok(found)
}

/// Splits a URL into the base URL without a trailing slash, and the `Authorization` header for its `user:password@`.
pub(super) fn split_credentials(address: &str) -> Result<(String, Option<String>)> {
    let plain = address.trim_end_matches('/');
    let Some((scheme, rest)) = plain
        .split_once("://")
        .filter(|(scheme, _)| ["http", "https"].contains(scheme))
    else {
        // The part before an `@` may be a password.
        let redacted = address.rsplit('@').next().unwrap_or_default();
        return Err(setting_error(
            URL,
            &format!("`{redacted}` does not begin with http:// or https://"),
        ));
    };
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let Some((user, host)) = host.rsplit_once('@') else {
        return Ok((plain.to_owned(), None));
    };
    let user = percent_encoding::percent_decode_str(user).decode_utf8_lossy();
    Ok((format!("{scheme}://{host}{path}"), Some(basic_auth_header(&user))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_credentials_are_sent_and_never_displayed() {
        let (address, user) = split_credentials("https://ann:p%40ss%2Fword@host:81/below/").unwrap_or_default();
        assert_eq!(address, "https://host:81/below");
        assert_eq!(user, Some(basic_auth_header("ann:p@ss/word")));
        let registry = SchemaRegistry::connect("http://ann:secret@one, http://two");
        assert_eq!(format!("{registry:?}"), "Ok(SchemaRegistry(\"http://one,http://two\"))");
        let wrong = split_credentials("ann:secret@host").map_err(|error| error.to_string());
        assert!(wrong.is_err_and(|error| !error.contains("secret")));
    }

    #[test]
    fn unknown_settings_are_reported_by_name() {
        let url = (URL, "http://localhost:1");
        let with_setting = |name, value| {
            let registry = SchemaRegistry::from_properties([url, (name, value)]);
            registry.map(|_| ()).map_err(|error| error.to_string())
        };
        assert_eq!(with_setting("basic.auth.user.info", "ann:secret"), Ok(()));
        assert_eq!(
            with_setting("schema.registry.basic.auth.user.info", "ann:secret"),
            Ok(())
        );
        assert_eq!(with_setting("ssl.truststore.location", "of the brokers"), Ok(()));
        for (name, value, expected_text) in [
            ("schema.registry.ssl.truststore.location", "a.jks", "as PEM"),
            ("schema.registry.colour", "red", "not known"),
            ("schema.registry.ssl.ca.location", "/not/there", "/not/there"),
            ("schema.registry.ssl.key.location", "Cargo.toml", "belong together"),
            ("basic.auth.credentials.source", "SASL_INHERIT", "only URL"),
        ] {
            let error = with_setting(name, value).err().unwrap_or_default();
            assert!(error.contains(expected_text), "{error}");
        }
    }
}
