//! The terminal `for_each` operator.
use std::sync::Arc;

use crate::{
    engine::{BoxError, ProcessResult, Receiver, Record, TaskContext},
    stream::{Derived, KStream, Named},
    topology::Operator,
};

struct ForEach<F> {
    name: Arc<str>,
    function: Arc<F>,
}
impl<K, V, F: Fn(&K, &V) -> Result<(), BoxError>> Receiver<K, V> for ForEach<F> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        match cx.try_call(&self.name, || (self.function)(record.key, record.value)) {
            Ok(()) => {
                cx.effects.record_effect();
                Ok(())
            }
            Err(error) => cx.processing_failed(error, record.timestamp, record.headers),
        }
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Calls `function` with each record. After a failure, it may be called again with the same record.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// use std::sync::{Arc, atomic::{AtomicI64, Ordering}};
    /// let sum = Arc::new(AtomicI64::new(0));
    /// let seen = sum.clone();
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").for_each(move |_, n| { seen.fetch_add(*n, Ordering::Relaxed); });
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 40i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(sum.load(Ordering::Relaxed), 42);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "foreach")]
    #[track_caller]
    pub fn for_each(&self, function: impl Fn(&K, &V) + Send + Sync + 'static) {
        self.for_each_with(function, Named::default());
    }
    /// Like [`for_each`](Self::for_each), with a name.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// use std::sync::{
    ///     Arc,
    ///     atomic::{AtomicI64, Ordering},
    /// };
    /// let builder = StreamsBuilder::exact();
    /// let (sum, total) = (Arc::new(AtomicI64::new(0)), 3);
    /// let adds = sum.clone();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .for_each_with(move |_, n| drop(adds.fetch_add(*n, Ordering::Relaxed)), "sum");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(sum.load(Ordering::Relaxed), total);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn for_each_with(&self, function: impl Fn(&K, &V) + Send + Sync + 'static, named: impl Into<Named>) {
        self.try_for_each_with(
            move |k: &K, v: &V| {
                function(k, v);
                Ok::<_, BoxError>(())
            },
            named,
        );
    }
    /// Like [`for_each`](Self::for_each), with a fallible function; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// use std::sync::{
    ///     Arc,
    ///     atomic::{AtomicI64, Ordering},
    /// };
    /// let builder = StreamsBuilder::exact();
    /// let (sum, total) = (Arc::new(AtomicI64::new(0)), 3);
    /// let adds = sum.clone();
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_for_each(move |_, text| {
    ///         text.parse::<i64>()
    ///             .map(|n| drop(adds.fetch_add(n, Ordering::Relaxed)))
    ///     });
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// driver.pipe("in", "a".to_owned(), "2".to_owned())?;
    /// assert_eq!(sum.load(Ordering::Relaxed), total);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn try_for_each<E: Into<BoxError>>(&self, function: impl Fn(&K, &V) -> Result<(), E> + Send + Sync + 'static) {
        self.try_for_each_with(function, Named::default());
    }
    /// Like [`try_for_each`](Self::try_for_each), with a name.
    ///
    /// ```
    /// # use millstream_dsl::testing::millstream;
    /// use millstream::prelude::*;
    /// use std::sync::{
    ///     Arc,
    ///     atomic::{AtomicI64, Ordering},
    /// };
    /// let builder = StreamsBuilder::exact();
    /// let (sum, total) = (Arc::new(AtomicI64::new(0)), 3);
    /// let adds = sum.clone();
    /// builder.stream::<String, String>("in").try_for_each_with(
    ///     move |_, text| {
    ///         text.parse::<i64>()
    ///             .map(|n| drop(adds.fetch_add(n, Ordering::Relaxed)))
    ///     },
    ///     "sum",
    /// );
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "1".to_owned())?;
    /// driver.pipe("in", "a".to_owned(), "2".to_owned())?;
    /// assert_eq!(sum.load(Ordering::Relaxed), total);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn try_for_each_with<E: Into<BoxError>>(
        &self,
        function: impl Fn(&K, &V) -> Result<(), E> + Send + Sync + 'static,
        named: impl Into<Named>,
    ) {
        let function = Arc::new(move |k: &K, v: &V| function(k, v).map_err(Into::<BoxError>::into));
        let nothing: Derived<(), ()> = Self::new_both();
        let name = self.next_name(&named.into(), "KSTREAM-FOREACH-");
        self.chain(Operator::for_each(), name, nothing, move |scope, _| ForEach {
            name: scope.name().clone(),
            function: function.clone(),
        });
    }
}
