//! The errors of a request. Each variant states whether the request may have been processed.
use std::fmt;

/// The failure of a [request](super::Requester::request). The messages never contain the key or the value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestError {
    /// The client has reached its limit of pending requests or bytes. The request was not sent.
    Overloaded,
    /// The timeout expired before the request left the client. This attempt will never be processed.
    ///
    /// A partition that has acknowledged nothing for 500 ms gets no further requests.
    NotSent(String),
    /// The timeout expired after the request was sent. The request may have been processed, or may be processed later.
    /// To get its reply, send it again with the same key and ID.
    ///
    /// The application may be stopped, slow or rebalancing. If it does not allow the client's reply topic, it sends its
    /// error to the default topic, and the client sees this timeout.
    Unknown(String),
    /// The request is invalid, too large or past its deadline, or reuses an ID with another value. It was not processed.
    ///
    /// It is invalid if it is unreadable, is beyond `max_ahead`, or has an invalid ID, timestamp or reply partition.
    /// Its ID can be used again. The application logs it, and counts it as a dropped record with the reason
    /// `deserialization`.
    Rejected(String),
    /// The request was processed and may have changed state, but an operator dropped it, so there is no reply. A retry
    /// fails in the same way.
    ///
    /// A failed operator or an oversized reply also causes this. A corrected request needs a new ID, so the operators
    /// before the failed one count both requests.
    NoResult(String),
    /// The request was processed, but the client's serde cannot read its reply.
    ///
    /// After a deployment, a retry can get a stored reply of the earlier type.
    UnreadableReply(String),
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Overloaded => f.write_str(
                "too many requests are pending, so this one was not sent; try again later, or raise max_pending and \
                 max_pending_bytes",
            ),
            Self::NotSent(why) => write!(f, "the request was not sent: {why}"),
            Self::Unknown(why) => write!(f, "the outcome of the request is unknown: {why}"),
            Self::Rejected(why) => write!(f, "the request was rejected: {why}"),
            Self::NoResult(why) => write!(f, "the request has no result: {why}"),
            Self::UnreadableReply(why) => write!(
                f,
                "the reply cannot be deserialized: {why}; use the application's serde, and give new fields a default, because a \
                 retry gets the stored reply of an earlier version"
            ),
        }
    }
}

impl std::error::Error for RequestError {}
