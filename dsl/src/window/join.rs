//! The windows of stream-stream joins.
use std::time::Duration;

use super::{DAY_MS, StatesGrace, whole_millis};

/// The window of a stream-stream join. A record matches records of the other stream with timestamps in
/// `[time - before, time + after]`. No grace period by default. Kafka Streams: `JoinWindows.ofTimeDifferenceAndGrace`.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// use millstream::dsl::window::{JoinWindows, minutes, seconds};
/// // The right record is at most a minute older and at most ten seconds younger than the left one.
/// let windows = JoinWindows::of(minutes(1)).after(seconds(10)).grace(seconds(5));
/// let _ = windows;
/// ```
#[doc(alias = "ofTimeDifferenceWithNoGrace")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinWindows {
    pub(crate) before_ms: i64,
    pub(crate) after_ms: i64,
    pub(crate) grace_ms: i64,
    pub(crate) states_grace: StatesGrace,
    /// Whether an unmatched record is emitted on arrival instead of when its window closes.
    pub(crate) emits_on_arrival: bool,
}

impl JoinWindows {
    /// Joins records whose timestamps differ by at most `difference` in either direction, with no grace period.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let views = builder.stream::<String, i64>("in");
    /// let clicks = builder.stream::<String, i64>("clicks");
    /// let windows = JoinWindows::of(seconds(10)).grace(seconds(0));
    /// views.join_stream(&clicks, |view, click| view * 10 + click, windows).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.at_ms(20_000).pipe("a", 1)?;
    /// for (click, time) in [(1, 9_999), (2, 10_000), (3, 30_000), (4, 30_001)] {
    ///     driver.input("clicks", StringSerde, I64Serde)?.at_ms(time).pipe("a", click)?;
    /// }
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [12, 13]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "ofTimeDifferenceWithNoGrace")]
    pub fn of(difference: Duration) -> Self {
        let ms = whole_millis(difference);
        Self {
            before_ms: ms,
            after_ms: ms,
            grace_ms: 0,
            states_grace: StatesGrace(false),
            emits_on_arrival: false,
        }
    }
    /// Creates windows like Kafka Streams' `JoinWindows.of`, deprecated since 3.1. A left or outer join emits an
    /// unmatched result immediately, and another result if a match arrives later. The grace period is 24 hours minus
    /// the window size, unless set with [`grace`](Self::grace).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::like_kafka_streams();
    /// let clicks = builder.stream::<String, String>("clicks");
    /// builder
    ///     .stream::<String, String>("views")
    ///     .left_join_stream(&clicks, |view, click| format!("{view}>{click:?}"), JoinWindows::legacy(seconds(10)))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("views", "k".to_owned(), "v".to_owned(), 1_000)?;
    /// driver.pipe_at("clicks", "k".to_owned(), "c".to_owned(), 2_000)?;
    /// assert_eq!(
    ///     driver.read::<String, String>("out")?,
    ///     [("k".to_owned(), "v>None".to_owned()), ("k".to_owned(), "v>Some(\"c\")".to_owned())]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn legacy(difference: Duration) -> Self {
        let windows = Self::of(difference);
        Self {
            grace_ms: DAY_MS.saturating_sub(windows.size_ms()).max(0),
            emits_on_arrival: true,
            ..windows
        }
    }
    /// Matches records of the other stream up to this much earlier. Default: the difference given to [`of`](Self::of).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.stream::<String, i64>("in");
    /// let payments = builder.stream::<String, i64>("payments");
    /// // A payment may come an hour before its order, but only ten seconds after it.
    /// let windows = JoinWindows::of(seconds(10)).before(hours(1)).grace(seconds(0));
    /// orders.join_stream(&payments, |order, payment| order * 10 + payment, windows).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// for (payment, time) in [(1, 1_000_000), (2, 3_995_000), (3, 4_000_001)] {
    ///     driver.input("payments", StringSerde, I64Serde)?.at_ms(time).pipe("a", payment)?;
    /// }
    /// input.at_ms(3_990_000).pipe("a", 7)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [71, 72]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn before(mut self, difference: Duration) -> Self {
        self.before_ms = whole_millis(difference);
        self
    }
    /// Matches records of the other stream up to this much later. Default: the difference given to [`of`](Self::of).
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let orders = builder.stream::<String, i64>("in");
    /// let payments = builder.stream::<String, i64>("payments");
    /// // A payment may come an hour after its order, but only ten seconds before it.
    /// let windows = JoinWindows::of(seconds(10)).after(hours(1)).grace(seconds(0));
    /// orders.join_stream(&payments, |order, payment| order * 10 + payment, windows).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.at_ms(100_000).pipe("a", 7)?;
    /// for (payment, time) in [(1, 89_999), (2, 90_000), (3, 3_700_000)] {
    ///     driver.input("payments", StringSerde, I64Serde)?.at_ms(time).pipe("a", payment)?;
    /// }
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [72, 73]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn after(mut self, difference: Duration) -> Self {
        self.after_ms = whole_millis(difference);
        self
    }
    /// Matches only records of the other stream that are at least this much earlier. A window that ends before it
    /// starts is a build error. Kafka Streams: `after` with a negative difference.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let alarms = builder.stream::<String, i64>("in");
    /// let readings = builder.stream::<String, i64>("readings");
    /// // What was measured between a minute and ten seconds before the alarm.
    /// let windows = JoinWindows::of(minutes(1)).ends_before(seconds(10)).grace(seconds(0));
    /// alarms.join_stream(&readings, |_, reading| *reading, windows).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// for (reading, time) in [(1, 30_000), (2, 90_000), (3, 90_001)] {
    ///     driver.input("readings", StringSerde, I64Serde)?.at_ms(time).pipe("a", reading)?;
    /// }
    /// input.at_ms(100_000).pipe("a", 0)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [2]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn ends_before(mut self, difference: Duration) -> Self {
        self.after_ms = -whole_millis(difference);
        self
    }
    /// Matches only records of the other stream that are at least this much later. A window that ends before it starts
    /// is a build error. Kafka Streams: `before` with a negative difference.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let starts = builder.stream::<String, i64>("in");
    /// let readings = builder.stream::<String, i64>("readings");
    /// // What is measured between ten seconds and a minute after the start of a machine.
    /// let windows = JoinWindows::of(minutes(1)).starts_after(seconds(10)).grace(seconds(0));
    /// starts.join_stream(&readings, |_, reading| *reading, windows).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.at_ms(100_000).pipe("a", 0)?;
    /// for (reading, time) in [(1, 109_999), (2, 110_000), (3, 160_001)] {
    ///     driver.input("readings", StringSerde, I64Serde)?.at_ms(time).pipe("a", reading)?;
    /// }
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [2]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn starts_after(mut self, difference: Duration) -> Self {
        self.before_ms = -whole_millis(difference);
        self
    }
    /// Sets the grace period for out-of-order records of the other stream, in stream time. It also delays the unmatched
    /// results of left and outer joins. Default: zero; an exact topology must state it.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let views = builder.stream::<String, i64>("in");
    /// let clicks = builder.stream::<String, i64>("clicks");
    /// let windows = JoinWindows::of(seconds(10)).grace(minutes(5));
    /// views.join_stream(&clicks, |view, click| view * 10 + click, windows).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// for (view, time) in [(1, 20_000), (2, 120_000)] {
    ///     input.at_ms(time).pipe("a", view)?;
    /// }
    /// driver.input("clicks", StringSerde, I64Serde)?.at_ms(21_000).pipe("a", 5)?; // 99 seconds late
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [15]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "ofTimeDifferenceAndGrace")]
    #[must_use]
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace_ms = whole_millis(grace);
        self.states_grace = StatesGrace(true);
        self
    }
    /// Returns the length of the window in milliseconds, without the grace period.
    pub(crate) fn size_ms(&self) -> i64 {
        self.before_ms.saturating_add(self.after_ms)
    }
    pub(crate) fn retention_ms(&self) -> i64 {
        self.size_ms().saturating_add(self.grace_ms)
    }
    pub(crate) fn problem(&self) -> Option<String> {
        let Self {
            before_ms,
            after_ms,
            grace_ms,
            ..
        } = self;
        if self.retention_ms() == i64::MAX {
            return Some(format!(
                "windows of {before_ms} ms before and {after_ms} ms after with a grace of {grace_ms} ms are longer \
                 than the timestamp range"
            ));
        }
        (self.size_ms() < 0).then(|| "the window of a join must not end before it starts".to_owned())
    }
    /// The same window, seen from the other stream.
    pub(crate) fn reversed(self) -> Self {
        Self {
            before_ms: self.after_ms,
            after_ms: self.before_ms,
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::window::millis;

    #[test]
    fn reversed_window_swaps_before_and_after() {
        let windows = JoinWindows::of(millis(10)).after(millis(3)).grace(millis(2));
        assert_eq!((windows.reversed().before_ms, windows.reversed().after_ms), (3, 10));
        assert_eq!(windows.retention_ms(), 15);
    }

    #[test]
    fn one_sided_window_is_valid_and_inverted_window_is_not() {
        assert_eq!(JoinWindows::of(millis(10)).ends_before(millis(5)).problem(), None);
        assert!(JoinWindows::of(millis(10)).ends_before(millis(11)).problem().is_some());
    }
}
