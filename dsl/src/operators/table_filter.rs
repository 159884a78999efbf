//! The `filter` and `filter_not` operators of tables.
//!
//! A row that no longer passes becomes a tombstone. If the parent is materialized, old values are known, and tombstones
//! for rows that never passed are omitted.
use std::{rc::Rc, sync::Arc};

use crate::{
    engine::{
        BoxError, Change, ProcessError, ProcessResult, TableReceiver, TaskContext, backfill::TableRole, table_port,
    },
    options::Materialized,
    stream::factory,
    table::{
        KTable,
        emitted::{EmittedKeys, EmittedPlan},
        getter::{self, View},
        output::{OldValue, Output},
        view::{Derive, DerivedView},
    },
    topology::{Operator, Step, TopologyWriter},
};

type Predicate<K, V> = Arc<dyn Fn(&K, &V) -> Result<bool, BoxError> + Send + Sync>;

struct TableFilter<K, V> {
    node: Arc<str>,
    predicate: Predicate<K, V>,
    output: Output<K, V>,
    old: OldValue,
    emitted: Option<EmittedKeys<K>>,
}
impl<K: 'static, V: 'static> TableFilter<K, V> {
    fn passing_value<'a>(
        &self,
        cx: &TaskContext,
        key: &K,
        value: Option<&'a V>,
    ) -> Result<Option<&'a V>, Box<ProcessError>> {
        let Some(value) = value else { return Ok(None) };
        Ok(cx
            .try_call(&self.node, || (self.predicate)(key, value))?
            .then_some(value))
    }
    fn update(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        let new = match self.passing_value(cx, change.key, change.new) {
            // As in Kafka Streams, the stored row stays. It is what the next update retracts.
            Err(error) if self.output.is_stored() && !cx.time.has_event_time_settings.get() => return Err(error),
            passed => passed.or_else(|error| cx.new_row_failed(error, &change))?,
        };
        let old = self
            .passing_value(cx, change.key, change.old.filter(|_| self.output.needs_old_value()))
            .or_else(|error| cx.old_row_failed(error))?;
        let change = change.with_values(new, old);
        let old = match &self.emitted {
            Some(emitted) if emitted.update(cx, &change)? => OldValue::Given,
            _ => self.old,
        };
        self.output.emit(cx, change, old)
    }
}
impl<K: 'static, V: 'static> TableReceiver<K, V> for TableFilter<K, V> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        self.update(cx, change)
            .or_else(|error| cx.operator_failed(error, change.timestamp, change.headers))
    }
    fn receive_omitted(&self, cx: &TaskContext, tombstone: Change<'_, K, V>) -> ProcessResult {
        self.output.omit(cx, tombstone)
    }
}

/// Returns a view of the upstream table's rows that pass the predicate.
fn filtered_view<K: 'static, V: 'static>(predicate: Predicate<K, V>) -> Derive<K, V, V> {
    Box::new(move |View { factory, stores }| {
        let predicate = predicate.clone();
        View {
            factory: Arc::new(move |scope| {
                let (node, predicate) = (scope.name().clone(), predicate.clone());
                Ok(getter::derived(factory(scope)?, move |cx, key, row| {
                    let Some((value, timestamp)) = row else { return Ok(None) };
                    let passing_value = cx.try_call(&node, || predicate(key, &value))?;
                    Ok(passing_value.then_some((value, timestamp)))
                }))
            }),
            stores,
        }
    })
}

