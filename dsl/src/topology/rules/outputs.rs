//! Checks that the records of a key reach an output topic in a defined order.
use std::collections::BTreeSet;

use super::Plan;
use crate::{
    engine::exact::RefusedTopic,
    ordered::IntoOrdered,
    topology::{
        Hazard, Risk, TopicKind, TopicRef,
        node::{ancestors, async_settings, is_internal, parents, parents_in_task, same_topic},
    },
};

/// `merge` takes two streams of one type.
const BEFORE_MERGE: &str = "if their key or value types differ, first map both to one type, such as `Vec<u8>`";

type Inputs = BTreeSet<Result<usize, usize>>;

/// Returns the lane of each input, or its node if it needs no lane. A foreign-key join defines only its final table.
fn inputs(plan: &Plan<'_>, sink: usize) -> Inputs {
    lanes_of(plan, plan.flows[sink].inputs.iter().copied())
}

fn lanes_of(plan: &Plan<'_>, sources: impl IntoIterator<Item = usize>) -> Inputs {
    let sources = sources
        .into_iter()
        .filter(|n| !plan.nodes[*n].topic_kind().is_some_and(TopicKind::is_round_trip));
    sources
        .filter(|n| !plan.nodes[*n].source_topics().is_empty())
        .map(|n| plan.lanes[n].ok_or(n))
        .into_set()
}

/// Returns the sources that a node would have without the topics that `search.rs` adds.
fn declared_sources(plan: &Plan<'_>, index: usize) -> BTreeSet<usize> {
    let declared = |source: &usize| {
        let senders = match plan.nodes[*source].topic_kind() {
            Some(TopicKind::Returns) => parents_in_task(plan.nodes, *source),
            Some(TopicKind::DirectBranch | TopicKind::SharedOutput) => parents(plan.nodes, *source),
            _ => return vec![*source],
        };
        senders.into_iter().flat_map(|n| declared_sources(plan, n)).collect()
    };
    plan.flows[index].inputs.iter().flat_map(declared).into_set()
}

/// Whether the program itself gives two sinks inputs that do not wait for each other.
fn are_in_other_tasks(plan: &Plan<'_>, a: usize, b: usize) -> bool {
    let declared = |sink: usize| lanes_of(plan, declared_sources(plan, sink));
    inputs(plan, a) != inputs(plan, b) && declared(a) != declared(b)
}

fn calls(plan: &Plan<'_>, sink: usize) -> impl Iterator<Item = usize> {
    (ancestors(plan.nodes, sink).into_iter()).filter(|n| async_settings(&plan.nodes[*n]).is_some())
}

/// Unlike [`inputs`], includes the responses of foreign-key joins.
fn all_lanes(plan: &Plan<'_>, sink: usize) -> BTreeSet<Option<usize>> {
    plan.flows[sink].inputs.iter().map(|n| plan.lanes[*n]).into_set()
}

/// Checks whether records reach the topic of a sink from inputs that do not wait for each other.
pub(super) fn unordered(plan: &Plan<'_>, sink: usize) -> Option<Hazard> {
    let nodes = plan.nodes;
    if !plan.writer.is_output(&nodes[sink]) {
        return None;
    }
    let (topic, own) = (nodes[sink].sink_topic(), inputs(plan, sink));
    let first = same_topic(nodes, sink).next()?;
    let cause = if own.len() > 1 {
        "an input meets records derived from itself; call repartition() on the direct branch"
    } else if own == inputs(plan, first) {
        return overtaken(plan, sink, first);
    } else if topic.is_some() {
        "an earlier `to` writes it from other tasks; use `first.merge(&second).to(..)`"
    } else {
        "an earlier `to_dynamic` may write it from other tasks; use `first.merge(&second).to_dynamic(..)`"
    };
    let name = topic.map_or_else(|| "that it chooses".into(), |topic| topic.name().clone());
    let text = format!("the records of a key can reach the topic {name} in any order, because {cause}");
    Some(if own.len() > 1 {
        Hazard::if_exact(&nodes[sink].name, text).of_race()
    } else {
        Hazard::if_exact(&nodes[sink].name, format!("{text}; {BEFORE_MERGE}")).unless_accepted(Risk::OutputOrder)
    })
}

