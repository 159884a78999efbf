//! Joins of a stream with a global table by any key: `join_global` and `left_join_global`.
//!
//! Only stream records trigger results. A record is joined with the current row or, in a versioned table, the row as of
//! the record's timestamp. A record with a null value is dropped and counted. If a record has no lookup key, an inner
//! join drops and counts it, and a left join joins it with `None`.
use std::{rc::Rc, sync::Arc};

use crate::{
    engine::{BoxError, ProcessError, ProcessErrorKind, Record, TaskContext, port},
    serde::{NormalizedKeys, SharedSerde},
    stream::{KStream, Named, factory},
    table::{GlobalKTable, getter::ValueGetter},
    topology::{GraphNode, Operator, Step, TopologyWriter, operator::History},
};

use super::{
    join_many::{Keys, limited_keys},
    row_join::{Joiner, Lookup, LookupResult, RowJoin, inner_joiner},
};

type Selector<K, V, KT> = Arc<dyn Fn(&K, &V) -> Result<Option<KT>, BoxError> + Send + Sync>;

/// Reads the rows of a global table.
struct GlobalRows<KT, VT> {
    node: Arc<str>,
    key: SharedSerde<KT>,
    table: Rc<dyn ValueGetter<KT, VT>>,
    lead_ms: Option<i64>,
}
impl<KT, VT> GlobalRows<KT, VT> {
    fn get(&self, cx: &TaskContext, key: &KT, timestamp: i64) -> Result<Option<VT>, Box<ProcessError>> {
        if self.lead_ms.is_some() && cx.versions.may_be_missing_at(timestamp) {
            let message = format!(
                "an operator has moved a record to the time {timestamp}, for which the global table may still lack a version; \
                 repartition before the join, so that the record can wait"
            );
            return Err(ProcessError::new(
                ProcessErrorKind::InvalidTimestamp,
                &self.node,
                message,
            ));
        }
        let _keys = NormalizedKeys::when(cx.exact_rules.is_exact);
        let row = self.table.get_as_of(cx, key, None, timestamp)?;
        if let (None, Some(lead_ms), true) = (&row, self.lead_ms, cx.exact_rules.is_exact)
            && let Ok(Some(_)) = self.table.get_as_of(cx, key, None, timestamp.saturating_add(lead_ms))
        {
            cx.count_early_lookup(&self.node);
        }
        Ok(row.map(|(value, _)| value))
    }
}

struct SelectedKey<K, V, KT, VT>(Selector<K, V, KT>, GlobalRows<KT, VT>);
impl<K, V, KT, VT> Lookup<K, V, VT> for SelectedKey<K, V, KT, VT> {
    fn find(&self, cx: &TaskContext, record: &Record<'_, K, V>) -> Result<LookupResult<VT>, Box<ProcessError>> {
        let Self(selector, rows) = self;
        let selected = cx.try_call(&rows.node, || selector(record.key, record.value))?;
        match selected.filter(|key| !rows.key.is_null(key)) {
            Some(key) => rows.get(cx, &key, record.timestamp).map(LookupResult::Row),
            None => Ok(LookupResult::NoKey),
        }
    }
}

struct SelectedKeys<K, V, KT, VT>(Keys<K, V, KT>, GlobalRows<KT, VT>);
impl<K, V, KT, VT> Lookup<K, V, Vec<Option<VT>>> for SelectedKeys<K, V, KT, VT> {
    fn find(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
    ) -> Result<LookupResult<Vec<Option<VT>>>, Box<ProcessError>> {
        let Self(selector, rows) = self;
        let keys = cx.try_call(&rows.node, || selector(record.key, record.value))?;
        let found = keys.iter().map(|key| match rows.key.is_null(key) {
            true => Ok(None),
            false => rows.get(cx, key, record.timestamp),
        });
        Ok(LookupResult::Row(Some(found.collect::<Result<_, _>>()?)))
    }
}

