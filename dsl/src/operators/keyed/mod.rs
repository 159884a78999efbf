//! State and timers for each key in one closure: `process_keyed`.
mod context;
mod processor;

use std::{sync::Arc, time::Duration};

pub use context::{KeyedContext, KeyedEvent};
use millstream_state::StoreBackend;
use processor::{Function, KeyedProcessor};

use super::{Processing, repartition::keyed_input};
use crate::{
    engine::BoxError,
    processor::process_node,
    serde::{SharedSerde, serde_options},
    store::{Queryable, Store, timers::timer_store},
    stream::KStream,
    topology::{Builder, Operator, Step, StoreBuilder, TopicKind, TopologyWriter, Ttl},
};

/// The options of [`KStream::process_keyed`]. `V` is the type of the state.
#[derive(Clone)]
pub struct Keyed<K, V> {
    name: Arc<str>,
    key: Option<SharedSerde<K>>,
    value: Option<SharedSerde<V>>,
    ttl: Option<Ttl>,
    in_memory: bool,
}
millstream_record::opaque_debug!(Keyed < K, V > { name });

serde_options!(Keyed);

impl<K: 'static, V: 'static> From<&str> for Keyed<K, V> {
    fn from(name: &str) -> Self {
        Self::named(name)
    }
}

impl<K: 'static, V: 'static> Keyed<K, V> {
    /// Names the operator and its state store. The timer store is `<name>-timers`.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// let _: KStream<_, ()> = stream.process_keyed(Keyed::named("calls"), |n: &mut i64, _, _| *n += 1);
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 100)?;
    /// assert_eq!(driver.key_value_store("calls", StringSerde, I64Serde)?.all()?, [("ann".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn named(name: impl Into<Arc<str>>) -> Self {
        Self {
            name: name.into(),
            key: None,
            value: None,
            ttl: None,
            in_memory: false,
        }
    }

    /// Deletes the state of a key after `ttl` of event time without activity. Activity is a record of the key, or a
    /// timer that changes its state. Pending timers still fire, with the default state.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// let _: KStream<_, ()> = stream.process_keyed(Keyed::named("calls").ttl(seconds(1)), |n: &mut i64, _, _| *n += 1);
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 100)?;
    /// driver.advance_stream_time(5_000)?;
    /// assert!(driver.key_value_store("calls", StringSerde, I64Serde)?.all()?.is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(Ttl::of(ttl));
        self
    }

    /// Like [`ttl`](Self::ttl), but measured in wall-clock time.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::WallClock);
    /// # let stream = builder.stream::<String, i64>("in");
    /// let _: KStream<_, ()> = stream.process_keyed(Keyed::named("calls").ttl_by_clock(days(1)), |n: &mut i64, _, _| *n += 1);
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "ann".to_owned(), 5i64, 100)?;
    /// driver.advance_wall_clock(days(1))?;
    /// assert!(driver.key_value_store("calls", StringSerde, I64Serde)?.all()?.is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn ttl_by_clock(mut self, ttl: Duration) -> Self {
        self.ttl = Some(Ttl::by_wall_clock(ttl));
        self
    }

    /// Keeps state and timers in memory and restores them from the changelogs. Default: the application's store
    /// backend.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// let _: KStream<_, ()> = stream.process_keyed(Keyed::named("calls").in_memory(), |n: &mut i64, _, _| *n += 1);
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// assert!(!driver.store_spec("calls-timers")?.is_on_disk());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn in_memory(mut self) -> Self {
        self.in_memory = true;
        self
    }

    /// Returns a handle for interactive queries of the state.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// assert_eq!(Keyed::<String, i64>::named("calls").queryable().store_name(), "calls");
    /// ```
    pub fn queryable(&self) -> Queryable<K, V> {
        Queryable::of(self.name.clone())
    }

    #[track_caller]
    fn stores(&self, builder: &mut Builder, inherited: Option<&SharedSerde<K>>) -> [StoreBuilder; 2] {
        let key = builder.resolve_serde(&self.name, self.key.as_ref(), inherited);
        let value = builder.resolve_serde(&self.name, self.value.as_ref(), None);
        builder.check_not_always_null(&self.name, Some(&key));
        builder.check_key_is_not_nullable(&self.name, &key);
        let timers = timer_store(builder, &format!("{}-timers", self.name).into(), Some(&key));
        let mut state = Store::<K, V>::timestamped_key_value(self.name.clone())
            .with(key, value)
            .caching(true);
        state.ttl = self.ttl;
        [state.resolve(builder), timers].map(|mut store| {
            store.holds_aggregates();
            store.default_backend = !self.in_memory;
            if self.in_memory {
                store.spec.backend = StoreBackend::InMemory;
            }
            store
        })
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Calls `f` with the state of the key, for each record and each timer. The stream is repartitioned if its key may have
    /// changed. Records with a null key are dropped and counted, so an exact topology rejects a key that can be null.
    ///
    /// The state starts as `S::default()`, and is deleted when it returns to that value. If `f` panics, the call changes no
    /// state or timer and emits nothing.
    ///
    /// The state is compared with its default in serialized form. Timers are independent of the state. If the call for
    /// a timer fails and the processing handler continues, the timer is gone.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let amounts = builder.stream::<String, i64>("in");
    /// let totals = amounts.process_keyed("totals", |total: &mut i64, event, out| match event {
    ///     KeyedEvent::Record(amount) => {
    ///         *total += amount;
    ///         out.timer_in("quiet", seconds(1));
    ///     }
    ///     KeyedEvent::Timer(_) => out.emit(std::mem::take(total)),
    /// });
    /// totals.to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 2i64, 0)?;
    /// driver.pipe_at("in", "a".to_owned(), 3i64, 500)?;
    /// driver.advance_stream_time(1_500)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 5)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "KeyedProcessFunction")]
    #[track_caller]
    pub fn process_keyed<S: Default + 'static, O: 'static>(
        &self,
        keyed: impl Into<Keyed<K, S>>,
        f: impl Fn(&mut S, KeyedEvent<'_, V>, &mut KeyedContext<'_, K, O>) + Send + Sync + 'static,
    ) -> KStream<K, O> {
        self.try_process_keyed(keyed, move |state, event, out| {
            f(state, event, out);
            Ok(())
        })
    }

    /// Like [`process_keyed`](Self::process_keyed), with a fallible function. A failed call has no effect, and its error goes
    /// to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::prelude::*;
    /// # let builder = StreamsBuilder::exact();
    /// # let stream = builder.stream::<String, i64>("in");
    /// let _: KStream<_, ()> = stream.try_process_keyed("k", |_: &mut i64, _, _| Err("rejected".into()));
    /// # let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// assert!(driver.pipe("in", "ann".to_owned(), 5i64).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn try_process_keyed<S: Default + 'static, O: 'static>(
        &self,
        keyed: impl Into<Keyed<K, S>>,
        f: impl Fn(&mut S, KeyedEvent<'_, V>, &mut KeyedContext<'_, K, O>) -> Result<(), BoxError> + Send + Sync + 'static,
    ) -> KStream<K, O> {
        let keyed: Keyed<K, S> = keyed.into();
        self.builder.borrow_mut().check_name(&keyed.name);
        let input = keyed_input(self, &keyed.name, (keyed.key.clone(), None), TopicKind::Repartition);
        let mut processing = Processing::new();
        let stores = keyed.stores(&mut self.builder.borrow_mut(), input.key_serde.as_ref());
        stores.into_iter().for_each(|store| processing.add(store));
        let f: Function<K, V, S, O> = Arc::new(f);
        let factory = process_node::<K, V, K, O, _>(move || KeyedProcessor::new(f.clone()));
        let output = input.add_processor(
            keyed.name.clone(),
            input.new_value(),
            (Operator::keyed_processor(), factory),
            processing,
        );
        if input.sources.len() < 2 {
            return output;
        }
        // Require merged sources to be co-partitioned. Existing streams groups were created with this requirement, so
        // it must stay. It also gives merged repartition topics the same partition count.
        let sources: Vec<_> = input.sources.iter().cloned().collect();
        let copartition = move |_: &Arc<str>, _: &[Arc<str>], writer: &mut TopologyWriter| writer.copartition(&sources);
        self.builder
            .borrow_mut()
            .add(&[output.node], keyed.name, Step::Other, copartition);
        output
    }
}
