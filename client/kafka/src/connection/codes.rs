//! Properties of Kafka's error codes that hold for every API.
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use millstream_cluster::{
    ClusterError, ErrorClass,
    internal::{codes::*, log_throttle},
};

/// How long an unexpected error is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the name that Kafka's documentation and logs use, such as `NOT_COORDINATOR`.
pub(crate) fn name(code: impl Into<ErrorCode>) -> String {
    let code = code.into();
    let variant = match i16::try_from(code).ok().and_then(ResponseError::try_from_code) {
        None | Some(ResponseError::Unknown(_)) => return "unknown error".into(),
        Some(error) => format!("{error:?}"),
    };
    let mut name = String::new();
    for letter in variant.chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

/// Whether the error means that the client's metadata is out of date (Java's `InvalidMetadataException`).
pub(crate) fn is_stale_metadata(code: impl Into<ErrorCode>) -> bool {
    let code = code.into();
    matches!(code, 3 | 5 | 6 | 9 | 13 | 56 | 72 | 74 | 80 | 83 | 84 | 100 | 103)
}

/// Whether the protocol defines the error as retriable.
pub(crate) fn is_retriable(code: impl Into<ErrorCode>) -> bool {
    let code = code.into();
    is_stale_metadata(code)
        || matches!(
            code,
            2 | 7 | 14..=16 | 19 | 20 | 41 | 51 | 70 | 71 | 75 | 78 | 88 | 89 | 106 | 122 | 123 | 133
        )
}

/// Whether the error is retriable, UNKNOWN_SERVER_ERROR or BROKER_NOT_AVAILABLE.
pub(crate) fn is_transient(code: impl Into<ErrorCode>) -> bool {
    let code = code.into();
    is_retriable(code) || matches!(code, UNKNOWN_SERVER_ERROR | BROKER_NOT_AVAILABLE)
}

/// Whether the error concerns a record, as opposed to its topic, the producer or the broker.
pub(crate) fn is_record_error(code: ErrorCode) -> bool {
    matches!(code, MESSAGE_TOO_LARGE | INVALID_TIMESTAMP | INVALID_RECORD)
}

/// Logs an unexpected error that is retried, at a limited rate.
pub(crate) fn warn_of_retry(message: &str) {
    if let Some(left_out) = log_throttle::left_out(message) {
        tracing::warn!(left_out, "{message}; retrying, see the broker's log for the cause");
    }
}

/// Bounds the retries of errors that are usually transient although the protocol does not say so.
#[derive(Default)]
pub(crate) struct RetryBudget {
    /// The first and the latest failure since the last success.
    failures: Option<(Instant, Instant)>,
}

impl RetryBudget {
    pub(crate) fn reset(&mut self) {
        self.failures = None;
    }

    /// Logs the error, or makes it `Fatal` if requests have been failing for `RETRY_TIMEOUT`. The timer is reset by a
    /// success, and also if no failure has occurred for `RETRY_TIMEOUT / 2`.
    pub(crate) fn record_failure(&mut self, error: &mut ClusterError, now: Instant) {
        let ongoing = self.failures.filter(|(_, latest)| now < *latest + RETRY_TIMEOUT / 2);
        let first = ongoing.map_or(now, |(first, _)| first);
        self.failures = Some((first, now));
        if now < first + RETRY_TIMEOUT {
            return warn_of_retry(&error.message);
        }
        error.class = ErrorClass::Fatal;
        error.message +=
            &format!("; still failing after {RETRY_TIMEOUT:?} of retries, see the broker's log for the cause");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::errors::retry;

    #[test]
    fn errors_have_the_names_of_the_protocol() {
        assert_eq!(name(-1), "UNKNOWN_SERVER_ERROR");
        assert_eq!(name(53), "TRANSACTIONAL_ID_AUTHORIZATION_FAILED");
        assert_eq!(name(30_000), "unknown error");
    }

    #[test]
    fn only_an_error_that_persists_becomes_fatal() {
        let (mut budget, start) = (RetryBudget::default(), Instant::now());
        let is_fatal = |budget: &mut RetryBudget, second| {
            let mut error = retry(-1, "heartbeat".into());
            budget.record_failure(&mut error, start + Duration::from_secs(second));
            error.class == ErrorClass::Fatal
        };
        assert!(!(0..50).any(|second| is_fatal(&mut budget, second)));
        budget.reset();
        assert!(!(50..100).any(|second| is_fatal(&mut budget, second)));
        assert_eq!((200..300).find(|second| is_fatal(&mut budget, *second)), Some(260));
    }
}
