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
    /// The topology reads a topic that it writes, and does not wait for those records. They can arrive after later input,
    /// after timers have fired, and after their windows have closed. In a cycle, all other records keep their order and
    /// the clock, but windows, joins and `suppress` beside the cycle stay behind by its [holds](super::EventTime#holds).
    Feedback,
    /// A record sees a global table or store as it is at the time of processing.
    UnversionedGlobalTable,
    /// Punctuations, timers, a TTL or the timestamps of a source follow the wall clock.
    WallClock,
    /// An operator depends on intermediate updates that are not defined, as after a record cache, or where the results
    /// of a foreign-key join meet its own input.
    IntermediateResults,
    /// A stream-time punctuation follows the records of its own task, and starts again with that task.
    Punctuation,
    /// Several tasks write the records of one key to a topic, so they can arrive in any order.
    OutputOrder,
    /// A store loses rows, because it has no changelog or evicts them.
    LostState,
    /// An operator does not get the history of a warm start, that history has a gap or begins after its cut-over,
    /// versions of a global table were deleted, or a first start finds that a joined table lacks the rows of old records.
    MissingHistory,
    /// Results are right only if a custom partitioner keeps each key in one partition, which is that of the joined topics.
    CustomPartitioner,
    /// Requests have the timestamps of their callers, because their topic lacks `message.timestamp.type=LogAppendTime`.
    CallerClock,
    /// A table, `reduce` or `aggregate` gets the records of a key in the order of their partition, even if their timestamps
    /// are in another. Accept it if that order is the right one for your tables, and your functions are commutative, as a sum is.
    ///
    /// Unless it is accepted, such a source needs `Consumed::sort_within` if it has a time of its own, and records that are behind
    /// their partition are counted and logged.
    ArrivalOrder,
    /// An input meets records derived from itself in an undefined order, as in a table whose updates return to it, or a store
    /// that is used before and after a repartition.
    Race,
    /// `deduplicate` sends a computed value through its topics in serialized form, so the value loses any field that its serde
    /// skips. If your serdes read back every field, this changes no value.
    SkippedFields,
    /// An operator that keeps state for each key drops the records whose key is null, and counts them as dropped.
    NullKeys,
}

impl Risk {
    /// Appends the code that accepts this risk to the text of a rejection.
    pub(crate) fn offer(self, text: &str) -> String {
        format!("{text}; to run it as it is, add `builder.accept(Risk::{self:?});`")
    }
}
