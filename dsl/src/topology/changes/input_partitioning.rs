//! Partitions repartition topics by *input bytes*: the key bytes of the input record, instead of the re-encoded key.
//!
//! Earlier releases always did this. The runtime keeps it for an upgraded application whose rows cannot move to other
//! partitions. That is the case if the rows are joined with a topic that another producer partitions by the same bytes.
//!
//! A sink normally reads the input bytes from the current source record. If a store or another repartition topic is
//! between the source and the sink, that record is gone when the sink writes the key. The upstream sub-topologies then
//! keep the input bytes in their stores and topics, as in earlier releases, and their keys are not migrated.
use crate::topology::{
    Nodes, Subtopology, TopicKind, TopicRef, Topology,
    node::{ancestors, is_internal, owned_stores, parents, topic_readers},
};

/// Returns the inputs of a sub-topology that earlier releases partitioned by input bytes.
pub fn inputs_with_source_keys<'a>(topology: &Topology, subtopology: &'a Subtopology) -> Vec<&'a TopicRef> {
    let has_source_keys = |input: &&TopicRef| key_preserving_sink(topology, input).is_some();
    subtopology.sources.iter().filter(has_source_keys).collect()
}

fn key_preserving_sink(topology: &Topology, topic: &TopicRef) -> Option<usize> {
    // Those releases had no ordered topics, so every ordered topic is partitioned by the re-encoded key.
    if topology.event_time().ordered {
        return None;
    }
    let nodes = &topology.inner.nodes;
    let source = topic_readers(nodes, topic).find(|n| nodes[*n].topic_kind() == Some(TopicKind::KeyPreserving))?;
    parents(nodes, source).pop()
}

/// Whether a store or a repartition topic is upstream of the sink, so that it cannot read the source record.
fn loses_source_record(nodes: &Nodes, sink: usize) -> bool {
    let mut upstream = ancestors(nodes, sink).into_iter();
    upstream.any(|n| owned_stores(nodes, n).next().is_some() || nodes[n].source_topics().iter().any(is_internal))
}

/// Returns the sub-topologies whose stores and topics must keep the input bytes, so that they reach `subtopology`.
pub fn input_key_holders<'a>(topology: &'a Topology, subtopology: &Subtopology) -> Vec<&'a Subtopology> {
    let is_indirect = |input: &&TopicRef| {
        key_preserving_sink(topology, input).is_some_and(|sink| loses_source_record(&topology.inner.nodes, sink))
    };
    let mut topics: Vec<&TopicRef> = subtopology.sources.iter().filter(is_indirect).collect();
    let mut holders: Vec<&Subtopology> = Vec::new();
    while let Some(topic) = topics.pop() {
        for writer in topology.subtopologies().iter().filter(|s| s.sinks.contains(topic)) {
            if holders.iter().all(|holder| holder.id != writer.id) {
                holders.push(writer);
                topics.extend(writer.sources.iter().filter(|topic| is_internal(topic)));
            }
        }
    }
    holders
}

/// Partitions the [inputs](inputs_with_source_keys) of a sub-topology by input bytes. The partition of a row can then
/// no longer be computed from its stored key.
pub fn partition_by_input(topology: &mut Topology, subtopology: &Subtopology) {
    let original = topology.clone();
    let mut inputs = inputs_with_source_keys(&original, subtopology);
    for holder in input_key_holders(&original, subtopology) {
        inputs.extend(holder.sources.iter().filter(|topic| is_internal(topic)));
        topology.input_key_holders.push(holder.id);
    }
    let names = inputs.into_iter().map(|topic| topic.name().clone());
    topology.by_input_key.extend(names);
}
