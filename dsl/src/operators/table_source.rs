//! A table from a topic or a stream: `StreamsBuilder::table` and `to_table`.
//!
//! A record with a null key is dropped and counted, and a tombstone deletes the row. As in Kafka Streams, out-of-order
//! updates are applied and logged.
use std::{cell::Cell, sync::Arc};

use crate::{
    engine::{
        Change, DropReason, NodeFactory, ProcessError, ProcessResult, Receiver, Record, SourceFactory, TableChildren,
        TaskContext, Upcoming, backfill::TableRole, port,
    },
    operators::implicit_repartition,
    options::Materialized,
    ordered::IntoOrdered,
    serde::{OptionSerde, SharedSerde},
    stream::{Consumed, KStream, StreamsBuilder, factory},
    table::{
        KTable, PlannedStore,
        output::{Forwarder, OpenRows, Rows, RowsPlan, Scratch, ScratchCell},
        store::PutOutcome,
    },
    topology::{Builder, Hazard, Operator, SourceTopics, Step, StoreSource, TopologyWriter},
};

type UnwrapNullable<T, U> = Arc<dyn for<'a> Fn(&'a T) -> Option<&'a U> + Send + Sync>;

struct TableSource<KI, VI, K, V> {
    node: Arc<str>,
    key: UnwrapNullable<KI, K>,
    value: UnwrapNullable<VI, V>,
    stored: Option<OpenRows<K, V>>,
    children: TableChildren<K, V>,
    scratch: ScratchCell,
    /// The last old value, kept to reuse its allocation.
    old: Cell<Option<V>>,
}

fn table_source<KI: 'static, VI: 'static, K: 'static, V: 'static>(
    key: UnwrapNullable<KI, K>,
    value: UnwrapNullable<VI, V>,
    plan: Option<RowsPlan<K, V>>,
    send_old: bool,
) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        scope.set_table_role(TableRole::Source);
        let (stored, children) = match &plan {
            Some(plan) => (Some(plan.open(scope, send_old)?), TableChildren::None),
            None => (None, scope.table_children()?),
        };
        Ok(port(TableSource {
            node: scope.name().clone(),
            key: key.clone(),
            value: value.clone(),
            stored,
            children,
            scratch: ScratchCell::default(),
            old: Cell::default(),
        }))
    })
}

impl<KI, VI, K: 'static, V: 'static> Receiver<KI, VI> for TableSource<KI, VI, K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, KI, VI>) -> ProcessResult {
        let Some(key) = (self.key)(record.key) else {
            cx.drop_record(&self.node, DropReason::Null);
            return Ok(());
        };
        let change = Change {
            key,
            new: (self.value)(record.value),
            old: None,
            is_latest: true,
            timestamp: record.timestamp,
            headers: record.headers,
            key_bytes: record.key_bytes,
        };
        let Some((rows, output)) = &self.stored else {
            return self.children.forward(cx, change);
        };
        let (mut scratch, mut old) = (self.scratch.take(), self.old.take());
        let result = match put(cx, rows, output, &change, &mut scratch, &mut old) {
            Err(error) => cx.operator_failed(error, record.timestamp, record.headers),
            Ok(written) => {
                let change = change.with_values(change.new, written.old);
                output.forward_stored(cx, rows, (written.key_bytes, written.put_outcome), change)
            }
        };
        self.scratch.replace(scratch);
        self.old.set(old);
        result
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        let stored = self.stored.as_ref();
        stored.is_some_and(|(rows, output)| match output.send_old {
            _ if !rows.reuse_key_bytes => false,
            true => rows.store.expect_reads(next),
            false => rows.store.expect(next),
        })
    }
}

/// A written row, with its old value if a downstream operator needs it.
struct WrittenRow<'a, V> {
    key_bytes: &'a [u8],
    old: Option<&'a V>,
    put_outcome: PutOutcome,
}

