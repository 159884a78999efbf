//! The OAuth client credentials grant (RFC 6749, KIP-768).
use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::Value;
use ureq::http::{Request, Uri};

use super::{
    REJECTED, URL, blocking,
    http::{Http, is_loopback, percent_encode},
    seconds, token,
};
use crate::connection::{
    Properties,
    sasl::reason::quote,
    token::{SaslToken, SaslTokens},
};

/// After a failure, every connection requests a new token. Requests within this interval share one result.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

struct Endpoint {
    http: Http,
    url: Uri,
    secret: String,
    credentials: String,
    form: String,
}

pub(super) fn source(properties: &Properties, url: &str) -> Result<SaslTokens, String> {
    let get = |name: &str| properties.non_empty(&format!("sasl.oauthbearer.{name}"));
    let url = parse(url).ok_or_else(|| format!("invalid {URL}: expected an https:, http: or file: URL"))?;
    if url.scheme_str() == Some("http") && !is_loopback(&url) {
        let protocol = properties.non_empty("security.protocol").unwrap_or_default();
        if protocol.trim().eq_ignore_ascii_case("SASL_SSL") {
            return Err(format!(
                "{URL} is not an https: URL, so the client secret would be sent unencrypted although security.protocol is \
                 SASL_SSL: use an https: URL, or fetch the token yourself with `StreamsConfig::sasl_tokens`"
            ));
        }
        tracing::warn!("{URL} is not an https: URL, so the client secret is sent unencrypted");
    }
    if get("grant.type").is_some_and(|grant| grant.trim() != "client_credentials") {
        return Err("invalid sasl.oauthbearer.grant.type: only `client_credentials` is supported".into());
    }
    let (Some(id), Some(secret)) = (get("client.id"), get("client.secret")) else {
        return Err(format!(
            "{URL} needs sasl.oauthbearer.client.id and sasl.oauthbearer.client.secret, or clientId and clientSecret \
             in sasl.jaas.config"
        ));
    };
    let credentials = match properties.is_set_to_other("sasl.oauthbearer.header.urlencode", "false", "true") {
        true => format!("{}:{}", percent_encode(id), percent_encode(secret)),
        false => format!("{id}:{secret}"),
    };
    let mut form = String::from("grant_type=client_credentials");
    for name in ["scope", "audience"] {
        form.extend(get(name).map(|value| format!("&{name}={}", percent_encode(value.trim()))));
    }
    let endpoint = Endpoint {
        http: Http::new(properties)?,
        url,
        secret: secret.into(),
        credentials: BASE64_STANDARD.encode(credentials),
        form,
    };
    let latest = Mutex::new(None::<(Result<SaslToken, String>, Instant)>);
    Ok(blocking(move || {
        let mut latest = latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest.take_if(|(_, at)| at.elapsed() >= MIN_INTERVAL);
        latest
            .get_or_insert_with(|| (endpoint.request(), Instant::now()))
            .0
            .clone()
    }))
}

fn parse(text: &str) -> Option<Uri> {
    if !text.contains("://") {
        // Google documents its local token server without a scheme.
        return format!("http://{text}").parse().ok().filter(is_loopback);
    }
    text.parse()
        .ok()
        .filter(|url: &Uri| matches!(url.scheme_str(), Some("http" | "https")))
}

impl Endpoint {
    fn request(&self) -> Result<SaslToken, String> {
        let request = Request::post(&self.url)
            .header("Authorization", format!("Basic {}", self.credentials))
            .header("Accept", "application/json")
            .header("Content-Type", "application/x-www-form-urlencoded")
            .body(self.form.clone().into_bytes());
        let response = self.http.send(request.map_err(|error| error.to_string())?)?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let host = self.url.host().unwrap_or_default();
        let reason = ["error", "error_description"].map(|field| body[field].as_str().unwrap_or_default());
        let reason = quote(&reason.join(" "), &[&self.secret, &self.credentials]);
        match response.status().as_u16() {
            200..300 => body["access_token"]
                .as_str()
                .and_then(|text| token(text, seconds(&body["expires_in"])))
                .ok_or_else(|| format!("the response of {host} has no valid access_token; check {URL}")),
            status @ (408 | 429 | 500..) => Err(format!("{host} responded with HTTP {status}{reason}")),
            status => Err(format!(
                "{REJECTED} by {host} with HTTP {status}{reason}; check {URL} and the client ID, secret and scope"
            )),
        }
    }
}
