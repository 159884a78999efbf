//! Decides which operators of an ordered topology follow the clock of their lane, and how far behind it they stay.
//!
//! A *lane* is a group of inputs that are merged in time order; see `ordering.rs`. Its clock is the time that the merge
//! has reached. *Due work* is what time triggers, such as a timer or the final result of a window.
use std::collections::{BTreeMap, BTreeSet};

use millstream_state::StoreKind;

use super::{flow::EventTimeFlow, time_flow::TimeFlow};
use crate::{
    ordered::IntoOrdered,
    topology::{
        Nodes, OrderPlan, Subtopology, TopicRef, TopologyWriter,
        node::{is_window_suppression, operator_parts, reachable_from, store_users, timing},
        operator::{State, Time},
    },
};

/// How time reaches one operator.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeClock {
    /// How long upstream operators delay their results. The operator's time stays this far behind the lane's clock.
    pub(super) lag_ms: i64,
    /// The lane whose clock the operator follows. `None` if the operator has no due work, in which case only its own
    /// records advance its time.
    pub(super) lane: Option<usize>,
}

/// The clocks by node index. An operator without an entry keeps the time rules of an unordered topology.
pub(super) type ClockPlan = BTreeMap<usize, NodeClock>;

fn lanes(nodes: &Nodes, flows: &[EventTimeFlow], order: &OrderPlan, index: usize) -> BTreeSet<usize> {
    let sources = operator_parts(nodes, index).flat_map(|part| &flows[part].sources);
    let topics = sources.flat_map(|source| nodes[*source].source_topics());
    topics.filter_map(|topic| order.lane_of(topic)).into_set()
}

/// Returns the nodes whose records can be arbitrarily far behind the clock.
fn detached_from_clock(
    writer: &TopologyWriter,
    subtopologies: &[Subtopology],
    time: &TimeFlow,
    has_one_lane: impl Fn(usize) -> bool,
) -> BTreeSet<usize> {
    let nodes = &writer.nodes;
    let is_written = |topic: &TopicRef| subtopologies.iter().any(|s| s.sinks.contains(topic));
    let is_own_output = |topic: &TopicRef| matches!(topic, TopicRef::External(_)) && is_written(topic);
    let mut all = BTreeSet::new();
    for (index, node) in nodes.iter().enumerate() {
        // The clock cannot wait for a cycle anyway. Any other topic of the topology may still get all its records.
        let reads_own_output = node.source_topics().iter().any(is_own_output) && !time.flows[index].closes_cycle;
        let is_in_cycle = time.due_work_nodes.contains(&index) && !has_one_lane(index);
        if !(reads_own_output || is_in_cycle || matches!(node.operator.time, Time::Hold(None))) {
            continue;
        }
        all.extend(reachable_from(nodes, index));
        all.extend(is_in_cycle.then_some(index));
    }
    all
}

pub(super) fn plan(
    writer: &TopologyWriter,
    subtopologies: &[Subtopology],
    order: &OrderPlan,
    time: &TimeFlow,
) -> ClockPlan {
    if !writer.event_time.ordered {
        return ClockPlan::new();
    }
    let (flows, due_work_nodes) = (&time.flows, &time.due_work_nodes);
    let lanes: Vec<_> = (0..flows.len())
        .map(|n| lanes(&writer.nodes, flows, order, n))
        .collect();
    let detached_from_clock = detached_from_clock(writer, subtopologies, time, |n| lanes[n].len() == 1);
    let nodes = &writer.nodes;
    let clock = |index: usize| {
        let has_due_work = operator_parts(nodes, index).any(|part| due_work_nodes.contains(&part));
        // Without due work, the other keys of its task would decide whether a backdated result is late.
        let backdated_ms = |flow: &EventTimeFlow| if has_due_work { 0 } else { flow.backdated_ms };
        let lags =
            operator_parts(nodes, index).map(|part| flows[part].lag_ms.saturating_add(backdated_ms(&flows[part])));
        let lag_ms = lags.max()?;
        // `suppress` waits for the window end. Sliding and session windows include their end, so it waits 1 ms more.
        let inclusive_end = i64::from(is_window_suppression(&nodes[index]) && flows[index].has_inclusive_end);
        let clock = NodeClock {
            lag_ms: lag_ms.saturating_add(inclusive_end),
            lane: lanes[index].first().copied().filter(|_| has_due_work),
        };
        // Without due work, an operator needs no clock to stay behind the holds that are known.
        let is_attached = operator_parts(nodes, index).all(|part| !detached_from_clock.contains(&part));
        (is_attached || (writer.event_time.exact && !has_due_work && lag_ms > 0)).then_some((index, clock))
    };
    (0..nodes.len()).filter_map(clock).into_map()
}

/// Extends retention to cover the rows that an operator can still need.
///
/// A store expires rows by its newest timestamp. If its operator's clock lags, rows would expire too early, so the lag
/// is added to the retention. A small margin is added too. As in Kafka Streams, a store hides a session, a join
/// candidate or a deduplication ID one millisecond before its operator stops needing that row.
///
/// In an exact topology, a closed session is kept for one more gap, so that a record next to it is recognized as late.
///
/// Fingerprints and changelog settings keep the declared retention, so that instances of earlier versions stay compatible.
pub(super) fn extend_retention(nodes: &Nodes, clocks: &ClockPlan, subtopologies: &mut [Subtopology], is_exact: bool) {
    for store in subtopologies.iter_mut().flat_map(|subtopology| &mut subtopology.stores) {
        let keeps_closed_sessions = is_exact && matches!(store.spec.kind, StoreKind::Session { .. });
        // The first user writes the store. The others are readers, or the other side of a join.
        let extra_retention_ms = store_users(nodes, &store.spec.name)
            .enumerate()
            .filter(|(position, n)| *position == 0 || timing(&nodes[*n]).is_some())
            .map(|(_, n)| {
                let margin = match (&nodes[n].operator.state, timing(&nodes[n])) {
                    _ if crate::engine::mutants::is_injected("RetentionHidesOpenRows") => 0,
                    (State::Custom, _) => 0,
                    // Creating a sliding window reads the window that ends 1 ms before the new window starts.
                    (_, Some(timing)) if timing.span.has_inclusive_end() => 2,
                    _ => 1,
                };
                let sessions = timing(&nodes[n]).filter(|_| keeps_closed_sessions);
                let gap_ms = sessions.and_then(|timing| Some(timing.span.ms()? - timing.grace_ms - 1));
                let lag_ms = clocks.get(&n).map_or(0, |clock| clock.lag_ms);
                lag_ms.saturating_add(margin).saturating_add(gap_ms.unwrap_or(0))
            });
        let extra_retention_ms = extra_retention_ms.max();
        if let StoreKind::Window { retention_ms, .. } | StoreKind::Session { retention_ms, .. } = &mut store.spec.kind {
            *retention_ms = retention_ms.saturating_add(extra_retention_ms.unwrap_or(0));
        }
    }
}
