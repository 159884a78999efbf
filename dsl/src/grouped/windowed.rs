//! A grouped stream in windows of time, and its aggregations.

use crate::{
    engine::BoxError,
    operators::fold::Fold,
    options::Materialized,
    stream::KStream,
    table::KTable,
    window::{EmitStrategy, Windowed},
};

use super::{
    aggregation::{Aggregation, skip_count_index},
    stream::KGroupedStream,
    window_kind::{TimeWindowKind, WindowKind},
};

/// A grouped stream with time windows. Kafka Streams: `TimeWindowedKStream`.
pub struct TimeWindowedKStream<K, V> {
    grouped: KGroupedStream<K, V>,
    window_kind: TimeWindowKind,
    strategy: EmitStrategy,
}
millstream_record::opaque_debug!(TimeWindowedKStream<K, V>);
impl<K, V> Clone for TimeWindowedKStream<K, V> {
    fn clone(&self) -> Self {
        Self {
            grouped: self.grouped.clone(),
            window_kind: self.window_kind.clone(),
            strategy: self.strategy,
        }
    }
}

impl<K: 'static, V: 'static> TimeWindowedKStream<K, V> {
    pub(super) fn new(grouped: KGroupedStream<K, V>, window_kind: TimeWindowKind) -> Self {
        Self {
            grouped,
            window_kind,
            strategy: EmitStrategy::default(),
        }
    }

    /// Sets when results are emitted. Default: on every update.
    ///
    /// With [`OnWindowClose`](EmitStrategy::OnWindowClose), a result is emitted only when a later record advances
    /// stream time, so the last windows stay open while the topic is idle, unless you set
    /// [`close_when_idle`](crate::topology::EventTime::close_when_idle). In a test, pipe one more record, with any
    /// key, after the window end plus the grace period.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(TimeWindows::of(millis(10)).grace(seconds(0)))
    ///     .emit(EmitStrategy::OnWindowClose)
    ///     .count()
    ///     .to_stream()
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let topology = builder.build()?;
    /// // An interval of zero emits each result as soon as its window closes.
    /// let driver = TopologyTestDriver::builder(&topology).emit_interval(millis(0)).build()?;
    /// let input = driver.input::<String, i64>("in", StringSerde, I64Serde)?;
    /// for (n, time) in [(1i64, 1), (1, 9), (1, 10)] {
    ///     input.at_ms(time).pipe("a", n)?;
    /// }
    /// let output = driver.output::<String, i64>("out", StringSerde, I64Serde)?;
    /// assert_eq!(output.read_key_values()?, [("a@0".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "emitStrategy")]
    #[must_use]
    pub fn emit(mut self, strategy: EmitStrategy) -> Self {
        self.strategy = strategy;
        self
    }

