//! Adds the store and specific advice to errors about a single row.

use std::error::Error as _;

use crate::{dsl::store::StoreFailure, error::Error, state::StateError};

const UNREADABLE_ROW: &str = "make the store's serde read the rows that earlier versions wrote (for a new field: \
    #[serde(default)]), or reset the application; no handler skips the input record, because the fault is in the state";
const REJECTED_UPDATE: &str = "keep the row smaller, raise max.message.bytes of the changelog topic and max.request.size \
    of the producer, or install a production handler that skips the update";

pub(crate) fn with_store(error: Error) -> Error {
    let found = std::iter::successors(error.source(), |&cause| cause.source()).find_map(|cause| {
        match (cause.downcast_ref(), cause.downcast_ref()) {
            (Some(StoreFailure::Deserialize { store, error }), _) if !error.is_unavailable() => {
                Some((store.to_string(), UNREADABLE_ROW))
            }
            (_, Some(StateError::UpdateRejected { store, .. })) => Some((store.clone(), REJECTED_UPDATE)),
            _ => None,
        }
    });
    match found {
        Some((store, advice)) => error.store(store).advised(advice),
        None => error,
    }
}
