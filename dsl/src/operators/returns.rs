//! A topic through which records return to the task that has sent them. The key of a record is that task's partition.
use std::{collections::BTreeSet, slice::from_ref, sync::Arc};

use crate::{
    serde::{BytesSerde, I32Serde},
    stream::{SinkOptions, sink_factory, source_factory_without_key_bytes},
    topology::{InternalTopic, Operator, SinkTarget, TopicKind, TopologyWriter},
};

/// Adds the topic `NAME-repartition` after `parent`, and returns its source. `inputs` are the sources of the sender.
pub(super) fn add_return_topic(
    writer: &mut TopologyWriter,
    name: &str,
    parent: &Arc<str>,
    inputs: &BTreeSet<Arc<str>>,
) -> Arc<str> {
    let topic = InternalTopic::repartition(&format!("{name}-repartition"), None);
    let [sink_name, source] = ["sink", "source"].map(|node| Arc::from(format!("{}-{node}", topic.name)));
    let sink = sink_factory(SinkOptions::<i32, Vec<u8>> {
        key: Arc::new(I32Serde),
        value: Arc::new(BytesSerde),
        reuse_key_bytes: false,
        topic: topic.name.clone(),
        topic_fn: None,
        partitioner: Some(Arc::new(|_: &str, task: &i32, _: &Vec<u8>, _: i32| Some(vec![*task]))),
    });
    let target = SinkTarget::Internal(topic.clone());
    writer.add_sink(&sink_name, target, from_ref(parent), Operator::map(), sink);
    let reader = source_factory_without_key_bytes::<i32, Vec<u8>>(Arc::new(I32Serde), Arc::new(BytesSerde));
    writer.add_reader(&source, topic, TopicKind::Returns, reader);
    writer.copartition(&Vec::from_iter(inputs.iter().chain([&source]).cloned()));
    let route = writer.common_route(inputs);
    writer.hashed_sources.extend(route.map(|route| (source.clone(), route)));
    source
}
