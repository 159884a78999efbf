//! `join_many`: joins a record with several rows of a table, which can be in different tasks.
//!
//! ```text
//! stream -> NAME-keys -> the table's tasks -> NAME-rows -> result
//!    +----------------> NAME-records ----------------------^
//! ```
//!
//! The record and its rows are *parts*, which meet in the partition of the record's key. No task reads a topic that it
//! feeds. In strict order the rows arrive first, so results have the order of a plain repartition.
//!
//! Otherwise a record can wait for its rows, and for the earlier records of its *sender*. A task is a new sender each
//! time that it opens, because under at-least-once its predecessor may have sent only some parts of a record. A sender
//! starts with a *barrier*, which has a part in every task of the table, and thus cannot overtake the predecessor.
//!
//! Every key gets a response, also if a handler skips it, because later records wait for it.
mod buffer;
mod format;
mod nodes;
mod sinks;

use std::{cell::RefCell, collections::BTreeSet, rc::Rc, slice::from_ref, sync::Arc};

pub(super) use self::format::WaitingRecord;
use self::{
    buffer::Buffer,
    nodes::{FindRow, JoinRows, SelectKeys},
    sinks::{KeySink, RecordSink, Request, RowSink, Topic},
};
use crate::{
    engine::{AnyPort, BoxError, ProcessError, port},
    operators::requests::Hop,
    options::Joined,
    ordered::IntoOrdered,
    serde::{BytesSerde, OptionSerde, SharedSerde},
    store::composite::operator_store,
    stream::{KStream, factory, source_factory_without_key_bytes},
    table::{
        KTable, faults,
        getter::{View, key_value},
    },
    topology::{
        GraphNode, InternalTopic, Operator, SinkTarget, Step, TopicKind, TopologyWriter,
        manifest::{Kind, Settings},
        moves::{Destination, by_key},
        operator::Time,
    },
};

/// The number of keys that one record can look up.
const MAX_KEYS: usize = 1_000;

type Failure = Box<ProcessError>;
pub(super) type Keys<K, V, KT> = Arc<dyn Fn(&K, &V) -> Result<Vec<KT>, BoxError> + Send + Sync>;
type RowsJoiner<V, VT, VR> = Box<dyn Fn(&V, &[Option<VT>]) -> VR + Send + Sync>;

pub(super) fn limited_keys<K, V, I: IntoIterator>(
    keys: impl Fn(&K, &V) -> I + Send + Sync + 'static,
) -> Keys<K, V, I::Item> {
    Arc::new(move |key, value| {
        let keys = Vec::from_iter(keys(key, value).into_iter().take(MAX_KEYS + 1));
        if keys.len() > MAX_KEYS {
            return Err(format!("a record exceeds the limit of {MAX_KEYS} keys; select fewer, or split it").into());
        }
        Ok(keys)
    })
}

