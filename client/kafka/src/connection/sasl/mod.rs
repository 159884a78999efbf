//! SASL authentication.
mod jaas;
pub(super) mod java;
#[cfg(feature = "kerberos")]
mod kerberos;
pub(super) mod oauth;
mod reason;
mod scram;
mod tokens;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use kafka_protocol::{
    messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest},
    protocol::StrBytes,
};
#[cfg(feature = "kerberos")]
pub(super) use kerberos::Kerberos;
use millstream_cluster::{
    Result,
    internal::{codes::*, log_throttle},
};
pub(super) use scram::{Credentials, Hash};
pub(super) use tokens::Tokens;
use uuid::Uuid;

use super::{
    Connection,
    errors::{fatal, retry},
    token::SaslToken,
};

/// A mechanism and its credentials. Does not implement `Debug`, because they are secrets.
pub(super) enum Mechanism {
    Plain {
        user: String,
        password: String,
    },
    Scram(Credentials),
    OauthBearer(Tokens),
    #[cfg(feature = "kerberos")]
    Gssapi(Kerberos),
}

pub(super) type Sasl = Arc<Mechanism>;

impl Mechanism {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Plain { .. } => "PLAIN",
            Self::Scram(credentials) => match credentials.hash {
                Hash::Sha256 => "SCRAM-SHA-256",
                Hash::Sha512 => "SCRAM-SHA-512",
            },
            Self::OauthBearer(_) => "OAUTHBEARER",
            #[cfg(feature = "kerberos")]
            Self::Gssapi(_) => "GSSAPI",
        }
    }
}

const CREDENTIALS: &str = "the user name or password, sasl.username and sasl.password";
const TOKEN: &str = "the token: it may have expired, or be intended for another audience";

/// Authenticates the connection, and returns the session lifetime if it is limited.
pub(super) async fn authenticate(connection: &mut Connection, mechanism: &Mechanism) -> Result<Option<Duration>> {
    handshake(connection, mechanism.name()).await?;
    let last = match mechanism {
        Mechanism::Plain { user, password } => {
            send_message(connection, mechanism, format!("\0{user}\0{password}"), CREDENTIALS).await?
        }
        Mechanism::Scram(credentials) => {
            let nonce = format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple());
            let scram = scram::Scram::new(credentials, nonce);
            let challenge = send_message(connection, mechanism, scram.first_message(), CREDENTIALS).await?;
            let violation = |what: String| protocol_violation(connection.address(), &what);
            let (proof, expected) = scram.prove(&challenge.auth_bytes).map_err(violation)?;
            let last = send_message(connection, mechanism, proof, CREDENTIALS).await?;
            let violation = |what: String| protocol_violation(connection.address(), &what);
            expected.check(&last.auth_bytes).map_err(violation)?;
            last
        }
        Mechanism::OauthBearer(tokens) => {
            let token = tokens.valid_token().await;
            let token = token.map_err(|why| match why.starts_with(oauth::REJECTED) {
                true => fatal(AUTHENTICATION, why),
                false => credentials_unavailable(format!("no token for SASL OAUTHBEARER: {why}")),
            })?;
            let result = bearer(connection, mechanism, &token).await;
            if result.is_err() {
                tokens.invalidate().await;
            }
            result?
        }
        #[cfg(feature = "kerberos")]
        Mechanism::Gssapi(kerberos) => kerberos::authenticate(connection, mechanism, kerberos).await?,
    };
    let lifetime = u64::try_from(last.session_lifetime_ms).unwrap_or_default();
    Ok((lifetime > 0).then_some(Duration::from_millis(lifetime)))
}

/// Returns the mechanisms that the broker offers, or `None` if the listener does not use SASL.
pub(super) async fn offered_mechanisms(connection: &mut Connection) -> Result<Option<String>> {
    let (code, offers) = request_handshake(connection, "PLAIN").await?;
    Ok((code != ILLEGAL_SASL_STATE).then_some(offers))
}

