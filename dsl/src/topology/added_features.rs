//! Finds the time up to which an application had processed input before a `rolling` operator was added.
//!
//! The time is committed as a mark, a named number in the offset metadata. If the operator is downstream of a new
//! repartition topic, the operator's task is new too, and cannot know that time. Each upstream task therefore commits
//! the mark as well, and the new task reads it from their offsets.
use std::collections::BTreeSet;

use super::{Subtopology, TopicRef, Topology, TopologyData, holding::reachable_from, node::Role};
use crate::engine::{TaskGraph, marks::Mark};

/// A lookup by source topic and mark name. It returns the highest value of the mark among the topic's committed
/// offsets, using the partition time where the mark is missing.
type Committed<'a> = &'a dyn Fn(&TopicRef, &str) -> Option<i64>;

impl TopologyData {
    /// Returns the topics from which records reach a node, also through repartition topics.
    fn topics_upstream(&self, index: usize) -> Vec<TopicRef> {
        let sources = (0..self.nodes.len()).filter(|n| self.nodes[*n].parents.is_empty());
        let upstream = sources.filter(|n| reachable_from(&self.nodes, *n).contains(&index));
        upstream.flat_map(|n| self.nodes[n].source_topics()).collect()
    }
}

impl TaskGraph {
    /// Returns the highest timestamp that the task had read from these topics when it was opened, or -1.
    pub(super) fn time_read_from(&self, topics: &[TopicRef]) -> i64 {
        let times = self.context.marks.source_times();
        let read = self
            .sources()
            .iter()
            .zip(&*times)
            .filter(|(topic, _)| topics.contains(topic));
        read.fold(-1, |highest, (_, time)| highest.max(*time))
    }
}

impl Topology {
    /// Sets the `AddedAt` mark of each `rolling` operator in a task that was just opened.
    #[doc(hidden)]
    pub fn mark_added_features(&self, subtopology: &Subtopology, graph: &TaskGraph, committed: Committed<'_>) {
        let marks = &graph.context.marks;
        let (committed_marks, members) = (marks.take(Mark::AddedAt), BTreeSet::from_iter(&subtopology.nodes));
        let nodes = self.inner.nodes.iter().enumerate();
        for (index, node) in nodes.filter(|(_, node)| node.role == Role::Rolling) {
            let (name, topics) = (Mark::AddedAt.name(&node.name), self.inner.topics_upstream(index));
            let (own_topics, other_topics): (Vec<_>, Vec<_>) =
                topics.into_iter().partition(|t| graph.sources().contains(t));
            let upstream = other_topics.iter().filter_map(|topic| committed(topic, &name));
            let time = match committed_marks.get(&name) {
                _ if own_topics.is_empty() => continue,
                Some(time) => *time,
                // The operator has a committed clock, so it has run before and was not just added.
                None if marks.has_known_clock(index) => -1,
                None if members.contains(&index) => upstream.fold(graph.time_read_from(&own_topics), i64::max),
                None => graph.time_read_from(&own_topics),
            };
            marks.set(Mark::AddedAt, &node.name, time);
        }
    }
}
