//! Retries rejected logins and TLS handshakes if an earlier connection with the same settings has succeeded.
//!
//! Such a rejection is usually temporary: a connection rate limit, an identity service that is down, or a certificate
//! that is being renewed. If no connection has succeeded yet, a rejection is reported immediately as a fatal error.
use std::time::{Duration, Instant};

use millstream_cluster::{
    ClusterError, ErrorClass,
    internal::{
        codes::{AUTHENTICATION, NOT_SENT, TLS},
        log_throttle,
    },
};
use rustc_hash::FxHashMap;

use super::{Address, errors::retry};

const RETRY_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Rejections {
    has_worked: bool,
    /// The times of each broker's first and latest rejection. They are tracked per broker, so that successful
    /// connections to other brokers do not hide a broker that always rejects.
    rejection_spans: FxHashMap<Address, (Instant, Instant)>,
}

impl Rejections {
    pub(super) fn record_success(&mut self, broker: &Address) {
        self.has_worked = true;
        self.rejection_spans.remove(broker);
    }

    /// Returns the error to report for a connection that could not be opened.
    pub(super) fn classify(&mut self, broker: Address, error: ClusterError, now: Instant) -> ClusterError {
        if !self.has_worked || error.class != ErrorClass::Fatal || !matches!(error.code, AUTHENTICATION | TLS) {
            return error;
        }
        // Throttle the warning by broker, not by message. A message may contain a request ID, and then never repeats.
        let key = format!("rejected by {broker:?}");
        self.rejection_spans
            .retain(|_, (_, latest)| now - *latest < RETRY_TIMEOUT);
        let (first, latest) = self.rejection_spans.entry(broker).or_insert((now, now));
        *latest = now;
        if now - *first >= RETRY_TIMEOUT {
            return error;
        }
        if let Some(left_out) = log_throttle::left_out(&key) {
            let message = &error.message;
            tracing::warn!(
                left_out,
                "{message}; retrying for up to {RETRY_TIMEOUT:?}, because it has worked before"
            );
        }
        retry(NOT_SENT, error.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::errors::fatal;

    #[test]
    fn a_rejection_is_retried_only_after_a_success_and_for_a_bounded_time() {
        for code in [AUTHENTICATION, TLS] {
            let (start, mut rejections) = (Instant::now(), Rejections::default());
            let is_retried = |rejections: &mut Rejections, second| {
                let now = start + Duration::from_secs(second);
                rejections
                    .classify(("a".into(), 1), fatal(code, "no".into()), now)
                    .class
                    == ErrorClass::Retry
            };
            assert!(!is_retried(&mut rejections, 0));
            for (second, expected) in [(1, true), (300, true), (301, false), (900, true), (1_199, true)] {
                rejections.record_success(&("b".into(), 1));
                assert_eq!(is_retried(&mut rejections, second), expected, "{second}");
            }
            rejections.record_success(&("a".into(), 1));
            assert!(is_retried(&mut rejections, 1_201));
        }
    }
}
