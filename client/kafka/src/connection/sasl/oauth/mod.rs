//! Chooses the source of OAUTHBEARER tokens: the application's function, a file, a token endpoint or AWS IAM.
#[cfg(feature = "msk-iam")]
pub(crate) mod aws_context;
#[cfg(any(feature = "oidc", feature = "msk-iam"))]
mod http;
#[cfg(feature = "msk-iam")]
mod msk;
#[cfg(feature = "oidc")]
mod oidc;
#[cfg(test)]
mod tests;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::Value;

use crate::connection::{
    Properties,
    token::{SaslToken, SaslTokens},
};

pub(super) const URL: &str = "sasl.oauthbearer.token.endpoint.url";
pub(super) const METHOD: &str = "sasl.oauthbearer.method";
pub(super) const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
pub(super) const MSK_IAM: &str = "aws_msk_iam";
/// A token source starts its error message with this text if a retry is unlikely to help. The error is then `Fatal`.
pub(super) const REJECTED: &str = "the token request was rejected";
/// How long a token is cached if it comes from a file or has no known expiry.
const SHORT_LIFETIME: Duration = Duration::from_secs(60);

/// Returns the token source. `host` is a bootstrap server's host. `custom` takes precedence over the properties.
pub(crate) fn source(properties: &Properties, host: &str, custom: Option<SaslTokens>) -> Result<SaslTokens, String> {
    let extensions = extensions(properties.get(EXTENSIONS).unwrap_or_default())?;
    let source = custom.map_or_else(|| source_from_properties(properties, host), Ok)?;
    Ok(SaslTokens::new(move || {
        let (token, mut extensions) = (source.provide(), extensions.clone());
        async move {
            let mut token = token.await?;
            extensions.retain(|(name, _)| token.extensions.iter().all(|(own, _)| own != name));
            token.extensions.extend(extensions);
            Ok(token)
        }
    }))
}

#[cfg_attr(
    not(feature = "msk-iam"),
    expect(unused_variables, reason = "only MSK needs the host")
)]
fn source_from_properties(properties: &Properties, host: &str) -> Result<SaslTokens, String> {
    match properties
        .get(METHOD)
        .unwrap_or_default()
        .trim()
        .to_ascii_lowercase()
        .as_str()
    {
        #[cfg(feature = "msk-iam")]
        MSK_IAM => return msk::source(properties, host, aws_context::process_context(properties)?),
        #[cfg(not(feature = "msk-iam"))]
        MSK_IAM => return Err("IAM authentication needs the feature `msk-iam` of the crate `millstream`".into()),
        "" | "default" | "oidc" => {}
        _ => return Err(format!("invalid {METHOD}: expected `oidc` or `{MSK_IAM}`")),
    }
    let Some(url) = properties.non_empty(URL).map(str::trim) else {
        return Err(format!(
            "sasl.mechanism=OAUTHBEARER needs {URL} or `StreamsConfig::sasl_tokens`"
        ));
    };
    match url.strip_prefix("file://").or(url.strip_prefix("file:")) {
        Some(path) => {
            let path = path.to_owned();
            Ok(blocking(move || from_file(&path)))
        }
        #[cfg(feature = "oidc")]
        None => oidc::source(properties, url),
        #[cfg(not(feature = "oidc"))]
        None => Err(format!(
            "{URL} needs the feature `oidc` of the crate `millstream`, or a file: URL"
        )),
    }
}

/// Wraps a blocking function as a token source. This is safe because providers run on a thread that may block.
fn blocking(provide: impl Fn() -> Result<SaslToken, String> + Send + Sync + 'static) -> SaslTokens {
    SaslTokens::new(move || std::future::ready(provide().map_err(Into::into)))
}

/// Reads a token from a file. A missing file is retried, because a sidecar may write it after start-up.
fn from_file(path: &str) -> Result<SaslToken, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{URL}: {path} cannot be read: {error}"))?;
    token(&text, Some(SHORT_LIFETIME)).ok_or_else(|| format!("{URL}: {path} must contain one token and nothing else"))
}

/// Parses a token, which expires after `lifetime` or at its `exp` claim, whichever is earlier.
fn token(text: &str, lifetime: Option<Duration>) -> Option<SaslToken> {
    let (text, now) = (text.trim(), SystemTime::now());
    let ends = lifetime
        .and_then(|lifetime| now.checked_add(lifetime))
        .into_iter()
        .chain(jwt_expiry(text));
    let is_valid = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid.then(|| SaslToken::new(text, ends.min().unwrap_or(now + SHORT_LIFETIME)))
}

/// Returns the `exp` claim of a JWT. Verifying the signature is left to the broker.
fn jwt_expiry(token: &str) -> Option<SystemTime> {
    let claims = BASE64_URL_SAFE_NO_PAD
        .decode(token.split('.').nth(1)?.trim_end_matches('='))
        .ok()?;
    UNIX_EPOCH.checked_add(seconds(&serde_json::from_slice::<Value>(&claims).ok()?["exp"])?)
}

/// Parses a number of seconds, which some identity providers send as a string.
fn seconds(value: &Value) -> Option<Duration> {
    Duration::try_from_secs_f64(value.as_f64().or_else(|| value.as_str()?.parse().ok())?).ok()
}

/// Parses `name=value,name=value`, where `\,` is a comma in a value. RFC 7628 restricts the characters.
fn extensions(text: &str) -> Result<Vec<(String, String)>, String> {
    let invalid = || format!("invalid {EXTENSIONS}: expected name=value,... with names of letters other than `auth`");
    if !text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') {
        return Err(invalid());
    }
    let pair = |entry: &str| {
        let (name, value) = entry.split_once('=').map(|(name, value)| (name.trim(), value.trim()))?;
        let is_name = !matches!(name, "" | "auth") && name.bytes().all(|byte| byte.is_ascii_alphabetic());
        (is_name && !value.is_empty()).then(|| (name.to_owned(), value.replace('\0', ",")))
    };
    let text = text.replace("\\,", "\0");
    let entries = text.split(',').filter(|entry| !entry.trim().is_empty());
    entries.map(|entry| pair(entry).ok_or_else(invalid)).collect()
}
