//! Finds operators whose results can depend on the relative speed of tasks: one hazard for each cause.
use std::collections::BTreeSet;

use millstream_state::StoreKind;

use super::Plan;
use crate::{
    ordered::IntoOrdered,
    topology::{
        Hazard, Risk, TopicKind,
        node::{clock_users, operator_parts, parents, same_topic, store_owner, timing, with_reachable},
        operator::{Order, Span, Updates},
    },
};

/// Without ordering, the tasks that write a repartition topic race each other.
pub(super) fn unordered_topics(plan: &Plan<'_>) -> Option<Hazard> {
    let (mut topics, mut affected) = (Vec::new(), BTreeSet::new());
    for (index, node) in plan.nodes.iter().enumerate() {
        if !plan.writer.event_time.ordered && node.topic_kind().is_some_and(|kind| !kind.is_round_trip()) {
            let operators = order_sensitive_after(plan, index);
            let topic = node.source_topics().last().filter(|_| !operators.is_empty());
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
    let (nodes, is_exact) = (plan.nodes, plan.writer.event_time.exact);
    let Some(TopicKind::Responses { is_observed }) = nodes[source].topic_kind() else {
        return None;
    };
    let mut required = order_sensitive_after(plan, source);
    let reached = plan.reached_by(|flow| is_exact && flow.unsettled_records.contains(&source));
    let mut observers = reached
        .filter(|n| nodes[*n].observes_updates())
        .chain(required.clone())
        .into_set();
    required.extend(
        (observers.iter()).filter(|n| nodes[**n].operator.updates != Updates::Observed || nodes[**n].has_state()),
    );
    // Table operators, and the sinks that share a topic, observe updates too.
    let has_other_writers = |n: usize| nodes[n].sink_topic().is_some() && same_topic(nodes, n).count() > 1;
    let reached = plan.reached_by(|flow| is_exact && flow.repartitions.contains(&source));
    observers.extend(reached.filter(|n| {
        nodes[*n].operator.updates != Updates::Last
            || (plan.flows[*n].unsettled_records.contains(&source) && has_other_writers(*n))
    }));
    let names = names(plan, &observers)?;
    let child = |n: usize| nodes[n].children.first().copied().unwrap_or(n);
    // The source of the responses feeds the resolver, which feeds the node of the join result.
    let join = plan.writer.name_with_location(child(child(source)));
    let (cause, delay) = if is_observed {
        let (own, other) = race(plan, source, &observers)?;
        let cause = format!(
            "the records of {} cannot wait for the foreign-key join {join}, whose results they meet; call repartition() \
             on the branch that meets them directly, or use `.to_stream().repartition().to_table_opt()` for a table",
            nodes[other].source_topics().first()?.name()
        );
        (cause, own)
    } else {
        let cause = format!(
            "only the final table is defined after the foreign-key join {join}, not its updates or their times; to enrich \
             a stream, use `stream.select_key(foreign_key).join(&table, ..)` with EventTime::ordered() instead"
        );
        (cause, source)
    };
    let text = format!("the results of {names} can depend on processing speed, because {cause}");
    let hazard = Hazard::new(&nodes[source].name, text).minor_if(required.is_empty());
    let hazard = hazard.unless_delayed(is_exact.then_some(&nodes[delay].name));
    Some(hazard.unless_accepted(Risk::IntermediateResults))
}

/// Returns the source of a join's subscriptions or `responses`, and a source of another lane that meets it on the way to
/// one of the `observers`.
fn race(plan: &Plan<'_>, responses: usize, observers: &BTreeSet<usize>) -> Option<(usize, usize)> {
    let nodes = plan.nodes;
    let writers = |n: usize| {
        let owners = nodes[n].stores.iter().filter_map(|store| store_owner(nodes, store));
        owners.flat_map(|owner| operator_parts(nodes, owner))
    };
    let causes = |n: usize| parents(nodes, n).into_iter().chain(writers(n)).collect();
    let relevant = with_reachable(Vec::from_iter(observers.iter().copied()), causes);
    let other_input = |own: usize| {
        let reached = relevant.iter().filter(|n| plan.flows[**n].inputs.contains(&own));
        let stores = reached.clone().flat_map(|n| nodes[*n].current_stores()).into_set();
        let users =
            (relevant.iter()).filter(|n| nodes[**n].current_stores().iter().any(|store| stores.contains(store)));
        let mut inputs = reached.chain(users).flat_map(|n| &plan.flows[*n].inputs);
        Some((own, *inputs.find(|n| plan.lanes[**n] != plan.lanes[own])?))
    };
    let inputs = parents(nodes, responses)
        .into_iter()
        .flat_map(|n| &plan.flows[n].inputs);
    // Another join's subscriptions reach this sink only through that join's responses.
    let subscriptions = inputs.filter(|n| matches!(nodes[**n].topic_kind(), Some(TopicKind::Subscriptions { .. })));
    subscriptions.copied().chain([responses]).find_map(other_input)
}

/// Returns the order-sensitive operators that an internal topic affects. The nodes that share a clock count as one.
fn order_sensitive_after(plan: &Plan<'_>, source: usize) -> BTreeSet<usize> {
    let affected = plan.reached_by(|flow| flow.repartitions.contains(&source));
    let sensitive = affected.filter(|n| !plan.nodes[*n].stores.is_empty() && is_order_sensitive(plan, *n));
    sensitive.filter_map(|n| clock_users(plan.nodes, n).next()).into_set()
}

fn is_order_sensitive(plan: &Plan<'_>, index: usize) -> bool {
    let node = &plan.nodes[index];
    let observes_order = node.operator.order == Order::Input;
    // No record can be late for a window that never closes.
    let has_clock = timing(node).is_some_and(|timing| timing.span != Span::UnlimitedWindows);
    let mut stores = plan.writer.stores_of(node);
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
