//! A connection to PostgreSQL, and the classification of its errors.

use std::{error::Error as _, fmt::Write, io, time::Duration};

use futures::future::{Either, select};
use millstream::connect::{ConnectError, ConnectErrorKind};
use rustls::ClientConfig;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_postgres::config::SslMode;
use tokio_postgres::error::DbError;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, Error, NoTls, Row, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::cancel::cancel;
use super::url::{self, Encryption};
use crate::endpoint::{Endpoint, Server};
use crate::tls::{TlsFiles, is_tls_failure};

/// How long a dropped connection tries to cancel its statement, before it closes its socket.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);
/// How the client library reports a server that declines TLS.
const NO_TLS: &str = "server does not support TLS";
/// PgBouncer reports all its errors as 08P01. These texts tell a wrong setting from an outage.
const POOLER_REJECTIONS: [&str; 7] = [
    "authentication failed",
    "does not exist",
    "login rejected",
    "no such database",
    "no such user",
    "SSL required",
    "unsupported startup parameter",
];

/// Cancels its running statement when dropped. A server that waits for a lock would not notice the closed socket.
pub(super) struct Connection {
    client: Client,
    endpoint: Endpoint,
    _in_use: oneshot::Sender<()>,
}

impl Connection {
    /// Connects to the first server that is available.
    pub(super) async fn open(servers: &[Server]) -> Result<Self, ConnectError> {
        // A mistyped standby must fail now, not at a failover.
        servers.iter().try_for_each(|server| server.endpoint().map(drop))?;
        let mut failures = Vec::new();
        for server in servers {
            match Self::open_host(server, servers.len() == 1).await {
                Err(error) if error.kind() == ConnectErrorKind::Unavailable => failures.push(error.to_string()),
                result => return result,
            }
        }
        Err(ConnectError::unavailable(failures.join("; ")))
    }

    async fn open_host(server: &Server, is_only_host: bool) -> Result<Self, ConnectError> {
        let endpoint = server.endpoint()?;
        let invalid = |reason| ConnectError::fatal(format!("{endpoint}: {reason}"));
        let config = url::config(endpoint, is_only_host).map_err(invalid)?;
        let (encryption, limit) = (
            url::encryption(endpoint).map_err(invalid)?,
            url::connect_timeout(endpoint).map_err(invalid)?,
        );
        let attempt = async {
            match encryption {
                Encryption::Disabled => Self::log_in_plain(endpoint, config).await,
                Encryption::Preferred => Self::log_in_either_way(endpoint, config).await,
                Encryption::Required(files) => Self::log_in_with_tls(endpoint, config, &files).await,
            }
        };
        server.connect_within(limit, attempt).await
    }

    async fn log_in_plain(endpoint: &Endpoint, mut config: Config) -> Result<Self, ConnectError> {
        Self::log_in(endpoint, config.ssl_mode(SslMode::Disable), NoTls, None).await
    }

    async fn log_in_with_tls(endpoint: &Endpoint, mut config: Config, files: &TlsFiles) -> Result<Self, ConnectError> {
        let tls = MakeRustlsConnect::new(ClientConfig::clone(&*files.client_config()?));
        Self::log_in(endpoint, config.ssl_mode(SslMode::Require), tls.clone(), Some(tls)).await
    }

    /// Tries plain text after any lasting failure, as libpq does. A local server often has a self-signed certificate.
    async fn log_in_either_way(endpoint: &Endpoint, config: Config) -> Result<Self, ConnectError> {
        let with_tls = match Self::log_in_with_tls(endpoint, config.clone(), &TlsFiles::default()).await {
            Err(error) if error.kind() == ConnectErrorKind::Fatal => error.to_string(),
            result => return result,
        };
        Self::log_in_plain(endpoint, config).await.map_err(|error| {
            let is_explained = with_tls.contains(NO_TLS) || with_tls == error.to_string();
            match error.kind() == ConnectErrorKind::Fatal && !is_explained {
                true => ConnectError::fatal(format!("{with_tls}. Without TLS: {error}")),
                false => error,
            }
        })
    }

