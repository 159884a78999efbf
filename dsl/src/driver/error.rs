//! Errors of the test driver.
use millstream_state::StateError;

use crate::{engine::ProcessError, serde::SerdeError};

/// An error of [`TopologyTestDriver`](super::TopologyTestDriver).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DriverError {
    /// The topology reads no such topic.
    #[error("`{topic}` is not a source topic of the topology; its source topics are: {known}")]
    UnknownInputTopic {
        /// The requested name.
        topic: String,
        /// The known names, separated by commas.
        known: String,
    },
    /// A source topic pattern is not a valid regular expression.
    #[error("`{pattern}` is not a valid regular expression")]
    Pattern {
        /// The pattern.
        pattern: String,
        /// The cause.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The topology writes no such topic.
    #[error("the topology does not write to `{topic}`; it writes to: {known}")]
    UnknownOutputTopic {
        /// The requested name.
        topic: String,
        /// The known names, separated by commas.
        known: String,
    },
    /// The topology has no such store.
    #[error("the topology has no store `{store}`; its stores are: {known}")]
    UnknownStore {
        /// The requested name.
        store: String,
        /// The known names, separated by commas.
        known: String,
    },
    /// The store has a different type.
    #[error("store `{store}` is not a {wanted} store")]
    WrongStoreType {
        /// Name of the store.
        store: String,
        /// The requested type.
        wanted: &'static str,
    },
    /// A query failed.
    #[error("cannot query store `{store}`: {source}")]
    Query {
        /// Name of the store.
        store: String,
        /// The cause.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A key or value could not be serialized.
    #[error("cannot serialize the {part} for topic or store `{name}`")]
    Serialize {
        /// Topic or store.
        name: String,
        /// `key` or `value`.
        part: &'static str,
        /// The serde's error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// Produced or stored bytes could not be deserialized.
    #[error("cannot deserialize the {part} of a record of topic or store `{name}`")]
    Deserialize {
        /// Topic or store.
        name: String,
        /// `key` or `value`.
        part: &'static str,
        /// The serde's error.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The driver was used from within one of its own callbacks.
    #[error("the driver is busy: it cannot be used from a callback that runs inside it")]
    Busy,
    /// The topology failed to start or to process a record.
    #[error(transparent)]
    Process(#[from] Box<ProcessError>),
    /// A store failed.
    #[error(transparent)]
    State(#[from] StateError),
    /// A request got an error reply, with this text.
    #[error("the request was rejected: {0}")]
    Rejected(String),
    /// A request was processed, and its reply says that an operator has dropped it.
    #[error("the request has no result: {0}")]
    NoResult(String),
    /// A request got no reply, so its caller would time out.
    #[error("the request has no reply: the topology has dropped it, or still waits for a call")]
    NoReply,
}

impl DriverError {
    pub(super) fn serialize(name: &str, part: &'static str, error: SerdeError) -> Self {
        let (name, source) = (name.to_owned(), error.into());
        Self::Serialize { name, part, source }
    }

    pub(super) fn deserialize(name: &str, part: &'static str, error: SerdeError) -> Self {
        let (name, source) = (name.to_owned(), error.into());
        Self::Deserialize { name, part, source }
    }
}

/// Result of the driver's methods.
pub type Result<T> = std::result::Result<T, DriverError>;
