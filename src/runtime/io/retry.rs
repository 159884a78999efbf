//! Classifies the failures of polled operations by whether and when to try again.

use std::time::Duration;

pub(in crate::runtime) use crate::runtime::is_transient;
use crate::{
    cluster::{
        ClusterError, ErrorClass,
        internal::codes::{CLUSTER_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED, TOPIC_AUTHORIZATION_FAILED},
    },
    error::{Error, ErrorKind},
    runtime::topics::rejects_settings,
};

pub(in crate::runtime) const BACKOFF: Duration = Duration::from_millis(200);
/// The interval at which clients are polled.
pub(in crate::runtime) const POLL: Duration = Duration::from_millis(5);
pub(in crate::runtime) const AUTHORIZATION_ERRORS: [i32; 3] = [
    TOPIC_AUTHORIZATION_FAILED,
    GROUP_AUTHORIZATION_FAILED,
    CLUSTER_AUTHORIZATION_FAILED,
];

/// Why an attempt at a start-up step has not succeeded, and whether to retry it.
pub(in crate::runtime) enum Failure {
    /// Retry until the start-up timeout, then report this error.
    Retriable(Error),
    /// A client is waiting for a response. Poll again soon, and report this error at the start-up timeout.
    Pending(Error),
    /// The work is making progress, so the timeout restarts. Continue after this delay.
    Unfinished(Duration),
    Fatal(Error),
}

impl Failure {
    /// Returns whether a broker error with one of these codes has caused the failure.
    pub(in crate::runtime) fn has_code(&self, codes: &[i32]) -> bool {
        let (Self::Retriable(error) | Self::Fatal(error)) = self else {
            return false;
        };
        let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<ClusterError>());
        cause.is_some_and(|cause| codes.contains(&cause.code))
    }
}

impl From<ClusterError> for Failure {
    fn from(error: ClusterError) -> Self {
        match error.class {
            ErrorClass::Fatal if rejects_settings(&error) => {
                let rejection = Error::new(ErrorKind::Configuration, &error.message).caused_by(error);
                Self::Fatal(
                    rejection.advised("see docs/internal-topics.md; a dry run lists all topics with their settings"),
                )
            }
            ErrorClass::Fatal => Self::Fatal(error.into()),
            _ => Self::Retriable(error.into()),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error.kind() {
            ErrorKind::Retry => Self::Retriable(error),
            _ => Self::Fatal(error),
        }
    }
}

/// The error has the kind `Retry` unless the failure is fatal.
impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Fatal(error) => error,
            Failure::Retriable(error) | Failure::Pending(error) if error.kind() == ErrorKind::Retry => error,
            Failure::Retriable(error) | Failure::Pending(error) => {
                Self::new(ErrorKind::Retry, error.message()).caused_by(error)
            }
            Failure::Unfinished(_) => Self::new(ErrorKind::Retry, "the step is unfinished"),
        }
    }
}

pub(in crate::runtime) type AttemptResult<T = ()> = std::result::Result<T, Failure>;

/// Makes errors about missing data retriable: records and topics can be deleted during a scan, and the metadata of a
/// new topic takes time to reach all brokers.
pub(in crate::runtime) fn retry_if_missing(error: ClusterError) -> Failure {
    match error.is_unknown_topic() || error.class == ErrorClass::Corrupted {
        true => error.of_class(ErrorClass::Retry).into(),
        false => error.into(),
    }
}

pub(in crate::runtime) fn pending(what: &str) -> Failure {
    Failure::Pending(Error::new(ErrorKind::BrokerUnavailable, what))
}

/// Converts a client error. An unknown topic is retriable, because its creation may still be in progress.
pub(in crate::runtime) fn retry_if_transient(error: ClusterError) -> Error {
    let retry = is_transient(error.class) || error.is_unknown_topic();
    if retry {
        Error::new(ErrorKind::Retry, error.message.clone()).caused_by(error)
    } else {
        error.into()
    }
}