struct Join<K, V, KT, VT, VR> {
    name: Arc<str>,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    table_key: SharedSerde<KT>,
    row: SharedSerde<VT>,
    keys: Keys<K, V, KT>,
    joiner: RowsJoiner<V, VT, VR>,
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Joins each record with the rows for the `keys` that it selects. The joiner gets an entry for each key, in their
    /// order, which is `None` if there is no such row. A versioned table is read as of the record's timestamp.
    ///
    /// Each record has one result, with its key, timestamp and headers, and the results of a key keep their order. More
    /// than 1,000 keys or 64 MiB of rows are an error for the processing handler.
    ///
    /// `joined` must have a name, which three repartition topics and a store use. If the table derives from the same
    /// input as the stream, also state [`Joined::own_updates`].
    ///
    /// The topics are `NAME-keys`, `NAME-rows` and `NAME-records`. A record with *n* keys costs 2*n* + 1 internal
    /// records. What still waits at a commit is also written to the store `NAME-parts`. The result is partitioned by
    /// its key, as after `repartition()`. A record without keys has a result too. The join may precede a `reply()`. For
    /// a global table, `join_many_global` needs no topics.
    ///
    /// The record and each row must fit into a Kafka record. If a handler skips one of them, that record has no result.
    /// There is no grace period.
    ///
    /// Without strict order, a slow task of the table delays all later results of `join_many`. They wait in its store,
    /// with a warning after a minute.
    ///
    /// If the stream's own task writes the table of `join_many`, the table can run ahead of the lookups. `exact()`
    /// rejects that: call `repartition()` before the aggregation.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let prices = builder.table::<String, i64>("prices");
    /// let items = |_: &String, basket: &String| Vec::from_iter(basket.split(' ').map(String::from));
    /// let baskets = builder.stream::<String, String>("baskets");
    /// baskets.join_many("priced", &prices, items, |_, prices| prices.iter().flatten().sum::<i64>()).to("totals");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("prices", StringSerde, I64Serde)?.pipe("tea", 3)?;
    /// driver.input("baskets", StringSerde, StringSerde)?.pipe("ann", "tea air tea")?;
    /// assert_eq!(driver.read::<String, i64>("totals")?, [("ann".to_owned(), 6)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn join_many<KT: 'static, VT: 'static, VR: 'static, I: IntoIterator<Item = KT>>(
        &self,
        joined: impl Into<Joined<K, V>>,
        table: &KTable<KT, VT>,
        keys: impl Fn(&K, &V) -> I + Send + Sync + 'static,
        joiner: impl Fn(&V, &[Option<VT>]) -> VR + Send + Sync + 'static,
    ) -> KStream<K, VR> {
        let (joined, view): (Joined<K, V>, _) = (joined.into(), table.view.view());
        let mut builder = self.builder.borrow_mut();
        let name = builder.name_or(joined.name.name(), "KSTREAM-JOINMANY-");
        if joined.name.name().is_none() {
            builder.invalid_argument(&name, "join_many needs a name for its topics: use Joined::named");
        }
        if joined.grace_ms.is_some() {
            builder.invalid_argument(&name, "join_many has no grace period: remove `.grace(..)`");
        }
        let join = Arc::new(Join {
            name: name.clone(),
            key: builder.resolve_serde(&name, joined.key.as_ref(), self.key_serde.as_ref()),
            value: builder.resolve_serde(&name, joined.value.as_ref(), self.value_serde.as_ref()),
            table_key: builder.resolve_serde(&name, None, table.key_serde.as_ref()),
            row: builder.resolve_serde(&name, None, table.value_serde.as_ref()),
            keys: limited_keys(keys),
            joiner: Box::new(joiner),
        });
        let (key_serde, sources) = (Some(join.key.clone()), join.result_sources());
        let (table_sources, own_updates) = (table.sources.clone(), joined.own_updates);
        let write = move |_: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let Some(view) = &view else { return };
            join.write_stream_side(parents, writer);
            let node = join.write_table_side(view, &table_sources, writer);
            writer.table_reads.push(crate::topology::TableRead {
                node,
                own_updates,
                needs_option: true,
            });
            join.write_result(writer);
        };
        let mut node = GraphNode::new(name.clone(), Step::ChangesValues, write);
        node.joins_null_keys = true;
        KStream {
            builder: self.builder.clone(),
            node: builder.add_node(&[self.node], node),
            name,
            key_serde,
            value_serde: None,
            sources: Arc::new(sources.into_set()),
            repartition_required: false,
            has_computed_keys: false,
        }
    }
}

