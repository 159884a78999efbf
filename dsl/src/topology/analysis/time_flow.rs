//! Computes how event time reaches each operator: from which sources, through how many topics, and with what delay.
//!
//! Windows, stream joins and `suppress` are *timed* operators: each has a *clock*, which is its own stream time.
//! An operator *holds* records if it emits them later with their old timestamps, as `suppress` does. The clocks
//! downstream must lag by the same delay, or those records would be late.
use std::collections::BTreeSet;

use crate::engine::{TaskContext, Timing, factory::Hooks, mutants::is_injected, schedule::Scheduled, time::TimedNode};
use crate::topology::{
    Subtopology, TopicRef, Topology, TopologyData, TopologyWriter,
    deadlines::{DeadlineStore, deadline_stores},
    holding::reachable_from,
    node::{Node, NodeKind, Role, descendants, internal_sink},
};

/// The timing properties of the records on an edge.
#[derive(Clone, Default)]
pub(crate) struct Flow {
    pub(crate) lag_ms: i64,
    /// The number of topics between the application's input and the edge.
    stage: u32,
    /// The nearest windowed aggregations upstream. `span_ms` and `has_inclusive_end` describe their windows.
    pub(crate) windows: BTreeSet<usize>,
    /// The time from a record's timestamp until all its windows have closed.
    span_ms: i64,
    pub(crate) has_inclusive_end: bool,
    /// Source nodes of this sub-topology.
    pub(crate) sources: BTreeSet<usize>,
    /// Nodes of this sub-topology that hold records back.
    delaying_nodes: BTreeSet<usize>,
    /// Source nodes, of any sub-topology, whose topics the application writes itself.
    self_written_sources: BTreeSet<usize>,
}

pub(crate) struct Flows<'a> {
    nodes: &'a [Node],
    /// The flow into each node, once it has been computed.
    known: Vec<Option<Flow>>,
}

pub(crate) fn timing(node: &Node) -> Option<&Timing> {
    node.processor()?.timing()
}

/// Returns the nodes that share a clock with this one, including itself: the sides of a join or the parts of a cogroup.
pub(crate) fn operator_parts(nodes: &[Node], index: usize) -> impl Iterator<Item = usize> {
    let (own, store) = (&nodes[index], |node| timing(node).map(|timing| &timing.store));
    let is_part = move |other: &Node| match store(own) {
        Some(clock) => timing(other).is_some_and(|timing| timing.store == *clock),
        // Without windows, the parts of a cogroup have only their store and their output in common.
        None => {
            !own.stores.is_empty()
                && other.stores.first() == own.stores.first()
                && !own.children.is_empty()
                && other.children == own.children
        }
    };
    (0..nodes.len()).filter(move |n| *n == index || is_part(&nodes[*n]))
}

/// Returns the topics that a node reads or writes.
fn topics(node: &Node) -> Vec<TopicRef> {
    match &node.kind {
        NodeKind::Source { topics, .. } => topics.refs(),
        NodeKind::Sink { target, .. } => target.topic().into_iter().collect(),
        NodeKind::Processor { .. } => Vec::new(),
    }
}

