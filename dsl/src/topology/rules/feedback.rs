//! Finds the inputs that depend on the topology's own results.
use super::{Plan, stores::global_reader};
use crate::topology::{
    Hazard, Risk, StoreBuilder, TopicRef,
    analysis::ordering::Conflict,
    node::{is_internal, topic_writers},
};

pub(super) fn unordered_store(Conflict { store, topics, feeder }: &Conflict) -> Hazard {
    let text = format!(
        "records of {} and {} meet in the store {store}, but one input depends on the other and cannot wait for it, so \
         results may differ on a backlog; call repartition() on the branch that reaches the store directly from {}, which \
         for a table is `.to_stream().repartition().to_table_opt()`",
        topics[0].name(),
        topics[1].name(),
        feeder.as_ref().unwrap_or(&topics[0]).name()
    );
    Hazard::new(store, text).of_race()
}

/// Checks whether the topology itself writes a topic of `source`.
pub(super) fn own_output(plan: &Plan<'_>, index: usize, topic: &TopicRef) -> Option<Hazard> {
    let (writer, nodes, name) = (plan.writer, plan.nodes, topic.name());
    let source = &nodes[index];
    let is_written = topic_writers(nodes, topic).next().is_some();
    if !writer.event_time.ordered || is_internal(topic) || !is_written {
        return None;
    }
    let is_filled = |store: &&StoreBuilder| store.source_changelog.as_ref() == Some(name);
    let text = if let Some(store) = writer.global_stores.iter().find(is_filled) {
        format!(
            "the topology fills its own global table from the topic {name}, and {} does not wait for those rows, so results \
             differ on a backlog; use `stream.select_key(..).join(&table, ..)` instead",
            global_reader(nodes, store)?.name
        )
    } else if plan.flows[index].time.closes_cycle {
        format!(
            "the topology writes its input topic {name}, and the clock does not wait for those records, so on a backlog they \
             are processed after later input, after timers have fired and rows have expired, and are late for windows that \
             have closed; all other records keep their order and the clock"
        )
    } else if writer.event_time.exact {
        format!(
            "the topology writes and reads the topic {name}, but only repartition topics are ordered, so its records can be \
             out of order, and timers and windows downstream wait for records of their own partition; use repartition() instead"
        )
    } else if plan.order.sources.contains(topic) {
        format!(
            "the topology writes and reads the topic {name}, but only repartition topics are ordered; use repartition() instead"
        )
    } else {
        return None;
    };
    Some(Hazard::new(&source.name, text).unless_accepted(Risk::Feedback))
}
