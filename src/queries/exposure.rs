//! Rejects a setup that needs routes of the HTTP service which no client could use.
//!
//! A service and its instance start independently, so whichever starts second makes this check.
use std::net::IpAddr;

use crate::{
    config::StreamsConfig,
    error::{Error, ErrorKind, Result},
};

/// An HTTP service that other machines may reach.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExposedService {
    /// Unknown for the routes in a custom server.
    pub(crate) port: Option<u16>,
    pub(crate) takes_requests: bool,
}

impl ExposedService {
    pub(crate) fn check(self, config: &StreamsConfig) -> Result<()> {
        if config.http_token.is_some() || config.allow_anonymous {
            return Ok(());
        }
        let refused = match &config.application_server {
            _ if self.takes_requests => "all requests to the topology",
            // The advertised port can be mapped to any other, unless it is on this machine.
            Some((host, port)) if self.port.is_none_or(|own| own == *port) || !is_loopback(host) => {
                "the queries that other instances send to application_server"
            }
            _ => return Ok(()),
        };
        let message =
            format!("other machines may reach the HTTP service, and it has no token, so it would refuse {refused}");
        Err(Error::new(ErrorKind::Configuration, message).advised(
            "give all instances the same http_token, or let every client read state and send requests with allow_anonymous(true)",
        ))
    }
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.is_loopback())
}
