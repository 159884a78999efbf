//! Options of joins.
use std::{sync::Arc, time::Duration};

use millstream_state::StoreBackend;

use super::store_options::store_options;
use crate::{
    serde::{Serde, SharedSerde, serde_options},
    stream::Named,
    topology::OwnUpdates,
    window::whole_millis,
};

/// Options of a stream-table join. Kafka Streams: `Joined`.
#[derive(Clone)]
pub struct Joined<K, V> {
    pub(crate) name: Named,
    pub(crate) key: Option<SharedSerde<K>>,
    pub(crate) value: Option<SharedSerde<V>>,
    /// The grace period in milliseconds: how long a stream record is buffered before it is joined with the table.
    pub(crate) grace_ms: Option<i64>,
    pub(crate) own_updates: Option<OwnUpdates>,
}
millstream_record::opaque_debug!(Joined < K, V > { name });
impl<K, V> Default for Joined<K, V> {
    fn default() -> Self {
        Self {
            name: Named::default(),
            key: None,
            value: None,
            grace_ms: None,
            own_updates: None,
        }
    }
}
impl<K: 'static, V: 'static> Joined<K, V> {
    /// Creates default options: no grace period, inferred serdes and generated names.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let prices = builder.table::<String, i64>("prices");
    /// let orders = builder.stream::<String, i64>("in");
    /// orders.join_with(&prices, |_, n, price| n * price, Joined::new()).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// driver.input("prices", StringSerde, I64Serde)?.pipe("tea", 3)?;
    /// input.pipe("tea", 10)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [30]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn new() -> Self {
        Self::default()
    }
    /// Names the operator and the repartition topic, if one is needed.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let prices = builder.table::<String, i64>("prices");
    /// let orders = builder.stream::<String, i64>("in");
    /// let tea = orders.select_key(|_, _| "tea".to_owned());
    /// tea.join_with(&prices, |_, n, price| n * price, Joined::named("at-its-price")).to("out");
    /// let text = builder.build()?.describe();
    /// assert!(text.contains("Processor: at-its-price (stores: ["));
    /// assert!(text.contains("(topic: ordered-at-its-price-repartition)"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "as")]
    #[doc(alias = "withName")]
    pub fn named(name: impl Into<Named>) -> Self {
        Self {
            name: name.into(),
            ..Self::default()
        }
    }
    /// Buffers records until stream time has advanced by `grace`, so that they can match table updates that arrive
    /// late. A row with a later timestamp than the record is not found. The table must retain history for at least as long; see
    /// [`Materialized::versioned`](crate::options::Materialized::versioned). By default, records are joined
    /// immediately. Kafka Streams: `Joined.withGracePeriod`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let prices = builder.table_with("prices", Materialized::<String, i64>::named("prices").versioned(hours(1)));
    /// builder
    ///     .stream::<String, i64>("orders")
    ///     .join_with(&prices, |_, n, price| n * price, Joined::new().grace(seconds(5)))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("orders", "tea".to_owned(), 10i64, 2_000)?; // before its price
    /// driver.pipe_at("prices", "tea".to_owned(), Some(3i64), 1_500)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, []);
    /// driver.pipe_at("orders", "tea".to_owned(), 1i64, 7_000)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("tea".to_owned(), 30)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withGracePeriod")]
    #[must_use]
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace_ms = Some(whole_millis(grace));
        self
    }
    /// States whether a record sees its own updates, if the table derives from the same input as the stream. It needs
    /// an exact or ordered topology, and excludes a grace period. By default, the order of declaration decides.
    ///
    /// Without this option, a record sees its updates if the table's branch is declared first. For `join_many`,
    /// `exact()` rejects that and `like_kafka_streams()` warns.
    ///
    /// If the two branches reach the table through different topics, own updates are all those of the same source
    /// record or due work. If they fork in its task, they are those of the record at the fork. The option moves one
    /// branch or topic ahead of the other, which also applies to other operators on them. `build()` rejects options
    /// that contradict each other, and `Excluded` for a stream of the table's updates.
    ///
    /// If the table has other sources than the stream, an exact topology reads its rows before the records with the same
    /// timestamp. `Excluded` waives that, which resolves two joins that need opposite orders.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let payments = builder.stream::<String, i64>("in");
    /// let (counts, before) = (payments.group_by_key().count(), Joined::new().own_updates(OwnUpdates::Excluded));
    /// payments.left_join_with(&counts, |_, _, count| count.copied().unwrap_or(0), before).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("card", 5)?;
    /// input.pipe("card", 7)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [0, 1]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn own_updates(mut self, own_updates: OwnUpdates) -> Self {
        self.own_updates = Some(own_updates);
        self
    }
}
serde_options!(Joined);
impl<K: 'static, V: 'static> From<&str> for Joined<K, V> {
    fn from(name: &str) -> Self {
        Self::named(name)
    }
}

