//! Connection settings from the user's properties: addresses, security and timeouts.
use std::{
    sync::{Arc, Mutex, Once},
    time::Duration,
};

use millstream_cluster::{Result, internal::Throttling};
use tokio::sync::Semaphore;

#[cfg(feature = "kerberos")]
use super::sasl::Kerberos;
use super::{
    Directory,
    errors::fatal,
    properties::Properties,
    rejections::Rejections,
    sasl::{Credentials, Hash, Mechanism, Sasl, Tokens, oauth},
    security,
    tls::Tls,
    token::SaslTokens,
};

/// The maximum number of concurrent connection attempts per cluster. After an outage all clients reconnect together,
/// and handshakes are expensive for brokers.
const MAX_CONCURRENT_CONNECTS: usize = 16;
/// The maximum idle time of a reused connection. Brokers close connections that have been idle for 10 minutes.
const MAX_IDLE: Duration = Duration::from_secs(540);
/// The default of `request.timeout.ms` for consumers and Produce requests, as in Java.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(30);
/// The default of `request.timeout.ms` for all other requests. A lost response must be retried well within
/// `startup_timeout` and the session of a streams group. The heartbeats of a classic group have a timeout of their own.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(10);

/// Addresses, credentials and timeouts. Cheap to clone.
#[derive(Clone)]
pub struct Settings {
    pub(crate) bootstrap: Vec<(String, u16)>,
    pub(crate) directory: Arc<Directory>,
    pub(super) tls: Option<Tls>,
    pub(super) sasl: Option<Sasl>,
    pub(super) connect_timeout: Duration,
    pub(super) request_timeout: Duration,
    /// How long a healthy broker may hold a request.
    pub(super) max_wait: Duration,
    pub(crate) produce_timeout: Duration,
    pub(super) max_idle: Duration,
    pub(super) connect_permits: Arc<Semaphore>,
    pub(super) rejections: Arc<Mutex<Rejections>>,
    pub(crate) throttling: Throttling,
    /// Logs that the brokers lack DescribeConfigs.
    pub(crate) describe_configs_warning: Arc<Once>,
}

/// Never shows credentials.
impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings")
            .field("bootstrap", &self.bootstrap)
            .field("tls", &self.tls.is_some())
            .field("sasl", &self.sasl.as_ref().map(|sasl| sasl.name()))
            .finish_non_exhaustive()
    }
}

impl Settings {
    /// Reads `security.protocol`, `sasl.*`, `ssl.*`, `socket.connection.setup.timeout.ms`, `request.timeout.ms` and
    /// `connections.max.idle.ms`, under librdkafka's or Java's names, and loads the certificates that they refer to.
    ///
    /// # Errors
    /// `Fatal` for an address without a port, an unknown property, unsupported or incomplete security settings, or an
    /// unreadable file.
    pub fn from_properties(bootstrap: &str, properties: &[(String, String)]) -> Result<Self> {
        Self::new(bootstrap, &Properties::read(properties)?, None)
    }

    pub(crate) fn new(bootstrap: &str, properties: &Properties, tokens: Option<SaslTokens>) -> Result<Self> {
        let properties = &properties.tracking_copy();
        let (encrypted, authenticated) = protocol(properties.get("security.protocol").unwrap_or("PLAINTEXT"))?;
        security::check(bootstrap, &properties.tracking_copy(), encrypted, authenticated)?;
        let addresses = bootstrap.split(',').map(str::trim).filter(|a| !a.is_empty());
        let bootstrap: Vec<_> = addresses.map(address).collect::<Result<_>>()?;
        let Some((host, _)) = bootstrap.first() else {
            let message = "no bootstrap server given; expected host:port, comma-separated";
            return Err(fatal(0, message.into()));
        };
        let has_tokens = tokens.is_some();
        let tls = encrypted.then(|| Tls::new(properties)).transpose()?;
        let sasl = authenticated.then(|| mechanism(properties, host, tokens)).transpose()?;
        if has_tokens && !matches!(sasl, Some(Mechanism::OauthBearer(_))) {
            tracing::warn!("sasl_tokens has no effect without a SASL security.protocol and sasl.mechanism=OAUTHBEARER");
        }
        security::warn_of_unused(properties);
        let idle = millis(properties, "connections.max.idle.ms")?;
        if idle.is_some_and(|idle| idle.is_zero() || idle > MAX_IDLE) {
            tracing::warn!("connections.max.idle.ms is limited to {}", MAX_IDLE.as_millis());
        }
        let idle = idle.filter(|idle| !idle.is_zero());
        let rebootstraps = !properties.is_set_to_other("metadata.recovery.strategy", "rebootstrap", "none");
        Ok(Self {
            directory: Arc::new(Directory::new(bootstrap.clone(), rebootstraps)),
            bootstrap,
            tls,
            sasl: sasl.map(Arc::new),
            rejections: Arc::default(),
            throttling: Throttling::default(),
            describe_configs_warning: Arc::new(Once::new()),
            connect_timeout: millis(properties, "socket.connection.setup.timeout.ms")?
                .unwrap_or(Duration::from_secs(5)),
            request_timeout: request_timeout(properties, "")?.unwrap_or(CONTROL_TIMEOUT),
            max_wait: Duration::ZERO,
            produce_timeout: request_timeout(properties, "producer.")?.unwrap_or(RECORDS_TIMEOUT),
            max_idle: idle.unwrap_or(MAX_IDLE).min(MAX_IDLE),
            connect_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_CONNECTS)),
        })
    }

    /// Returns the `request.timeout.ms` of consumers or producers. `prefix` is `consumer.` or `producer.`. A producer's
    /// default is `CONTROL_TIMEOUT`, because its Produce requests use the separate `produce_timeout`.
    pub(crate) fn request_timeout_of(properties: &Properties, prefix: &str) -> Result<Duration> {
        let default = if prefix == "producer." {
            CONTROL_TIMEOUT
        } else {
            RECORDS_TIMEOUT
        };
        Ok(request_timeout(properties, prefix)?.unwrap_or(default))
    }
}

