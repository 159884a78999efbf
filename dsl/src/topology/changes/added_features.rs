//! Finds the time up to which an application had processed input before a `rolling` operator was added.
//!
//! The time is committed as a mark, a named number in the offset metadata. If the operator is downstream of a new
//! repartition topic, the operator's task is new too, and cannot know that time. Each upstream task therefore commits
//! the mark as well, and the new task reads it from their offsets.

use super::backfill::time_read_from;
use crate::topology::{
    Subtopology, TopicRef, Topology,
    node::{topics_read, with_upstream},
    operator::State,
};
use crate::{
    engine::{TaskGraph, marks::Mark},
    ordered::IntoOrdered,
};

/// A lookup by source topic and mark name. It returns the highest value of the mark among the topic's committed
/// offsets, using the partition time where the mark is missing.
type Committed<'a> = &'a dyn Fn(&TopicRef, &str) -> Option<i64>;

/// Sets the `AddedAt` mark of each `rolling` operator in a task that was just opened.
pub fn mark_added_features(
    topology: &Topology,
    subtopology: &Subtopology,
    graph: &TaskGraph,
    committed: Committed<'_>,
) {
    let marks = &graph.context.marks;
    let (committed_marks, members) = (marks.take(Mark::AddedAt), (&subtopology.nodes).into_set());
    let nodes = &topology.inner.nodes;
    for (index, node) in nodes
        .iter()
        .enumerate()
        .filter(|(_, node)| node.operator.state == State::Features)
    {
        let name = Mark::AddedAt.name(&node.name);
        let topics = topics_read(nodes, with_upstream(nodes, index));
        let (own_topics, other_topics): (Vec<_>, Vec<_>) =
            topics.into_iter().partition(|t| graph.sources().contains(t));
        let upstream = other_topics.iter().filter_map(|topic| committed(topic, &name));
        let time = match committed_marks.get(&name) {
            _ if own_topics.is_empty() => continue,
            Some(time) => *time,
            // The operator has a committed clock, so it has run before and was not just added.
            None if marks.has_known_clock(index) => -1,
            None if members.contains(&index) => upstream.fold(time_read_from(graph, &own_topics), i64::max),
            None => time_read_from(graph, &own_topics),
        };
        marks.set(Mark::AddedAt, &node.name, time);
    }
}
