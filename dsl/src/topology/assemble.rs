//! Queries on stores that keep several rows per key.
use std::{any::Any, rc::Rc};

use millstream_state::{StateError, internal::KeyValueStore};

use crate::engine::BoxError;

/// Builds the value of a key from its rows.
pub trait Assemble: Any + Send + Sync {
    /// Returns the value's timestamp, and its bytes for the store's value serde.
    fn value(
        &self,
        store: &Rc<KeyValueStore>,
        key: &[u8],
        as_of: Option<i64>,
    ) -> Result<Option<(i64, Vec<u8>)>, AssembleError>;

    /// Serializes a key and a hypothetical record, so that any instance can [`preview`](Self::preview) them.
    fn preview_request(&self, _key: &[u8], _record: &dyn Any) -> Result<Vec<u8>, AssembleError> {
        Err(AssembleError::NO_PREVIEW)
    }

    /// Returns the value that the operator would compute if the record in `request` arrived at `time`. If the key has
    /// no rows yet, returns `None` unless `or_new` is set.
    fn preview(
        &self,
        _store: &Rc<KeyValueStore>,
        _request: &[u8],
        _time: i64,
        _or_new: bool,
    ) -> Result<Option<(i64, Vec<u8>)>, AssembleError> {
        Err(AssembleError::NO_PREVIEW)
    }
}

/// The reason that a value could not be assembled.
#[derive(Debug, thiserror::Error)]
pub enum AssembleError {
    #[error(transparent)]
    State(#[from] StateError),
    #[error("the key was updated during each attempt to read it")]
    Changing,
    #[error("{0}")]
    Unsupported(&'static str),
    #[error("{0}")]
    Invalid(BoxError),
}

impl AssembleError {
    pub const NO_PREVIEW: Self = Self::Unsupported("only rolling features have a preview");
}
