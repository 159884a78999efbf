//! The key format of each store, for the migration of keys that were stored in another encoding.
//!
//! A key's *canonical* encoding is the one that its serde writes now. A *route* converts a key to the bytes that a
//! repartition topic hashes to choose a partition; see `analysis/routes.rs`.
use std::{any::Any, sync::Arc};

use super::{KeyRoute, StoreBuilder};
use crate::serde::{SerdeError, SharedSerde, write_key};

/// A `SharedSerde` of any type.
pub(crate) type AnySerde = Arc<dyn Any + Send + Sync>;
pub(crate) type Merge = Arc<dyn Fn(&[u8], &[u8]) -> Result<Vec<u8>, SerdeError> + Send + Sync>;

pub(crate) trait KeyCodec: Send + Sync {
    fn is_unique(&self) -> bool;
    fn canonical(&self, stored: &[u8]) -> Result<Vec<u8>, SerdeError>;
    /// Returns the bytes by which `route` partitions the key, or `None` if its topic has another key type.
    /// Without a route, the topic has the keys in their stored encoding.
    fn partition_key(&self, stored: &[u8], route: Option<&KeyRoute>) -> Result<Option<Vec<u8>>, SerdeError>;
    /// Returns the part of a stored key that is the key of its records, if it has one.
    fn record_key<'a>(&self, stored: &'a [u8]) -> Option<&'a [u8]> {
        Some(stored)
    }
}

impl<K: 'static> KeyCodec for SharedSerde<K> {
    fn is_unique(&self) -> bool {
        self.has_unique_encoding()
    }

    fn canonical(&self, stored: &[u8]) -> Result<Vec<u8>, SerdeError> {
        let mut bytes = Vec::with_capacity(stored.len());
        write_key(&**self, &self.deserialize(stored)?, &mut bytes)?;
        Ok(bytes)
    }

    fn partition_key(&self, stored: &[u8], route: Option<&KeyRoute>) -> Result<Option<Vec<u8>>, SerdeError> {
        match route {
            Some(route) => route.write(&self.deserialize(stored)?),
            None => Ok(Some(self.partition_bytes(stored).unwrap_or(stored).to_vec())),
        }
    }
}

/// The content of a store, which decides what happens to two rows with equal keys.
#[derive(Clone)]
pub(crate) enum Content {
    Table,
    Aggregates,
    /// The table updates that `suppress` buffers.
    Updates,
    /// Rows of a custom processor. Their keys can differ from the keys of the processor's input records.
    Custom,
    /// The IDs that `deduplicate` has seen. The keys of their records are unknown, so every partition may need the IDs.
    SeenIds,
    /// Lists of records, which a stream join keeps. The function concatenates the lists of two rows.
    Lists(Merge),
}

#[derive(Clone)]
pub(crate) struct KeyFormat {
    pub(crate) codec: Arc<dyn KeyCodec>,
    pub(crate) content: Content,
    pub(crate) value: Option<AnySerde>,
}

/// A key of the user's type that is a part of a row.
#[derive(Clone)]
pub struct EmbeddedKey {
    pub(super) codec: Arc<dyn KeyCodec>,
    extract: fn(&[u8]) -> Option<Vec<u8>>,
}
millstream_record::opaque_debug!(EmbeddedKey);

impl EmbeddedKey {
    pub(crate) fn new<K: 'static>(serde: &SharedSerde<K>, extract: fn(&[u8]) -> Option<Vec<u8>>) -> Self {
        let codec = Arc::new(serde.clone());
        Self { codec, extract }
    }

    /// Returns whether the serde still writes the key as the row has it, or `None` for a row without such a key.
    pub fn is_current(&self, row_key: &[u8]) -> Option<Result<bool, SerdeError>> {
        let key = (self.extract)(row_key)?;
        Some(self.codec.canonical(&key).map(|current| current == key))
    }

    /// Returns the key of a row if the serde reads it, but now writes other bytes.
    pub fn outdated(&self, row: &[u8]) -> Option<Vec<u8>> {
        (self.extract)(row).filter(|key| self.codec.canonical(key).is_ok_and(|current| current != *key))
    }
}

impl KeyFormat {
    pub(crate) fn of<K: 'static, V: 'static>(key: &SharedSerde<K>, value: &SharedSerde<V>, content: Content) -> Self {
        Self {
            codec: Arc::new(key.clone()),
            content,
            value: Some(Arc::new(value.clone())),
        }
    }
}

impl StoreBuilder {
    pub(crate) fn with_keys(mut self, keys: KeyFormat) -> Self {
        self.keys = Some(keys);
        self
    }

    pub(crate) fn holds_aggregates(&mut self) {
        if let Some(keys) = &mut self.keys {
            keys.content = Content::Aggregates;
        }
    }
}
