//! Plans the migration of keys that were stored in another encoding, and whether their rows can change partitions.
use std::sync::Arc;

use millstream_state::StoreSpec;

use crate::serde::SerdeError;
use crate::topology::{
    KeyRoute, Nodes, Subtopology, TopicRef, Topology,
    analysis::routes::source_routes,
    keys::{Content, EmbeddedKey, KeyCodec, Merge},
    node::{depth_first_upstream, store_owner, store_users},
};

/// A store whose keys may have been written in another encoding.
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
    /// Whether the topology is ordered but not exact. Earlier releases converted such keys without checking their
    /// partitions, so a misplaced row with a current key must not prevent a start.
    pub is_ordered: bool,
    /// Whether the rows belong to no particular partition. When other rows move, these are copied to all partitions.
    pub is_shared: bool,
    codec: Arc<dyn KeyCodec>,
    route: Option<KeyRoute>,
}
millstream_record::opaque_debug!(StoreKeys);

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
        route.map_or(Ok(None), |route| self.codec.partition_key(stored, Some(route)))
    }
}

/// Returns the key format of a store, unless its keys have only one encoding.
pub fn store_keys(topology: &Topology, spec: &StoreSpec, application_id: &str) -> Option<StoreKeys> {
    let (nodes, keys) = (&topology.inner.nodes, topology.key_format(&spec.name)?);
    if store_users(nodes, &spec.name).any(|node| topology.keeps_input_keys(node)) {
        return None;
    }
    let upstream = upstream_of(nodes, &spec.name);
    let sources = source_routes(topology, &upstream, application_id).into_iter();
    let routes: Option<Vec<_>> = sources.map(|(_, route)| route).collect();
    let route = routes.and_then(|mut routes| routes.pop());
    if route.is_none() && keys.codec.is_unique() {
        return None;
    }
    let upstream_stores = upstream.iter().flat_map(|n| &nodes[*n].stores);
    let mut formats = upstream_stores.filter_map(|store| topology.key_format(store));
    let (keeps_newer, merge) = match (topology.merges.get(&spec.name), &keys.content) {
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
        is_ordered: topology.inner.event_time.ordered && !topology.inner.event_time.exact,
        is_shared: matches!(keys.content, Content::SeenIds),
        codec: keys.codec.clone(),
        route,
    })
}

/// Returns the keys of a store that may have another encoding, although no task can convert them.
pub fn unconvertible_keys(topology: &Topology, store: &str) -> Vec<EmbeddedKey> {
    if store_users(&topology.inner.nodes, store).any(|node| topology.keeps_input_keys(node)) {
        return Vec::new();
    }
    let keys = topology
        .store_named(store)
        .into_iter()
        .flat_map(|store| &store.embedded_keys);
    keys.filter(|key| !key.codec.is_unique()).cloned().collect()
}

/// Returns the key of the records that a store holds for an async operator, unless it has only one encoding.
pub fn held_key(topology: &Topology, store: &str) -> Option<EmbeddedKey> {
    let key = topology.store_named(store)?.held_key.clone();
    key.filter(|key| !key.codec.is_unique())
}

/// Returns the node that writes a store and its ancestors, depth first. The order determines which route a key uses.
fn upstream_of(nodes: &Nodes, store: &str) -> Vec<usize> {
    depth_first_upstream(nodes, Vec::from_iter(store_owner(nodes, store)))
}

/// Returns the full name of each input of a sub-topology that has a route.
pub fn input_routes(topology: &Topology, part: &Subtopology, application_id: &str) -> Vec<(String, KeyRoute)> {
    let routes = source_routes(topology, &part.nodes, application_id).into_iter();
    routes.filter_map(|(topic, route)| Some((topic, route?))).collect()
}

/// Returns why the rows of a sub-topology cannot follow the records of `topic` to other partitions, if there is a reason.
pub fn move_obstacle(topology: &Topology, part: &Subtopology, topic: &str, application_id: &str) -> Option<String> {
    if topology.inner.event_time.ordered {
        // A task cannot drain its input while upstream tasks send no ordering markers.
        return Some("the topology is ordered".to_owned());
    }
    let routes = input_routes(topology, part, application_id);
    let route = |input: &TopicRef| routes.iter().find(|(name, _)| *name == input.full_name(application_id));
    for group in &part.copartition_groups {
        let inputs = || group.iter().filter_map(|index| part.sources.get(*index));
        let is_affected = inputs().filter_map(route).any(|(_, route)| route.topic == topic);
        if let Some(fixed_input) = inputs().find(|input| is_affected && route(input).is_none()) {
            let how = match fixed_input {
                TopicRef::Internal(_) => "has a custom partitioner or another key serde",
                _ => "is partitioned by its producer",
            };
            return Some(format!(
                "it is joined with {}, which {how}",
                fixed_input.full_name(application_id)
            ));
        }
    }
    part.stores.iter().filter(|store| store.spec.logging).find_map(|store| {
        let name = &store.spec.name;
        let sources = source_routes(topology, &upstream_of(&topology.inner.nodes, name), application_id);
        let mut routes = sources.iter().filter_map(|(_, route)| route.as_ref());
        routes.find(|route| route.topic == topic)?;
        match sources.iter().find(|(_, route)| route.is_none()) {
            Some((other, _)) => Some(format!(
                "store {name} also has rows from {other}, whose partitions stay"
            )),
            None if topology.key_format(name).is_none() => Some(format!("store {name} is of a kind that cannot move")),
            None => None,
        }
    })
}