fn request_timeout(properties: &Properties, prefix: &str) -> Result<Option<Duration>> {
    let value = properties.get_scoped(prefix, "request.timeout.ms");
    match value.map(|text| text.trim().parse::<u32>()) {
        None => Ok(None),
        Some(Ok(ms @ 1..)) => Ok(Some(Duration::from_millis(ms.into()))),
        Some(_) => Err(fatal(
            0,
            "invalid request.timeout.ms: expected a positive number of milliseconds".into(),
        )),
    }
}

/// Parses `security.protocol` into whether it uses TLS and whether it uses SASL.
fn protocol(name: &str) -> Result<(bool, bool)> {
    match name.trim().to_ascii_uppercase().as_str() {
        "PLAINTEXT" => Ok((false, false)),
        "SSL" => Ok((true, false)),
        "SASL_PLAINTEXT" => Ok((false, true)),
        "SASL_SSL" => Ok((true, true)),
        _ => {
            let message = "security.protocol is none of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL";
            Err(fatal(0, message.into()))
        }
    }
}

fn millis(properties: &Properties, name: &str) -> Result<Option<Duration>> {
    let parse = |text: &str| text.trim().parse().map(Duration::from_millis);
    let value = properties.get(name).map(parse).transpose();
    value.map_err(|_| fatal(0, format!("{name} is not a number of milliseconds")))
}

fn mechanism(properties: &Properties, host: &str, tokens: Option<SaslTokens>) -> Result<Mechanism> {
    let config_error = |message: &str| Err(fatal(0, message.into()));
    let name = properties.get("sasl.mechanism");
    let name = name.unwrap_or_default().trim().to_ascii_uppercase();
    let hash = match name.as_str() {
        "PLAIN" => None,
        "SCRAM-SHA-256" => Some(Hash::Sha256),
        "SCRAM-SHA-512" => Some(Hash::Sha512),
        "OAUTHBEARER" => {
            let source = oauth::source(properties, host, tokens).map_err(|message| fatal(0, message))?;
            return Ok(Mechanism::OauthBearer(Tokens::new(source)));
        }
        "GSSAPI" => return kerberos(properties),
        _ => {
            return config_error(
                "SASL needs sasl.mechanism: one of SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, OAUTHBEARER, GSSAPI",
            );
        }
    };
    let (Some(user), Some(password)) = (properties.get("sasl.username"), properties.get("sasl.password")) else {
        return config_error("SASL needs sasl.username and sasl.password, or sasl.jaas.config");
    };
    let (user, password) = (user.to_owned(), password.to_owned());
    Ok(match hash {
        Some(hash) => Mechanism::Scram(Credentials::new(hash, &user, &password)),
        None if user.contains('\0') || password.contains('\0') => {
            return config_error("SASL PLAIN credentials must not contain null characters");
        }
        None => Mechanism::Plain { user, password },
    })
}

#[cfg(feature = "kerberos")]
fn kerberos(properties: &Properties) -> Result<Mechanism> {
    let get = |name| properties.get(name).filter(|value| !value.is_empty());
    let is_found = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    if get("sasl.kerberos.keytab").is_some() && !is_found("KRB5_CLIENT_KTNAME") {
        let message = "sasl.kerberos.keytab: name the keytab in the environment variable KRB5_CLIENT_KTNAME, where \
             Kerberos itself looks for it";
        return Err(fatal(0, message.into()));
    }
    Ok(Mechanism::Gssapi(Kerberos {
        service: get("sasl.kerberos.service.name").unwrap_or("kafka").to_owned(),
        principal: get("sasl.kerberos.principal").map(str::to_owned),
    }))
}

