//! Finds the operators downstream of async operators, and rejects topologies whose results would depend on call latency.
use std::{collections::BTreeSet, sync::Arc};

use super::{
    Hazard, Risk, TopologyWriter,
    node::{
        Node, async_settings, clock_users, descendants, internal_sink, reachable, reachable_from, store_owner,
        store_users, timing,
    },
};
use crate::engine::{Holding, TaskContext, deadlines::Gate, factory::Hooks, poll::AsyncOperatorNode, time::TimedNode};

fn async_operators(nodes: &[Node]) -> impl Iterator<Item = (usize, Holding)> {
    (0..nodes.len()).filter_map(move |n| Some((n, async_settings(&nodes[n])?)))
}

/// Whether records reach `target`, or another part of the same join or cogroup, without passing through `async_node`.
fn is_bypassed(nodes: &[Node], async_node: usize, target: usize) -> bool {
    clock_users(nodes, target).any(|part| has_other_path(nodes, async_node, part))
}

/// Whether a source reaches `target` without passing `async_node`.
fn has_other_path(nodes: &[Node], async_node: usize, target: usize) -> bool {
    let parents = |n: usize| match n == async_node {
        true => Vec::new(),
        false => nodes[n].parents.clone(),
    };
    reachable(target, parents).iter().any(|n| nodes[*n].parents.is_empty())
}

pub(super) fn delayed_nodes(nodes: &[Node]) -> BTreeSet<Arc<str>> {
    async_operators(nodes)
        .flat_map(|(index, _)| descendants(nodes, index))
        .map(|n| nodes[n].name.clone())
        .collect()
}

/// Returns the async operators of a task in topology order. `hooks` has an entry for each node of the topology.
pub(super) fn async_operator_nodes(
    nodes: &[Node],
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

impl TopologyWriter {
    pub(super) fn check_async_operators(&mut self) {
        if self.accepted.contains(&Risk::Reordering) {
            return;
        }
        let is_exact = self.event_time.exact;
        let advice = if is_exact {
            ""
        } else {
            ", or accept that with Async::allow_reordering()"
        };
        let checked_operators: Vec<_> = async_operators(&self.nodes)
            .filter(|(_, settings)| is_exact || !settings.allows_reordering)
            .collect();
        for (index, settings) in checked_operators {
            let (name, error) = (self.nodes[index].name.clone(), self.reordering_error(index, settings));
            if let Some(problem) = error.as_ref().filter(|_| !is_exact) {
                self.violation(&name, format!("{problem}{advice}"));
            } else if let Some(problem) = error.or_else(|| self.latency_warning(index)) {
                self.hazards
                    .push(Hazard::new(&name, problem + advice).unless_accepted(Risk::Reordering));
            }
        }
    }

    fn needs_order(&self, index: usize) -> bool {
        let node = &self.nodes[index];
        timing(node).is_some() || self.has_deadlines(node) || (self.event_time.ordered && internal_sink(node).is_some())
    }

    fn reordering_error(&self, index: usize, settings: Holding) -> Option<String> {
        let nodes = &self.nodes;
        if !settings.keeps_order
            && let Some(target) = reachable_from(nodes, index).into_iter().find(|n| self.needs_order(*n))
        {
            return Some(format!(
                "CallOrder::Key lets keys overtake each other, so records can be late at {}; use CallOrder::Input",
                nodes[target].name
            ));
        }
        let target = descendants(nodes, index)
            .into_iter()
            .find(|n| self.needs_order(*n) && is_bypassed(nodes, index, *n))?;
        Some(format!(
            "its results can be late at {}, which also gets records that do not wait for the call; merge or join first and \
             call afterwards, or repartition both branches with EventTime::ordered()",
            nodes[target].name
        ))
    }

    fn latency_warning(&self, index: usize) -> Option<String> {
        let (nodes, name, downstream_nodes) = (&self.nodes, &self.nodes[index].name, descendants(&self.nodes, index));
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
                 their order depends on its latency; repartition both branches with EventTime::ordered()"
            ));
        }
        let is_merged = |n: &&usize| self.event_time.ordered && nodes[**n].parents.len() > 1 && bypasses(n);
        if let Some(merge) = downstream_nodes.iter().find(is_merged) {
            return Some(format!(
                "{} gets both results of {name} and records that do not wait for the call, so their order depends on its \
                 latency; repartition both branches",
                nodes[*merge].name
            ));
        }
        let is_at_risk = |n: &usize| !self.event_time.ordered && !downstream_nodes.contains(n) && self.needs_order(*n);
        let target = reachable_from(nodes, index).into_iter().find(is_at_risk)?;
        Some(format!(
            "a slow call of {name} delays one partition, so its results can be late at {} after the repartition; use \
             EventTime::ordered()",
            nodes[target].name
        ))
    }
}
