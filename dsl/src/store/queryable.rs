//! The name and serialization format of a store, as needed by interactive queries.
use std::{any::Any, fmt, sync::Arc};

use crate::{
    serde::{RowText, SerdeError, SharedSerde, json_of, read, write_key},
    topology::Topology,
    window::{Window, Windowed},
};

use super::{Store, StoreSerdes};

/// Identifies a table or store in interactive queries. Get one from
/// [`KTable::queryable`](crate::table::KTable::queryable) while building the topology, or by store name from
/// [`Topology::queryable`].
pub struct Queryable<K, V> {
    store: Arc<str>,
    format: fn(&dyn Any) -> Option<RowFormat<K, V>>,
}

impl<K, V> Clone for Queryable<K, V> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            format: self.format,
        }
    }
}
impl<K, V> fmt::Debug for Queryable<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Queryable").field(&self.store).finish()
    }
}

impl<K: 'static, V: 'static> Queryable<K, V> {
    pub(crate) fn of(store: Arc<str>) -> Self {
        Self {
            store,
            format: |serdes| {
                let StoreSerdes { key, value } = serdes.downcast_ref::<StoreSerdes<K, V>>()?.clone();
                Some(RowFormat {
                    keys: Arc::new(PlainKeys(key)),
                    value,
                })
            },
        }
    }

    /// Returns the name of the store.
    pub fn store_name(&self) -> &str {
        &self.store
    }

    /// Returns the store's row format. Fails if the topology has no such store, or if its types are not `K` and `V`.
    pub fn format(&self, topology: &Topology) -> Result<RowFormat<K, V>, String> {
        let store = &self.store;
        let known = topology.any_store_named(store).and_then(|known| known.serdes.as_ref());
        let serdes = known.ok_or_else(|| format!("the topology has no store `{store}` that can be queried"))?;
        let collection = serdes.downcast_ref::<super::collection::Collection>();
        let serdes = collection.map_or(serdes, |collection| &collection.collection_serdes);
        (self.format)(&**serdes).ok_or_else(|| {
            let types = std::any::type_name::<(K, V)>();
            format!("the rows of store `{store}` are not of the types {types}")
        })
    }
}

impl<K: 'static, V: 'static> Queryable<Windowed<K>, V> {
    pub(crate) fn of_windows(store: Arc<str>) -> Self {
        Self {
            store,
            format: |serdes| {
                let StoreSerdes { key, value } = serdes.downcast_ref::<StoreSerdes<K, V>>()?.clone();
                Some(RowFormat {
                    keys: Arc::new(WindowedKeys(key)),
                    value,
                })
            },
        }
    }
}

impl Topology {
    /// Returns the `Queryable` of the named store. Fails if there is no such store, or if `K` and `V` are not the
    /// store's key and value types.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").group_by_key().count_with("counts");
    /// let topology = builder.build()?;
    /// assert_eq!(topology.queryable::<String, i64>("counts")?.store_name(), "counts");
    /// assert!(topology.queryable::<String, String>("counts").is_err());
    /// assert!(topology.queryable::<String, i64>("prices").is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn queryable<K: 'static, V: 'static>(&self, store: &str) -> Result<Queryable<K, V>, String> {
        let queryable = Queryable::of(store.into());
        queryable.format(self).map(|_| queryable)
    }

    /// Like [`queryable`](Self::queryable), for window and session stores. `K` is the inner key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let windows = TimeWindows::of(minutes(1)).grace(seconds(0));
    /// builder.stream::<String, i64>("in").group_by_key().windowed_by(windows).count_with("a-minute");
    /// assert!(builder.build()?.queryable_windows::<String, i64>("a-minute").is_ok());
    /// # Ok::<(), BuildError>(())
    /// ```
    pub fn queryable_windows<K: 'static, V: 'static>(&self, store: &str) -> Result<Queryable<Windowed<K>, V>, String> {
        let queryable = Queryable::of_windows(store.into());
        queryable.format(self).map(|_| queryable)
    }
}

impl<K: 'static, V: 'static> Store<K, V> {
    /// Makes a key-value store queryable. For window stores, see [`Topology::queryable_windows`].
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let last = Store::<String, i64>::key_value("last");
    /// assert_eq!(last.queryable().store_name(), "last");
    /// ```
    pub fn queryable(&self) -> Queryable<K, V> {
        Queryable::of(self.name().clone())
    }
}

/// A serialized store key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryKey {
    /// The key bytes, without the window.
    pub bytes: Vec<u8>,
    /// The window, for window and session stores.
    pub window: Option<Window>,
}

