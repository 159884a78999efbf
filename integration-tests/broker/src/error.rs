//! Errors from starting or observing a test cluster.
use std::path::PathBuf;

/// Result of the harness.
pub type Result<T> = std::result::Result<T, HarnessError>;

/// An error of the harness, never of the code under test.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HarnessError {
    /// A prerequisite is missing. The message explains how to install it.
    #[error("{0}")]
    Missing(String),
    /// A broker failed to start.
    #[error("broker {node} did not start: {reason}; its log is {log}")]
    Broker {
        /// Node id, from 1.
        node: usize,
        /// The observed failure.
        reason: String,
        /// Log of the broker.
        log: PathBuf,
    },
    /// An auxiliary server failed to start.
    #[error("{server} did not start: {reason}")]
    Server {
        /// The name of the server.
        server: &'static str,
        /// The observed failure.
        reason: String,
    },
    /// This kind of cluster does not support the operation.
    #[error("{0}")]
    Unsupported(String),
    /// A wait timed out.
    #[error("{what} within {seconds} s")]
    TimeOut {
        /// The event that did not occur, such as "broker 1 did not stop".
        what: String,
        /// The timeout.
        seconds: u64,
    },
    /// A system call or an observer request failed.
    #[error("{what}: {source}")]
    Failed {
        /// The attempted operation.
        what: String,
        /// The underlying error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

/// Adds the attempted operation to an error from another library.
pub trait Context<T> {
    /// `what` is a phrase such as "creating a directory".
    fn context(self, what: impl FnOnce() -> String) -> Result<T>;
}

impl<T, E: std::error::Error + Send + Sync + 'static> Context<T> for std::result::Result<T, E> {
    fn context(self, what: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|source| HarnessError::Failed {
            what: what(),
            source: source.into(),
        })
    }
}
