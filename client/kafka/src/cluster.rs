//! [`Cluster`] for real brokers. The selected [`Client`] handles records and transactions; the `wire` client always
//! handles groups, offsets and topics.
use std::sync::Arc;

use millstream_cluster::{
    Admin, Cluster, GroupAdmin, Result,
    internal::{ClassicMember, Consumer, ConsumerConfig, GroupClient, Producer, ProducerConfig, Throttling, Waker},
};

use crate::{
    connection::{
        Properties, Settings, Shared,
        errors::fatal,
        is_prefixed_credential, reserved,
        table::{Effect, effect},
        token::SaslTokens,
    },
    consumer::{self, NativeConsumer},
    producer::{self, NativeProducer},
    wire::WireClient,
};
#[cfg(feature = "rdkafka")]
use crate::{
    connection::{binary_store, tls_policy},
    rdkafka::Librdkafka,
};

/// The client that consumes and produces records.
///
/// Group and admin connections always use the native client.
///
/// # TLS restrictions
///
/// - `ssl.enabled.protocols` and `ssl.protocol` (the highest version) accept `TLSv1.2` and `TLSv1.3`. With librdkafka,
///   a value that excludes either is rejected.
/// - `ssl.cipher.suites` with IANA names restricts TLS 1.2 and 1.3, and needs the native client. Both clients accept
///   OpenSSL names, which restrict only TLS 1.2. Expressions such as `HIGH:!aNULL` are rejected; list the suites.
/// - `ssl.curves.list` and `ssl.crl.location` apply to both clients. The native client reads version 2 CRLs in PEM for
///   each new connection. It checks only the broker's certificate, whose issuer needs an unexpired CRL.
/// - `ssl.sigalgs.list`, `ssl.engine.*`, and custom or FIPS providers are rejected. Install a rustls `CryptoProvider`
///   instead.
/// - `ssl.ca.certificate.stores` must be `Root`. For other certificates, use `ssl.ca.location`.
///
/// # Certificates and keys
///
/// A client certificate may be X.509 version 1. A broker certificate is rejected if it is version 1 or has only a
/// common name. Reissue it with `openssl x509 -req ... -extfile <(echo subjectAltName=DNS:HOST)`.
///
/// A PEM key is rejected if it is encrypted with `PBE-SHA1-3DES` or has a `Proc-Type` header. Convert it with
/// `openssl pkcs8 -topk8 -v2 aes-256-cbc -in OLD -out NEW`.
///
/// The content of a Java keystore determines its format, so `ssl.*store.type` is not needed. A keystore must hold
/// exactly one key. A JKS key may have its own `ssl.key.password`, and a JKS truststore needs no password.
///
/// The native client reloads changed CA, certificate and key files before it opens a connection. While they are
/// unreadable or do not match, it logs a warning and keeps the previous ones.
///
/// # Logins
///
/// Before the first successful connection, a rejected login, client secret or certificate fails immediately. After it,
/// the native client logs a warning and retries, and fails once the same broker has rejected it for 5 minutes. An
/// unreachable token endpoint or a missing token file is retried like an unreachable broker. Errors include the
/// server's reason, unless it repeats the secret. A missing or expired Kerberos ticket is retried too, and so is a
/// login that Amazon MSK rejects with `Too many connects`.
///
/// All connections share one `OAUTHBEARER` token, which is renewed before it expires. If renewal fails, the current
/// token is used while it is valid. HTTPS requests honour `HTTPS_PROXY`; redirects are not followed. A token file is
/// cached for at most a minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Client {
    /// The native client. It is the default, and available in every build.
    Native,
    /// librdkafka. It requires the feature `rdkafka`, and is selected automatically if a property such as
    /// `ssl.providers` needs it.
    Rdkafka,
}

impl Client {
    /// Selects the default client for these properties: the native one, unless a property needs librdkafka.
    fn from_properties(properties: &[(String, String)]) -> Self {
        match only_for_librdkafka(properties) {
            Some(_) if cfg!(feature = "rdkafka") => Self::Rdkafka,
            _ => Self::Native,
        }
    }
}

/// Returns the default properties for Azure Event Hubs, if `bootstrap` is one of its addresses. Event Hubs closes a
/// connection if a request exceeds 1,046,528 bytes, and silently drops a connection that is idle for 240 s.
fn event_hubs_defaults(bootstrap: &str) -> Vec<(String, String)> {
    if !bootstrap.to_ascii_lowercase().contains(".servicebus.") {
        return Vec::new();
    }
    let defaults = [("max.request.size", "1000000"), ("connections.max.idle.ms", "180000")];
    defaults.map(|(name, value)| (name.into(), value.into())).into()
}