impl<K: 'static, V: 'static, KT: 'static, VT: 'static, VR: 'static> Join<K, V, KT, VT, VR> {
    fn named(&self, suffix: &str) -> Arc<str> {
        format!("{}-{suffix}", self.name).into()
    }

    fn result_sources(&self) -> [Arc<str>; 2] {
        ["rows-source", "records-source"].map(|suffix| self.named(suffix))
    }

    fn topic(&self, content: &str) -> InternalTopic {
        InternalTopic::repartition(&format!("{}-{content}-repartition", self.name), None)
    }

    fn add_sink(
        self: &Arc<Self>,
        (content, operator): (&str, Operator),
        parent: &Arc<str>,
        writer: &mut TopologyWriter,
        open: fn(&Self, Topic) -> AnyPort,
    ) {
        let (join, name) = (self.clone(), self.named(&format!("{content}-sink")));
        let sink = factory(move |scope| Ok(open(&join, Topic::of(scope)?)));
        writer.add_sink(
            &name,
            SinkTarget::Internal(self.topic(content)),
            from_ref(parent),
            operator,
            sink,
        );
    }

    fn add_source(&self, content: &str, writer: &mut TopologyWriter) -> Arc<str> {
        let (name, key) = (
            self.named(&format!("{content}-source")),
            Arc::new(OptionSerde::new(BytesSerde)),
        );
        let source = source_factory_without_key_bytes::<Option<Vec<u8>>, Vec<u8>>(key, Arc::new(BytesSerde));
        writer.add_reader(&name, self.topic(content), TopicKind::Repartition, source);
        name
    }

    fn write_stream_side(self: &Arc<Self>, parents: &[Arc<str>], writer: &mut TopologyWriter) {
        let (join, name) = (self.clone(), self.named("keys"));
        let select = factory(move |scope| {
            Ok(port(SelectKeys {
                join: join.clone(),
                sinks: scope.children()?,
            }))
        });
        writer.add_processor(&name, parents, Operator::map(), select);
        self.add_sink(("records", Operator::map()), &name, writer, |join, topic| {
            let (key, last_ids) = (join.key.clone(), RefCell::default());
            port::<K, Request<KT>>(RecordSink { topic, key, last_ids })
        });
        self.add_sink(("keys", Operator::send_keys()), &name, writer, |join, topic| {
            let key = join.table_key.clone();
            port::<K, Request<KT>>(KeySink { topic, key })
        });
    }

    /// Returns the name of the node that reads the table.
    fn write_table_side(
        self: &Arc<Self>,
        view: &View<KT, VT>,
        table_sources: &BTreeSet<Arc<str>>,
        writer: &mut TopologyWriter,
    ) -> Arc<str> {
        let (join, get, name) = (self.clone(), view.factory.clone(), self.named("lookup"));
        let source = self.add_source("keys", writer);
        writer.partitioned_by(&source, &self.table_key);
        let find = factory(move |scope| {
            Ok(port(FindRow {
                join: join.clone(),
                table: get(scope)?,
                sink: scope.children()?,
            }))
        });
        writer.add_processor(&name, from_ref(&source), Operator::lookup(Time::Unchanged), find);
        for store in &view.stores {
            writer.connect(&name, store);
        }
        writer.copartition(&Vec::from_iter(table_sources.iter().cloned().chain([source])));
        self.add_sink(("rows", Operator::map()), &name, writer, |_, topic| {
            port(RowSink(topic))
        });
        name
    }

    fn write_result(self: &Arc<Self>, writer: &mut TopologyWriter) {
        // Of two records with one stamp, that of the topic which is declared first is processed first.
        let sources = ["rows", "records"].map(|content| self.add_source(content, writer));
        writer.copartition(&sources);
        writer.partitioned_by(&sources[1], &self.key);
        if let Some(route) = writer.common_route(&sources[1..]) {
            writer.hashed_sources.insert(sources[0].clone(), route);
        }
        let join = self.clone();
        let result = factory(move |scope| {
            let buffer = Rc::new(RefCell::new(Buffer::new(key_value(scope, &join.named("parts"))?)));
            let (flushed, name) = (buffer.clone(), join.name.clone());
            scope.on_flush(move |cx| flushed.borrow_mut().flush(cx).map_err(|e| faults::store(&name, e)));
            Ok(port(JoinRows {
                join: join.clone(),
                buffer,
                hop: Hop::take(scope)?,
                children: scope.children()?,
            }))
        });
        writer.add_processor(&self.name, &sources, Operator::collect_rows(), result);
        let mut store = operator_store(self.named("parts"), Settings::of(Kind::Processor));
        // A move needs drained topics, so no record waits. The new tasks are new senders.
        store.mover = Some(Arc::new(|_, _| Ok(by_key(|_, _| Ok(Destination::Omitted)))));
        store.memory_ms = 0;
        writer.add_store(store, from_ref(&self.name));
    }
}
