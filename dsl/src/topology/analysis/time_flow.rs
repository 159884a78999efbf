//! Connects the clocks of a task's operators, so that each stays behind the results that are still held upstream.
//!
//! Windows, stream joins and `suppress` are *timed* operators: each has a *clock*, which is its own stream time.
use std::collections::BTreeSet;

use super::{
    deadlines::{DeadlineStore, deadline_stores},
    flow::{EventTimeFlow, Flow},
};
use crate::engine::{TaskContext, factory::Hooks, mutants::is_injected, schedule::Scheduled, time::TimedNode};
use crate::topology::{
    Nodes, StoreBuilder, TopicRef, TopologyData,
    node::{clock_users, descendants, internal_sink, is_window_suppression, operator_parts, reachable_from, timing},
};

/// How event time passes through the nodes of a topology.
pub(crate) struct TimeFlow {
    /// The flow into each node.
    pub(super) flows: Vec<EventTimeFlow>,
    pub(super) deadline_stores: Vec<DeadlineStore>,
    /// The nodes that produce results when time passes.
    pub(crate) due_work_nodes: BTreeSet<usize>,
    clock_nodes: BTreeSet<usize>,
}

impl TimeFlow {
    pub(super) fn new(nodes: &Nodes, stores: &[StoreBuilder], flows: &[Flow]) -> Self {
        let flows = Vec::from_iter(flows.iter().map(|flow| flow.time.clone()));
        let deadline_stores = deadline_stores(nodes, stores);
        let (mut due_work_nodes, mut clock_nodes) = (BTreeSet::new(), BTreeSet::new());
        for (index, node) in nodes.iter().enumerate().filter(|(_, node)| timing(node).is_some()) {
            clock_nodes.insert(index);
            due_work_nodes.extend(node.holds_results().then_some(index));
            // A window must close with its `suppress`, or a late record would cause a second final result.
            if is_window_suppression(node) {
                due_work_nodes.extend(&flows[index].windows);
            }
        }
        for timed in &deadline_stores {
            clock_nodes.insert(timed.owner);
            due_work_nodes.extend(timed.store.has_event_time_deadlines().then_some(timed.owner));
        }
        Self {
            flows,
            deadline_stores,
            due_work_nodes,
            clock_nodes,
        }
    }

    /// Whether a node is a timed operator, or writes a store with timers or a TTL.
    pub(crate) fn has_clock(&self, node: usize) -> bool {
        self.clock_nodes.contains(&node)
    }

    /// Returns how long upstream operators delay the input of a node.
    pub(crate) fn lag_ms(&self, node: usize) -> i64 {
        self.flows[node].lag_ms
    }

    /// Returns the nearest windowed aggregations upstream of a node.
    pub(crate) fn windows(&self, node: usize) -> &BTreeSet<usize> {
        &self.flows[node].windows
    }

    /// Returns the stores with timers or a TTL that a node writes, timers first.
    pub(crate) fn deadline_stores_of(&self, node: usize) -> impl Iterator<Item = &StoreBuilder> {
        let own = self.deadline_stores.iter().filter(move |timed| timed.owner == node);
        own.map(|timed| &timed.store)
    }
}

