//! The `map_values` operator of tables.
use std::{rc::Rc, sync::Arc};

use millstream_state::Headers;

use crate::{
    engine::{
        BoxError, Change, NodeScope, ProcessError, ProcessResult, TableReceiver, TaskContext, backfill::TableRole,
        table_port,
    },
    operators::Processing,
    options::Materialized,
    stream::factory,
    table::{
        KTable,
        getter::{self, View},
        output::{OldValue, Output},
        view::{Derive, DerivedView},
    },
    topology::{Operator, Step, TopologyWriter, emitted::Retraction},
};

const PREFIX: &str = "KTABLE-MAPVALUES-";

type Mapper<K, V, V2> = Arc<dyn Fn(&K, &V) -> Result<Option<V2>, BoxError> + Send + Sync>;

/// Maps each row of a table to a new value.
pub(super) trait MapRow<K, V, V2> {
    /// Maps a value. `origin` holds the timestamp and the headers of the row or its update.
    fn map(
        &self,
        cx: &TaskContext,
        key: &K,
        value: Option<&V>,
        origin: (i64, &Headers),
    ) -> Result<Option<V2>, Box<ProcessError>>;
    /// Maps a row for a table lookup. For a missing row, `value` is `None` and `timestamp` is -1.
    fn read(
        &self,
        cx: &TaskContext,
        key: &K,
        value: Option<&V>,
        timestamp: i64,
    ) -> Result<Option<V2>, Box<ProcessError>> {
        self.map(cx, key, value, (timestamp, cx.no_headers()))
    }
}
/// Creates a mapper for the operator, and one for each reader of the table if it is not materialized.
pub(super) type MakeMapRow<K, V, V2> =
    Arc<dyn Fn(&mut NodeScope<'_>) -> Result<Rc<dyn MapRow<K, V, V2>>, Box<ProcessError>> + Send + Sync>;

/// Maps rows with a user function, which is never called for a tombstone.
struct FunctionMapper<K, V, V2> {
    node: Arc<str>,
    f: Mapper<K, V, V2>,
}
impl<K, V, V2> MapRow<K, V, V2> for FunctionMapper<K, V, V2> {
    fn map(
        &self,
        cx: &TaskContext,
        key: &K,
        value: Option<&V>,
        _origin: (i64, &Headers),
    ) -> Result<Option<V2>, Box<ProcessError>> {
        value.map_or(Ok(None), |value| cx.try_call(&self.node, || (self.f)(key, value)))
    }
}

struct TableMapValues<K, V, V2> {
    mapping: Rc<dyn MapRow<K, V, V2>>,
    output: Output<K, V2>,
}
impl<K: 'static, V: 'static, V2: 'static> TableMapValues<K, V, V2> {
    fn update(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        let origin = (change.timestamp, change.headers);
        let new = match self.mapping.map(cx, change.key, change.new, origin) {
            Ok(new) => new,
            // As in Kafka Streams, a skipped update has no output if the earlier result is stored or unknown.
            Err(error)
                if (change.old.is_none() || self.output.is_stored()) && !cx.time.has_event_time_settings.get() =>
            {
                return Err(error);
            }
            Err(error) => cx.new_row_failed(error, &change)?,
        };
        let old = if self.output.needs_old_value() {
            self.mapping
                .map(cx, change.key, change.old, origin)
                .or_else(|error| cx.old_row_failed(error))?
        } else {
            None
        };
        let change = change.with_values(new.as_ref(), old.as_ref());
        self.output.emit(cx, change, OldValue::Stored)
    }
}
impl<K: 'static, V: 'static, V2: 'static> TableReceiver<K, V> for TableMapValues<K, V, V2> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        self.update(cx, change)
            .or_else(|error| cx.operator_failed(error, change.timestamp, change.headers))
    }
    fn receive_omitted(&self, cx: &TaskContext, tombstone: Change<'_, K, V>) -> ProcessResult {
        self.output.omit(cx, tombstone)
    }
}

/// The timestamp of a missing row.
const NO_TIME: i64 = -1;

/// Returns a mapped view of the upstream table. `used_stores` lists the stores that the mapping itself reads.
fn mapped_view<K: 'static, V: 'static, V2: 'static>(
    make: MakeMapRow<K, V, V2>,
    used_stores: Vec<Arc<str>>,
) -> Derive<K, V, V2> {
    Box::new(move |View { factory, stores }| {
        let make = make.clone();
        View {
            factory: Arc::new(move |scope| {
                let (parent, mapping) = (factory(scope)?, make(scope)?);
                Ok(getter::derived(parent, move |cx, key, row| {
                    let (value, timestamp) = row.map_or((None, NO_TIME), |(value, timestamp)| (Some(value), timestamp));
                    let mapped = mapping.read(cx, key, value.as_ref(), timestamp)?;
                    Ok(mapped.map(|mapped| (mapped, timestamp)))
                }))
            }),
            stores: stores.into_iter().chain(used_stores.iter().cloned()).collect(),
        }
    })
}

