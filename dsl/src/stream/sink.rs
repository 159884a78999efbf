//! Sink nodes, which serialize keys and values into reused buffers.
use std::{cell::RefCell, sync::Arc};

use millstream_state::Headers;

use crate::{
    engine::{
        AnyPort, BoxError, CollectorError, DropReason, HandlerState, NodeFactory, NodeScope, OutgoingRecord,
        ProcessError, ProcessErrorKind, ProcessResult, Receiver, Record, SinkIndex, SinkTopic, TaskContext, port,
    },
    processor::RecordMetadata,
    serde::{SerdeContext, SerdeError, SharedSerde, TopicSerdes, read_at, write_at, write_key},
};

/// Chooses the partitions of a record. Kafka Streams: `StreamPartitioner`.
#[doc(alias = "StreamPartitioner")]
pub trait Partitioner<K, V>: Send + Sync {
    /// Returns a record's partitions among the `partition_count` of `topic`, or `None` for the default partitioner. An
    /// empty list drops the record, and several entries multicast it. A nonexistent partition is a production error.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::new();
    /// /// Corrections go to every partition; other records are partitioned by key.
    /// struct Corrections;
    /// impl Partitioner<String, i64> for Corrections {
    ///     fn partitions(&self, _: &str, _: &String, value: &i64, partition_count: i32) -> Option<Vec<i32>> {
    ///         (*value < 0).then(|| (0..partition_count).collect())
    ///     }
    /// }
    /// builder.stream("in").to(Produced::topic("out").partitioner(Corrections));
    /// let runner = millstream_dsl::testing::Runner::new(&builder.build()?)?;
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
impl<K, V> Outgoing<'_, K, V> {
    /// Returns the record's origin, or `None` during a punctuation.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::stream::Outgoing;
    /// let builder = StreamsBuilder::new();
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
struct Sink<K, V> {
    name: Arc<str>,
    index: Option<SinkIndex>,
    /// The full name of a fixed topic.
    topic: Arc<str>,
    options: SinkOptions<K, V>,
    /// Whether the partition is chosen by hashing the key bytes of the input record, instead of the bytes that this
    /// sink writes. Earlier releases partitioned in that way; see `topology/changes/input_partitioning.rs`.
    by_input_key: bool,
    /// The headers of requests, which would make the record a request for the next application.
    private_headers: Vec<&'static str>,
    key_buffer: RefCell<Vec<u8>>,
    value_buffer: RefCell<Vec<u8>>,
}

pub(crate) fn sink_factory<K: 'static, V: 'static>(options: SinkOptions<K, V>) -> Arc<dyn NodeFactory> {
    Arc::new(options)
}

impl<K: 'static, V: 'static> NodeFactory for SinkOptions<K, V> {
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<AnyPort, Box<ProcessError>> {
        let by_input_key = scope.by_input_key.contains(&self.topic);
        let has_input_keys = scope.context().keeps_input_keys;
        let private_headers = scope.context().requests.plan.private_headers.get(scope.name());
        Ok(port(Sink {
            private_headers: private_headers.cloned().unwrap_or_default(),
            name: scope.name().clone(),
            index: scope.sink(),
            topic: scope.sink_topic.clone().unwrap_or_else(|| self.topic.clone()),
            options: SinkOptions {
                key: self.key.clone(),
                value: self.value.clone(),
                reuse_key_bytes: self.reuse_key_bytes
                    && (self.key.has_unique_encoding() || (by_input_key && has_input_keys)),
                topic: self.topic.clone(),
                topic_fn: self.topic_fn.clone(),
                partitioner: self.partitioner.clone(),
            },
            by_input_key: by_input_key && !has_input_keys,
            key_buffer: RefCell::default(),
            value_buffer: RefCell::default(),
        }))
    }
    fn serdes(&self) -> Option<TopicSerdes> {
        Some(TopicSerdes::new(&self.key, &self.value))
    }
}

impl<K: 'static, V: 'static> Receiver<K, V> for Sink<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        // Serdes may add headers, which other operators must not see.
        let headers = record.headers.clone();
        let record = record.with_own_headers(&headers);
        let dynamic_topic = match &self.options.topic_fn {
            None => None,
            Some(f) => {
                let outgoing = Outgoing {
                    key: record.key,
                    value: record.value,
                    timestamp: record.timestamp,
                    headers: record.headers,
                    cx,
                };
                let topic = cx.try_call(&self.name, || f(&outgoing));
                let topic = topic.map_err(ProcessError::in_sink)?;
                cx.exact_rules.check_dynamic_topic(&self.name, &topic)?;
                Some(topic)
            }
        };
        self.private_headers.iter().for_each(|name| headers.remove(name));
        let topic = dynamic_topic.as_deref().unwrap_or(&self.topic);
        let input_key = self.by_input_key.then(|| self.input_key(cx, &record)).flatten();
        let mut key_buffer = self.key_buffer.borrow_mut();
        let mut value_buffer = self.value_buffer.borrow_mut();
        let key = match record.key_bytes {
            Some(bytes) if self.options.reuse_key_bytes => Some(bytes),
            _ => {
                let context = SerdeContext::key(topic, &headers);
                match self.write(cx, &self.options.key, record.key, &context, &mut key_buffer) {
                    Ok(true) => Some(key_buffer.as_slice()),
                    Ok(false) => None,
                    Err(error) => return self.serialization_failed(cx, "key", error, &record),
                }
            }
        };
        let context = SerdeContext::value(topic, &headers);
        let serde = &self.options.value;
        let encoded = cx.encoded.json_of(&**serde, record.value);
        let value = match &encoded {
            Some(bytes) => Some(bytes.as_slice()),
            None => match self.write(cx, serde, record.value, &context, &mut value_buffer) {
                Ok(has_bytes) => has_bytes.then_some(value_buffer.as_slice()),
                Err(error) => return self.serialization_failed(cx, "value", error, &record),
            },
        };
        // The key bytes to write, and the key bytes to hash for the partition.
        let key = (key, input_key.as_deref().or(key));
        match (&dynamic_topic, self.index) {
            (Some(topic), _) if topic.is_empty() => {
                let message = "the topic that was chosen for the record has no name";
                let error = ProcessError::new(ProcessErrorKind::InvalidArgument, &self.name, message);
                Err(error.in_sink())
            }
            (Some(topic), _) => self.send(cx, SinkTopic::Dynamic(topic), topic, key, value, &record),
            (None, Some(index)) => self.send(cx, SinkTopic::Static(index), &self.options.topic, key, value, &record),
            (None, None) => Err(ProcessError::new(
                ProcessErrorKind::Other,
                &self.name,
                "the sink has no topic",
            )),
        }
    }
}