/// Joins with global tables.
impl<K: 'static, V: 'static> KStream<K, V> {
    /// Joins each record with a row of a global table. `key` returns a key of the table, or an `Option` of one. A
    /// record without a matching row has no result.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::UnversionedGlobalTable);
    /// let names = builder.global_table::<String, String>("names");
    /// builder
    ///     .stream::<i64, String>("orders")
    ///     .join_global(&names, |_, customer| customer.clone(), |_, name| format!("for {name}"))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("orders", 1i64, "c7".to_owned())?;
    /// driver.pipe("names", "c7".to_owned(), Some("Ada".to_owned()))?;
    /// driver.pipe("orders", 2i64, "c7".to_owned())?;
    /// assert_eq!(driver.read::<i64, String>("out")?, [(2, "for Ada".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "join")]
    #[must_use]
    #[track_caller]
    pub fn join_global<KT: 'static, VT: 'static, VR: 'static, S: Into<Option<KT>>>(
        &self,
        table: &GlobalKTable<KT, VT>,
        key: impl Fn(&K, &V) -> S + Send + Sync + 'static,
        joiner: impl Fn(&V, &VT) -> VR + Send + Sync + 'static,
    ) -> KStream<K, VR> {
        self.join_global_with(table, key, move |_, v, vt| joiner(v, vt), Named::default())
    }
    /// Like [`join_global`](Self::join_global), with a name and a function that also receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::UnversionedGlobalTable);
    /// let rates = builder.global_table::<String, i64>("rates");
    /// builder
    ///     .stream::<String, i64>("amounts")
    ///     .join_global_with(
    ///         &rates,
    ///         |currency, _| currency.clone(),
    ///         |c, n, rate| format!("{c}:{}", n * rate),
    ///         "convert",
    ///     )
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("rates", "EUR".to_owned(), Some(3i64))?;
    /// driver.pipe("amounts", "EUR".to_owned(), 2i64)?;
    /// assert_eq!(
    ///     driver.read::<String, String>("out")?,
    ///     [("EUR".to_owned(), "EUR:6".to_owned())]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn join_global_with<KT: 'static, VT: 'static, VR: 'static, S: Into<Option<KT>>>(
        &self,
        table: &GlobalKTable<KT, VT>,
        key: impl Fn(&K, &V) -> S + Send + Sync + 'static,
        joiner: impl Fn(&K, &V, &VT) -> VR + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, VR> {
        self.try_join_global_with(
            table,
            move |k, v| Ok::<_, BoxError>(key(k, v)),
            move |k, v, vt| Ok::<_, BoxError>(joiner(k, v, vt)),
            named,
        )
    }
    /// Like [`join_global_with`](Self::join_global_with), with fallible functions; errors go to the processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// # use millstream_dsl::internal::testing::Runner;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::UnversionedGlobalTable);
    /// let table = builder.global_table::<i64, String>("table");
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_join_global_with(
    ///         &table,
    ///         |_, v| v.parse::<i64>(),
    ///         |_, _, row| Ok::<_, BoxError>(row.clone()),
    ///         "lookup",
    ///     )
    ///     .to("out");
    /// let handlers = Handlers {
    ///     processing: std::sync::Arc::new(LogAndContinue),
    ///     ..Handlers::default()
    /// };
    /// let runner = Runner::with(&builder.build()?, handlers, 0)?;
    /// runner.pipe("table", 7i64, Some("seven".to_owned()))?;
    /// runner.pipe("in", "a".to_owned(), "no number".to_owned())?;
    /// runner.pipe("in", "b".to_owned(), "7".to_owned())?;
    /// assert_eq!(
    ///     runner.read::<String, String>("out"),
    ///     [("b".to_owned(), "seven".to_owned())]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_join_global_with<KT, VT, VR, S, E, F>(
        &self,
        table: &GlobalKTable<KT, VT>,
        key: impl Fn(&K, &V) -> Result<S, E> + Send + Sync + 'static,
        joiner: impl Fn(&K, &V, &VT) -> Result<VR, F> + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, VR>
    where
        KT: 'static,
        VT: 'static,
        VR: 'static,
        S: Into<Option<KT>>,
        E: Into<BoxError>,
        F: Into<BoxError>,
    {
        self.add_global_join(table, selector(key), inner_joiner(joiner), &named.into(), false)
    }
    /// Joins each record with the row that `key` selects, or with `None` if there is no key or no matching row.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::UnversionedGlobalTable);
    /// let names = builder.global_table::<i64, String>("names");
    /// builder
    ///     .stream::<String, String>("in")
    ///     .left_join_global(&names, |_, id| id.parse::<i64>().ok(), |id, name| format!("{id}={name:?}"))
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("names", 7i64, Some("Ada".to_owned()))?;
    /// for id in ["7", "8", "nobody"] {
    ///     driver.pipe("in", "k".to_owned(), id.to_owned())?;
    /// }
    /// let results: Vec<String> = driver.read::<String, String>("out")?.into_iter().map(|(_, v)| v).collect();
    /// assert_eq!(results, ["7=Some(\"Ada\")", "8=None", "nobody=None"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "leftJoin")]
    #[must_use]
    #[track_caller]
    pub fn left_join_global<KT: 'static, VT: 'static, VR: 'static, S: Into<Option<KT>>>(
        &self,
        table: &GlobalKTable<KT, VT>,
        key: impl Fn(&K, &V) -> S + Send + Sync + 'static,
        joiner: impl Fn(&V, Option<&VT>) -> VR + Send + Sync + 'static,
    ) -> KStream<K, VR> {
        self.left_join_global_with(table, key, move |_, v, vt| joiner(v, vt), Named::default())
    }
    /// Like [`left_join_global`](Self::left_join_global), with a name and a function that also receives the key.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::UnversionedGlobalTable);
    /// let names = builder.global_table::<String, String>("names");
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .left_join_global_with(
    ///         &names,
    ///         |k, _| k.clone(),
    ///         |k, n, name| format!("{k} {n} {}", name.is_some()),
    ///         "look",
    ///     )
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(
    ///     driver.read::<String, String>("out")?,
    ///     [("a".to_owned(), "a 1 false".to_owned())]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn left_join_global_with<KT: 'static, VT: 'static, VR: 'static, S: Into<Option<KT>>>(
        &self,
        table: &GlobalKTable<KT, VT>,
        key: impl Fn(&K, &V) -> S + Send + Sync + 'static,
        joiner: impl Fn(&K, &V, Option<&VT>) -> VR + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, VR> {
        self.try_left_join_global_with(
            table,
            move |k, v| Ok::<_, BoxError>(key(k, v)),
            move |k, v, vt| Ok::<_, BoxError>(joiner(k, v, vt)),
            named,
        )
    }
    /// Like [`left_join_global_with`](Self::left_join_global_with), with fallible functions; errors go to the
    /// processing handler.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::UnversionedGlobalTable);
    /// let table = builder.global_table::<String, i64>("table");
    /// builder
    ///     .stream::<String, String>("in")
    ///     .try_left_join_global_with(
    ///         &table,
    ///         |k, _| Ok::<_, BoxError>(k.clone()),
    ///         |_, v, n| v.parse::<i64>().map(|v| v + n.unwrap_or(&0)),
    ///         Named::generated(),
    ///     )
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("table", "a".to_owned(), Some(1i64))?;
    /// driver.pipe("in", "a".to_owned(), "41".to_owned())?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 42)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn try_left_join_global_with<KT, VT, VR, S, E, F>(
        &self,
        table: &GlobalKTable<KT, VT>,
        key: impl Fn(&K, &V) -> Result<S, E> + Send + Sync + 'static,
        joiner: impl Fn(&K, &V, Option<&VT>) -> Result<VR, F> + Send + Sync + 'static,
        named: impl Into<Named>,
    ) -> KStream<K, VR>
    where
        KT: 'static,
        VT: 'static,
        VR: 'static,
        S: Into<Option<KT>>,
        E: Into<BoxError>,
        F: Into<BoxError>,
    {
        let joiner: Joiner<K, V, VT, VR> = Arc::new(move |k, v, row| joiner(k, v, row).map_err(Into::into));
        self.add_global_join(table, selector(key), joiner, &named.into(), true)
    }
    /// Like [`join_many`](Self::join_many), for a global table. It needs no topic or store.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::UnversionedGlobalTable);
    /// let banks = builder.global_table::<i64, String>("banks");
    /// let transfers = builder.stream::<i64, i64>("transfers");
    /// transfers.join_many_global(&banks, |from, to| [*from, *to], |_, banks| format!("{banks:?}")).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.input("banks", I64Serde, StringSerde)?.pipe(2, "north")?;
    /// driver.pipe("transfers", 1_i64, 2_i64)?;
    /// assert_eq!(driver.read::<i64, String>("out")?, [(1, r#"[None, Some("north")]"#.to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    #[track_caller]
    pub fn join_many_global<KT: 'static, VT: 'static, VR: 'static, I: IntoIterator<Item = KT>>(
        &self,
        table: &GlobalKTable<KT, VT>,
        keys: impl Fn(&K, &V) -> I + Send + Sync + 'static,
        joiner: impl Fn(&V, &[Option<VT>]) -> VR + Send + Sync + 'static,
    ) -> KStream<K, VR> {
        let (name, keys) = (
            self.next_name(&Named::default(), "KSTREAM-JOINMANY-"),
            limited_keys(keys),
        );
        let joiner =
            inner_joiner(move |_: &K, value: &V, rows: &Vec<Option<VT>>| Ok::<_, BoxError>(joiner(value, rows)));
        self.add_global_lookup(
            name,
            table,
            move |rows| SelectedKeys(keys.clone(), rows),
            joiner,
            None,
            true,
        )
    }

    #[track_caller]
    fn add_global_join<KT: 'static, VT: 'static, VR: 'static>(
        &self,
        table: &GlobalKTable<KT, VT>,
        selector: Selector<K, V, KT>,
        joiner: Joiner<K, V, VT, VR>,
        named: &Named,
        is_left_join: bool,
    ) -> KStream<K, VR> {
        // Kafka Streams uses this prefix for inner joins too.
        let name = self.next_name(named, "KSTREAM-LEFTJOIN-");
        let value = self
            .value_serde
            .clone()
            .or_else(|| self.builder.borrow().default_serde::<V>());
        self.builder.borrow_mut().check_not_always_null(&name, value.as_ref());
        let lookup = move |rows| SelectedKey(selector.clone(), rows);
        self.add_global_lookup(name, table, lookup, joiner, value, is_left_join)
    }

    /// The join drops the values that are null for the serde `value`.
    #[track_caller]
    fn add_global_lookup<KT: 'static, VT: 'static, Row: 'static, VR: 'static, L: Lookup<K, V, Row> + 'static>(
        &self,
        name: Arc<str>,
        table: &GlobalKTable<KT, VT>,
        lookup: impl Fn(GlobalRows<KT, VT>) -> L + Clone + Send + Sync + 'static,
        joiner: Joiner<K, V, Row, VR>,
        value: Option<SharedSerde<V>>,
        is_left_join: bool,
    ) -> KStream<K, VR> {
        let mut builder = self.builder.borrow_mut();
        let (getter, key) = (table.getter.clone(), table.key_serde.clone());
        let (store, lead_ms, is_versioned) = (table.store.clone(), table.lead_ms, table.lead_ms.is_some());
        let history = if is_versioned && !is_left_join {
            History::DropsOld
        } else {
            History::Takes
        };
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            let (getter, lookup, key) = (getter.clone(), lookup.clone(), key.clone());
            let (joiner, value) = (joiner.clone(), value.clone());
            let factory = factory(move |scope| {
                let node = scope.name().clone();
                scope.context().versions.are_used.update(|used| used || is_versioned);
                let join = RowJoin {
                    node: node.clone(),
                    is_left_join,
                    value: value.clone(),
                    lookup: lookup(GlobalRows {
                        node,
                        key: key.clone(),
                        table: getter(scope)?,
                        lead_ms,
                    }),
                    joiner: joiner.clone(),
                    children: scope.children()?,
                };
                join.announce(scope.context());
                Ok(port(join))
            });
            writer.add_processor(name, parents, Operator::global_lookup(store.clone(), history), factory);
        };
        let mut node = GraphNode::new(name.clone(), Step::Other, write);
        node.joins_null_keys = is_left_join;
        self.derived(builder.add_node(&[self.node], node), name, self.new_value())
    }
}

fn selector<K: 'static, V: 'static, KT: 'static, S: Into<Option<KT>>, E: Into<BoxError>>(
    key: impl Fn(&K, &V) -> Result<S, E> + Send + Sync + 'static,
) -> Selector<K, V, KT> {
    Arc::new(move |k, v| key(k, v).map(Into::into).map_err(Into::into))
}