#[cfg(feature = "rdkafka")]
fn uses_tls(properties: &Properties) -> bool {
    let protocol = properties.get("security.protocol").unwrap_or_default();
    protocol.to_ascii_uppercase().contains("SSL")
}

/// Returns the properties to pass to librdkafka, or fails if it cannot enforce them.
#[cfg(feature = "rdkafka")]
fn for_librdkafka(properties: &Properties) -> Result<Properties> {
    if let Some(name) = tls_policy::unsupported_by_librdkafka(properties).filter(|_| uses_tls(properties)) {
        let why = "librdkafka restricts neither TLS versions nor suites by their IANA names";
        return Err(fatal(
            0,
            format!("{name} cannot be enforced: {why}; use Client::Native"),
        ));
    }
    if let Some(name) = binary_store(properties).filter(|_| uses_tls(properties)) {
        return Err(fatal(
            0,
            format!("{name} is not a PEM file, which Client::Rdkafka needs; use Client::Native"),
        ));
    }
    let native_only = [
        "ssl.truststore.password",
        "ssl.keystore.password",
        "sasl.oauthbearer.header.urlencode",
    ];
    Ok(properties.without(|name| {
        let name = reserved::unprefixed_name(name);
        tls_policy::VERSIONS.contains(&name) || native_only.contains(&name)
    }))
}

fn only_for_librdkafka(properties: &[(String, String)]) -> Option<&str> {
    let mut names = properties.iter().map(|(name, _)| name.as_str());
    names.find(|name| effect(reserved::unprefixed_name(name)) == Some(Effect::NeedsLibrdkafka))
}

/// Returns why a property has no effect, if that deserves a warning.
fn reason_ignored(client: Client, name: &str, value: &str) -> Option<&'static str> {
    let unprefixed = reserved::unprefixed_name(name);
    // These formats are detected from the content of the store.
    let is_detected = matches!(unprefixed, "ssl.keystore.type" | "ssl.truststore.type")
        && matches!(value.trim().to_ascii_uppercase().as_str(), "PEM" | "JKS" | "PKCS12");
    Some(match (effect(unprefixed), client) {
        (Some(Effect::JavaOnly), _) if !is_detected => "only the Java client uses it",
        (Some(Effect::Librdkafka), Client::Native) => "only Client::Rdkafka uses it",
        (Some(Effect::Native(prefixes, ..)), Client::Native)
            if unprefixed != name && !prefixes.iter().any(|prefix| name.starts_with(prefix)) =>
        {
            "set it without the prefix"
        }
        _ => return None,
    })
}

/// The selected client and its settings. The settings of the other client are not validated.
#[derive(Clone)]
enum RecordClient {
    Native {
        consumers: Arc<Shared>,
        consumer_settings: consumer::Settings,
        producers: Arc<Shared>,
        producer_settings: producer::Settings,
    },
    #[cfg(feature = "rdkafka")]
    Rdkafka(Librdkafka),
}

/// A Kafka cluster. It is cheap to clone, and its clients can outlive it.
#[derive(Clone)]
pub struct KafkaCluster {
    records: RecordClient,
    wire: WireClient,
}
millstream_record::opaque_debug!(KafkaCluster);

impl KafkaCluster {
    /// Validates the properties. No connection is opened until a client is used.
    ///
    /// `bootstrap` is a comma-separated list of `host:port`. `properties` accepts librdkafka's names and their Java
    /// equivalents. A name with the prefix `consumer.` or `producer.` applies only to those clients. If Millstream
    /// reserves a property for itself, the error says why. If a property is unknown, the error suggests an alternative.
    /// A security setting either applies to every connection or is rejected.
    ///
    /// # Errors
    /// `Fatal` for a reserved, unknown or invalid property, an address without a port, unsupported or incomplete
    /// security settings, or an unreadable certificate.
    #[doc(alias = "bootstrap.servers")]
    pub fn connect(bootstrap: &str, properties: &[(String, String)]) -> Result<Self> {
        Self::open(None, bootstrap, properties, None)
    }

    /// Like [`Self::connect`], with a token provider for `sasl.mechanism=OAUTHBEARER`.
    ///
    /// # Errors
    /// As for [`Self::connect`].
    pub fn connect_with_tokens(bootstrap: &str, properties: &[(String, String)], tokens: SaslTokens) -> Result<Self> {
        Self::open(None, bootstrap, properties, Some(tokens))
    }

