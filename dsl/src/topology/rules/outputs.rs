//! Checks that the records of a key reach an output topic in a defined order.
use std::collections::BTreeSet;

use super::Plan;
use crate::{
    engine::exact::RefusedTopic,
    topology::{
        Hazard, Risk, TopicKind, TopicRef,
        node::{ancestors, async_settings, is_internal, same_topic},
    },
};

/// Returns the lane of each input, or its node if it needs no lane. A foreign-key join defines only its final table.
fn inputs(plan: &Plan<'_>, sink: usize) -> BTreeSet<Result<usize, usize>> {
    let sources = plan.flows[sink].inputs.iter().copied();
    let sources = sources.filter(|n| !plan.nodes[*n].topic_kind().is_some_and(TopicKind::is_round_trip));
    sources
        .filter(|n| !plan.nodes[*n].source_topics().is_empty())
        .map(|n| plan.lanes[n].ok_or(n))
        .collect()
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
    let hazard = Hazard::if_exact(&nodes[sink].name, text);
    Some(if own.len() > 1 {
        hazard.of_race()
    } else {
        hazard.unless_accepted(Risk::OutputOrder)
    })
}

/// Checks whether the records of two sinks of one topic wait for different async calls or foreign-key joins.
fn overtaken(plan: &Plan<'_>, sink: usize, first: usize) -> Option<Hazard> {
    let (nodes, name) = (plan.nodes, &plan.nodes[sink].name);
    let calls = |sink: usize| (ancestors(nodes, sink).into_iter()).filter(|n| async_settings(&nodes[*n]).is_some());
    let lanes = |sink: usize| BTreeSet::from_iter(plan.flows[sink].inputs.iter().map(|n| plan.lanes[*n]));
    let (risk, cause) = match plan.writer.event_time.exact {
        true if !calls(sink).eq(calls(first)) => (
            Risk::Reordering,
            "only some wait for an async call; use CallOrder::Input and `to` with one key type, or merge first and call \
             afterwards",
        ),
        true if lanes(sink) != lanes(first) => (
            Risk::IntermediateResults,
            "they wait for different foreign-key joins; merge the streams first",
        ),
        _ => return None,
    };
    let text =
        format!("the records of {name} and of an earlier sink can reach one topic in any order, because {cause}");
    Some(Hazard::tolerated(name, risk.offer(&text)).unless_accepted(risk))
}

/// Returns the topics that a dynamic sink must not choose, because `build()` would refuse them in `to`.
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
        let races = |n: &usize| writer.is_output(&nodes[*n]) && inputs(plan, *n) != inputs(plan, sink);
        for topic in (0..nodes.len()).filter(races).filter_map(|n| nodes[n].sink_topic()) {
            refuse(
                topic,
                Risk::OutputOrder,
                "a `to` writes from other tasks, in any order; use `first.merge(&second).to_dynamic(..)`",
            );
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
