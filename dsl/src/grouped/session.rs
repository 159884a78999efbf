//! A grouped stream in sessions, and its aggregations.
use std::sync::Arc;

use crate::{
    engine::BoxError,
    operators::{
        fold::Fold,
        session_aggregate::{Merge, merger},
    },
    options::Materialized,
    stream::KStream,
    table::KTable,
    window::{EmitStrategy, SessionWindows, Windowed},
};

use super::{
    aggregation::{Aggregation, skip_count_index},
    stream::KGroupedStream,
    window_kind::WindowKind,
};

/// A grouped stream with session windows. Kafka Streams: `SessionWindowedKStream`.
pub struct SessionWindowedKStream<K, V> {
    grouped: KGroupedStream<K, V>,
    windows: SessionWindows,
    strategy: EmitStrategy,
}
millstream_record::opaque_debug!(SessionWindowedKStream<K, V>);
impl<K, V> Clone for SessionWindowedKStream<K, V> {
    fn clone(&self) -> Self {
        Self {
            grouped: self.grouped.clone(),
            windows: self.windows,
            strategy: self.strategy,
        }
    }
}

impl<K: 'static, V: 'static> SessionWindowedKStream<K, V> {
    pub(super) fn new(grouped: KGroupedStream<K, V>, windows: SessionWindows) -> Self {
        Self {
            grouped,
            windows,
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
    ///     .windowed_by(SessionWindows::of(millis(10)).grace(seconds(0)))
    ///     .emit(EmitStrategy::OnWindowClose)
    ///     .count()
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let topology = builder.build()?;
    /// // An interval of zero emits each result as soon as its window closes.
    /// let driver = TopologyTestDriver::builder(&topology).emit_interval(millis(0)).build()?;
    /// let input = driver.input::<String, i64>("in", StringSerde, I64Serde)?;
    /// for (n, time) in [(1i64, 1), (1, 5), (1, 50)] {
    ///     input.at_ms(time).pipe("a", n)?;
    /// }
    /// let output = driver.output::<String, i64>("out", StringSerde, I64Serde)?;
    /// assert_eq!(output.read_key_values()?, [("a@1".to_owned(), 2)]);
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
    /// let windows = grouped.windowed_by(SessionWindows::of(millis(10)).grace(seconds(0)));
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
    /// Counts the records of each session.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(SessionWindows::of(millis(10)).grace(seconds(0)))
    ///     .count()
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (n, time) in [(1i64, 1), (1, 50)] {
    ///     driver.pipe_at("in", "a".to_owned(), n, time)?;
    /// }
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a@1".to_owned(), 1), ("a@50".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn count(&self) -> KTable<Windowed<K>, i64> {
        self.add_count(Materialized::new())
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
    ///     .windowed_by(SessionWindows::of(seconds(10)).grace(seconds(0)))
    ///     .count_with("counts")
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 0)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 5000)?;
    /// assert_eq!(
    ///     driver.read::<String, i64>("out")?,
    ///     [
    ///         ("a@0".to_owned(), 1),
    ///         ("a@0".to_owned(), 0),
    ///         ("a@0".to_owned(), 2)
    ///     ]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn count_with(&self, materialized: impl Into<Materialized<K, i64>>) -> KTable<Windowed<K>, i64> {
        let materialized = materialized.into();
        skip_count_index(self.grouped.builder(), &materialized);
        self.add_count(materialized)
    }
    #[track_caller]
    fn add_count(&self, materialized: Materialized<K, i64>) -> KTable<Windowed<K>, i64> {
        let merge = merger(|_: &K, one: i64, two| Ok::<_, BoxError>(Some(one.wrapping_add(two))));
        self.add(Aggregation::windowed_count(), merge, materialized)
    }
    /// Combines the values of each session, starting from the first value.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(SessionWindows::of(millis(10)).grace(seconds(0)))
    ///     .reduce(|sum, n| sum + n)
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (n, time) in [(1i64, 1), (2, 50)] {
    ///     driver.pipe_at("in", "a".to_owned(), n, time)?;
    /// }
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a@1".to_owned(), 1), ("a@50".to_owned(), 2)]);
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
    /// let windows = SessionWindows::of(millis(10)).grace(seconds(0));
    /// let visits = builder.stream::<String, i64>("in").group_by_key().windowed_by(windows);
    /// let largest = visits.reduce_with(|largest, n| largest.max(*n), "largest");
    /// assert_eq!(largest.queryable_store_name(), Some("largest"));
    /// ```
    #[track_caller]
    pub fn reduce_with(
        &self,
        f: impl Fn(V, &V) -> V + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V>>,
    ) -> KTable<Windowed<K>, V> {
        self.try_reduce_with(move |old, value| Ok::<_, BoxError>(Some(f(old, value))), materialized)
    }
    /// Like [`reduce`](Self::reduce), with options and a fallible function; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let add = |sum: i64, n: &i64| sum.checked_add(*n).map(Some).ok_or("too much");
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(SessionWindows::of(seconds(10)).grace(seconds(0)))
    ///     .try_reduce_with(add, "sums")
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 0)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 5000)?;
    /// assert_eq!(
    ///     driver.read::<String, i64>("out")?,
    ///     [
    ///         ("a@0".to_owned(), 1),
    ///         ("a@0".to_owned(), 0),
    ///         ("a@0".to_owned(), 3)
    ///     ]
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
        let f = Arc::new(f);
        let merge = f.clone();
        let merge = merger(move |_: &K, one: V, two| merge(one, &two));
        let fold = Fold::reduce(move |old, value: &V| f(old, value));
        let aggregation = Aggregation::reduce(fold, self.grouped.value_serde());
        self.add(aggregation, merge, materialized.into())
    }
    /// Aggregates per session. `merge` combines the aggregates of two sessions that a record connects.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(SessionWindows::of(millis(10)).grace(seconds(1)))
    ///     .aggregate(|| 0, |_, n, sum| sum + n, |_, one, two| one + two)
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (n, time) in [(1i64, 1), (2, 15), (4, 8)] {
    ///     driver.pipe_at("in", "a".to_owned(), n, time)?;
    /// }
    /// // The third record connects the two sessions, which are deleted and merged.
    /// assert_eq!(driver.read::<String, i64>("out")?.pop(), Some(("a@1".to_owned(), 7)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate<A: 'static>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        f: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
        merge: impl Fn(&K, A, A) -> A + Send + Sync + 'static,
    ) -> KTable<Windowed<K>, A> {
        self.aggregate_with(initial, f, merge, Materialized::new())
    }
    /// Like [`aggregate`](Self::aggregate), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let kept = Materialized::named("visits").retention(days(1));
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(SessionWindows::of(millis(10)).grace(seconds(0)))
    ///     .aggregate_with(|| 0_i64, |_, n, sum| sum + n, |_, one, two| one + two, kept)
    ///     .to_stream()
    ///     .map(|visit, sum| (visit.key.clone(), sum.unwrap_or(0)))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 1)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 20)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1), ("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn aggregate_with<A: 'static>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        f: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
        merge: impl Fn(&K, A, A) -> A + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, A>>,
    ) -> KTable<Windowed<K>, A> {
        self.try_aggregate_with(
            initial,
            move |k, v, a| Ok::<_, BoxError>(Some(f(k, v, a))),
            move |k, one, two| Ok::<_, BoxError>(Some(merge(k, one, two))),
            materialized,
        )
    }
    /// Like [`aggregate`](Self::aggregate), with options and fallible functions; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let add = |_: &String, n: &i64, sum: i64| sum.checked_add(*n).map(Some).ok_or("too much");
    /// let merge = |_: &String, one: i64, two: i64| one.checked_add(two).map(Some).ok_or("too much");
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(SessionWindows::of(seconds(10)).grace(seconds(0)))
    ///     .try_aggregate_with(|| 0, add, merge, "sums")
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 0)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 5000)?;
    /// assert_eq!(
    ///     driver.read::<String, i64>("out")?,
    ///     [
    ///         ("a@0".to_owned(), 1),
    ///         ("a@0".to_owned(), 0),
    ///         ("a@0".to_owned(), 3)
    ///     ]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_aggregate_with<A: 'static, E: Into<BoxError>>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        f: impl Fn(&K, &V, A) -> Result<Option<A>, E> + Send + Sync + 'static,
        merge: impl Fn(&K, A, A) -> Result<Option<A>, E> + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, A>>,
    ) -> KTable<Windowed<K>, A> {
        self.add(Aggregation::aggregate(initial, f), merger(merge), materialized.into())
    }

    #[track_caller]
    fn add<A: 'static>(
        &self,
        aggregation: Aggregation<K, V, A>,
        merge: Merge<K, A>,
        materialized: Materialized<K, A>,
    ) -> KTable<Windowed<K>, A> {
        let window_kind = (WindowKind::Session(self.windows, merge), self.strategy);
        self.grouped.add_windowed(window_kind, aggregation, &materialized)
    }
}

