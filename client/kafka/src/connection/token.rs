//! Tokens for SASL OAUTHBEARER, and where they come from.
use std::{error::Error, fmt, sync::Arc, time::SystemTime};

use futures::future::BoxFuture;

/// A token that proves to the brokers who the application is, until it expires.
#[derive(Clone)]
pub struct SaslToken {
    pub(crate) value: String,
    pub(crate) expires: SystemTime,
    pub(crate) extensions: Vec<(String, String)>,
}

impl SaslToken {
    /// The token as it is sent, and until when brokers accept it.
    pub fn new(value: impl Into<String>, expires: SystemTime) -> Self {
        Self {
            value: value.into(),
            expires,
            extensions: Vec::new(),
        }
    }

    /// Something more that the brokers want to know, for instance Confluent Cloud's `logicalCluster`. The name has letters only.
    pub fn extension(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.extensions.push((name.into(), value.into()));
        self
    }
}

/// Never shows the token.
impl fmt::Debug for SaslToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslToken")
            .field("expires", &self.expires)
            .finish_non_exhaustive()
    }
}

type Answer = Result<SaslToken, Box<dyn Error + Send + Sync>>;
type Provider = dyn Fn() -> BoxFuture<'static, Answer> + Send + Sync;

/// Where tokens come from: a function that is asked for a new one whenever the last is about to expire. Cheap to clone.
#[derive(Clone)]
pub struct SaslTokens(Arc<Provider>);

impl SaslTokens {
    /// `provide` runs on a thread of its own with a tokio runtime around it; it may block. It has 10 s to answer.
    pub fn new<F, Answered>(provide: F) -> Self
    where
        F: Fn() -> Answered + Send + Sync + 'static,
        Answered: Future<Output = Answer> + Send + 'static,
    {
        Self(Arc::new(move || Box::pin(provide())))
    }

    pub(crate) fn ask(&self) -> BoxFuture<'static, Answer> {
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
