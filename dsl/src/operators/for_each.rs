//! The terminal `for_each` operator.
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use crate::{
    engine::{BoxError, ProcessResult, Receiver, Record, TaskContext, following::Repeat},
    serde::{
        SharedSerde,
        framing::{Reader, put_field},
        read, write,
    },
    stream::{Derived, KStream, Named},
    topology::Operator,
};

/// The format in which a follower keeps the input of a call: its key and its value, each as a field.
struct InputFormat<K, V>(SharedSerde<K>, SharedSerde<V>);

impl<K, V> InputFormat<K, V> {
    fn encode(&self, key: &K, value: &V) -> Option<Vec<u8>> {
        let (mut input, mut bytes) = (Vec::new(), Vec::new());
        put_field(write(&*self.0, key, &mut bytes).ok()?.then_some(&bytes), &mut input);
        put_field(write(&*self.1, value, &mut bytes).ok()?.then_some(&bytes), &mut input);
        Some(input)
    }

    fn decode(&self, input: &[u8]) -> Option<(K, V)> {
        let mut fields = Reader(input);
        read(&*self.0, fields.field().ok()?)
            .ok()
            .zip(read(&*self.1, fields.field().ok()?).ok())
    }
}

struct ForEach<K, V, F> {
    name: Arc<str>,
    function: Arc<F>,
    format: Option<Arc<InputFormat<K, V>>>,
}
impl<K, V, F: Fn(&K, &V) -> Result<(), BoxError>> Receiver<K, V> for ForEach<K, V, F> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        if cx.following.is_silent.get() {
            let Some(format) = &self.format else { return Ok(()) };
            let input = cx.call(&self.name, || format.encode(record.key, record.value));
            return cx.withhold_call(&self.name, None, input.unwrap_or_default().as_deref());
        }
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
    /// # use millstream_dsl::internal::millstream;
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
    /// # use millstream_dsl::internal::millstream;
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
    /// # use millstream_dsl::internal::millstream;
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
    /// # use millstream_dsl::internal::millstream;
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
        let mut builder = self.builder.borrow_mut();
        let serdes = builder
            .serde_at_build(self.key_serde.as_ref())
            .zip(builder.serde_at_build(self.value_serde.as_ref()));
        let format = serdes.map(|(key, value)| Arc::new(InputFormat(key, value)));
        if let (Some(format), function) = (format.clone(), function.clone()) {
            let repeat = move |input: &[u8]| {
                let call = || {
                    format
                        .decode(input)
                        .is_some_and(|(key, value)| function(&key, &value).is_ok())
                };
                catch_unwind(AssertUnwindSafe(call)).unwrap_or(false)
            };
            builder
                .history
                .journal
                .repeats
                .insert(name.clone(), Repeat::Call(Arc::new(repeat)));
        }
        drop(builder);
        self.chain(Operator::for_each(), name, nothing, move |scope, _| ForEach {
            name: scope.name().clone(),
            function: function.clone(),
            format: format.clone(),
        });
    }
}
