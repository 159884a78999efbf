//! The argument of `windowed_by`, and its result type for each kind of window.
use crate::window::{SessionWindows, SharedWindows, SlidingWindows, Windows};

use super::{
    CogroupedKStream, KGroupedStream, SessionWindowedCogroupedKStream, SessionWindowedKStream,
    TimeWindowedCogroupedKStream, TimeWindowedKStream, window_kind::TimeWindowKind,
};

/// A window definition for a grouped stream: any [`Windows`], [`SlidingWindows`] or [`SessionWindows`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not say what windows are wanted",
    label = "no definition of windows",
    note = "give `TimeWindows`, `SlidingWindows`, `SessionWindows` or `UnlimitedWindows`, or implement `Windows`"
)]
pub trait WindowDefinition {
    /// The windowed stream type.
    type Stream<K: 'static, V: 'static>;
    /// The windowed cogrouped stream type.
    type Cogrouped<K: 'static, A: 'static>;
    /// See [`KGroupedStream::windowed_by`].
    #[doc(hidden)]
    fn cut_stream<K: 'static, V: 'static>(self, grouped: KGroupedStream<K, V>) -> Self::Stream<K, V>;
    /// See [`CogroupedKStream::windowed_by`].
    #[doc(hidden)]
    fn cut_cogrouped<K: 'static, A: 'static>(self, cogrouped: CogroupedKStream<K, A>) -> Self::Cogrouped<K, A>;
}

impl<W: Windows> WindowDefinition for W {
    type Stream<K: 'static, V: 'static> = TimeWindowedKStream<K, V>;
    type Cogrouped<K: 'static, A: 'static> = TimeWindowedCogroupedKStream<K, A>;
    fn cut_stream<K: 'static, V: 'static>(self, grouped: KGroupedStream<K, V>) -> Self::Stream<K, V> {
        TimeWindowedKStream::new(grouped, TimeWindowKind::Aligned(SharedWindows::new(self)))
    }
    fn cut_cogrouped<K: 'static, A: 'static>(self, cogrouped: CogroupedKStream<K, A>) -> Self::Cogrouped<K, A> {
        TimeWindowedCogroupedKStream::new(cogrouped, TimeWindowKind::Aligned(SharedWindows::new(self)))
    }
}

impl WindowDefinition for SlidingWindows {
    type Stream<K: 'static, V: 'static> = TimeWindowedKStream<K, V>;
    type Cogrouped<K: 'static, A: 'static> = TimeWindowedCogroupedKStream<K, A>;
    fn cut_stream<K: 'static, V: 'static>(self, grouped: KGroupedStream<K, V>) -> Self::Stream<K, V> {
        TimeWindowedKStream::new(grouped, TimeWindowKind::Sliding(self))
    }
    fn cut_cogrouped<K: 'static, A: 'static>(self, cogrouped: CogroupedKStream<K, A>) -> Self::Cogrouped<K, A> {
        TimeWindowedCogroupedKStream::new(cogrouped, TimeWindowKind::Sliding(self))
    }
}

impl WindowDefinition for SessionWindows {
    type Stream<K: 'static, V: 'static> = SessionWindowedKStream<K, V>;
    type Cogrouped<K: 'static, A: 'static> = SessionWindowedCogroupedKStream<K, A>;
    fn cut_stream<K: 'static, V: 'static>(self, grouped: KGroupedStream<K, V>) -> Self::Stream<K, V> {
        SessionWindowedKStream::new(grouped, self)
    }
    fn cut_cogrouped<K: 'static, A: 'static>(self, cogrouped: CogroupedKStream<K, A>) -> Self::Cogrouped<K, A> {
        SessionWindowedCogroupedKStream::new(cogrouped, self)
    }
}

impl<K: 'static, V: 'static> KGroupedStream<K, V> {
    /// Aggregates per key and window.
    ///
    /// Time windows:
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(TimeWindows::of(seconds(10)).grace(seconds(0)))
    ///     .count()
    ///     .to_stream()
    ///     .to_keyed_by("counts", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, i64>("counts")?, [("a@0".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// Sliding windows, which end at a record or start just after one:
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(SlidingWindows::of(millis(10)).grace(millis(5)))
    ///     .reduce(|a, b| a + b)
    ///     .to_stream()
    ///     .map(|w, n| (format!("{}-{}", w.window.start, w.window.end), n.unwrap_or(0)))
    ///     .to("sums");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 20)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 25)?;
    /// let sums = [("10-20".to_owned(), 1), ("21-31".to_owned(), 2), ("15-25".to_owned(), 3)];
    /// assert_eq!(driver.read::<String, i64>("sums")?, sums);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// Session windows:
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(SessionWindows::of(seconds(10)).grace(seconds(0)))
    ///     .count()
    ///     .to_stream()
    ///     .map(|w, n| (format!("{}-{}", w.window.start, w.window.end), n.unwrap_or(0)))
    ///     .to("visits");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 0)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 9_000)?;
    /// let visits = [("0-0".to_owned(), 1), ("0-0".to_owned(), 0), ("0-9000".to_owned(), 2)];
    /// assert_eq!(driver.read::<String, i64>("visits")?, visits);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// A stream has to be grouped first:
    ///
    /// ```compile_fail,E0599
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// StreamsBuilder::exact().stream::<String, i64>("in").windowed_by(TimeWindows::of(seconds(10)).grace(seconds(0)));
    /// ```
    #[doc(alias = "windowedBy")]
    #[must_use]
    pub fn windowed_by<W: WindowDefinition>(&self, windows: W) -> W::Stream<K, V> {
        windows.cut_stream(self.clone())
    }
}

impl<K: 'static, A: 'static> CogroupedKStream<K, A> {
    /// Aggregates all streams per key and window.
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
    ///     .windowed_by(TimeWindows::of(seconds(10)).grace(seconds(0)))
    ///     .aggregate(|| 0)
    ///     .to_stream()
    ///     .to_keyed_by("sums", |w| format!("{}@{}", w.key, w.window.start));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("clicks", "a".to_owned(), 5i64, 1)?;
    /// driver.pipe_at("words", "a".to_owned(), "xy".to_owned(), 2)?;
    /// assert_eq!(driver.read::<String, i64>("sums")?, [("a@0".to_owned(), 5), ("a@0".to_owned(), 7)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "windowedBy")]
    #[must_use]
    pub fn windowed_by<W: WindowDefinition>(&self, windows: W) -> W::Cogrouped<K, A> {
        windows.cut_cogrouped(self.clone())
    }
}
