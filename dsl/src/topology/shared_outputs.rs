//! Orders the records that several sinks of an exact topology write to one topic.
//!
//! Different tasks would write the records of a key, or some would overtake those that wait for an async call or a round
//! trip. Each sink therefore serializes its records into a repartition topic, and one sink copies them to the output topic.
use std::{any::TypeId, collections::BTreeMap, sync::Arc};

use super::{
    Builder, GraphId, InternalTopic, Operator, Risk, SinkTarget, TopicKind, TopologyWriter,
    analysis::ordering::ranks,
    attempt::Attempt,
    node::{NodeKind, ancestors, async_settings},
};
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

/// Returns the sinks of each topic for which sharing is an option. `plain` is the topology without it.
pub(super) fn candidates<'a>(builder: &'a Builder, plain: &Attempt) -> impl Iterator<Item = Vec<&'a SharedOutput>> {
    let mut by_topic = BTreeMap::<_, Vec<_>>::new();
    for output in &builder.outputs {
        by_topic.entry(&output.topic).or_default().push(output);
    }
    let accepts_any_order = builder.accepted.contains(&Risk::OutputOrder);
    let is_unordered = move |output: &&SharedOutput| {
        let name = &builder.nodes[output.sink.0].name;
        plain
            .writer
            .hazards
            .iter()
            .any(|hazard| hazard.unordered_sink() == Some(name))
    };
    by_topic.into_values().filter(move |sinks| {
        let is_option = match sinks.iter().any(|output| output.repartition.is_some()) {
            // A topology that builds keeps its topics, because records may wait in them.
            true => !accepts_any_order,
            // For the sinks of different inputs, `merge` needs no topic.
            false => accepts_any_order || !sinks.iter().any(is_unordered),
        };
        is_option && sinks.len() > 1 && sinks.iter().all(|output| output.class == sinks[0].class)
    })
}

impl SharedOutput {
    fn named(&self, builder: &Builder, suffix: &str) -> Arc<str> {
        format!("{}-by-key-repartition{suffix}", builder.nodes[self.sink.0].name).into()
    }

    /// Writes one of the logical nodes of this sink. [`write_second_sink`] decides on its topic.
    pub(super) fn write_first_sink(
        &self,
        builder: &Builder,
        id: GraphId,
        parents: &[Arc<str>],
        writer: &mut TopologyWriter,
    ) {
        if id == self.repartition.unwrap_or(self.sink) {
            let (name, target) = (self.named(builder, "-sink"), SinkTarget::Topic(self.topic.clone()));
            writer.add_sink(&name, target, parents, Operator::map(), self.first_sink.clone());
        }
    }
}

/// Returns the sink that names a topic. One that has a topic keeps it, with its waiting records, if a deployment adds a sink.
fn owner<'a>(sinks: impl Iterator<Item = &'a SharedOutput>) -> Option<&'a SharedOutput> {
    sinks.min_by_key(|output| (output.repartition.is_none(), output.sink))
}

/// Writes the repartition topics of these sinks, and the sink that copies their records.
///
/// They share one topic, unless they wait for different things: a writer must send its records in order. The topics are
/// declared in the depth-first order of their sinks, which the results of one record then keep.
pub(super) fn write_second_sink(builder: &Builder, sinks: &[&SharedOutput], writer: &mut TopologyWriter) {
    let (nodes, ranks) = (&writer.nodes, ranks(&writer.nodes));
    let waits = |n: &usize| async_settings(&nodes[*n]).is_some() || nodes[*n].topic_kind() == Some(TopicKind::Returns);
    let mut first_sinks = Vec::from_iter(sinks.iter().filter_map(|output| {
        let index = *writer.by_name.get(&output.named(builder, "-sink"))?;
        Some((
            *output,
            index,
            Vec::from_iter(ancestors(nodes, index).into_iter().filter(waits)),
        ))
    }));
    first_sinks.sort_by_key(|(_, index, _)| &ranks[*index]);
    let Some(main) = owner(sinks.iter().copied()) else {
        return;
    };
    writer.site = Some(builder.nodes[main.sink.0].site);
    let mut readers = Vec::new();
    for sharing in first_sinks.chunk_by(|a, b| a.2 == b.2) {
        let owner = owner(sharing.iter().map(|(output, ..)| *output)).unwrap_or(main);
        let (topic, reader) = (
            InternalTopic::repartition(&owner.named(builder, ""), None),
            owner.named(builder, "-source"),
        );
        writer.nodes.change_topics(|index, kind| {
            if let NodeKind::Sink { target, .. } = kind
                && sharing.iter().any(|(_, sink, _)| *sink == index)
            {
                *target = SinkTarget::Internal(topic.clone());
            }
        });
        writer.added_sources.push(reader.clone());
        let kind = owner
            .repartition
            .map_or(TopicKind::SharedOutput, |_| TopicKind::Repartition);
        writer.add_reader(&reader, topic, kind, main.source.clone());
        readers.push(reader);
    }
    if readers.len() > 1 {
        writer.copartition(&readers);
    }
    let (name, target) = (&builder.nodes[main.sink.0].name, SinkTarget::Topic(main.topic.clone()));
    let operator = Operator::output(&target, main.class.1);
    writer.add_sink(name, target, &readers, operator, main.second_sink.clone());
    writer.site = None;
}
