//! Errors of a connection. Their codes tell whether the request can have been carried out.
use millstream_cluster::{ClusterError, ErrorClass};

/// No connection could be made: the request was never sent. (librdkafka's `_ALL_BROKERS_DOWN`.)
pub(crate) const NOT_SENT: i32 = -187;
/// The connection broke after the request was sent: it may have been carried out. (`_TRANSPORT`.)
pub(crate) const LOST: i32 = -195;
/// No answer in time: it may have been carried out. (`_TIMED_OUT`.)
pub(crate) const TIMED_OUT: i32 = -185;
/// An answer that cannot be read. (`_BAD_MSG`.)
pub(crate) const MALFORMED: i32 = -199;
/// The broker does not believe who we are, or we do not believe the broker. (`_AUTHENTICATION`.)
pub(crate) const AUTHENTICATION: i32 = -169;
/// TLS is not spoken by both sides, or not in a way that both accept. (`_SSL`.)
pub(crate) const TLS: i32 = -181;

pub(crate) fn retry(code: i32, message: String) -> ClusterError {
    ClusterError {
        class: ErrorClass::Retry,
        code,
        message,
        partition: None,
    }
}

pub(crate) fn fatal(code: i32, message: String) -> ClusterError {
    ClusterError {
        class: ErrorClass::Fatal,
        code,
        message,
        partition: None,
    }
}

pub(crate) fn malformed(what: &str) -> ClusterError {
    retry(MALFORMED, format!("an answer of the broker could not be read: {what}"))
}
