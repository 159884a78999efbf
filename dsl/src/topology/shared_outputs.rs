//! Lets the sinks of one output topic share the repartition topic that an exact topology has added before one of them.
//!
//! With a topic each, different tasks would write the records of a key. Each sink now serializes its records into the
//! shared topic, and one sink copies them to the output topic.
use std::{any::TypeId, collections::BTreeMap, slice::from_ref, sync::Arc};

use super::{Builder, GraphId, InternalTopic, Operator, SinkTarget, Step, TopicKind, TopologyWriter};
use crate::engine::{NodeFactory, SourceFactory};

/// A call of `to`, with the nodes that it needs to share a topic.
pub(crate) struct SharedOutput {
    pub(crate) topic: Arc<str>,
    pub(crate) sink: GraphId,
    /// The node of its own repartition topic, if it has one.
    pub(crate) repartition: Option<GraphId>,
    /// The key type, and whether it takes history. One sink can stand for another only if both are equal.
    pub(crate) class: (TypeId, bool),
    pub(crate) first_sink: Arc<dyn NodeFactory>,
    pub(crate) source: Arc<dyn SourceFactory>,
    pub(crate) second_sink: Arc<dyn NodeFactory>,
}

/// Rewrites the logical graph. Returns whether any sinks now share a topic.
pub(super) fn share(builder: &mut Builder) -> bool {
    let mut by_topic = BTreeMap::<_, Vec<_>>::new();
    for output in std::mem::take(&mut builder.outputs) {
        by_topic.entry(output.topic.clone()).or_default().push(output);
    }
    let mut has_shared = false;
    for outputs in by_topic.into_values() {
        // The first topic keeps its name, and so its waiting records, when a deployment adds a sink.
        if let Some(owner) = outputs.iter().find(|output| output.repartition.is_some())
            && outputs.len() > 1
            && outputs.iter().all(|output| output.class == owner.class)
        {
            share_topic_of(builder, owner, &outputs);
            has_shared = true;
        }
    }
    has_shared
}

fn share_topic_of(builder: &mut Builder, owner: &SharedOutput, outputs: &[SharedOutput]) {
    let named = |sink: &str, suffix: &str| -> Arc<str> { format!("{sink}-by-key-repartition{suffix}").into() };
    let (name, site) = (
        builder.nodes[owner.sink.0].name.clone(),
        builder.nodes[owner.sink.0].site,
    );
    let topic = InternalTopic::repartition(&named(&name, ""), None);
    let mut writers = Vec::new();
    for output in outputs {
        let (first, sink) = (
            output.repartition.unwrap_or(output.sink),
            &mut builder.nodes[output.sink.0],
        );
        sink.removed = output.repartition.is_some();
        let (name, topic, factory) = (named(&sink.name, "-sink"), topic.clone(), output.first_sink.clone());
        builder.nodes[first.0].write = Box::new(move |_, parents, writer| {
            let target = SinkTarget::Internal(topic.clone());
            writer.add_sink(&name, target, parents, Operator::map(), factory.clone());
        });
        writers.push(first);
    }
    let (source, sink) = (owner.source.clone(), owner.second_sink.clone());
    let target = SinkTarget::Topic(owner.topic.clone());
    let operator = Operator::output(&target, owner.class.1);
    let reader = named(&name, "-source");
    let write = move |reader: &Arc<str>, _: &[Arc<str>], writer: &mut TopologyWriter| {
        writer.added_sources.push(reader.clone());
        writer.add_reader(reader, topic.clone(), TopicKind::Repartition, source.clone());
        writer.add_sink(&name, target.clone(), from_ref(reader), operator.clone(), sink.clone());
    };
    let id = builder.add(&writers, reader, Step::ChangesValues, write);
    builder.nodes[id.0].site = site;
}
