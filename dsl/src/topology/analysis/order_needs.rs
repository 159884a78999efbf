//! Derives how far the records of each source may be behind their partition before a result changes.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use millstream_state::StoreKind;

use crate::{
    engine::disorder::OrderNeed,
    topology::{
        Builder, Risk, StoreBuilder, TopicKind, TopicRef, TopologyWriter, Violation, ViolationKind,
        node::{Node, children, dependents, reachable, reachable_from, store_owner, timing, with_reachable},
        operator::{Order, Output, Requests, Span, Updates},
    },
    window::whole_millis,
};

/// Returns the need of each source topic whose order matters. The topics of one source share it.
pub(super) fn find(writer: &TopologyWriter) -> Vec<(TopicRef, Arc<OrderNeed>)> {
    let mut needs = Vec::new();
    for (index, node) in writer.nodes.iter().enumerate() {
        if node.topic_kind() == Some(TopicKind::External)
            && !node.is_global_source()
            && let Some(need) = need_of(writer, index).map(Arc::new)
        {
            needs.extend(node.source_topics().iter().map(|topic| (topic.clone(), need.clone())));
        }
    }
    needs
}

/// Rejects each source with a time of its own whose order matters, if nothing states how late its records can be.
pub(crate) fn unstated_bounds(builder: &Builder, writer: &TopologyWriter) -> impl Iterator<Item = Violation> {
    writer.nodes.iter().enumerate().filter_map(|(source, node)| {
        let topic = node.source_topics().first()?.name();
        let place = builder.own_times.get(&node.name)?;
        if writer.sort_bounds.contains_key(topic) {
            return None;
        }
        let (operator, is_by_key) = first_without_grace(writer, source)?;
        let mut text = format!(
            "the records of `{topic}` have a time of their own, so they can arrive out of order, which changes the results of {}; \
             state how late they can be with `.sort_within(seconds(5))`, or with `.sort_within(seconds(0))` to process each \
             partition as it is, {place}",
            writer.name_with_location(operator)
        );
        if is_by_key {
            text += "; or add `builder.accept(Risk::ArrivalOrder);` if the last row of a key in its partition is the right one for \
                     every table, and every function of `reduce` and `aggregate` is commutative";
        }
        let site = writer.sites.get(&node.name).copied().unwrap_or_default();
        Some(site.to_violation(ViolationKind::Topology, &node.name, text))
    })
}

/// Returns whether a record of the node waits alone if it is ahead of its neighbours.
pub(super) fn holds_fast_records(writer: &TopologyWriter, source: usize) -> bool {
    let node = &writer.nodes[source];
    let topic = (node.source_topics().first()).filter(|_| node.topic_kind() == Some(TopicKind::External));
    let has_own_time = |topic: &&TopicRef| writer.timings.get(topic.name()).is_some_and(|own| own.has_own_time);
    let Some(topic) = topic.filter(|topic| writer.event_time.exact && has_own_time(topic)) else {
        return false;
    };
    let reached = reached_from(writer, source);
    // With that risk, the last row of a key in an unsorted partition is the right one, whatever its time.
    let is_table = |n: &usize| writer.nodes[*n].operator.updates != Updates::Every && may_depend_on_order(writer, *n);
    let keeps_order = writer.accepted.contains(&Risk::ArrivalOrder)
        && !writer.sort_bounds.contains_key(topic.name())
        && reached.iter().any(is_table);
    !keeps_order && !reads_requests(writer, &reached)
}

/// Returns the stores that depend on the order of a source, each with how far a record may be behind.
pub(super) fn tolerances_ms(writer: &TopologyWriter, source: usize) -> BTreeMap<Arc<str>, i64> {
    let (reached, mut found) = (reached_from(writer, source), BTreeMap::new());
    for &index in &reached {
        let node = &writer.nodes[index];
        let by_key = needs_order_by_key(writer, index, &reached).then_some(0);
        for (store, ms) in node
            .stores
            .iter()
            .zip(by_key.or(tolerance_ms(writer, node, &reached)).into_iter().cycle())
        {
            let known = found.entry(store.clone()).or_insert(ms);
            *known = ms.min(*known);
        }
    }
    found
}

/// Returns an operator that tolerates no disorder of the source, and whether only the order within a key matters to any.
fn first_without_grace(writer: &TopologyWriter, source: usize) -> Option<(usize, bool)> {
    let nodes = &writer.nodes;
    // A grace period of zero covers only its own operator, which passes on any disorder within an open window.
    let expects_order = |node: &Node| timing(node).is_some_and(|timing| timing.states_grace && timing.grace_ms == 0);
    let reached = reached_from(writer, source);
    if reads_requests(writer, &reached) {
        return None;
    }
    let mut open = reached.iter().copied().filter(|n| !expects_order(&nodes[*n]));
    let certain = open
        .clone()
        .find(|n| tolerance_ms(writer, &nodes[*n], &reached) == Some(0));
    let by_key = open.find(|n| needs_order_by_key(writer, *n, &reached));
    certain.map(|n| (n, false)).or(by_key.map(|n| (n, true)))
}

/// Returns the nodes that the order of a source can affect.
fn reached_from(writer: &TopologyWriter, source: usize) -> BTreeSet<usize> {
    let nodes = &writer.nodes;
    reachable(source, |n| match restores_order(&nodes[n]) {
        true => Vec::new(),
        false => [children(nodes, n), dependents(nodes, n)].concat(),
    })
}

