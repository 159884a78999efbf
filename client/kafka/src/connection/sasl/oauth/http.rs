//! A blocking HTTP client for identity providers.
use std::{net::IpAddr, sync::Arc, time::Duration};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::pki_types::CertificateDer;
use ureq::{
    Agent,
    http::{Request, Response, Uri},
    tls::{Certificate, RootCerts, TlsConfig},
};

use crate::connection::{Properties, crypto_provider, tls::files};

/// The HTTP timeout. It is shorter than the token provider's 10 s timeout, so the more specific HTTP error is reported.
const TIMEOUT: Duration = Duration::from_secs(8);
const MAX_RESPONSE_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug)]
pub(super) struct Http(Properties);

impl Http {
    pub(super) fn new(properties: &Properties) -> Result<Self, String> {
        let http = Self(properties.clone());
        http.read_ca_certificates()?;
        Ok(http)
    }

    fn read_ca_certificates(&self) -> Result<Option<Vec<CertificateDer<'static>>>, String> {
        files::read_ca_certificates(&self.0, ["https.ca.pem", "https.ca.location", "https.ca.password"])
    }

    /// Sends a request. Requests are minutes apart, so each opens a connection and rereads the CA certificates.
    pub(super) fn send(&self, request: Request<Vec<u8>>) -> Result<Response<Vec<u8>>, String> {
        let is_https = request.uri().scheme_str() == Some("https");
        let host = request.uri().host().unwrap_or_default().to_owned();
        let mut config = Agent::config_builder()
            .http_status_as_error(false)
            // Credentials go only to the configured address.
            .max_redirects(0)
            .timeout_global(Some(TIMEOUT))
            .user_agent("millstream");
        if !is_https || is_loopback(request.uri()) {
            // Use no proxy: it could read credentials sent over plain HTTP, and it cannot reach a loopback address.
            config = config.proxy(None);
        }
        if is_https {
            let trusted = self
                .read_ca_certificates()?
                .unwrap_or_else(|| rustls_native_certs::load_native_certs().certs);
            let trusted = trusted.iter().map(|der| Certificate::from_der(der).to_owned());
            let tls = TlsConfig::builder()
                .unversioned_rustls_crypto_provider(crypto_provider().map_err(|error| error.message)?)
                .root_certs(RootCerts::Specific(Arc::new(trusted.collect())));
            config = config.tls_config(tls.build());
        }
        let failed = |error: ureq::Error| match error.to_string() {
            why if why.contains("UnknownIssuer") => format!("the CA of {host} is not trusted; set https.ca.location"),
            why => format!("the request to {host} failed: {why}"),
        };
        let agent = Agent::from(config.build());
        let response = match request.method() == "GET" {
            true => agent.run(request.map(drop)),
            false => agent.run(request),
        };
        let (head, body) = response.map_err(failed)?.into_parts();
        let body = body.into_with_config().limit(MAX_RESPONSE_BYTES).read_to_vec();
        Ok(Response::from_parts(head, body.map_err(failed)?))
    }
}

pub(super) fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Percent-encodes all but the unreserved characters of RFC 3986.
pub(super) fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}
