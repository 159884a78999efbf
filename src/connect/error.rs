//! The error type of source and sink adapters.

use std::fmt;

/// What the runtime does after a [`ConnectError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectErrorKind {
    /// The runtime drops the reader or writer, and opens another after a backoff.
    Unavailable,
    /// The runtime finds out which record of the batch was rejected, and passes it to the production exception handler.
    Rejected,
    /// The runtime stops the instance, or [pauses](super::SinkOptions::pause_on_failure) the partition of a sink.
    Fatal,
}

/// The failure of an adapter. The message is logged, so it must contain no payload and no secret.
#[derive(Clone, Debug)]
pub struct ConnectError {
    kind: ConnectErrorKind,
    message: String,
    pub(crate) is_full: bool,
}

impl ConnectError {
    /// A failure that a retry can resolve, such as a lost connection, or a conflict with another instance's writer.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ConnectErrorKind::Unavailable, message.into())
    }

    /// A failure because the target system will never accept one record of the batch. The writer remains usable.
    pub fn rejected(message: impl Into<String>) -> Self {
        Self::new(ConnectErrorKind::Rejected, message.into())
    }

    /// A failure because the target has no room at present, like a bounded queue. Its kind is `Unavailable`, but the
    /// runtime keeps the writer.
    pub fn full(message: impl Into<String>) -> Self {
        Self {
            is_full: true,
            ..Self::unavailable(message)
        }
    }

    /// A failure that needs manual intervention, such as a wrong password, a missing table or lost input.
    pub fn fatal(message: impl Into<String>) -> Self {
        Self::new(ConnectErrorKind::Fatal, message.into())
    }

    /// Returns the kind, which determines how the runtime reacts.
    pub fn kind(&self) -> ConnectErrorKind {
        self.kind
    }

    fn new(kind: ConnectErrorKind, message: String) -> Self {
        Self {
            kind,
            message,
            is_full: false,
        }
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ConnectError {}
