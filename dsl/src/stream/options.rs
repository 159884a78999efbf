//! Builders for the options of sources, sinks and operators.
use crate::topology::ExtractorId;
use std::sync::Arc;

use crate::{
    engine::{OffsetReset, SourceErrors, SourceFactory},
    serde::{DefaultSerde, SharedSerde, serde_options},
    topology::{Builder, SourceTopics},
};

use super::{Partitioner, TimestampExtractor, source_factory};

/// The name of an operator; without one a name is generated as Kafka Streams does.
#[derive(Clone, Debug, Default)]
pub struct Named(Option<Arc<str>>);
impl Named {
    /// Creates an explicit name. It appears in `describe()`, metrics and derived topic and store names, and stays the
    /// same when upstream operators are added or removed.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.stream::<String, i64>("orders");
    /// orders.filter_with(|_, n| *n > 0, Named::new("paid")).to("out");
    /// assert!(builder.build()?.describe().contains("Processor: paid (stores: [])"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "as")]
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self(Some(name.into()))
    }
    /// Uses a generated name, made of the operator type and a sequence number. This is the default.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.stream::<String, i64>("orders");
    /// let paid = orders.filter_with(|_, n| *n > 0, Named::generated());
    /// assert_eq!(paid.name(), "KSTREAM-FILTER-0000000001");
    /// ```
    pub fn generated() -> Self {
        Self(None)
    }
    pub(crate) fn name(&self) -> Option<&Arc<str>> {
        self.0.as_ref()
    }
}
impl<S: Into<Arc<str>>> From<S> for Named {
    fn from(name: S) -> Self {
        Self::new(name)
    }
}

/// Options for reading a topic. A topic name converts to this if both types have a default serde.
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// let lines = Consumed::<String, String>::topics(["old", "new"])
///     .with(StringSerde, StringSerde)
///     .named("lines")
///     .offset_reset(OffsetReset::Latest)
///     .timestamps(TimestampExtractor::<String, String>::custom(|line| line.value.parse().unwrap_or(-1)));
/// builder.stream(lines).to("out");
/// builder.stream(Consumed::<String, String>::topic("other")).to("others");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// for (topic, value) in [("old", "17"), ("new", "18")] {
///     driver.input(topic, StringSerde, StringSerde)?.pipe("a", value)?;
/// }
/// let times: Vec<_> = driver.produced_to("out").iter().map(|record| record.timestamp).collect();
/// assert_eq!(times, [Some(17), Some(18)]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Consumed<K, V> {
    pub(crate) topics: SourceTopics,
    pub(crate) key: Option<SharedSerde<K>>,
    pub(crate) value: Option<SharedSerde<V>>,
    pub(crate) extractor: TimestampExtractor<K, V>,
    /// `None` if no extractor was set.
    pub(super) extractor_id: Option<ExtractorId>,
    pub(crate) tombstone_time: Option<super::timestamps::Custom<K, ()>>,
    /// Whether a panic of the extractor goes to a handler. See `extractor_panics.rs` for the default.
    pub(crate) routes_extractor_panics: Option<bool>,
    pub(crate) max_ahead: Option<std::time::Duration>,
    pub(crate) sort_bound: Option<std::time::Duration>,
    pub(super) written_by: Option<std::sync::Arc<str>>,
    pub(super) max_delay: Option<std::time::Duration>,
    pub(crate) snapshot_ms: Option<i64>,
    /// Where the user sets these options, as the end of a sentence.
    pub(super) place: &'static str,
    pub(crate) errors: SourceErrors,
    pub(crate) cut_over: Option<i64>,
    pub(super) corrector: Option<super::correction::Corrector<K, V>>,
    pub(crate) is_global: bool,
    pub(crate) repartitions: bool,
    pub(crate) reset: Option<OffsetReset>,
    pub(crate) name: Named,
    /// Registers the types' default serdes with the builder, if they are known to have them.
    register_default_serdes: Option<fn(&mut Builder)>,
}
millstream_record::opaque_debug!(Consumed<K, V> { topics, name });

