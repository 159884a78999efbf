//! Streams grouped by key: `group_by_key`, `group_by` and their aggregations.
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    sync::Arc,
};

use crate::{
    engine::BoxError,
    operators::{
        fold::Fold, implicit_repartition, late::connect_late, skip_repartition_names,
        stream_aggregate::stream_aggregate,
    },
    options::{Grouped, Materialized},
    serde::SharedSerde,
    stream::{KStream, has_no_null},
    table::{KTable, PlannedStore, view::StoredView},
    topology::{Builder, Declared, GraphId},
    window::{EmitStrategy, Windowed},
};

use super::{
    aggregation::{Aggregation, WithoutValues, skip_count_index},
    operator_node::{StoreAndFactory, operator_node, with_variant},
    window_kind::{TimeWindowKind, WindowKind, WindowedTable},
};

/// A stream grouped by its key. Kafka Streams: `KGroupedStream`.
pub struct KGroupedStream<K, V> {
    /// The stream before any repartition. The serdes in `grouped` override the serdes of this stream.
    stream: KStream<K, V>,
    grouped: Grouped<K, V>,
    /// The stream after the repartition topic. If `grouped` has a name, all aggregations share this one topic.
    repartitioned: Rc<RefCell<Option<KStream<K, V>>>>,
    /// The node that takes the late records of the next windowed aggregation.
    pub(super) late: Rc<Cell<Option<GraphId>>>,
}
millstream_record::opaque_debug!(KGroupedStream < K, V > { stream });
impl<K, V> Clone for KGroupedStream<K, V> {
    fn clone(&self) -> Self {
        Self {
            stream: self.stream.clone(),
            grouped: self.grouped.clone(),
            repartitioned: self.repartitioned.clone(),
            late: self.late.clone(),
        }
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Groups records by their key, repartitioning if the key may have changed.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").group_by_key().reduce(|a, b| a + b).to_stream().to("sums");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, i64>("sums")?, [("a".to_owned(), 1), ("a".to_owned(), 3)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "groupByKey")]
    #[must_use]
    pub fn group_by_key(&self) -> KGroupedStream<K, V> {
        self.group_by_key_with(Grouped::new())
    }
    /// Like [`group_by_key`](Self::group_by_key), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").group_by_key_with(Grouped::named("groups")).count().to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1)), ("a".to_owned(), Some(2))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn group_by_key_with(&self, grouped: impl Into<Grouped<K, V>>) -> KGroupedStream<K, V> {
        let grouped = grouped.into();
        KGroupedStream {
            stream: self.clone(),
            grouped,
            repartitioned: Rc::default(),
            late: Rc::default(),
        }
    }
    /// Groups records by a new key, through a repartition topic.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").group_by(|_, word| word.clone()).count().to_stream().to("counts");
    /// assert_eq!(builder.build()?.subtopologies().len(), 2);
    /// # Ok::<(), BuildError>(())
    /// ```
    #[doc(alias = "groupBy")]
    #[must_use]
    #[track_caller]
    pub fn group_by<K2: 'static>(&self, key: impl Fn(&K, &V) -> K2 + Send + Sync + 'static) -> KGroupedStream<K2, V> {
        self.group_by_with(key, Grouped::new())
    }
    /// Like [`group_by`](Self::group_by), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_with(|_, n| n % 2, Grouped::named("parity"))
    ///     .count()
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(
    ///     driver.read::<i64, Option<i64>>("out")?,
    ///     [(1, Some(1)), (0, Some(1))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn group_by_with<K2: 'static>(
        &self,
        key: impl Fn(&K, &V) -> K2 + Send + Sync + 'static,
        grouped: impl Into<Grouped<K2, V>>,
    ) -> KGroupedStream<K2, V> {
        let grouped = grouped.into();
        self.select_key_with(key, grouped.name.clone())
            .group_by_key_with(grouped)
    }
    /// Like [`group_by`](Self::group_by), with a fallible function; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_group_by_with(|_, text| text.parse::<i64>(), Grouped::named("numbers"))
    ///     .count()
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "7".to_owned())?;
    /// assert_eq!(driver.read::<i64, Option<i64>>("out")?, [(7, Some(1))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_group_by_with<K2: 'static, E: Into<BoxError>>(
        &self,
        key: impl Fn(&K, &V) -> Result<K2, E> + Send + Sync + 'static,
        grouped: impl Into<Grouped<K2, V>>,
    ) -> KGroupedStream<K2, V> {
        let grouped = grouped.into();
        self.try_select_key_with(key, grouped.name.clone())
            .group_by_key_with(grouped)
    }
}

