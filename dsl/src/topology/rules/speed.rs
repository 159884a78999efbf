//! Finds operators whose results can depend on the relative speed of tasks: one hazard for each cause.
use std::collections::BTreeSet;

use millstream_state::StoreKind;

use super::Plan;
use crate::topology::{
    Hazard, Risk, TopicKind,
    node::{clock_users, store_owner, timing},
    operator::{Order, Span, Updates},
};

/// Without ordering, the tasks that write a repartition topic race each other.
pub(super) fn unordered_topics(plan: &Plan<'_>) -> Option<Hazard> {
    let (mut topics, mut affected) = (Vec::new(), BTreeSet::new());
    for (index, node) in plan.nodes.iter().enumerate() {
        if !plan.writer.event_time.ordered && node.topic_kind().is_some_and(|kind| !kind.is_round_trip()) {
            let operators = order_sensitive_after(plan, index);
            let topic = node.source_topics().pop().filter(|_| !operators.is_empty());
            topics.extend(topic.map(|topic| topic.name().to_string()));
            affected.extend(operators);
        }
    }
    let text = format!(
        "with several threads or instances, the results of {} can depend on processing speed, because records \
         arrive through {} in any order; add `builder.event_time(EventTime::ordered());`",
        names(plan, &affected)?,
        topics.join(", ")
    );
    Some(Hazard::new(&"event_time".into(), text))
}

/// Checks the operators downstream of a source for which only the last update of each key is defined.
pub(super) fn unsettled_updates(plan: &Plan<'_>, source: usize) -> Option<Hazard> {
    let nodes = plan.nodes;
    nodes[source]
        .topic_kind()
        .filter(|kind| *kind == TopicKind::Responses)?;
    let mut operators = order_sensitive_after(plan, source);
    let is_tolerated = |n: usize| nodes[n].operator.updates == Updates::Observed && !nodes[n].has_state();
    let reached = plan.reached_by(|flow| plan.writer.event_time.exact && flow.unsettled_records.contains(&source));
    operators.extend(reached.filter(|n| nodes[*n].observes_updates() && !is_tolerated(*n)));
    let child = |n: usize| nodes[n].children.first().copied().unwrap_or(n);
    let text = format!(
        "the results of {} can depend on processing speed, because only the final table is defined after the \
         foreign-key join {}, not its updates or their times; to enrich a stream, use \
         `stream.select_key(foreign_key).join(&table, ..)` with EventTime::ordered() instead",
        names(plan, &operators)?,
        // The source of the responses feeds the resolver, which feeds the node of the join result.
        plan.writer.name_with_location(child(child(source)))
    );
    Some(Hazard::new(&nodes[source].name, text).unless_accepted(Risk::IntermediateResults))
}

/// Returns the order-sensitive operators that an internal topic affects. The nodes that share a clock count as one.
fn order_sensitive_after(plan: &Plan<'_>, source: usize) -> BTreeSet<usize> {
    let affected = plan.reached_by(|flow| flow.repartitions.contains(&source));
    let sensitive = affected.filter(|n| is_order_sensitive(plan, *n));
    sensitive.filter_map(|n| clock_users(plan.nodes, n).next()).collect()
}

fn is_order_sensitive(plan: &Plan<'_>, index: usize) -> bool {
    let node = &plan.nodes[index];
    let observes_order = node.operator.order == Order::Input;
    // No record can be late for a window that never closes.
    let has_clock = timing(node).is_some_and(|timing| timing.span != Span::UnlimitedWindows);
    let mut stores = plan.writer.stores.iter().filter(|store| node.uses(store));
    stores.any(|store| match store.spec.kind {
        // A suppression buffer only delays the updates of a table.
        StoreKind::Suppress => false,
        _ if store_owner(plan.nodes, &store.spec.name) != Some(index) => has_clock || observes_order,
        StoreKind::Window { .. } | StoreKind::Session { .. } => has_clock || observes_order,
        _ => has_clock || store.timer_keys.is_some() || store.ttl.is_some_and(|ttl| !ttl.by_wall_clock),
    })
}

/// Lists the operators, or returns `None` if there is none.
fn names(plan: &Plan<'_>, operators: &BTreeSet<usize>) -> Option<String> {
    let names = Vec::from_iter(operators.iter().map(|n| plan.writer.name_with_location(*n)));
    (!names.is_empty()).then(|| names.join(", "))
}
