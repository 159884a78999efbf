//! How records reach the stores of a sub-topology, and whether rows can follow them to other partitions.
//!
//! A *route* says how a repartition topic turns a key into the bytes that select its partition. It is needed only if
//! equal keys can have several encodings, because a stored key may then differ from the bytes that were hashed.
use std::{any::Any, sync::Arc};

use millstream_state::Headers;

use crate::topology::{
    InternalTopic, SourceTopics, Subtopology, TopicRef, Topology, TopologyWriter,
    keys::{AnySerde, KeyCodec},
    node::{Node, NodeKind},
};
use crate::{
    serde::{SerdeContext, SerdeError, SharedSerde, write_at},
    window::Windowed,
};

type WriteKey = dyn Fn(&dyn Any, &str) -> Result<Option<Vec<u8>>, SerdeError> + Send + Sync;

/// A repartition topic that is partitioned by the hash of keys with several possible encodings.
pub(crate) struct Route {
    topic: InternalTopic,
    codec: Arc<dyn KeyCodec>,
    /// Returns the bytes to hash for a `K` or a `Windowed<K>`, where `K` is the topic's key type. Otherwise `None`.
    pub(crate) write: Box<WriteKey>,
}

/// A [`Route`] of one application.
#[doc(hidden)]
#[derive(Clone)]
pub struct KeyRoute {
    /// The full name of the repartition topic.
    pub topic: String,
    codec: Arc<dyn KeyCodec>,
    route: AnySerde,
}

impl KeyRoute {
    /// Returns the route with the full name of its topic. Returns `None` for a topic in `by_input_key`. Such a topic is
    /// partitioned by the bytes that the original producer wrote, and those cannot be derived from a key.
    pub(crate) fn of(route: &AnySerde, application_id: &str, by_input_key: &[Arc<str>]) -> Option<Self> {
        let known = route.downcast_ref::<Route>();
        let known = known.filter(|route| !by_input_key.contains(&route.topic.name))?;
        Some(Self {
            topic: known.topic.full_name(application_id),
            codec: known.codec.clone(),
            route: route.clone(),
        })
    }

    /// Returns the bytes that select the partition of a record with this key.
    pub fn partition_key(&self, key: &[u8]) -> Result<Option<Vec<u8>>, SerdeError> {
        self.partition_key_of(&*self.codec, key)
    }

    pub(crate) fn partition_key_of(&self, codec: &dyn KeyCodec, key: &[u8]) -> Result<Option<Vec<u8>>, SerdeError> {
        codec.partition_key(key, &self.route, &self.topic)
    }
}

impl TopologyWriter {
    /// Records that the internal topic of a source is partitioned by the hash of its keys.
    pub(crate) fn partitioned_by<K: 'static>(
        &mut self,
        source: &Arc<str>,
        topic: &InternalTopic,
        key: &SharedSerde<K>,
    ) {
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
        let mut topic = topic.clone();
        if self.event_time.ordered {
            super::ordering::rename(&mut topic);
        }
        let route = Route {
            topic,
            codec: Arc::new(key.clone()),
            write: Box::new(write),
        };
        self.hashed_sources.insert(source.clone(), Arc::new(route));
    }

    /// Returns the route of the last of these co-partitioned sources, or `None` if any of the sources has no route.
    pub(crate) fn common_route<'a>(&self, sources: impl IntoIterator<Item = &'a Arc<str>>) -> Option<AnySerde> {
        let mut real = Vec::new();
        sources
            .into_iter()
            .for_each(|source| self.add_actual_sources(source, &mut real));
        let route = |source| {
            self.hashed_sources
                .get(self.replaced_sources.get(source).unwrap_or(source))
        };
        real.iter().map(route).collect::<Option<Vec<_>>>()?.pop().cloned()
    }
}

impl Topology {
    /// Returns the full name of each input of a sub-topology that has a route.
    #[doc(hidden)]
    pub fn input_routes(&self, part: &Subtopology, application_id: &str) -> Vec<(String, KeyRoute)> {
        let nodes = part.nodes.iter().filter_map(|index| self.inner.nodes.get(*index));
        let routes = nodes.filter_map(|node| self.source_route(node, application_id));
        routes.filter_map(|(topic, route)| Some((topic, route?))).collect()
    }

    /// Returns the topic of a source node, and its route if it has one.
    pub(crate) fn source_route(&self, node: &Node, application_id: &str) -> Option<(String, Option<KeyRoute>)> {
        let NodeKind::Source { topics, .. } = &node.kind else {
            return None;
        };
        let route = self.inner.hashed_sources.get(&node.name);
        let route = route.filter(|_| matches!(topics, SourceTopics::Internal(_)));
        let name = topics.refs().first().map(|topic| topic.full_name(application_id));
        Some((
            name.unwrap_or_default(),
            route.and_then(|route| KeyRoute::of(route, application_id, &self.by_input_key)),
        ))
    }

    /// Returns why the rows of a sub-topology cannot follow the records of `topic` to other partitions, if there is a reason.
    #[doc(hidden)]
    pub fn move_obstacle(&self, part: &Subtopology, topic: &str, application_id: &str) -> Option<String> {
        if self.inner.event_time.ordered {
            // A task cannot drain its input while upstream tasks send no ordering markers.
            return Some("the topology is ordered".to_owned());
        }
        let routes = self.input_routes(part, application_id);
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
            let (name, upstream) = (&store.spec.name, self.upstream_of(&store.spec.name));
            let sources: Vec<_> = upstream
                .iter()
                .filter_map(|node| self.source_route(node, application_id))
                .collect();
            let mut routes = sources.iter().filter_map(|(_, route)| route.as_ref());
            routes.find(|route| route.topic == topic)?;
            match sources.iter().find(|(_, route)| route.is_none()) {
                Some((other, _)) => Some(format!(
                    "store {name} also has rows from {other}, whose partitions stay"
                )),
                None if self.key_format(name).is_none() => Some(format!("store {name} is of a kind that cannot move")),
                None => None,
            }
        })
    }
}
