//! Builds the `Authorization` header of registry requests from a fixed value, a callback or an OAuth token endpoint.
use std::sync::{Arc, Mutex, PoisonError};

use millstream::prelude::BoxError;
use serde_json::Value;
use ureq::Agent;

use super::builder::{basic_auth_header, setting_error, split_credentials};
use super::{RegistryError, Result};

#[derive(Clone)]
pub(super) enum Authorization {
    Fixed(String),
    Provided(Arc<dyn Fn() -> std::result::Result<String, BoxError> + Send + Sync>),
    OAuth(Arc<OAuth>),
}

/// The settings of the OAuth client credentials grant, and the cached access token.
#[derive(Default)]
pub(super) struct OAuth {
    pub(super) endpoint: String,
    pub(super) client_id: String,
    pub(super) client_secret: String,
    pub(super) scope: Option<String>,
    token: Mutex<Option<String>>,
}

impl Authorization {
    pub(super) fn header(&self, agent: &Agent, address: &str) -> Result<String> {
        let token = match self {
            Self::Fixed(header) => return Ok(header.clone()),
            Self::Provided(provide) => provide().map_err(|error| token_error(address, &error))?,
            Self::OAuth(oauth) => {
                let mut cached = oauth.token.lock().unwrap_or_else(PoisonError::into_inner);
                let token = cached.take().map_or_else(|| oauth.request(agent, address), Ok)?;
                cached.insert(token).clone()
            }
        };
        Ok(format!("Bearer {}", token.trim()))
    }

    /// Discards the cached token after the registry has rejected it. Returns whether a retry may send a new token.
    pub(super) fn renew(&self) -> bool {
        if let Self::OAuth(oauth) = self {
            *oauth.token.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
        !matches!(self, Self::Fixed(_))
    }

    pub(super) fn needs_tls(&self) -> bool {
        matches!(self, Self::OAuth(oauth) if oauth.endpoint.starts_with("https:"))
    }
}

fn token_error(address: &str, cause: &dyn std::fmt::Display) -> RegistryError {
    RegistryError::Unreachable {
        address: address.to_owned(),
        cause: format!("could not get a token: {cause}"),
    }
}

impl OAuth {
    /// Validates the OAuth settings. `is_selected` is true if `bearer.auth.credentials.source` is `OAUTHBEARER`.
    pub(super) fn into_authorization(self, is_selected: bool) -> Result<Option<Authorization>> {
        let is_set = [&self.endpoint, &self.client_id, &self.client_secret].map(|value| !value.is_empty());
        if !is_selected && is_set.contains(&true) {
            tracing::warn!("the OAuth settings have no effect without bearer.auth.credentials.source=OAUTHBEARER");
        }
        if is_selected && is_set.contains(&false) {
            let message = "OAUTHBEARER, bearer.auth.issuer.endpoint.url, .client.id and .client.secret belong together";
            return Err(setting_error("bearer.auth.credentials.source", message));
        }
        if is_selected && split_credentials(&self.endpoint).is_err() {
            return Err(setting_error(
                "bearer.auth.issuer.endpoint.url",
                "expected an http:// or https:// URL",
            ));
        }
        Ok(is_selected.then(|| Authorization::OAuth(Arc::new(self))))
    }

    fn request(&self, agent: &Agent, address: &str) -> Result<String> {
        let failed = |error: ureq::Error| token_error(address, &error);
        let client = basic_auth_header(&format!("{}:{}", self.client_id, self.client_secret));
        let scope = self.scope.as_deref().map(|scope| ("scope", scope));
        let form = [("grant_type", "client_credentials")].into_iter().chain(scope);
        let mut response = agent
            .post(&self.endpoint)
            .header("Authorization", client)
            .send_form(form)
            .map_err(failed)?;
        let body = response.body_mut().read_to_string().map_err(failed)?;
        let body: Value = serde_json::from_str(&body).unwrap_or_default();
        match (response.status().as_u16(), body["access_token"].as_str()) {
            (200, Some(token)) => Ok(token.to_owned()),
            (status @ (408 | 429 | 500..), _) => Err(token_error(address, &format!("HTTP {status}"))),
            (status, _) => {
                let message = format!("no token was issued (HTTP {status}); check the client ID, secret and scope");
                Err(setting_error("bearer.auth.issuer.endpoint.url", &message))
            }
        }
    }
}
