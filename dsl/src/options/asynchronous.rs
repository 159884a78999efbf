//! The settings and the error type of async operators.
//!
//! A *call* is one invocation of the user's async function, for one record or one batch. The operator *holds* each
//! input record until it has forwarded the record's result. Held records are saved in a state store.
use std::{error::Error, sync::Arc, time::Duration};

use crate::{
    engine::BoxError,
    serde::{Serde, SharedSerde},
};

const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The order in which an async operator forwards its results.
///
/// In input order, latency makes no record late. Downstream windows, timers, TTLs, stream time, stream-time
/// punctuations, idle time and ordered repartition all wait for held records. `build()` checks the exceptions, unless
/// the operator has `allow_reordering()`:
///
/// - Error: `CallOrder::Key` upstream of a window, a stream join, timers, a TTL or an ordered repartition. Remedy: use
///   input order.
/// - Error: one of those also gets records of the same task that bypass the call. Remedy: merge or join first.
/// - Warning: a table join after the call, which sees rows newer than the record. Remedy: join first.
/// - Warning: results and records that bypass the call meet in an aggregation or a table lookup. Remedy: repartition
///   both branches with `EventTime::ordered()`.
/// - Warning: with `EventTime::ordered()`, results are merged with records that bypass the call. Remedy: repartition
///   both branches.
/// - Warning: an unordered repartition between the call and a window. Remedy: use `EventTime::ordered()`.
///
/// In an exact topology, these are errors even with `allow_reordering()`, unless it accepts `Risk::Reordering`.
///
/// Wall-clock timers and punctuations do not wait. If one that follows the call forwards a record with the current
/// time, that record can close a window before older held records arrive. Give that window a grace period above the
/// latency of the call, including retries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallOrder {
    /// Results are forwarded in the order of the task's input. Calls run concurrently, even for the same key. A slow
    /// call delays all later results.
    #[default]
    Input,
    /// Results with the same key are forwarded in input order, and only one call per key runs at a time. A slow call
    /// delays only the results of its own key. A record with a null key does not wait for any other record.
    Key,
}

/// The reason why the last attempt of a call failed. It is the `source` of the error passed to the processing handler.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The call did not complete within this time, and its future was dropped.
    #[error("the call timed out after {0:?}")]
    Timeout(Duration),
    /// The call returned this error. If the call was for a batch, every record of the batch fails with this error.
    #[error("the call failed: {0}")]
    Failed(#[source] Arc<dyn Error + Send + Sync>),
    /// The call panicked with this message.
    #[error("the call panicked: {0}")]
    Panicked(String),
    /// A batched call did not return one result for each input.
    #[error("the call returned {found} results for a batch of {expected}")]
    BatchLength {
        /// The number of inputs.
        expected: usize,
        /// The number of results.
        found: usize,
    },
}

impl CallError {
    /// Marks the error of a call as one that a retry cannot fix, such as a rejected request. The record goes straight to
    /// [`Async::or_else`] or the processing handler, which get `error` in [`CallError::Failed`].
    pub fn permanent(error: impl Into<BoxError>) -> BoxError {
        Box::new(Permanent(error.into().into()))
    }

    pub(crate) fn is_permanent(&self) -> bool {
        matches!(self, Self::Failed(error) if error.is::<Permanent>())
    }

    /// Removes the `Permanent` wrapper that [`permanent`](Self::permanent) put around the user's error.
    pub(crate) fn without_permanent_mark(self) -> Self {
        match &self {
            Self::Failed(error) => error.downcast_ref().map(|Permanent(inner)| Self::Failed(inner.clone())),
            _ => None,
        }
        .unwrap_or(self)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Permanent(Arc<dyn Error + Send + Sync>);

pub(crate) type Fallback<K, V, W> = Arc<dyn Fn(&K, &V, &CallError) -> W + Send + Sync>;

/// The name, limits and error policy of an async operator whose calls return `W`.
///
/// # Held records
///
/// A commit, a rebalance or `close` never waits for a call. A commit writes the input that is still held to the store
/// `<name>-held-records`, and the task's next owner calls again. Closing a task drops its futures. `pause` stops input
/// and results, but calls for held records continue.
///
/// # Failures
///
/// An error, a timeout, a panic or a batch of the wrong length is a `CallError`. Only the failed records of a batch are
/// retried. An error wrapped in `CallError::permanent` is not retried. After the last attempt, `or_else` supplies the
/// result, with a warning at most once a minute per task. Without it, the processing handler decides, and by default
/// stops the application. A dead letter has the bytes of the source record and is marked `had-effects`, because the
/// call may have reached the service. Serde errors go directly to the handler.
///
/// # Testing
///
/// The test driver completes all calls inside `pipe`, on the test's thread. It skips backoff and linger, applies
/// timeouts in real time, and ignores `hold`. With `DriverBuilder::manual_calls` it never waits: `poll_calls` forwards
/// the results that are ready, and `advance_wall_clock` triggers timeouts and retries.
///
/// The simulator draws each call's latency from the seed, and loses some responses while retries are left. Its futures
/// must use no real I/O or timers.
#[must_use]
#[derive(Clone)]
pub struct Async<K, V, W> {
    pub(crate) settings: Settings,
    pub(crate) serdes: Option<(SharedSerde<K>, SharedSerde<V>)>,
    pub(crate) fallback: Option<Fallback<K, V, W>>,
}
millstream_record::opaque_debug!(Async<K, V, W>);

#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) name: Arc<str>,
    pub(crate) concurrency: usize,
    pub(crate) timeout: Duration,
    pub(crate) retries: u32,
    backoff: Duration,
    pub(crate) order: CallOrder,
    pub(crate) allows_reordering: bool,
    pub(crate) takes_history: bool,
    /// The maximum number of held records, and their maximum size in bytes.
    pub(crate) hold: (usize, usize),
    /// The maximum batch size, and how long a record waits for its batch to fill.
    pub(crate) batch: Option<(usize, Duration)>,
}

impl Settings {
    /// Returns the exponential backoff after a failed attempt. `jitter` scales the delay by a factor from 0.5 to 1.
    pub(crate) fn backoff(&self, attempt: u32, jitter: u64) -> Duration {
        let doubled = self
            .backoff
            .saturating_mul(2u32.saturating_pow(attempt.saturating_sub(1)));
        doubled.min(MAX_BACKOFF.max(self.backoff)) / 1024 * (512 + (jitter % 513) as u32)
    }

