//! Sink nodes: their options, and what a sink needs to know about the types of its records.
use std::{cell::Ref, sync::Arc};

use millstream_state::Headers;

use super::output::{Content, Output, Shape};
use crate::{
    engine::{
        AnyPort, BoxError, NodeFactory, NodeScope, ProcessError, ProcessResult, Receiver, Record, TaskContext, port,
    },
    processor::RecordMetadata,
    serde::{Serde, SerdeContext, SerdeError, SharedSerde, TopicSerdes, read_at, write_at, write_key},
};

/// Chooses the partitions of a record. Kafka Streams: `StreamPartitioner`.
#[doc(alias = "StreamPartitioner")]
pub trait Partitioner<K, V>: Send + Sync {
    /// Returns a record's partitions among the `partition_count` of `topic`, or `None` for the default partitioner. An
    /// empty list drops the record, and several entries multicast it. A nonexistent partition is a production error.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// /// Corrections go to every partition; other records are partitioned by key.
    /// struct Corrections;
    /// impl Partitioner<String, i64> for Corrections {
    ///     fn partitions(&self, _: &str, _: &String, value: &i64, partition_count: i32) -> Option<Vec<i32>> {
    ///         (*value < 0).then(|| (0..partition_count).collect())
    ///     }
    /// }
    /// builder.stream("in").to(Produced::topic("out").partitioner(Corrections));
    /// let runner = millstream_dsl::internal::testing::Runner::new(&builder.build()?)?;
    /// for n in [7i64, -7] {
    ///     runner.pipe("in", "a".to_owned(), n)?;
    /// }
    /// let partitions: Vec<_> = runner.written().iter().map(|record| record.partition).collect();
    /// assert_eq!(partitions, [None, Some(0), Some(1), Some(2), Some(3)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    fn partitions(&self, topic: &str, key: &K, value: &V, partition_count: i32) -> Option<Vec<i32>>;
}
impl<K, V, F> Partitioner<K, V> for F
where
    F: Fn(&str, &K, &V, i32) -> Option<Vec<i32>> + Send + Sync,
{
    fn partitions(&self, topic: &str, key: &K, value: &V, partition_count: i32) -> Option<Vec<i32>> {
        self(topic, key, value, partition_count)
    }
}

/// An output record, as passed to a topic name extractor. Kafka Streams: `RecordContext` of a `TopicNameExtractor`.
#[doc(alias = "RecordContext")]
pub struct Outgoing<'a, K, V> {
    /// The key.
    pub key: &'a K,
    /// The value.
    pub value: &'a V,
    /// Milliseconds since the epoch.
    pub timestamp: i64,
    /// Headers of the record.
    pub headers: &'a Headers,
    cx: &'a TaskContext,
}
millstream_record::opaque_debug!(Outgoing<'a, K, V> { timestamp });
impl<K, V> Outgoing<'_, K, V> {
    /// Returns the record's origin, or `None` during a punctuation.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::stream::Outgoing;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>(Consumed::topics(["uk", "fr"])).try_to_dynamic_with(
    ///     |record: &Outgoing<'_, String, i64>| {
    ///         let origin = record.origin().ok_or("made by a timer")?;
    ///         Ok::<_, BoxError>(format!("{}-copies", origin.topic))
    ///     },
    ///     Produced::options(),
    /// );
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("fr", StringSerde, I64Serde)?.pipe("a", 1)?;
    /// assert_eq!(driver.produced_to("fr-copies").len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn origin(&self) -> Option<RecordMetadata> {
        RecordMetadata::of(self.cx)
    }
}

