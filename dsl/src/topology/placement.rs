//! Finds the source topics whose records an exact topology requires in the default partition of their key.
//!
//! These are the topics that reach a reader or writer of a store before any repartition topic. Global stores and the
//! records that an async operator holds do not depend on the partition. An exact topology reads no pattern.
//! Topics that are merged into an output are included, because only a single task can order the records of a key.
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    rc::Rc,
    sync::Arc,
};

use super::{
    Nodes, OffsetReset, Subtopology, TopicKind, TopicRef, TopologyPlan,
    moves::stateful_inputs,
    node::{is_internal, parents_in_task, reachable, store_users, topic_readers, topics_read},
    source_errors::own_errors,
};
use crate::{
    engine::{Handlers, TaskGraph, WrappedSource, murmur2, placement::PlacedSource},
    ordered::IntoOrdered,
    serde::KeyBytes,
};

/// A source topic whose partitions divide state. Not a stable interface.
pub struct PlacedInput<'a> {
    pub topic: &'a TopicRef,
    pub reset: OffsetReset,
    pub cut_over: Option<i64>,
    keys: &'a Arc<dyn KeyBytes>,
    nodes: &'a Nodes,
    source: usize,
}
millstream_record::opaque_debug!(PlacedInput<'a>);

impl PlacedInput<'_> {
    pub fn hash(&self, key: &[u8]) -> u32 {
        murmur2(self.keys.hashed(key))
    }

    /// Returns the hash of the key as the application encodes it, if that can differ.
    pub fn reencoded_hash(&self, key: &[u8]) -> Option<u32> {
        let key = catch_unwind(AssertUnwindSafe(|| self.keys.reencoded(key))).ok()??;
        Some(self.hash(&key))
    }

    /// Whether any misplaced record is known to stop its task.
    pub fn always_fails(&self, handlers: &Handlers) -> bool {
        let source = &self.nodes[self.source];
        let has_handler = own_errors(source).is_some_and(|errors| errors.handler.is_some());
        let has_requests = source.children.iter().any(|n| self.nodes[*n].stores_replies());
        handlers.deserialization.always_fails() && !has_handler && !has_requests && self.cut_over.is_none()
    }

    /// Returns the other topics whose keys meet those of this one in a store.
    pub fn joined_topics(&self) -> Vec<TopicRef> {
        let nodes = self.nodes;
        let upstream = |n: usize| reachable(n, |n| parents_in_task(nodes, n));
        let reached = (0..nodes.len()).filter(|n| !nodes[*n].stores.is_empty() && upstream(*n).contains(&self.source));
        let stores = reached.flat_map(|n| &nodes[n].stores);
        let inputs = stores.flat_map(|store| store_users(nodes, store)).flat_map(upstream);
        // A record that returns has the partition of its sender, however the key is encoded.
        let inputs = inputs.filter(|n| !nodes[*n].topic_kind().is_some_and(TopicKind::returns));
        let mut topics = topics_read(nodes, inputs.into_set());
        topics.retain(|topic| topic != self.topic);
        topics
    }
}

impl<'a> TopologyPlan<'a> {
    /// Returns the source topics whose misplaced records are rejected.
    pub fn placed_inputs(self) -> impl Iterator<Item = PlacedInput<'a>> {
        self.0
            .subtopologies()
            .iter()
            .flat_map(move |part| self.placed_inputs_of(part))
    }

    fn placed_inputs_of(self, part: &'a Subtopology) -> Vec<PlacedInput<'a>> {
        let data = &*self.0.inner;
        if !data.event_time.exact {
            return Vec::new();
        }
        let (mut keyed, sources) = (stateful_inputs(self.0, part), part.sources.iter().zip(&part.resets));
        let outputs = self.keyed_inputs().iter().filter(|inputs| inputs.is_sink);
        keyed.extend(outputs.flat_map(|inputs| inputs.topics.clone()));
        let placed = sources.filter(|(topic, _)| !is_internal(topic) && keyed.contains(topic));
        let inputs = placed.filter_map(|(topic, reset)| {
            Some(PlacedInput {
                topic,
                reset: reset.unwrap_or(OffsetReset::Earliest),
                cut_over: data.history.cut_over.filter(|_| data.history.covers(topic)),
                keys: &data.source_serdes.get(topic.name())?.key_bytes,
                nodes: &data.nodes,
                source: topic_readers(&data.nodes, topic).next()?,
            })
        });
        inputs.collect()
    }

    /// Makes the sources of a task reject misplaced records. `partitions` returns the partition count of a topic.
    pub fn reject_misplaced(self, graph: &mut TaskGraph, partitions: impl Fn(&str) -> i32) {
        let topics = &graph.source_topics;
        let is_own = |part: &&Subtopology| topics.first().is_some_and(|topic| part.sources.contains(topic));
        let own = self.0.subtopologies().iter().filter(is_own);
        for input in own.flat_map(|part| self.placed_inputs_of(part)) {
            if let partitions @ 2.. = partitions(input.topic.name())
                && let Some((_, entry)) = (topics.iter().zip(&mut graph.entries)).find(|(t, _)| *t == input.topic)
            {
                entry.port = Rc::new(WrappedSource(PlacedSource {
                    name: input.nodes[input.source].name.clone(),
                    inner: entry.port.clone(),
                    keys: input.keys.clone(),
                    partitions,
                    cut_over: input.cut_over.unwrap_or(0),
                }));
            }
        }
    }
}