    pub(crate) fn problem(&self) -> Option<&'static str> {
        let problems = [
            (self.concurrency == 0, "concurrency must be at least 1"),
            (self.timeout.is_zero(), "the timeout must be greater than zero"),
            (
                self.hold.0 == 0 || self.hold.1 == 0,
                "hold must allow at least one record and one byte",
            ),
            (matches!(self.batch, Some((0, _))), "the batch size must be at least 1"),
        ];
        problems
            .into_iter()
            .find_map(|(applies, message)| applies.then_some(message))
    }
}

impl<K: 'static, V: 'static, W> Async<K, V, W> {
    /// Creates the default settings. The name identifies the operator and its store, `<name>-held-records`.
    pub fn named(name: impl Into<Arc<str>>) -> Self {
        let settings = Settings {
            name: name.into(),
            concurrency: 64,
            timeout: Duration::from_secs(30),
            retries: 0,
            backoff: Duration::from_millis(100),
            order: CallOrder::Input,
            allows_reordering: false,
            takes_history: false,
            hold: (16_384, 16 << 20),
            batch: None,
        };
        Self {
            settings,
            serdes: None,
            fallback: None,
        }
    }

    /// Limits the calls in flight for each instance. A batch is one call. Default: 64.
    pub fn concurrency(mut self, calls: usize) -> Self {
        self.settings.concurrency = calls;
        self
    }

    /// Limits the duration of each attempt, from the start of the call. Default: 30 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = timeout;
        self
    }

    /// Sets how often a call is repeated after an error, a timeout or a panic. Default: 0.
    pub fn retries(mut self, retries: u32) -> Self {
        self.settings.retries = retries;
        self
    }

    /// Sets the delay before the first retry. It doubles up to 30 s, and jitter shortens it by up to half. Default: 100 ms.
    pub fn backoff(mut self, first: Duration) -> Self {
        self.settings.backoff = first;
        self
    }

    /// Sets the order of the results. Default: [`CallOrder::Input`].
    pub fn order(mut self, order: CallOrder) -> Self {
        self.settings.order = order;
        self
    }

    /// Allows other records to overtake the result of a slow call, even if a window, a join, a timer or an ordered
    /// repartition is downstream. That operator may then treat the overtaken result as a late record. By default,
    /// `build` rejects a topology in which this can happen.
    pub fn allow_reordering(mut self) -> Self {
        self.settings.allows_reordering = true;
        self
    }

    /// Also makes calls for the old records that a [warm start](crate::stream::Consumed::history_before) reads to build
    /// up state. By default, these records are skipped and do not reach the operators downstream.
    pub fn with_history(mut self) -> Self {
        self.settings.takes_history = true;
        self
    }

    /// Limits the number and the serialized size of the input records that wait for their results in each task. When
    /// either limit is reached, the task pauses its input. Default: 16,384 records and 16 MiB.
    ///
    /// The limits include retries, and results that wait for their turn. A task that reaches `hold` takes no input,
    /// while commits and other tasks continue. One fan-out, cache flush or punctuation can exceed the limit. The byte
    /// limit counts serialized input, not results. In `process_async`, copies of state may take as many bytes again.
    ///
    /// A held record above 64 KiB that its changelog rejects goes to the production handler. If the changelog rejects a
    /// smaller one, the task stops.
    pub fn hold(mut self, records: usize, bytes: usize) -> Self {
        self.settings.hold = (records, bytes);
        self
    }

    /// Sets the largest batch of [`map_values_batched`](crate::stream::KStream::map_values_batched), and how long a record
    /// waits for its batch to fill. Default: 64 records and 5 ms.
    pub fn batch(mut self, records: usize, linger: Duration) -> Self {
        self.settings.batch = Some((records, linger));
        self
    }

    /// Sets the serdes for storing input records. Default: the stream's serdes, or else the types' default serdes.
    pub fn with(mut self, key: impl Serde<K> + 'static, value: impl Serde<V> + 'static) -> Self {
        self.serdes = Some((Arc::new(key), Arc::new(value)));
        self
    }

    /// Supplies the result for a record whose last attempt has failed. Without a fallback, the error goes to the
    /// processing handler, which drops the record or stops the task.
    pub fn or_else(mut self, fallback: impl Fn(&K, &V, &CallError) -> W + Send + Sync + 'static) -> Self {
        self.fallback = Some(Arc::new(fallback));
        self
    }
}
