//! How a topology treats event time: ordered repartition topics, and time that advances without input.
use std::time::Duration;

/// Event-time settings of a topology, for [`StreamsBuilder::event_time`](crate::stream::StreamsBuilder::event_time).
///
/// The default behaves like Kafka Streams: repartition topics are processed in arrival order, and only records advance time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct EventTime {
    pub(super) ordered: bool,
    pub(super) slack: Duration,
    pub(super) max_delay: Option<Duration>,
    close_when_idle: Option<Duration>,
    /// Whether the builder came from `StreamsBuilder::exact`.
    pub(crate) exact: bool,
    /// Whether a source takes event time from elsewhere than the Kafka timestamp.
    pub(crate) has_extractors: bool,
}

impl EventTime {
    /// Makes the reader of a repartition topic merge the records of all upstream tasks by event time. Results then do
    /// not depend on the relative speed of those tasks. This changes the names of the repartition topics.
    pub fn ordered() -> Self {
        Self {
            ordered: true,
            ..Self::default()
        }
    }

    /// Processes a record without waiting if it is less than `slack` ahead of the slowest upstream task. Live records
    /// then do not wait, but they can be out of order by `slack`, so the grace period of windows must cover it.
    /// Requires [`ordered`](Self::ordered). Default: zero, which is strict order.
    pub fn slack(mut self, slack: Duration) -> Self {
        self.slack = slack;
        self
    }

    /// Sets how late producers may write. With 1 s, a record may be written up to 1 s after a record with a later
    /// timestamp was written to another source partition. While a partition is idle, the records of other partitions
    /// therefore wait this long. Requires [`ordered`](Self::ordered).
    ///
    /// Default: 1 s. In an exact topology it is 20 ms if the brokers set all event times: every source topic has
    /// `message.timestamp.type=LogAppendTime`, and no source has an `event_time`.
    pub fn max_delay(mut self, delay: Duration) -> Self {
        self.max_delay = Some(delay);
        self
    }

    /// Advances stream time to the wall clock minus `delay` while all input has been read, so that the last windows close.
    pub fn close_when_idle(mut self, delay: Duration) -> Self {
        self.close_when_idle = Some(delay);
        self
    }

    /// Takes the user's settings, and keeps what the builder has recorded. An exact topology is always ordered.
    pub(crate) fn set(&mut self, settings: Self) {
        *self = Self {
            ordered: settings.ordered || self.exact,
            exact: self.exact,
            has_extractors: self.has_extractors,
            ..settings
        };
    }

    /// Returns whether `max_delay` depends on the timestamp type of the source topics.
    #[doc(hidden)]
    pub fn may_use_broker_time(&self) -> bool {
        self.exact && self.slack.is_zero() && self.max_delay.is_none() && !self.has_extractors
    }

    /// Returns whether the topology was built with `StreamsBuilder::exact`.
    #[doc(hidden)]
    pub fn is_exact(&self) -> bool {
        self.exact
    }

    /// Returns the slack if repartition topics are ordered.
    #[doc(hidden)]
    pub fn ordering_slack(&self) -> Option<Duration> {
        self.ordered.then_some(self.slack)
    }

    /// Returns the [`max_delay`](Self::max_delay).
    #[doc(hidden)]
    pub fn producer_delay(&self) -> Duration {
        self.max_delay.unwrap_or(Duration::from_secs(1))
    }

    /// Returns the argument of [`close_when_idle`](Self::close_when_idle).
    #[doc(hidden)]
    pub fn idle_delay(&self) -> Option<Duration> {
        self.close_when_idle
    }
}
