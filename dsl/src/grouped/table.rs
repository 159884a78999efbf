//! Tables grouped by a new key: `group_by` and its aggregations.
use std::{
    cell::{OnceCell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::StoreKind;

use crate::{
    engine::BoxError,
    operators::{
        table_aggregate::{FoldFunction, TableFold, sizes_store, table_aggregate},
        table_group_by::{Selector, table_group_by},
    },
    options::{Grouped, Materialized},
    ordered::IntoOrdered,
    serde::{GroupedChange, GroupedChangeSerde, I64Serde, SharedSerde},
    stream::{Named, SinkOptions, TimestampExtractor, sink_factory, source_factory},
    table::{KTable, emitted::EmittedPlan, view::StoredView},
    topology::{
        BuilderRef, EventTime, GraphId, InternalTopic, Operator, SinkTarget, Step, StoreBuilder, TopicKind,
        TopologyWriter, UpgradeFrom, keys::KeyFormat,
    },
};

const AGGREGATE: &str = "KTABLE-AGGREGATE-";
const REDUCE: &str = "KTABLE-REDUCE-";

/// The node of a repartition topic, and the name of its source.
type Repartitioned = (GraphId, Arc<str>);

/// A table grouped by a new key. Kafka Streams: `KGroupedTable`.
pub struct KGroupedTable<K, V> {
    builder: BuilderRef,
    node: GraphId,
    name: Named,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    /// The repartition topic that all aggregations of a named grouping share.
    repartitioned: Rc<RefCell<Option<Repartitioned>>>,
    /// The name of the first repartition topic, without its suffix. It also names the store of emitted results.
    first_topic: Rc<OnceCell<Arc<str>>>,
    deletes_empty: bool,
}
millstream_record::opaque_debug!(KGroupedTable < K, V > { name });
impl<K, V> Clone for KGroupedTable<K, V> {
    fn clone(&self) -> Self {
        Self {
            builder: self.builder.clone(),
            node: self.node,
            name: self.name.clone(),
            key: self.key.clone(),
            value: self.value.clone(),
            repartitioned: self.repartitioned.clone(),
            first_topic: self.first_topic.clone(),
            deletes_empty: self.deletes_empty,
        }
    }
}

impl<K: 'static, V: 'static> KTable<K, V> {
    /// Maps each row to a new key and value with `selector` and groups by that key, through a repartition topic.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// // user -> city, to city -> number of users
    /// builder
    ///     .table::<String, String>("cities")
    ///     .group_by(|user, city| (city.clone(), user.clone()))
    ///     .count()
    ///     .to_stream()
    ///     .to("inhabitants");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("cities", "ann".to_owned(), Some("Rome".to_owned()))?;
    /// driver.pipe("cities", "ann".to_owned(), Some("Oslo".to_owned()))?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("inhabitants")?,
    ///     [("Rome".to_owned(), Some(1)), ("Rome".to_owned(), Some(0)), ("Oslo".to_owned(), Some(1))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "groupBy")]
    #[must_use]
    #[track_caller]
    pub fn group_by<K2: 'static, V2: 'static>(
        &self,
        selector: impl Fn(&K, &V) -> (K2, V2) + Send + Sync + 'static,
    ) -> KGroupedTable<K2, V2> {
        self.group_by_with(selector, Grouped::new())
    }
    /// Like [`group_by`](Self::group_by), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, i64>("in");
    /// table
    ///     .group_by_with(|_, n| ("all".to_owned(), *n), Grouped::named("all"))
    ///     .count()
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "b".to_owned(), Some(2i64))?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("all".to_owned(), Some(1)), ("all".to_owned(), Some(2))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn group_by_with<K2: 'static, V2: 'static>(
        &self,
        selector: impl Fn(&K, &V) -> (K2, V2) + Send + Sync + 'static,
        grouped: impl Into<Grouped<K2, V2>>,
    ) -> KGroupedTable<K2, V2> {
        self.try_group_by_with(move |k, v| Ok::<_, BoxError>(selector(k, v)), grouped)
    }
    /// Like [`group_by`](Self::group_by), with a fallible function; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, String>("in");
    /// let by_number = |k: &String, text: &String| text.parse::<i64>().map(|n| (n, k.clone()));
    /// table.try_group_by_with(by_number, Grouped::named("numbers")).count().to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some("7".to_owned()))?;
    /// assert_eq!(driver.read::<i64, Option<i64>>("out")?, [(7, Some(1))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_group_by_with<K2: 'static, V2: 'static, E: Into<BoxError>>(
        &self,
        selector: impl Fn(&K, &V) -> Result<(K2, V2), E> + Send + Sync + 'static,
        grouped: impl Into<Grouped<K2, V2>>,
    ) -> KGroupedTable<K2, V2> {
        let grouped = grouped.into();
        let selector: Selector<K, V, K2, V2> = Arc::new(move |k: &K, v: &V| selector(k, v).map_err(Into::into));
        let name = self.next_name(&grouped.name, "KTABLE-SELECT-");
        self.view.enable_old_values(true);
        let mut builder = self.builder.borrow_mut();
        let key = builder.resolve_serde(&name, grouped.key.as_ref(), None);
        let value = builder.resolve_serde(&name, grouped.value.as_ref(), None);
        builder.check_not_always_null(&name, Some(&key));
        builder.check_group_is_not_nullable(&name, &key);
        builder.check_not_always_null(&name, Some(&value));
        let serdes = (key.clone(), value.clone());
        let versioned = self.view.is_versioned();
        let emitted = EmittedPlan::of(self, &mut builder, &self.view.lineage());
        let first_topic = Rc::<OnceCell<Arc<str>>>::default();
        let topic = first_topic.clone();
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let (key, value) = serdes.clone();
            let combines_changes = writer
                .config
                .upgrade_from
                .is_none_or(UpgradeFrom::knows_combined_changes);
            let factory = table_group_by(
                selector.clone(),
                key,
                value,
                combines_changes,
                versioned,
                emitted.clone(),
            );
            if let Some((emitted, topic)) = emitted.as_ref().zip(topic.get()) {
                writer.retractions.insert(name.clone(), emitted.sends(topic.clone()));
            }
            writer.add_processor(name, parents, Operator::map(), factory);
        };
        let node = builder.add(&[self.node], name, Step::Other, write);
        KGroupedTable {
            builder: self.builder.clone(),
            node,
            name: grouped.name,
            key,
            value,
            repartitioned: Rc::default(),
            first_topic,
            deletes_empty: false,
        }
    }
}