impl<K: 'static, V: 'static> KGroupedStream<K, V> {
    /// Returns the records that are too late for the next windowed aggregation, windowed cogroup or `rolling` on this stream.
    ///
    /// If no window accepts a record, the returned stream receives the record once and unchanged. The record does not
    /// count as dropped. `name` is the name of the new operator, so the generated names of other operators stay the
    /// same. `build()` fails if no such aggregation follows.
    ///
    /// The record is forwarded in the same transaction. If only some of its windows have closed, it is aggregated
    /// instead, and counts as dropped once for each closed window. In a cogroup, call this on each grouped stream. The
    /// highest timestamp of all streams then decides what is late.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let grouped = builder.stream::<String, i64>("in").group_by_key();
    /// grouped.late("too-late").to("late");
    /// let _counts = grouped.windowed_by(TimeWindows::of(millis(10)).grace(seconds(0))).count();
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 100)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 5)?;
    /// assert_eq!(driver.read::<String, i64>("late")?, [("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn late(&self, name: &str) -> KStream<K, V> {
        let mut late = self.stream.late_stream(name.into());
        if self.stream.repartition_required {
            late.key_serde = self.key_serde();
        }
        late.value_serde = self.value_serde();
        self.late.set(Some(late.node));
        late
    }

    /// Counts the records of each key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").group_by_key().count().to_stream().to("counts");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "x".to_owned())?;
    /// driver.pipe("in", "a".to_owned(), "y".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("counts")?, [("a".to_owned(), 1), ("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn count(&self) -> KTable<K, i64> {
        self.add(Aggregation::count(), Materialized::new())
    }
    /// Like [`count`](Self::count), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let counts = builder.stream::<String, i64>("in").group_by_key().count_with("counts");
    /// assert_eq!(counts.queryable_store_name(), Some("counts"));
    /// counts.to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1)), ("a".to_owned(), Some(2))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn count_with(&self, materialized: impl Into<Materialized<K, i64>>) -> KTable<K, i64> {
        let materialized = materialized.into();
        skip_count_index(self.builder(), &materialized);
        self.add(Aggregation::count(), materialized)
    }

    /// Combines the values of each key, starting from the first value.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").group_by_key().reduce(|most, n| most.max(*n)).to_stream().to("most");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for n in [3i64, 7, 5] {
    ///     driver.pipe("in", "a".to_owned(), n)?;
    /// }
    /// let most: Vec<_> = driver.read::<String, i64>("most")?.into_iter().map(|(_, n)| n).collect();
    /// assert_eq!(most, [3, 7, 7]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn reduce(&self, f: impl Fn(V, &V) -> V + Send + Sync + 'static) -> KTable<K, V> {
        self.reduce_with(f, Materialized::new())
    }
    /// Like [`reduce`](Self::reduce), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .reduce_with(|sum, n| sum + n, "sums")
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("a".to_owned(), Some(1)), ("a".to_owned(), Some(3))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn reduce_with(
        &self,
        f: impl Fn(V, &V) -> V + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V>>,
    ) -> KTable<K, V> {
        self.try_reduce_with(move |old, value| Ok::<_, BoxError>(Some(f(old, value))), materialized)
    }
    /// Like [`reduce`](Self::reduce), with a fallible function; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let add = |sum: i64, n: &i64| sum.checked_add(*n).map(Some).ok_or("too much");
    /// builder.stream::<String, i64>("in").group_by_key().try_reduce_with(add, "sums").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1)), ("a".to_owned(), Some(3))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_reduce_with<E: Into<BoxError>>(
        &self,
        f: impl Fn(V, &V) -> Result<Option<V>, E> + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V>>,
    ) -> KTable<K, V> {
        self.add(
            Aggregation::reduce(Fold::reduce(f), self.value_serde()),
            materialized.into(),
        )
    }

    /// Aggregates per key, starting from `initial`. `f` receives the key, the value and the current aggregate.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .group_by_key()
    ///     .aggregate(|| 0i64, |_, text, letters| letters + text.len() as i64)
    ///     .to_stream()
    ///     .to("letters");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "xy".to_owned())?;
    /// driver.pipe("in", "a".to_owned(), "z".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("letters")?, [("a".to_owned(), 2), ("a".to_owned(), 3)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate<A: 'static>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        f: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
    ) -> KTable<K, A> {
        self.aggregate_with(initial, f, Materialized::new())
    }
    /// Like [`aggregate`](Self::aggregate), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .aggregate_with(|| 0, |_, n, sum| sum + n, "sums")
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("a".to_owned(), Some(1)), ("a".to_owned(), Some(3))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate_with<A: 'static>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        f: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, A>>,
    ) -> KTable<K, A> {
        self.aggregate_opt_with(initial, move |k, v, a| Some(f(k, v, a)), materialized)
    }
    /// Like [`aggregate`](Self::aggregate), where `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let open = builder
    ///     .stream::<String, i64>("orders")
    ///     .group_by_key()
    ///     .aggregate_opt(|| 0i64, |_, n, open| Some(open + n).filter(|open| *open > 0));
    /// open.to_stream().to("open");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("orders", "a".to_owned(), 2i64)?;
    /// driver.pipe("orders", "a".to_owned(), -2i64)?; // nothing is open: the row is deleted
    /// assert_eq!(driver.read::<String, Option<i64>>("open")?, [("a".to_owned(), Some(2)), ("a".to_owned(), None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate_opt<A: 'static>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        f: impl Fn(&K, &V, A) -> Option<A> + Send + Sync + 'static,
    ) -> KTable<K, A> {
        self.aggregate_opt_with(initial, f, Materialized::new())
    }
    /// Like [`aggregate_opt`](Self::aggregate_opt), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .aggregate_opt_with(|| 0, |_, n, sum| (*n > 0).then_some(sum + n), "sums")
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), -1i64)?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("a".to_owned(), Some(1)), ("a".to_owned(), None)]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate_opt_with<A: 'static>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        f: impl Fn(&K, &V, A) -> Option<A> + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, A>>,
    ) -> KTable<K, A> {
        self.try_aggregate_with(initial, move |k, v, a| Ok::<_, BoxError>(f(k, v, a)), materialized)
    }
    /// Like [`aggregate_opt`](Self::aggregate_opt), with a fallible function; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let add = |_: &String, n: &i64, sum: i64| sum.checked_add(*n).map(Some).ok_or("too much");
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .try_aggregate_with(|| 0, add, "sums")
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("a".to_owned(), Some(1)), ("a".to_owned(), Some(3))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_aggregate_with<A: 'static, E: Into<BoxError>>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        f: impl Fn(&K, &V, A) -> Result<Option<A>, E> + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, A>>,
    ) -> KTable<K, A> {
        self.add(Aggregation::aggregate(initial, f), materialized.into())
    }

    #[track_caller]
    fn add<A: 'static>(&self, aggregation: Aggregation<K, V, A>, materialized: Materialized<K, A>) -> KTable<K, A> {
        let Aggregation {
            fold,
            prefix,
            value,
            without_values,
        } = aggregation;
        let key = self.key_serde();
        let (name, PlannedStore { plan, store }) = {
            let mut builder = self.stream.builder.borrow_mut();
            let store = materialized.store_name(&mut builder, prefix);
            let name = builder.name_consuming_index(materialized.operator.name(), prefix);
            let planned = materialized.plan_aggregate(&mut builder, &store, key.as_ref(), value.as_ref());
            builder.check_key_is_not_nullable(&name, &planned.plan.key);
            (name, planned)
        };
        let view = StoredView::new(&plan);
        let (null_check, send_old) = (self.null_check(), view.send_old.clone());
        self.check_nulls(&name, null_check.as_ref(), without_values.is_some());
        let mut variant: Option<Box<dyn Fn() -> Declared>> = None;
        if let Some(WithoutValues::Plain(make)) = without_values.filter(|_| self.counts_every_value()) {
            let (plan, send_old) = (plan.clone(), send_old.clone());
            variant = Some(Box::new(move || make(plan.clone(), send_old.get())));
        }
        let make = move || stream_aggregate(fold.clone(), null_check.clone(), plan.clone(), send_old.get());
        let (parent, node) = self.add_node(&name, (store, Box::new(make)), variant, None);
        view.into_table(&self.stream.builder, (node, name), parent.sources, materialized.name)
    }

    /// Adds a windowed aggregation and returns its table.
    #[track_caller]
    pub(super) fn add_windowed<A: 'static>(
        &self,
        window_kind: (WindowKind<K, A>, EmitStrategy),
        Aggregation {
            fold,
            prefix,
            value,
            without_values,
        }: Aggregation<K, V, A>,
        materialized: &Materialized<K, A>,
    ) -> KTable<Windowed<K>, A> {
        let key = self.key_serde();
        let drops_nulls = matches!(window_kind.0, WindowKind::Time(TimeWindowKind::Sliding(_)));
        let (table, name) = {
            let mut builder = self.stream.builder.borrow_mut();
            let inherited = (key.as_ref(), value.as_ref());
            let table = WindowedTable::new(&mut builder, materialized, prefix, inherited, window_kind);
            (
                table,
                builder.name_consuming_index(materialized.operator.name(), prefix),
            )
        };
        let null_check = self.null_check();
        if drops_nulls {
            self.check_nulls(&name, null_check.as_ref(), without_values.is_some());
        }
        let mut variant = None;
        let without_values = without_values.filter(|_| self.counts_every_value());
        // The stream of late records needs their values.
        if let (Some(WithoutValues::Windowed(make)), None) = (without_values, self.late.get()) {
            variant = Some(table.operator(make).1);
        }
        let store_and_factory = table.operator(move |window_kind, plan, emission| {
            window_kind.operator(null_check.clone(), fold.clone(), plan, emission)
        });
        let (parent, node) = self.add_node(&name, store_and_factory, variant, Some(table.grace_ms()));
        if let Some(late) = self.late.take() {
            connect_late(&mut self.stream.builder.borrow_mut(), node, late, &parent.sources);
        }
        table.into_table(&self.stream.builder, (node, name), parent.sources.clone())
    }

    /// Adds the node of an aggregation, after a repartition topic if the key may have changed.
    #[track_caller]
    fn add_node(
        &self,
        name: &Arc<str>,
        store_and_factory: StoreAndFactory,
        without_values: Option<Box<dyn Fn() -> Declared>>,
        grace_ms: Option<i64>,
    ) -> (KStream<K, V>, GraphId) {
        let parent = self.partitioned(&store_and_factory.0.spec.name);
        let mut node = operator_node(name.clone(), store_and_factory);
        if let Some(variant) = without_values {
            node = with_variant(node, variant);
        }
        node.grace_ms = grace_ms;
        let mut builder = self.stream.builder.borrow_mut();
        let node = builder.add_node(&[parent.node], node);
        self.allow_repartition(&mut builder, &parent, node);
        (parent, node)
    }

    /// `input` is this stream, partitioned by key.
    pub(super) fn allow_repartition(&self, builder: &mut Builder, input: &KStream<K, V>, operator: GraphId) {
        input.allow_repartition(
            builder,
            operator,
            self.grouped.key.as_ref(),
            self.grouped.value.as_ref(),
        );
    }

    pub(super) fn identity(&self) -> *const () {
        Rc::as_ptr(&self.repartitioned).cast()
    }
    pub(super) fn sources(&self) -> Arc<BTreeSet<Arc<str>>> {
        self.stream.sources.clone()
    }

    /// Returns the stream partitioned by key.
    #[track_caller]
    pub(super) fn partitioned(&self, store: &Arc<str>) -> KStream<K, V> {
        if !self.stream.repartition_required {
            return self.stream.clone();
        }
        if let Some(name) = self.grouped.name.name() {
            if let Some(shared) = &*self.repartitioned.borrow() {
                // Reuse the repartition topic. Still advance the counter of generated names as a new topic would.
                skip_repartition_names(&mut self.stream.builder.borrow_mut(), name);
                return shared.clone();
            }
            let new_stream = self.repartition(name);
            *self.repartitioned.borrow_mut() = Some(new_stream.clone());
            return new_stream;
        }
        self.repartition(store)
    }
    /// Returns the input of an operator that always has an explicit name.
    #[track_caller]
    pub(super) fn partitioned_for_named(&self, name: &Arc<str>) -> KStream<K, V> {
        let saved_name_counter = self.builder().borrow().counter;
        let parent = self.partitioned(name);
        let mut builder = self.builder().borrow_mut();
        // The repartition nodes have explicit names and need no numbers. Reset the counter of generated names, so that
        // adding the operator to a topology does not rename the operators and stores that follow.
        builder.counter = saved_name_counter;
        builder.check_name(name);
        parent
    }
    #[track_caller]
    fn repartition(&self, name: &str) -> KStream<K, V> {
        implicit_repartition(&self.stream, name, self.grouped.key.clone(), self.grouped.value.clone())
    }

    pub(super) fn builder(&self) -> &crate::topology::BuilderRef {
        &self.stream.builder
    }
    /// Returns the key serde of `grouped` or of the stream. If neither has a key serde and the stream must be
    /// repartitioned, returns the default serde.
    pub(super) fn key_serde(&self) -> Option<SharedSerde<K>> {
        let explicit_serde = self.grouped.key.clone().or_else(|| self.stream.key_serde.clone());
        if explicit_serde.is_some() || !self.stream.repartition_required {
            return explicit_serde;
        }
        self.stream.builder.borrow().default_serde::<K>()
    }
    pub(super) fn value_serde(&self) -> Option<SharedSerde<V>> {
        self.grouped.value.clone().or_else(|| self.stream.value_serde.clone())
    }
    /// Checks the values of an aggregation that drops nulls. Any function but a count sees a `None` that is not dropped.
    #[track_caller]
    fn check_nulls(&self, name: &Arc<str>, null_check: Option<&SharedSerde<V>>, is_count: bool) {
        let mut builder = self.builder().borrow_mut();
        builder.check_not_always_null(name, null_check);
        if is_count && null_check.is_none() {
            builder.counts_without_serde::<V>(name);
        }
    }
    fn counts_every_value(&self) -> bool {
        self.null_check().is_none_or(|serde| has_no_null(&*serde))
    }
    /// Returns the serde that identifies null values.
    pub(super) fn null_check(&self) -> Option<SharedSerde<V>> {
        self.value_serde()
            .or_else(|| self.stream.builder.borrow().default_serde::<V>())
    }
}

