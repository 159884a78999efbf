//! Finds the operators that miss the history of a warm start.
use super::Plan;
use crate::topology::{
    Hazard, Risk,
    node::{reachable_from, store_owner, topic_readers, with_upstream},
    operator::History,
};

/// Checks whether an operator joins its history with a side that has none.
pub(super) fn joined_without(plan: &Plan<'_>, index: usize) -> Option<Hazard> {
    let (nodes, own) = (plan.nodes, &plan.nodes[index]);
    let name = plan.flows[index]
        .has_history
        .then(|| plan.writer.name_with_location(index))?;
    let lacks_history = |owner: &usize| {
        // The parts of a cogroup only add to their store, and a global table is loaded first.
        let is_cogroup = own.stores == nodes[*owner].stores && own.children == nodes[*owner].children;
        let is_global = plan.flows[*owner].inputs.iter().any(|n| nodes[*n].is_global_source());
        let mut topics = with_upstream(nodes, *owner)
            .into_iter()
            .flat_map(|n| nodes[n].source_topics());
        let has_snapshot = topics.any(|topic| plan.order.timing(topic).is_some_and(|own| own.snapshot_ms.is_some()));
        !plan.flows[*owner].has_history && !has_snapshot && !is_cogroup && !is_global && !own.stores_replies()
    };
    let mut owners = own.stores.iter().filter_map(|store| store_owner(nodes, store));
    let text = match own.operator.history {
        History::DropsOld => format!(
            "{name} drops the history from before the first version of its table; use left_join_global to keep those records"
        ),
        _ => format!(
            "{name} joins history with {}, which has none, so records from before the start of that topic find no match; read \
             that topic with history_before too, or a table with snapshot_until",
            plan.writer.name_with_location(owners.find(lacks_history)?)
        ),
    };
    Some(Hazard::new(&own.name, text).unless_accepted(Risk::MissingHistory))
}

/// Checks whether an operator skips history that a downstream store needs.
pub(super) fn skipped(plan: &Plan<'_>, index: usize) -> Option<Hazard> {
    let (writer, nodes, own) = (plan.writer, plan.nodes, &plan.nodes[index]);
    if !plan.flows[index].has_history || own.operator.history != History::Skips {
        return None;
    }
    let (first, remedy) = match own.is_sink() {
        true => (
            topic_readers(nodes, own.sink_topic()?).next()?,
            "use repartition() instead of writing and reading a topic",
        ),
        false => (
            index,
            "opt in with Async::with_history(), or make the call after the store",
        ),
    };
    let downstream = reachable_from(nodes, first).into_iter().chain([first]);
    let needs_history = |n: &usize| nodes[*n].has_state() && !writer.request_plan.reply_nodes.contains(&nodes[*n].name);
    let [name, without] = [index, downstream.filter(needs_history).min()?].map(|n| writer.name_with_location(n));
    let text = format!("{name} skips history, so {without} starts without it; {remedy}");
    Some(Hazard::new(&own.name, text).unless_accepted(Risk::MissingHistory))
}
