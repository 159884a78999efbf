//! Decides which source's error handler and dead-letter topic apply to the records of each topic.
use super::{
    TopologyData,
    node::{Node, NodeKind, parents, with_upstream},
};
use crate::engine::{ErrorsByTopic, SourceErrors};

pub(super) fn own_errors(node: &Node) -> Option<&SourceErrors> {
    match &node.kind {
        NodeKind::Source { factory, .. } => factory.errors(),
        _ => None,
    }
}

/// Returns the settings of the only source whose records reach a node. In an exact topology there may be several sources
/// with the same settings. Repartition topics are not sources.
pub(super) fn inherited_errors(data: &TopologyData, index: usize) -> Option<&SourceErrors> {
    let (nodes, upstream) = (&data.nodes, with_upstream(&data.nodes, index).into_iter());
    let mut origins = upstream
        .filter(|n| parents(nodes, *n).is_empty())
        .map(|n| own_errors(&nodes[n]));
    let first = origins.next()??;
    origins
        .all(|other| data.event_time.exact && other.is_some_and(|other| other.is_same_as(first)))
        .then_some(first)
}

/// Returns the settings of the first topic of requests upstream of a node.
fn request_errors(data: &TopologyData, index: usize) -> Option<&SourceErrors> {
    let mut upstream = with_upstream(&data.nodes, index).into_iter();
    inherited_errors(data, upstream.find(|n| data.nodes[*n].stores_replies())?)
}

/// Returns the error handler and dead-letter topic for each topic that the nodes in `members` read.
pub(super) fn by_topic(data: &TopologyData, members: &[usize], application_id: &str) -> ErrorsByTopic {
    let (nodes, mut found) = (&data.nodes, ErrorsByTopic::default());
    if !nodes.iter().any(|node| own_errors(node).is_some()) {
        return found;
    }
    for index in members {
        for topic in nodes[*index].source_topics() {
            let errors = inherited_errors(data, *index);
            found.add(topic, application_id, errors.cloned().unwrap_or_default());
            if let Some(errors) = request_errors(data, *index) {
                found
                    .of_requests
                    .push((topic.full_name(application_id), errors.clone()));
            }
        }
    }
    found
}