impl<K: 'static, V: 'static> Consumed<K, V> {
    fn from_topics(topics: SourceTopics) -> Self {
        Self {
            topics,
            key: None,
            value: None,
            extractor: TimestampExtractor::default(),
            extractor_id: None,
            tombstone_time: None,
            routes_extractor_panics: None,
            max_ahead: None,
            sort_bound: None,
            written_by: None,
            max_delay: None,
            snapshot_ms: None,
            place: "on its Consumed",
            errors: SourceErrors::default(),
            cut_over: None,
            corrector: None,
            is_global: false,
            repartitions: false,
            reset: None,
            name: Named::default(),
            register_default_serdes: None,
        }
    }
    /// Reads one topic.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = Consumed::<String, i64>::topic("orders").named("all-orders");
    /// builder.stream(orders).to("out");
    /// assert!(builder.build()?.describe().contains("Source: all-orders (topics: [orders])"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn topic(name: impl Into<Arc<str>>) -> Self {
        Self::from_topics(SourceTopics::Names(vec![name.into()]))
    }
    /// Reads several topics as one stream. There is no order between records of different topics.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream(Consumed::<String, i64>::topics(["web-orders", "shop-orders"])).to("orders");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("web-orders", StringSerde, I64Serde)?.pipe("a", 1)?;
    /// driver.input("shop-orders", StringSerde, I64Serde)?.pipe("b", 2)?;
    /// assert_eq!(driver.output("orders", StringSerde, I64Serde)?.read_values()?, [1, 2]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn topics<S: Into<Arc<str>>>(names: impl IntoIterator<Item = S>) -> Self {
        Self::from_topics(SourceTopics::Names(names.into_iter().map(Into::into).collect()))
    }
    /// Reads every topic whose full name matches a regular expression, including topics created later. Requires the
    /// classic group protocol, and a topology without ordering: [`exact`](super::StreamsBuilder::exact) rejects it.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::like_kafka_streams();
    /// builder.stream(Consumed::<String, i64>::pattern("orders-.*")).to("orders");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("orders-uk", StringSerde, I64Serde)?.pipe("a", 1)?;
    /// driver.input("orders-fr", StringSerde, I64Serde)?.pipe("b", 2)?;
    /// assert!(driver.input("old-orders-fr", StringSerde, I64Serde).is_err(), "the whole name must match");
    /// assert_eq!(driver.output("orders", StringSerde, I64Serde)?.read_values()?, [1, 2]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn pattern(pattern: impl Into<Arc<str>>) -> Self {
        Self::from_topics(SourceTopics::Pattern(pattern.into()))
    }
    /// Sets the timestamp extractor, which defines event time for windows and joins. Default: the record timestamp,
    /// which must not be negative. Global stores and unversioned global tables ignore the extractor. A custom one is not
    /// called for the tombstones of a table: see [`tombstone_time`](Self::tombstone_time).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// // The value says when it was measured, in seconds.
    /// let measured = TimestampExtractor::<String, i64>::custom(|record| record.value * 1_000);
    /// builder.stream(Consumed::topic("in").timestamps(measured)).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.at_ms(99).pipe("a", 7)?;
    /// let out = driver.output("out", StringSerde, I64Serde)?.read_all()?;
    /// assert_eq!(out[0].timestamp_ms, 7_000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withTimestampExtractor")]
    #[must_use]
    pub fn timestamps(mut self, extractor: TimestampExtractor<K, V>) -> Self {
        (self.extractor_id, self.extractor) = (Some(extractor.id()), extractor);
        self
    }
    /// Takes event time from the value, in milliseconds since the epoch. A negative result drops the record, or in an
    /// exact topology passes it to the handler. This is short for [`timestamps`](Self::timestamps) with a custom extractor.
    ///
    /// An exact topology also passes a record to the handler if its time is a date from 2001 to 2096 in seconds, and its
    /// Kafka timestamp is a real date. The source must state [`sort_within`](Self::sort_within) if its order matters, and
    /// a table its [`tombstone_time`](Self::tombstone_time).
    ///
    /// Under `like_kafka_streams()`, a record whose time from `Consumed::event_time` is negative is dropped with a warning, and counts
    /// as `invalid_timestamp`. No error handler is called and no dead letter is written.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, _>(Consumed::topic("in").event_time(|seconds: &i64| seconds * 1_000)).to("out");
    /// assert!(builder.build().is_ok());
    /// ```
    #[must_use]
    pub fn event_time(mut self, time_ms: impl Fn(&V) -> i64 + Send + Sync + 'static) -> Self {
        self.routes_extractor_panics = Some(true);
        let stateless = (size_of_val(&time_ms) == 0).then(|| ExtractorId::Function(std::any::Any::type_id(&time_ms)));
        self = self.timestamps(TimestampExtractor::<K, V>::custom(move |record| time_ms(record.value)));
        self.extractor_id = stateless.or(self.extractor_id);
        self
    }
    /// Sets where to start if there is no committed offset. Default: the configured policy, or else earliest.
    ///
    /// The policy applies to a new partition or source. After a loss in Kafka, it applies as follows:
    ///
    /// - A recreated topic is read from its beginning, even under `Latest`. If it is recreated while the application is
    ///   stopped, that can look like expired offsets.
    /// - If retention has deleted unprocessed records, only an explicit policy avoids `OffsetsLost`. There is just a
    ///   warning on a repartition topic, or if nothing was processed since the start position was chosen.
    /// - Beyond the end of the log, an explicit `Latest` continues at the end. An explicit `Earliest` or `ByDuration`
    ///   applies only to stateless applications.
    /// - If offsets have expired, it applies only to stateless applications. A running instance prevents expiry by
    ///   committing idle partitions about once a minute.
    /// - With `OffsetReset::None`, a recreated or truncated source and an offset outside the log are `Configuration`
    ///   errors.
    ///
    /// A truncation can go undetected if no record was processed since a tool or the policy set the offset, or with
    /// librdkafka directly after a transaction marker. The native client needs Kafka 2.7 to find its offset. For
    /// offsets of Kafka Streams, these checks begin with the next commit. A shortened changelog is detected for 64
    /// stores per task.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let live = Consumed::<String, i64>::topic("prices").offset_reset(OffsetReset::Latest);
    /// builder.stream(live).to("out");
    /// let topology = builder.build()?;
    /// assert_eq!(topology.subtopologies()[0].resets, [Some(OffsetReset::Latest)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withOffsetResetPolicy")]
    #[must_use]
    pub fn offset_reset(mut self, reset: OffsetReset) -> Self {
        self.reset = Some(reset);
        self
    }
    /// Sends the records through a repartition topic before any operator sees them. Use it if the producers do not
    /// partition keys with murmur2, as Java's do, or if the topic has gained partitions. librdkafka and the clients
    /// built on it default to CRC32. Default: each record is processed in the partition that it was written to.
    ///
    /// It applies to streams, tables and requests. `build()` rejects it for a global store and in a `TopologyBuilder`.
    /// Tombstones and records without a key are kept. A table then always has its own changelog.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let payments = builder.stream(Consumed::<String, i64>::topic("payments").repartition());
    /// payments.group_by_key().count_with("counts");
    /// assert!(builder.build()?.describe().contains("payments-input"));
    /// # Ok::<(), BuildError>(())
    /// ```
    #[must_use]
    pub fn repartition(mut self) -> Self {
        self.repartitions = true;
        self
    }
    /// Sets the name of the source. Default: a generated name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream(Consumed::<String, i64>::topic("in").named("orders")).to("out");
    /// assert!(builder.build()?.describe().contains("Source: orders (topics: [in])"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withName")]
    #[must_use]
    pub fn named(mut self, name: impl Into<Named>) -> Self {
        self.name = name.into();
        self
    }
}
impl<K: 'static, V: 'static> Consumed<K, V> {
    /// Marks the source as global and removes the extractor, which Kafka Streams ignores for global stores.
    pub(crate) fn into_global_source(mut self) -> Self {
        self.is_global = true;
        self.timestamps(TimestampExtractor::default())
    }
    /// Returns the topic and its source. Records a violation unless there is exactly one topic, given by name.
    #[track_caller]
    pub(crate) fn single(&self, name: &Arc<str>, builder: &mut Builder) -> Option<(Arc<str>, Arc<dyn SourceFactory>)> {
        let topic = self.topics.single();
        if topic.is_none() {
            builder.violation(name, "it must read exactly one topic, by name");
        }
        let source = self.source(name, builder);
        Some((topic?, source))
    }
    /// Returns the source factory, with its serdes resolved.
    #[track_caller]
    pub(crate) fn source(&self, name: &Arc<str>, builder: &mut Builder) -> Arc<dyn SourceFactory> {
        if self.repartitions && !self.is_global {
            builder.violation(name, "Consumed::repartition() requires a StreamsBuilder");
        }
        let (key, value) = self.serdes(name, builder);
        self.configure(source_factory(key, value, self.extractor.clone()))
    }
    /// Returns the given serdes or the defaults of the types. Also checks the options and records them in the builder.
    #[track_caller]
    pub(crate) fn serdes(&self, name: &Arc<str>, builder: &mut Builder) -> (SharedSerde<K>, SharedSerde<V>) {
        self.check_timestamps(name, builder);
        if let Some(register_default_serdes) = self.register_default_serdes {
            register_default_serdes(builder);
        }
        let key = builder.resolve_serde(name, self.key.as_ref(), None);
        if let SourceTopics::Names(topics) = &self.topics {
            topics.iter().for_each(|topic| key.reads_keys_of(topic));
        }
        let value = builder.resolve_serde(name, self.value.as_ref(), None);
        for topic in self.topics.refs() {
            let serdes = builder.source_serdes.entry(topic.name().clone());
            serdes.or_insert_with(|| crate::serde::TopicSerdes::new(&key, &value));
        }
        self.declare_timing(name, builder);
        self.declare_sorting(name, builder);
        self.declare_history(name, builder);
        self.declare_corrections(name, (&key, &value), builder);
        if self.repartitions && self.is_global {
            builder.violation(name, "a global store reads all partitions: remove .repartition()");
        }
        (key, value)
    }
}
impl<K: DefaultSerde, V: DefaultSerde> From<&str> for Consumed<K, V> {
    fn from(topic: &str) -> Self {
        Self {
            register_default_serdes: Some(|builder| {
                builder.register_default_serde::<K>();
                builder.register_default_serde::<V>();
            }),
            ..Self::topic(topic)
        }
    }
}
// A conversion from `&String` would make `stream(name.as_ref())` ambiguous.
impl<K: DefaultSerde, V: DefaultSerde> From<String> for Consumed<K, V> {
    fn from(topic: String) -> Self {
        topic.as_str().into()
    }
}

