//! Connects to a cluster, looks up a topic, and classifies errors.

use std::fmt;
use std::time::Duration;

use base64::{Engine, prelude::BASE64_STANDARD};
use futures::{SinkExt, StreamExt};
use millstream::connect::ConnectError;
use millstream::prelude::async_trait;
use pulsar::authentication::Authentication;
use pulsar::error::{AuthenticationError, ConnectionError, ConsumerError, ProducerError, ServiceDiscoveryError};
use pulsar::message::{Codec, Message};
use pulsar::proto::{self, ServerError, command_get_topics_of_namespace::Mode};
use pulsar::{ConnectionRetryOptions, Error, OperationRetryOptions, TokioExecutor};
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use tokio_util::codec::Framed;

use crate::client_log::require_disabled;
use crate::endpoint::Endpoint;
use crate::socket;
use crate::tls::TlsFiles;

const TIMEOUT: Duration = Duration::from_secs(30);
/// How often a busy reader or writer looks for new partitions.
pub(super) const PARTITION_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_MAX_MESSAGE_BYTES: usize = 5 << 20;

#[derive(Clone, Debug)]
pub(super) struct Topic {
    endpoint: Endpoint,
    namespace: String,
    /// `persistent://tenant/namespace/topic`.
    name: String,
}

pub(super) struct Client {
    pub(super) pulsar: pulsar::Pulsar<TokioExecutor>,
    pub(super) topic: Topic,
    pub(super) max_message_bytes: usize,
}

impl Topic {
    pub(super) fn new(endpoint: Endpoint, name: &str) -> Result<Self, ConnectError> {
        let invalid = |problem: &str| ConnectError::fatal(format!("cannot use Pulsar at {endpoint}: {problem}"));
        let parts: Vec<_> = name.trim_start_matches("persistent://").split('/').collect();
        let (namespace, topic) = match parts[..] {
            [topic] if !topic.is_empty() => ("public/default".to_owned(), topic),
            [tenant, namespace, topic] if !parts.contains(&"") => (format!("{tenant}/{namespace}"), topic),
            _ => return Err(invalid("name a persistent topic as `tenant/namespace/topic`")),
        };
        if !endpoint.path.is_empty() {
            return Err(invalid("the URL must not have a path"));
        }
        if (endpoint.tls.iter()).any(|files| files.certificate.is_some() || files.key.is_some()) {
            return Err(invalid("its Rust client cannot send a client certificate; use a token"));
        }
        let logins = endpoint.parameters.len() + usize::from(endpoint.user.is_some());
        if logins > 1 || endpoint.user.is_some() != endpoint.password.is_some() {
            return Err(invalid(
                "give only one of `token`, `token_file`, or a user and a password",
            ));
        }
        Ok(Self {
            name: format!("persistent://{namespace}/{topic}"),
            namespace,
            endpoint,
        })
    }

    pub(super) async fn connect(&self) -> Result<Client, ConnectError> {
        let login = Login::from_endpoint(&self.endpoint);
        if login.is_some() {
            require_disabled("pulsar::connection", log::Level::Trace)?;
        }
        let handshake = tokio::time::timeout(TIMEOUT, self.handshake(login.as_ref())).await;
        let max_message_bytes =
            handshake.map_err(|_| self.connection_error(format_args!("no response within {TIMEOUT:?}")))??;
        // Client retries are minimal, because the runtime retries and reports each failure.
        let mut builder = pulsar::Pulsar::builder(self.endpoint.to_string(), TokioExecutor)
            .with_connection_retry_options(ConnectionRetryOptions {
                max_retries: 0,
                keep_alive: TIMEOUT,
                ..ConnectionRetryOptions::default()
            })
            .with_operation_retry_options(OperationRetryOptions {
                operation_timeout: TIMEOUT,
                retry_delay: Duration::from_millis(200),
                max_retries: Some(2),
            });
        if let Some(login) = login {
            builder = builder.with_auth_provider(Box::new(login));
        }
        if let Some(files) = &self.endpoint.tls {
            builder = builder.with_certificate_chain(prepare_tls(files)?);
        }
        Ok(Client {
            pulsar: builder.build().await.map_err(|error| self.error(&error))?,
            topic: self.clone(),
            max_message_bytes,
        })
    }

