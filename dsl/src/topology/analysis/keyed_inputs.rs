//! Finds the operators that keep state or order by key and read several topics, which must therefore be co-partitioned.
//!
//! Joins declare their co-partitioned topics to the streams group. Other operators cannot do that, because an existing
//! group rejects a member that declares additional requirements. Their topics are checked at start-up instead.

use crate::{
    ordered::IntoOrdered,
    topology::{
        InternalTopic, Risk, TopicRef, TopologyWriter,
        node::{ancestors, operator_parts, same_topic, store_owner, store_users, topics_read},
        operator::{Partitions, State},
    },
};

/// An operator that is correct only if equal keys of its topics are in the same partition.
#[derive(Debug)]
pub struct KeyedInputs {
    /// The operator's name and source line.
    pub operator: String,
    pub topics: Vec<TopicRef>,
    pub changelog: Option<InternalTopic>,
    /// Whether different partition counts are an error. False for `deduplicate`, and for operators that also exist in
    /// Kafka Streams, because Kafka Streams accepts any partition counts for them.
    pub is_required: bool,
    /// Whether it is a sink of an exact topology.
    pub(in crate::topology) is_sink: bool,
}

impl KeyedInputs {
    /// Describes the problem and its fix. `counts` lists the partition counts.
    pub fn mismatch(&self, counts: &str) -> String {
        let problem =
            format!("its topics differ in their number of partitions ({counts}), so equal keys reach different tasks");
        let operator = &self.operator;
        match self.is_sink {
            true => Risk::OutputOrder.offer(&format!(
                "{operator} must write the records of a key in order, but {problem}; call repartition() on the merged stream"
            )),
            false => format!("{operator} keeps state by key, but {problem}; call repartition() before it"),
        }
    }
}

pub(super) fn find(writer: &TopologyWriter) -> Vec<KeyedInputs> {
    let (nodes, mut found) = (&writer.nodes, Vec::<KeyedInputs>::new());
    for store in writer.stores.iter().filter(|store| !store.repeats_output) {
        let Some(index) = store_owner(nodes, &store.spec.name) else {
            continue;
        };
        let is_custom = |n: &usize| writer.event_time.exact && nodes[*n].operator.state == State::Custom;
        let processors = store_users(nodes, &store.spec.name).filter(is_custom);
        let upstream = operator_parts(nodes, index)
            .chain(processors)
            .flat_map(|part| ancestors(nodes, part));
        let topics = topics_read(nodes, upstream.into_set());
        let is_required = nodes[index].operator.partitions == Partitions::Reject;
        let is_known = |known: &KeyedInputs| known.topics == topics && (known.is_required || !is_required);
        if topics.len() > 1 && !found.iter().any(is_known) {
            found.push(KeyedInputs {
                operator: writer.name_with_location(index),
                topics,
                changelog: store.define().changelog,
                is_required,
                is_sink: false,
            });
        }
    }
    let orders_output = writer.event_time.exact && !writer.accepted.contains(&Risk::OutputOrder);
    for sink in (0..nodes.len()).filter(|n| orders_output && writer.is_output(&nodes[*n])) {
        let upstream = same_topic(nodes, sink).flat_map(|n| ancestors(nodes, n));
        let topics = topics_read(nodes, upstream.into_set());
        if topics.len() > 1 && !found.iter().any(|known| known.is_sink && known.topics == topics) {
            found.push(KeyedInputs {
                operator: writer.name_with_location(sink),
                topics,
                changelog: None,
                is_required: false,
                is_sink: true,
            });
        }
    }
    found
}
