//! Exponential backoff and error reporting for a split of a source or a partition of a sink.

use std::time::Duration;

use crate::{
    connect::{
        ConnectError, ConnectErrorKind,
        status::{Activity, Role, StatusEntry},
    },
    error::{Error, ErrorKind},
    log_throttle,
    runtime::io::retry::Failure,
};

const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Retry {
    /// The number of failures since the last progress.
    pub(super) failures: u32,
    pub(super) next_attempt_at: Duration,
}

impl Retry {
    pub(super) fn back_off(&mut self, now: Duration) {
        self.next_attempt_at = now + (FIRST_BACKOFF * (1 << self.failures.min(8))).min(MAX_BACKOFF);
        self.failures = self.failures.saturating_add(1);
    }

    pub(super) fn record_failure(&mut self, status: &StatusEntry, error: &Error, now: Duration) {
        self.back_off(now);
        report(status, error);
        status.update(|status| status.activity = Activity::Retrying);
    }
}

/// Counts and logs a non-fatal error of a split or partition.
pub(super) fn report(status: &StatusEntry, error: &Error) {
    let (key, error) = (&status.key, error.message());
    status.update(|status| {
        status.errors += 1;
        status.last_error = Some(error.to_owned());
    });
    if let Some(repeated) = log_throttle::left_out(&format!("{} {error}", key.name)) {
        match key.role {
            Role::Source => tracing::warn!(source = key.name, split = key.part, error, repeated, "a source retries"),
            Role::Sink => tracing::warn!(sink = key.name, partition = key.part, error, repeated, "a sink retries"),
        }
    }
}

pub(super) fn adapter_error(error: ConnectError, kind: ErrorKind) -> Error {
    Error::new(kind, error.to_string())
        .advised("correct the adapter's settings or its system, then start again")
        .caused_by(error)
}

/// Classifies an adapter's error as retriable or fatal, and wraps it in an `Error` of the given `kind`.
pub(super) fn adapter_failure(error: ConnectError, kind: ErrorKind) -> Failure {
    match error.kind() {
        ConnectErrorKind::Unavailable => Failure::Retriable(adapter_error(error, kind)),
        ConnectErrorKind::Rejected | ConnectErrorKind::Fatal => Failure::Fatal(adapter_error(error, kind)),
    }
}
