//! The URL of a server: its address, credentials and parameters.
//!
//! Errors never quote the URL, because a mistyped one can have its password anywhere.

use std::{fmt, time::Duration};

use millstream::connect::ConnectError;
use percent_encoding::percent_decode_str;
use url::{Host, Url};

use crate::tls::TlsFiles;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The URL syntax of one external system.
pub(crate) struct UrlFormat {
    /// The name of the system, for errors.
    pub(crate) system: &'static str,
    /// Each scheme with its default port, and whether it means TLS.
    pub(crate) schemes: &'static [(&'static str, u16, bool)],
    /// The environment variables of the user and the password, for a URL without them.
    pub(crate) variables: [&'static str; 2],
    /// The parameters that the adapter reads, besides those of [`TlsFiles`].
    pub(crate) parameters: &'static [&'static str],
}

/// A parsed URL. `Display` and `Debug` show only the scheme, host, port and path.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) scheme: &'static str,
    /// A name or an address, without brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The decoded path, without the leading slash.
    pub(crate) path: String,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    /// Present if the scheme means TLS.
    pub(crate) tls: Option<TlsFiles>,
    /// The decoded parameters that [`UrlFormat::parameters`] lists.
    pub(crate) parameters: Vec<(String, String)>,
}

impl Endpoint {
    /// Parses `scheme://user:password@host:port/path?name=value`. An adapter keeps the result, and reports an error at start-up.
    pub(crate) fn parse(url: &str, format: &UrlFormat) -> Result<Self, ConnectError> {
        Self::parse_with(url, format, |name| std::env::var(name).ok())
            .map_err(|reason| ConnectError::fatal(format!("the {} URL is invalid: {reason}", format.system)))
    }

    fn parse_with(url: &str, format: &UrlFormat, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        const ENCODING_HINT: &str = "percent-encode special characters in the user and the password";
        let wrong_scheme = || {
            let names: Vec<_> = format.schemes.iter().map(|(name, ..)| format!("{name}://")).collect();
            format!("it must start with {}", names.join(" or "))
        };
        let url = Url::parse(url).map_err(|error| match error {
            url::ParseError::RelativeUrlWithoutBase => wrong_scheme(),
            error => format!("{error}; {ENCODING_HINT}"),
        })?;
        let scheme = format.schemes.iter().find(|(name, ..)| *name == url.scheme());
        let &(scheme, port, is_tls) = scheme.ok_or_else(wrong_scheme)?;
        // `user:123/abc@host` parses as the host `user` with a path, and `Display` would show the password.
        if url.fragment().is_some() || url.path().contains('@') || url.query().is_some_and(|query| query.contains('@'))
        {
            return Err(format!("it has a `#`, or an `@` after the host; {ENCODING_HINT}"));
        }
        let host = match url.host().ok_or("it has no host")? {
            Host::Ipv6(address) => address.to_string(),
            host => host.to_string(),
        };
        let (mut files, mut parameters) = (TlsFiles::default(), Vec::new());
        for (number, pair) in (1..).zip(url.query().unwrap_or_default().split_terminator('&')) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if format.parameters.contains(&name) {
                parameters.push((name.to_owned(), decode(value)?));
            } else if !files.set(name, decode(value)?) {
                let known = [format.parameters, &TlsFiles::PARAMETERS].concat().join(", ");
                return Err(format!(
                    "it has an unknown parameter at position {number}; the parameters are {known}"
                ));
            }
        }
        if !is_tls && files != TlsFiles::default() {
            return Err(format!("it names certificate files, but {scheme}:// does not use TLS"));
        }
        let credential = |text: Option<&str>, name| match text.filter(|text| !text.is_empty()) {
            Some(text) => decode(text).map(Some),
            None => Ok(variable(name).filter(|value| !value.is_empty())),
        };
        Ok(Self {
            scheme,
            host,
            port: url.port().unwrap_or(port),
            path: decode(url.path().strip_prefix('/').unwrap_or_default())?,
            user: credential(Some(url.username()), format.variables[0])?,
            password: credential(url.password(), format.variables[1])?,
            tls: is_tls.then_some(files),
            parameters,
        })
    }

    /// Returns the last value of a parameter.
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        let (_, value) = self.parameters.iter().rfind(|(known, _)| known == name)?;
        Some(value)
    }
}

fn decode(text: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    Ok(decoded.map_err(|_| "a percent-encoded part is not UTF-8")?.into_owned())
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { scheme, host, port, .. } = self;
        if host.contains(':') {
            write!(f, "{scheme}://[{host}]:{port}")?;
        } else {
            write!(f, "{scheme}://{host}:{port}")?;
        }
        if self.path.is_empty() {
            return Ok(());
        }
        write!(f, "/{}", self.path)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The parsed URL given to an adapter's constructor, or the parse error, which is reported at start-up.
#[derive(Clone, Debug)]
pub(crate) struct Server(Result<Endpoint, ConnectError>);

impl Server {
    pub(crate) fn new(url: &str, format: &UrlFormat) -> Self {
        Self(Endpoint::parse(url, format))
    }

    pub(crate) fn endpoint(&self) -> Result<&Endpoint, ConnectError> {
        self.0.as_ref().map_err(Clone::clone)
    }

    /// Limits the time for connecting and logging in.
    pub(crate) async fn connect<T>(
        &self,
        attempt: impl Future<Output = Result<T, ConnectError>>,
    ) -> Result<T, ConnectError> {
        self.connect_within(CONNECT_TIMEOUT, attempt).await
    }

    pub(crate) async fn connect_within<T>(
        &self,
        limit: Duration,
        attempt: impl Future<Output = Result<T, ConnectError>>,
    ) -> Result<T, ConnectError> {
        let result = tokio::time::timeout(limit, attempt).await;
        result.map_err(|_| ConnectError::unavailable(format!("{self} did not respond within {limit:?}")))?
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Ok(endpoint) => fmt::Display::fmt(endpoint, f),
            Err(_) => f.write_str("an invalid URL"),
        }
    }
}
