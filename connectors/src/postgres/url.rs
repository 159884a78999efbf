//! The hosts and the parameters of a PostgreSQL URL.

use std::{net::IpAddr, time::Duration};

use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, TargetSessionAttrs};

use crate::endpoint::{CONNECT_TIMEOUT, Endpoint, Server, UrlFormat};
use crate::tls::TlsFiles;

/// Both schemes allow TLS. The URL's parameters decide whether it is used.
const URL_FORMAT: UrlFormat = UrlFormat {
    system: "PostgreSQL",
    schemes: &[("postgres", 5432, true), ("postgresql", 5432, true)],
    variables: ["PGUSER", "PGPASSWORD"],
    parameters: &[
        "application_name",
        "channel_binding",
        "connect_timeout",
        "options",
        "sslmode",
        "target_session_attrs",
    ],
};
/// The TCP keepalive interval, which detects a dead host.
const KEEPALIVE: Duration = Duration::from_secs(10);

/// Returns a server for each host of `postgres://user@first:5432,second:5432/database`, and at least one.
pub(super) fn servers(url: &str) -> Vec<Server> {
    let authority = url.find("://").map_or(0, |at| at + 3);
    let end = url[authority..]
        .find(['/', '?', '#'])
        .map_or(url.len(), |at| authority + at);
    let start = url[authority..end]
        .rfind('@')
        .map_or(authority, |at| authority + at + 1);
    let server = |host| Server::new(&[&url[..start], host, &url[end..]].concat(), &URL_FORMAT);
    url[start..end].split(',').map(server).collect()
}

/// Returns how long to wait for each host. As in libpq, zero means no limit.
pub(super) fn connect_timeout(endpoint: &Endpoint) -> Result<Duration, &'static str> {
    match endpoint.parameter("connect_timeout").map(str::parse) {
        None => Ok(CONNECT_TIMEOUT),
        Some(Ok(0)) => Ok(Duration::MAX),
        Some(Ok(seconds)) => Ok(Duration::from_secs(seconds)),
        Some(Err(_)) => Err("`connect_timeout` must be a number of seconds"),
    }
}

pub(super) fn config(endpoint: &Endpoint, is_only_host: bool) -> Result<Config, &'static str> {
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
    config.target_session_attrs(match endpoint.parameter("target_session_attrs") {
        None if is_only_host => TargetSessionAttrs::Any,
        Some("any") => TargetSessionAttrs::Any,
        None | Some("read-write" | "primary") => TargetSessionAttrs::ReadWrite,
        Some(_) => return Err("a sink writes, so `target_session_attrs` must be read-write, primary or any"),
    });
    Ok(config)
}

pub(super) enum Encryption {
    Disabled,
    /// TLS if it works, and otherwise plain text.
    Preferred,
    Required(TlsFiles),
}

pub(super) fn encryption(endpoint: &Endpoint) -> Result<Encryption, &'static str> {
    let mut files = endpoint.tls.clone().unwrap_or_default();
    let has_files = files != TlsFiles::default();
    // As in libpq, `sslrootcert=system` is not a file name. It selects the system's CA certificates.
    files.ca.take_if(|path| path.as_os_str() == "system");
    let variable = std::env::var("PGSSLMODE").ok().filter(|mode| !mode.is_empty());
    match endpoint.parameter("sslmode").or(variable.as_deref()) {
        // On a network, an attacker who makes TLS fail would get the password from the second attempt.
        None | Some("prefer") if !has_files && is_loopback(&endpoint.host) => Ok(Encryption::Preferred),
        None | Some("prefer" | "require" | "verify-ca" | "verify-full") => Ok(Encryption::Required(files)),
        Some("disable") if has_files => Err("the URL names certificate files, but `sslmode` is disable"),
        Some("disable") => Ok(Encryption::Disabled),
        Some(_) => Err("`sslmode` or PGSSLMODE must be disable, prefer, require, verify-ca or verify-full"),
    }
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host
            .parse()
            .is_ok_and(|address: IpAddr| address.to_canonical().is_loopback())
}