fn put<'a, K: 'static, V: 'static>(
    cx: &TaskContext,
    rows: &Rows<K, V>,
    output: &Forwarder<K, V>,
    change: &Change<'a, K, V>,
    scratch: &'a mut Scratch,
    last_old: &'a mut Option<V>,
) -> Result<WrittenRow<'a, V>, Box<ProcessError>> {
    let key = rows.key_bytes(change.key, change.key_bytes, &mut scratch.key)?;
    let value_buffer = &mut scratch.value;
    let mut had_old = false;
    if output.send_old
        && !rows.store.is_cached()
        && let Some(timestamp) = rows.get(key, value_buffer)?
    {
        if change.timestamp < timestamp {
            tracing::debug!(
                store = rows.store.name(),
                timestamp,
                late = change.timestamp,
                "out-of-order table update"
            );
        }
        rows.decode_into(value_buffer, last_old)?;
        had_old = true;
    }
    let origin = (change.timestamp, change.headers);
    let put_outcome = rows.put(cx, key, change.new, change.timestamp, origin, value_buffer)?;
    Ok(WrittenRow {
        key_bytes: key,
        old: last_old.as_ref().filter(|_| had_old),
        put_outcome,
    })
}

/// Returns the operator that converts a topic's records to rows.
pub(super) fn topic_rows<K: 'static, V: 'static>(plan: Option<RowsPlan<K, V>>, send_old: bool) -> Arc<dyn NodeFactory> {
    let key: UnwrapNullable<Option<K>, K> = Arc::new(|key| key.as_ref());
    let value: UnwrapNullable<Option<V>, V> = Arc::new(|value| value.as_ref());
    table_source(key, value, plan, send_old)
}

/// Returns the operator that converts optional results to rows.
pub(super) fn result_rows<K: 'static, V: 'static>(
    plan: Option<RowsPlan<K, V>>,
    send_old: bool,
) -> Arc<dyn NodeFactory> {
    let key: UnwrapNullable<K, K> = Arc::new(|key| Some(key));
    let value: UnwrapNullable<Option<V>, V> = Arc::new(|value| value.as_ref());
    table_source(key, value, plan, send_old)
}

/// The build-time parts of a source table or global table: names (in Kafka Streams order), serdes, store and source.
pub(super) struct TopicTable<K, V> {
    pub(super) store: Arc<str>,
    pub(super) source: Arc<str>,
    pub(super) name: Arc<str>,
    pub(super) key: SharedSerde<K>,
    pub(super) value: SharedSerde<V>,
    pub(super) planned: PlannedStore<RowsPlan<K, V>>,
    pub(super) make_source: Arc<dyn SourceFactory>,
}
impl<K: 'static, V: 'static> TopicTable<K, V> {
    #[track_caller]
    pub(super) fn new(builder: &mut Builder, consumed: &Consumed<K, V>, materialized: &Materialized<K, V>) -> Self {
        let prefix = match &consumed.topics {
            SourceTopics::Names(names) => names.first().map(|topic| format!("{topic}-")).unwrap_or_default(),
            _ => SOURCE.to_owned(),
        };
        let store = materialized.store_name(builder, &prefix);
        let source = builder.suffixed(consumed.name.name(), "-source", "KSTREAM-SOURCE-");
        let name = builder.name_consuming_index(consumed.name.name(), SOURCE);
        let (key, value) = consumed.serdes(&name, builder);
        let planned = materialized.plan(builder, &store, Some(&key), Some(&value));
        consumed.declare_own_time(&source, builder);
        consumed.check_tombstone_time(&name, &value, builder);
        let make_source = consumed.table_source(&key, &value);
        Self {
            store,
            source,
            name,
            key,
            value,
            planned,
            make_source,
        }
    }
}

const REUSED_TOPIC: &str = "a restore from its source topic would bring back rejected records; set \
    `reuse_table_source_topics: false` in the optimizations";
const SOURCE: &str = "KTABLE-SOURCE-";
const TO_TABLE: &str = "KSTREAM-TOTABLE-";

