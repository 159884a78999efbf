//! Runs a custom processor as an operator.
use std::{
    any::Any,
    cell::{Cell, RefCell},
    marker::PhantomData,
    rc::{Rc, Weak},
    sync::Arc,
};

use millstream_state::StateError;

use crate::{
    engine::{
        AnyPort, BoxError, NodeFactory, NodeScope, ProcessError, ProcessErrorKind, ProcessResult, Receiver, Record,
        StreamPort, TaskContext, factory::factory, port, receiver,
    },
    store::{StoreAccess, StoreFailure},
};

use super::{
    context::{ForwardError, ProcessorContext, Punctuation},
    timers::{Timer, Timers, timelines},
};

/// A custom operator with stores and punctuations. The supplier creates one per task. Kafka Streams: `Processor`.
#[doc(alias = "ContextualProcessor")]
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not process records of `{K}` and `{V}`",
    label = "this stream has keys of `{K}` and values of `{V}`",
    note = "implement `Processor<{K}, {V}, KOut, VOut>` for it, or map the stream to the types that it takes"
)]
pub trait Processor<K, V, KOut, VOut> {
    /// Called once before processing starts. Get store handles and schedule punctuations here.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// #[derive(Default)]
    /// struct Numbers(Option<KeyValueStore<String, i64>>);
    /// impl Processor<String, i64, String, i64> for Numbers {
    ///     fn init(&mut self, ctx: &ProcessorContext<'_, String, i64>) -> Result<(), BoxError> {
    ///         self.0 = Some(ctx.store("numbers")?);
    ///         Ok(())
    ///     }
    ///     fn process(
    ///         &mut self,
    ///         ctx: &ProcessorContext<'_, String, i64>,
    ///         record: Record<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         let store = self.0.as_ref().ok_or("no store")?;
    ///         store.put(record.key, &(store.get(record.key)?.unwrap_or(0) + 1))?;
    ///         Ok(ctx.forward(record.with_value(&store.get(record.key)?.unwrap_or(0)))?)
    ///     }
    ///     // `process` writes the number of the record in front of it ...
    /// }
    /// let builder = StreamsBuilder::exact();
    /// let store = Processing::new().with_store(Store::<String, i64>::key_value("numbers"));
    /// builder.stream::<String, i64>("in").process_with(Numbers::default, store).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 7i64)?;
    /// driver.pipe("in", "a".to_owned(), 8i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1), ("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// An error stops the task.
    fn init(&mut self, ctx: &ProcessorContext<'_, KOut, VOut>) -> Result<(), BoxError> {
        let _ = ctx;
        Ok(())
    }
    /// Processes one record, forwarding zero or more records with any keys and values.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// struct Words;
    /// impl Processor<String, String, String, i64> for Words {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &ProcessorContext<'_, String, i64>,
    ///         record: Record<'_, String, String>,
    ///     ) -> Result<(), BoxError> {
    ///         for word in record.value.split(' ') {
    ///             ctx.forward(record.with_key(&word.to_owned()).with_value(&1))?;
    ///         }
    ///         Ok(())
    ///     }
    /// }
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("in").process(|| Words).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "line".to_owned(), "to be".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("to".to_owned(), 1), ("be".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Errors go to the processing handler, which drops the record or stops the task.
    fn process(&mut self, ctx: &ProcessorContext<'_, KOut, VOut>, record: Record<'_, K, V>) -> Result<(), BoxError>;
    /// Handles a punctuation. Does nothing by default.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// #[derive(Default)]
    /// struct Total(i64); // forwarded every ten seconds of stream time
    /// impl Processor<String, i64, String, i64> for Total {
    ///     fn init(&mut self, ctx: &ProcessorContext<'_, String, i64>) -> Result<(), BoxError> {
    ///         ctx.schedule(seconds(10), PunctuationType::StreamTime)?;
    ///         Ok(())
    ///     }
    ///     fn process(
    ///         &mut self,
    ///         _: &ProcessorContext<'_, String, i64>,
    ///         record: Record<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         self.0 += record.value;
    ///         Ok(())
    ///     }
    ///     fn punctuate(&mut self, ctx: &ProcessorContext<'_, String, i64>, run: Punctuation) -> Result<(), BoxError> {
    ///         Ok(ctx.forward(Record::new(&"total".to_owned(), &self.0, run.timestamp, ctx.no_headers()))?)
    ///     }
    /// }
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::Punctuation);
    /// builder.stream::<String, i64>("in").process(Total::default).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for (n, time) in [(1i64, 0), (2, 5_000), (3, 10_000)] {
    ///     driver.pipe_at("in", "a".to_owned(), n, time)?;
    /// }
    /// assert_eq!(driver.read::<String, i64>("out")?, [("total".to_owned(), 1), ("total".to_owned(), 6)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Errors go to the processing handler.
    #[doc(alias = "Punctuator")]
    fn punctuate(&mut self, ctx: &ProcessorContext<'_, KOut, VOut>, punctuation: Punctuation) -> Result<(), BoxError> {
        let _ = (ctx, punctuation);
        Ok(())
    }
    /// Handles a timer that was set with [`ProcessorContext::set_timer`].
    ///
    /// # Errors
    /// Errors go to the processing handler. The default implementation fails, so that no timer is silently ignored.
    fn on_timer(&mut self, ctx: &ProcessorContext<'_, KOut, VOut>, timer: Timer<'_, K>) -> Result<(), BoxError> {
        let _ = (ctx, timer);
        Err("a timer has fired, but the processor does not implement on_timer".into())
    }
    /// Called when the task closes, including when it moves to another instance. Release external resources here.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// struct Connected(std::sync::mpsc::Sender<&'static str>);
    /// impl Processor<String, i64, String, i64> for Connected {
    ///     fn process(
    ///         &mut self,
    ///         _: &ProcessorContext<'_, String, i64>,
    ///         _: Record<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         Ok(())
    ///     }
    ///     // In a processor with a connection:
    ///     fn close(&mut self) -> Result<(), BoxError> {
    ///         Ok(self.0.send("goodbye")?)
    ///     }
    /// }
    /// let (sender, other_end) = std::sync::mpsc::channel();
    /// builder.stream::<String, i64>("in").process(move || Connected(sender.clone()));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.close()?;
    /// assert_eq!(other_end.try_recv()?, "goodbye");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Errors are reported, and the task still closes.
    fn close(&mut self) -> Result<(), BoxError> {
        Ok(())
    }
}

