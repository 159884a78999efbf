//! Async operators. Their outputs and state follow the processing guarantee, but the calls themselves are
//! at-least-once. A commit never waits for a call.
mod call;
mod ids;
mod node;
mod operator;
mod pool;
mod queue;
mod row;
mod storage;

use std::{sync::Arc, time::Duration};

pub use call::{AsyncProcessor, Call, CallId};
pub use row::held_row;
use {
    node::Kind,
    operator::{Input, Output},
    pool::Function,
};

use super::repartition::keyed_input;
use crate::{
    engine::BoxError,
    options::{Async, CallError, CallOrder, asynchronous as options},
    serde::DefaultSerde,
    stream::KStream,
    topology::TopicKind,
};

/// Wraps a function of one record as a batch function. The pool calls it with one record per batch.
fn as_batch_function<I: 'static, O: 'static, F>(function: impl Fn(I) -> F + Send + Sync + 'static) -> Function<I, O>
where
    F: Future<Output = Result<O, BoxError>> + Send + 'static,
{
    Arc::new(move |mut inputs: Vec<I>| {
        let call = inputs.pop().map(&function);
        Box::pin(async move {
            let Some(call) = call else { return Ok(Vec::new()) };
            call.await.map(|output| vec![Ok(output)])
        })
    })
}

fn stateless<K: 'static, V: 'static, W: 'static, E: Into<BoxError>, F>(
    function: impl Fn(Call<K, V>) -> F + Send + Sync + 'static,
) -> Function<Input<K, V, ()>, Output<W, ()>>
where
    F: Future<Output = Result<W, E>> + Send + 'static,
{
    as_batch_function(move |(call, _): Input<K, V, ()>| {
        let call = function(call);
        async move { without_state(call.await) }
    })
}

fn without_state<W>(result: Result<W, impl Into<BoxError>>) -> Result<Output<W, ()>, BoxError> {
    result.map(|result| (result, None)).map_err(Into::into)
}

