//! Finds the async operators of a task, and the operators downstream of them.
use std::{collections::BTreeSet, sync::Arc};

use super::{
    Nodes,
    node::{async_settings, descendants},
};
use crate::{
    engine::{TaskContext, deadlines::Gate, factory::Hooks, poll::AsyncOperatorNode, time::TimedNode},
    ordered::IntoOrdered,
};

pub(super) fn delayed_nodes(nodes: &Nodes) -> BTreeSet<Arc<str>> {
    (0..nodes.len())
        .filter(|n| async_settings(&nodes[*n]).is_some())
        .flat_map(|index| descendants(nodes, index))
        .map(|n| nodes[n].name.clone())
        .into_set()
}

/// Returns the async operators of a task in topology order. `hooks` has an entry for each node of the topology.
pub(super) fn async_operator_nodes(
    nodes: &Nodes,
    cx: &TaskContext,
    hooks: &[Hooks],
    timed: &[TimedNode],
) -> Vec<AsyncOperatorNode> {
    let node = |index: usize| {
        Some(AsyncOperatorNode {
            operator: hooks[index].holder.clone()?,
            timed_before: timed.partition_point(|timed| timed.node < index),
            gate: Gate::after(cx, &nodes[index].name),
        })
    };
    (0..hooks.len()).filter_map(node).collect()
}
