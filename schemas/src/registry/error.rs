//! Schema registry errors.
use millstream::dsl::serde::SerdeError;

/// A schema registry error.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegistryError {
    /// A setting is invalid.
    #[error("{0}")]
    Setting(String),
    /// The registry did not respond in time.
    #[error("the schema registry at {address} does not answer: {cause}")]
    Unreachable {
        /// The registry URL.
        address: String,
        /// The error of the last attempt.
        cause: String,
    },
    /// The registry rejected the request.
    #[error("the schema registry refuses {what}: {message} (HTTP {status}, code {code}){hint}")]
    Refused {
        /// A description of the request.
        what: String,
        /// HTTP status.
        status: u16,
        /// The registry's error code.
        code: u64,
        /// The registry's error message.
        message: String,
        /// The suggested remedy.
        hint: &'static str,
    },
    /// The subject or schema was not found.
    #[error("the schema registry does not have {what}")]
    Missing {
        /// The requested resource.
        what: String,
    },
    /// A schema is invalid or does not match the type.
    #[error("{0}")]
    Schema(String),
}

impl RegistryError {
    /// Returns whether a retry may succeed.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Refused { status, .. } => matches!(status, 408 | 429 | 500..),
            _ => false,
        }
    }
}

/// A missing or invalid schema is an error of the record. All other errors are reported as an unavailable registry.
impl From<RegistryError> for SerdeError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Missing { .. } | RegistryError::Schema(_) => Self::new(error.to_string()),
            _ => Self::unavailable(error.to_string()),
        }
    }
}
