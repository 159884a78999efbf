//! The input of an async call, and the trait for calls with state.
use std::{fmt, sync::Arc};

use crate::{engine::BoxError, serde::DefaultSerde};

/// The input of an async call. Each attempt gets its own copy.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Call<K, V> {
    /// The key of the record.
    pub key: K,
    /// The value of the record.
    pub value: V,
    /// The timestamp of the record, in milliseconds since the epoch.
    pub timestamp: i64,
    /// The idempotency key.
    pub id: CallId,
    /// The number of the attempt, starting at 1. It is reset to 1 when the task restarts.
    pub attempt: u32,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
}

impl<K, V> Call<K, V> {
    /// Returns the value of the record's last header with this name, such as `traceparent`, unless that is null.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let is_traced = async |call: Call<i64, i64>| Ok::<_, BoxError>(i64::from(call.header("traceparent").is_some()));
    /// builder.stream("in").map_values_async(is_traced, Async::named("traced")).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input::<i64, i64>("in", I64Serde, I64Serde)?.header("traceparent", "00-4bf9").pipe(7, 0)?;
    /// assert_eq!(driver.read::<i64, i64>("out")?, [(7, 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().rfind(|(own, _)| own == name)?.1.as_deref()
    }
}

/// The idempotency key of a call. Its text is `application/operator/topic/partition/offset/number`, where the number
/// distinguishes the calls of one source record.
///
/// The ID is the same for each retry and after a restart. The exception is a record that comes from a record cache, a
/// buffer, a timer or a punctuation. If such a record is emitted again after a failure, its call has a new ID.
///
/// A duplicate in a repartition topic under at-least-once has a new ID too. After a task has detected that a source
/// topic was recreated or truncated, `number` also identifies the new log, so that a repeated offset does not repeat an
/// ID. Offsets that you set back yourself do repeat their IDs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CallId {
    pub(super) prefix: Arc<str>,
    pub(super) offset: i64,
    pub(super) number: u64,
}

impl fmt::Display for CallId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.prefix, self.offset, self.number)
    }
}

/// An async function with state for each key. Implement it with `#[async_trait]`, and add it with
/// [`process_async`](crate::stream::KStream::process_async).
#[async_trait::async_trait]
pub trait AsyncProcessor<K, V>: Send + Sync + 'static {
    /// The state of one key.
    type State: DefaultSerde + Send;
    /// The value of an output record.
    type Out: Send + 'static;

    /// Processes one record. Calls for the same key run one at a time, in input order.
    ///
    /// `state` is a copy of the key's state. If the call succeeds, the copy is stored together with the outputs. Set it
    /// to `None` to delete the state.
    async fn process(&self, call: Call<K, V>, state: &mut Option<Self::State>) -> Result<Vec<Self::Out>, BoxError>;
}

#[async_trait::async_trait]
impl<K: Send + 'static, V: Send + 'static, P: AsyncProcessor<K, V> + ?Sized> AsyncProcessor<K, V> for Box<P> {
    type State = P::State;
    type Out = P::Out;

    async fn process(&self, call: Call<K, V>, state: &mut Option<Self::State>) -> Result<Vec<Self::Out>, BoxError> {
        (**self).process(call, state).await
    }
}