    /// Logs in on a separate connection, and returns the broker's maximum message size. The `pulsar` crate cannot do
    /// this: it discards that size, and it reports a wrong token or an untrusted certificate as a lost connection.
    async fn handshake(&self, login: Option<&Login>) -> Result<usize, ConnectError> {
        let command = proto::BaseCommand {
            r#type: proto::base_command::Type::Connect as i32,
            connect: Some(proto::CommandConnect {
                client_version: "millstream".into(),
                protocol_version: Some(12),
                auth_method_name: login.map(Login::auth_method_name),
                auth_data: login.map(Login::secret).transpose().map_err(ConnectError::fatal)?,
                ..Default::default()
            }),
            ..Default::default()
        };
        let mut frames = Framed::new(socket::connect(&self.endpoint, |_| Ok(())).await?, Codec);
        let sent = frames.send(Message { command, payload: None }).await;
        sent.map_err(|error| self.connection_error(error))?;
        let response = frames.next().await;
        let response = response
            .ok_or_else(|| self.connection_error("the server closed it; check the port and the URL's scheme"))?;
        let response = response.map_err(|error| self.connection_error(error))?.command;
        match (response.connected, response.error) {
            (Some(connected), _) => Ok((connected.max_message_size).map_or(DEFAULT_MAX_MESSAGE_BYTES, |n| n as usize)),
            (None, Some(error)) => Err(self.classify_broker_error(error.error())),
            (None, None) => Err(self.connection_error("the server sent an unexpected response")),
        }
    }

    pub(super) fn error(&self, error: &Error) -> ConnectError {
        server_error(error).map_or_else(|| self.connection_error(error), |code| self.classify_broker_error(code))
    }

    pub(super) fn connection_error(&self, cause: impl fmt::Display) -> ConnectError {
        ConnectError::unavailable(format!("the connection to {self} failed: {cause}"))
    }

    /// Classifies a broker error. Reports only its code, because the broker's text can quote a token.
    fn classify_broker_error(&self, code: ServerError) -> ConnectError {
        let failure = format!("{self} responded with {}", code.as_str_name());
        let advice = match code {
            ServerError::AuthenticationError => "check the token or the password",
            ServerError::AuthorizationError => "grant the role access to the topic",
            ServerError::TopicNotFound | ServerError::InvalidTopicName => {
                "create the topic and its namespace, or correct its name"
            }
            ServerError::SubscriptionNotFound => "create the subscription",
            ServerError::TopicTerminatedError => "use another topic",
            ServerError::IncompatibleSchema => {
                "the topic enforces a schema, but the sink publishes plain bytes; use a topic without a schema, or turn \
                 off `schemaValidationEnforced` for this one"
            }
            ServerError::NotAllowedError => "check the policies of the topic",
            ServerError::ConsumerBusy => {
                return ConnectError::unavailable(format!("{failure}: another consumer has the subscription"));
            }
            _ => return ConnectError::unavailable(failure),
        };
        ConnectError::fatal(format!("{failure}; {advice}"))
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pulsar topic {} at {}", self.name, self.endpoint)
    }
}

impl Client {
    /// Fails if the topic does not exist. Subscribing would create a misspelled topic and then wait forever.
    pub(super) async fn require_topic(&self) -> Result<(), ConnectError> {
        let Topic { namespace, name, .. } = &self.topic;
        let first_partition = format!("{name}-partition-0");
        let listed = self.pulsar.get_topics_of_namespace(namespace.clone(), Mode::Persistent);
        match listed.await {
            Ok(topics) if topics.contains(name) || topics.contains(&first_partition) => Ok(()),
            Ok(_) => Err(self.topic.classify_broker_error(ServerError::TopicNotFound)),
            // A role may be allowed to consume without being allowed to list.
            Err(error) if server_error(&error) == Some(ServerError::AuthorizationError) => Ok(()),
            Err(error) => Err(self.topic.error(&error)),
        }
    }

