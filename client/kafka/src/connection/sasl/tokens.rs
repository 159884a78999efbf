//! Caches the OAUTHBEARER token for all connections, and renews it before it expires.
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    runtime::Handle,
    sync::Mutex,
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};

use crate::connection::token::{SaslToken, SaslTokens};

const PROVIDER_TIMEOUT: Duration = Duration::from_secs(10);
/// A token is renewed this long before it expires, so that no session starts with a token that is about to expire.
const RENEWAL_MARGIN: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_secs(5);

type PendingToken = JoinHandle<Result<SaslToken, String>>;

#[derive(Default)]
struct State {
    /// The cached token, and the time at which to renew it.
    token: Option<(SaslToken, SystemTime)>,
    /// The provider call in flight. No second call is made until it completes.
    pending: Option<PendingToken>,
}

#[derive(Clone)]
pub(crate) struct Tokens {
    source: SaslTokens,
    state: Arc<Mutex<State>>,
}

impl Tokens {
    pub(crate) fn new(source: SaslTokens) -> Self {
        Self {
            source,
            state: Arc::default(),
        }
    }

    /// Returns a valid token, renewing it if necessary.
    ///
    /// # Errors
    /// The provider's error message, which must not contain secrets.
    pub(super) async fn valid_token(&self) -> Result<SaslToken, String> {
        let mut state = self.state.lock().await;
        if let Some((token, renew)) = &state.token
            && SystemTime::now() < *renew
        {
            return Ok(token.clone());
        }
        let renewed = self.renew(&mut state).await;
        let now = SystemTime::now();
        if let (Err(why), Some((token, renew))) = (&renewed, &mut state.token)
            && now < token.expires
        {
            tracing::warn!("could not renew the OAUTHBEARER token: {why}; using the current one until it expires");
            *renew = token.expires.min(now + RETRY_AFTER);
            return Ok(token.clone());
        }
        renewed
    }

    async fn renew(&self, state: &mut State) -> Result<SaslToken, String> {
        let pending = state.pending.get_or_insert_with(|| spawn_provider(&self.source));
        let result = timeout(PROVIDER_TIMEOUT, pending)
            .await
            .map_err(|_| format!("no response within {PROVIDER_TIMEOUT:?}"))?;
        state.pending = None;
        let token = result.map_err(|_| "the token provider panicked")??;
        let lifetime = token.expires.duration_since(SystemTime::now()).unwrap_or_default();
        if lifetime.is_zero() {
            return Err("the token that was provided has expired already".into());
        }
        // Short-lived tokens are renewed in their last quarter.
        let renew = token.expires - RENEWAL_MARGIN.min(lifetime / 4);
        state.token = Some((token.clone(), renew));
        Ok(token)
    }

    /// Discards the cached token after a broker has rejected it.
    pub(super) async fn invalidate(&self) {
        self.state.lock().await.token = None;
    }
}

/// Calls the provider on a separate thread, because it may block.
fn spawn_provider(source: &SaslTokens) -> PendingToken {
    let source = source.clone();
    let runtime = Handle::current();
    spawn_blocking(move || runtime.block_on(source.provide()).map_err(|error| error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
        time::{Duration, SystemTime},
    };

    use super::Tokens;
    use crate::connection::token::{SaslToken, SaslTokens};

    fn counting_provider(lifetime: Duration) -> (Tokens, Arc<AtomicUsize>) {
        let calls = Arc::new(AtomicUsize::new(0));
        let count = calls.clone();
        let source = SaslTokens::new(move || {
            let number = count.fetch_add(1, Ordering::SeqCst);
            async move {
                match number {
                    1 => Err("the second one is missing".into()),
                    _ => Ok(SaslToken::new(format!("token {number}"), SystemTime::now() + lifetime)),
                }
            }
        });
        (Tokens::new(source), calls)
    }

    #[tokio::test]
    async fn token_is_cached_until_near_expiry_but_errors_are_not() {
        let (long, calls) = counting_provider(Duration::from_secs(900));
        for _ in 0..3 {
            assert_eq!(long.valid_token().await.expect("a token").value, "token 0");
        }
        assert_eq!(calls.load(Ordering::SeqCst), 1);
        long.invalidate().await;
        assert_eq!(long.valid_token().await.expect_err("none"), "the second one is missing");
        assert_eq!(long.valid_token().await.expect("a token").value, "token 2");

        let (short, calls) = counting_provider(Duration::ZERO);
        assert!(short.valid_token().await.expect_err("old").contains("expired already"));
        assert_eq!(calls.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn a_valid_token_outlasts_a_failed_renewal() {
        let (tokens, _) = counting_provider(Duration::from_secs(900));
        for expected in ["token 0", "token 0", "token 2"] {
            assert_eq!(tokens.valid_token().await.unwrap().value, expected);
            tokens.state.lock().await.token.as_mut().unwrap().1 = SystemTime::UNIX_EPOCH;
        }
    }

    #[tokio::test]
    async fn blocking_or_panicking_provider_is_handled() {
        let blocking = Tokens::new(SaslTokens::new(|| async {
            std::thread::sleep(Duration::from_millis(20));
            Ok(SaslToken::new("x", SystemTime::now() + Duration::from_secs(9)))
        }));
        let (a, b) = tokio::join!(blocking.valid_token(), blocking.valid_token());
        assert!(a.is_ok() && b.is_ok());
        let panicking = Tokens::new(SaslTokens::new(|| async { panic!("a fault of the application") }));
        assert!(panicking.valid_token().await.expect_err("none").contains("panicked"));
    }
}