    /// Like [`Self::connect`], with an explicit client for records.
    ///
    /// # Errors
    /// As for [`Self::connect`]. Also `Fatal` if the client is not in this build or does not support a property.
    pub fn connect_with(client: Client, bootstrap: &str, properties: &[(String, String)]) -> Result<Self> {
        Self::open(Some(client), bootstrap, properties, None)
    }

    /// Implements the `connect` methods. Selects the client from the properties if `client` is `None`.
    #[doc(hidden)]
    pub fn open(
        client: Option<Client>,
        bootstrap: &str,
        properties: &[(String, String)],
        tokens: Option<SaslTokens>,
    ) -> Result<Self> {
        reserved::reject(properties)?;
        let client = client.unwrap_or_else(|| Client::from_properties(properties));
        check(client, properties)?;
        for (name, value) in properties {
            if let Some(why) = reason_ignored(client, name, value) {
                tracing::warn!("the client property {name} has no effect: {why}");
            }
        }
        let properties = Properties::read(&[&event_hubs_defaults(bootstrap), properties].concat())?;
        let native = properties.without(|name| client == Client::Rdkafka && is_prefixed_credential(name));
        let shared = Shared::start(Settings::new(bootstrap, &native, tokens)?)?;
        let records = match client {
            #[cfg(feature = "rdkafka")]
            Client::Rdkafka => RecordClient::Rdkafka(Librdkafka::new(bootstrap, for_librdkafka(&properties)?.pairs())?),
            _ => {
                let consumer_settings = consumer::Settings::from_properties(&properties)?;
                let timeout = |prefix| Settings::request_timeout_of(&properties, prefix);
                RecordClient::Native {
                    consumers: shared
                        .with_request_timeout(timeout("consumer.")?)
                        .waiting(consumer_settings.max_wait()),
                    consumer_settings,
                    producers: shared.with_request_timeout(timeout("producer.")?),
                    producer_settings: producer::Settings::from_properties(&properties)?,
                }
            }
        };
        Ok(Self {
            records,
            wire: WireClient::from_shared(shared),
        })
    }
}

fn check(client: Client, properties: &[(String, String)]) -> Result<()> {
    match client {
        Client::Rdkafka if cfg!(not(feature = "rdkafka")) => {
            let message = "this build has no librdkafka: enable the feature `rdkafka` of the crate `millstream`, or use \
                 Client::Native";
            Err(fatal(0, message.into()))
        }
        Client::Native => match only_for_librdkafka(properties) {
            Some(name) => {
                let message =
                    format!("{name} is understood by Client::Rdkafka only, which needs the feature `rdkafka`");
                Err(fatal(0, message))
            }
            None => Ok(()),
        },
        Client::Rdkafka => Ok(()),
    }
}

impl Cluster for KafkaCluster {
    fn consumer(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        self.consumer_of(&config.client_id, config, waker)
    }

