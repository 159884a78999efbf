//! SASL OAUTHBEARER tokens and their providers.
use std::{error::Error, fmt, sync::Arc, time::SystemTime};

use futures::future::BoxFuture;

/// An expiring OAuth bearer token that authenticates the application to the brokers.
#[derive(Clone)]
pub struct SaslToken {
    pub(crate) value: String,
    pub(crate) expires: SystemTime,
    pub(crate) extensions: Vec<(String, String)>,
}

impl SaslToken {
    /// Creates a token from its value and expiry time.
    pub fn new(value: impl Into<String>, expires: SystemTime) -> Self {
        Self {
            value: value.into(),
            expires,
            extensions: Vec::new(),
        }
    }

    /// Adds a SASL extension, such as Confluent Cloud's `logicalCluster`. The name may contain only letters.
    pub fn extension(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.extensions.push((name.into(), value.into()));
        self
    }
}

/// Omits the token, which is a secret.
impl fmt::Debug for SaslToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslToken")
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}

type TokenResult = Result<SaslToken, Box<dyn Error + Send + Sync>>;
type Provider = dyn Fn() -> BoxFuture<'static, TokenResult> + Send + Sync;

/// A token provider, called whenever the current token is about to expire. Cheap to clone.
#[derive(Clone)]
pub struct SaslTokens(Arc<Provider>);

impl SaslTokens {
    /// Creates a provider. `provide` runs on its own thread in a tokio runtime, may block, and times out after 10 s.
    pub fn new<F, Answered>(provide: F) -> Self
    where
        F: Fn() -> Answered + Send + Sync + 'static,
        Answered: Future<Output = TokenResult> + Send + 'static,
    {
        Self(Arc::new(move || Box::pin(provide())))
    }

    pub(crate) fn provide(&self) -> BoxFuture<'static, TokenResult> {
        (self.0)()
    }
}

impl fmt::Debug for SaslTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SaslTokens")
    }
}

#[cfg(test)]
mod tests {
    use super::SaslToken;

    #[test]
    fn a_token_is_never_shown() {
        let token = SaslToken::new("canary", std::time::SystemTime::now()).extension("name", "canary");
        assert!(!format!("{token:?}").contains("canary"));
    }
}
