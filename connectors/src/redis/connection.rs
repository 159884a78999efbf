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
/// The codes and the texts of errors that only a cluster returns.
const CLUSTER_ERRORS: [&str; 6] = [
    "ASK",
    "CLUSTERDOWN",
    "CROSSSLOT",
    "MOVED",
    "Can not run script on cluster",
    "SELECT is not allowed in cluster",
];
/// Precedes the command's name in a `NOPERM` error that is not about a key.
pub(super) const COMMAND_DENIED: &str = "no permissions to run the";

pub(super) struct Connection {
    client: MultiplexedConnection,
    endpoint: Endpoint,
    _task: ConnectionTask,
}

impl Connection {
    /// Opens the socket itself, because the client's own TLS accepts only the process-wide crypto provider.
    pub(super) async fn open(server: &Server) -> Result<Self, ConnectError> {
        let endpoint = server.endpoint()?;
        let database: u32 = match endpoint.path.as_str() {
            "" => 0,
            path => path
                .parse()
                .map_err(|_| ConnectError::fatal(format!("{endpoint}: the path must be the number of a database")))?,
        };
        let attempt = async {
            let (settings, socket) = (settings(endpoint), socket::connect(endpoint, |_| Ok(())).await?);
            let config = AsyncConnectionConfig::new().set_response_timeout(Some(RESPONSE_TIMEOUT));
            let opened = MultiplexedConnection::new_with_config(&settings, socket, config).await;
            let (client, driver) = opened.map_err(|error| classify(endpoint, &error))?;
            let mut connection = Self {
                client,
                endpoint: endpoint.clone(),
                _task: ConnectionTask::spawn(driver),
            };
            // The client's own `SELECT` loses the error code, so a busy server would look like a wrong setting.
            if database != 0 {
                connection.query::<()>(redis::cmd("SELECT").arg(database)).await?;
            }
            Ok(connection)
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

fn settings(endpoint: &Endpoint) -> RedisConnectionInfo {
    let mut settings = RedisConnectionInfo::default();
    if let Some(user) = &endpoint.user {
        // Without a password, the client would skip the login and act as the default user.
        settings = settings.set_username(user).set_password("");
    }
    if let Some(password) = &endpoint.password {
        settings = settings.set_password(password);
    }
    settings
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
        detail[..quote.unwrap_or(detail.len())].trim_end_matches(',')
    );
    match code {
        _ if TRANSIENT_ERROR_CODES.contains(&code) || detail.starts_with("max number of clients") => {
            ConnectError::unavailable(message)
        }
        "NOPERM" if message.ends_with(COMMAND_DENIED) => ConnectError::fatal(format!(
            "{endpoint} returned {code} {detail}; allow it with ACL SETUSER"
        )),
        "NOAUTH" | "WRONGPASS" => {
            ConnectError::fatal(format!("{message} Set the password in the URL or in REDIS_PASSWORD"))
        }
        _ if CLUSTER_ERRORS
            .iter()
            .any(|text| code == *text || detail.starts_with(text)) =>
        {
            ConnectError::fatal(format!("{message}; Redis Cluster is not supported"))
        }
        _ => ConnectError::fatal(message),
    }
}