impl<K: 'static, V: 'static> KGroupedStream<K, Option<V>> {
    /// Like [`reduce`](Self::reduce), for nullable values such as a table's updates. Tombstones are ignored.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let updates = builder.table::<String, i64>("in").to_stream();
    /// updates
    ///     .group_by_key()
    ///     .reduce_opt(|sum, n| sum + n)
    ///     .to_stream()
    ///     .to("sums");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for n in [Some(1i64), None, Some(2)] {
    ///     driver.pipe("in", "a".to_owned(), n)?;
    /// }
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("sums")?,
    ///     [("a".to_owned(), Some(1)), ("a".to_owned(), Some(3))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "reduce")]
    #[must_use]
    #[track_caller]
    pub fn reduce_opt(&self, f: impl Fn(V, &V) -> V + Send + Sync + 'static) -> KTable<K, V> {
        self.try_reduce_opt_with(
            move |old, value| Ok::<_, BoxError>(Some(f(old, value))),
            Materialized::new(),
        )
    }
    /// Like [`reduce_opt`](Self::reduce_opt), with options and a fallible function; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let add = |sum: i64, n: &i64| sum.checked_add(*n).map(Some).ok_or("too much");
    /// builder
    ///     .stream::<String, Option<i64>>("in")
    ///     .group_by_key()
    ///     .try_reduce_opt_with(add, "sums")
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "a".to_owned(), Some(2i64))?;
    /// assert_eq!(
    ///     driver.read::<String, Option<i64>>("out")?,
    ///     [("a".to_owned(), Some(1)), ("a".to_owned(), Some(3))]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_reduce_opt_with<E: Into<BoxError>>(
        &self,
        f: impl Fn(V, &V) -> Result<Option<V>, E> + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V>>,
    ) -> KTable<K, V> {
        // Records with a null value never reach this function.
        let fold = Fold::reduce_opt(move |old, value: Option<&V>| value.map_or(Ok(None), |value| f(old, value)));
        self.add(Aggregation::reduce(fold, None), materialized.into())
    }
}
