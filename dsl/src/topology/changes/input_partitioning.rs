//! Partitions repartition topics by *input bytes*: the key bytes of the input record, instead of the re-encoded key.
//!
//! Earlier releases always did this. The runtime keeps it for an upgraded application whose rows cannot move to other
//! partitions. That is the case if the rows are joined with a topic that another producer partitions by the same bytes.
//!
//! A sink normally reads the input bytes from the current source record. If a store or another repartition topic is
//! between the source and the sink, that record is gone when the sink writes the key. The upstream sub-topologies then
//! keep the input bytes in their stores and topics, as in earlier releases, and their keys are not migrated.
use std::sync::Arc;

use crate::topology::{Subtopology, TopicRef, Topology, TopologyWriter, node};

impl TopologyWriter {
    /// Records that the sink of a repartition topic writes keys with the serde that has read them.
    pub(crate) fn record_key_preserving_sink(&mut self, sink: &Arc<str>, topic: &Arc<str>) {
        self.key_preserving_sinks.push((sink.clone(), topic.clone()));
    }
}

impl Topology {
    /// Returns the inputs of a sub-topology that earlier releases partitioned by input bytes.
    #[doc(hidden)]
    pub fn inputs_with_source_keys<'a>(&self, subtopology: &'a Subtopology) -> Vec<&'a TopicRef> {
        let inputs = subtopology.sources.iter();
        inputs
            .filter(|input| self.key_preserving_sink(input).is_some())
            .collect()
    }

    fn key_preserving_sink(&self, topic: &TopicRef) -> Option<usize> {
        let TopicRef::Internal(topic) = topic else {
            return None;
        };
        let data = &*self.inner;
        let mut sinks = data.key_preserving_sinks.iter().filter(|(_, name)| *name == topic.name);
        sinks.find_map(|(sink, _)| data.nodes.iter().position(|node| node.name == *sink))
    }

    /// Returns whether the sink can read the input bytes from the source record. That requires that no node upstream
    /// writes a store or reads a repartition topic.
    fn sink_sees_source_record(&self, sink: usize) -> bool {
        let nodes = &self.inner.nodes;
        self.with_ancestors(sink).into_iter().all(|index| {
            let writes = |store: &Arc<str>| node::store_users(nodes, store).next() == Some(index);
            let mut topics = nodes[index].source_topics().into_iter();
            !nodes[index].stores.iter().any(writes) && !topics.any(|topic| matches!(topic, TopicRef::Internal(_)))
        })
    }

    /// Returns the sub-topologies whose stores and topics must keep the input bytes, so that they reach `subtopology`.
    #[doc(hidden)]
    pub fn input_key_holders(&self, subtopology: &Subtopology) -> Vec<&Subtopology> {
        let is_indirect = |input: &&TopicRef| {
            self.key_preserving_sink(input)
                .is_some_and(|sink| !self.sink_sees_source_record(sink))
        };
        let mut topics: Vec<&TopicRef> = subtopology.sources.iter().filter(is_indirect).collect();
        let mut holders: Vec<&Subtopology> = Vec::new();
        while let Some(topic) = topics.pop() {
            for writer in self.subtopologies().iter().filter(|s| s.sinks.contains(topic)) {
                if holders.iter().all(|holder| holder.id != writer.id) {
                    holders.push(writer);
                    topics.extend(writer.sources.iter().filter(|t| matches!(t, TopicRef::Internal(_))));
                }
            }
        }
        holders
    }

    /// Partitions the [inputs](Self::inputs_with_source_keys) of a sub-topology by input bytes. The partition of a row
    /// can then no longer be computed from its stored key.
    #[doc(hidden)]
    pub fn partition_by_input(&mut self, subtopology: &Subtopology) {
        let topology = self.clone();
        let holders = topology.input_key_holders(subtopology);
        let upstream = holders.iter().flat_map(|holder| &holder.sources);
        for input in topology
            .inputs_with_source_keys(subtopology)
            .into_iter()
            .chain(upstream)
        {
            if let TopicRef::Internal(topic) = input {
                self.by_input_key.push(topic.name.clone());
            }
        }
        self.input_key_holders.extend(holders.iter().map(|holder| holder.id));
    }

    /// Returns whether the stores of a node's sub-topology hold keys in the encoding of the input.
    pub(crate) fn keeps_input_keys(&self, node: usize) -> bool {
        let mut subtopologies = self.subtopologies().iter();
        subtopologies
            .any(|subtopology| self.input_key_holders.contains(&subtopology.id) && subtopology.nodes.contains(&node))
    }

    /// Returns whether a repartition topic is partitioned by input bytes.
    #[doc(hidden)]
    pub fn is_partitioned_by_input(&self, topic: &TopicRef) -> bool {
        matches!(topic, TopicRef::Internal(topic) if self.by_input_key.contains(&topic.name))
    }
}