/// Returns the store of the group sizes. It has the keys of the store of `results`, and is lost only together with that.
fn plan_sizes(results: &StoreBuilder) -> StoreBuilder {
    let kind = StoreKind::KeyValue { timestamped: false };
    let mut sizes = StoreBuilder::persistent(sizes_store(&results.spec.name), kind, results.settings.clone());
    (sizes.spec.backend, sizes.default_backend) = (results.spec.backend, results.default_backend);
    sizes.spec.logging = results.spec.logging;
    sizes.keys = results.keys.clone().map(|keys| KeyFormat { value: None, ..keys });
    sizes
}

impl<K: 'static, V: 'static> KGroupedTable<K, V> {
    /// Makes the aggregations that follow delete a group when its last row leaves, and forward a tombstone.
    ///
    /// By default, as in Kafka Streams, a group keeps its last result, such as a count of 0, so the store grows with each
    /// group that has ever existed. A deleted group that gets a row again starts like a new one. A group that has rows is
    /// never deleted, whatever its result. The subtractor is not called for the last row.
    ///
    /// `reduce` and `aggregate` count the rows of each group in a second store, `NAME-group-sizes`. Under at-least-once,
    /// a repeated update makes that number wrong, like any count. The store of the results cannot be versioned.
    /// The topology must be exact or have an `EventTime` setting.
    ///
    /// A deployment that adds this call to an aggregation with results is rejected, because the sizes of its groups are
    /// unknown. Give its store a new name, so that it is back-filled from the table. The call can be removed at any time.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let cities = builder.table::<String, String>("homes").group_by(|who, city| (city.clone(), who.clone()));
    /// cities.delete_empty_groups().count().to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("homes", "ann".to_owned(), Some("Rome".to_owned()))?;
    /// driver.pipe("homes", "ann".to_owned(), None::<String>)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("Rome".to_owned(), Some(1)), ("Rome".to_owned(), None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn delete_empty_groups(&self) -> Self {
        Self {
            deletes_empty: true,
            ..self.clone()
        }
    }
    /// Counts the rows of each group.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.table::<String, String>("homes").group_by(|who, city| (city.clone(), who.clone())).count().to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("homes", "ann".to_owned(), Some("Rome".to_owned()))?;
    /// driver.pipe("homes", "bob".to_owned(), Some("Rome".to_owned()))?;
    /// driver.pipe("homes", "ann".to_owned(), None::<String>)?;
    /// let counts: Vec<_> = driver.read::<String, Option<i64>>("out")?.into_iter().map(|(_, n)| n).collect();
    /// assert_eq!(counts, [Some(1), Some(2), Some(1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn count(&self) -> KTable<K, i64> {
        self.count_with(Materialized::new())
    }
    /// Like [`count`](Self::count), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, i64>("in");
    /// table
    ///     .group_by(|_, n| ("all".to_owned(), *n))
    ///     .count_with("counts")
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "b".to_owned(), Some(2i64))?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("all".to_owned(), Some(1)), ("all".to_owned(), Some(2))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn count_with(&self, materialized: impl Into<Materialized<K, i64>>) -> KTable<K, i64> {
        let step = |by: i64| -> FoldFunction<K, V, i64> {
            Arc::new(move |_, _, old| Ok(Some(old.unwrap_or(0).wrapping_add(by))))
        };
        let count_serde: SharedSerde<i64> = Arc::new(I64Serde);
        let fold = TableFold {
            add: step(1),
            subtract: step(-1),
            first: None,
            size: Some(|count| *count),
        };
        self.add(fold, materialized.into(), AGGREGATE, Some(&count_serde))
    }
    /// Combines the values of each group, starting from the first value.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let stock = builder.table::<String, i64>("shelves");
    /// stock.group_by(|_, n| ("all".to_owned(), *n)).reduce(|sum, n| sum + n, |sum, n| sum - n).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (shelf, n) in [("a", 2i64), ("b", 3), ("a", 1)] {
    ///     driver.pipe("shelves", shelf.to_owned(), Some(n))?;
    /// }
    /// let sums: Vec<_> = driver.read::<String, Option<i64>>("out")?.into_iter().map(|(_, n)| n).collect();
    /// assert_eq!(sums.last(), Some(&Some(4)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn reduce(
        &self,
        adder: impl Fn(V, &V) -> V + Send + Sync + 'static,
        subtractor: impl Fn(V, &V) -> V + Send + Sync + 'static,
    ) -> KTable<K, V> {
        self.reduce_with(adder, subtractor, Materialized::new())
    }
    /// Like [`reduce`](Self::reduce), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, i64>("in");
    /// table
    ///     .group_by(|_, n| ("all".to_owned(), *n))
    ///     .reduce_with(|sum, n| sum + n, |sum, n| sum - n, "sums")
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "b".to_owned(), Some(2i64))?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("all".to_owned(), Some(1)), ("all".to_owned(), Some(3))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn reduce_with(
        &self,
        adder: impl Fn(V, &V) -> V + Send + Sync + 'static,
        subtractor: impl Fn(V, &V) -> V + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V>>,
    ) -> KTable<K, V> {
        self.try_reduce_with(
            move |a, v| Ok::<_, BoxError>(Some(adder(a, v))),
            move |a, v| Ok::<_, BoxError>(Some(subtractor(a, v))),
            materialized,
        )
    }
    /// Like [`reduce`](Self::reduce), with fallible functions; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, i64>("in");
    /// let plus = |sum: i64, n: &i64| sum.checked_add(*n).map(Some).ok_or("too much");
    /// let minus = |sum: i64, n: &i64| sum.checked_sub(*n).map(Some).ok_or("too little");
    /// table
    ///     .group_by(|_, n| ("all".to_owned(), *n))
    ///     .try_reduce_with(plus, minus, "sums")
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "b".to_owned(), Some(2i64))?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("all".to_owned(), Some(1)), ("all".to_owned(), Some(3))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_reduce_with<E: Into<BoxError>>(
        &self,
        adder: impl Fn(V, &V) -> Result<Option<V>, E> + Send + Sync + 'static,
        subtractor: impl Fn(V, &V) -> Result<Option<V>, E> + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V>>,
    ) -> KTable<K, V> {
        let no_first_value = || -> BoxError { "a reduction has no first value".into() };
        let add: FoldFunction<K, V, V> =
            Arc::new(move |_, v, old| adder(old.ok_or_else(no_first_value)?, v).map_err(Into::into));
        let subtract: FoldFunction<K, V, V> =
            Arc::new(move |_, v, old| subtractor(old.ok_or_else(no_first_value)?, v).map_err(Into::into));
        let fold = TableFold {
            add,
            subtract,
            first: Some(|value| value),
            size: None,
        };
        self.add(fold, materialized.into(), REDUCE, Some(&self.value))
    }
    /// Aggregates per group. `adder` adds a row's new value, and `subtractor` removes its old one.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let homes = builder.table::<String, String>("homes");
    /// homes
    ///     .group_by(|who, city| (city.clone(), who.clone()))
    ///     .aggregate(|| 0i64, |_, who, letters| letters + who.len() as i64, |_, who, letters| letters - who.len() as i64)
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("homes", "ann".to_owned(), Some("Rome".to_owned()))?;
    /// driver.pipe("homes", "ann".to_owned(), None::<String>)?;
    /// let letters: Vec<_> = driver.read::<String, Option<i64>>("out")?.into_iter().map(|(_, n)| n).collect();
    /// assert_eq!(letters, [Some(3), Some(0)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate<A: 'static>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        adder: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
        subtractor: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
    ) -> KTable<K, A> {
        self.aggregate_with(initial, adder, subtractor, Materialized::new())
    }
    /// Like [`aggregate`](Self::aggregate), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, i64>("in");
    /// table
    ///     .group_by(|_, n| ("all".to_owned(), *n))
    ///     .aggregate_with(|| 0, |_, n, sum| sum + n, |_, n, sum| sum - n, "sums")
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "b".to_owned(), Some(2i64))?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("all".to_owned(), Some(1)), ("all".to_owned(), Some(3))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate_with<A: 'static>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        adder: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
        subtractor: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, A>>,
    ) -> KTable<K, A> {
        self.try_aggregate_with(
            initial,
            move |k, v, a| Ok::<_, BoxError>(Some(adder(k, v, a))),
            move |k, v, a| Ok::<_, BoxError>(Some(subtractor(k, v, a))),
            materialized,
        )
    }
    /// Like [`aggregate`](Self::aggregate), with fallible functions; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, i64>("in");
    /// let plus = |_: &String, n: &i64, sum: i64| sum.checked_add(*n).map(Some).ok_or("too much");
    /// let minus = |_: &String, n: &i64, sum: i64| sum.checked_sub(*n).map(Some).ok_or("too little");
    /// table
    ///     .group_by(|_, n| ("all".to_owned(), *n))
    ///     .try_aggregate_with(|| 0, plus, minus, "sums")
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "b".to_owned(), Some(2i64))?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("all".to_owned(), Some(1)), ("all".to_owned(), Some(3))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_aggregate_with<A: 'static, E: Into<BoxError>>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        adder: impl Fn(&K, &V, A) -> Result<Option<A>, E> + Send + Sync + 'static,
        subtractor: impl Fn(&K, &V, A) -> Result<Option<A>, E> + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, A>>,
    ) -> KTable<K, A> {
        let initial = Arc::new(initial);
        let start = initial.clone();
        let fold = TableFold {
            add: Arc::new(move |k: &K, v: &V, old: Option<A>| {
                adder(k, v, old.unwrap_or_else(|| initial())).map_err(Into::into)
            }),
            subtract: Arc::new(move |k: &K, v: &V, old: Option<A>| {
                subtractor(k, v, old.unwrap_or_else(|| start())).map_err(Into::into)
            }),
            first: None,
            size: None,
        };
        self.add(fold, materialized.into(), AGGREGATE, None)
    }

    #[track_caller]
    fn add<A: 'static>(
        &self,
        fold: TableFold<K, V, A>,
        materialized: Materialized<K, A>,
        prefix: &str,
        inherited_value: Option<&SharedSerde<A>>,
    ) -> KTable<K, A> {
        let mut builder = self.builder.borrow_mut();
        // As in Kafka Streams, a generated store name has the prefix `AGGREGATE` even for `reduce`.
        let store = materialized.store_name(&mut builder, AGGREGATE);
        let explicit_name = materialized.operator.name();
        let sink = builder.suffixed(explicit_name, "-sink", "KSTREAM-SINK-");
        let source = builder.suffixed(explicit_name, "-source", "KSTREAM-SOURCE-");
        let name = builder.name_consuming_index(explicit_name, prefix);
        if materialized.ttl.is_some() {
            let problem = "an aggregate of a table cannot have a TTL, because rows would later be subtracted from an expired \
                           result: give the TTL to the table before `group_by`, and call `delete_empty_groups` after it";
            builder.invalid_argument(&store, problem);
        }
        let deletes_empty = self.deletes_empty;
        if deletes_empty && materialized.is_versioned() {
            let problem = "an aggregation with `delete_empty_groups` cannot be versioned, because the deletion of a group \
                           would hide a later row with an older timestamp";
            builder.invalid_argument(&store, problem);
        }
        let mut planned = materialized.plan_aggregate(&mut builder, &store, Some(&self.key), inherited_value);
        drop(builder);
        let (parent, source) = self.repartition(&store, sink, source);
        let view = StoredView::new(&planned.plan);
        let (plan, send_old) = (planned.plan, view.send_old.clone());
        let sizes = (deletes_empty && fold.size.is_none()).then(|| plan_sizes(&planned.store));
        planned.store.deletes_empty_groups = deletes_empty;
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            if deletes_empty && writer.event_time == EventTime::default() {
                let problem = "`delete_empty_groups` needs `StreamsBuilder::exact()` or an `EventTime` setting; otherwise, as in \
                               Kafka Streams, a table can retract a row that it never had, and its group would be deleted early";
                writer.invalid_argument(name, problem);
            }
            let (operator, factory) = table_aggregate(fold.clone(), plan.clone(), send_old.get(), deletes_empty);
            writer.add_processor(name, parents, operator, factory);
            for store in std::iter::once(&planned.store).chain(&sizes) {
                writer.add_store(store.clone(), std::slice::from_ref(name));
            }
        };
        let node = self
            .builder
            .borrow_mut()
            .add(&[parent], name.clone(), Step::Other, write);
        let sources = Arc::new([source].into_set());
        view.into_table(&self.builder, (node, name), sources, materialized.name)
    }

    /// Adds the repartition topic for an aggregation. If the `Grouped` has a name, all its aggregations share a topic.
    #[track_caller]
    fn repartition(&self, store: &Arc<str>, sink: Arc<str>, source: Arc<str>) -> (GraphId, Arc<str>) {
        if let Some(name) = self.name.name() {
            if let Some(shared) = self.repartitioned.borrow().clone() {
                return shared;
            }
            let new_topic = self.add_repartition(name, sink, source);
            *self.repartitioned.borrow_mut() = Some(new_topic.clone());
            return new_topic;
        }
        self.add_repartition(store, sink, source)
    }
    #[track_caller]
    fn add_repartition(&self, topic: &str, sink: Arc<str>, source: Arc<str>) -> (GraphId, Arc<str>) {
        self.first_topic.get_or_init(|| topic.into());
        let topic = InternalTopic::repartition(&format!("{topic}-repartition"), None);
        let serdes = (self.key.clone(), self.value.clone());
        let write = move |source: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let (key, value) = serdes.clone();
            let value: SharedSerde<GroupedChange<V>> = Arc::new(GroupedChangeSerde::new(value));
            let options = SinkOptions {
                key: key.clone(),
                value: value.clone(),
                reuse_key_bytes: true,
                topic: topic.name.clone(),
                topic_fn: None,
                partitioner: None,
            };
            let target = SinkTarget::Internal(topic.clone());
            writer.add_sink(&sink, target, parents, Operator::map(), sink_factory(options));
            writer.partitioned_by(source, &key);
            let read = source_factory(key, value, TimestampExtractor::Record);
            writer.add_reader(source, topic.clone(), TopicKind::TableUpdates, read);
        };
        let node = self
            .builder
            .borrow_mut()
            .add(&[self.node], source.clone(), Step::Other, write);
        (node, source)
    }
}