/// Options of a stream-stream join. Kafka Streams: `StreamJoined`.
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// let (left, right) = (builder.stream::<String, i64>("left"), builder.stream::<String, i64>("right"));
/// let options = StreamJoined::named("sums")
///     .store_named("kept")
///     .with(StringSerde, I64Serde, I64Serde)
///     .in_memory()
///     .topic_config("segment.bytes", "1000000");
/// let windows = JoinWindows::of(seconds(5)).grace(seconds(0));
/// left.try_join_stream_with(&right, |_, l, r| Ok::<_, BoxError>(l + r), windows, options).to("out");
/// let topology = builder.build()?;
/// let stores = &topology.subtopologies()[0].stores;
/// let names: Vec<&str> = stores.iter().map(|store| &*store.spec.name).collect();
/// assert_eq!(names, ["kept-this-join-store", "kept-other-join-store"]);
/// # Ok::<(), BuildError>(())
/// ```
#[derive(Clone)]
pub struct StreamJoined<K, V1, V2> {
    pub(crate) name: Named,
    pub(crate) store_name: Option<Arc<str>>,
    pub(crate) key: Option<SharedSerde<K>>,
    pub(crate) value: Option<SharedSerde<V1>>,
    pub(crate) other_value: Option<SharedSerde<V2>>,
    /// `None` uses the application's default.
    pub(crate) backend: Option<StoreBackend>,
    pub(crate) logging: bool,
    pub(crate) topic_config: Vec<(String, String)>,
    /// The graph nodes that receive records which arrive too late for the join, as (left stream, right stream).
    pub(crate) late: Option<(crate::topology::GraphId, crate::topology::GraphId)>,
}
millstream_record::opaque_debug!(StreamJoined < K, V1, V2 > { name });
impl<K, V1, V2> Default for StreamJoined<K, V1, V2> {
    fn default() -> Self {
        Self {
            name: Named::default(),
            store_name: None,
            key: None,
            value: None,
            other_value: None,
            backend: None,
            logging: true,
            topic_config: Vec::new(),
            late: None,
        }
    }
}
impl<K: 'static, V1: 'static, V2: 'static> StreamJoined<K, V1, V2> {
    /// Creates default options, with inferred serdes and generated names.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let (left, right) = (builder.stream::<String, i64>("left"), builder.stream::<String, i64>("right"));
    /// let sum = |_: &String, l: &i64, r: &i64| Ok::<_, BoxError>(l + r);
    /// let windows = JoinWindows::of(seconds(5)).grace(seconds(0));
    /// left.try_join_stream_with(&right, sum, windows, StreamJoined::new().in_memory()).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("left", StringSerde, I64Serde)?.pipe("a", 1)?;
    /// driver.input("right", StringSerde, I64Serde)?.pipe("a", 2)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [3]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn new() -> Self {
        Self::default()
    }
    /// Sets the base name of the operators and of any repartition topics.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let (left, right) = (builder.stream::<String, i64>("left"), builder.stream::<String, i64>("right"));
    /// let sum = |_: &String, l: &i64, r: &i64| Ok::<_, BoxError>(l + r);
    /// let windows = JoinWindows::of(seconds(5)).grace(seconds(0));
    /// left.try_join_stream_with(&right, sum, windows, StreamJoined::named("sums")).to("out");
    /// assert!(builder.build()?.describe().contains("Processor: sums-this-join (stores: ["));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "as")]
    #[doc(alias = "withName")]
    pub fn named(name: impl Into<Named>) -> Self {
        Self {
            name: name.into(),
            ..Self::default()
        }
    }
    /// Sets the base name of the stores and their changelogs. Generated names change with the topology.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let (left, right) = (builder.stream::<String, i64>("left"), builder.stream::<String, i64>("right"));
    /// let sum = |_: &String, l: &i64, r: &i64| Ok::<_, BoxError>(l + r);
    /// let options = StreamJoined::new().store_named("kept");
    /// left.try_join_stream_with(&right, sum, JoinWindows::of(seconds(5)).grace(seconds(0)), options).to("out");
    /// let text = builder.build()?.describe();
    /// assert!(text.contains("(stores: [kept-this-join-store])"));
    /// assert!(text.contains("(stores: [kept-other-join-store])"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withStoreName")]
    #[must_use]
    pub fn store_named(mut self, name: impl Into<Arc<str>>) -> Self {
        self.store_name = Some(name.into());
        self
    }
    /// Sets the key and value serdes for the join's stores. Default: the serdes that the streams were read with.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let left = builder.stream::<String, i64>("left").map_values(|n| vec![*n]); // no serde is known for lists
    /// let right = builder.stream::<String, i64>("right");
    /// let append = |_: &String, l: &Vec<i64>, r: &i64| Ok::<_, BoxError>(l.iter().sum::<i64>() + r);
    /// let options = StreamJoined::new().with(StringSerde, json(), I64Serde);
    /// left.try_join_stream_with(&right, append, JoinWindows::of(seconds(5)).grace(seconds(0)), options).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("left", StringSerde, I64Serde)?.pipe("a", 1)?;
    /// driver.input("right", StringSerde, I64Serde)?.pipe("a", 2)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [3]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withKeySerde")]
    #[doc(alias = "withValueSerde")]
    #[doc(alias = "withOtherValueSerde")]
    #[must_use]
    pub fn with(
        mut self,
        key: impl Serde<K> + 'static,
        value: impl Serde<V1> + 'static,
        other_value: impl Serde<V2> + 'static,
    ) -> Self {
        self.key = Some(Arc::new(key));
        self.value = Some(Arc::new(value));
        self.other_value = Some(Arc::new(other_value));
        self
    }
}
store_options!(
    StreamJoined<K, V1, V2>,
    r#"left.try_join_stream_with(&right, sum, JoinWindows::of(seconds(5)).grace(seconds(0)), StreamJoined::new()"#,
    ");"
);
impl<K: 'static, V1: 'static, V2: 'static> From<&str> for StreamJoined<K, V1, V2> {
    fn from(name: &str) -> Self {
        Self::named(name)
    }
}
