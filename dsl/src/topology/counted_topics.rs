//! Finds the repartition topics of an exact topology that feed only counts, and so need no values.
//!
//! Their readers always accept records with and without values. Their writers omit values only if start-up has found
//! the topic in `Manifest::topics_without_values`.
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use super::{
    TopicRef, Topology, TopologyWriter,
    node::{NodeKind, topic_readers, with_upstream},
    source_errors::inherited_errors,
};
use crate::engine::{Handlers, NodeFactory, SourceErrors, SourceFactory};

/// The variants of nodes whose input may lack values, by name. A source and its counts must change together.
#[derive(Clone, Default)]
pub(crate) struct WithoutValues {
    pub(crate) sources: HashMap<Arc<str>, Arc<dyn SourceFactory>>,
    pub(crate) counts: HashMap<Arc<str>, Arc<dyn NodeFactory>>,
}

/// Switches each source that feeds only counts, and those counts, to their variants. Returns these sources.
pub(super) fn select(writer: &mut TopologyWriter) -> Vec<usize> {
    // A wrapper sees the values of every operator.
    if !writer.event_time.exact || writer.wrapper.is_some() {
        return Vec::new();
    }
    let (nodes, variants) = (&writer.nodes, &writer.without_values);
    let (mut sources, mut counts) = (HashMap::new(), HashMap::new());
    for (index, node) in nodes.iter().enumerate() {
        let count = |n: &usize| {
            let variant = variants.counts.get(&nodes[*n].name);
            Some((*n, variant.filter(|_| nodes[*n].parents.len() == 1)?))
        };
        // The source of a topic with requests has a wrapper of its own.
        if let Some(source) = variants.sources.get(&node.name)
            && let Some(children) = node.children.iter().map(count).collect::<Option<Vec<_>>>()
            && !children.is_empty()
            && !with_upstream(nodes, index).iter().any(|n| nodes[*n].stores_replies())
        {
            sources.insert(index, source);
            counts.extend(children);
        }
    }
    let mut selected = Vec::new();
    writer.nodes.change_topics(
        |index, kind| match (kind, sources.get(&index).copied(), counts.get(&index).copied()) {
            (NodeKind::Source { factory, .. }, Some(variant), _) => {
                *factory = variant.clone();
                selected.push(index);
            }
            (NodeKind::Processor { factory }, _, Some(variant)) => *factory = variant.clone(),
            _ => {}
        },
    );
    selected
}

impl Topology {
    /// Returns the full names of the topics that feed only counts.
    pub(super) fn counted_topics(&self, application_id: &str) -> BTreeSet<String> {
        let sources = self.inner.counted_sources.iter();
        let topics = sources.flat_map(|n| self.inner.nodes[*n].source_topics());
        topics.map(|topic| topic.full_name(application_id)).collect()
    }

    /// Returns whether the sink of a topic omits values. It does not if the topic's errors have a handler or dead letters:
    /// both get the value of a failed record, and after a downgrade, a handler would skip each record without one.
    pub(super) fn omits_values(&self, topic: &TopicRef, application_id: &str, handlers: &Handlers) -> bool {
        let has_own_errors = |reader| inherited_errors(&self.inner, reader).is_some_and(SourceErrors::is_set);
        self.topics_without_values.contains(&topic.full_name(application_id))
            && handlers.deserialization.always_fails()
            && handlers.dead_letter_topic.is_none()
            && !handlers.keep_source_bytes
            && !topic_readers(&self.inner.nodes, topic).any(has_own_errors)
    }
}

/// Lets the writers of these topics omit values. The stored manifest must list them.
pub fn omit_values(topology: &mut Topology, topics: BTreeSet<String>) {
    topology.topics_without_values = topics;
}

/// Returns the argument of [`omit_values`].
pub fn topics_without_values(topology: &Topology) -> &BTreeSet<String> {
    &topology.topics_without_values
}
