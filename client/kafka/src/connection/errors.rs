//! Connection errors. The error code shows whether the request may have taken effect.
use millstream_cluster::{ClusterError, ErrorClass, internal::codes::MALFORMED};

pub(crate) fn retry(code: i32, message: String) -> ClusterError {
    ClusterError::new(ErrorClass::Retry, code, message)
}

pub(crate) fn fatal(code: i32, message: String) -> ClusterError {
    ClusterError::new(ErrorClass::Fatal, code, message)
}

pub(crate) fn malformed(what: &str) -> ClusterError {
    retry(MALFORMED, format!("could not decode a broker response: {what}"))
}
