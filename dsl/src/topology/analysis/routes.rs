//! How records reach the stores of a sub-topology.
//!
//! A *route* says how a repartition topic turns a key into the bytes that select its partition. It is needed only if
//! equal keys can have several encodings, because a stored key may then differ from the bytes that were hashed.
use std::{any::Any, collections::HashMap, sync::Arc};

use millstream_state::Headers;

use crate::topology::{InternalTopic, Topology, TopologyWriter, keys::KeyCodec, node::Node};
use crate::{
    serde::{SerdeContext, SerdeError, SharedSerde, write_at},
    window::Windowed,
};

type WriteKey = dyn Fn(&dyn Any, &str) -> Result<Option<Vec<u8>>, SerdeError> + Send + Sync;

/// A repartition topic that is partitioned by the hash of keys with several possible encodings.
pub(crate) struct Route {
    /// The node that reads the topic. The topic's name is not final yet when a route is created.
    source: Arc<str>,
    codec: Arc<dyn KeyCodec>,
    /// Returns the bytes to hash for a `K` or a `Windowed<K>`, where `K` is the topic's key type. Otherwise `None`.
    write: Box<WriteKey>,
}

/// A `Route` of one application.
#[derive(Clone)]
pub struct KeyRoute {
    /// The full name of the repartition topic.
    pub topic: String,
    route: Arc<Route>,
}
millstream_record::opaque_debug!(KeyRoute);

impl KeyRoute {
    /// Returns the route with the full name of its topic. Returns `None` for a topic in `by_input_key`. Such a topic is
    /// partitioned by the bytes that the original producer wrote, and those cannot be derived from a key.
    pub(crate) fn of(
        route: &Arc<Route>,
        application_id: &str,
        topics: &HashMap<Arc<str>, InternalTopic>,
        by_input_key: &[Arc<str>],
    ) -> Option<Self> {
        let topic = topics.get(&route.source)?;
        (!by_input_key.contains(&topic.name)).then(|| Self {
            topic: topic.full_name(application_id),
            route: route.clone(),
        })
    }

    /// Returns the bytes that select the partition of a record with this key.
    pub fn partition_key(&self, key: &[u8]) -> Result<Option<Vec<u8>>, SerdeError> {
        self.route.codec.partition_key(key, Some(self))
    }

    pub(crate) fn write(&self, key: &dyn Any) -> Result<Option<Vec<u8>>, SerdeError> {
        (self.route.write)(key, &self.topic)
    }
}

impl TopologyWriter {
    /// Records that the internal topic of a source is partitioned by the hash of its keys.
    pub(crate) fn partitioned_by<K: 'static>(&mut self, source: &Arc<str>, key: &SharedSerde<K>) {
        if key.has_unique_encoding() {
            return;
        }
        let serde = key.clone();
        let write = move |key: &dyn Any, topic: &str| {
            let in_window = || key.downcast_ref::<Windowed<K>>().map(|windowed| &windowed.key);
            let Some(key) = key.downcast_ref::<K>().or_else(in_window) else {
                return Ok(None);
            };
            let mut bytes = Vec::new();
            serde.reads_keys_of(topic);
            write_at(&*serde, key, &SerdeContext::key(topic, &Headers::new()), &mut bytes)?;
            Ok(Some(serde.partition_bytes(&bytes).unwrap_or(&bytes).to_vec()))
        };
        let route = Route {
            source: source.clone(),
            codec: Arc::new(key.clone()),
            write: Box::new(write),
        };
        self.hashed_sources.insert(source.clone(), Arc::new(route));
    }

    /// Returns the route of the last of these co-partitioned sources, or `None` if any of the sources has no route.
    pub(crate) fn common_route<'a>(&self, sources: impl IntoIterator<Item = &'a Arc<str>>) -> Option<Arc<Route>> {
        let actual = sources.into_iter().flat_map(|source| self.actual_sources(source));
        let routes = actual.map(|source| self.hashed_sources.get(self.merged_source(&source)));
        routes.collect::<Option<Vec<_>>>()?.pop().cloned()
    }
}

/// Returns the full topic name of each source among `nodes`, and its route if it has one.
pub(crate) fn source_routes(
    topology: &Topology,
    nodes: &[usize],
    application_id: &str,
) -> Vec<(String, Option<KeyRoute>)> {
    let (data, topics) = (&topology.inner, topology.inner.analysis.repartition_topics());
    let source_route = |node: &Node| {
        let name = node.source_topics().first()?.full_name(application_id);
        let is_lost = data.event_time.ordered && crate::engine::mutants::is_injected("OrderedRouteLost");
        let route = data.analysis.routes.get(&node.name).filter(|_| !is_lost);
        let route = route.and_then(|route| KeyRoute::of(route, application_id, topics, &topology.by_input_key));
        Some((name, route))
    };
    nodes.iter().filter_map(|n| source_route(&data.nodes[*n])).collect()
}
