//! The repartition topic of a source with [`Consumed::repartition`].
use std::sync::Arc;

use super::{Consumed, SinkOptions, TimestampExtractor, factory, sink_factory, source_factory};
use crate::{
    serde::SharedSerde,
    topology::{InternalTopic, Operator, SinkTarget, SourceTopics, TopicKind, TopologyWriter},
};

/// Its names derive from the source topic, so that it changes no generated name.
pub(crate) struct InputRepartition<K, V> {
    topic: InternalTopic,
    /// The node that reads the repartition topic.
    pub(crate) source: Arc<str>,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
}

impl<K, V> Consumed<K, V> {
    /// Removes [`repartition`](Self::repartition) for a caller that adds its own topic. Returns whether it was set.
    #[doc(hidden)]
    pub fn take_repartition(&mut self) -> bool {
        std::mem::take(&mut self.repartitions)
    }

    /// Returns the topic to add after the node `source`, which forwards records with these serdes.
    pub(crate) fn input_repartition<K2, V2>(
        &self,
        source: &Arc<str>,
        key: SharedSerde<K2>,
        value: SharedSerde<V2>,
    ) -> Option<InputRepartition<K2, V2>> {
        let name = match &self.topics {
            SourceTopics::Names(topics) => topics.first().unwrap_or(source),
            _ => source,
        };
        self.repartitions.then(|| InputRepartition {
            topic: InternalTopic::repartition(&format!("{name}-input-repartition"), None),
            source: format!("{name}-input-repartition-source").into(),
            key,
            value,
        })
    }
}

impl<K: 'static, V: 'static> InputRepartition<K, V> {
    /// Adds the sink and the source. `stored_key` is the key serde of the operators downstream.
    pub(crate) fn write<S: 'static>(
        &self,
        parent: &Arc<str>,
        stored_key: &SharedSerde<S>,
        writer: &mut TopologyWriter,
    ) {
        let (key, value, topic) = (self.key.clone(), self.value.clone(), self.topic.name.clone());
        let sink = factory(move |scope| {
            // Records without a key stay together, so that the retry of such a request finds its first attempt.
            let (serde, own) = (key.clone(), scope.context().task_partition());
            let keyless =
                move |_: &str, key: &K, _: &V, count: i32| serde.is_null(key).then(|| vec![own % count.max(1)]);
            let options = SinkOptions {
                key: key.clone(),
                value: value.clone(),
                reuse_key_bytes: true,
                topic: topic.clone(),
                topic_fn: None,
                partitioner: Some(Arc::new(keyless)),
            };
            sink_factory(options).instantiate(scope)
        });
        let (name, target) = (
            format!("{}-sink", self.topic.name),
            SinkTarget::Internal(self.topic.clone()),
        );
        writer.add_sink(
            &name.into(),
            target,
            std::slice::from_ref(parent),
            Operator::map(),
            sink,
        );
        let source = source_factory(self.key.clone(), self.value.clone(), TimestampExtractor::Record);
        writer.add_reader(&self.source, self.topic.clone(), TopicKind::Input, source);
        writer.partitioned_by(&self.source, stored_key);
        // The operators keep the ID of their sub-topology, and with it their local state.
        writer.added_sources.push(parent.clone());
    }
}
