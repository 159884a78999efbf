//! Error messages and exit codes.
use std::{fmt, io};

use millstream::{
    cluster::{ClusterError, ErrorClass},
    internal::cluster::codes::UNSUPPORTED_VERSION,
};

pub(crate) type Result<T = ()> = std::result::Result<T, Failure>;

/// The outcome of a command. Its value is the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The command succeeded.
    Done = 0,
    /// `topology diff`: a deployment would lose state, or be rejected. `compare`: results differ.
    StateLost = 1,
    /// The command line, a setting or a file is wrong.
    Usage = 2,
    /// The command was rejected or not confirmed.
    Refused = 3,
    /// There is no such group or topic.
    Missing = 4,
    /// The cluster was unreachable or timed out.
    Unreachable = 5,
    /// An ACL is missing.
    Forbidden = 6,
    /// Any other failure. The message lists the steps that were completed.
    Failed = 7,
}

/// The failure of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// The cause, the affected resource and the remedy.
    pub message: String,
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { exit, message }
    }

    /// Converts an error of the library's reader or writer.
    pub(crate) fn of_client(error: &millstream::Error) -> Self {
        let mut causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
        let cause = causes.find_map(|cause| cause.downcast_ref::<ClusterError>());
        let forbidden = cause
            .map(|cause| Self::from(cause.clone()))
            .filter(|failure| failure.exit == Exit::Forbidden);
        forbidden.unwrap_or_else(|| Self::new(Exit::Failed, error.to_string()))
    }

    /// Prefixes the message with the operation that failed.
    pub(crate) fn during(mut self, what: &str) -> Self {
        self.message = format!("{what}: {}", self.message);
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

impl From<ClusterError> for Failure {
    fn from(error: ClusterError) -> Self {
        let (exit, advice) = match error.code {
            // TOPIC_, GROUP_, CLUSTER_ and TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            29 | 30 | 31 | 53 => (Exit::Forbidden, "have the missing ACL granted to this principal"),
            UNSUPPORTED_VERSION => (
                Exit::Failed,
                "this command needs a request that the cluster does not offer",
            ),
            // Authentication or TLS failed.
            -169 | -181 => (
                Exit::Unreachable,
                "check the security settings (--property, --properties)",
            ),
            // The connection failed, was lost or timed out.
            -187 | -195 | -185 => (Exit::Unreachable, "check --bootstrap and the network"),
            _ if error.is_unknown_topic() => (Exit::Missing, "check the name and --bootstrap"),
            _ if error.class == ErrorClass::Retry => (Exit::Unreachable, "try again in a moment"),
            _ => (Exit::Failed, "see the brokers' logs for details"),
        };
        Self::new(exit, format!("{}; {advice}", error.message))
    }
}

impl From<io::Error> for Failure {
    /// Converts an output error. A broken pipe counts as success, because a reader such as `head` may exit early.
    fn from(error: io::Error) -> Self {
        let exit = match error.kind() {
            io::ErrorKind::BrokenPipe => Exit::Done,
            _ => Exit::Failed,
        };
        Self::new(exit, format!("the output cannot be written: {error}"))
    }
}