    async fn log_in<T>(
        endpoint: &Endpoint,
        config: &Config,
        tls: T,
        cancel_tls: Option<MakeRustlsConnect>,
    ) -> Result<Self, ConnectError>
    where
        T: MakeTlsConnect<Socket>,
        T::Stream: Send + 'static,
    {
        let (client, driver) = config.connect(tls).await.map_err(|error| classify(endpoint, &error))?;
        let (token, (_in_use, dropped)) = (client.cancel_token(), oneshot::channel::<()>());
        let server = endpoint.clone();
        tokio::spawn(async move {
            let Either::Right((_, mut driver)) = select(driver, dropped).await else {
                return;
            };
            // Without its client, the driver ends as soon as no response is pending. The server ignores a cancel request
            // that overtakes its statement, so it is repeated.
            let end_statement = async {
                for delay_ms in [10, 100, 1000, 3000] {
                    if timeout(Duration::from_millis(delay_ms), &mut driver).await.is_ok() {
                        return;
                    }
                    cancel(&token, &server, cancel_tls.as_ref()).await;
                }
            };
            timeout(CANCEL_TIMEOUT, end_statement).await.ok();
        });
        Ok(Self {
            client,
            endpoint: endpoint.clone(),
            _in_use,
        })
    }

    /// Runs an unnamed statement, which needs one round trip and no state in the session.
    pub(super) async fn query(&self, sql: &str, parameters: &[Option<&str>]) -> Result<Vec<Row>, ConnectError> {
        let text_parameters: Vec<_> = parameters
            .iter()
            .map(|p| (p as &(dyn ToSql + Sync), Type::TEXT))
            .collect();
        self.client
            .query_typed(sql, &text_parameters)
            .await
            .map_err(|error| self.classify(&error))
    }

    pub(super) async fn run(&self, statements: &str) -> Result<(), ConnectError> {
        self.client
            .batch_execute(statements)
            .await
            .map_err(|error| self.classify(&error))
    }

    pub(super) fn classify(&self, error: &Error) -> ConnectError {
        classify(&self.endpoint, error)
    }

    pub(super) fn fatal(&self, reason: &str) -> ConnectError {
        ConnectError::fatal(format!("{}: {reason}", self.endpoint))
    }
}

fn classify(endpoint: &Endpoint, error: &Error) -> ConnectError {
    let Some(response) = error.as_db_error() else {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        let is_io = error.is_closed() || error.source().is_some_and(|cause| cause.is::<io::Error>());
        let remedy = if is_tls_failure(error) {
            "; check the host name and the URL's parameter `ca_file`, or accept plain text with `sslmode=disable`"
        } else if cause.contains(NO_TLS) {
            "; enable TLS on the server, or accept plain text with `sslmode=disable` in the URL"
        } else if is_io {
            return ConnectError::unavailable(format!("{endpoint}: {error}{cause}"));
        } else {
            ""
        };
        return ConnectError::fatal(format!("{endpoint}: {error}{cause}{remedy}"));
    };
    let code = response.code().code();
    let message = || format!("{endpoint}: {} (SQLSTATE {code})", response.message());
    match code.get(..2).unwrap_or_default() {
        "21" | "22" | "23" | "44" | "54" | "P0" => ConnectError::rejected(rejection(response)),
        _ if code == "08P01" && POOLER_REJECTIONS.iter().any(|text| response.message().contains(text)) => {
            ConnectError::fatal(message())
        }
        // Connections, read-only or timed-out transactions, conflicts, resources, shutdowns and the disk.
        "08" | "25" | "40" | "53" | "57" | "58" => ConnectError::unavailable(message()),
        // After a lock timeout, the connection is still usable.
        _ if code == "55P03" => ConnectError::full(message()),
        // A column that was dropped since the table was described.
        _ if code == "42703" && response.where_().is_none() => ConnectError::unavailable(message()),
        _ => ConnectError::fatal(message()),
    }
}

/// Describes a rejected row. Omits the server's message, because that quotes the values.
fn rejection(response: &DbError) -> String {
    let code = response.code().code();
    let reason = match code {
        "22001" => "a value is too long",
        "22003" => "a number is out of range",
        "23502" => "a required value is null or missing",
        _ if code.starts_with("22") => "a value does not fit the type of its column",
        _ if code.starts_with("23") => "it violates a constraint",
        _ if code.starts_with("54") => "it exceeds a limit of the server",
        _ => "the server's log has the reason",
    };
    let mut text = format!("PostgreSQL refuses the row: {reason} (SQLSTATE {code})");
    for (kind, name) in [("column", response.column()), ("constraint", response.constraint())] {
        if let Some(name) = name {
            let _ = write!(text, "; {kind} {name}");
        }
    }
    text
}
