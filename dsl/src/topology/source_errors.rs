//! Decides which source's error handler and dead-letter topic apply to the records of each topic.
use std::collections::BTreeSet;

use super::node::{Node, NodeKind, parents, with_upstream};
use crate::engine::{ErrorsByTopic, SourceErrors};

pub(super) fn own_errors(node: &Node) -> Option<&SourceErrors> {
    match &node.kind {
        NodeKind::Source { factory, .. } => factory.errors(),
        _ => None,
    }
}

/// Returns the source whose records reach a node, if there is only one. Repartition topics are not sources.
fn sole_source(nodes: &[Node], index: usize) -> Option<&Node> {
    let upstream = with_upstream(nodes, index).into_iter();
    let mut origins = BTreeSet::from_iter(upstream.filter(|n| parents(nodes, *n).is_empty()));
    origins.pop_first().filter(|_| origins.is_empty()).map(|n| &nodes[n])
}

/// Returns the error handler and dead-letter topic for each topic that the nodes in `members` read.
pub(super) fn by_topic(nodes: &[Node], members: &[usize], application_id: &str) -> ErrorsByTopic {
    let mut found = ErrorsByTopic::default();
    if !nodes.iter().any(|node| own_errors(node).is_some()) {
        return found;
    }
    for index in members {
        for topic in nodes[*index].source_topics() {
            let errors = sole_source(nodes, *index).and_then(own_errors);
            found.add(&topic, application_id, errors.cloned().unwrap_or_default());
        }
    }
    found
}
