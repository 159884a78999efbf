//! Opens a session, and classifies the broker's errors.

use std::fmt;
use std::net::Shutdown;
use std::time::Duration;

use fe2o3_amqp::connection::{ConnectionHandle, OpenError};
use fe2o3_amqp::sasl_profile::SaslProfile;
use fe2o3_amqp::session::SessionHandle;
use fe2o3_amqp::types::definitions::{self, AmqpError, ErrorCondition};
use fe2o3_amqp::types::primitives::{Array, Symbol};
use fe2o3_amqp::types::sasl::SaslCode;
use fe2o3_amqp::{Connection, Session};
use millstream::connect::ConnectError;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::endpoint::Endpoint;
use crate::socket;
use crate::tls::is_tls_failure;

/// How long the broker may take to respond, or stay silent.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// How long the broker may take to confirm that a connection is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(super) struct Queue {
    endpoint: Endpoint,
    pub(super) name: String,
    /// The message size limit, initially from the URL. ActiveMQ Classic does not announce the broker's limit. It simply
    /// closes the connection when a message exceeds that limit.
    pub(super) max_message_bytes: Option<u64>,
}

/// A connection with its session. Dropping it closes the connection.
pub(super) struct Channel {
    pub(super) session: SessionHandle<()>,
    pub(super) connection: ConnectionHandle<()>,
    _in_use: oneshot::Sender<()>,
}

/// Shuts a socket down after its channel is dropped. The client would keep it open while a silent broker owes a response.
fn close_after(dropped: oneshot::Receiver<()>, stream: &TcpStream) -> std::io::Result<()> {
    let socket = SockRef::from(stream).try_clone()?;
    tokio::spawn(async move {
        let _ = dropped.await;
        tokio::time::sleep(CLOSE_TIMEOUT).await;
        socket.shutdown(Shutdown::Both)
    });
    Ok(())
}

impl Queue {
    pub(super) fn new(endpoint: Endpoint, name: String) -> Result<Self, ConnectError> {
        let limit = endpoint.parameter("max_message_bytes").map(str::parse::<u64>);
        let problem = if matches!(limit, Some(Ok(0) | Err(_))) {
            "`max_message_bytes` must be a positive number"
        } else if !endpoint.path.is_empty() {
            "the URL must not have a path"
        } else if endpoint.user.is_some() != endpoint.password.is_some() {
            "give both a user and a password, or neither"
        } else if name.is_empty() || name.contains("://") && !name.starts_with("queue://") {
            // A topic would drop its messages while no source is connected.
            "the name must be that of a queue"
        } else {
            return Ok(Self {
                endpoint,
                name,
                max_message_bytes: limit.and_then(Result::ok),
            });
        };
        Err(ConnectError::fatal(format!(
            "cannot use ActiveMQ at {endpoint}: {problem}"
        )))
    }

    /// Returns the `queue` capability, without which Artemis treats an address as a topic.
    pub(super) fn capabilities() -> Array<Symbol> {
        Array(vec![Symbol::new("queue")])
    }

    pub(super) async fn connect(&self) -> Result<Channel, ConnectError> {
        let profile = match (self.endpoint.user.clone(), self.endpoint.password.clone()) {
            (Some(username), Some(password)) => SaslProfile::Plain { username, password },
            _ => SaslProfile::Anonymous,
        };
        let (_in_use, dropped) = oneshot::channel();
        let socket = socket::connect(&self.endpoint, |stream| close_after(dropped, stream));
        let socket = self.with_timeout(socket).await??;
        let builder = Connection::builder()
            .container_id(format!("millstream-{}", uuid::Uuid::new_v4()))
            .hostname(self.endpoint.host.as_str())
            .idle_time_out(TIMEOUT.as_millis() as u32)
            .sasl_profile(profile);
        let opened = self.with_timeout(Box::pin(builder.open_with_stream(socket))).await?;
        let mut connection = opened.map_err(|error| self.classify_open_error(error))?;
        let session = self.with_timeout(Session::begin(&mut connection)).await?;
        let session = session.map_err(|error| self.connection_error(error))?;
        Ok(Channel {
            session,
            connection,
            _in_use,
        })
    }

    pub(super) async fn with_timeout<T>(&self, call: impl Future<Output = T>) -> Result<T, ConnectError> {
        let result = tokio::time::timeout(TIMEOUT, call).await;
        result.map_err(|_| self.connection_error(format_args!("no response within {TIMEOUT:?}")))
    }

    pub(super) fn connection_error(&self, cause: impl fmt::Display) -> ConnectError {
        ConnectError::unavailable(format!("the connection to {self} failed: {cause}"))
    }

    /// Classifies a broker error. Reports only its condition, because the description can quote a message.
    pub(super) fn classify_broker_error(&self, error: &definitions::Error) -> ConnectError {
        let advice = match error.condition {
            ErrorCondition::AmqpError(AmqpError::UnauthorizedAccess) => "check the user's password and permissions",
            ErrorCondition::AmqpError(AmqpError::NotFound | AmqpError::ResourceDeleted) => "create the queue",
            _ => return self.connection_error(format_args!("{:?}", error.condition)),
        };
        ConnectError::fatal(format!("{self} responded with {:?}; {advice}", error.condition))
    }

    fn classify_open_error(&self, error: OpenError) -> ConnectError {
        let advice = match &error {
            OpenError::RemoteClosedWithError(error) => return self.classify_broker_error(error),
            OpenError::SaslError {
                code: SaslCode::Auth | SaslCode::SysPerm,
                ..
            } => "authentication failed; check the user and the password",
            OpenError::NotImplemented(_) => {
                "the broker does not offer this login; it may need a user and a password, or none"
            }
            OpenError::ProtocolHeaderMismatch(_) => "the port does not speak AMQP 1.0; check it and the URL's scheme",
            // In TLS 1.3, a client certificate is rejected after the handshake.
            OpenError::Io(cause) if is_tls_failure(cause) => "TLS failed; check `cert_file` and `key_file`",
            _ => return self.connection_error(error),
        };
        ConnectError::fatal(format!("cannot connect to {self}: {advice}"))
    }
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActiveMQ queue {} at {}", self.name, self.endpoint)
    }
}
