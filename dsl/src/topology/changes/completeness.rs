//! Tells each `rolling` operator up to which time its input may lack records.
//!
//! Start-up records in the manifest since when each source is whole. A task that skips records later commits a mark
//! instead, which the tasks downstream find in its offsets.
use std::collections::BTreeMap;

use crate::engine::{TaskGraph, marks::Mark};
use crate::topology::{
    TopicRef, Topology,
    node::{is_internal, topics_read, with_upstream},
    operator::State,
};

/// Returns the name of each `rolling` operator with each source topic or pattern upstream of it.
pub fn feature_sources(topology: &Topology) -> impl Iterator<Item = (&str, TopicRef)> {
    let nodes = &topology.inner.nodes;
    let operators = (0..nodes.len()).filter(|n| nodes[*n].operator.state == State::Features);
    operators.flat_map(move |n| {
        let topics = topics_read(nodes, with_upstream(nodes, n)).into_iter();
        topics
            .filter(|topic| !is_internal(topic))
            .map(move |topic| (&*nodes[n].name, topic))
    })
}

/// Applies the times of the manifest, the task's own gaps, and the `gaps` that other tasks have committed.
pub fn limit_completeness(
    topology: &Topology,
    graph: &TaskGraph,
    whole_since: &BTreeMap<String, i64>,
    gaps: &[(String, i64)],
) {
    for (operator, source) in feature_sources(topology) {
        let (marks, mark) = (graph.marks(), Mark::Gap.name(operator));
        let times = gaps.iter().filter(|(name, _)| *name == mark).map(|(_, time)| *time);
        let times = times.chain(marks.get(Mark::Gap, operator));
        let times = times.chain(whole_since.get(&**source.name()).map(|time| time.saturating_sub(1)));
        marks
            .incomplete_until(operator)
            .update(|known| times.fold(known, i64::max));
    }
}

/// Records that a task has skipped records of `source`. They are gone, so only the present bounds their times.
pub fn mark_gap(topology: &Topology, graph: &TaskGraph, source: &TopicRef) {
    let now = graph.context.wall_clock_ms().max(graph.stream_time());
    for (operator, _) in feature_sources(topology).filter(|(_, topic)| topic == source) {
        graph.marks().set(Mark::Gap, operator, now);
        graph.marks().incomplete_until(operator).update(|known| known.max(now));
    }
}
