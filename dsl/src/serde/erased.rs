//! Type-erased serdes, for code that looks them up by topic.
use std::{any::Any, sync::Arc};

use super::{SharedSerde, write_key};

/// A serde whose type is known only at run time. Not a stable interface.
#[derive(Clone)]
pub struct AnyTypeSerde {
    serde: Arc<dyn Any + Send + Sync>,
    pub type_name: &'static str,
    encoding: fn(&Self) -> Option<String>,
}
millstream_record::opaque_debug!(AnyTypeSerde { type_name });

impl AnyTypeSerde {
    pub fn new<T: 'static>(serde: SharedSerde<T>) -> Self {
        Self {
            serde: Arc::new(serde),
            type_name: std::any::type_name::<T>(),
            encoding: |own| own.of::<T>()?.encoding(),
        }
    }

    pub(crate) fn encoding(&self) -> Option<String> {
        (self.encoding)(self)
    }

    /// Returns the typed serde, or `None` if it is not a serde of `T`.
    pub fn of<T: 'static>(&self) -> Option<SharedSerde<T>> {
        self.serde.downcast_ref().cloned()
    }
}

/// What a key serde knows about serialized keys.
pub(crate) trait KeyBytes: Send + Sync {
    /// Returns the part of a key that selects its partition.
    fn hashed<'a>(&self, key: &'a [u8]) -> &'a [u8];
    /// Returns the key as the serde writes it, if that is possible and can give other bytes.
    fn reencoded(&self, key: &[u8]) -> Option<Vec<u8>>;
}

impl<K: 'static> KeyBytes for SharedSerde<K> {
    fn hashed<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        self.partition_bytes(key).unwrap_or(key)
    }

    fn reencoded(&self, key: &[u8]) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        (!self.has_unique_encoding() && write_key(&**self, &self.deserialize(key).ok()?, &mut bytes).ok()?)
            .then_some(bytes)
    }
}

/// The serdes of a source or a sink. Not a stable interface.
#[derive(Clone)]
pub struct TopicSerdes {
    pub key: AnyTypeSerde,
    pub value: AnyTypeSerde,
    pub(crate) key_bytes: Arc<dyn KeyBytes>,
}
millstream_record::opaque_debug!(TopicSerdes);

impl TopicSerdes {
    pub fn new<K: 'static, V: 'static>(key: &SharedSerde<K>, value: &SharedSerde<V>) -> Self {
        Self {
            key: AnyTypeSerde::new(key.clone()),
            value: AnyTypeSerde::new(value.clone()),
            key_bytes: Arc::new(key.clone()),
        }
    }
}
