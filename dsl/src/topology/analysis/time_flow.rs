//! Computes how event time reaches each operator: from which sources, through how many topics, and with what delay.
//!
//! Windows, stream joins and `suppress` are *timed* operators: each has a *clock*, which is its own stream time.
//! An operator *holds* records if it emits them later with their old timestamps, as `suppress` does. The clocks
//! downstream must lag by the same delay, or those records would be late.
use std::collections::BTreeSet;

use super::deadlines::{DeadlineStore, deadline_stores};
use crate::engine::{TaskContext, factory::Hooks, mutants::is_injected, schedule::Scheduled, time::TimedNode};
use crate::topology::{
    StoreBuilder, TopicRef, TopologyData, TopologyWriter,
    node::{
        Node, NodeKind, Role, clock_users, descendants, internal_sink, is_window_suppression, operator_parts,
        reachable_from, timing,
    },
};

/// The timing properties of the records on an edge.
#[derive(Clone, Default)]
pub(super) struct Flow {
    pub(super) lag_ms: i64,
    /// The number of topics between the application's input and the edge.
    stage: u32,
    /// The nearest windowed aggregations upstream. `span_ms` and `has_inclusive_end` describe their windows.
    pub(super) windows: BTreeSet<usize>,
    /// The time from a record's timestamp until all its windows have closed.
    span_ms: i64,
    pub(super) has_inclusive_end: bool,
    /// Source nodes of this sub-topology.
    pub(super) sources: BTreeSet<usize>,
    /// Nodes of this sub-topology that hold records back.
    delaying_nodes: BTreeSet<usize>,
    /// Source nodes, of any sub-topology, whose topics the application writes itself.
    self_written_sources: BTreeSet<usize>,
}

/// How event time passes through the nodes of a topology.
pub(crate) struct TimeFlow {
    /// The flow into each node.
    pub(super) flows: Vec<Flow>,
    pub(super) deadline_stores: Vec<DeadlineStore>,
    /// The nodes that produce results when time passes.
    pub(super) due_work_nodes: BTreeSet<usize>,
    clock_nodes: BTreeSet<usize>,
}

impl TimeFlow {
    pub(super) fn new(nodes: &[Node], stores: &[StoreBuilder]) -> Self {
        let (flows, deadline_stores) = (Flows::compute(nodes), deadline_stores(nodes, stores));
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

struct Flows<'a> {
    nodes: &'a [Node],
    /// The flow into each node, once it has been computed.
    known: Vec<Option<Flow>>,
}

/// Returns the topics that a node reads or writes.
fn topics(node: &Node) -> Vec<TopicRef> {
    node.source_topics().into_iter().chain(node.sink_topic()).collect()
}

impl<'a> Flows<'a> {
    fn compute(nodes: &'a [Node]) -> Vec<Flow> {
        let mut flows = Self {
            nodes,
            known: vec![None; nodes.len()],
        };
        (0..nodes.len()).map(|index| flows.flow_into(index)).collect()
    }

    fn flow_into(&mut self, index: usize) -> Flow {
        if let Some(known) = &self.known[index] {
            return known.clone();
        }
        let (nodes, mut flow) = (self.nodes, Flow::default());
        let node = &nodes[index];
        let is_source = matches!(node.kind, NodeKind::Source { .. });
        let upstream: Vec<usize> = if is_source {
            // Store a provisional flow first. If this topic is part of a cycle, the recursion then ends here.
            self.known[index] = Some(Flow {
                sources: [index].into(),
                self_written_sources: [index].into(),
                ..Flow::default()
            });
            let read = node.source_topics();
            let writes = |n: &usize| nodes[*n].sink_topic().is_some_and(|topic| read.contains(&topic));
            (0..nodes.len()).filter(writes).collect()
        } else {
            let parents = clock_users(nodes, index).flat_map(|part| nodes[part].parents.clone());
            parents.filter(|parent| *parent < index).collect()
        };
        for from in upstream {
            let from = self.flow_out_of(from);
            flow.lag_ms = flow.lag_ms.max(from.lag_ms);
            flow.span_ms = flow.span_ms.max(from.span_ms);
            flow.stage = flow.stage.max(from.stage + u32::from(is_source));
            flow.self_written_sources.extend(from.self_written_sources);
            flow.windows.extend(from.windows);
            flow.has_inclusive_end |= from.has_inclusive_end;
            if is_source {
                flow.self_written_sources.insert(index);
            } else {
                flow.sources.extend(from.sources);
                flow.delaying_nodes.extend(from.delaying_nodes);
            }
        }
        flow.sources.extend(is_source.then_some(index));
        self.known[index] = Some(flow.clone());
        flow
    }

    fn flow_out_of(&mut self, index: usize) -> Flow {
        let mut flow = self.flow_into(index);
        if let Role::Processor(Some(hold_ms)) = self.nodes[index].role {
            flow.lag_ms = flow.lag_ms.saturating_add(hold_ms);
        }
        if let Some(timing) = timing(&self.nodes[index]) {
            let span_ms = timing.span_ms.unwrap_or(flow.span_ms);
            if timing.is_window {
                (flow.windows, flow.span_ms, flow.has_inclusive_end) =
                    ([index].into(), span_ms, timing.has_inclusive_end);
            }
            if timing.holds {
                flow.lag_ms = flow.lag_ms.saturating_add(span_ms);
                flow.delaying_nodes.insert(index);
            }
        }
        flow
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
        let found = endpoint_nodes.flat_map(|n| topics(&nodes[n]));
        found
            .filter_map(|topic| task_topics.iter().position(|t| *t == topic))
            .collect()
    };
    let timed = |(index, flow): (usize, &Flow)| {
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
            span_ms: own.span_ms.unwrap_or(flow.span_ms),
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

impl TopologyWriter {
    /// Rejects `close_when_idle` for timed operators downstream of an unordered topic that the application writes. Such
    /// a topic can be empty while the tasks that write it lag.
    pub(crate) fn check_idle_time(&mut self) {
        if self.event_time.idle_delay().is_none() {
            return;
        }
        let is_ordered = |topic: &TopicRef| {
            self.event_time.ordered && matches!(topic, TopicRef::Internal(t) if t.name.ends_with("-repartition"))
        };
        let timed = self
            .nodes
            .iter()
            .zip(Flows::compute(&self.nodes))
            .filter(|(node, _)| timing(node).is_some() || self.has_deadlines(node));
        let rejected: Vec<_> = timed
            .filter_map(|(node, flow)| {
                let mut upstream_topics = flow.self_written_sources.iter().flat_map(|n| topics(&self.nodes[*n]));
                Some((node.name.clone(), upstream_topics.find(|topic| !is_ordered(topic))?))
            })
            .collect();
        for (name, topic) in rejected {
            let message = format!(
                "close_when_idle cannot advance its time: it is downstream of the unordered topic {}, which can be empty while \
                 the tasks that write it lag; use EventTime::ordered(), which orders repartition topics but not output topics or \
                 those of foreign-key joins, or remove close_when_idle",
                topic.full_name("<application>")
            );
            self.violation(&name, message);
        }
    }
}