/// Sends SaslHandshake. Returns its error code and the mechanisms that the broker offers.
async fn request_handshake(connection: &mut Connection, mechanism: &'static str) -> Result<(ErrorCode, String)> {
    let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(mechanism));
    let response = connection.request(&request, (1, 1)).await?;
    let offers: Vec<_> = response.mechanisms.iter().map(|name| name.as_str()).collect();
    Ok((response.error_code.into(), offers.join(", ")))
}

async fn handshake(connection: &mut Connection, mechanism: &'static str) -> Result<()> {
    let (code, offers) = request_handshake(connection, mechanism).await?;
    let address = connection.address();
    let message = match code {
        0 => return Ok(()),
        UNSUPPORTED_SASL_MECHANISM => format!(
            "the broker at {address} does not accept SASL {mechanism}; set sasl.mechanism to what it offers: {offers}"
        ),
        ILLEGAL_SASL_STATE => format!(
            "the broker at {address} asks for no SASL there: set security.protocol to PLAINTEXT or SSL, or use the port for SASL"
        ),
        _ => format!(
            "the broker at {address} refused to begin SASL {mechanism} ({}, error {code})",
            super::codes::name(code)
        ),
    };
    Err(fatal(code, message))
}

async fn send_message(
    connection: &mut Connection,
    mechanism: &Mechanism,
    message: impl Into<Bytes>,
    credential: &str,
) -> Result<SaslAuthenticateResponse> {
    let secret = match mechanism {
        Mechanism::Plain { password, .. } | Mechanism::Scram(Credentials { password, .. }) => password.as_str(),
        _ => "",
    };
    exchange(connection, mechanism, message, credential, secret).await
}

/// Sends one SASL message. If the broker rejects it, the error message includes the description `credential`, such as
/// `CREDENTIALS` or `TOKEN`. The error message never contains `secret`.
async fn exchange(
    connection: &mut Connection,
    mechanism: &Mechanism,
    message: impl Into<Bytes>,
    credential: &str,
    secret: &str,
) -> Result<SaslAuthenticateResponse> {
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let response = connection.request(&request, (0, 2)).await?;
    if response.error_code == 0 {
        return Ok(response);
    }
    let address = connection.address();
    let reason = response.error_message.as_deref().unwrap_or_default();
    // Amazon MSK reports its connection rate limit as a failed login. Retry it even if no login has succeeded yet.
    if reason.contains("Too many connects") {
        return Err(credentials_unavailable(format!(
            "the broker at {address} limits the rate of logins: Too many connects"
        )));
    }
    let message = format!(
        "the broker at {address} refused {credential} (SASL {}, {}){}",
        mechanism.name(),
        super::codes::name(response.error_code),
        reason::quote(reason, &[secret])
    );
    Err(fatal(AUTHENTICATION, message))
}

/// Runs the OAUTHBEARER exchange (RFC 7628).
async fn bearer(
    connection: &mut Connection,
    mechanism: &Mechanism,
    token: &SaslToken,
) -> Result<SaslAuthenticateResponse> {
    let extensions: String = token
        .extensions
        .iter()
        .map(|(name, value)| format!("{name}={value}\u{1}"))
        .collect();
    let first = format!("n,,\u{1}auth=Bearer {}\u{1}{extensions}\u{1}", token.value);
    let response = exchange(connection, mechanism, first, TOKEN, &token.value).await?;
    if response.auth_bytes.is_empty() {
        return Ok(response);
    }
    // The response is an error challenge. The broker sends the error code only after the client acknowledges it.
    exchange(connection, mechanism, "\u{1}", TOKEN, &token.value).await?;
    Err(protocol_violation(
        connection.address(),
        "an error challenge followed by success",
    ))
}

/// Returns a retriable error for credentials that are not available yet. Logs it, because connections otherwise retry
/// silently.
fn credentials_unavailable(what: String) -> millstream_cluster::ClusterError {
    if let Some(left_out) = log_throttle::left_out(&what) {
        tracing::warn!(left_out, "{what}");
    }
    retry(NOT_SENT, what)
}

fn protocol_violation(address: &str, what: &str) -> millstream_cluster::ClusterError {
    let message = format!("the broker at {address} violated the SASL protocol: it sent {what}");
    fatal(AUTHENTICATION, message)
}
