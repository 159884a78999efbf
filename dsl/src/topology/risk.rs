//! The named exceptions to the contract of an exact topology.

/// A way in which results can differ from those of the sequential program.
///
/// [`StreamsBuilder::exact`](crate::stream::StreamsBuilder::exact) refuses a topology that has one, unless you
/// [accept](crate::stream::StreamsBuilder::accept) it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Risk {
    /// Records can be out of order by the [slack](super::EventTime::slack).
    Slack,
    /// The order of async results depends on the latency of their calls.
    Reordering,
    /// An input meets records derived from itself in an undefined order, or the topology reads a topic that it writes.
    Feedback,
    /// A record sees a global table or store as it is at the time of processing.
    UnversionedGlobalTable,
    /// Punctuations, timers or a TTL follow the wall clock.
    WallClock,
    /// An operator depends on intermediate updates that are not defined, as after a foreign-key join or a record cache.
    IntermediateResults,
}