pub(crate) type TopicFn<K, V> = Arc<dyn Fn(&Outgoing<'_, K, V>) -> Result<String, BoxError> + Send + Sync>;

/// Adapts an infallible topic extractor that uses only the key and value.
pub(crate) fn topic_of_pair<K: 'static, V: 'static>(
    topic: impl Fn(&K, &V) -> String + Send + Sync + 'static,
) -> TopicFn<K, V> {
    Arc::new(move |record: &Outgoing<'_, K, V>| Ok(topic(record.key, record.value)))
}

pub(crate) struct SinkOptions<K, V> {
    pub(crate) key: SharedSerde<K>,
    pub(crate) value: SharedSerde<V>,
    /// Whether `Record::key_bytes` was serialized by this key serde.
    pub(crate) reuse_key_bytes: bool,
    /// The topic's name, for the partitioner.
    pub(crate) topic: Arc<str>,
    /// Chooses the topic of each record. `None` if the topic is fixed.
    pub(crate) topic_fn: Option<TopicFn<K, V>>,
    pub(crate) partitioner: Option<Arc<dyn Partitioner<K, V>>>,
}
pub(super) struct Sink<K, V> {
    pub(super) output: Output,
    pub(super) key: SharedSerde<K>,
    pub(super) value: SharedSerde<V>,
    topic_fn: Option<TopicFn<K, V>>,
    partitioner: Option<Arc<dyn Partitioner<K, V>>>,
}

pub(crate) fn sink_factory<K: 'static, V: 'static>(options: SinkOptions<K, V>) -> Arc<dyn NodeFactory> {
    Arc::new(options)
}

impl<K, V> SinkOptions<K, V> {
    pub(super) fn open(&self, scope: &NodeScope<'_>) -> Sink<K, V> {
        let shape = Shape {
            reuse_key_bytes: self.reuse_key_bytes,
            has_unique_keys: self.key.has_unique_encoding(),
            has_topic_fn: self.topic_fn.is_some(),
            has_partitioner: self.partitioner.is_some(),
        };
        Sink {
            output: Output::new(scope, &self.topic, shape),
            key: self.key.clone(),
            value: self.value.clone(),
            topic_fn: self.topic_fn.clone(),
            partitioner: self.partitioner.clone(),
        }
    }
}

impl<K: 'static, V: 'static> NodeFactory for SinkOptions<K, V> {
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<AnyPort, Box<ProcessError>> {
        Ok(port(self.open(scope)))
    }
    fn serdes(&self) -> Option<TopicSerdes> {
        Some(TopicSerdes::new(&self.key, &self.value))
    }
}

impl<K: 'static, V: 'static> Receiver<K, V> for Sink<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let content = TypedContent {
            sink: self,
            key: record.key,
            value: record.value,
        };
        self.output
            .write(cx, &content, record.key_bytes, record.timestamp, record.headers)
    }
}

struct TypedContent<'a, K, V> {
    sink: &'a Sink<K, V>,
    key: &'a K,
    value: &'a V,
}

impl<K: 'static, V: 'static> Content for TypedContent<'_, K, V> {
    fn write(&self, context: &SerdeContext<'_>, out: &mut Vec<u8>) -> Result<bool, SerdeError> {
        match context.is_key {
            true => write_at(&*self.sink.key, self.key, context, out),
            false => write_at(&*self.sink.value, self.value, context, out),
        }
    }
    fn stored_json<'a>(&self, cx: &'a TaskContext) -> Option<Ref<'a, Vec<u8>>> {
        cx.encoded.json_of(&*self.sink.value, self.value)
    }
    fn partition_bytes<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        self.sink.key.partition_bytes(key)
    }
    fn has_key(&self, bytes: &[u8], context: &SerdeContext<'_>) -> Option<bool> {
        is_same_key(&*self.sink.key, self.key, bytes, context)
    }
    fn topic(&self, cx: &TaskContext, timestamp: i64, headers: &Headers) -> Option<Result<String, BoxError>> {
        Some(self.sink.topic_fn.as_ref()?(&Outgoing {
            key: self.key,
            value: self.value,
            timestamp,
            headers,
            cx,
        }))
    }
    fn partitions(&self, topic: &str, count: i32) -> Option<Vec<i32>> {
        let partitioner = self.sink.partitioner.as_ref()?;
        partitioner.partitions(topic, self.key, self.value, count)
    }
}

fn is_same_key<K>(serde: &dyn Serde<K>, key: &K, bytes: &[u8], context: &SerdeContext<'_>) -> Option<bool> {
    let (mut input, mut before, mut now) = (None, Vec::new(), Vec::new());
    read_at(serde, Some(bytes), context, &mut input).ok()?;
    write_key(serde, input.as_ref()?, &mut before).ok()?;
    write_key(serde, key, &mut now).ok()?;
    Some(before == now)
}
