//! The rules of a topology. Each compares what a node needs with what flows into it, and returns the hazards.
//!
//! A rule reads the properties of an `Operator` and a `Flow`. It never asks for an operator's identity or name.
mod calls;
mod feedback;
mod history;
mod outputs;
mod speed;
mod stores;
mod time;

pub(super) use outputs::refused_topics;

use super::{
    Hazard, Nodes, OrderPlan, TopologyWriter,
    analysis::{flow::Flow, ordering::Conflict, time_flow::TimeFlow},
    node::timing,
};

/// A topology whose nodes, stores and lanes are final.
pub(crate) struct Plan<'a> {
    pub(super) writer: &'a TopologyWriter,
    pub(super) nodes: &'a Nodes,
    /// The flow into each node.
    pub(super) flows: &'a [Flow],
    pub(super) time: &'a TimeFlow,
    pub(super) order: &'a OrderPlan,
    /// The lane of each source node.
    pub(super) lanes: &'a [Option<usize>],
    pub(super) conflicts: &'a [Conflict],
}

impl Plan<'_> {
    /// Returns the nodes whose input has a property, in topology order.
    fn reached_by(&self, property: impl Fn(&Flow) -> bool) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(move |n| property(&self.flows[*n]))
    }

    /// Whether event time decides what a node emits, drops or expires.
    fn has_clock(&self, index: usize) -> bool {
        timing(&self.nodes[index]).is_some() || self.writer.has_deadlines(&self.nodes[index])
    }
}

pub(super) fn check(plan: &Plan<'_>) -> Vec<Hazard> {
    let (writer, indices, mut found) = (plan.writer, 0..plan.nodes.len(), Vec::new());
    let each = |rule: fn(&Plan<'_>, usize) -> Option<Hazard>| indices.clone().filter_map(move |n| rule(plan, n));
    found.extend(each(calls::reordering));
    found.extend(each(time::idle_time));
    found.extend(each(speed::unsettled_updates));
    found.extend(speed::unordered_topics(plan));
    found.extend(each(history::joined_without));
    found.extend(each(history::skipped));
    found.extend(writer.stores.iter().filter_map(|store| stores::cache(plan, store)));
    found.extend(plan.conflicts.iter().map(feedback::unordered_store));
    found.extend(each(stores::own_updates));
    found.extend(time::slack(plan));
    found.extend(writer.stores.iter().flat_map(|store| stores::rows(plan, store)));
    found.extend((writer.global_stores.iter()).filter_map(|store| stores::unversioned_reads(plan, store)));
    for (index, node) in plan.nodes.iter().enumerate() {
        found.extend((node.source_topics().iter()).filter_map(|topic| feedback::own_output(plan, index, topic)));
        found.extend(outputs::unordered(plan, index));
        found.extend(outputs::custom_partitioner(plan, index));
    }
    found.extend(each(time::undeclared_hold));
    found
}
