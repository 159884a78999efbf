//! Session windows.
use std::time::Duration;

use super::{StatesGrace, whole_millis};

/// Sessions: records of a key belong together as long as no gap between them is longer than the inactivity gap. Both
/// ends are inclusive. No grace period by default. Kafka Streams: `SessionWindows.ofInactivityGapAndGrace`.
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let builder = StreamsBuilder::exact();
/// let visits = SessionWindows::of(millis(10)).grace(millis(100));
/// builder.stream::<String, i64>("in").group_by_key().windowed_by(visits).count_with("visits");
/// let driver = TopologyTestDriver::new(&builder.build()?)?;
/// let input = driver.input("in", StringSerde, I64Serde)?;
/// for time in [10, 40, 20] {
///     input.at_ms(time).pipe("a", 1)?; // 20 comes late, and joins the first one
/// }
/// let visits = driver.session_store("visits", StringSerde, I64Serde)?.fetch(&"a".into())?;
/// assert_eq!(visits, [(Window { start: 10, end: 20 }, 2), (Window { start: 40, end: 40 }, 1)]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "ofInactivityGapWithNoGrace")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionWindows {
    pub(crate) gap_ms: i64,
    pub(crate) grace_ms: i64,
    pub(crate) states_grace: StatesGrace,
}
impl SessionWindows {
    /// Creates sessions that end after `gap` of inactivity, with no grace period. A zero gap merges equal timestamps.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let kept = Materialized::named("visits").retention(hours(2));
    /// let visits = SessionWindows::of(minutes(30)).grace(seconds(0));
    /// builder.stream::<String, i64>("in").group_by_key().windowed_by(visits).count_with(kept);
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// for minute in [0, 10, 40, 80] {
    ///     input.at_ms(minute * 60_000).pipe("a", 1)?;
    /// }
    /// let visits = driver.session_store("visits", StringSerde, I64Serde)?.fetch(&"a".into())?;
    /// let clicks: Vec<i64> = visits.into_iter().map(|(_, clicks)| clicks).collect();
    /// assert_eq!(clicks, [3, 1], "a gap of 30 minutes extends a visit, and one of 40 starts another");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "ofInactivityGapWithNoGrace")]
    pub fn of(gap: Duration) -> Self {
        Self {
            gap_ms: whole_millis(gap),
            grace_ms: 0,
            states_grace: StatesGrace(false),
        }
    }
    /// Sets the grace period. A session accepts out-of-order records until stream time passes `end + gap + grace`.
    /// After that, they are dropped. Default: zero; an exact topology must state it.
    ///
    /// In an exact topology, the sessions of a key never overlap. A record within the gap of a closed session is late.
    /// So is a record from before the store's retention (by default `gap + grace`), unless an open session spans its time.
    /// The changelog outlasts the retention by a day, so set a retention of `2 * gap + grace` if the gap is longer than that.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let visits = SessionWindows::of(seconds(10)).grace(minutes(1));
    /// builder.stream::<String, i64>("in").group_by_key().windowed_by(visits).count_with("visits");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// for time in [100_000, 150_000, 105_000] {
    ///     input.at_ms(time).pipe("a", 1)?; // the last one is late, and still extends the first session
    /// }
    /// let visits = driver.session_store("visits", StringSerde, I64Serde)?.fetch(&"a".into())?;
    /// assert_eq!(visits[0], (Window { start: 100_000, end: 105_000 }, 2));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "ofInactivityGapAndGrace")]
    #[must_use]
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace_ms = whole_millis(grace);
        self.states_grace = StatesGrace(true);
        self
    }
}
