//! Repartition topics that are partitioned by the key bytes of the input records, as earlier releases did.
//!
//! The runtime selects this for an upgraded application whose rows cannot move, because they are joined with a topic that
//! another producer partitions by the same bytes.
use std::sync::Arc;

use super::{Subtopology, TopicRef, Topology, TopologyWriter, node};

impl TopologyWriter {
    /// Records that the sink of a repartition topic writes keys with the serde that has read them.
    pub(crate) fn passes_keys(&mut self, sink: &Arc<str>, topic: &Arc<str>) {
        self.passing_sinks.push((sink.clone(), topic.clone()));
    }
}

impl Topology {
    /// Returns the inputs of a sub-topology that can be partitioned by input bytes: each of their records is written while the
    /// source record with its key is being processed.
    #[doc(hidden)]
    pub fn inputs_with_source_keys<'a>(&self, part: &'a Subtopology) -> Vec<&'a TopicRef> {
        let nodes = &self.inner.nodes;
        let is_direct = |index: &usize| {
            let writes = |store: &Arc<str>| node::users(nodes, store).next() == Some(*index);
            let mut topics = nodes[*index].source_topics().into_iter();
            !nodes[*index].stores.iter().any(writes) && !topics.any(|topic| matches!(topic, TopicRef::Internal(_)))
        };
        let passes = |input: &&TopicRef| {
            let TopicRef::Internal(input) = input else {
                return false;
            };
            let sinks = self.inner.passing_sinks.iter();
            let mut sinks = sinks.filter(|(_, topic)| *topic == input.name);
            let sink = sinks.find_map(|(sink, _)| nodes.iter().position(|node| node.name == *sink));
            sink.is_some_and(|sink| self.ancestors(sink).iter().all(is_direct))
        };
        part.sources.iter().filter(passes).collect()
    }

    /// Partitions those inputs of a sub-topology by input bytes. Its stores then have no route.
    #[doc(hidden)]
    pub fn partition_by_input(&mut self, part: &Subtopology) {
        for input in self.inputs_with_source_keys(part) {
            if let TopicRef::Internal(topic) = input {
                self.by_input.push(topic.name.clone());
            }
        }
    }

    /// Returns whether a repartition topic is partitioned by input bytes.
    #[doc(hidden)]
    pub fn is_partitioned_by_input(&self, topic: &TopicRef) -> bool {
        matches!(topic, TopicRef::Internal(topic) if self.by_input.contains(&topic.name))
    }
}
