//! Finds the repartition topics of an exact topology that feed only counts, and so need no values.
//!
//! Their readers accept the placeholders that release 8dcc7d3c writes instead of values. `Manifest::topics_without_values`
//! lists the topics that may still have some. No topic is added to that list.
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use super::{
    TopologyPlan, TopologyWriter,
    node::{NodeKind, with_upstream},
};
use crate::{
    engine::{NodeFactory, SourceFactory},
    ordered::IntoOrdered,
};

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

impl TopologyPlan<'_> {
    /// Returns the full names of the topics that feed only counts.
    pub(super) fn counted_topics(self, application_id: &str) -> BTreeSet<String> {
        let sources = self.0.inner.counted_sources.iter();
        let topics = sources.flat_map(|n| self.0.inner.nodes[*n].source_topics());
        topics.map(|topic| topic.full_name(application_id)).into_set()
    }
}
