//! Interactive queries in the test driver.
use super::{DriverError, Result, TopologyTestDriver, wrong_type};
use crate::{engine::BoxError, operators::Features, store::Queryable};

impl TopologyTestDriver {
    /// Looks up a key as an interactive query does. The store can be that of a `rolling` operator, a map or list store,
    /// or a table without windows.
    pub fn query<K: 'static, V: 'static>(&self, store: &Queryable<K, V>, key: &K) -> Result<Option<V>> {
        self.lookup(store, key, None)
    }

    /// Looks up rolling features or a versioned table as of a time, in milliseconds since the epoch.
    pub fn query_as_of<K: 'static, V: 'static>(
        &self,
        store: &Queryable<K, V>,
        key: &K,
        time_ms: i64,
    ) -> Result<Option<V>> {
        self.lookup(store, key, Some(time_ms))
    }

    /// Returns the rolling features that a record with this key and time would get, without processing it.
    pub fn preview<K: 'static, V: 'static>(
        &self,
        store: &Queryable<K, Features>,
        key: &K,
        record: &V,
        time_ms: i64,
    ) -> Result<Features> {
        let (name, topology, state) = (store.store_name(), &self.core.topology, self.state()?);
        let preview = || -> std::result::Result<_, BoxError> {
            let format = store.format(topology)?;
            let Some((rows, assembler)) = state.key_value(name).zip(topology.plan().assembler(name)) else {
                return Ok(None);
            };
            let request = assembler.preview_request(&format.key(key)?.bytes, record)?;
            let found = assembler.preview(&rows, &request, time_ms, true)?;
            Ok(found.map(|(_, bytes)| format.read_value(&bytes)).transpose()?)
        };
        let store = name.to_owned();
        let features = preview().map_err(|source| DriverError::Query { store, source })?;
        features.ok_or_else(|| wrong_type(name, "rolling"))
    }

    fn lookup<K: 'static, V: 'static>(
        &self,
        store: &Queryable<K, V>,
        key: &K,
        as_of: Option<i64>,
    ) -> Result<Option<V>> {
        let (name, topology, state) = (store.store_name(), &self.core.topology, self.state()?);
        let failed = |source: BoxError| DriverError::Query {
            store: name.to_owned(),
            source,
        };
        let format = store.format(topology).map_err(|e| failed(e.into()))?;
        let key = format.key(key).map_err(|e| failed(e.into()))?.bytes;
        let bytes = match (
            state.key_value(name),
            state.versioned(name),
            topology.plan().assembler(name),
            as_of,
        ) {
            (Some(rows), _, Some(assembler), _) => {
                let value = assembler.value(&rows, &key, as_of).map_err(|e| failed(e.into()))?;
                value.map(|(_, bytes)| bytes)
            }
            (Some(rows), _, None, None) => {
                let mut bytes = Vec::new();
                rows.get(&key, &mut bytes)?.map(|_| bytes)
            }
            (_, Some(rows), _, None) => rows.get(&key)?.map(|row| row.value.to_vec()),
            (_, Some(rows), _, Some(time)) => rows.get_as_of(&key, time)?.map(|row| row.value.to_vec()),
            _ => return Err(wrong_type(name, as_of.map_or("key-value", |_| "versioned"))),
        };
        let value = bytes.map(|bytes| format.read_value(&bytes)).transpose();
        value.map_err(|e| failed(e.into()))
    }
}