    #[cfg_attr(
        not(feature = "rdkafka"),
        expect(unused_variables, reason = "only librdkafka names a group")
    )]
    fn consumer_of(&self, group_id: &str, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        match &self.records {
            #[cfg(feature = "rdkafka")]
            RecordClient::Rdkafka(librdkafka) => librdkafka.consumer(group_id, config, &self.wire, waker),
            RecordClient::Native {
                consumers,
                consumer_settings,
                ..
            } => Ok(Box::new(NativeConsumer::new(
                consumers.clone(),
                config,
                consumer_settings.clone(),
                waker,
            ))),
        }
    }

    #[cfg(feature = "rdkafka")]
    fn sampler_of(&self, group_id: &str, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        match &self.records {
            RecordClient::Rdkafka(librdkafka) => librdkafka.for_samples().consumer(group_id, config, &self.wire, waker),
            RecordClient::Native { .. } => self.consumer(config, waker),
        }
    }

    #[cfg_attr(
        not(feature = "rdkafka"),
        expect(unused_variables, reason = "only librdkafka names a group")
    )]
    fn listener_of(&self, group_id: &str, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Consumer>> {
        match &self.records {
            #[cfg(feature = "rdkafka")]
            RecordClient::Rdkafka(_) => self.consumer_of(group_id, config, waker),
            RecordClient::Native {
                consumers,
                consumer_settings,
                ..
            } => {
                let settings = consumer_settings.for_listener();
                let shared = consumers.waiting(settings.max_wait());
                Ok(Box::new(NativeConsumer::new(shared, config, settings, waker)))
            }
        }
    }

    /// librdkafka skips transaction markers silently, so they look like gaps.
    #[cfg(feature = "rdkafka")]
    fn gap_finder(&self, config: &ConsumerConfig, waker: Arc<dyn Waker>) -> Result<Option<Box<dyn Consumer>>> {
        let native = || NativeConsumer::new(self.wire.shared.clone(), config, consumer::Settings::default(), waker);
        Ok(matches!(self.records, RecordClient::Rdkafka(_)).then(|| Box::new(native()) as _))
    }

    fn producer(&self, config: &ProducerConfig, waker: Arc<dyn Waker>) -> Result<Box<dyn Producer>> {
        match &self.records {
            #[cfg(feature = "rdkafka")]
            RecordClient::Rdkafka(librdkafka) => librdkafka.producer(config, self.throttling(), waker),
            RecordClient::Native {
                producers,
                producer_settings,
                ..
            } => Ok(Box::new(NativeProducer::new(
                producers.clone(),
                config,
                producer_settings,
                waker,
            ))),
        }
    }

    fn group(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn GroupClient>> {
        Ok(Box::new(self.wire.group(client_id, group_id, waker)))
    }

    fn classic_member(&self, client_id: &str, group_id: &str, waker: Arc<dyn Waker>) -> Result<Box<dyn ClassicMember>> {
        Ok(Box::new(self.wire.classic_member(client_id, group_id, waker)))
    }

    fn admin(&self, client_id: &str) -> Result<Box<dyn Admin>> {
        Ok(Box::new(self.wire.admin(client_id)))
    }

    fn group_admin(&self, client_id: &str) -> Result<Box<dyn GroupAdmin>> {
        Ok(Box::new(self.wire.group_admin(client_id)))
    }

    fn throttling(&self) -> Throttling {
        self.wire.shared.settings.throttling.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::{Client, KafkaCluster, RecordClient};

    fn connect(client: Option<Client>, name: &str, value: &str) -> Result<Client, String> {
        let opened = KafkaCluster::open(client, "127.0.0.1:1", &[(name.into(), value.into())], None);
        let client = |cluster: KafkaCluster| match cluster.records {
            #[cfg(feature = "rdkafka")]
            RecordClient::Rdkafka(_) => Client::Rdkafka,
            RecordClient::Native { .. } => Client::Native,
        };
        opened.map(client).map_err(|error| error.message)
    }

    #[test]
    fn only_a_store_type_that_is_not_detected_causes_a_warning() {
        for name in ["ssl.keystore.type", "ssl.truststore.type"] {
            let warns = |value| super::reason_ignored(Client::Native, name, value).is_some();
            assert_eq!(
                ["PEM", "jks", "PKCS12", "PKCS11"].map(warns),
                [false, false, false, true]
            );
        }
    }

    /// This test opens no connection.
    #[test]
    fn event_hubs_has_a_lower_default_request_size() {
        let producer = |bootstrap, size: Option<&str>| {
            let properties = Vec::from_iter(size.map(|size| ("max.request.size".into(), size.into())));
            match KafkaCluster::connect(bootstrap, &properties).unwrap().records {
                RecordClient::Native { producer_settings, .. } => format!("{producer_settings:?}"),
                #[cfg(feature = "rdkafka")]
                RecordClient::Rdkafka(_) => unreachable!(),
            }
        };
        let (hubs, other) = ("shop.servicebus.invalid:9093", "127.0.0.1:1");
        assert_eq!(producer(hubs, None), producer(other, Some("1000000")));
        assert_eq!(producer(hubs, Some("1048576")), producer(other, None));
    }

    #[test]
    fn chosen_client_is_used_or_rejected_with_a_reason() {
        let chosen = connect(Some(Client::Native), "client.rack", "a");
        assert_eq!(chosen, Ok(Client::Native));
        let message = connect(Some(Client::Native), "ssl.cipher.suites", "AES").unwrap_err();
        assert!(
            message.contains("ssl.cipher.suites is understood by Client::Rdkafka only"),
            "{message}"
        );
        let refused = connect(None, "consumer.fetch.min.bytes", "canary").unwrap_err();
        assert!(
            refused.contains("fetch.min.bytes") && !refused.contains("canary"),
            "{refused}"
        );
        assert_eq!(connect(None, "client.rack", "a"), Ok(Client::Native));
        let selected = |name: &str| Client::from_properties(&[(name.into(), "a".into())]);
        assert_eq!(selected("ssl.crl.location"), Client::Native);
        assert_eq!(selected("ssl.providers") == Client::Rdkafka, cfg!(feature = "rdkafka"));
        #[cfg(not(feature = "rdkafka"))]
        {
            let message = connect(Some(Client::Rdkafka), "client.rack", "a").unwrap_err();
            assert!(message.contains("feature `rdkafka`"), "{message}");
        }
    }
}