/// The serialization format of a store's keys and values.
pub struct RowFormat<K, V> {
    keys: Arc<dyn Keys<K>>,
    value: SharedSerde<V>,
}
millstream_record::opaque_debug!(RowFormat<K, V>);

impl<K, V> Clone for RowFormat<K, V> {
    fn clone(&self) -> Self {
        Self {
            keys: self.keys.clone(),
            value: self.value.clone(),
        }
    }
}

trait Keys<K>: Send + Sync {
    fn write(&self, key: &K) -> Result<QueryKey, SerdeError>;
    fn read(&self, bytes: &[u8], window: Option<Window>) -> Result<K, SerdeError>;
    /// Returns the part of the bytes that determines the partition.
    fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> &'a [u8];
    /// Returns the serde of the inner key, if the keys are windowed.
    fn inner(&self) -> Option<&dyn Any> {
        None
    }
}

struct PlainKeys<K>(SharedSerde<K>);
struct WindowedKeys<K>(SharedSerde<K>);

fn bytes_of<K>(serde: &SharedSerde<K>, key: &K) -> Result<Vec<u8>, SerdeError> {
    let mut bytes = Vec::new();
    match write_key(&**serde, key, &mut bytes)? {
        true => Ok(bytes),
        false => Err(SerdeError::new("the key is null, and null has no row")),
    }
}

impl<K> Keys<K> for PlainKeys<K> {
    fn write(&self, key: &K) -> Result<QueryKey, SerdeError> {
        let bytes = bytes_of(&self.0, key)?;
        Ok(QueryKey { bytes, window: None })
    }
    fn read(&self, bytes: &[u8], _: Option<Window>) -> Result<K, SerdeError> {
        read(&*self.0, Some(bytes))
    }
    fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        self.0.partition_bytes(bytes).unwrap_or(bytes)
    }
}

impl<K: 'static> Keys<Windowed<K>> for WindowedKeys<K> {
    fn write(&self, key: &Windowed<K>) -> Result<QueryKey, SerdeError> {
        let (bytes, window) = (bytes_of(&self.0, &key.key)?, Some(key.window));
        Ok(QueryKey { bytes, window })
    }
    fn read(&self, bytes: &[u8], window: Option<Window>) -> Result<Windowed<K>, SerdeError> {
        let window = window.ok_or_else(|| SerdeError::new("a row without a window"))?;
        let key = read(&*self.0, Some(bytes))?;
        Ok(Windowed { key, window })
    }
    fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        self.0.partition_bytes(bytes).unwrap_or(bytes)
    }
    fn inner(&self) -> Option<&dyn Any> {
        Some(&self.0)
    }
}

impl<K, V> RowFormat<K, V> {
    /// Serializes a key.
    ///
    /// # Errors
    /// Fails if the key is null or cannot be serialized.
    pub fn key(&self, key: &K) -> Result<QueryKey, SerdeError> {
        self.keys.write(key)
    }

    /// Deserializes a key.
    ///
    /// # Errors
    /// Fails if the serde rejects the bytes.
    pub fn read_key(&self, bytes: &[u8], window: Option<Window>) -> Result<K, SerdeError> {
        self.keys.read(bytes, window)
    }

    /// Deserializes a value.
    ///
    /// # Errors
    /// Fails if the serde rejects the bytes.
    pub fn read_value(&self, bytes: &[u8]) -> Result<V, SerdeError> {
        read(&*self.value, Some(bytes))
    }

    /// Returns the key bytes used for partitioning.
    pub fn partition_bytes<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        self.keys.partition_bytes(bytes)
    }
}

impl<K: 'static, V> RowFormat<Windowed<K>, V> {
    /// Serializes the inner key for a window query.
    ///
    /// # Errors
    /// Fails if the key cannot be serialized or the store is not windowed.
    pub fn key_of_windows(&self, key: &K) -> Result<QueryKey, SerdeError> {
        let serde = self
            .keys
            .inner()
            .and_then(|serde| serde.downcast_ref::<SharedSerde<K>>());
        let serde =
            serde.ok_or_else(|| SerdeError::new("the store has rows by key and window, not windows of keys"))?;
        Ok(QueryKey {
            bytes: bytes_of(serde, key)?,
            window: None,
        })
    }
}

impl<K, V> RowText for StoreSerdes<K, V> {
    fn key_bytes(&self, text: &str) -> Result<Vec<u8>, SerdeError> {
        bytes_of(&self.key, &self.key.parse_text(text)?)
    }
    fn key_json(&self, bytes: &[u8]) -> String {
        json_of(&*self.key, bytes)
    }
    fn value_json(&self, bytes: &[u8]) -> String {
        json_of(&*self.value, bytes)
    }
    fn partition_bytes<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        self.key.partition_bytes(key).unwrap_or(key)
    }
}
