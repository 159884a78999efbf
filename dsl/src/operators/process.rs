//! The processor API: `process`.
use std::{any::TypeId, sync::Arc, time::Duration};

use crate::{
    processor::{Processor, process_node},
    store::{Store, timers::timer_store},
    stream::{Derived, KStream, Named},
    topology::{Builder, Declared, Hazard, Operator, Step, StoreBuilder, TopologyWriter},
    window::whole_millis,
};

type AddStore = std::rc::Rc<dyn AnyStore>;

/// A store with its key and value types erased. This is a trait because a closure cannot have `#[track_caller]`, which
/// build errors need to name the user's source line.
pub(crate) trait AnyStore {
    #[track_caller]
    fn resolve_copy(&self, builder: &mut Builder) -> StoreBuilder;
}
impl<K: 'static, V: 'static> AnyStore for Store<K, V> {
    fn resolve_copy(&self, builder: &mut Builder) -> StoreBuilder {
        self.clone().resolve(builder)
    }
}

/// Name and stores of a processor.
#[derive(Clone, Default)]
pub struct Processing {
    pub(crate) name: Named,
    pub(crate) stores: Vec<Arc<str>>,
    pub(crate) added: Vec<AddStore>,
    resolved: Vec<StoreBuilder>,
    timers: Option<Arc<str>>,
    hold: Option<Duration>,
}
millstream_record::opaque_debug!(Processing { name, stores });
impl Processing {
    /// Creates options with a generated name and no stores.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let numbers = builder.stream::<String, i64>("in");
    /// struct Pass;
    /// impl FixedKeyProcessor<String, i64, i64> for Pass {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &FixedKeyContext<'_, '_, String, i64>,
    ///         record: FixedKeyRecord<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         Ok(ctx.forward(record)?)
    ///     }
    /// }
    /// numbers.process_values_with(|| Pass, Processing::new());
    /// let text = builder.build()?.describe();
    /// assert!(text.contains("Processor: KSTREAM-PROCESSVALUES-0000000001 (stores: [])"), "{text}");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn new() -> Self {
        Self::default()
    }
    /// Sets the processor name, as shown by [`node_name`](crate::processor::ProcessorContext::node_name), errors and
    /// metrics.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let numbers = builder.stream::<String, i64>("in");
    /// struct Count;
    /// impl FixedKeyProcessor<String, i64, i64> for Count {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &FixedKeyContext<'_, '_, String, i64>,
    ///         record: FixedKeyRecord<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         let counts = ctx.store::<KeyValueStore<String, i64>>("counts")?;
    ///         let n = counts.get(record.key())?.unwrap_or(0) + 1;
    ///         counts.put(record.key(), &n)?;
    ///         Ok(ctx.forward(record.with_value(&n))?)
    ///     }
    /// }
    /// let counting = Processing::new().named("count").with_store(Store::<String, i64>::key_value("counts"));
    /// numbers.process_values_with(|| Count, counting);
    /// assert!(builder.build()?.describe().contains("Processor: count (stores: [counts])"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn named(mut self, name: impl Into<Named>) -> Self {
        self.name = name.into();
        self
    }
    /// Connects a store that was added to the builder or belongs to a table, so that the processor can access it.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let numbers = builder.stream::<String, i64>("in");
    /// struct Count;
    /// impl FixedKeyProcessor<String, i64, i64> for Count {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &FixedKeyContext<'_, '_, String, i64>,
    ///         record: FixedKeyRecord<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         let counts = ctx.store::<KeyValueStore<String, i64>>("counts")?;
    ///         let n = counts.get(record.key())?.unwrap_or(0) + 1;
    ///         counts.put(record.key(), &n)?;
    ///         Ok(ctx.forward(record.with_value(&n))?)
    ///     }
    /// }
    /// builder.add_state_store(Store::<String, i64>::key_value("counts")); // other processors may use it, too
    /// numbers.process_values_with(|| Count, Processing::new().store("counts")).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 7)?;
    /// input.pipe("a", 8)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [1, 2]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "connectProcessorAndStateStores")]
    #[must_use]
    pub fn store(mut self, name: impl Into<Arc<str>>) -> Self {
        self.stores.push(name.into());
        self
    }
    /// Connects stores that were added to the builder.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let numbers = builder.stream::<String, i64>("in");
    /// struct Count;
    /// impl FixedKeyProcessor<String, i64, i64> for Count {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &FixedKeyContext<'_, '_, String, i64>,
    ///         record: FixedKeyRecord<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         let counts = ctx.store::<KeyValueStore<String, i64>>("counts")?;
    ///         let n = counts.get(record.key())?.unwrap_or(0) + 1;
    ///         counts.put(record.key(), &n)?;
    ///         Ok(ctx.forward(record.with_value(&n))?)
    ///     }
    /// }
    /// builder.add_state_store(Store::<String, i64>::key_value("counts"));
    /// builder.add_state_store(Store::<String, i64>::key_value("sums"));
    /// numbers.process_values_with(|| Count, Processing::new().named("count").stores(["counts", "sums"]));
    /// let text = builder.build()?.describe();
    /// assert!(text.contains("Processor: count (stores: [counts, sums])"), "{text}");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn stores<S: Into<Arc<str>>>(mut self, names: impl IntoIterator<Item = S>) -> Self {
        self.stores.extend(names.into_iter().map(Into::into));
        self
    }
    /// Adds a store and connects it. Kafka Streams: `ConnectedStoreProvider`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let numbers = builder.stream::<String, i64>("in");
    /// struct Count;
    /// impl FixedKeyProcessor<String, i64, i64> for Count {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &FixedKeyContext<'_, '_, String, i64>,
    ///         record: FixedKeyRecord<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         let counts = ctx.store::<KeyValueStore<String, i64>>("counts")?;
    ///         let n = counts.get(record.key())?.unwrap_or(0) + 1;
    ///         counts.put(record.key(), &n)?;
    ///         Ok(ctx.forward(record.with_value(&n))?)
    ///     }
    /// }
    /// let counting = Processing::new().with_store(Store::<String, i64>::key_value("counts"));
    /// numbers.process_values_with(|| Count, counting).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 7)?;
    /// input.pipe("a", 8)?;
    /// assert_eq!(driver.output("out", StringSerde, I64Serde)?.read_values()?, [1, 2]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "ConnectedStoreProvider")]
    #[must_use]
    pub fn with_store<K: 'static, V: 'static>(mut self, store: Store<K, V>) -> Self {
        self.stores.push(store.name().clone());
        self.added.push(std::rc::Rc::new(store));
        self
    }
    /// Gives the processor [durable timers](crate::processor::ProcessorContext::set_timer), kept in a store of this name. They
    /// have the key type and serde of the processor's input.
    ///
    /// A timer fires in the task that set it, even if its key belongs to another. A `FixedKeyProcessor` forwards
    /// `timer.fixed_key_record(..)`. `TopologyBuilder` has `add_timers`.
    #[must_use]
    pub fn with_timers(mut self, name: impl Into<Arc<str>>) -> Self {
        self.timers = Some(name.into());
        self
    }
    /// Declares that the timestamp of an output record is at most `hold` older than the record, timer or punctuation
    /// that causes it. Use `Duration::ZERO` if the processor keeps the timestamps. With
    /// [`EventTime::ordered`](crate::topology::EventTime::ordered), the event time of downstream operators is then that
    /// of the whole input minus `hold`. Without this declaration, their event time advances only with the records that
    /// they receive, and `build` warns if that affects a result.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let keeps_timestamps = Processing::new().hold(std::time::Duration::ZERO);
    /// ```
    #[must_use]
    pub fn hold(mut self, hold: Duration) -> Self {
        self.hold = Some(hold);
        self
    }

    /// Declares the user's processor.
    pub(super) fn operator(&self) -> Operator {
        Operator::processor(self.hold.map(whole_millis))
    }

    /// Adds and connects a store whose serdes are known.
    pub(super) fn add(&mut self, store: StoreBuilder) {
        self.stores.push(store.spec.name.clone());
        self.resolved.push(store);
    }

    #[track_caller]
    /// Returns the names of all stores to connect to the processor, and the stores to add to the topology.
    pub(crate) fn resolve(self, builder: &mut Builder) -> (Vec<Arc<str>>, Vec<StoreBuilder>) {
        if let Some(name) = &self.timers {
            builder.invalid_argument(name, "only the processors of a stream can have timers");
        }
        let mut added = self.resolved;
        for store in self.added {
            added.push(store.resolve_copy(builder));
        }
        (self.stores, added)
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Applies a custom processor, which can use stores and punctuations and emit any number of records. `supplier`
    /// creates one per task. The next grouping or join repartitions the stream.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// struct Twice;
    /// impl Processor<String, i64, String, i64> for Twice {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &ProcessorContext<'_, String, i64>,
    ///         record: Record<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         ctx.forward(record)?;
    ///         ctx.forward(record.with_value(&(record.value * 10)))?;
    ///         Ok(())
    ///     }
    /// }
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").process(|| Twice).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1), ("a".to_owned(), 10)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn process<K2, V2, P>(&self, supplier: impl Fn() -> P + Send + Sync + 'static) -> KStream<K2, V2>
    where
        K2: 'static,
        V2: 'static,
        P: Processor<K, V, K2, V2> + 'static,
    {
        self.process_with(supplier, Processing::default())
    }
    /// Like [`process`](Self::process), with a name and stores. If the processor has a store and the key may have
    /// changed, an [exact](crate::stream::StreamsBuilder::exact) topology repartitions its input.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// struct Count;
    /// impl Processor<String, i64, String, i64> for Count {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &ProcessorContext<'_, String, i64>,
    ///         record: Record<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         let store = ctx.store::<KeyValueStore<String, i64>>("counts")?;
    ///         let count = store.get(record.key)?.unwrap_or(0) + 1;
    ///         store.put(record.key, &count)?;
    ///         Ok(ctx.forward(record.with_value(&count))?)
    ///     }
    /// }
    /// let processing = Processing::new().named("count").with_store(Store::<String, i64>::key_value("counts"));
    /// builder.stream::<String, i64>("in").process_with(|| Count, processing).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 7i64)?;
    /// driver.pipe("in", "a".to_owned(), 8i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1), ("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn process_with<K2, V2, P>(
        &self,
        supplier: impl Fn() -> P + Send + Sync + 'static,
        processing: Processing,
    ) -> KStream<K2, V2>
    where
        K2: 'static,
        V2: 'static,
        P: Processor<K, V, K2, V2> + 'static,
    {
        let name = self
            .builder
            .borrow_mut()
            .name_or(processing.name.name(), "KSTREAM-PROCESSOR-");
        self.processor_input(&name, &processing).add_processor(
            name,
            Self::new_both(),
            (processing.operator(), process_node::<K, V, K2, V2, P>(supplier)),
            processing,
        )
    }

    /// Returns the input of a custom processor.
    #[track_caller]
    pub(super) fn processor_input(&self, name: &Arc<str>, processing: &Processing) -> Self {
        match processing.stores.is_empty() && processing.timers.is_none() {
            true => self.clone(),
            false => self.exact_input(name),
        }
    }

    #[track_caller]
    pub(crate) fn add_processor<K2: 'static, V2: 'static>(
        &self,
        name: Arc<str>,
        derived: Derived<K2, V2>,
        (operator, factory): Declared,
        mut processing: Processing,
    ) -> KStream<K2, V2> {
        let mut builder = self.builder.borrow_mut();
        if let Some(name) = processing.timers.take() {
            processing.add(timer_store(&mut builder, &name, self.key_serde.as_ref()));
        }
        let (stores, added) = processing.resolve(&mut builder);
        let (is_rekeyed, has_stores) = (self.is_scattered(), !stores.is_empty());
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            if is_rekeyed && has_stores {
                let text = format!(
                    "{name} uses the store {} after an operator that may change the key, so records with the same key can \
                     reach different tasks; call repartition() before it, or keep the key with map_values or process_values",
                    stores.join(", ")
                );
                writer.hazards.push(Hazard::new(name, text));
            }
            writer.add_processor(name, parents, operator.clone(), factory.clone());
            for store in &added {
                writer.add_store(store.clone(), &[]);
            }
            for store in &stores {
                writer.connect(name, store);
            }
        };
        // As in Kafka Streams, a downstream repartition topic may move upstream of the processor. Forbid that if the
        // processor can change keys, because records would reach the wrong partition, or if it changes the value type.
        let is_movable = !matches!(derived.step, Step::ChangesKeys) && TypeId::of::<V>() == TypeId::of::<V2>();
        let step = if is_movable { Step::Other } else { Step::ChangesValues };
        let node = builder.add(&[self.node], name.clone(), step, write);
        if has_stores {
            self.allow_repartition(&mut builder, node, None, None);
        }
        self.derived(node, name, derived)
    }
}