impl<'a> Flows<'a> {
    pub(crate) fn compute(nodes: &'a [Node]) -> Vec<Flow> {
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
        } else if let Some(own) = timing(node) {
            let parts = nodes.iter().filter(|n| timing(n).is_some_and(|t| t.store == own.store));
            parts
                .flat_map(|part| part.parents.iter().copied())
                .filter(|parent| *parent < index)
                .collect()
        } else {
            node.parents.clone()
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
    let deadline_stores = deadline_stores(&data.nodes, &data.stores);
    if deadline_stores.is_empty() && hooks.iter().all(|hooks| hooks.timed.is_none()) {
        return Vec::new();
    }
    let (nodes, flows) = (&data.nodes, Flows::compute(&data.nodes));
    let topic_indices = |endpoint_nodes: &mut dyn Iterator<Item = usize>, task_topics: &[TopicRef]| -> Vec<usize> {
        let found = endpoint_nodes.flat_map(|n| topics(&nodes[n]));
        found
            .filter_map(|topic| task_topics.iter().position(|t| *t == topic))
            .collect()
    };
    let timed = |(index, flow): (usize, &Flow)| {
        let (operator, own) = (hooks[index].timed.clone()?, timing(&nodes[index])?);
        let earlier_parts = nodes[..index]
            .iter()
            .filter_map(timing)
            .filter(|t| t.store == own.store);
        let mut fed_sinks =
            (0..nodes.len()).filter(|n| nodes[*n].is_sink() && flows[*n].delaying_nodes.contains(&index));
        operator
            .clock()
            .feeds_timed_operator
            .set(own.holds && feeds_timed_operator(nodes, &deadline_stores, index));
        Some(TimedNode {
            scheduled: schedule(data, cx, hooks, (index, 0)),
            follows_idle_time: data.event_time.idle_delay().is_none()
                || data.clocks.get(&index).is_none_or(|clock| clock.lane.is_some()),
            operator,
            node: index,
            id: format!("{}/{}", own.store, earlier_parts.count()),
            span_ms: own.span_ms.unwrap_or(flow.span_ms),
            lag_ms: flow.lag_ms,
            stage: flow.stage,
            sources: topic_indices(&mut flow.sources.iter().copied(), sources),
            sinks: topic_indices(&mut fed_sinks, sinks),
            caches: hooks[..index].iter().map(|hooks| hooks.caches.len()).sum(),
        })
    };
    let with_deadlines = |timed_store: &DeadlineStore<'_>| {
        let by_event_time = timed_store.store.has_event_time_deadlines();
        let part = usize::from(timed_store.store.ttl.is_some());
        Some(TimedNode {
            operator: timed_store.connect(cx, hooks)?,
            scheduled: schedule(data, cx, hooks, (timed_store.owner, part)).filter(|_| by_event_time),
            follows_idle_time: true,
            node: timed_store.owner,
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
        let own = deadline_stores.iter().filter(|timed_store| timed_store.owner == index);
        all.extend(own.filter_map(with_deadlines));
        all.extend(timed((index, flow)));
    }
    all.iter_mut().for_each(|node| apply_clock_plan(data, node));
    all
}

fn apply_clock_plan(data: &TopologyData, node: &mut TimedNode) {
    if let Some(plan) = data.clocks.get(&node.node) {
        node.lag_ms = if is_injected("HoldIgnored") { 0 } else { plan.lag_ms };
        node.operator.clock().configure(node.lag_ms, node.scheduled.is_some());
    }
}

/// Whether another clock or a repartition topic is downstream in the same task.
fn feeds_timed_operator(nodes: &[Node], deadline_stores: &[DeadlineStore<'_>], index: usize) -> bool {
    let downstream = descendants(nodes, index);
    let is_timed = |n: &usize| timing(&nodes[*n]).is_some() || internal_sink(&nodes[*n]).is_some();
    downstream.iter().any(is_timed)
        || deadline_stores
            .iter()
            .any(|timed_store| downstream.contains(&timed_store.owner))
}

/// Returns the scheduling state of a node, if it follows the clock of a *lane*: a group of inputs that are merged in
/// time order; see `ordering.rs`. `part` is 1 for a TTL and otherwise 0, so that timers fire before rows expire.
fn schedule(
    data: &TopologyData,
    cx: &TaskContext,
    hooks: &[Hooks],
    (index, part): (usize, usize),
) -> Option<Scheduled> {
    let (nodes, lane) = (&data.nodes, data.clocks.get(&index)?.lane?);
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

impl Topology {
    /// Whether a sub-topology has windows, stream joins or other operators with a clock.
    #[doc(hidden)]
    pub fn has_clocks(&self, subtopology: &Subtopology) -> bool {
        let (nodes, stores) = (&self.inner.nodes, &self.inner.stores);
        let is_own = |timed_store: &DeadlineStore<'_>| subtopology.nodes.contains(&timed_store.owner);
        subtopology.nodes.iter().any(|n| timing(&nodes[*n]).is_some())
            || deadline_stores(nodes, stores).iter().any(is_own)
    }
}
