//! The terminal `to` operator, which writes a stream to a topic.
use std::{any::TypeId, sync::Arc};

use crate::{
    engine::BoxError,
    serde::CheckedSerde,
    stream::{KStream, Outgoing, Produced, Relay, SinkOptions, TopicFn, sink_factory, topic_of_pair},
    topology::{Operator, SinkTarget, Step, TopologyWriter, is_always_null, shared_outputs::SharedOutput},
};

use super::{merge::pass_through, repartition::output_repartition};

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Writes the records to a topic: `to("topic")`, or with options `Produced::topic(..)`.
    ///
    /// If the key may have changed, an [exact](crate::stream::StreamsBuilder::exact) topology first repartitions the
    /// serialized records, so that those of one key stay in order. All calls of `to` for that topic share this
    /// repartition, if they have the same key type.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn to(&self, produced: impl Into<Produced<K, V>>) {
        self.add_sink(produced.into(), None);
    }
    /// Writes each record to the topic that `topic` returns. These topics are not created automatically.
    ///
    /// An invalid name is a production error of its record. So is a missing or forbidden topic if a dead-letter topic is set;
    /// otherwise that stops the instance.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to_dynamic(|k, _| format!("out-{k}"));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, i64>("out-a")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "TopicNameExtractor")]
    #[track_caller]
    pub fn to_dynamic(&self, topic: impl Fn(&K, &V) -> String + Send + Sync + 'static) {
        self.to_dynamic_with(topic, Produced::options());
    }
    /// Like [`to_dynamic`](Self::to_dynamic), with options. `describe()` shows the topic of `produced` as the
    /// extractor.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .to_dynamic_with(|k, _| format!("of-{k}"), Produced::options().named("fan-out"));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, i64>("of-a")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn to_dynamic_with(&self, topic: impl Fn(&K, &V) -> String + Send + Sync + 'static, produced: Produced<K, V>) {
        self.add_sink(produced, Some(topic_of_pair(topic)));
    }
    /// Like [`to_dynamic_with`](Self::to_dynamic_with), with a fallible function that receives the whole record and its
    /// origin. An empty topic name is an error, like null in Kafka Streams. Errors go to the processing handler. If the
    /// handler continues, the upstream operator resumes with its next record. If the parent is a source, an error stops
    /// the task.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::stream::Outgoing;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").try_to_dynamic_with(
    ///     |record: &Outgoing<'_, String, i64>| {
    ///         let origin = record.origin().ok_or("made by a timer")?;
    ///         Ok::<_, BoxError>(format!("{}-of-{}", origin.topic, record.timestamp))
    ///     },
    ///     Produced::options(),
    /// );
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 7)?;
    /// assert_eq!(driver.read::<String, i64>("in-of-7")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "TopicNameExtractor")]
    #[track_caller]
    pub fn try_to_dynamic_with<E: Into<BoxError>>(
        &self,
        topic: impl Fn(&Outgoing<'_, K, V>) -> Result<String, E> + Send + Sync + 'static,
        produced: Produced<K, V>,
    ) {
        let topic: TopicFn<K, V> = Arc::new(move |record: &Outgoing<'_, K, V>| topic(record).map_err(Into::into));
        self.add_sink(produced, Some(topic));
    }

    #[track_caller]
    fn add_sink(&self, produced: Produced<K, V>, topic_fn: Option<TopicFn<K, V>>) {
        let name = self.next_name(&produced.name, "KSTREAM-SINK-");
        let mut builder = self.builder.borrow_mut();
        let key = builder.resolve_serde(&name, produced.key.as_ref(), self.key_serde.as_ref());
        let is_internal =
            produced.value.is_none() && self.value_serde.as_ref().is_some_and(|serde| serde.is_internal());
        let inherited = self
            .value_serde
            .as_ref()
            .filter(|_| !(is_internal && builder.event_time.exact));
        let value = builder.resolve_serde(&name, produced.value.as_ref(), inherited);
        let is_relayed = builder.event_time.exact && self.is_scattered() && !is_always_null(&key);
        let reuse_key_bytes = produced.key.is_none() && self.key_serde.is_some();
        let target = match (&topic_fn, &*produced.topic) {
            (None, _) => SinkTarget::Topic(produced.topic.clone()),
            (Some(_), "") => SinkTarget::Dynamic("topic-fn".into()),
            (Some(_), description) => SinkTarget::Dynamic(description.into()),
        };
        let operator = Operator::output(&target, produced.takes_history);
        let partitioned = produced.partitioner.as_ref().map(|_| produced.topic.clone());
        builder.history.journal.partitioned_outputs.extend(partitioned);
        let key = if is_relayed && self.has_computed_keys {
            CheckedSerde::for_computed_keys(key)
        } else {
            key
        };
        let options = || SinkOptions {
            key: key.clone(),
            value: value.clone(),
            reuse_key_bytes,
            topic: produced.topic.clone(),
            topic_fn: topic_fn.clone(),
            partitioner: produced.partitioner.clone(),
        };
        let shared = (builder.event_time.exact && topic_fn.is_none()).then(|| Relay::of(&name, options(), true));
        let (parent, factory) = if is_relayed {
            let relay = Relay::of(&name, options(), false);
            let (sink, filter) = (relay.second_sink.clone(), pass_through::<K, V>());
            (
                output_repartition(&mut builder, (&name, self.node), filter, relay),
                sink,
            )
        } else {
            (self.node, sink_factory(options()))
        };
        let is_rekeyed = self.is_scattered() && !is_relayed;
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            writer.add_sink(name, target.clone(), parents, operator.clone(), factory.clone());
            if is_internal && !writer.event_time.exact {
                writer.warn_about_internal_format(name);
            }
            if let (true, SinkTarget::Topic(topic)) = (is_rekeyed, &target) {
                writer.rekeyed_outputs.insert(topic.clone());
            }
        };
        let sink = builder.add(&[parent], name, Step::Other, write);
        builder.outputs.extend(shared.map(|relay| SharedOutput {
            topic: produced.topic.clone(),
            sink,
            repartition: is_relayed.then_some(parent),
            class: (TypeId::of::<K>(), produced.takes_history),
            first_sink: relay.first_sink,
            source: relay.source,
            second_sink: relay.second_sink,
        }));
    }
}
