//! A connection to Redis, and the classification of its errors.

use std::time::Duration;

use millstream::connect::ConnectError;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, FromRedisValue, Pipeline, RedisConnectionInfo, RedisError};
use tokio::task::JoinHandle;

use crate::endpoint::{Endpoint, Server, UrlFormat};
use crate::{socket, task::ConnectionTask, tls::is_tls_failure};

pub(super) const URL_FORMAT: UrlFormat = UrlFormat {
    system: "Redis",
    schemes: &[("redis", 6379, false), ("rediss", 6379, true)],
    variables: ["REDIS_USERNAME", "REDIS_PASSWORD"],
    parameters: &[],
};
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The errors of a server that is starting, full, busy or failing over.
const TRANSIENT_ERROR_CODES: [&str; 8] = [
    "BUSY",
    "LOADING",
    "MASTERDOWN",
    "MISCONF",
    "NOREPLICAS",
    "OOM",
    "READONLY",
    "UNBLOCKED",
];

pub(super) struct Connection {
    client: MultiplexedConnection,
    endpoint: Endpoint,
    _task: ConnectionTask,
}

impl Connection {
    /// Opens the socket itself, because the client's own TLS accepts only the process-wide crypto provider.
    pub(super) async fn open(server: &Server) -> Result<Self, ConnectError> {
        let endpoint = server.endpoint()?;
        let attempt = async {
            let (settings, socket) = (settings(endpoint)?, socket::connect(endpoint).await?);
            let config = AsyncConnectionConfig::new().set_response_timeout(Some(RESPONSE_TIMEOUT));
            let opened = MultiplexedConnection::new_with_config(&settings, socket, config).await;
            let (client, driver) = opened.map_err(|error| classify(endpoint, &error))?;
            Ok(Self {
                client,
                endpoint: endpoint.clone(),
                _task: ConnectionTask::spawn(driver),
            })
        };
        server.connect(attempt).await
    }

    pub(super) async fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, ConnectError> {
        let result = command.query_async(&mut self.client).await;
        result.map_err(|error| classify(&self.endpoint, &error))
    }

    pub(super) async fn query_pipeline<T: FromRedisValue>(&mut self, commands: &Pipeline) -> Result<T, ConnectError> {
        let result = commands.query_async(&mut self.client).await;
        result.map_err(|error| classify(&self.endpoint, &error))
    }

    /// Sends the commands in a background task, which returns `None` on an error and ends with the connection.
    pub(super) fn spawn_query<T: FromRedisValue + Send + 'static>(&self, commands: Pipeline) -> JoinHandle<Option<T>> {
        let mut client = self.client.clone();
        tokio::spawn(async move { commands.query_async(&mut client).await.ok() })
    }

    /// Returns whether the stream exists, and fails if its key has another type.
    pub(super) async fn has_stream(&mut self, name: &str) -> Result<bool, ConnectError> {
        match self.query::<String>(redis::cmd("TYPE").arg(name)).await?.as_str() {
            "stream" => Ok(true),
            "none" => Ok(false),
            other => Err(self.fatal(&format!("the key {name} is a {other}, not a stream"))),
        }
    }

    pub(super) fn fatal(&self, reason: &str) -> ConnectError {
        ConnectError::fatal(format!("{}: {reason}", self.endpoint))
    }
}

fn settings(endpoint: &Endpoint) -> Result<RedisConnectionInfo, ConnectError> {
    let mut settings = RedisConnectionInfo::default();
    if !endpoint.path.is_empty() {
        let database = endpoint.path.parse::<u32>();
        let invalid = |_| ConnectError::fatal(format!("{endpoint}: the path must be the number of a database"));
        settings = settings.set_db(database.map_err(invalid)?.into());
    }
    if let Some(user) = &endpoint.user {
        // Without a password, the client would skip the login and act as the default user.
        settings = settings.set_username(user).set_password("");
    }
    if let Some(password) = &endpoint.password {
        settings = settings.set_password(password);
    }
    Ok(settings)
}

fn classify(endpoint: &Endpoint, error: &RedisError) -> ConnectError {
    if is_tls_failure(error) {
        return ConnectError::fatal(format!(
            "{endpoint}: TLS failed: {error}; check the certificates in the URL"
        ));
    }
    if error.is_io_error() {
        return ConnectError::unavailable(format!("{endpoint}: {error}"));
    }
    // A transaction reports the errors of its commands together.
    let errors = error.clone().into_server_errors();
    let first = errors
        .as_ref()
        .and_then(|errors| errors.first())
        .map(|(_, first)| first);
    let (code, detail) = first.map_or((error.code(), error.detail()), |e| (Some(e.code()), e.details()));
    let Some(code) = code else {
        return ConnectError::fatal(format!("{endpoint}: {}; is it a Redis server?", error.category()));
    };
    // Cut the error text at the first quotation. Redis quotes keys and arguments, including the password of AUTH.
    let detail = detail.unwrap_or_default();
    let quote = [" '", " `", " script:"]
        .iter()
        .filter_map(|start| detail.find(start))
        .min();
    let message = format!(
        "{endpoint} returned {code} {}",
        &detail[..quote.unwrap_or(detail.len())]
    );
    match code {
        _ if TRANSIENT_ERROR_CODES.contains(&code) || detail.starts_with("max number of clients") => {
            ConnectError::unavailable(message)
        }
        "NOAUTH" | "WRONGPASS" => {
            ConnectError::fatal(format!("{message} Set the password in the URL or in REDIS_PASSWORD"))
        }
        "ASK" | "CLUSTERDOWN" | "CROSSSLOT" | "MOVED" => {
            ConnectError::fatal(format!("{message}; Redis Cluster is not supported"))
        }
        _ => ConnectError::fatal(message),
    }
}