/// Checks whether the records of two sinks of one topic wait for different async calls or foreign-key joins.
fn overtaken(plan: &Plan<'_>, sink: usize, first: usize) -> Option<Hazard> {
    let name = &plan.nodes[sink].name;
    let (risk, cause) = match plan.writer.event_time.exact {
        true if !calls(plan, sink).eq(calls(plan, first)) => (
            Risk::Reordering,
            "only some wait for an async call; use CallOrder::Input and `to` with one key type, or merge first and call \
             afterwards",
        ),
        true if all_lanes(plan, sink) != all_lanes(plan, first) => (
            Risk::IntermediateResults,
            "they wait for different foreign-key joins; merge the streams first",
        ),
        _ => return None,
    };
    let text =
        format!("the records of {name} and of an earlier sink can reach one topic in any order, because {cause}");
    Some(Hazard::new(name, text).minor_if(true).unless_accepted(risk))
}

/// Returns the risk and the cause if the records of a dynamic sink and of a `to` in the same tasks can overtake each other.
///
/// This is no hazard, because the sink may never choose that topic.
fn overtaken_by_choice(plan: &Plan<'_>, sink: usize, other: usize) -> Option<(Risk, &'static str)> {
    let is_unobserved = |source: &usize| !plan.nodes[*source].topic_kind().is_some_and(TopicKind::is_observed);
    let skips_updates = plan.flows[other].unsettled_records.iter().any(is_unobserved);
    if inputs(plan, sink) != inputs(plan, other) {
        Some((Risk::OutputOrder, "a topic that exact() adds"))
    } else if !calls(plan, sink).eq(calls(plan, other)) {
        Some((Risk::Reordering, "an async call"))
    } else if all_lanes(plan, sink) != all_lanes(plan, other) || skips_updates {
        Some((Risk::IntermediateResults, "a foreign-key join"))
    } else {
        None
    }
}

/// Returns the topics that a dynamic sink must not choose, because `build()` would refuse them in `to`, or add a topic.
pub(crate) fn refused_topics(plan: &Plan<'_>) -> Vec<RefusedTopic> {
    let (writer, nodes, mut refused) = (plan.writer, plan.nodes, Vec::new());
    for sink in (0..nodes.len()).filter(|n| nodes[*n].is_dynamic_sink()) {
        let mut refuse = |topic: &TopicRef, risk: Risk, cause: &str| {
            if !is_internal(topic) && !writer.accepted.contains(&risk) {
                let (name, topic) = (writer.name_with_location(sink), topic.name().clone());
                let message = risk.offer(&format!("{name} has chosen the topic {topic}, which {cause}"));
                refused.push(RefusedTopic {
                    sink: nodes[sink].name.clone(),
                    topic,
                    message,
                });
            }
        };
        for topic in nodes.iter().flat_map(|node| node.source_topics()) {
            refuse(
                topic,
                Risk::Feedback,
                "the topology reads, but only repartition topics are ordered; use repartition() instead",
            );
        }
        let outputs = (0..nodes.len()).filter(|n| writer.is_output(&nodes[*n]));
        for (other, topic) in outputs.filter_map(|n| Some((n, nodes[n].sink_topic()?))) {
            if are_in_other_tasks(plan, other, sink) {
                let cause = format!(
                    "a `to` writes from other tasks, in any order; use `first.merge(&second).to_dynamic(..)`; {BEFORE_MERGE}"
                );
                refuse(topic, Risk::OutputOrder, &cause);
            } else if let Some((risk, delay)) = overtaken_by_choice(plan, sink, other) {
                let cause = format!(
                    "{} writes too, so their records can arrive in any order because of {delay}; filter the records for that \
                     topic and write them with `to`",
                    writer.name_with_location(other)
                );
                refuse(topic, risk, &cause);
            }
        }
    }
    refused
}

/// Checks whether state or the order of output depends on a custom partitioner.
pub(super) fn custom_partitioner(plan: &Plan<'_>, source: usize) -> Option<Hazard> {
    let (nodes, mut reached) = (plan.nodes, plan.reached_by(|flow| flow.inputs.contains(&source)));
    let needs_whole_keys = |n: usize| nodes[n].has_state() || plan.writer.is_output(&nodes[n]);
    let text = "its partitioner may split the records of a key, or separate them from the rows that they join; remove `.partitioner(..)`";
    (nodes[source].topic_kind() == Some(TopicKind::CustomPartitioner) && reached.any(needs_whole_keys))
        .then(|| Hazard::if_exact(&nodes[source].name, text).unless_accepted(Risk::CustomPartitioner))
}
