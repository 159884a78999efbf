//! Writes replies, through one sink for each reply topic that the application allows.
use std::sync::Arc;

use millstream_state::Headers;

use super::{
    format::{Address, Reply},
    headers::{CORRELATION_ID, REPLY_PARTITION, REPLY_TOPIC},
};
use crate::{
    engine::{
        AnyPort, NodeFactory, NodeScope, ProcessError, ProcessErrorKind, ProcessResult, Record, SinkTopic, StreamPort,
        TaskContext,
    },
    serde::{Serde, SerdeError, SharedSerde, TopicSerdes, UnitSerde},
    stream::{SinkOptions, sink_factory},
    topology::{Operator, SinkTarget, TopologyWriter, operator::History},
};

struct Delivery {
    value: Option<Vec<u8>>,
    address: Address,
    task_partition: i32,
}

struct DeliverySerde;

impl Serde<Delivery> for DeliverySerde {
    fn serialize(&self, delivery: &Delivery, out: &mut Vec<u8>) -> Result<(), SerdeError> {
        out.extend_from_slice(delivery.value.as_deref().unwrap_or_default());
        Ok(())
    }
    fn deserialize(&self, _: &[u8]) -> Result<Delivery, SerdeError> {
        Err(SerdeError::new("a topology does not read its replies"))
    }
    fn is_null(&self, delivery: &Delivery) -> bool {
        delivery.value.is_none()
    }
}

/// Returns the requested partition. The default is the task's own partition number: if the task crashes, its open
/// transaction then blocks `read_committed` consumers on only that partition.
fn partition(_: &str, (): &(), delivery: &Delivery, count: i32) -> Option<Vec<i32>> {
    let own = delivery.task_partition.rem_euclid(count.max(1));
    Some(vec![delivery.address.partition_among(count).unwrap_or(own)])
}

fn sink_name(node: &str, topic: &str) -> Arc<str> {
    format!("{node}-to-{topic}").into()
}

/// A sink of serialized replies, with the serdes that read them.
struct ReplySink(Arc<dyn NodeFactory>, Option<TopicSerdes>);

impl NodeFactory for ReplySink {
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<AnyPort, Box<ProcessError>> {
        self.0.instantiate(scope)
    }

    fn serdes(&self) -> Option<TopicSerdes> {
        self.1.clone()
    }
}

pub(super) fn reply_serdes<V: 'static>(value: &SharedSerde<V>) -> TopicSerdes {
    let key: SharedSerde<()> = Arc::new(UnitSerde);
    TopicSerdes::new(&key, value)
}

/// Adds the sinks that the [`Outbox`] of `node` uses. Only the node that serializes the replies knows their `serdes`.
pub(super) fn add_sinks(
    writer: &mut TopologyWriter,
    node: &Arc<str>,
    topics: &[Arc<str>],
    serdes: Option<&TopicSerdes>,
) {
    for topic in topics {
        let sink = sink_factory::<(), Delivery>(SinkOptions {
            key: Arc::new(UnitSerde),
            value: Arc::new(DeliverySerde),
            reuse_key_bytes: false,
            topic: topic.clone(),
            topic_fn: None,
            partitioner: Some(Arc::new(partition)),
        });
        let sink: Arc<dyn NodeFactory> = Arc::new(ReplySink(sink, serdes.cloned()));
        let target = SinkTarget::Topic(topic.clone());
        writer.add_sink(
            &sink_name(node, topic),
            target,
            std::slice::from_ref(node),
            Operator::sink(History::Skips),
            sink,
        );
    }
}

/// Removes the named child from `scope` and returns it. Its key and value types differ from those of the other
/// children.
pub(super) fn take_child<K: 'static, V: 'static>(
    scope: &mut NodeScope<'_>,
    name: &str,
) -> Result<StreamPort<K, V>, Box<ProcessError>> {
    let others;
    (scope.children, others) = scope.children.drain(..).partition(|(child, _)| **child == *name);
    let taken = scope.named_children();
    scope.children = others;
    let missing = || ProcessError::new(ProcessErrorKind::UnknownChild, scope.name(), name);
    taken?.pop().map(|(_, port)| port).ok_or_else(missing)
}

/// The reply topics of one node, each with its sink. The first topic is the default.
pub(super) struct Outbox(Vec<(Arc<str>, StreamPort<(), Delivery>)>);

impl Outbox {
    pub(super) fn take(scope: &mut NodeScope<'_>, topics: &[Arc<str>]) -> Result<Self, Box<ProcessError>> {
        let node = scope.name().clone();
        let sink = |topic: &Arc<str>| Ok((topic.clone(), take_child(scope, &sink_name(&node, topic))?));
        topics.iter().map(sink).collect::<Result<_, _>>().map(Self)
    }

    fn position(&self, address: &Address) -> Option<usize> {
        let Some(wanted) = &address.topic else { return Some(0) };
        self.0.iter().position(|(topic, _)| topic.as_bytes() == &**wanted)
    }

    /// Returns the sink for an address. Returns the default sink if the address names a topic that is not allowed, for
    /// example because a deployment has removed it.
    fn sink(&self, address: &Address) -> &(Arc<str>, StreamPort<(), Delivery>) {
        &self.0[self.position(address).unwrap_or(0)]
    }

    pub(super) fn topic(&self, address: &Address) -> &str {
        &self.sink(address).0
    }

    pub(super) fn has_topic(&self, address: &Address) -> bool {
        self.position(address).is_some()
    }

    /// Checks that a caller may use this address. The error is the reason why not.
    pub(super) fn check(&self, cx: &TaskContext, address: &Address) -> Result<(), String> {
        if !self.has_topic(address) {
            return Err(format!(
                "{REPLY_TOPIC} names a topic that the application does not allow; add it with Replies::or_to"
            ));
        }
        if address.partition.is_none() {
            return Ok(());
        }
        // If the topic cannot be used at all, the sink reports that.
        match cx.collector().partition_count(SinkTopic::Dynamic(self.topic(address))) {
            Ok(count) if address.partition_among(count).is_none() => Err(format!(
                "{REPLY_PARTITION} must be four big-endian bytes, and below the reply topic's {count} partitions"
            )),
            _ => Ok(()),
        }
    }

    /// Sends a reply with the `trace` headers. If it cannot be written, sends [`Reply::unwritable`] and returns false.
    pub(super) fn send(
        &self,
        cx: &TaskContext,
        address: &Address,
        reply: &Reply,
        trace: &Headers,
        timestamp: i64,
    ) -> Result<bool, Box<ProcessError>> {
        let is_skipped = cx.drops_records(|| self.write(cx, address, reply, trace, timestamp))?;
        if is_skipped {
            self.write(cx, address, &Reply::unwritable(), cx.no_headers(), timestamp)?;
        }
        Ok(!is_skipped)
    }

    fn write(
        &self,
        cx: &TaskContext,
        address: &Address,
        reply: &Reply,
        trace: &Headers,
        timestamp: i64,
    ) -> ProcessResult {
        let headers = reply.headers.clone();
        trace.for_each(|name, value| headers.add(name, value));
        headers.add(CORRELATION_ID, Some(&address.correlation));
        let delivery = Delivery {
            value: reply.value.clone(),
            address: address.clone(),
            task_partition: cx.task_partition(),
        };
        let record = Record::new(&(), &delivery, timestamp, &headers);
        crate::engine::receiver::deliver(cx, &self.sink(address).1, record)
    }
}
