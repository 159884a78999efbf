//! A connection to RabbitMQ with one channel, and the classification of its errors.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::{io, net::Shutdown, sync::Arc};

use async_rs::TokioRuntime;
use lapin::options::QueueDeclareOptions;
use lapin::types::{FieldTable, ShortString};
use lapin::uri::{AMQPUri, SASLMechanism};
use lapin::{Channel, ConnectionProperties, ErrorKind, Queue};
use millstream::connect::ConnectError;
use socket2::{SockRef, Socket};
use tcp_stream::{AsyncTcpStream, RustlsConnector};

use super::relay;
use crate::endpoint::{Endpoint, Server, UrlFormat};
use crate::tls::is_tls_failure;

pub(super) const URL_FORMAT: UrlFormat = UrlFormat {
    system: "RabbitMQ",
    schemes: &[("amqp", 5672, false), ("amqps", 5671, true)],
    variables: ["AMQP_USER", "AMQP_PASSWORD"],
    parameters: &["auth_mechanism", "heartbeat"],
};
/// Shorter than the server's default. The server redelivers the unacknowledged messages of a dead consumer only after
/// that consumer has missed two heartbeats.
const HEARTBEAT_SECONDS: u16 = 10;

const ACCESS_REFUSED: u16 = 403;
const NOT_FOUND: u16 = 404;
const RESOURCE_LOCKED: u16 = 405;
const PRECONDITION_FAILED: u16 = 406;
const NOT_ALLOWED: u16 = 530;

/// A connection with one channel, closed on drop. Calls have no timeout: heartbeats detect a dead server, and a server
/// that is low on memory blocks publishers on purpose.
pub(super) struct Connection {
    pub(super) channel: Channel,
    pub(super) client: lapin::Connection,
    endpoint: Endpoint,
    /// A second handle of the client's socket.
    socket: Option<Socket>,
    /// A flag shared with the source. `drop` sets it if this connection has failed, so that the next consumer connects
    /// through the relay (see `for_consumer`). `None` for a connection that is relayed or does not consume.
    has_failed: Option<Arc<AtomicBool>>,
}

