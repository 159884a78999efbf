//! Stream-table joins by key: `join` and `left_join`.
//!
//! Only stream records trigger results, and a result has the record's timestamp. A record with a null value is dropped
//! and counted. If the key is null, an inner join drops and counts the record, and a left join joins it with `None`.
use std::{collections::BTreeSet, sync::Arc};

use crate::{
    engine::{BoxError, port},
    operators::{implicit_repartition, repartition_topic, skip_repartition_names},
    options::Joined,
    ordered::IntoOrdered,
    serde::SharedSerde,
    stream::{KStream, factory},
    table::KTable,
    topology::{GraphNode, JoinTopic, Operator, Step, TableRead, TopologyWriter, operator::Time},
};

use super::{
    grace_join::GraceBuffer,
    row_join::{Joiner, RowJoin, SameKey, inner_joiner},
};

/// Joins with tables. To join two streams within a window, see [`KStream::join_stream`](KStream::join_stream).
impl<K: 'static, V: 'static> KStream<K, V> {
    /// Joins each record with the table row for its key. A record without a matching row has no result.
    ///
    /// The row is the current one when the record is processed. If timestamps are out of order within a partition,
    /// that can differ from the row at the record's time. For that row, use a table with `Materialized::versioned` and
    /// a [`Joined::grace`].
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let names = builder.table::<String, String>("names");
    /// builder.stream::<String, i64>("in").join(&names, |n, name| format!("{name}:{n}")).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "k".to_owned(), 1i64)?;
    /// driver.pipe("names", "k".to_owned(), Some("Ada".to_owned()))?;
    /// driver.pipe("in", "k".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("k".to_owned(), "Ada:2".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn join<VT: 'static, VR: 'static>(
        &self,
        table: &KTable<K, VT>,
        joiner: impl Fn(&V, &VT) -> VR + Send + Sync + 'static,
    ) -> KStream<K, VR> {
        self.join_with(table, move |_, v, vt| joiner(v, vt), Joined::new())
    }
    /// Like [`join`](Self::join), with options and a function that also receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let names = builder.table::<String, String>("names");
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .join_with(
    ///         &names,
    ///         |k, n, name| format!("{k}:{name}:{n}"),
    ///         Joined::named("named"),
    ///     )
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("names", "a".to_owned(), Some("Ada".to_owned()))?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "b".to_owned(), 2i64)?;
    /// assert_eq!(
    ///     driver.read::<String, String>("out")?,
    ///     [("a".to_owned(), "a:Ada:1".to_owned())]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn join_with<VT: 'static, VR: 'static>(
        &self,
        table: &KTable<K, VT>,
        joiner: impl Fn(&K, &V, &VT) -> VR + Send + Sync + 'static,
        joined: impl Into<Joined<K, V>>,
    ) -> KStream<K, VR> {
        self.try_join_with(table, move |k, v, vt| Ok::<_, BoxError>(joiner(k, v, vt)), joined)
    }
    /// Like [`join_with`](Self::join_with), with a fallible function; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let names = builder.table::<String, String>("names");
    /// let add = |_: &String, n: &i64, text: &String| text.parse::<i64>().map(|other| n + other);
    /// builder.stream::<String, i64>("in").try_join_with(&names, add, Joined::new()).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("names", "a".to_owned(), Some("5".to_owned()))?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 6)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_join_with<VT: 'static, VR: 'static, E: Into<BoxError>>(
        &self,
        table: &KTable<K, VT>,
        joiner: impl Fn(&K, &V, &VT) -> Result<VR, E> + Send + Sync + 'static,
        joined: impl Into<Joined<K, V>>,
    ) -> KStream<K, VR> {
        self.add_table_join(table, inner_joiner(joiner), joined.into(), false)
    }
    /// Joins each record with the table row for its key, or with `None` if there is no such row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let names = builder.table::<String, String>("names");
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .left_join(&names, |n, name| format!("{}:{n}", name.map_or("?", String::as_str)))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "k".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("k".to_owned(), "?:1".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "leftJoin")]
    #[must_use]
    #[track_caller]
    pub fn left_join<VT: 'static, VR: 'static>(
        &self,
        table: &KTable<K, VT>,
        joiner: impl Fn(&V, Option<&VT>) -> VR + Send + Sync + 'static,
    ) -> KStream<K, VR> {
        self.left_join_with(table, move |_, v, vt| joiner(v, vt), Joined::new())
    }
    /// Like [`left_join`](Self::left_join), with options and a function that also receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let names = builder.table::<String, String>("names");
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .left_join_with(
    ///         &names,
    ///         |k, n, name| format!("{k} {n} {}", name.is_some()),
    ///         Joined::named("named"),
    ///     )
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("names", "a".to_owned(), Some("Ada".to_owned()))?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "b".to_owned(), 2i64)?;
    /// assert_eq!(
    ///     driver.read::<String, String>("out")?,
    ///     [
    ///         ("a".to_owned(), "a 1 true".to_owned()),
    ///         ("b".to_owned(), "b 2 false".to_owned())
    ///     ]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn left_join_with<VT: 'static, VR: 'static>(
        &self,
        table: &KTable<K, VT>,
        joiner: impl Fn(&K, &V, Option<&VT>) -> VR + Send + Sync + 'static,
        joined: impl Into<Joined<K, V>>,
    ) -> KStream<K, VR> {
        self.try_left_join_with(table, move |k, v, vt| Ok::<_, BoxError>(joiner(k, v, vt)), joined)
    }
    /// Like [`left_join_with`](Self::left_join_with), with a fallible function; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let names = builder.table::<String, String>("names");
    /// let add = |_: &String, n: &i64, text: Option<&String>| {
    ///     text.map_or(Ok(0), |t| t.parse::<i64>()).map(|other| n + other)
    /// };
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .try_left_join_with(&names, add, Joined::new())
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("names", "a".to_owned(), Some("5".to_owned()))?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "b".to_owned(), 2i64)?;
    /// assert_eq!(
    ///     driver.read::<String, i64>("out")?,
    ///     [("a".to_owned(), 6), ("b".to_owned(), 2)]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_left_join_with<VT: 'static, VR: 'static, E: Into<BoxError>>(
        &self,
        table: &KTable<K, VT>,
        joiner: impl Fn(&K, &V, Option<&VT>) -> Result<VR, E> + Send + Sync + 'static,
        joined: impl Into<Joined<K, V>>,
    ) -> KStream<K, VR> {
        let joiner: Joiner<K, V, VT, VR> = Arc::new(move |k, v, row| joiner(k, v, row).map_err(Into::into));
        self.add_table_join(table, joiner, joined.into(), true)
    }

    #[track_caller]
    fn add_table_join<VT: 'static, VR: 'static>(
        &self,
        table: &KTable<K, VT>,
        joiner: Joiner<K, V, VT, VR>,
        joined: Joined<K, V>,
        left: bool,
    ) -> KStream<K, VR> {
        let stream = self.partitioned_for_join(joined.name.name(), joined.key.clone(), joined.value.clone());
        let name = stream.next_name(&joined.name, if left { "KSTREAM-LEFTJOIN-" } else { "KSTREAM-JOIN-" });
        let view = table.view.view();
        let mut builder = stream.builder.borrow_mut();
        let key = joined
            .key
            .clone()
            .or_else(|| stream.key_serde.clone())
            .or_else(|| table.key_serde.clone());
        let value = joined.value.clone().or_else(|| stream.value_serde.clone());
        let value = value.or_else(|| builder.default_serde::<V>());
        builder.check_not_always_null(&name, value.as_ref());
        // With a grace period, records are buffered in a store, so both serdes are required.
        let buffer = joined.grace_ms.map(|grace_ms| {
            if !table.view.is_versioned() {
                let problem = "a join with a grace period needs a table with history: make it versioned";
                builder.invalid_argument(&name, problem);
            }
            if joined.own_updates.is_some() {
                builder.invalid_argument(
                    &name,
                    "with a grace period, timestamps select the row: remove own_updates",
                );
            }
            let key = builder.resolve_serde(&name, key.as_ref(), None);
            let value = builder.resolve_serde(&name, value.as_ref(), None);
            let reuse_key_bytes = joined.key.is_none() && stream.key_serde.is_some();
            Arc::new(GraceBuffer::new(&name, grace_ms, key, value, reuse_key_bytes))
        });
        let key_serde = joined.key.or_else(|| stream.key_serde.clone());
        let sources: BTreeSet<_> = stream.sources.union(&table.sources).cloned().into_set();
        let copartitioned: Vec<_> = sources.iter().cloned().collect();
        let (own_updates, serdes) = (joined.own_updates, (key.clone(), value.clone()));
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let Some(view) = view.clone() else { return };
            let (joiner, key, value, get) = (joiner.clone(), key.clone(), value.clone(), view.factory);
            let (buffer, in_buffer) = (buffer.clone(), &buffer);
            let factory = factory(move |scope| {
                let join = RowJoin {
                    node: scope.name().clone(),
                    is_left_join: left,
                    value: value.clone(),
                    lookup: SameKey {
                        key: key.clone(),
                        table: get(scope)?,
                    },
                    joiner: joiner.clone(),
                    children: scope.children()?,
                };
                join.announce(scope.context());
                match &buffer {
                    Some(buffer) => buffer.open(scope, join).map(|join| port(scope.on_time(join))),
                    None => Ok(port(join)),
                }
            });
            let time = (in_buffer.as_ref()).map_or(Time::Unchanged, |buffer| Time::Clock(buffer.timing()));
            writer.add_processor(name, parents, Operator::lookup(time), factory);
            if let Some(buffer) = in_buffer {
                buffer.write(name, &view.stores, writer);
            }
            view.stores.iter().for_each(|store| writer.connect(name, store));
            writer.table_reads.push(TableRead::new(name.clone(), own_updates));
            writer.copartition(&copartitioned);
        };
        let mut node = GraphNode::new(name.clone(), Step::Other, write);
        node.joins_null_keys = left;
        let node = builder.add_node(&[stream.node], node);
        stream.allow_repartition(&mut builder, node, serdes.0.as_ref(), serdes.1.as_ref());
        let mut result = stream.derived(node, name, stream.new_value());
        (result.key_serde, result.sources) = (key_serde, Arc::new(sources));
        result
    }

    /// Returns this stream, repartitioned if its key may have changed.
    #[track_caller]
    pub(crate) fn partitioned_for_join(
        &self,
        name: Option<&Arc<str>>,
        key: Option<SharedSerde<K>>,
        value: Option<SharedSerde<V>>,
    ) -> Self {
        if !self.repartition_required {
            return self.clone();
        }
        // Unnamed joins share the most recent repartition topic for a join of this stream.
        if name.is_none() {
            let topic = repartition_topic(&self.name);
            self.builder.borrow_mut().generated_names.push(topic);
            let shared = self.builder.borrow().join_topic::<K, V>(self.node);
            if let Some(shared) = shared {
                // Kafka Streams still generates names for the topic that it does not create, and records the generated
                // source as the stream's source. Co-partitioning is required only if that name equals the shared
                // source's.
                let mut builder = self.builder.borrow_mut();
                let source = skip_repartition_names(&mut builder, &self.name);
                if source != shared.source {
                    builder
                        .source_aliases
                        .insert(source.clone(), vec![shared.source.clone()]);
                }
                return Self {
                    builder: self.builder.clone(),
                    node: shared.node,
                    name: shared.source,
                    key_serde: shared.key,
                    value_serde: shared.value,
                    sources: Arc::new([source].into_set()),
                    repartition_required: false,
                    has_computed_keys: false,
                };
            }
        }
        let name = name.unwrap_or(&self.name);
        let repartitioned = implicit_repartition(self, name, key, value);
        let topic = JoinTopic {
            node: repartitioned.node,
            source: repartitioned.name.clone(),
            key: repartitioned.key_serde.clone(),
            value: repartitioned.value_serde.clone(),
        };
        self.builder.borrow_mut().keep_join_topic(self.node, topic);
        repartitioned
    }
}