impl<K: 'static, V: 'static> SessionWindowedKStream<K, Option<V>> {
    /// Like [`reduce`](Self::reduce), for nullable values such as a table's updates. If the first record is a
    /// tombstone, the session has no row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let updates = builder.table::<String, i64>("in").to_stream();
    /// updates
    ///     .group_by_key()
    ///     .windowed_by(SessionWindows::of(millis(10)).grace(seconds(0)))
    ///     .reduce_opt(|sum, n| n.map(|n| sum + n))
    ///     .to_stream()
    ///     .map(|w, n| (w.window.start, *n))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (n, time) in [(Some(1i64), 1), (Some(2), 2), (None, 3)] {
    ///     driver.pipe_at("in", "a".to_owned(), n, time)?;
    /// }
    /// let last = driver.read::<i64, Option<i64>>("out")?.pop();
    /// assert_eq!(last, Some((1, None)));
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
    ///     .windowed_by(SessionWindows::of(seconds(10)).grace(seconds(0)))
    ///     .try_reduce_opt_with(add, "sums")
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), Some(1i64), 0)?;
    /// driver.pipe_at("in", "a".to_owned(), Some(2i64), 5000)?;
    /// assert_eq!(
    ///     driver.read::<String, i64>("out")?,
    ///     [
    ///         ("a@0".to_owned(), 1),
    ///         ("a@0".to_owned(), 0),
    ///         ("a@0".to_owned(), 3)
    ///     ]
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
        let f = Arc::new(f);
        let merge = f.clone();
        let merge = merger(move |_: &K, one: V, two| merge(one, Some(&two)));
        let fold = Fold::reduce_opt(move |old, value: Option<&V>| f(old, value));
        self.add(Aggregation::reduce(fold, None), merge, materialized.into())
    }
}