    /// Returns the records that are too late for the next aggregation. See [`KGroupedStream::late`].
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let grouped = builder.stream::<String, i64>("in").group_by_key();
    /// let windows = grouped.windowed_by(TimeWindows::of(millis(10)).grace(seconds(0)));
    /// windows.late("too-late").to("late");
    /// let _counts = windows.count();
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 100)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 5)?;
    /// assert_eq!(driver.read::<String, i64>("late")?, [("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn late(&self, name: &str) -> KStream<K, V> {
        self.grouped.late(name)
    }

    /// Counts the records of each key in each window.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(TimeWindows::of(millis(10)).grace(seconds(0)))
    ///     .count()
    ///     .to_stream()
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (n, time) in [(1i64, 1), (1, 9), (1, 10)] {
    ///     driver.pipe_at("in", "a".to_owned(), n, time)?;
    /// }
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a@0".to_owned(), 1), ("a@0".to_owned(), 2), ("a@10".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn count(&self) -> KTable<Windowed<K>, i64> {
        self.add(Aggregation::windowed_count(), Materialized::new())
    }
    /// Like [`count`](Self::count), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(TimeWindows::of(seconds(10)).grace(seconds(0)))
    ///     .count_with("counts")
    ///     .to_stream()
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 0)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 5000)?;
    /// assert_eq!(
    ///     driver.read::<String, i64>("out")?,
    ///     [("a@0".to_owned(), 1), ("a@0".to_owned(), 2)]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn count_with(&self, materialized: impl Into<Materialized<K, i64>>) -> KTable<Windowed<K>, i64> {
        let materialized = materialized.into();
        // Generated names must match Kafka Streams. It skips a number in them here, except for sliding windows.
        if matches!(self.window_kind, TimeWindowKind::Aligned(_)) {
            skip_count_index(self.grouped.builder(), &materialized);
        }
        self.add(Aggregation::windowed_count(), materialized)
    }

    /// Combines the values of each key and window, starting from the first value.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(TimeWindows::of(millis(10)).grace(seconds(0)))
    ///     .reduce(|sum, n| sum + n)
    ///     .to_stream()
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (n, time) in [(1i64, 1), (2, 9), (3, 10)] {
    ///     driver.pipe_at("in", "a".to_owned(), n, time)?;
    /// }
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a@0".to_owned(), 1), ("a@0".to_owned(), 3), ("a@10".to_owned(), 3)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn reduce(&self, f: impl Fn(V, &V) -> V + Send + Sync + 'static) -> KTable<Windowed<K>, V> {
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
    ///     .windowed_by(TimeWindows::of(seconds(10)).grace(seconds(0)))
    ///     .reduce_with(|sum, n| sum + n, "sums")
    ///     .to_stream()
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 0)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 5000)?;
    /// assert_eq!(
    ///     driver.read::<String, i64>("out")?,
    ///     [("a@0".to_owned(), 1), ("a@0".to_owned(), 3)]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn reduce_with(
        &self,
        f: impl Fn(V, &V) -> V + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V>>,
    ) -> KTable<Windowed<K>, V> {
        self.try_reduce_with(move |old, value| Ok::<_, BoxError>(Some(f(old, value))), materialized)
    }
    /// Like [`reduce`](Self::reduce), with a fallible function; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let add = |sum: i64, n: &i64| sum.checked_add(*n).map(Some).ok_or("too much");
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(TimeWindows::of(seconds(10)).grace(seconds(0)))
    ///     .try_reduce_with(add, "sums")
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 0)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 5000)?;
    /// assert_eq!(
    ///     driver.read::<String, i64>("out")?,
    ///     [("a@0".to_owned(), 1), ("a@0".to_owned(), 3)]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_reduce_with<E: Into<BoxError>>(
        &self,
        f: impl Fn(V, &V) -> Result<Option<V>, E> + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V>>,
    ) -> KTable<Windowed<K>, V> {
        let value = self.grouped.value_serde();
        self.add(Aggregation::reduce(Fold::reduce(f), value), materialized.into())
    }

    /// Aggregates per key and window; see [`KGroupedStream::aggregate`].
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(TimeWindows::of(millis(10)).grace(seconds(0)))
    ///     .aggregate(|| 100, |_, n, sum| sum + n)
    ///     .to_stream()
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (n, time) in [(1i64, 1), (2, 9), (3, 10)] {
    ///     driver.pipe_at("in", "a".to_owned(), n, time)?;
    /// }
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a@0".to_owned(), 101), ("a@0".to_owned(), 103), ("a@10".to_owned(), 103)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate<A: 'static>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        f: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
    ) -> KTable<Windowed<K>, A> {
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
    ///     .windowed_by(TimeWindows::of(seconds(10)).grace(seconds(0)))
    ///     .aggregate_with(|| 0, |_, n, sum| sum + n, "sums")
    ///     .to_stream()
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 0)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 5000)?;
    /// assert_eq!(
    ///     driver.read::<String, i64>("out")?,
    ///     [("a@0".to_owned(), 1), ("a@0".to_owned(), 3)]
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
    ) -> KTable<Windowed<K>, A> {
        self.try_aggregate_with(
            initial,
            move |k, v, a| Ok::<_, BoxError>(Some(f(k, v, a))),
            materialized,
        )
    }
    /// Like [`aggregate`](Self::aggregate), with a fallible function; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let add = |_: &String, n: &i64, sum: i64| sum.checked_add(*n).map(Some).ok_or("too much");
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(TimeWindows::of(seconds(10)).grace(seconds(0)))
    ///     .try_aggregate_with(|| 0, add, "sums")
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 0)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 5000)?;
    /// assert_eq!(
    ///     driver.read::<String, i64>("out")?,
    ///     [("a@0".to_owned(), 1), ("a@0".to_owned(), 3)]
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
    ) -> KTable<Windowed<K>, A> {
        self.add(Aggregation::aggregate(initial, f), materialized.into())
    }

    #[track_caller]
    fn add<A: 'static>(
        &self,
        aggregation: Aggregation<K, V, A>,
        materialized: Materialized<K, A>,
    ) -> KTable<Windowed<K>, A> {
        let window_kind = (WindowKind::Time(self.window_kind.clone()), self.strategy);
        self.grouped.add_windowed(window_kind, aggregation, &materialized)
    }
}

impl<K: 'static, V: 'static> TimeWindowedKStream<K, Option<V>> {
    /// Like [`reduce`](Self::reduce), for nullable values such as a table's updates. If the first record is a
    /// tombstone, the window has no row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let updates = builder.table::<String, i64>("in").to_stream();
    /// updates
    ///     .group_by_key()
    ///     .windowed_by(TimeWindows::of(millis(10)).grace(seconds(0)))
    ///     .reduce_opt(|sum, n| n.map(|n| sum + n))
    ///     .to_stream()
    ///     .map(|w, n| (w.window.start, *n))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (n, time) in [(Some(1i64), 1), (Some(2), 2), (None, 3)] {
    ///     driver.pipe_at("in", "a".to_owned(), n, time)?;
    /// }
    /// let last = driver.read::<i64, Option<i64>>("out")?.pop();
    /// assert_eq!(last, Some((0, None)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "reduce")]
    #[must_use]
    #[track_caller]
    pub fn reduce_opt(&self, f: impl Fn(V, Option<&V>) -> Option<V> + Send + Sync + 'static) -> KTable<Windowed<K>, V> {
        self.try_reduce_opt_with(move |old, value| Ok::<_, BoxError>(f(old, value)), Materialized::new())
    }
    /// Like [`reduce_opt`](Self::reduce_opt), with options and a fallible function.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let add = |sum: i64, n: Option<&i64>| sum.checked_add(*n.unwrap_or(&0)).map(Some).ok_or("too much");
    /// builder
    ///     .stream::<String, Option<i64>>("in")
    ///     .group_by_key()
    ///     .windowed_by(TimeWindows::of(seconds(10)).grace(seconds(0)))
    ///     .try_reduce_opt_with(add, "sums")
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), Some(1i64), 0)?;
    /// driver.pipe_at("in", "a".to_owned(), Some(2i64), 5000)?;
    /// assert_eq!(
    ///     driver.read::<String, i64>("out")?,
    ///     [("a@0".to_owned(), 1), ("a@0".to_owned(), 3)]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_reduce_opt_with<E: Into<BoxError>>(
        &self,
        f: impl Fn(V, Option<&V>) -> Result<Option<V>, E> + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V>>,
    ) -> KTable<Windowed<K>, V> {
        self.add(Aggregation::reduce(Fold::reduce_opt(f), None), materialized.into())
    }
}
