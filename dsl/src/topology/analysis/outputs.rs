//! Checks that the records of a key reach an output topic in a defined order.
use std::collections::BTreeSet;

use crate::{
    engine::exact::RefusedTopic,
    topology::{
        Hazard, OrderPlan, Risk, TopicRef, TopologyWriter,
        node::{Node, ancestors, is_foreign_key_topic, is_internal, topics_read},
    },
};

/// Whether a node is the sink of `to` or `to_dynamic`.
pub(super) fn is_output(writer: &TopologyWriter, node: &Node) -> bool {
    let has_replies = |topic: &TopicRef| {
        writer
            .requests
            .iter()
            .any(|source| source.reply_topics.contains(topic.name()))
    };
    node.is_sink()
        && node
            .sink_topic()
            .is_none_or(|topic| !is_internal(&topic) && !has_replies(&topic))
}

/// Returns the sinks with the topic of `sink`, including itself. Any two dynamic sinks may choose the same topic.
pub(super) fn same_topic(nodes: &[Node], sink: usize) -> impl Iterator<Item = usize> {
    let topic = nodes[sink].sink_topic();
    (0..nodes.len()).filter(move |n| nodes[*n].is_sink() && nodes[*n].sink_topic() == topic)
}

/// Returns the lane of each input, or its node if it needs no lane. A foreign-key join defines only its final table.
fn inputs(nodes: &[Node], order: &OrderPlan, sink: usize) -> BTreeSet<Result<usize, usize>> {
    let sources = ancestors(nodes, sink)
        .into_iter()
        .filter_map(|n| Some((n, nodes[n].source_topics().pop()?)));
    let sources = sources.filter(|(_, topic)| !is_foreign_key_topic(topic));
    sources.map(|(n, topic)| order.lane_of(&topic).ok_or(n)).collect()
}

/// Checks whether records reach the topic of a sink from inputs that do not wait for each other.
pub(super) fn unordered(writer: &TopologyWriter, order: &OrderPlan, sink: usize) -> Option<Hazard> {
    let nodes = &writer.nodes;
    if !is_output(writer, &nodes[sink]) {
        return None;
    }
    let (topic, own) = (nodes[sink].sink_topic(), inputs(nodes, order, sink));
    let (risk, cause) = if own.len() > 1 {
        (
            Risk::Feedback,
            "an input meets records derived from itself; call repartition() on the direct branch",
        )
    } else if own == inputs(nodes, order, same_topic(nodes, sink).next()?) {
        return None;
    } else if topic.is_some() {
        (
            Risk::OutputOrder,
            "an earlier `to` writes it from other tasks; use `first.merge(&second).to(..)`",
        )
    } else {
        (
            Risk::OutputOrder,
            "an earlier `to_dynamic` may write it from other tasks; use `first.merge(&second).to_dynamic(..)`",
        )
    };
    let name = topic.map_or_else(|| "that it chooses".into(), |topic| topic.name().clone());
    let text = format!("the records of a key can reach the topic {name} in any order, because {cause}");
    Some(Hazard::if_exact(&nodes[sink].name, text).unless_accepted(risk))
}

/// Returns the topics that a dynamic sink must not choose, because `build()` would refuse them in `to`.
pub(super) fn refused_topics(writer: &TopologyWriter, order: &OrderPlan) -> Vec<RefusedTopic> {
    let (nodes, mut refused) = (&writer.nodes, Vec::new());
    for sink in (0..nodes.len()).filter(|n| nodes[*n].is_dynamic_sink()) {
        let mut refuse = |topic: TopicRef, risk: Risk, cause: &str| {
            if !is_internal(&topic) && !writer.accepted.contains(&risk) {
                let (name, topic) = (writer.name_with_location(sink), topic.name().clone());
                let message = risk.offer(&format!("{name} has chosen the topic {topic}, which {cause}"));
                refused.push(RefusedTopic {
                    sink: nodes[sink].name.clone(),
                    topic,
                    message,
                });
            }
        };
        for topic in topics_read(nodes, 0..nodes.len()) {
            refuse(
                topic,
                Risk::Feedback,
                "the topology reads, but only repartition topics are ordered; use repartition() instead",
            );
        }
        let races = |n: &usize| is_output(writer, &nodes[*n]) && inputs(nodes, order, *n) != inputs(nodes, order, sink);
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
