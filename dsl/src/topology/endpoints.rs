//! Lists a topology's source and sink topics with their serdes, for code that runs it without Kafka, such as a replay.
use std::sync::Arc;

use super::{TopicRef, Topology, node::NodeKind};
use crate::serde::TopicSerdes;

/// A topic or pattern that the topology reads. Not a stable interface.
#[doc(hidden)]
pub struct SourceTopic {
    pub topic: TopicRef,
    /// The sub-topology that reads the topic, or `None` for a global store.
    pub subtopology: Option<u32>,
    /// The key and value serdes, or `None` for a repartition topic.
    pub serdes: Option<TopicSerdes>,
}

#[doc(hidden)]
impl Topology {
    /// Returns the source topics in declaration order.
    pub fn source_topics(&self) -> Vec<SourceTopic> {
        let nodes = self.inner.nodes.iter().enumerate();
        let topics = nodes.flat_map(|(index, node)| node.source_topics().into_iter().map(move |topic| (index, topic)));
        let source = |(index, topic): (usize, TopicRef)| SourceTopic {
            subtopology: self
                .subtopologies()
                .iter()
                .find(|s| s.nodes.contains(&index))
                .map(|s| s.id),
            serdes: match topic {
                TopicRef::Internal(_) => None,
                _ => self.inner.source_serdes.get(topic.name()).cloned(),
            },
            topic,
        };
        topics.map(source).collect()
    }

    /// Returns the topic and the serdes of each sink, except those of repartition topics. The topic is `None` if it is
    /// chosen per record.
    pub fn sink_topics(&self) -> Vec<(Option<Arc<str>>, TopicSerdes)> {
        let sinks = self.inner.nodes.iter().filter_map(|node| match &node.kind {
            NodeKind::Sink { target, factory } => match target.topic() {
                Some(TopicRef::Internal(_)) => None,
                topic => Some((topic.map(|topic| topic.name().clone()), factory.serdes()?)),
            },
            _ => None,
        });
        sinks.collect()
    }
}
