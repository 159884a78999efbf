//! Derives what flows into each node from the declarations of the operators upstream.
//!
//! An operator *holds* records if it emits them later with their old timestamps, as `suppress` does. The clocks
//! downstream must lag by the same delay, or those records would be late.
use std::collections::BTreeSet;

use crate::{
    ordered::IntoOrdered,
    topology::{
        Nodes, TopologyWriter,
        node::{
            NodeKind, async_settings, clock_users, dependents, parents, reachable, store_owner, timing, topic_readers,
            topic_writers,
        },
        operator::{Output, Span, Time, TopicKind},
    },
};

/// The properties of the records that reach a node. All sets have node indices.
#[derive(Clone, Default)]
pub(crate) struct Flow {
    pub(crate) time: EventTimeFlow,
    /// The sources of the node's own task that deliver the records.
    pub(crate) inputs: BTreeSet<usize>,
    /// The sources of the internal topics that the records have passed, or the rows of the stores that the node reads.
    pub(crate) repartitions: BTreeSet<usize>,
    /// The async operators that the records have passed, in any task.
    pub(crate) calls: BTreeSet<usize>,
    /// The sources upstream for which only the last update of each key is defined.
    unsettled_updates: BTreeSet<usize>,
    /// Those among them whose updates have become the records of a stream.
    pub(crate) unsettled_records: BTreeSet<usize>,
    /// Whether these are the updates of a table whose windows expire without a tombstone.
    pub(crate) has_expiring_rows: bool,
    /// Whether the history of a warm start comes this way.
    pub(crate) has_history: bool,
}

/// How event time reaches a node. The nodes that share a clock get the time of all their inputs.
#[derive(Clone, Default)]
pub(crate) struct EventTimeFlow {
    pub(super) lag_ms: i64,
    /// The lag of the records that have not returned through a cycle.
    direct_lag_ms: i64,
    /// By how much more a timestamp can be behind, because an operator has dated a result back.
    pub(super) backdated_ms: i64,
    /// The number of topics between the application's input and the node.
    pub(super) stage: u32,
    /// The nearest windowed aggregations upstream. `span_ms` and `has_inclusive_end` describe their windows.
    pub(super) windows: BTreeSet<usize>,
    /// The time from a record's timestamp until all its windows have closed.
    pub(super) span_ms: i64,
    pub(super) has_inclusive_end: bool,
    /// Source nodes of this sub-topology.
    pub(super) sources: BTreeSet<usize>,
    /// Nodes of this sub-topology that hold records back.
    pub(super) delaying_nodes: BTreeSet<usize>,
    /// Whether the node is the source at which a cycle of an exact topology returns. It counts as an ordinary input.
    pub(crate) closes_cycle: bool,
    /// The other source nodes, of any sub-topology, whose topics the application writes itself.
    pub(crate) self_written_sources: BTreeSet<usize>,
}

/// Returns the flow into each node. A node comes after its parents, the sinks of its internal topic and the writers of
/// its stores.
pub(crate) fn derive(writer: &TopologyWriter) -> Vec<Flow> {
    let nodes = &writer.nodes;
    let known = vec![None; nodes.len()];
    let (mut times, mut flows) = (
        Times {
            nodes,
            known,
            is_exact: writer.event_time.exact,
        },
        Vec::<Flow>::new(),
    );
    for (index, node) in nodes.iter().enumerate() {
        let mut flow = Flow {
            time: times.flow_into(index),
            has_history: node.source_topics().iter().any(|topic| writer.history.covers(topic)),
            ..Flow::default()
        };
        // A clock lags so that the held results of a cycle are not late. A deadline has no such reason, and with a lag
        // it would follow later input.
        if writer.has_deadlines(node) && timing(node).is_none() {
            flow.time.lag_ms = flow.time.direct_lag_ms;
        }
        for parent in parents(nodes, index) {
            let (from, operator) = (&flows[parent], &nodes[parent].operator);
            flow.repartitions.extend(&from.repartitions);
            flow.calls.extend(&from.calls);
            flow.calls.extend(async_settings(&nodes[parent]).map(|_| parent));
            flow.has_history |= from.has_history;
            flow.unsettled_updates.extend(&from.unsettled_updates);
            flow.unsettled_records.extend(&from.unsettled_records);
            // A stream that immediately becomes a table again keeps only the last update.
            if operator.output == Output::Stream && node.operator.output != Output::Table {
                flow.unsettled_records.extend(&from.unsettled_updates);
            }
            if node.topic_kind().is_none() {
                let expires = timing(&nodes[parent]).is_some_and(|timing| matches!(timing.span, Span::Windows { .. }));
                flow.has_expiring_rows |= expires || (from.has_expiring_rows && operator.output != Output::Stream);
                flow.inputs.extend(&from.inputs);
            }
        }
        let owners = node.stores.iter().filter_map(|store| store_owner(nodes, store));
        for owner in owners.filter(|owner| *owner != index) {
            flow.repartitions.extend(&flows[owner].repartitions);
        }
        if let Some(kind) = node.topic_kind() {
            flow.inputs.insert(index);
            flow.repartitions.extend((kind != TopicKind::External).then_some(index));
            flow.unsettled_updates
                .extend(matches!(kind, TopicKind::Responses { .. }).then_some(index));
        }
        flows.push(flow);
    }
    flows
}