/// Options for writing a topic. A topic name converts to this if the serdes are known.
/// ```
/// # use millstream_dsl::internal::millstream;
/// # use millstream_dsl::internal::testing::Runner;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// let stream = builder.stream::<String, i64>("in");
/// let by_value = |_: &str, _: &String, n: &i64, _: i32| Some(vec![i32::try_from(*n).unwrap_or(0)]);
/// stream.to(Produced::topic("out").with(StringSerde, I64Serde).partitioner(by_value).named("sink"));
/// stream.to_dynamic_with(|key: &String, _: &i64| format!("of-{key}"), Produced::options().named("dynamic"));
/// let runner = Runner::new(&builder.build()?)?;
/// runner.pipe("in", "a".to_owned(), 3i64)?;
/// let written: Vec<_> = runner.written().into_iter().map(|record| (record.topic, record.partition)).collect();
/// assert_eq!(written, [("out".to_owned(), Some(3)), ("of-a".to_owned(), None)]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Produced<K, V> {
    pub(crate) topic: Arc<str>,
    pub(crate) key: Option<SharedSerde<K>>,
    pub(crate) value: Option<SharedSerde<V>>,
    pub(crate) partitioner: Option<Arc<dyn Partitioner<K, V>>>,
    pub(crate) takes_history: bool,
    pub(crate) name: Named,
}
millstream_record::opaque_debug!(Produced<K, V> { topic, name });
impl<K: 'static, V: 'static> Produced<K, V> {
    /// Writes one topic. Pass a computed name by value, as in `Produced::topic(format!("{stage}-orders"))`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.stream::<String, i64>("in");
    /// orders.to(Produced::topic("copies").named("copy"));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// assert_eq!(driver.output("copies", StringSerde, I64Serde)?.read_key_values()?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn topic(name: impl Into<Arc<str>>) -> Self {
        Self {
            topic: name.into(),
            key: None,
            value: None,
            partitioner: None,
            takes_history: false,
            name: Named::default(),
        }
    }
    /// Creates options for a topic chosen per record; see
    /// [`KStream::to_dynamic_with`](super::KStream::to_dynamic_with).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.stream::<String, i64>("in");
    /// let by_shop = |shop: &String, _: &i64| format!("orders-of-{shop}");
    /// orders.to_dynamic_with(by_shop, Produced::options().named("by-shop"));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("kiosk", 1)?;
    /// assert_eq!(driver.produced_to("orders-of-kiosk").len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn options() -> Self {
        Self::topic("")
    }
    /// Sets a custom partitioner, which may choose several partitions. Default: murmur2 of the key bytes, as in Java.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.stream::<String, i64>("in");
    /// let large_ones_apart = |_: &str, _: &String, n: &i64, _: i32| Some(vec![if *n > 100 { 1 } else { 0 }]);
    /// orders.to(Produced::topic("out").partitioner(large_ones_apart));
    /// let runner = millstream_dsl::internal::testing::Runner::new(&builder.build()?)?;
    /// for n in [7i64, 700] {
    ///     runner.pipe("in", "a".to_owned(), n)?;
    /// }
    /// let partitions: Vec<_> = runner.written().iter().map(|record| record.partition).collect();
    /// assert_eq!(partitions, [Some(0), Some(1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withStreamPartitioner")]
    #[doc(alias = "StreamPartitioner")]
    #[must_use]
    pub fn partitioner(mut self, partitioner: impl Partitioner<K, V> + 'static) -> Self {
        self.partitioner = Some(Arc::new(partitioner));
        self
    }
    /// Sets the name of the sink. Default: a generated name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.stream::<String, i64>("in");
    /// orders.to(Produced::topic("out").named("shipped"));
    /// assert!(builder.build()?.describe().contains("Sink: shipped (topic: out)"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withName")]
    #[must_use]
    pub fn named(mut self, name: impl Into<Named>) -> Self {
        self.name = name.into();
        self
    }
}
impl<K: 'static, V: 'static> From<&str> for Produced<K, V> {
    fn from(topic: &str) -> Self {
        Self::topic(topic)
    }
}
impl<K: 'static, V: 'static> From<String> for Produced<K, V> {
    fn from(topic: String) -> Self {
        Self::topic(topic)
    }
}

