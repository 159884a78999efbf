//! Emit strategies of windowed aggregations.

/// Controls when a windowed aggregation emits results. Kafka Streams: `EmitStrategy`.
///
/// With `OnWindowClose`, every closed window is emitted, whatever the backlog, the gaps in the input or the retention
/// of the store, and `until_caught_up` waits for these results. The time of each operator is committed with the
/// offsets, so a window stays closed after a restart, an abort or a task move. Many results that are due together are
/// spread over several commits.
///
/// Under at-least-once, a crash can repeat the final results since the last commit, with other values.
///
/// Without `EventTime::ordered()`, the windows that one record both closes and expires are emitted in one transaction.
/// If that could exceed `transaction_timeout`, set `Materialized::retention` longer than the longest gap. The same
/// holds for the unmatched records of a left or outer join that feeds a window, timers or a repartition topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EmitStrategy {
    /// At every update (or, with caching, at every commit).
    #[default]
    #[doc(alias = "onWindowUpdate")]
    OnWindowUpdate,
    /// Once, when stream time has passed the window end plus the grace period. Stream time advances only with a later
    /// record of any key, or with [`close_when_idle`](crate::topology::EventTime::close_when_idle). Without ordering,
    /// that record must be in the same partition. In an exact or ordered topology, it can be in another.
    #[doc(alias = "onWindowClose")]
    OnWindowClose,
}

/// The emit settings of an aggregation.
#[derive(Clone, Copy)]
pub(crate) struct Emission {
    pub(crate) strategy: EmitStrategy,
    pub(crate) send_old: bool,
    /// Whether all streams of a cogroup share one clock.
    pub(crate) shares_clock: bool,
}
