//! The common part of map and list stores. Each element of a collection is one row of a key-value store. The row key is
//! `prefix_of(key)`, followed by the element's map key (its *field*) or its sequence number in the list.
//!
//! There is no metadata row, such as a length, that could become inconsistent after a crash or when elements expire.
use std::{any::Any, rc::Rc, sync::Arc};

use millstream_state::internal::{KeyValueStore, Row};

use super::{
    StoreAccess, StoreFailure, StoreSerdes,
    access::TypedStore,
    composite::{key_of, prefix_of},
};
use crate::{
    engine::deadlines::Expiry,
    serde::{
        SerdeError, SharedSerde,
        framing::{Reader, put_field, put_value},
        read,
    },
    topology::{
        Assemble, AssembleError, Builder, StoreBuilder,
        keys::EmbeddedKey,
        moves::{Destination, by_key},
    },
};

const MAX_QUERY_BYTES: usize = 16 << 20;

type AnySerdes = Arc<dyn Any + Send + Sync>;

/// Finds the serdes of a collection store, and completes its definition.
pub(super) type ResolveCollection = Arc<dyn Fn(&mut Builder, StoreBuilder) -> StoreBuilder + Send + Sync>;

/// The serdes of a collection store. The store definition holds this type where other stores hold [`StoreSerdes`]. A
/// key-value handle requires `StoreSerdes`, so it cannot open a collection store by mistake.
pub(super) struct Collection {
    /// The `StoreSerdes` whose value type is the whole collection. Interactive queries use them.
    pub(super) collection_serdes: AnySerdes,
    /// The `StoreSerdes` whose value type is one element. Processors use them.
    element: AnySerdes,
    /// In a map store, the `SharedSerde` of the fields.
    field: Option<AnySerdes>,
}

impl Collection {
    pub(super) fn define<K: 'static, V: 'static, C: 'static>(
        store: StoreBuilder,
        element: StoreSerdes<K, V>,
        field: Option<AnySerdes>,
        value: SharedSerde<C>,
    ) -> StoreBuilder {
        let mut store = store.with_encodings(&element.key, &value);
        let (key, codec) = (element.key.clone(), element.key.clone());
        let (collection_serdes, element) = (Arc::new(StoreSerdes { key, value }), Arc::new(element));
        store.text = Some(collection_serdes.clone());
        let collection = Arc::new(Self {
            collection_serdes,
            element,
            field,
        });
        store.embedded_keys.push(EmbeddedKey::new(&codec, key_of));
        // When the partition count grows, each row moves to the new partition of its record key.
        store.mover = Some(Arc::new(move |router, _| {
            let codec = codec.clone();
            Ok(by_key(move |from, row| {
                key_of(row).map_or(Ok(Destination::Misplaced), |key| router.route(&codec, from, &key))
            }))
        }));
        store.assembler = Some(collection.clone());
        store.serdes = Some(collection);
        store
    }

    pub(super) fn field<F: 'static>(&self) -> Option<SharedSerde<F>> {
        self.field.as_ref()?.downcast_ref::<SharedSerde<F>>().cloned()
    }
}

impl Assemble for Collection {
    fn value(
        &self,
        store: &Rc<KeyValueStore>,
        key: &[u8],
        as_of: Option<i64>,
    ) -> Result<Option<(i64, Vec<u8>)>, AssembleError> {
        if as_of.is_some() {
            return Err(AssembleError::Unsupported("a collection keeps no history"));
        }
        let (prefix, mut newest, mut bytes) = (prefix_of(key), None, Vec::new());
        for row in store.prefix(&prefix) {
            let row = row?;
            if self.field.is_some() {
                put_field(row.key.get(prefix.len()..), &mut bytes);
            }
            bytes.extend_from_slice(&row.value);
            newest = newest.max(Some(row.timestamp));
            if bytes.len() > MAX_QUERY_BYTES {
                return Err(AssembleError::Unsupported(
                    "the collection exceeds 16 MiB; read it in a processor",
                ));
            }
        }
        Ok(newest.map(|time| (time, bytes)))
    }
}

