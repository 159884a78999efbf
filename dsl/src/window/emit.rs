//! Emit strategies of windowed aggregations.

/// Controls when a windowed aggregation emits results. Kafka Streams: `EmitStrategy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EmitStrategy {
    /// At every update (or, with caching, at every commit).
    #[default]
    #[doc(alias = "onWindowUpdate")]
    OnWindowUpdate,
    /// Once, when stream time has passed the window end plus the grace period. Stream time advances only with a later
    /// record of any key in the same partition, or with
    /// [`close_when_idle`](crate::topology::EventTime::close_when_idle).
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
