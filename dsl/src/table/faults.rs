//! Constructs the errors of stateful operators.
use std::sync::Arc;

use millstream_state::StateError;

use crate::{
    engine::{ProcessError, ProcessErrorKind},
    serde::SerdeError,
    store::StoreFailure,
};

/// An error that ends an iteration over a store's rows.
pub(crate) enum Failed {
    /// The store failed.
    Store(StateError),
    /// The callback that received a row failed.
    Callback(Box<ProcessError>),
}
impl From<StateError> for Failed {
    fn from(error: StateError) -> Self {
        Self::Store(error)
    }
}
impl Failed {
    pub(crate) fn in_node(self, node: &Arc<str>) -> Box<ProcessError> {
        match self {
            Self::Store(error) => store(node, error),
            Self::Callback(error) => error,
        }
    }
}

/// A store failed: the task stops.
#[cold]
pub(crate) fn store(node: &Arc<str>, error: StateError) -> Box<ProcessError> {
    ProcessError::caused(ProcessErrorKind::Store, node, error)
}
/// A row of `store` cannot be deserialized as `T`.
#[cold]
pub(crate) fn row<T>(node: &Arc<str>, store: &str, error: SerdeError) -> Box<ProcessError> {
    let (store, error) = (store.into(), error.of_stored::<T>());
    let failure = StoreFailure::Deserialize { store, error };
    ProcessError::caused(failure.kind(), node, failure)
}
/// A part of the input record could not be deserialized.
#[cold]
pub(crate) fn read(node: &Arc<str>, error: SerdeError) -> Box<ProcessError> {
    ProcessError::caused(ProcessErrorKind::Deserialization, node, error)
}
/// A key or value could not be serialized.
#[cold]
pub(crate) fn write(what: &str, node: &Arc<str>, error: SerdeError) -> Box<ProcessError> {
    let mut error = ProcessError::caused(ProcessErrorKind::Serialization, node, error);
    error.message = format!("{what}: {}", error.message);
    error
}