#[cfg(not(feature = "kerberos"))]
fn kerberos(_: &Properties) -> Result<Mechanism> {
    let message = "sasl.mechanism=GSSAPI: this build does not support Kerberos; enable the feature `kerberos` of the \
         crate `millstream`, or use SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER";
    Err(fatal(0, message.into()))
}

fn address(text: &str) -> Result<(String, u16)> {
    let bad = || fatal(0, format!("bootstrap server {text:?} is not of the form host:port"));
    let text_without_protocol = text.rsplit("://").next().unwrap_or(text);
    let (host, port) = text_without_protocol.rsplit_once(':').ok_or_else(bad)?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    match port.parse() {
        Ok(port) if !host.is_empty() => Ok((host.into(), port)),
        _ => Err(bad()),
    }
}

#[cfg(test)]
mod tests {
    use super::Settings;

    fn settings(bootstrap: &str, properties: &[(&str, &str)]) -> Result<Settings, String> {
        Settings::from_properties(bootstrap, &crate::tests::owned(properties)).map_err(|error| error.message)
    }

    #[test]
    fn addresses_are_host_and_port() {
        let parsed = settings("a:1, [::1]:9092,PLAINTEXT://b:2", &[]).expect("valid input");
        assert_eq!(
            parsed.bootstrap,
            [("a".into(), 1), ("::1".into(), 9092), ("b".into(), 2)]
        );
        for bad in ["", "a", "a:", ":1", "a:x", "a:70000"] {
            assert!(settings(bad, &[]).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn incomplete_security_settings_name_the_missing_part() {
        let sasl = ("security.protocol", "sasl_plaintext");
        for (properties, part) in [
            (&[("security.protocol", "TLS")][..], "none of PLAINTEXT, SSL"),
            (&[sasl], "SASL needs sasl.mechanism"),
            (&[sasl, ("sasl.mechanism", "OAUTHBEARER")], "StreamsConfig::sasl_tokens"),
            (&[sasl, ("sasl.mechanism", "PLAIN")], "sasl.username and sasl.password"),
            (
                &[("security.protocol", "ssl"), ("ssl.ca.location", "/nowhere/ca.pem")],
                "/nowhere/ca.pem cannot be read",
            ),
            (
                &[("security.protocol", "ssl"), ("ssl.ca.pem", "canary")],
                "ssl.ca.pem: no certificate",
            ),
            (&[("security.protocol", "ssl"), ("ssl.key.pem", "canary")], "needs both"),
            (
                &[("connections.max.idle.ms", "soon")],
                "connections.max.idle.ms is not a number",
            ),
        ] {
            let message = settings("a:1", properties).expect_err(part);
            assert!(message.contains(part), "{message}");
            assert!(!message.contains("canary"), "{message}");
        }
    }

    #[cfg(not(feature = "kerberos"))]
    #[test]
    fn kerberos_requires_its_cargo_feature() {
        let sasl = [("security.protocol", "sasl_ssl"), ("sasl.mechanism", "GSSAPI")];
        let message = settings("a:1", &sasl).expect_err("it is not in this build");
        assert!(message.contains("feature `kerberos`"), "{message}");
    }

    #[cfg(feature = "kerberos")]
    #[test]
    fn keytab_must_be_set_in_the_environment() {
        let sasl = [("security.protocol", "sasl_ssl"), ("sasl.mechanism", "gssapi")];
        let shown = format!("{:?}", settings("a:1", &sasl).expect("valid input"));
        assert!(shown.contains("GSSAPI"), "{shown}");
        let keytab = [&sasl[..], &[("sasl.kerberos.keytab", "canary")]].concat();
        let message = settings("a:1", &keytab).expect_err("the property is never read");
        assert!(
            message.contains("KRB5_CLIENT_KTNAME") && !message.contains("canary"),
            "{message}"
        );
    }

    #[test]
    fn credentials_are_never_shown() {
        for mechanism in ["PLAIN", "SCRAM-SHA-512"] {
            let parsed = settings(
                "a:1",
                &[
                    ("security.protocol", "SASL_PLAINTEXT"),
                    ("sasl.mechanisms", mechanism),
                    ("sasl.username", "me"),
                    ("sasl.password", "hunter2"),
                ],
            )
            .expect("valid input");
            let shown = format!("{parsed:?}");
            assert!(shown.contains(mechanism) && !shown.contains("hunter2"), "{shown}");
        }
    }
}