pub(crate) trait Punctuate {
    fn punctuate(&self, cx: &TaskContext, punctuation: Punctuation) -> ProcessResult;
}

/// The children, stores and schedules of a processor.
pub(crate) struct ProcessorConnections<K, V> {
    pub(crate) name: Arc<str>,
    pub(crate) children: Vec<(Arc<str>, StreamPort<K, V>)>,
    pub(crate) stores: Vec<StoreAccess>,
    /// The processor's timer store, if any. It is a type-erased `Timers<K>`, where `K` is the input key type.
    pub(crate) timers: Option<Rc<dyn Any>>,
    pub(crate) next_schedule: Cell<u64>,
    /// The running processor, which scheduled punctuations call. It points to a `NoPunctuator` placeholder at first.
    pub(crate) this: RefCell<Weak<dyn Punctuate>>,
}

struct NoPunctuator;
impl Punctuate for NoPunctuator {
    fn punctuate(&self, _: &TaskContext, _: Punctuation) -> ProcessResult {
        Ok(())
    }
}

impl<K, V> ProcessorConnections<K, V> {
    pub(crate) fn new(scope: &mut NodeScope<'_>) -> Result<Self, Box<ProcessError>>
    where
        K: 'static,
        V: 'static,
    {
        Ok(Self {
            children: scope.named_children()?,
            ..Self::without_children(scope)
        })
    }
    /// Like [`new`](Self::new), for a transformer, which does not forward.
    pub(crate) fn without_children(scope: &NodeScope<'_>) -> Self {
        let unset: Weak<dyn Punctuate> = Weak::<NoPunctuator>::new();
        Self {
            name: scope.name().clone(),
            children: Vec::new(),
            stores: scope.store_access(),
            timers: None,
            next_schedule: Cell::new(0),
            this: RefCell::new(unset),
        }
    }
    /// Returns whether any store needs the headers of the current record. A cached store keeps the headers with each
    /// cached update, and a store with headers writes them to the changelog with each tombstone.
    pub(crate) fn keeps_headers(&self) -> bool {
        self.stores.iter().any(|store| store.keeps_headers || store.is_cached())
    }
    /// Flushes the stores' record caches to their changelogs.
    pub(crate) fn flush(&self, cx: &TaskContext) -> ProcessResult {
        self.stores
            .iter()
            .try_for_each(|store| store.flush().map_err(|e| cx.store_failed(&self.name, e)))
    }

    pub(super) fn error(&self, kind: ProcessErrorKind, message: impl Into<String>) -> ForwardError {
        ForwardError::new(ProcessError::new(kind, &self.name, message))
    }
    /// Runs user code and classifies its errors.
    pub(crate) fn run<P, T>(
        &self,
        processor: &RefCell<P>,
        cx: &TaskContext,
        f: impl FnOnce(&mut P) -> Result<T, BoxError>,
    ) -> Result<T, ForwardError> {
        let Ok(mut processor) = processor.try_borrow_mut() else {
            return Err(self.error(ProcessErrorKind::Other, "the processor was called recursively"));
        };
        let result = cx.call(&self.name, || f(&mut processor)).map_err(ForwardError::new)?;
        result.map_err(|error| classify_error(&self.name, error))
    }
}

struct RunningProcessor<K, V, K2, V2, P> {
    processor: RefCell<P>,
    connections: ProcessorConnections<K2, V2>,
    /// Whether any store of the processor needs the record's headers.
    keeps_headers: bool,
    types: PhantomData<fn(K, V)>,
}

struct ProcessorNode<K, V, K2, V2, P>(Rc<RunningProcessor<K, V, K2, V2, P>>);

/// Returns the factory of a node that runs a processor created by `supplier`.
pub(crate) fn process_node<K, V, K2, V2, P>(supplier: impl Fn() -> P + Send + Sync + 'static) -> Arc<dyn NodeFactory>
where
    K: 'static,
    V: 'static,
    K2: 'static,
    V2: 'static,
    P: Processor<K, V, K2, V2> + 'static,
{
    factory(move |scope: &mut NodeScope<'_>| -> Result<AnyPort, Box<ProcessError>> {
        let mut connections = ProcessorConnections::<K2, V2>::new(scope)?;
        let timers = Timers::<K>::open(scope)?;
        connections.timers = timers.clone().map(|timers| -> Rc<dyn Any> { timers });
        let node = RunningProcessor::<K, V, K2, V2, P>::start(supplier(), connections, scope);
        // Event-time timers and wall-clock timers become due separately, but share one timer store.
        for (timeline, timers) in timelines(scope).iter().zip(timers.into_iter().cycle()) {
            let node = node.clone();
            timeline.on_due(move |cx, key, time| {
                timers.fire(cx, key, time, |timer| {
                    node.run_without_record(cx, time, |p, ctx| p.on_timer(ctx, timer))
                })
            });
        }
        Ok(port::<K, V>(ProcessorNode(node)))
    })
}

impl<K, V, K2, V2, P> RunningProcessor<K, V, K2, V2, P>
where
    K2: 'static,
    V2: 'static,
    P: Processor<K, V, K2, V2>,
{
    /// Wraps the processor, and registers its init, close and flush callbacks with the task.
    fn start(processor: P, connections: ProcessorConnections<K2, V2>, scope: &mut NodeScope<'_>) -> Rc<Self>
    where
        K: 'static,
        V: 'static,
        P: 'static,
    {
        scope.context().set_headers_may_change();
        let this = Rc::new(Self {
            processor: RefCell::new(processor),
            keeps_headers: connections.keeps_headers(),
            connections,
            types: PhantomData,
        });
        let weak: Weak<Self> = Rc::downgrade(&this);
        *this.connections.this.borrow_mut() = weak;
        let node = this.clone();
        scope.on_init(move |cx| node.run(cx, |p, ctx| p.init(ctx)).map_err(|e| e.error));
        let node = this.clone();
        scope.on_close(move |cx| node.run(cx, |p, _| p.close()).map_err(|e| e.error));
        let node = this.clone();
        scope.on_flush(move |cx| node.connections.flush(cx));
        this
    }

    fn run(
        &self,
        cx: &TaskContext,
        f: impl FnOnce(&mut P, &ProcessorContext<'_, K2, V2>) -> Result<(), BoxError>,
    ) -> Result<(), ForwardError> {
        let node = &self.connections;
        let ctx = ProcessorContext { cx, node };
        node.run(&self.processor, cx, |p| f(p, &ctx))
    }

    /// Runs a punctuation or a timer.
    fn run_without_record(
        &self,
        cx: &TaskContext,
        timestamp: i64,
        f: impl FnOnce(&mut P, &ProcessorContext<'_, K2, V2>) -> Result<(), BoxError>,
    ) -> ProcessResult {
        let headers = cx.no_headers();
        let result = cx.with_record_time(timestamp, self.keeps_headers.then_some(headers), || self.run(cx, f));
        let result = result.or_else(|e| cx.operator_failed(e.error, timestamp, headers));
        result.or_else(|e| receiver::handle_downstream_error(cx, e, timestamp, headers))
    }
}

fn classify_error(name: &Arc<str>, error: BoxError) -> ForwardError {
    let error = match error.downcast::<ForwardError>() {
        Ok(error) => return *error,
        Err(error) => error,
    };
    // A processor may have wrapped the failure of its store in a custom error.
    let outermost: &(dyn std::error::Error + 'static) = &*error;
    let mut causes = std::iter::successors(Some(outermost), |&error| error.source());
    let is_store_error = |failure: &StoreFailure| failure.kind() == ProcessErrorKind::Store;
    let kind = if causes.any(|cause| cause.is::<StateError>() || cause.downcast_ref().is_some_and(is_store_error)) {
        ProcessErrorKind::Store
    } else if let Some(failure) = error.downcast_ref::<StoreFailure>() {
        failure.kind()
    } else {
        ProcessErrorKind::UserFunction
    };
    ForwardError::new(ProcessError::caused(kind, name, error))
}

impl<K, V, K2, V2, P> Punctuate for RunningProcessor<K, V, K2, V2, P>
where
    P: Processor<K, V, K2, V2>,
    K2: 'static,
    V2: 'static,
{
    fn punctuate(&self, cx: &TaskContext, punctuation: Punctuation) -> ProcessResult {
        self.run_without_record(cx, punctuation.timestamp, |p, ctx| p.punctuate(ctx, punctuation))
    }
}

impl<K, V, K2, V2, P> Receiver<K, V> for ProcessorNode<K, V, K2, V2, P>
where
    P: Processor<K, V, K2, V2>,
    K2: 'static,
    V2: 'static,
{
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let node = &*self.0;
        let copied = record.is_copy.then(|| record.headers.clone());
        let record = match &copied {
            Some(headers) => record.with_own_headers(headers),
            None => record,
        };
        let headers = node.keeps_headers.then_some(record.headers);
        let process = || node.run(cx, |p, ctx| p.process(ctx, record));
        let result = cx.with_record_time(record.timestamp, headers, process);
        result.or_else(|e| cx.operator_failed(e.error, record.timestamp, record.headers))
    }
}
