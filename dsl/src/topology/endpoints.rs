//! Lists the topics that a topology reads and writes, with their serdes and purposes.
use std::{sync::Arc, time::Duration};

use super::{Subtopology, TopicKind, TopicRef, TopologyPlan, node::NodeKind, source_errors::own_errors};
use crate::serde::TopicSerdes;

/// A topic or pattern that the topology reads. Not a stable interface.
pub struct SourceTopic {
    pub topic: TopicRef,
    /// The sub-topology that reads the topic, or `None` for a global store.
    pub subtopology: Option<u32>,
    /// The key and value serdes, or `None` for a repartition topic.
    pub serdes: Option<TopicSerdes>,
}
millstream_record::opaque_debug!(SourceTopic);

impl<'a> TopologyPlan<'a> {
    /// Returns the source topics, in the order that breaks ties between equal timestamps.
    pub fn source_topics(self) -> Vec<SourceTopic> {
        let nodes = self.0.inner.nodes.iter().enumerate();
        let topics =
            nodes.flat_map(|(index, node)| node.source_topics().iter().map(move |topic| (index, topic.clone())));
        let source = |(index, topic): (usize, TopicRef)| SourceTopic {
            subtopology: self.0.inner.subtopology_of(index).map(|s| s.id),
            serdes: match topic {
                TopicRef::Internal(_) => None,
                _ => self.0.inner.source_serdes.get(topic.name()).cloned(),
            },
            topic,
        };
        let (mut sources, order) = (Vec::from_iter(topics.map(source)), self.order_plan());
        if order.has_moved_tables {
            sources.sort_by_key(|source| order.sources.iter().position(|own| *own == source.topic));
        }
        sources
    }

    /// Returns pairs of a dead-letter topic and a source topic or pattern, for the sources that set `dead_letters`.
    pub fn dead_letter_topics(self) -> Vec<(Arc<str>, Arc<str>)> {
        let mut found = Vec::new();
        for node in self.0.inner.nodes.iter() {
            if let Some(dead_letters) = own_errors(node).and_then(|errors| errors.dead_letter_topic.as_ref()) {
                let topics = node.source_topics().iter();
                found.extend(topics.map(|topic| (dead_letters.clone(), topic.name().clone())));
            }
        }
        found
    }

    /// Returns the topic of each versioned global table, and its lead time: the delay until a new version takes effect.
    pub fn versioned_global_topics(self) -> Vec<(Arc<str>, Duration)> {
        let stores = self.0.inner.global_store_builders.iter();
        let tables = stores.filter_map(|store| store.source_changelog.clone().zip(store.lead_ms));
        tables
            .map(|(topic, ms)| (topic, Duration::from_millis(ms.unsigned_abs())))
            .collect()
    }

    /// Returns the topics of requests that need `message.timestamp.type=LogAppendTime`.
    pub fn broker_time_topics(self) -> &'a [Arc<str>] {
        &self.0.inner.request_plan.broker_time_topics
    }

    /// Returns the sub-topologies that consist of a reply store, each with its topic of retries.
    pub fn reply_stores(self) -> impl Iterator<Item = (u32, &'a TopicRef)> {
        self.topics_of_kind(TopicKind::Retries)
            .map(|(topic, part)| (part.id, topic))
    }

    /// Returns the topics that `Consumed::repartition` adds, each with the sub-topology that reads it.
    pub fn input_repartitions(self) -> impl Iterator<Item = (TopicRef, &'a Subtopology)> {
        self.topics_of_kind(TopicKind::Input)
            .map(|(topic, part)| (topic.clone(), part))
    }

    fn topics_of_kind(self, kind: TopicKind) -> impl Iterator<Item = (&'a TopicRef, &'a Subtopology)> {
        let nodes = self.0.inner.nodes.iter().enumerate();
        let sources = nodes.filter(move |(_, node)| node.topic_kind() == Some(kind));
        sources.filter_map(|(index, node)| {
            let part = self.0.inner.subtopology_of(index)?;
            Some((
                part.sources.iter().find(|topic| node.source_topics().contains(topic))?,
                part,
            ))
        })
    }

    /// Returns whether a repartition topic is partitioned by input bytes.
    pub fn is_partitioned_by_input(self, topic: &TopicRef) -> bool {
        matches!(topic, TopicRef::Internal(topic) if self.0.by_input_key.contains(&topic.name))
    }

    /// Returns the topic and the serdes of each sink, except those of repartition topics. The topic is `None` if it is
    /// chosen per record.
    pub fn sink_topics(self) -> Vec<(Option<Arc<str>>, TopicSerdes)> {
        let sinks = self.0.inner.nodes.iter().filter_map(|node| match &node.kind {
            NodeKind::Sink { target, factory } => match target.topic() {
                Some(TopicRef::Internal(_)) => None,
                topic => Some((topic.map(|topic| topic.name().clone()), factory.serdes()?)),
            },
            _ => None,
        });
        sinks.collect()
    }
}