/// Options for repartitioning a stream.
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// builder.accept(Risk::CustomPartitioner);
/// let by_length = |_: &str, key: &String, _: &i64, partitions: i32| Some(vec![key.len() as i32 % partitions]);
/// let lines = Repartitioned::named("lines").partitions(3).partitioner(by_length).with(StringSerde, I64Serde);
/// builder.stream::<String, i64>("in").repartition_with(lines).to("out");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// driver.input("in", StringSerde, I64Serde)?.pipe("a", 1)?;
/// assert_eq!(driver.produced_to("app-ordered-lines-repartition").len(), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Repartitioned<K, V> {
    pub(crate) name: Option<Arc<str>>,
    pub(crate) key: Option<SharedSerde<K>>,
    pub(crate) value: Option<SharedSerde<V>>,
    pub(crate) partitions: Option<i32>,
    pub(crate) partitioner: Option<Arc<dyn Partitioner<K, V>>>,
}
millstream_record::opaque_debug!(Repartitioned<K, V> { name, partitions });
impl<K, V> Default for Repartitioned<K, V> {
    fn default() -> Self {
        Self {
            name: None,
            key: None,
            value: None,
            partitions: None,
            partitioner: None,
        }
    }
}
impl<K: 'static, V: 'static> Repartitioned<K, V> {
    /// Names the topic `<application>-<name>-repartition`, or `<application>-ordered-<name>-repartition` in an exact or
    /// ordered topology. A generated name changes with the topology.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.stream::<String, i64>("in");
    /// orders.repartition_with(Repartitioned::named("orders")).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 1)?;
    /// assert_eq!(driver.produced_to("app-ordered-orders-repartition").len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "as")]
    pub fn named(name: impl Into<Arc<str>>) -> Self {
        Self {
            name: Some(name.into()),
            ..Self::default()
        }
    }
    /// Enforces a partition count, which is also the number of downstream tasks. Default: that of the sources.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.stream::<String, i64>("in");
    /// orders.repartition_with(Repartitioned::named("orders").partitions(24)).to("out");
    /// let text = format!("{:?}", builder.build()?.subtopologies()[1].sources);
    /// assert!(text.contains("partitions: Some(24)"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withNumberOfPartitions")]
    #[must_use]
    pub fn partitions(mut self, partitions: i32) -> Self {
        self.partitions = Some(partitions);
        self
    }
    /// Sets a custom partitioner. Default: murmur2 of the key bytes.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::CustomPartitioner);
    /// let orders = builder.stream::<String, i64>("in");
    /// let by_length = |_: &str, key: &String, _: &i64, count: i32| Some(vec![key.len() as i32 % count]);
    /// orders.repartition_with(Repartitioned::named("orders").partitioner(by_length)).to("out");
    /// let runner = millstream_dsl::internal::testing::Runner::new(&builder.build()?)?;
    /// runner.pipe("in", "abc".to_owned(), 1i64)?;
    /// assert_eq!(runner.written()[0].partition, Some(3), "one of four partitions");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withStreamPartitioner")]
    #[must_use]
    pub fn partitioner(mut self, partitioner: impl Partitioner<K, V> + 'static) -> Self {
        self.partitioner = Some(Arc::new(partitioner));
        self
    }
}

serde_options!(Consumed);
serde_options!(Produced);
serde_options!(Repartitioned);
