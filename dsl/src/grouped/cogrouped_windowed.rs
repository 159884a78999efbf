//! Several grouped streams that build one result per key and window.

use crate::{
    engine::BoxError,
    operators::session_aggregate::merger,
    options::Materialized,
    table::KTable,
    window::{SessionWindows, Windowed},
};

use super::{
    CogroupedKStream,
    window_kind::{TimeWindowKind, WindowKind},
};

/// A cogrouped stream with time windows. Kafka Streams: `TimeWindowedCogroupedKStream`.
pub struct TimeWindowedCogroupedKStream<K, A> {
    cogrouped: CogroupedKStream<K, A>,
    window_kind: TimeWindowKind,
}
millstream_record::opaque_debug!(TimeWindowedCogroupedKStream<K, A>);
impl<K, A> Clone for TimeWindowedCogroupedKStream<K, A> {
    fn clone(&self) -> Self {
        Self {
            cogrouped: self.cogrouped.clone(),
            window_kind: self.window_kind.clone(),
        }
    }
}
impl<K: 'static, A: 'static> TimeWindowedCogroupedKStream<K, A> {
    pub(super) fn new(cogrouped: CogroupedKStream<K, A>, window_kind: TimeWindowKind) -> Self {
        Self { cogrouped, window_kind }
    }
    /// Aggregates per key and window, starting from `initial`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// let words = builder.stream::<String, String>("words").group_by_key();
    /// clicks
    ///     .cogroup(|_, n, sum: i64| sum + n)
    ///     .cogroup(&words, |_, word, sum| sum + word.len() as i64)
    ///     .windowed_by(TimeWindows::of(millis(10)).grace(seconds(0)))
    ///     .aggregate(|| 0)
    ///     .to_stream()
    ///     .map(|w, n| (w.key.clone(), n.unwrap_or(0)))
    ///     .to("sums");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("clicks", "a".to_owned(), 5i64, 1)?;
    /// driver.pipe_at("words", "a".to_owned(), "xy".to_owned(), 2)?;
    /// assert_eq!(driver.read::<String, i64>("sums")?, [("a".to_owned(), 5), ("a".to_owned(), 7)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate(&self, initial: impl Fn() -> A + Send + Sync + 'static) -> KTable<Windowed<K>, A> {
        self.aggregate_with(initial, Materialized::new())
    }
    /// Like [`aggregate`](Self::aggregate), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// clicks
    ///     .cogroup(|_, n, sum: i64| sum + n)
    ///     .windowed_by(TimeWindows::of(seconds(10)).grace(seconds(0)))
    ///     .aggregate_with(|| 0, "sums")
    ///     .to_stream()
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("clicks", "a".to_owned(), 5i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a@0".to_owned(), 5)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate_with(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, A>>,
    ) -> KTable<Windowed<K>, A> {
        let window_kind = WindowKind::Time(self.window_kind.clone());
        self.cogrouped.add_windowed(initial, &materialized.into(), window_kind)
    }
}

/// A cogrouped stream with session windows. Kafka Streams: `SessionWindowedCogroupedKStream`.
pub struct SessionWindowedCogroupedKStream<K, A> {
    cogrouped: CogroupedKStream<K, A>,
    windows: SessionWindows,
}
millstream_record::opaque_debug!(SessionWindowedCogroupedKStream<K, A>);
impl<K, A> Clone for SessionWindowedCogroupedKStream<K, A> {
    fn clone(&self) -> Self {
        Self {
            cogrouped: self.cogrouped.clone(),
            windows: self.windows,
        }
    }
}
impl<K: 'static, A: 'static> SessionWindowedCogroupedKStream<K, A> {
    pub(super) fn new(cogrouped: CogroupedKStream<K, A>, windows: SessionWindows) -> Self {
        Self { cogrouped, windows }
    }
    /// Aggregates per session. `merge` combines the aggregates of two sessions that a record connects.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// let words = builder.stream::<String, String>("words").group_by_key();
    /// clicks
    ///     .cogroup(|_, n, sum: i64| sum + n)
    ///     .cogroup(&words, |_, word, sum| sum + word.len() as i64)
    ///     .windowed_by(SessionWindows::of(millis(10)).grace(seconds(0)))
    ///     .aggregate(|| 0, |_, one, two| one + two)
    ///     .to_stream()
    ///     .map(|w, n| (w.key.clone(), n.unwrap_or(0)))
    ///     .to("sums");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("clicks", "a".to_owned(), 5i64, 1)?;
    /// driver.pipe_at("words", "a".to_owned(), "xy".to_owned(), 2)?;
    /// assert_eq!(driver.read::<String, i64>("sums")?.pop(), Some(("a".to_owned(), 7)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn aggregate(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        merge: impl Fn(&K, A, A) -> A + Send + Sync + 'static,
    ) -> KTable<Windowed<K>, A> {
        let merge = move |key: &K, one, two| Ok::<_, BoxError>(Some(merge(key, one, two)));
        self.try_aggregate_with(initial, merge, Materialized::new())
    }
    /// Like [`aggregate`](Self::aggregate), with options and a fallible function; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// let merge = |_: &String, one: i64, two: i64| one.checked_add(two).map(Some).ok_or("too much");
    /// clicks
    ///     .cogroup(|_, n, sum: i64| sum + n)
    ///     .windowed_by(SessionWindows::of(seconds(10)).grace(seconds(0)))
    ///     .try_aggregate_with(|| 0, merge, "sums")
    ///     .to_stream()
    ///     .map_values(|n| n.unwrap_or(0))
    ///     .to_keyed_by("out", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("clicks", "a".to_owned(), 5i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a@0".to_owned(), 5)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_aggregate_with<E: Into<BoxError>>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        merge: impl Fn(&K, A, A) -> Result<Option<A>, E> + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, A>>,
    ) -> KTable<Windowed<K>, A> {
        let window_kind = WindowKind::Session(self.windows, merger(merge));
        self.cogrouped.add_windowed(initial, &materialized.into(), window_kind)
    }
}