impl StreamsBuilder {
    /// Reads a topic as a table of the latest value of each key: `builder.table("topic")`, or with options
    /// `Consumed::topic(..)`.
    ///
    /// The table is materialized only if it is named or an operator, such as a join or grouping, requires it.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let profiles = builder.table::<String, String>("profiles");
    /// builder
    ///     .stream::<String, i64>("visits")
    ///     .left_join(&profiles, |n, name| format!("{}:{n}", name.map_or("?", String::as_str)))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("visits", "k".to_owned(), 1i64)?;
    /// driver.pipe("profiles", "k".to_owned(), Some("Ada".to_owned()))?;
    /// driver.pipe("visits", "k".to_owned(), 2i64)?;
    /// assert_eq!(
    ///     driver.read::<String, String>("out")?,
    ///     [("k".to_owned(), "?:1".to_owned()), ("k".to_owned(), "Ada:2".to_owned())]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn table<K: 'static, V: 'static>(&self, consumed: impl Into<Consumed<K, V>>) -> KTable<K, V> {
        self.table_with(consumed, Materialized::new())
    }
    /// Like [`table`](Self::table), with store options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table_with::<String, i64>("in", "latest");
    /// assert_eq!(table.queryable_store_name(), Some("latest"));
    /// table.to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn table_with<K: 'static, V: 'static>(
        &self,
        consumed: impl Into<Consumed<K, V>>,
        materialized: impl Into<Materialized<K, V>>,
    ) -> KTable<K, V> {
        let (consumed, materialized) = (consumed.into(), materialized.into());
        let mut builder = self.inner.borrow_mut();
        let TopicTable {
            store,
            source,
            name,
            key,
            value,
            planned,
            make_source,
        } = TopicTable::new(&mut builder, &consumed, &materialized);
        let view = materialized.source_view(store, Some(&planned.plan));
        // The source topic can serve as the changelog only if reading it again gives the same rows. That is not so if
        // `max_ahead` has rejected records or a TTL has expired rows, because the topic still has them. It is also not
        // so after a warm start (`cut_over`), because the topic lacks the history that was loaded. A sorted
        // source has processed its records in another order.
        let is_replayable = consumed.max_ahead.is_none()
            && materialized.ttl.is_none()
            && consumed.cut_over.is_none()
            && consumed.snapshot_ms.is_none()
            && consumed.sort_bound.is_none();
        let repartition = consumed.input_repartition::<Option<K>, Option<V>>(
            &source,
            Arc::new(OptionSerde::new(key.clone())),
            Arc::new(OptionSerde::new(value.clone())),
        );
        let input = repartition.as_ref().map_or(&source, |topic| &topic.source).clone();
        let (sources, stored_key) = (Arc::new([input.clone()].into_set()), key.clone());
        let (topics, reset, source_name, state) = (consumed.topics, consumed.reset, source, view.clone());
        builder.history.journal.tables.extend(topics.single());
        if topics.single().is_none() {
            builder.violation(&name, "a table must be read from one topic");
        }
        let write = move |name: &Arc<str>, _: &[Arc<str>], writer: &mut TopologyWriter| {
            writer.add_source(&source_name, topics.clone(), reset, make_source.clone());
            if let Some(topic) = &repartition {
                topic.write(&source_name, &stored_key, writer);
            }
            let stored = state.materialized.get();
            let plan = stored.then(|| planned.plan.clone());
            let operator = repartition
                .as_ref()
                .map_or(Operator::source_table(), |_| Operator::to_table());
            let rows = topic_rows(plan, state.send_old.get());
            writer.add_processor(name, std::slice::from_ref(&input), operator, rows);
            if stored {
                let mut store = planned.store.clone();
                let reuse = is_replayable && writer.config.optimizations.reuse_table_source_topics;
                if reuse {
                    writer.hazards.push(Hazard::if_exact(name, REUSED_TOPIC));
                }
                if let Some(topic) = topics.single().filter(|_| repartition.is_none()) {
                    store.source_changelog = reuse.then(|| topic.clone());
                    let nodes = [source_name.clone(), name.clone()];
                    store.table_source = Some(StoreSource { topic, nodes });
                }
                writer.add_store(store, std::slice::from_ref(name));
            }
        };
        let node = builder.add(&[Builder::ROOT], name.clone(), Step::Other, write);
        KTable {
            builder: self.inner.clone(),
            node,
            name,
            key_serde: Some(key),
            value_serde: Some(value),
            sources,
            queryable: materialized.name.clone(),
            view,
        }
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Creates a table of the latest value of each key. A value that its serde writes as null deletes the row; see
    /// [`to_table_opt`](KStream::to_table_opt) for streams of `Option`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.stream::<String, i64>("in").to_table_with("latest");
    /// assert_eq!(table.queryable_store_name(), Some("latest"));
    /// table.filter(|_, n| *n > 1).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(2))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "toTable")]
    #[must_use]
    #[track_caller]
    pub fn to_table(&self) -> KTable<K, V> {
        self.to_table_with(Materialized::new())
    }
    /// Like [`to_table`](Self::to_table), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.stream::<String, i64>("in").to_table_with("latest");
    /// assert_eq!(table.queryable_store_name(), Some("latest"));
    /// table.to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1))]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn to_table_with(&self, materialized: impl Into<Materialized<K, V>>) -> KTable<K, V> {
        let materialized = materialized.into();
        let value = materialized.value.clone().or_else(|| self.value_serde.clone());
        let repartition_serde = materialized.value.clone();
        self.make_table(materialized, value.as_ref(), repartition_serde, |serde| {
            Arc::new(move |value: &V| -> Option<&V> { (!serde.is_null(value)).then_some(value) })
        })
    }

    #[track_caller]
    fn make_table<U: 'static>(
        &self,
        materialized: Materialized<K, U>,
        inherited_value: Option<&SharedSerde<U>>,
        sent_value: Option<SharedSerde<V>>,
        unwrap_value: impl FnOnce(SharedSerde<U>) -> UnwrapNullable<V, U>,
    ) -> KTable<K, U> {
        let name = self.next_name(&materialized.operator, TO_TABLE);
        let store = materialized.store_name(&mut self.builder.borrow_mut(), TO_TABLE);
        let parent = if self.repartition_required {
            implicit_repartition(self, &name, materialized.key.clone(), sent_value.clone())
        } else {
            self.clone()
        };
        let mut builder = self.builder.borrow_mut();
        let planned = materialized.plan(&mut builder, &store, parent.key_serde.as_ref(), inherited_value);
        builder.check_key_is_not_nullable(&name, &planned.plan.key);
        let view = materialized.source_view(store, Some(&planned.plan));
        let (key_serde, value_serde) = (Some(planned.plan.key.clone()), Some(planned.plan.value.clone()));
        let key = planned.plan.key.clone();
        let key: UnwrapNullable<K, K> = Arc::new(move |k: &K| -> Option<&K> { (!key.is_null(k)).then_some(k) });
        let value = unwrap_value(planned.plan.value.clone());
        let state = view.clone();
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let stored = state.materialized.get();
            let plan = stored.then(|| planned.plan.clone());
            let rows = table_source(key.clone(), value.clone(), plan, state.send_old.get());
            writer.add_processor(name, parents, Operator::to_table(), rows);
            if stored {
                writer.add_store(planned.store.clone(), std::slice::from_ref(name));
            }
        };
        let node = builder.add(&[parent.node], name.clone(), Step::Other, write);
        parent.allow_repartition(&mut builder, node, key_serde.as_ref(), sent_value.as_ref());
        KTable {
            builder: self.builder.clone(),
            node,
            name,
            key_serde,
            value_serde,
            sources: parent.sources.clone(),
            queryable: materialized.name.clone(),
            view,
        }
    }
}

impl<K: 'static, V: 'static> KStream<K, Option<V>> {
    /// Creates a table of the latest value of each key; `None` deletes the row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, Option<i64>>("in").to_table_opt().filter(|_, n| *n > 1).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(2i64))?;
    /// driver.pipe("in", "a".to_owned(), None::<i64>)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(2)), ("a".to_owned(), None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn to_table_opt(&self) -> KTable<K, V> {
        self.to_table_opt_with(Materialized::new())
    }
    /// Like [`to_table_opt`](Self::to_table_opt), with options.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.stream::<String, Option<i64>>("in").to_table_opt_with("latest");
    /// table.to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "a".to_owned(), None::<i64>)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1)), ("a".to_owned(), None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn to_table_opt_with(&self, materialized: impl Into<Materialized<K, V>>) -> KTable<K, V> {
        let materialized = materialized.into();
        let value = materialized.value.clone();
        let repartition_serde = value
            .clone()
            .map(|serde| -> SharedSerde<Option<V>> { Arc::new(OptionSerde::new(serde)) });
        self.make_table(materialized, value.as_ref(), repartition_serde, |_| {
            Arc::new(|value: &Option<V>| value.as_ref())
        })
    }
}
