//! Serializes the keys and values that operators store, and deserializes them again.
use std::sync::Arc;

use super::faults;
use crate::{
    engine::ProcessError,
    serde::{SharedSerde, write, write_key},
};

/// Returns the `reusable` bytes of a key, or else serializes it into `buffer`.
#[inline]
pub(crate) fn key<'a, K>(
    node: &Arc<str>,
    serde: &SharedSerde<K>,
    key: &K,
    reusable: Option<&'a [u8]>,
    buffer: &'a mut Vec<u8>,
) -> Result<&'a [u8], Box<ProcessError>> {
    if let Some(bytes) = reusable {
        return Ok(bytes);
    }
    write_key(&**serde, key, buffer).map_err(|e| faults::write("key", node, e))?;
    Ok(buffer)
}

/// Serializes a value into `buffer`. Returns `None` for a tombstone or a null value.
#[inline]
pub(crate) fn value<'a, V>(
    node: &Arc<str>,
    serde: &SharedSerde<V>,
    value: Option<&V>,
    buffer: &'a mut Vec<u8>,
) -> Result<Option<&'a [u8]>, Box<ProcessError>> {
    let Some(value) = value else { return Ok(None) };
    let has_bytes = write(&**serde, value, buffer).map_err(|e| faults::write("value", node, e))?;
    Ok(has_bytes.then_some(buffer.as_slice()))
}

/// Deserializes a key or value that was read from `store`.
#[inline]
pub(crate) fn decode<T>(
    node: &Arc<str>,
    store: &str,
    serde: &SharedSerde<T>,
    bytes: &[u8],
) -> Result<T, Box<ProcessError>> {
    serde.deserialize(bytes).map_err(|e| faults::row::<T>(node, store, e))
}
