//! How a topology treats event time: ordered repartition topics, and time that advances without input.
use std::time::Duration;

use super::Topology;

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
}

impl EventTime {
    /// Makes the reader of each repartition topic merge the tasks that write to it by event time, so that results do not
    /// depend on their relative speed. This changes the names of the repartition topics.
    pub fn ordered() -> Self {
        Self {
            ordered: true,
            ..Self::default()
        }
    }

    /// Lets a record pass while it is less than `slack` ahead of the slowest writer. Live records then do not wait, but the
    /// grace period of windows must cover the slack. Requires [`ordered`](Self::ordered). Default: zero, which is strict order.
    pub fn slack(mut self, slack: Duration) -> Self {
        self.slack = slack;
        self
    }

    /// Sets how long after a newer record an older one may still be written to another source partition. Records wait this
    /// long for an idle partition. Requires [`ordered`](Self::ordered). Default: 1 s.
    pub fn max_delay(mut self, delay: Duration) -> Self {
        self.max_delay = Some(delay);
        self
    }

    /// Advances stream time to the wall clock minus `delay` while all input has been read, so that the last windows close.
    pub fn close_when_idle(mut self, delay: Duration) -> Self {
        self.close_when_idle = Some(delay);
        self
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

impl Topology {
    /// Returns the event-time settings that the topology was built with.
    #[doc(hidden)]
    pub fn event_time(&self) -> EventTime {
        self.inner.event_time
    }
}
