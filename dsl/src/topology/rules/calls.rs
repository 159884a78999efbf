//! Finds the results that would depend on the latency of async calls.
use std::sync::Arc;

use super::Plan;
use crate::topology::{
    Hazard, Nodes, Risk,
    node::{
        async_settings, clock_users, descendants, internal_sink, parents_in_task, reachable, store_owner, store_users,
    },
    operator::CallOrdering,
};

pub(super) fn reordering(plan: &Plan<'_>, index: usize) -> Option<Hazard> {
    let (node, is_exact) = (&plan.nodes[index], plan.writer.event_time.exact);
    let settings = async_settings(node).filter(|settings| is_exact || !settings.allows_reordering)?;
    let advice = if is_exact {
        ""
    } else {
        ", or accept that with Async::allow_reordering()"
    };
    let hazard = match lateness(plan, index, settings) {
        Some(problem) => Hazard::error(&node.name, problem + advice),
        None => Hazard::new(&node.name, race(plan, index)? + advice),
    };
    Some(hazard.unless_accepted(Risk::Reordering))
}

fn needs_order(plan: &Plan<'_>, index: usize) -> bool {
    plan.has_clock(index) || (plan.writer.event_time.ordered && internal_sink(&plan.nodes[index]).is_some())
}

fn lateness(plan: &Plan<'_>, index: usize, settings: CallOrdering) -> Option<String> {
    let (nodes, mut waiting) = (plan.nodes, plan.reached_by(|flow| flow.calls.contains(&index)));
    if let Some(target) = waiting.find(|n| !settings.keeps_order && needs_order(plan, *n)) {
        return Some(format!(
            "CallOrder::Key lets keys overtake each other, so records can be late at {}; use CallOrder::Input",
            nodes[target].name
        ));
    }
    let target = descendants(nodes, index)
        .into_iter()
        .find(|n| needs_order(plan, *n) && is_bypassed(nodes, index, *n))?;
    Some(format!(
        "its results can be late at {}, which also gets records that do not wait for the call; merge or join first and \
         call afterwards, or {}",
        nodes[target].name,
        repartition_advice(plan)
    ))
}

fn race(plan: &Plan<'_>, index: usize) -> Option<String> {
    let (nodes, is_ordered) = (plan.nodes, plan.writer.event_time.ordered);
    let (name, downstream_nodes) = (&nodes[index].name, descendants(nodes, index));
    let is_shared =
        |store: &&Arc<str>| store_owner(nodes, store).is_some_and(|writer| !downstream_nodes.contains(&writer));
    if let Some(store) = downstream_nodes.iter().flat_map(|n| &nodes[*n].stores).find(is_shared) {
        return Some(format!(
            "the store {store} is read downstream of {name} and changes while records wait for their calls; join first and \
             call afterwards"
        ));
    }
    let bypasses = |user: &usize| has_other_path(nodes, index, *user);
    let is_raced = |store: &&Arc<str>| store_users(nodes, store).any(|n| bypasses(&n));
    if let Some(store) = downstream_nodes.iter().flat_map(|n| &nodes[*n].stores).find(is_raced) {
        return Some(format!(
            "the store {store} is used both by results of {name} and by records that do not wait for the call, so \
             their order depends on its latency; {}",
            repartition_advice(plan)
        ));
    }
    let is_merged = |n: &&usize| is_ordered && nodes[**n].parents.len() > 1 && bypasses(n);
    if let Some(merge) = downstream_nodes.iter().find(is_merged) {
        return Some(format!(
            "{} gets both results of {name} and records that do not wait for the call, so their order depends on its \
             latency; {}",
            nodes[*merge].name,
            repartition_advice(plan)
        ));
    }
    let is_at_risk = |n: &usize| !is_ordered && !downstream_nodes.contains(n) && needs_order(plan, *n);
    let target = plan.reached_by(|flow| flow.calls.contains(&index)).find(is_at_risk)?;
    Some(format!(
        "a slow call of {name} delays one partition, so its results can be late at {} after the repartition; use \
         EventTime::ordered()",
        nodes[target].name
    ))
}

fn repartition_advice(plan: &Plan<'_>) -> String {
    let setting = match plan.writer.event_time.ordered {
        true => "",
        false => "use EventTime::ordered() and ",
    };
    format!(
        "{setting}add repartition() after the call; if the stream splits before the call, repartition both branches"
    )
}

/// Whether records reach `target`, or another part of the same join or cogroup, without passing through `async_node`.
fn is_bypassed(nodes: &Nodes, async_node: usize, target: usize) -> bool {
    clock_users(nodes, target).any(|part| has_other_path(nodes, async_node, part))
}

/// Whether a source reaches `target` without passing `async_node`. Records that return to the task have passed their sender.
fn has_other_path(nodes: &Nodes, async_node: usize, target: usize) -> bool {
    let parents = |n: usize| match n == async_node {
        true => Vec::new(),
        false => parents_in_task(nodes, n),
    };
    reachable(target, parents)
        .iter()
        .any(|n| parents_in_task(nodes, *n).is_empty())
}