impl<K: Send + 'static, V: Send + 'static> KStream<K, V> {
    /// Replaces each value with the result of an async call. The calls run concurrently on the tokio runtime that started
    /// the application. A result has the timestamp and the headers of its input.
    ///
    /// A call may be repeated after a failure, also under exactly-once. A repeated call has the same [`Call::id`].
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let stream = builder.stream::<String, i64>("in");
    /// let score = |call: Call<String, i64>| async move { Ok::<_, BoxError>(call.value * 10) };
    /// stream.map_values_async(score, Async::named("score").concurrency(256).retries(3)).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 20)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn map_values_async<W, E, F>(
        &self,
        function: impl Fn(Call<K, V>) -> F + Send + Sync + 'static,
        options: Async<K, V, W>,
    ) -> KStream<K, W>
    where
        W: Send + 'static,
        E: Into<BoxError>,
        F: Future<Output = Result<W, E>> + Send + 'static,
    {
        self.add_async(options, self.map_values_kind(stateless(function), false))
    }

    /// Like [`map_values_async`](Self::map_values_async), but replaces the key too.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let stream = builder.stream::<String, i64>("in");
    /// let owner = |call: Call<String, i64>| async move { Ok::<_, BoxError>((call.key.to_uppercase(), call.value)) };
    /// stream.map_async(owner, Async::named("owner")).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("A".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn map_async<K2, V2, E, F>(
        &self,
        function: impl Fn(Call<K, V>) -> F + Send + Sync + 'static,
        options: Async<K, V, (K2, V2)>,
    ) -> KStream<K2, V2>
    where
        K2: Send + 'static,
        V2: Send + 'static,
        E: Into<BoxError>,
        F: Future<Output = Result<(K2, V2), E>> + Send + 'static,
    {
        let kind = Kind::<K, V, (K2, V2), (), K2, V2> {
            function: stateless(function),
            is_batched: false,
            state: None,
            derived: Self::new_both(),
            forward: |children, cx, record| {
                children.forward(cx, record.with_key(&record.value.0).with_value(&record.value.1))
            },
        };
        self.add_async(options, kind)
    }

    /// Makes an async call for each record, at least once. Use [`CallOrder::Key`] if the calls of one key must not
    /// overlap, for example because they overwrite the same database row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let stream = builder.stream::<String, i64>("in");
    /// let (sender, published) = std::sync::mpsc::channel();
    /// stream.for_each_async(move |call| std::future::ready(sender.send(call.value)), Async::named("publish"));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(published.try_recv()?, 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn for_each_async<E, F>(
        &self,
        function: impl Fn(Call<K, V>) -> F + Send + Sync + 'static,
        options: Async<K, V, ()>,
    ) where
        E: Into<BoxError>,
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        drop(self.map_values_async(function, options));
    }

    /// Like [`map_values_async`](Self::map_values_async), with one call for a [batch](Async::batch) of records from any
    /// tasks of the instance. The call returns one result for each input, in the same order. Only failed records are retried.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let stream = builder.stream::<String, i64>("in");
    /// async fn score(batch: Vec<Call<String, i64>>) -> Result<Vec<Result<i64, BoxError>>, BoxError> {
    ///     Ok(batch.iter().map(|call| Ok(call.value * 10)).collect())
    /// }
    /// stream.map_values_batched(score, Async::named("score").batch(100, millis(10))).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 20)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn map_values_batched<W, E, F>(
        &self,
        function: impl Fn(Vec<Call<K, V>>) -> F + Send + Sync + 'static,
        mut options: Async<K, V, W>,
    ) -> KStream<K, W>
    where
        W: Send + 'static,
        E: Into<BoxError>,
        F: Future<Output = Result<Vec<Result<W, E>>, E>> + Send + 'static,
    {
        options.settings.batch.get_or_insert((64, Duration::from_millis(5)));
        let function: Function<Input<K, V, ()>, Output<W, ()>> = Arc::new(move |inputs: Vec<Input<K, V, ()>>| {
            let call = function(inputs.into_iter().map(|(call, _)| call).collect());
            Box::pin(async move {
                call.await
                    .map(|results| results.into_iter().map(without_state).collect())
                    .map_err(Into::into)
            })
        });
        self.add_async(options, self.map_values_kind(function, true))
    }

    /// Calls an [`AsyncProcessor`] for each record, and forwards its outputs with the record's key. The state is in a
    /// queryable key-value store with the operator's name. The stream is repartitioned first if its key may have changed.
    /// Records with a null key are dropped and counted, so an exact topology rejects a key that can be null.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let stream = builder.stream::<String, i64>("in");
    /// struct Total;
    /// #[async_trait]
    /// impl AsyncProcessor<String, i64> for Total {
    ///     type State = i64;
    ///     type Out = i64;
    ///     async fn process(&self, call: Call<String, i64>, total: &mut Option<i64>) -> Result<Vec<i64>, BoxError> {
    ///         let total = total.get_or_insert(100);
    ///         *total += call.value;
    ///         Ok(vec![*total])
    ///     }
    /// }
    /// stream.process_async(Total, Async::named("totals")).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 102)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn process_async<P: AsyncProcessor<K, V>>(
        &self,
        processor: P,
        options: Async<K, V, Vec<P::Out>>,
    ) -> KStream<K, P::Out> {
        let (key, value) = options.serdes.clone().unzip();
        let (processor, stream) = (
            Arc::new(processor),
            keyed_input(self, &options.settings.name, (key, value), TopicKind::Repartition),
        );
        let kind = Kind::<K, V, Vec<P::Out>, P::State, K, P::Out> {
            function: as_batch_function(move |(call, mut state): Input<K, V, P::State>| {
                let processor = processor.clone();
                async move {
                    let outputs = processor.process(call, &mut state).await;
                    outputs.map(|outputs| (outputs, state))
                }
            }),
            is_batched: false,
            state: Some(P::State::default_serde()),
            derived: stream.new_value(),
            forward: |children, cx, record| {
                record
                    .value
                    .iter()
                    .try_for_each(|out| children.forward(cx, record.with_value(out)))
            },
        };
        stream.add_async(options, kind)
    }

    fn map_values_kind<W>(
        &self,
        function: Function<Input<K, V, ()>, Output<W, ()>>,
        is_batched: bool,
    ) -> Kind<K, V, W, (), K, W> {
        Kind {
            function,
            is_batched,
            state: None,
            derived: self.new_value(),
            forward: |children, cx, record| children.forward(cx, record),
        }
    }
}
