//! Decides which clients may read state and send requests. All others get the probes, and the metrics unless a token is set.
//!
//! Without a token, the listener's address decides and not the client's, because a proxy connects from loopback too.
use std::net::IpAddr;

use axum::{
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header, uri::Authority},
    middleware::Next,
    response::{Html, IntoResponse, Response},
};
use base64::prelude::{BASE64_STANDARD, Engine};
use sha2::{Digest, Sha256};

use super::{reply::ErrorResponse, service::Shared};
use crate::config::StreamsConfig;

const STARTING_PAGE: &str = "<!doctype html><meta http-equiv=refresh content=2><title>Starting – Millstream</title>\
    <h1>Starting</h1><p>This instance has not started yet. The page reloads itself.\n";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejection {
    Token,
    BeyondLoopback,
    ForeignHost,
}

impl Rejection {
    fn text(self) -> &'static str {
        match self {
            Self::Token => {
                "this instance requires its http_token: send `Authorization: Bearer TOKEN`, or enter any user name and the \
                 token as the password"
            }
            Self::BeyondLoopback => {
                "other machines may reach this service, and it has no token, so it serves only probes and metrics; set \
                 http_token, or let every client read state with allow_anonymous"
            }
            Self::ForeignHost => {
                "this service has no token, so it serves only probes and metrics under this host name; use localhost, or set \
                 http_token, or let every client read state with allow_anonymous"
            }
        }
    }

    fn response(self, is_web_ui: bool) -> Response {
        let (status, text) = match self {
            Self::Token => (StatusCode::UNAUTHORIZED, self.text()),
            Self::BeyondLoopback | Self::ForeignHost => (StatusCode::FORBIDDEN, self.text()),
        };
        let page =
            || format!("<!doctype html><title>Millstream</title><h1>Access refused</h1><p>Millstream: {text}.\n");
        let mut response = match is_web_ui {
            true => (status, Html(page())).into_response(),
            false => ErrorResponse(status, text.into()).into_response(),
        };
        if self == Self::Token {
            let challenge = HeaderValue::from_static("Basic realm=\"millstream\", charset=\"UTF-8\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

/// Returns why the sender of these headers may not read state.
pub(super) fn rejection(shared: &Shared, config: &StreamsConfig, headers: &HeaderMap) -> Option<Rejection> {
    match &config.http_token {
        Some(token) => (!has_token(headers, token)).then_some(Rejection::Token),
        None if config.allow_anonymous => None,
        None if !shared.is_on_loopback => Some(Rejection::BeyondLoopback),
        None => (!has_own_host(headers, config)).then_some(Rejection::ForeignHost),
    }
}

/// Guards every route except the probes.
pub(super) async fn guard(
    State(shared): State<Shared>,
    request: Request,
    next: Next,
) -> Result<Response, ErrorResponse> {
    // Before start-up it is unknown whether a token is required, so `running()` fails the request.
    let (running, path) = (shared.handle.running(), request.uri().path());
    if running.is_err() && path == "/" {
        return Ok((StatusCode::SERVICE_UNAVAILABLE, Html(STARTING_PAGE)).into_response());
    }
    let config = &running?.config;
    let is_open = path == "/metrics" && config.http_token.is_none();
    match rejection(&shared, config, request.headers()).filter(|_| !is_open) {
        Some(rejection) => Ok(rejection.response(path == "/")),
        None => Ok(next.run(request).await),
    }
}

/// Returns false for a name that a web page may have pointed at this machine (DNS rebinding). A browser always sends one.
fn has_own_host(headers: &HeaderMap, config: &StreamsConfig) -> bool {
    let is_own = |name: &str| {
        let advertised = config.application_server.iter().map(|(host, _)| host.as_str());
        name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || advertised
                .chain(["localhost"])
                .any(|own| own.eq_ignore_ascii_case(name))
    };
    let mut hosts = headers.get_all(header::HOST).iter();
    hosts.all(|host| Authority::try_from(host.as_bytes()).is_ok_and(|authority| is_own(authority.host())))
}

fn has_token(headers: &HeaderMap, token: &str) -> bool {
    // `HeaderValue::to_str` would refuse a token that is not ASCII.
    let credentials = headers
        .get(header::AUTHORIZATION)
        .and_then(|credentials| str::from_utf8(credentials.as_bytes()).ok());
    let Some((scheme, credentials)) = credentials.and_then(|credentials| credentials.split_once(' ')) else {
        return false;
    };
    let credentials = match scheme.to_ascii_lowercase().as_str() {
        "bearer" => credentials.trim().as_bytes().to_vec(),
        "basic" => {
            let decoded = BASE64_STANDARD.decode(credentials.trim()).unwrap_or_default();
            let password = decoded.iter().position(|byte| *byte == b':').map(|at| at + 1);
            password.and_then(|at| decoded.get(at..)).unwrap_or_default().to_vec()
        }
        _ => return false,
    };
    // Comparing hashes keeps the timing from revealing the token.
    Sha256::digest(credentials) == Sha256::digest(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_accepted_only_as_bearer_or_basic_password() {
        let accepts = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, HeaderValue::try_from(text).unwrap());
            has_token(&headers, "s3:cret")
        };
        let basic = |text: &str| format!("Basic {}", BASE64_STANDARD.encode(text));
        assert!(accepts("Bearer s3:cret") && accepts("bearer  s3:cret ") && accepts(&basic("anybody:s3:cret")));
        assert!(!accepts("Bearer s3") && !accepts("s3:cret") && !accepts(&basic("s3:cret")) && !accepts("Basic ???"));
        assert!(!has_token(&HeaderMap::new(), "s3:cret"));
    }
}