/// Whether the records of a source cause further records in its topic. If that cycle has several of the user's topics,
/// it returns at the one that is declared first. The others could be repartition topics.
fn closes_cycle(nodes: &Nodes, source: usize) -> bool {
    let is_external = |n: usize| nodes[n].topic_kind() == Some(TopicKind::External);
    let next = |n: usize| match nodes[n].sink_topic() {
        Some(topic) => topic_readers(nodes, topic)
            .filter(|n| *n >= source || !is_external(*n))
            .collect(),
        None => dependents(nodes, n),
    };
    is_external(source) && reachable(source, next).contains(&source)
}

/// Time also passes through the output topics that the application reads, so it is derived on demand.
struct Times<'a> {
    nodes: &'a Nodes,
    known: Vec<Option<EventTimeFlow>>,
    is_exact: bool,
}

impl Times<'_> {
    fn flow_into(&mut self, index: usize) -> EventTimeFlow {
        if let Some(known) = &self.known[index] {
            return known.clone();
        }
        let (nodes, mut flow) = (self.nodes, EventTimeFlow::default());
        let node = &nodes[index];
        let is_source = matches!(node.kind, NodeKind::Source { .. });
        let upstream: Vec<usize> = if is_source {
            flow.closes_cycle = self.is_exact && closes_cycle(nodes, index);
            // Store a provisional flow first. If this topic is part of a cycle, the recursion then ends here.
            self.known[index] = Some(EventTimeFlow {
                sources: [index].into(),
                self_written_sources: (!flow.closes_cycle).then_some(index).into_iter().into_set(),
                ..EventTimeFlow::default()
            });
            let writers = node
                .source_topics()
                .iter()
                .flat_map(|topic| topic_writers(nodes, topic));
            Vec::from_iter(writers.into_set())
        } else {
            let parents = clock_users(nodes, index).flat_map(|part| nodes[part].parents.clone());
            parents.filter(|parent| *parent < index).collect()
        };
        for from in upstream {
            let from = self.flow_out_of(from);
            flow.lag_ms = flow.lag_ms.max(from.lag_ms);
            flow.direct_lag_ms = flow.direct_lag_ms.max(from.direct_lag_ms);
            flow.backdated_ms = flow.backdated_ms.max(from.backdated_ms);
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
        if flow.closes_cycle {
            flow.self_written_sources.clear();
            flow.direct_lag_ms = 0;
        }
        flow.sources.extend(is_source.then_some(index));
        self.known[index] = Some(flow.clone());
        flow
    }

    fn flow_out_of(&mut self, index: usize) -> EventTimeFlow {
        let mut flow = self.flow_into(index);
        if let Time::Hold(Some(hold_ms)) = self.nodes[index].operator.time {
            flow.lag_ms = flow.lag_ms.saturating_add(hold_ms);
            flow.direct_lag_ms = flow.direct_lag_ms.saturating_add(hold_ms);
        }
        if let Some(timing) = timing(&self.nodes[index]) {
            let span_ms = timing.span.ms().unwrap_or(flow.span_ms);
            if timing.span.has_windows() {
                (flow.windows, flow.span_ms, flow.has_inclusive_end) =
                    ([index].into(), span_ms, timing.span.has_inclusive_end());
            }
            if timing.holds {
                flow.lag_ms = flow.lag_ms.saturating_add(span_ms);
                flow.direct_lag_ms = flow.lag_ms;
                flow.delaying_nodes.insert(index);
                // A final result is within the hold, whatever the timestamps of the updates before it were.
                if !matches!(timing.span, Span::Fixed(_)) {
                    flow.backdated_ms = 0;
                }
            } else if self.is_exact {
                flow.backdated_ms = flow.backdated_ms.saturating_add(timing.backdates_ms);
            }
        }
        flow
    }
}