impl<K: 'static, V: 'static> KTable<K, V> {
    /// Maps each row to a new value. Unless the result is materialized, `f` may run more than once per update.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.table::<String, i64>("in").map_values(|n| n * 10).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(2i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(20))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "mapValues")]
    #[must_use]
    #[track_caller]
    pub fn map_values<V2: 'static>(&self, f: impl Fn(&V) -> V2 + Send + Sync + 'static) -> KTable<K, V2> {
        self.map_values_opt(move |_, v| Some(f(v)))
    }
    /// Like [`map_values`](Self::map_values), where the function also receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.table::<String, i64>("in").map_values_with_key(|key, n| format!("{key}{n}")).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(2i64))?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("a".to_owned(), "a2".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn map_values_with_key<V2: 'static>(&self, f: impl Fn(&K, &V) -> V2 + Send + Sync + 'static) -> KTable<K, V2> {
        self.map_values_opt(move |k, v| Some(f(k, v)))
    }
    /// Like [`map_values`](Self::map_values), where `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.table::<String, i64>("in").map_values_opt(|_, n| n.checked_sub(5).filter(|n| *n > 0)).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(7i64))?;
    /// driver.pipe("in", "a".to_owned(), Some(3i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(2)), ("a".to_owned(), None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn map_values_opt<V2: 'static>(
        &self,
        f: impl Fn(&K, &V) -> Option<V2> + Send + Sync + 'static,
    ) -> KTable<K, V2> {
        self.try_map_values_with(move |k, v| Ok::<_, BoxError>(f(k, v)), None)
    }
    /// Like [`map_values_opt`](Self::map_values_opt), with options; the result is materialized only if named.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, i64>("in");
    /// table.map_values_opt_with(|_, n| (*n > 0).then_some(n * 2), "doubled").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "b".to_owned(), Some(-2i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(2)), ("b".to_owned(), None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn map_values_opt_with<V2: 'static>(
        &self,
        f: impl Fn(&K, &V) -> Option<V2> + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V2>>,
    ) -> KTable<K, V2> {
        self.try_map_values_with(move |k, v| Ok::<_, BoxError>(f(k, v)), Some(materialized.into()))
    }
    /// Like [`map_values_opt`](Self::map_values_opt), with a fallible function; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, String>("in");
    /// table.try_map_values_with(|_, text| text.parse::<i64>().map(Some), None).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some("1".to_owned()))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_map_values_with<V2: 'static, E: Into<BoxError>>(
        &self,
        f: impl Fn(&K, &V) -> Result<Option<V2>, E> + Send + Sync + 'static,
        materialized: Option<Materialized<K, V2>>,
    ) -> KTable<K, V2> {
        let (with_options, materialized) = (materialized.is_some(), materialized.unwrap_or_default());
        let mapper: Mapper<K, V, V2> = Arc::new(move |k: &K, v: &V| f(k, v).map_err(Into::into));
        if with_options && materialized.stored && materialized.name.is_none() {
            self.builder.borrow_mut().new_store_name(PREFIX);
        }
        let make: MakeMapRow<K, V, V2> = Arc::new(move |scope| {
            Ok(Rc::new(FunctionMapper {
                node: scope.name().clone(),
                f: mapper.clone(),
            }))
        });
        self.add_mapping(PREFIX, make, &materialized, Processing::new())
    }

    /// Adds an operator that maps rows. `processing` lists the stores that the mapping itself uses.
    #[track_caller]
    pub(super) fn add_mapping<V2: 'static>(
        &self,
        prefix: &str,
        make: MakeMapRow<K, V, V2>,
        materialized: &Materialized<K, V2>,
        processing: Processing,
    ) -> KTable<K, V2> {
        let mut builder = self.builder.borrow_mut();
        let operator = materialized.operator.name().or_else(|| processing.name.name());
        let name = builder.name_consuming_index(operator, prefix);
        let (used_stores, added_stores) = processing.resolve(&mut builder);
        let planned = materialized.planned(&mut builder, self.key_serde.as_ref(), None);
        let derive = mapped_view(make.clone(), used_stores.clone());
        let view = Rc::new(DerivedView::new(self, planned.as_ref(), derive));
        let key_serde = materialized.key.clone().or_else(|| self.key_serde.clone());
        let value_serde = materialized
            .value
            .clone()
            .or_else(|| planned.as_ref().map(|p| p.plan.value.clone()));
        // A transformer is also called for a tombstone.
        let (state, only_maps) = (view.clone(), prefix == PREFIX && planned.is_none());
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let (plan, send_old) = (planned.as_ref().map(|p| p.plan.clone()), state.sends_old());
            let make = make.clone();
            let factory = factory(move |scope| {
                scope.set_table_role(TableRole::Derived);
                // Open the output first, so that its flush hook runs first. A transformer's hook flushes all stores of
                // the node, including the output's store, but does not forward the cached updates.
                let output = Output::open(scope, plan.as_ref(), send_old)?;
                let mapping = make(scope)?;
                Ok(table_port(TableMapValues { mapping, output }))
            });
            writer.add_processor(name, parents, Operator::map(), factory);
            if only_maps {
                writer.retractions.insert(name.clone(), Retraction::Maps);
            }
            for store in &added_stores {
                writer.add_store(store.clone(), &[]);
            }
            for store in &used_stores {
                writer.connect(name, store);
            }
            if let Some(planned) = &planned {
                writer.add_store(planned.store.clone(), std::slice::from_ref(name));
            }
        };
        let node = builder.add(&[self.node], name.clone(), Step::Other, write);
        self.derived((node, name), (key_serde, value_serde), materialized.name.clone(), view)
    }
}
