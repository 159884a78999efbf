//! A connection to PostgreSQL, and the classification of its errors.

use std::{error::Error as _, fmt::Write, io, time::Duration};

use millstream::connect::ConnectError;
use rustls::ClientConfig;
use tokio_postgres::config::{ChannelBinding, SslMode};
use tokio_postgres::error::DbError;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, Error, NoTls, Row};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::endpoint::{Endpoint, Server, UrlFormat};
use crate::task::ConnectionTask;
use crate::tls::{TlsFiles, is_tls_failure};

/// Both schemes allow TLS. The URL's parameters decide whether it is used.
pub(super) const URL_FORMAT: UrlFormat = UrlFormat {
    system: "PostgreSQL",
    schemes: &[("postgres", 5432, true), ("postgresql", 5432, true)],
    variables: ["PGUSER", "PGPASSWORD"],
    parameters: &["application_name", "channel_binding", "options", "sslmode"],
};
/// The TCP keepalive interval, which detects a dead host. Statements have no timeout, because they may wait for a lock.
const KEEPALIVE: Duration = Duration::from_secs(10);

pub(super) struct Connection {
    pub(super) client: Client,
    endpoint: Endpoint,
    _task: ConnectionTask,
}

impl Connection {
    pub(super) async fn open(server: &Server) -> Result<Self, ConnectError> {
        let endpoint = server.endpoint()?;
        let invalid = |reason| ConnectError::fatal(format!("{endpoint}: {reason}"));
        let (mut config, tls) = (config(endpoint).map_err(invalid)?, tls(endpoint).map_err(invalid)?);
        let attempt = async {
            let opened = match tls {
                Some(files) => {
                    let tls = MakeRustlsConnect::new(ClientConfig::clone(&*files.client_config()?));
                    let opened = config.ssl_mode(SslMode::Require).connect(tls).await;
                    opened.map(|(client, connection)| (client, ConnectionTask::spawn(connection)))
                }
                None => {
                    let opened = config.ssl_mode(SslMode::Disable).connect(NoTls).await;
                    opened.map(|(client, connection)| (client, ConnectionTask::spawn(connection)))
                }
            };
            opened.map_err(|error| classify(endpoint, &error))
        };
        let (client, _task) = server.connect(attempt).await?;
        Ok(Self {
            client,
            endpoint: endpoint.clone(),
            _task,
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

fn config(endpoint: &Endpoint) -> Result<Config, &'static str> {
    let mut config = Config::new();
    config.host(&endpoint.host).port(endpoint.port);
    config.user(endpoint.user.as_ref().ok_or("set the user in the URL or in PGUSER")?);
    config.application_name(endpoint.parameter("application_name").unwrap_or("millstream"));
    config.keepalives_idle(KEEPALIVE).keepalives_interval(KEEPALIVE);
    config.tcp_user_timeout(KEEPALIVE * 6);
    if let Some(password) = &endpoint.password {
        config.password(password);
    }
    if !endpoint.path.is_empty() {
        config.dbname(&endpoint.path);
    }
    if let Some(options) = endpoint.parameter("options") {
        config.options(options);
    }
    config.channel_binding(match endpoint.parameter("channel_binding") {
        None | Some("prefer") => ChannelBinding::Prefer,
        Some("require") => ChannelBinding::Require,
        Some("disable") => ChannelBinding::Disable,
        Some(_) => return Err("`channel_binding` must be require, prefer or disable"),
    });
    Ok(config)
}

fn tls(endpoint: &Endpoint) -> Result<Option<TlsFiles>, &'static str> {
    let mut files = endpoint.tls.clone().unwrap_or_default();
    let has_files = files != TlsFiles::default();
    // As in libpq, `sslrootcert=system` is not a file name. It selects the system's CA certificates.
    files.ca.take_if(|path| path.as_os_str() == "system");
    let variable = std::env::var("PGSSLMODE").ok().filter(|mode| !mode.is_empty());
    match endpoint.parameter("sslmode").or(variable.as_deref()) {
        None => Ok(has_files.then_some(files)),
        Some("require" | "verify-ca" | "verify-full") => Ok(Some(files)),
        Some("disable") if has_files => Err("the URL names certificate files, but `sslmode` is disable"),
        Some("disable") => Ok(None),
        Some(_) => Err("`sslmode` or PGSSLMODE must be disable, require, verify-ca or verify-full"),
    }
}

fn classify(endpoint: &Endpoint, error: &Error) -> ConnectError {
    let Some(response) = error.as_db_error() else {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        let is_io = error.is_closed() || error.source().is_some_and(|cause| cause.is::<io::Error>());
        return match is_io && !is_tls_failure(error) {
            true => ConnectError::unavailable(format!("{endpoint}: {error}{cause}")),
            false => ConnectError::fatal(format!("{endpoint}: {error}{cause}")),
        };
    };
    let code = response.code().code();
    let message = || format!("{endpoint}: {} (SQLSTATE {code})", response.message());
    match code.get(..2).unwrap_or_default() {
        "21" | "22" | "23" | "44" | "54" | "P0" => ConnectError::rejected(rejection(response)),
        // Connections, read-only or timed-out transactions, conflicts, resources, shutdowns and the disk.
        "08" | "25" | "40" | "53" | "57" | "58" => ConnectError::unavailable(message()),
        // A lock timeout, or a column that was dropped since the table was described.
        _ if code == "55P03" || code == "42703" && response.where_().is_none() => ConnectError::unavailable(message()),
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