/// Returns the timed operators of a task in topology order. `hooks` has an entry for each node of the topology.
pub(crate) fn timed_nodes(
    data: &TopologyData,
    cx: &TaskContext,
    hooks: &[Hooks],
    sources: &[TopicRef],
    sinks: &[TopicRef],
) -> Vec<TimedNode> {
    let (nodes, time) = (&data.nodes, &data.analysis.time);
    let flows = &time.flows;
    let topic_indices = |endpoint_nodes: &mut dyn Iterator<Item = usize>, task_topics: &[TopicRef]| -> Vec<usize> {
        let found = endpoint_nodes.flat_map(|n| &nodes[n].topics);
        found
            .filter_map(|topic| task_topics.iter().position(|t| t == topic))
            .collect()
    };
    let timed = |(index, flow): (usize, &EventTimeFlow)| {
        let (operator, own) = (hooks[index].timed.clone()?, timing(&nodes[index])?);
        let earlier_parts = clock_users(nodes, index).filter(|part| *part < index);
        let mut fed_sinks =
            (0..nodes.len()).filter(|n| nodes[*n].is_sink() && flows[*n].delaying_nodes.contains(&index));
        let is_timed = |n: usize| time.has_clock(n) || internal_sink(&nodes[n]).is_some();
        let feeds_timed_operator = own.holds && descendants(nodes, index).into_iter().any(is_timed);
        operator.clock().feeds_timed_operator.set(feeds_timed_operator);
        Some(TimedNode {
            scheduled: schedule(data, cx, hooks, (index, 0)),
            follows_idle_time: data.event_time.idle_delay().is_none()
                || data
                    .analysis
                    .clocks
                    .get(&index)
                    .is_none_or(|clock| clock.lane.is_some()),
            operator,
            node: index,
            name: nodes[index].name.clone(),
            id: format!("{}/{}", own.store, earlier_parts.count()),
            span_ms: own.span.ms().unwrap_or(flow.span_ms),
            lag_ms: flow.lag_ms,
            stage: flow.stage,
            sources: topic_indices(&mut flow.sources.iter().copied(), sources),
            sinks: topic_indices(&mut fed_sinks, sinks),
            caches: hooks[..index].iter().map(|hooks| hooks.caches.len()).sum(),
        })
    };
    let with_deadlines = |timed_store: &DeadlineStore| {
        let by_event_time = timed_store.store.has_event_time_deadlines();
        let part = usize::from(timed_store.store.ttl.is_some());
        Some(TimedNode {
            operator: timed_store.connect(cx, hooks)?,
            scheduled: schedule(data, cx, hooks, (timed_store.owner, part)).filter(|_| by_event_time),
            follows_idle_time: true,
            node: timed_store.owner,
            name: nodes[timed_store.owner].name.clone(),
            id: format!("{}/deadlines", timed_store.store.spec.name),
            span_ms: 0,
            lag_ms: flows[timed_store.owner].lag_ms,
            stage: timed_store.sources.iter().map(|n| flows[*n].stage).max()?,
            sources: topic_indices(&mut timed_store.sources.iter().copied(), sources),
            sinks: topic_indices(&mut timed_store.descendants.iter().copied(), sinks),
            caches: hooks[..timed_store.owner].iter().map(|hooks| hooks.caches.len()).sum(),
        })
    };
    let mut all = Vec::new();
    for (index, flow) in flows.iter().enumerate() {
        let own = time.deadline_stores.iter().filter(|timed| timed.owner == index);
        all.extend(own.filter_map(with_deadlines));
        all.extend(timed((index, flow)));
    }
    all.iter_mut().for_each(|node| apply_clock_plan(data, node));
    all
}

fn apply_clock_plan(data: &TopologyData, node: &mut TimedNode) {
    if let Some(plan) = data.analysis.clocks.get(&node.node) {
        node.lag_ms = if is_injected("HoldIgnored") { 0 } else { plan.lag_ms };
        node.operator.clock().configure(node.lag_ms, node.scheduled.is_some());
    }
}

/// Returns the scheduling state of a node, if it follows the clock of a *lane*: a group of inputs that are merged in
/// time order; see `ordering.rs`. `part` is 1 for a TTL and otherwise 0, so that timers fire before rows expire.
fn schedule(
    data: &TopologyData,
    cx: &TaskContext,
    hooks: &[Hooks],
    (index, part): (usize, usize),
) -> Option<Scheduled> {
    let (nodes, lane) = (&data.nodes, data.analysis.clocks.get(&index)?.lane?);
    let is_own = |n: &usize| operator_parts(nodes, index).any(|part| part == *n);
    let async_operators = || (0..hooks.len()).filter(|n| hooks[*n].holder.is_some()).enumerate();
    let calls = async_operators().filter(|(_, node)| reachable_from(nodes, *node).iter().any(is_own));
    let in_task = async_operators().filter(|(_, node)| descendants(nodes, *node).iter().any(is_own));
    Some(Scheduled::new(
        lane,
        (2 * index + part, cx.task_partition()),
        calls.map(|(number, _)| number).collect(),
        in_task.map(|(number, _)| number).max(),
    ))
}