impl Drop for Connection {
    /// Shuts down the socket of a blocked client, which cannot send its close request. Otherwise each retry of a write
    /// would hold a thread and a batch until the server recovers.
    fn drop(&mut self) {
        if let Some(has_failed) = &self.has_failed {
            has_failed.fetch_or(!self.client.status().connected(), Relaxed);
        }
        if let Some(socket) = self.socket.as_ref().filter(|_| self.client.status().blocked()) {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

impl Connection {
    pub(super) async fn open(server: &Server) -> Result<Self, ConnectError> {
        Self::connect(server, false).await
    }

    /// Opens a consumer's connection. After any connection failure, later connections go through the [`relay`], which
    /// rewrites messages that the client cannot parse. The cause of the failure is not checked, because the client does
    /// not report it to every caller.
    pub(super) async fn for_consumer(server: &Server, has_failed: &Arc<AtomicBool>) -> Result<Self, ConnectError> {
        let is_relayed = has_failed.load(Relaxed);
        let mut connection = Self::connect(server, is_relayed).await?;
        connection.has_failed = (!is_relayed).then(|| has_failed.clone());
        Ok(connection)
    }

    /// Opens the socket itself, because the client's own TLS accepts only the process-wide crypto provider.
    async fn connect(server: &Server, is_relayed: bool) -> Result<Self, ConnectError> {
        let endpoint = server.endpoint()?;
        let uri = uri(endpoint).map_err(|reason| ConnectError::fatal(format!("{endpoint}: {reason}")))?;
        let tls = endpoint.tls.as_ref().map(|files| files.client_config()).transpose()?;
        let runtime = TokioRuntime::tokio_current();
        let attempt = async {
            let failed = |error: lapin::Error| classify(endpoint, &error);
            let mut socket = if is_relayed {
                relay::start(&runtime, crate::socket::connect(endpoint, |_| Ok(())).await?).await
            } else {
                let addresses = tokio::net::lookup_host((endpoint.host.as_str(), endpoint.port)).await;
                let addresses: Vec<_> = addresses.map_err(|error| failed(error.into()))?.collect();
                AsyncTcpStream::connect(&runtime, addresses).await
            };
            let handle = match &socket {
                Ok(AsyncTcpStream::Plain(plain)) => SockRef::from(plain.get_ref()).try_clone().ok(),
                _ => None,
            };
            if let Some(tls) = tls.filter(|_| !is_relayed) {
                let plain = socket.map_err(|error| failed(error.into()))?;
                socket = plain.into_rustls(&RustlsConnector::from(tls), &endpoint.host).await;
            }
            // `lapin` calls its connector on a separate thread, where a timeout could not cancel a connection attempt.
            // So the socket is connected in advance, and the connector only returns it.
            let socket = std::sync::Mutex::new(Some(socket.map_err(|error| failed(error.into()))?));
            let take = async move |_, _| {
                let socket = socket.lock().ok().and_then(|mut socket| socket.take());
                socket.ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected).into())
            };
            let properties = ConnectionProperties::default().with_connection_name("millstream".into());
            let client = lapin::Connection::connector(uri, runtime.clone(), take, properties).await;
            let client = client.map_err(failed)?;
            Ok(Self {
                channel: client.create_channel().await.map_err(failed)?,
                client,
                endpoint: endpoint.clone(),
                socket: handle,
                has_failed: None,
            })
        };
        server.connect(attempt).await
    }

    /// Returns the counts of an existing queue.
    pub(super) async fn inspect_queue(&self, name: &ShortString) -> Result<Queue, ConnectError> {
        let options = QueueDeclareOptions::default().passive();
        let queue = self.channel.queue_declare(name.clone(), options, FieldTable::default());
        queue.await.map_err(|error| self.classify(&error))
    }

    pub(super) fn name(&self, name: &str) -> Result<ShortString, ConnectError> {
        ShortString::try_new(name)
            .map_err(|_| ConnectError::fatal(format!("{}: the name {name} has more than 255 bytes", self.endpoint)))
    }

    pub(super) fn classify(&self, error: &lapin::Error) -> ConnectError {
        match error.kind() {
            ErrorKind::ParsingError(_) if self.has_failed.is_some() => {
                ConnectError::unavailable(format!("{} sent a message that the client cannot parse", self.endpoint))
            }
            _ => classify(&self.endpoint, error),
        }
    }
}

fn uri(endpoint: &Endpoint) -> Result<AMQPUri, &'static str> {
    let mut uri = AMQPUri::default();
    let user = &mut uri.authority.userinfo;
    user.username = endpoint.user.clone().unwrap_or("guest".into());
    user.password = endpoint.password.clone().unwrap_or("guest".into());
    if !endpoint.path.is_empty() {
        uri.vhost.clone_from(&endpoint.path);
    }
    let heartbeat = endpoint
        .parameter("heartbeat")
        .map_or(Ok(HEARTBEAT_SECONDS), str::parse);
    let heartbeat = heartbeat.ok().filter(|seconds| *seconds > 0);
    uri.query.heartbeat = Some(heartbeat.ok_or("`heartbeat` must be a positive number of seconds")?);
    uri.query.auth_mechanism = Some(match endpoint.parameter("auth_mechanism") {
        None | Some("plain") => SASLMechanism::Plain,
        Some("external") => SASLMechanism::External,
        Some(_) => return Err("`auth_mechanism` must be plain or external"),
    });
    Ok(uri)
}

fn classify(endpoint: &Endpoint, error: &lapin::Error) -> ConnectError {
    let response = match error.kind() {
        ErrorKind::ProtocolError(response) => response,
        ErrorKind::InvalidProtocolVersion(_) | ErrorKind::AuthProviderError(_) => {
            return ConnectError::fatal(format!("{endpoint}: {error}"));
        }
        ErrorKind::ParsingError(_) => {
            return ConnectError::fatal(format!(
                "{endpoint} sent an unreadable frame; check the port and the scheme"
            ));
        }
        _ if is_tls_failure(error) => {
            return ConnectError::fatal(format!(
                "{endpoint}: TLS failed: {error}; check the certificates in the URL"
            ));
        }
        _ => return ConnectError::unavailable(format!("{endpoint}: {error}")),
    };
    let text = response.get_message().as_str();
    // After "access to topic", the server quotes the routing key. Omit that part, because it may be a record's key.
    let redacted = text.split_inclusive("access to topic").next().unwrap_or_default();
    let message = format!("{endpoint} returned {redacted}");
    match response.get_id() {
        PRECONDITION_FAILED if text.contains("message size") => ConnectError::rejected(message),
        // RabbitMQ also uses this code while the node of a queue is down.
        NOT_FOUND if text.contains("- no ") => ConnectError::fatal(format!("{message}; declare it first")),
        ACCESS_REFUSED | RESOURCE_LOCKED => ConnectError::fatal(message),
        NOT_ALLOWED if !text.contains("limit") => ConnectError::fatal(message),
        _ => ConnectError::unavailable(message),
    }
}