fn reads_requests(writer: &TopologyWriter, reached: &BTreeSet<usize>) -> bool {
    (reached.iter()).any(|n| writer.nodes[*n].operator.requests == Requests::Admits)
}

fn needs_order_by_key(writer: &TopologyWriter, index: usize, reached: &BTreeSet<usize>) -> bool {
    writer.event_time.exact
        && !writer.accepted.contains(&Risk::ArrivalOrder)
        && (may_depend_on_order(writer, index) || passes_disorder_on(writer, index, reached))
}

fn need_of(writer: &TopologyWriter, source: usize) -> Option<OrderNeed> {
    let (nodes, reached) = (&writer.nodes, reached_from(writer, source));
    let tolerance = |n: &usize| Some((tolerance_ms(writer, &nodes[*n], &reached)?, *n));
    let certain = reached.iter().filter_map(tolerance).min();
    let checks_keys = certain.is_none_or(|(ms, _)| ms > 0);
    let by_key = (reached.iter()).find(|n| checks_keys && needs_order_by_key(writer, **n, &reached));
    let topics = nodes[source].source_topics();
    let bound = writer.sort_bounds.get(topics.first()?.name());
    // If no operator needs the order of a sorted source, its output does.
    let output = reached.last().filter(|_| bound.is_some()).map(|n| (0, *n));
    let (tolerance_ms, operator) = by_key.map(|n| (0, *n)).or(certain).or(output)?;
    let names = Vec::from_iter(topics.iter().map(|topic| format!("`{}`", topic.name())));
    let site = writer.sites.get(&nodes[source].name).copied().unwrap_or_default();
    let options = writer.timings.get(topics.first()?.name());
    Some(OrderNeed {
        source: site.append_location(names.join(", ")),
        operator: writer.name_with_location(operator),
        tolerance_ms,
        is_by_key: by_key.is_some(),
        sorted_within_ms: bound.copied().map(whole_millis),
        written_by: options.and_then(|options| options.written_by.clone()),
        reads_requests: reads_requests(writer, &reached),
        is_ordered: writer.event_time.ordered,
        is_table: writer.history.journal.tables.contains(topics.first()?.name()),
        has_own_time: options.is_some_and(|options| options.has_own_time),
    })
}

/// Whether the node emits only when its clock releases a result. The order of its input then has no effect downstream.
fn restores_order(node: &Node) -> bool {
    // The other operators with a fixed span forward some results immediately, or choose among their input by its order.
    timing(node).is_some_and(|timing| {
        timing.holds && (node.operator.order == Order::Input || !matches!(timing.span, Span::Fixed(_)))
    })
}

/// Whether the node is a table whose rows are right in any order, but whose updates are used as a stream. A versioned table
/// then emits a stale row last, and a count gives an update the timestamp of a later record, which selects another window.
fn passes_disorder_on(writer: &TopologyWriter, index: usize, reached: &BTreeSet<usize>) -> bool {
    let nodes = &writer.nodes;
    let is_owned = |store: &&StoreBuilder| store_owner(nodes, &store.spec.name) == Some(index);
    let Some(store) = writer.stores_of(&nodes[index]).find(is_owned) else {
        return false;
    };
    let is_stream = |n: &usize| reached.contains(n) && nodes[*n].operator.output == Output::Stream;
    let streams = Vec::from_iter(reachable_from(nodes, index).into_iter().filter(is_stream));
    if matches!(store.spec.kind, StoreKind::Versioned { .. }) {
        return !streams.is_empty();
    }
    let next = Vec::from_iter(streams.into_iter().flat_map(|n| children(nodes, n)));
    (with_reachable(next, |n| children(nodes, n)).iter()).any(|n| timing(&nodes[*n]).is_some())
}

/// Whether the node is a table or an aggregation whose results can depend on the order within a key.
fn may_depend_on_order(writer: &TopologyWriter, index: usize) -> bool {
    let (nodes, node) = (&writer.nodes, &writer.nodes[index]);
    if node.operator.order != Order::Key {
        return false;
    }
    match writer.stores_of(node).next() {
        // A versioned table puts its rows in order itself, but not the calls of a function.
        Some(store) => {
            !matches!(store.spec.kind, StoreKind::Versioned { .. }) || node.operator.updates == Updates::Every
        }
        // A table that is stored only after `to_stream`, or never, is no more than its records.
        None => {
            let next = |n: usize| match nodes[n].operator.output {
                Output::Stream => Vec::new(),
                _ => nodes[n].children.clone(),
            };
            reachable(index, next).iter().any(|n| nodes[*n].has_state())
        }
    }
}

/// Returns `None` if no order is known to change the final results of the node. The source has `reached` these nodes.
fn tolerance_ms(writer: &TopologyWriter, node: &Node, reached: &BTreeSet<usize>) -> Option<i64> {
    let is_reached = |store: &str| store_owner(&writer.nodes, store).is_some_and(|owner| reached.contains(&owner));
    if node.stores.is_empty() || node.stores_replies() {
        return None;
    }
    if let Some(timing) = timing(node) {
        return Some(timing.grace_ms);
    }
    if node.operator.order != Order::Input {
        return writer.has_deadlines(node).then_some(0);
    }
    // A join finds the row at a record's time in the history of a versioned table. Only the table's own rows must not be late.
    let history_ms = writer.stores_of(node).map(|store| match store.spec.kind {
        StoreKind::Versioned {
            history_retention_ms, ..
        } if !is_reached(&store.spec.name) => history_retention_ms,
        _ => 0,
    });
    history_ms.min()
}
