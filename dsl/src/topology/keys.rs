//! The key format of each store, for the migration of keys that were stored in another encoding.
//!
//! A key's *canonical* encoding is the one that its serde writes now. A *route* converts a key to the bytes that a
//! repartition topic hashes to choose a partition; see `routes.rs`.
use std::{
    any::{Any, type_name},
    sync::Arc,
};

use millstream_state::StoreSpec;

use super::{
    StoreBuilder, Topology,
    node::{Node, depth_first_upstream, store_users},
    routes::{KeyRoute, Route},
};
use crate::serde::{SerdeError, SharedSerde, write, write_key};

/// A `SharedSerde` of any type, or a [`Route`].
pub(crate) type AnySerde = Arc<dyn Any + Send + Sync>;
pub(crate) type Merge = Arc<dyn Fn(&[u8], &[u8]) -> Result<Vec<u8>, SerdeError> + Send + Sync>;

/// A marker used in place of a [`Route`] if the topic has the keys in their stored encoding.
pub(super) struct AsStored;

pub(crate) trait KeyCodec: Send + Sync {
    fn is_unique(&self) -> bool;
    fn canonical(&self, stored: &[u8]) -> Result<Vec<u8>, SerdeError>;
    /// Returns the bytes by which `route` partitions the key in `topic`, or `None` if the topic has another key type.
    fn partition_key(&self, stored: &[u8], route: &AnySerde, topic: &str) -> Result<Option<Vec<u8>>, SerdeError>;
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

    fn partition_key(&self, stored: &[u8], route: &AnySerde, topic: &str) -> Result<Option<Vec<u8>>, SerdeError> {
        let Some(route) = route.downcast_ref::<Route>() else {
            let bytes = || self.partition_bytes(stored).unwrap_or(stored).to_vec();
            return Ok(route.is::<AsStored>().then(bytes));
        };
        (route.write)(&self.deserialize(stored)?, topic)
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

/// A store whose keys may have been written in another encoding.
#[doc(hidden)]
#[derive(Clone)]
pub struct StoreKeys {
    /// The store.
    pub spec: StoreSpec,
    /// Whether the newer of two rows with equal keys replaces the older.
    pub keeps_newer: bool,
    /// Combines the values of two rows with equal keys. Used only if `keeps_newer` is false.
    pub merge: Option<Merge>,
    /// Whether a custom processor chooses the keys.
    pub is_custom: bool,
    /// Whether the topology is ordered. Earlier releases converted such keys without checking their partitions, so a
    /// misplaced row with a current key must not prevent a start.
    pub is_ordered: bool,
    /// Whether the rows belong to no particular partition. When other rows move, these are copied to all partitions.
    pub is_shared: bool,
    codec: Arc<dyn KeyCodec>,
    route: Option<KeyRoute>,
}

impl StoreKeys {
    /// Returns the current encoding of a stored key.
    pub fn canonical(&self, stored: &[u8]) -> Result<Vec<u8>, SerdeError> {
        self.codec.canonical(stored)
    }

    /// Returns the repartition topic that routes records to the store by the hash of their keys.
    pub fn repartition_topic(&self) -> Option<&String> {
        self.route.as_ref().map(|route| &route.topic)
    }

    /// Returns the bytes that select the partition of a stored key in that topic.
    pub fn partition_key(&self, stored: &[u8]) -> Result<Option<Vec<u8>>, SerdeError> {
        let route = self.route.as_ref().filter(|_| !self.is_shared);
        route.map_or(Ok(None), |route| route.partition_key_of(&*self.codec, stored))
    }
}

impl Topology {
    /// Sets how a store combines an older and a newer row that turn out to have equal keys.
    ///
    /// Such rows appear when stored keys are migrated to the current encoding of their serde. By default, a table keeps
    /// the newer row, and an aggregation or a custom store stops the application. Names and topics do not change.
    ///
    /// # Errors
    /// Fails if the topology has no such store with values of type `V`.
    pub fn merge_equal_keys<V: 'static>(
        mut self,
        store: &str,
        merge: impl Fn(V, V) -> V + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let serde = self
            .key_format(store)
            .and_then(|keys| keys.value.as_ref()?.downcast_ref::<SharedSerde<V>>().cloned());
        let serde = serde.ok_or_else(|| {
            format!(
                "the topology has no store `{store}` with values of type {}",
                type_name::<V>()
            )
        })?;
        let merge: Merge = Arc::new(move |older, newer| {
            let (merged, mut bytes) = (merge(serde.deserialize(older)?, serde.deserialize(newer)?), Vec::new());
            let is_present = write(&*serde, &merged, &mut bytes)?;
            is_present
                .then_some(bytes)
                .ok_or_else(|| SerdeError::new("the merged value is null"))
        });
        Arc::make_mut(&mut self.merges).insert(store.into(), merge);
        Ok(self)
    }

    /// Returns the key format of a store, unless its keys have only one encoding.
    #[doc(hidden)]
    pub fn store_keys(&self, spec: &StoreSpec, application_id: &str) -> Option<StoreKeys> {
        let keys = self.key_format(&spec.name)?;
        if store_users(&self.inner.nodes, &spec.name).any(|node| self.keeps_input_keys(node)) {
            return None;
        }
        let upstream = self.upstream_of(&spec.name);
        let sources = upstream
            .iter()
            .filter_map(|node| self.source_route(node, application_id));
        let routes: Option<Vec<_>> = sources.map(|(_, route)| route).collect();
        let route = routes.and_then(|mut routes| routes.pop());
        if route.is_none() && keys.codec.is_unique() {
            return None;
        }
        let mut formats = upstream
            .iter()
            .flat_map(|node| &node.stores)
            .filter_map(|store| self.key_format(store));
        let (keeps_newer, merge) = match (self.merges.get(&spec.name), &keys.content) {
            (Some(merge), _) | (None, Content::Lists(merge)) => (false, Some(merge.clone())),
            (None, Content::Table | Content::SeenIds) => (true, None),
            (None, Content::Updates) => (!formats.any(|keys| matches!(keys.content, Content::Aggregates)), None),
            (None, Content::Aggregates | Content::Custom) => (false, None),
        };
        Some(StoreKeys {
            spec: spec.clone(),
            keeps_newer,
            merge,
            is_custom: matches!(keys.content, Content::Custom),
            is_ordered: self.inner.event_time.ordered,
            is_shared: matches!(keys.content, Content::SeenIds),
            codec: keys.codec.clone(),
            route,
        })
    }

    pub(super) fn key_format(&self, store: &str) -> Option<&KeyFormat> {
        self.any_store_named(store)?.keys.as_ref()
    }

    /// Returns the first node that uses a store, which in the DSL is the one that writes it, and all its ancestors.
    pub(super) fn upstream_of(&self, store: &Arc<str>) -> Vec<&Node> {
        let nodes = &self.inner.nodes;
        let writer = store_users(nodes, store).take(1);
        writer.flat_map(|n| self.with_ancestors(n)).map(|n| &nodes[n]).collect()
    }

    /// Returns a node and all its ancestors in its task, depth first. The order determines which route a key uses.
    pub(super) fn with_ancestors(&self, node: usize) -> Vec<usize> {
        depth_first_upstream(&self.inner.nodes, vec![node])
    }
}