impl<K, V> Sink<K, V> {
    /// Returns the bytes that the key had in the source record, unless an operator has changed it.
    #[cold]
    fn input_key(&self, cx: &TaskContext, record: &Record<'_, K, V>) -> Option<Vec<u8>> {
        let (bytes, topic, serde) = (cx.source_key()?, cx.topic()?, &*self.options.key);
        let is_unchanged = || {
            let (mut input, mut before, mut now) = (None, Vec::new(), Vec::new());
            let context = SerdeContext::key(&topic, record.headers);
            read_at(serde, Some(&bytes), &context, &mut input).ok()?;
            write_key(serde, input.as_ref()?, &mut before).ok()?;
            write_key(serde, record.key, &mut now).ok()?;
            Some(before == now)
        };
        cx.call(&self.name, is_unchanged).ok()??.then_some(bytes)
    }

    /// Serializes a key or value into `buffer`. Returns false if it is null. A panic in the serde becomes an error.
    fn write<T>(
        &self,
        cx: &TaskContext,
        serde: &SharedSerde<T>,
        value: &T,
        context: &SerdeContext<'_>,
        buffer: &mut Vec<u8>,
    ) -> Result<bool, Box<ProcessError>> {
        cx.call(&self.name, || write_at(&**serde, value, context, buffer))?
            .map_err(|error| ProcessError::caused(ProcessErrorKind::Serialization, &self.name, error))
    }
    #[cold]
    fn serialization_failed(
        &self,
        cx: &TaskContext,
        what: &str,
        mut error: Box<ProcessError>,
        record: &Record<'_, K, V>,
    ) -> ProcessResult {
        error.message = format!("{what} for topic {}: {}", self.options.topic, error.message);
        let cause = error.source.as_ref().and_then(|e| e.downcast_ref::<SerdeError>());
        if cause.is_some_and(SerdeError::is_wrong_type) {
            return Err(error.in_sink());
        }
        // If the dead letter cannot be sent, that is a separate error, which stops the task.
        cx.production_failed(error.in_sink(), record.timestamp, record.headers)
    }

    fn send(
        &self,
        cx: &TaskContext,
        topic: SinkTopic<'_>,
        name: &str,
        (key, key_to_hash): (Option<&[u8]>, Option<&[u8]>),
        value: Option<&[u8]>,
        record: &Record<'_, K, V>,
    ) -> ProcessResult {
        let custom_partitions = match &self.options.partitioner {
            None => None,
            Some(partitioner) => {
                let count = match cx.collector().partition_count(topic) {
                    Ok(count) => count,
                    Err(error) => return self.handle_produce_error(cx, name, error, record),
                };
                let choose = || partitioner.partitions(name, record.key, record.value, count);
                cx.call(&self.name, choose).map_err(ProcessError::in_sink)?
            }
        };
        let send_to_partition = |partition: Option<i32>| {
            let sent = cx.collector().send(OutgoingRecord {
                topic,
                partition,
                partition_key: key_to_hash.map(|key| self.options.key.partition_bytes(key).unwrap_or(key)),
                key,
                value,
                timestamp: record.timestamp,
                headers: record.headers,
            });
            sent.map(|()| cx.effects.record_effect())
                .or_else(|error| self.handle_produce_error(cx, name, error, record))
        };
        match custom_partitions {
            None => send_to_partition(None),
            Some(partitions) if partitions.is_empty() => {
                cx.count_dropped_as(DropReason::NoPartition);
                Ok(())
            }
            Some(partitions) => partitions.into_iter().try_for_each(|p| send_to_partition(Some(p))),
        }
    }

    /// If only this record was rejected, calls the production exception handler. Any other error stops the task.
    #[cold]
    fn handle_produce_error(
        &self,
        cx: &TaskContext,
        topic: &str,
        error: CollectorError,
        record: &Record<'_, K, V>,
    ) -> ProcessResult {
        let (error, is_rejection) = error.into_parts();
        let mut error = ProcessError::caused(ProcessErrorKind::Production, &self.name, error);
        error.message = format!("record for topic {topic}: {}", error.message);
        error.handler_state = HandlerState::Handled;
        if is_rejection {
            return cx.production_failed(error, record.timestamp, record.headers);
        }
        Err(error)
    }
}
