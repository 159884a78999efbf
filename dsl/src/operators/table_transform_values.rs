//! `transform_values` of a table: maps rows with access to state and time.
use std::{cell::RefCell, marker::PhantomData, rc::Rc, sync::Arc};

use millstream_state::Headers;

use crate::{
    engine::{BoxError, NodeScope, ProcessError, ProcessResult, TaskContext},
    options::Materialized,
    processor::{ProcessorConnections, ProcessorContext, Punctuate, Punctuation, TransformContext, ValueTransformer},
    table::KTable,
};

use super::{
    Processing,
    table_map_values::{MakeMapRow, MapRow},
};

/// A user's transformer in its task.
struct RunningTransformer<K, V, V2, T> {
    transformer: RefCell<T>,
    connected: ProcessorConnections<(), ()>,
    /// Whether some store of the transformer keeps headers with cached updates.
    keeps_headers: bool,
    types: PhantomData<fn(K, V) -> V2>,
}

impl<K: 'static, V: 'static, V2: 'static, T: ValueTransformer<K, V, V2> + 'static> RunningTransformer<K, V, V2, T> {
    fn start(transformer: T, scope: &mut NodeScope<'_>) -> Rc<Self> {
        let connected = ProcessorConnections::without_children(scope);
        let this = Rc::new(Self {
            transformer: RefCell::new(transformer),
            keeps_headers: connected.keeps_headers(),
            connected,
            types: PhantomData,
        });
        let weak = Rc::downgrade(&this);
        *this.connected.this.borrow_mut() = weak;
        let node = this.clone();
        scope.on_init(move |cx| node.call(cx, (-1, cx.no_headers()), T::init));
        let node = this.clone();
        scope.on_close(move |cx| node.call(cx, (-1, cx.no_headers()), |t, _| t.close()));
        let node = this.clone();
        scope.on_flush(move |cx| node.connected.flush(cx));
        this
    }