/// The rows of a collection store in a task. A row's value is a length-prefixed field, so that an element can be null.
pub(super) struct Elements<K, V> {
    pub(super) rows: TypedStore<K, V, KeyValueStore>,
    ttl: Option<Rc<Expiry>>,
}

impl<K: 'static, V: 'static> Elements<K, V> {
    pub(super) fn open(access: &StoreAccess, is_map: bool) -> Result<(Self, &Collection), String> {
        let kind = if is_map { "map" } else { "list" };
        let collection = access
            .serdes
            .as_ref()
            .and_then(|serdes| serdes.downcast_ref::<Collection>());
        let collection = collection.filter(|collection| collection.field.is_some() == is_map);
        let collection = collection.ok_or_else(|| format!("it is not a {kind} store"))?;
        let mut elements = access.clone();
        elements.serdes = Some(collection.element.clone());
        let rows = elements.to_typed_store(access.context.state().key_value(&access.name), kind)?;
        let ttl = access.context.expiry(&access.name);
        Ok((Self { rows, ttl }, collection))
    }
}

impl<K, V> Elements<K, V> {
    pub(super) fn prefix(&self, key: &K) -> Result<Vec<u8>, StoreFailure> {
        self.rows.with_key(key, |key| Ok(prefix_of(key)))
    }

    pub(super) fn wrap_state_error<T>(&self, result: millstream_state::Result<T>) -> Result<T, StoreFailure> {
        result.map_err(|error| self.rows.state_failure(error))
    }

    pub(super) fn decode(&self, row: &[u8]) -> Result<V, StoreFailure> {
        let field = Reader(row).field().map_err(SerdeError::from);
        let value = field.and_then(|field| read(&*self.rows.serdes.value, field));
        value.map_err(|e| self.rows.deserialization_failed::<V>(e))
    }

    pub(super) fn timestamp(&self, row: &[u8]) -> Result<Option<i64>, StoreFailure> {
        self.wrap_state_error(self.rows.raw.time_of(row))
    }

    pub(super) fn get(&self, row: &[u8]) -> Result<Option<V>, StoreFailure> {
        let mut value = Vec::new();
        let found = self.wrap_state_error(self.rows.raw.get(row, &mut value))?;
        found.map(|_| self.decode(&value)).transpose()
    }

    /// Writes an element. Its timestamp is the current time, or `not_before` if that is later. If the element is new
    /// and its TTL has already passed, the write is dropped and counted as a late record.
    pub(super) fn put(&self, row: &[u8], value: &V, not_before: Option<i64>) -> Result<(), StoreFailure> {
        let mut field = Vec::new();
        put_value(&*self.rows.serdes.value, value, &mut field).map_err(|e| self.rows.serialization_failed(e))?;
        let cx = &self.rows.context;
        let now = self.ttl.as_ref().map_or(cx.current_time(), |ttl| ttl.row_time(cx));
        let time = now.max(not_before.unwrap_or(0));
        if let Some(ttl) = &self.ttl
            && self.wrap_state_error(ttl.rejects(row, time))?
        {
            self.rows.count_late_if_rejected(false);
            return Ok(());
        }
        self.wrap_state_error(self.rows.raw.put(row, Some(&field), time, &self.rows.context()))
    }

    pub(super) fn delete(&self, row: &[u8]) -> Result<(), StoreFailure> {
        self.wrap_state_error(self.rows.raw.put(row, None, -1, &self.rows.context()))
    }

    pub(super) fn take(&self, row: &[u8]) -> Result<Option<V>, StoreFailure> {
        let value = self.get(row)?;
        if value.is_some() {
            self.delete(row)?;
        }
        Ok(value)
    }

    /// Reads the rows from `lo` to `hi` inclusive.
    pub(super) fn scan<'s>(
        &'s self,
        lo: &[u8],
        hi: &[u8],
        reverse: bool,
    ) -> impl Iterator<Item = Result<Row, StoreFailure>> + use<'s, K, V> {
        self.rows
            .raw
            .range(Some(lo), Some(hi), reverse)
            .map(|row| self.wrap_state_error(row))
    }
}
