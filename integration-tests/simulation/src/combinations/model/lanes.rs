//! Groups the inputs of a task into *lanes*, which wait for each other. Their order breaks ties in a repartition topic.
//!
//! A task has several lanes only if one of its inputs derives from another. An *input* is a node that reads a topic.

use std::collections::BTreeSet;

use super::super::draw::{has_cycle, has_cycle_between, subtopologies};
use super::super::plan::{Op, Plan};

/// Returns the lane of each node. Lanes are numbered in the order of their first inputs.
pub(super) fn of_nodes(plan: &Plan) -> Vec<usize> {
    let count = plan.nodes.len();
    if !has_cycle(plan) {
        return vec![0; count];
    }
    // The inputs whose records reach each node within its task, and the `(writer, reader)` of each topic.
    let (mut origins, mut topics) = (Vec::<BTreeSet<usize>>::new(), Vec::new());
    for (n, node) in plan.nodes.iter().enumerate() {
        let upstream = BTreeSet::from_iter(node.inputs.iter().flat_map(|input| &origins[*input]).copied());
        if node.op.repartitions() || upstream.is_empty() {
            topics.extend(upstream.into_iter().map(|writer| (writer, n)));
            origins.push([n].into());
        } else {
            origins.push(upstream);
        }
    }
    let (task, is_input) = (subtopologies(plan), |n: usize| origins[n].contains(&n));
    let mut pairs = Vec::from_iter((0..count).flat_map(|b| (0..b).map(move |a| (a, b))));
    pairs.retain(|(a, b)| is_input(*a) && is_input(*b) && task[*a] == task[*b]);
    // Inputs that meet in a store take precedence.
    let stateful = || (0..count).filter(|n| has_store(plan.nodes[*n].op));
    pairs.sort_by_key(|(a, b)| !stateful().any(|n| origins[n].contains(a) && origins[n].contains(b)));
    let mut lanes = Vec::from_iter(0..count);
    for (a, b) in pairs {
        let (first, second) = (lanes[a].min(lanes[b]), lanes[a].max(lanes[b]));
        let merged = Vec::from_iter(lanes.iter().map(|lane| if *lane == second { first } else { *lane }));
        if !has_cycle_between(&merged, topics.clone()) {
            lanes = merged;
        }
    }
    origins
        .iter()
        .map(|inputs| inputs.first().map_or(0, |n| lanes[*n]))
        .collect()
}

fn has_store(op: Op) -> bool {
    !matches!(
        op,
        Op::Merge
            | Op::Filter { .. }
            | Op::FlatMap
            | Op::SelectKey { .. }
            | Op::Tap(_)
            | Op::GlobalJoin { .. }
            | Op::Punctuate { .. }
    )
}