    /// Returns the topics that hold the messages, in the order of their partition numbers.
    pub(super) async fn partitions(&self) -> Result<Vec<String>, ConnectError> {
        let name = &self.topic.name;
        let count = self.pulsar.lookup_partitioned_topic_number(name).await;
        Ok(match count.map_err(|error| self.topic.error(&error))? {
            0 => vec![name.clone()],
            count => (0..count).map(|index| format!("{name}-partition-{index}")).collect(),
        })
    }
}

pub(super) fn server_error(error: &Error) -> Option<ServerError> {
    match error {
        Error::Connection(cause)
        | Error::Consumer(ConsumerError::Connection(cause))
        | Error::Producer(ProducerError::Connection(cause))
        | Error::ServiceDiscovery(ServiceDiscoveryError::Connection(cause)) => match cause {
            ConnectionError::PulsarError(code, _) => *code,
            _ => None,
        },
        Error::ServiceDiscovery(ServiceDiscoveryError::Query(code, _)) => *code,
        Error::Producer(ProducerError::Batch(cause)) => server_error(cause),
        _ => None,
    }
}

/// Returns the trusted certificates as PEM.
fn prepare_tls(files: &TlsFiles) -> Result<Vec<u8>, ConnectError> {
    // The client uses the process-wide crypto provider of rustls. It panics if none is installed and several are
    // compiled in.
    let _ = CryptoProvider::clone(files.client_config()?.crypto_provider()).install_default();
    let mut trusted = files.ca_certificates()?;
    // One unusable certificate of the system would fail every connection.
    trusted.retain(|der| RootCertStore::empty().add(der.clone()).is_ok());
    let blocks = trusted.iter().map(|der| BASE64_STANDARD.encode(der));
    let blocks = blocks.map(|text| format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n"));
    Ok(blocks.collect::<String>().into_bytes())
}

enum Login {
    Token(String),
    /// The path of a token file. It is read again for each authentication, so that the token can be renewed.
    TokenFile(String),
    Basic(String),
}

impl Login {
    fn from_endpoint(endpoint: &Endpoint) -> Option<Self> {
        if let (Some(user), Some(password)) = (&endpoint.user, &endpoint.password) {
            return Some(Self::Basic(format!("{user}:{password}")));
        }
        if let Some(path) = endpoint.parameter("token_file") {
            return Some(Self::TokenFile(path.into()));
        }
        let token = endpoint.parameter("token").map(str::to_owned);
        let token = token.or_else(|| std::env::var("PULSAR_TOKEN").ok());
        token.filter(|token| !token.is_empty()).map(Self::Token)
    }

    fn secret(&self) -> Result<Vec<u8>, String> {
        match self {
            Self::Token(secret) | Self::Basic(secret) => Ok(secret.clone().into_bytes()),
            // The path is not shown, because it may be a token that was given by mistake.
            Self::TokenFile(path) => match std::fs::read(path) {
                Ok(token) => Ok(token.trim_ascii().to_vec()),
                Err(error) => Err(format!("cannot read the `token_file` of the Pulsar URL: {error}")),
            },
        }
    }
}

#[async_trait]
impl Authentication for Login {
    fn auth_method_name(&self) -> String {
        match self {
            Self::Token(_) | Self::TokenFile(_) => "token".into(),
            Self::Basic(_) => "basic".into(),
        }
    }

    async fn initialize(&mut self) -> Result<(), AuthenticationError> {
        Ok(())
    }

    async fn auth_data(&mut self) -> Result<Vec<u8>, AuthenticationError> {
        self.secret().map_err(AuthenticationError::Custom)
    }
}