impl<K: 'static, V: 'static> KTable<K, V> {
    /// Keeps the rows for which `predicate` is true; a row that no longer passes is deleted.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.table::<String, i64>("in").filter(|_, n| *n > 1).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(2i64))?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(2)), ("a".to_owned(), None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn filter(&self, predicate: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Self {
        self.try_filter_with(move |k, v| Ok::<_, BoxError>(predicate(k, v)), None)
    }
    /// Like [`filter`](Self::filter), with options; the result is materialized only if named.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, i64>("in");
    /// table.filter_with(|_, n| *n > 0, "positive").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "b".to_owned(), Some(-2i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1)), ("b".to_owned(), None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn filter_with(
        &self,
        predicate: impl Fn(&K, &V) -> bool + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V>>,
    ) -> Self {
        let materialized = Some(materialized.into());
        self.try_filter_with(move |k, v| Ok::<_, BoxError>(predicate(k, v)), materialized)
    }
    /// Keeps the rows for which `predicate` is false.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.table::<String, i64>("in").filter_not(|_, n| *n < 2).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(2i64))?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(2)), ("a".to_owned(), None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "filterNot")]
    #[must_use]
    #[track_caller]
    pub fn filter_not(&self, predicate: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Self {
        self.filter(move |k, v| !predicate(k, v))
    }
    /// Like [`filter_not`](Self::filter_not), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, i64>("in");
    /// table.filter_not_with(|_, n| *n > 0, "not-positive").to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "b".to_owned(), Some(-2i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), None), ("b".to_owned(), Some(-2))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn filter_not_with(
        &self,
        predicate: impl Fn(&K, &V) -> bool + Send + Sync + 'static,
        materialized: impl Into<Materialized<K, V>>,
    ) -> Self {
        self.filter_with(move |k, v| !predicate(k, v), materialized)
    }
    /// Like [`filter`](Self::filter), with a fallible predicate; errors go to the processing handler. If `materialized`
    /// is `None`, the topology has the same generated names as with `filter`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, String>("in");
    /// let positive = |_: &String, text: &String| text.parse::<i64>().map(|n| n > 0);
    /// table.try_filter_with(positive, None).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some("1".to_owned()))?;
    /// assert_eq!(driver.read::<String, Option<String>>("out")?, [("a".to_owned(), Some("1".to_owned()))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_filter_with<E: Into<BoxError>>(
        &self,
        predicate: impl Fn(&K, &V) -> Result<bool, E> + Send + Sync + 'static,
        materialized: Option<Materialized<K, V>>,
    ) -> Self {
        const PREFIX: &str = "KTABLE-FILTER-";
        let (with_options, materialized) = (materialized.is_some(), materialized.unwrap_or_default());
        let predicate: Predicate<K, V> = Arc::new(move |k: &K, v: &V| predicate(k, v).map_err(Into::into));
        let mut builder = self.builder.borrow_mut();
        // Kafka Streams generates a store name here, although it creates no store. Do the same to keep later names
        // equal.
        if with_options && materialized.stored && materialized.name.is_none() {
            builder.new_store_name(PREFIX);
        }
        let name = builder.name_consuming_index(materialized.operator.name(), PREFIX);
        let planned = materialized.planned(&mut builder, self.key_serde.as_ref(), self.value_serde.as_ref());
        let view = Rc::new(DerivedView::new(
            self,
            planned.as_ref(),
            filtered_view(predicate.clone()),
        ));
        // Old values cost nothing if the parent is materialized, and avoid tombstones for rows that never passed.
        view.send_old_if_known();
        let key_serde = materialized.key.clone().or_else(|| self.key_serde.clone());
        let value_serde = materialized.value.clone().or_else(|| self.value_serde.clone());
        // A versioned table forwards all tombstones, because a downstream store may keep them as history.
        let old = if self.view.is_versioned() {
            OldValue::Stored
        } else {
            OldValue::StoredUnlessBothAbsent
        };
        let may_omit = planned.is_none() && old == OldValue::StoredUnlessBothAbsent;
        let emitted = EmittedPlan::of(self, &mut builder, &self.view.lineage()).filter(|_| may_omit);
        let (state, given) = (view.clone(), materialized.operator.name().cloned());
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let (plan, send_old) = (planned.as_ref().map(|p| p.plan.clone()), state.sends_old());
            let (predicate, emitted) = (predicate.clone(), emitted.clone().filter(|_| send_old));
            if let Some(emitted) = &emitted {
                writer
                    .retractions
                    .insert(name.clone(), emitted.omits("filter", given.clone()));
            }
            let factory = factory(move |scope| {
                scope.set_table_role(TableRole::Derived);
                Ok(table_port(TableFilter {
                    node: scope.name().clone(),
                    predicate: predicate.clone(),
                    output: Output::open(scope, plan.as_ref(), send_old)?,
                    old,
                    emitted: EmittedKeys::open(scope, emitted.as_deref())?,
                }))
            });
            writer.add_processor(name, parents, Operator::map(), factory);
            if let Some(planned) = &planned {
                writer.add_store(planned.store.clone(), std::slice::from_ref(name));
            }
        };
        let node = builder.add(&[self.node], name.clone(), Step::Other, write);
        self.derived((node, name), (key_serde, value_serde), materialized.name.clone(), view)
    }
}
