//! Map stores, which hold a map for each record key. The keys within a map are called *fields*. Each map entry is one
//! row of the store, and is logged as its own changelog record.
use std::sync::Arc;

use super::{
    Handle, Store, StoreAccess, StoreFailure, StoreSerdes,
    collection::{Collection, Elements},
    composite::end_of,
};
use crate::serde::{Serde, SharedSerde, framing::PairsSerde, write_key};

impl<K: 'static, F: 'static, V: 'static> Store<K, Vec<(F, V)>> {
    /// Defines a store with a map from fields to values for each key. Processors open it as a [`MapStore`], and a query
    /// returns all entries of a key. A TTL applies to each entry.
    pub fn map(name: impl Into<Arc<str>>) -> Self {
        Self::map_of(name.into(), None, None, None)
    }

    /// Like [`map`](Self::map), with explicit serdes.
    pub fn map_with(
        name: impl Into<Arc<str>>,
        key: impl Serde<K> + 'static,
        field: impl Serde<F> + 'static,
        value: impl Serde<V> + 'static,
    ) -> Self {
        Self::map_of(
            name.into(),
            Some(Arc::new(key)),
            Some(Arc::new(field)),
            Some(Arc::new(value)),
        )
    }

    fn map_of(
        name: Arc<str>,
        key: Option<SharedSerde<K>>,
        field: Option<SharedSerde<F>>,
        value: Option<SharedSerde<V>>,
    ) -> Self {
        let mut definition = Self::timestamped_key_value(name.clone());
        definition.collection = Some(Arc::new(move |builder, store| {
            let key = builder.resolve_serde(&name, key.as_ref(), None);
            let field = builder.resolve_serde(&name, field.as_ref(), None);
            let value = builder.resolve_serde(&name, value.as_ref(), None);
            let collection_serdes: SharedSerde<Vec<(F, V)>> = Arc::new(PairsSerde(field.clone(), value.clone()));
            Collection::define(
                store,
                StoreSerdes { key, value },
                Some(Arc::new(field)),
                collection_serdes,
            )
        }));
        definition
    }
}

/// A processor's handle to a [map store](Store::map). Access to one entry costs the same in a map of any size.
pub struct MapStore<K, F, V> {
    elements: Elements<K, V>,
    field: SharedSerde<F>,
}
millstream_record::opaque_debug!(MapStore<K, F, V>);

impl<K: 'static, F: 'static, V: 'static> Handle for MapStore<K, F, V> {
    fn open(access: &StoreAccess) -> Result<Self, String> {
        let (elements, collection) = Elements::open(access, true)?;
        let field = collection.field::<F>();
        let field = field.ok_or_else(|| format!("its fields are not of type {}", std::any::type_name::<F>()))?;
        Ok(Self { elements, field })
    }
}

impl<K, F, V> MapStore<K, F, V> {
    fn row(&self, key: &K, field: &F) -> Result<Vec<u8>, StoreFailure> {
        let (mut row, mut bytes) = (self.elements.prefix(key)?, Vec::new());
        let store = || self.elements.rows.name.clone();
        match write_key(&*self.field, field, &mut bytes) {
            Ok(true) => row.append(&mut bytes),
            Ok(false) => return Err(StoreFailure::NullKey { store: store() }),
            Err(error) => return Err(StoreFailure::Serialize { store: store(), error }),
        }
        Ok(row)
    }

    /// Returns the value of a field.
    pub fn get(&self, key: &K, field: &F) -> Result<Option<V>, StoreFailure> {
        self.elements.get(&self.row(key, field)?)
    }

    /// Sets the value of a field, and renews its TTL.
    pub fn put(&self, key: &K, field: &F, value: &V) -> Result<(), StoreFailure> {
        let row = self.row(key, field)?;
        self.elements.put(&row, value, self.elements.timestamp(&row)?)
    }

    /// Deletes a field and returns its value.
    pub fn delete(&self, key: &K, field: &F) -> Result<Option<V>, StoreFailure> {
        self.elements.take(&self.row(key, field)?)
    }

    /// Iterates over the entries of a key, in the byte order of their fields.
    pub fn entries<'s>(
        &'s self,
        key: &K,
    ) -> Result<impl Iterator<Item = Result<(F, V), StoreFailure>> + use<'s, K, F, V>, StoreFailure> {
        let prefix = self.elements.prefix(key)?;
        let rows = self.elements.scan(&prefix, &end_of(prefix.clone()), false);
        Ok(rows.map(move |row| {
            let row = row?;
            let field = self.field.deserialize(row.key.get(prefix.len()..).unwrap_or_default());
            let field = field.map_err(|e| self.elements.rows.deserialization_failed::<F>(e))?;
            Ok((field, self.elements.decode(&row.value)?))
        }))
    }

    /// Deletes all entries of a key, with one tombstone each.
    pub fn clear(&self, key: &K) -> Result<(), StoreFailure> {
        let prefix = self.elements.prefix(key)?;
        let mut rows = self.elements.scan(&prefix, &end_of(prefix.clone()), false);
        rows.try_for_each(|row| self.elements.delete(&row?.key))
    }
}