    /// Calls the transformer with the timestamp and headers of a row.
    fn call<R>(
        &self,
        cx: &TaskContext,
        (timestamp, headers): (i64, &Headers),
        f: impl FnOnce(&mut T, &TransformContext<'_>) -> Result<R, BoxError>,
    ) -> Result<R, Box<ProcessError>> {
        let inner = ProcessorContext {
            cx,
            node: &self.connected,
        };
        let ctx = TransformContext {
            inner: &inner,
            timestamp,
            headers,
        };
        let kept = self.keeps_headers.then_some(headers);
        cx.with_record_time(timestamp, kept, || {
            self.connected
                .run(&self.transformer, cx, |t| f(t, &ctx))
                .map_err(|e| e.error)
        })
    }
}

impl<K: 'static, V: 'static, V2: 'static, T: ValueTransformer<K, V, V2> + 'static> MapRow<K, V, V2>
    for RunningTransformer<K, V, V2, T>
{
    fn map(
        &self,
        cx: &TaskContext,
        key: &K,
        value: Option<&V>,
        origin: (i64, &Headers),
    ) -> Result<Option<V2>, Box<ProcessError>> {
        self.call(cx, origin, |t, ctx| t.transform(ctx, key, value))
    }
    /// Runs without a topic, partition or offset, like a punctuation. A lookup does not know which record wrote the
    /// row.
    fn read(
        &self,
        cx: &TaskContext,
        key: &K,
        value: Option<&V>,
        timestamp: i64,
    ) -> Result<Option<V2>, Box<ProcessError>> {
        cx.in_punctuation(|| self.map(cx, key, value, (timestamp, cx.no_headers())))
    }
}

impl<K: 'static, V: 'static, V2: 'static, T: ValueTransformer<K, V, V2> + 'static> Punctuate
    for RunningTransformer<K, V, V2, T>
{
    fn punctuate(&self, cx: &TaskContext, punctuation: Punctuation) -> ProcessResult {
        let origin = (punctuation.timestamp, cx.no_headers());
        self.call(cx, origin, |t, ctx| t.punctuate(ctx, punctuation))
            .or_else(|error| cx.operator_failed(error, origin.0, origin.1))
    }
}

impl<K: 'static, V: 'static> KTable<K, V> {
    /// Maps each row to a new value with a stateful transformer. `supplier` creates one per task.
    ///
    /// The transformer also receives deletions. Unless the result is materialized ([`Materialized::named`]), it runs
    /// more than once per update: for old values and, as a separate instance, for lookups. Materialize the result if
    /// the number of calls matters.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// #[derive(Default)]
    /// struct Changes(Option<KeyValueStore<String, i64>>);
    /// impl ValueTransformer<String, String, String> for Changes {
    ///     fn init(&mut self, ctx: &TransformContext<'_>) -> Result<(), BoxError> {
    ///         self.0 = Some(ctx.store("changes")?);
    ///         Ok(())
    ///     }
    ///     fn transform(
    ///         &mut self,
    ///         _: &TransformContext<'_>,
    ///         key: &String,
    ///         value: Option<&String>,
    ///     ) -> Result<Option<String>, BoxError> {
    ///         let store = self.0.as_ref().ok_or("no store")?;
    ///         let n = store.get(key)?.unwrap_or(0) + 1;
    ///         store.put(key, &n)?;
    ///         Ok(value.map(|text| format!("{text}#{n}")))
    ///     }
    /// }
    /// let builder = StreamsBuilder::exact();
    /// let changes = Processing::new().with_store(Store::<String, i64>::key_value("changes"));
    /// builder
    ///     .table::<String, String>("in")
    ///     .transform_values_with(Changes::default, changes, Materialized::named("numbered"))
    ///     .to_stream()
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for text in [Some("a"), None, Some("b")] {
    ///     driver.pipe("in", "k".to_owned(), text.map(str::to_owned))?;
    /// }
    /// let values: Vec<_> = driver.read::<String, Option<String>>("out")?.into_iter().map(|(_, v)| v).collect();
    /// assert_eq!(values, [Some("a#1".to_owned()), None, Some("b#3".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "transformValues")]
    #[track_caller]
    pub fn transform_values<V2, T>(&self, supplier: impl Fn() -> T + Send + Sync + 'static) -> KTable<K, V2>
    where
        V2: 'static,
        T: ValueTransformer<K, V, V2> + 'static,
    {
        self.transform_values_with(supplier, Processing::new(), Materialized::new())
    }
    /// Like [`transform_values`](Self::transform_values), with a name and stores for the transformer and options for
    /// the result, which is materialized only if named.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// struct Shout;
    /// impl ValueTransformer<String, String, String> for Shout {
    ///     fn transform(
    ///         &mut self,
    ///         _: &TransformContext<'_>,
    ///         key: &String,
    ///         value: Option<&String>,
    ///     ) -> Result<Option<String>, BoxError> {
    ///         Ok(value.map(|text| format!("{key}: {text}!")))
    ///     }
    /// }
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, String>("in");
    /// let loud = table.transform_values_with(
    ///     || Shout,
    ///     Processing::new().named("shout"),
    ///     Materialized::named("loud"),
    /// );
    /// loud.to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "k".to_owned(), Some("a".to_owned()))?;
    /// let expected = [("k".to_owned(), Some("k: a!".to_owned()))];
    /// assert_eq!(driver.read::<String, Option<String>>("out")?, expected);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn transform_values_with<V2, T>(
        &self,
        supplier: impl Fn() -> T + Send + Sync + 'static,
        processing: Processing,
        materialized: impl Into<Materialized<K, V2>>,
    ) -> KTable<K, V2>
    where
        V2: 'static,
        T: ValueTransformer<K, V, V2> + 'static,
    {
        let make: MakeMapRow<K, V, V2> = Arc::new(move |scope| Ok(RunningTransformer::start(supplier(), scope)));
        self.add_mapping("KTABLE-TRANSFORMVALUES-", make, &materialized.into(), processing)
    }
}
