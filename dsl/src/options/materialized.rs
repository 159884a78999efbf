//! How the rows of a table are stored.
use std::{cell::Cell, rc::Rc, sync::Arc, time::Duration};

use millstream_state::{
    StoreBackend, StoreKind, StoreSpec,
    internal::{LoggedHeaders, RowOrder},
};

use super::store_options::store_options;
use crate::{
    engine::KeyReuse,
    serde::{SharedSerde, serde_options},
    store::{StoreSerdes, check_segments, default_segment_ms},
    stream::Named,
    table::{
        PlannedStore,
        output::{RowsPlan, WindowPlan},
        view::SourceView,
    },
    topology::{
        Builder, StoreBuilder, Ttl,
        keys::{Content, KeyFormat},
        manifest::{Kind, Settings},
    },
    window::{DAY_MS, whole_millis},
};

/// Name, serdes and kind of a table's store. Kafka Streams: `Materialized`.
///
/// Defaults as in Kafka Streams: persistent, cached, with a changelog.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// use millstream::dsl::options::Materialized;
/// let totals = Materialized::<String, i64>::named("totals").caching(false).topic_config("segment.bytes", "1048576");
/// let _ = totals;
/// ```
#[derive(Clone)]
pub struct Materialized<K, V> {
    pub(crate) name: Option<Arc<str>>,
    pub(crate) operator: Named,
    /// Whether to materialize an operator that does not need a store.
    pub(crate) stored: bool,
    pub(crate) key: Option<SharedSerde<K>>,
    pub(crate) value: Option<SharedSerde<V>>,
    /// `None` uses the application's default.
    backend: Option<StoreBackend>,
    max_entries: Option<usize>,
    /// Whether the record cache is enabled. `None` means enabled, unless `build` finds that a downstream operator must
    /// see every update, as in a topology with `EventTime::ordered`.
    caching: Option<bool>,
    logging: bool,
    topic_config: Vec<(String, String)>,
    retention_ms: Option<i64>,
    pub(crate) ttl: Option<Ttl>,
    /// (history retention, segment interval) in milliseconds. `None` if the table is not versioned.
    history_ms: Option<(i64, i64)>,
}
millstream_record::opaque_debug!(Materialized < K, V > { name });
impl<K, V> Default for Materialized<K, V> {
    fn default() -> Self {
        Self {
            name: None,
            operator: Named::default(),
            stored: true,
            key: None,
            value: None,
            backend: None,
            max_entries: None,
            caching: None,
            logging: true,
            topic_config: Vec::new(),
            retention_ms: None,
            ttl: None,
            history_ms: None,
        }
    }
}
impl<K: 'static, V: 'static> Materialized<K, V> {
    /// Creates options for a store with a generated name, which cannot be queried by name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let few = Materialized::<String, i64>::new().in_memory();
    /// let table = builder.stream::<String, i64>("in").group_by_key().count_with(few);
    /// assert_eq!(table.queryable_store_name(), None);
    /// assert_eq!(builder.build()?.subtopologies()[0].stores.len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn new() -> Self {
        Self::default()
    }
    /// Names the store. The name is used for interactive queries and for the changelog topic.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").group_by_key().count_with(Materialized::named("totals"));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// input.pipe("a", 7)?;
    /// assert_eq!(driver.key_value_store("totals", StringSerde, I64Serde)?.get(&"a".into())?, Some(1));
    /// assert_eq!(driver.produced_to("app-totals-changelog").len(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "as")]
    pub fn named(name: impl Into<Arc<str>>) -> Self {
        Self {
            name: Some(name.into()),
            ..Self::default()
        }
    }
    /// Names the operator, not its store. Default: a generated name. Kafka Streams: `Named` alongside `Materialized`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let totals = Materialized::named("totals").operator("count-orders");
    /// builder.stream::<String, i64>("in").group_by_key().count_with(totals);
    /// assert!(builder.build()?.describe().contains("Processor: count-orders (stores: [totals])"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn operator(mut self, name: impl Into<Named>) -> Self {
        self.operator = name.into();
        self
    }
    /// Applies the name and serdes of these options without materializing the table, like `Named` in Kafka Streams.
    /// This works for table filters, value mappings and joins. Aggregations and tables with a TTL are always
    /// materialized.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let table = builder.table::<String, String>("in");
    /// let long = table.filter_with(
    ///     |_, text| text.len() > 3,
    ///     Materialized::named("only-a-name").operator("long-ones").not_stored(),
    /// );
    /// long.to_stream().to("out");
    /// assert_eq!(long.name(), "long-ones");
    /// assert!(builder.build()?.subtopologies()[0].stores.is_empty());
    /// # Ok::<(), BuildError>(())
    /// ```
    #[must_use]
    pub fn not_stored(mut self) -> Self {
        self.stored = self.ttl.is_some();
        self
    }
    /// Deletes each row when event time reaches its timestamp plus `ttl`. The deletion is logged and forwarded, so joins and
    /// aggregations downstream retract the row. The table must be named. A TTL is a build error for windowed, versioned, LRU
    /// and global tables, and for aggregations of tables.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.table_with::<String, i64>("in", Materialized::named("rows").ttl(seconds(1))).to_stream().to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("in", "a".to_owned(), 1i64, 0)?;
    /// driver.advance_stream_time(1_000)?;
    /// assert_eq!(driver.read::<String, Option<i64>>("out")?, [("a".to_owned(), Some(1)), ("a".to_owned(), None)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Expiry
    ///
    /// Expiry is an ordinary deletion with a tombstone in the changelog, so queries, standby replicas and restored
    /// stores agree. A table forwards the deletion before the record that makes it due, and joins and `group_by`
    /// retract the row. `millstream_expired_rows_total` counts the deletions.
    ///
    /// The timestamp of a row depends on the state:
    ///
    /// - Aggregation, `KeyValueStore`: the highest of the records that wrote it.
    /// - Keyed state: the highest of the key's records, and of the timers that changed it.
    /// - Other tables: that of the last update, even if it is out of order.
    /// - `TimestampedKeyValueStore`: the argument of `put`.
    ///
    /// Reads do not renew a row, and a write that would create an expired row is dropped as late. Time advances as for
    /// timers, and also with the records of a stream that joins the table. Without input, rows expire only with
    /// `close_when_idle`.
    ///
    /// `ttl_by_clock` compares the row's timestamp with the wall clock instead, so a replay can give other results.
    /// Keyed state and `KeyValueStore::put` then use the time of the write as the timestamp. After a restart, the
    /// waiting input is processed first.
    ///
    /// Under at-least-once, a crash can repeat a retraction. Aggregations downstream then subtract it twice; use
    /// exactly-once.
    ///
    /// The limits of [timers](crate::processor::At) apply too.
    ///
    /// # The index
    ///
    /// A small index stays in memory, and is rebuilt from its store when the task closes or after a crash. Once it
    /// outgrows its budget it is written to RocksDB, which costs more CPU. The budget is `state_memory_bytes / 32` or
    /// `record_cache_bytes / 8`, whichever is larger, divided by the number of stores in the instance's active tasks.
    /// An entry takes 64 bytes, and more if its key exceeds 30 bytes.
    ///
    /// The index is built by one scan when the task opens. A store without a changelog is scanned at every start.
    ///
    /// # Removing a TTL
    ///
    /// A table with a TTL always has its own changelog, even with the source-table optimisation. If you remove the TTL
    /// while that is on, the table returns to its source topic and expired rows can reappear. Set a very long TTL
    /// instead.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self {
            ttl: Some(Ttl::of(ttl)),
            stored: true,
            ..self
        }
    }

    /// Like [`ttl`](Self::ttl), but compares the timestamp of each row with the wall clock.
    #[must_use]
    pub fn ttl_by_clock(self, ttl: Duration) -> Self {
        Self {
            ttl: Some(Ttl::by_wall_clock(ttl)),
            stored: true,
            ..self
        }
    }

    /// Keeps at most `max_entries` rows per task in memory and evicts the least recently used. As in Kafka Streams, an
    /// evicted row stays readable while it is in the record cache ([`caching`](Self::caching)), and evictions are not
    /// written to the changelog.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::LostState);
    /// builder.stream::<String, i64>("in").group_by_key().count_with(Materialized::named("recent").lru(2));
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// for key in ["a", "b", "c"] {
    ///     input.pipe(key, 1)?;
    /// }
    /// let recent = driver.key_value_store("recent", StringSerde, I64Serde)?;
    /// assert_eq!(recent.get(&"a".into())?, None);
    /// assert_eq!(recent.all()?.len(), 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "lruMap")]
    #[must_use]
    pub fn lru(mut self, max_entries: usize) -> Self {
        self.max_entries = Some(max_entries);
        self.in_memory()
    }
    /// Enables the record cache, which holds updates until the commit and forwards only the last update per key.
    /// Default: true. With [`EventTime::ordered`](crate::topology::EventTime::ordered), the default is true only if the
    /// table's updates are written directly to a topic.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let every_step = Materialized::named("counts").caching(false);
    /// builder.stream::<String, i64>("in").group_by_key().count_with(every_step).to_stream().to("out");
    /// assert!(!builder.build()?.subtopologies()[0].stores[0].spec.caching);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withCachingEnabled")]
    #[doc(alias = "withCachingDisabled")]
    #[must_use]
    pub fn caching(mut self, caching: bool) -> Self {
        self.caching = Some(caching);
        self
    }
    /// Makes the table versioned. Old versions of a row are retained for `history_retention`, measured back from the
    /// newest timestamp in the table. A stream-table join then uses the version of the row
    /// that was valid at the record's timestamp, and out-of-order updates do not overwrite newer ones. The table must
    /// be named and is never cached. Kafka Streams: `Stores.persistentVersionedKeyValueStore`.
    ///
    /// An update from before the history retention is dropped as late. An exact topology drops it only if its key has a
    /// later version, so a snapshot with old timestamps loads completely. A tombstone counts as a version for at least
    /// the history retention. After that, its key can be forgotten, and any update then creates it again.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let prices = builder.table_with("prices", Materialized::<String, i64>::named("prices").versioned(hours(1)));
    /// builder.stream::<String, i64>("orders").join(&prices, |n, price| n * price).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("prices", "tea".to_owned(), Some(3i64), 1_000)?;
    /// driver.pipe_at("prices", "tea".to_owned(), Some(5i64), 2_000)?;
    /// driver.pipe_at("orders", "tea".to_owned(), 10i64, 1_500)?; // late, and still at the price of its time
    /// driver.pipe_at("orders", "tea".to_owned(), 10i64, 2_000)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("tea".to_owned(), 30), ("tea".to_owned(), 50)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "persistentVersionedKeyValueStore")]
    #[must_use]
    pub fn versioned(mut self, history_retention: Duration) -> Self {
        let history_ms = whole_millis(history_retention);
        self.history_ms = Some((history_ms, default_segment_ms(history_ms)));
        self
    }
    /// Sets the segment interval by which a versioned table expires history (at least 1 ms). Shorter segments need more
    /// files; longer ones keep rows longer. Default: a fraction of the history retention. Other tables ignore it.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let prices = Materialized::<String, i64>::named("prices").versioned(hours(1)).segments(minutes(10));
    /// builder.table_with("in", prices);
    /// let spec = builder.build()?.subtopologies()[0].stores[0].spec.clone();
    /// assert!(matches!(spec.kind, millstream_state::StoreKind::Versioned { segment_interval_ms: 600_000, .. }));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn segments(mut self, interval: Duration) -> Self {
        if let Some((_, segment_ms)) = &mut self.history_ms {
            *segment_ms = whole_millis(interval);
        }
        self
    }
    /// Sets how long, in stream time, a windowed table retains rows for queries. The default and minimum is the window
    /// size plus the grace period. A smaller value is a build error.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let kept = Materialized::named("counts").retention(hours(1));
    /// let windows = TimeWindows::of(seconds(10)).grace(seconds(0));
    /// builder.stream::<String, i64>("in").group_by_key().windowed_by(windows).count_with(kept);
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// let input = driver.input("in", StringSerde, I64Serde)?;
    /// for time in [5_000, 1_800_000] {
    ///     input.at_ms(time).pipe("a", 1)?;
    /// }
    /// let counts = driver.window_store("counts", StringSerde, I64Serde)?;
    /// assert_eq!(counts.get(&"a".into(), 0)?, Some(1), "half an hour old");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "withRetention")]
    #[must_use]
    pub fn retention(mut self, retention: Duration) -> Self {
        self.retention_ms = Some(whole_millis(retention));
        self
    }
}
serde_options!(Materialized);
store_options!(
    Materialized<K, V>,
    r#"left.group_by_key().count_with(Materialized::named("counts")"#,
    ");"
);
impl<K: 'static, V: 'static> From<&str> for Materialized<K, V> {
    fn from(name: &str) -> Self {
        Self::named(name)
    }
}

/// The extent of a window definition, in milliseconds.
#[derive(Clone, Copy)]
pub(crate) struct WindowExtent {
    /// The window size. For session windows, this is the inactivity gap.
    pub(crate) size_ms: i64,
    pub(crate) grace_ms: i64,
    /// How long rows must be kept for the operator to work.
    pub(crate) min_retention_ms: i64,
    pub(crate) sessions: bool,
    /// Whether the record cache applies when results are emitted on window close. Kafka Streams disables it only for
    /// sliding and session windows.
    pub(crate) cached_on_close: bool,
}

impl<K: 'static, V: 'static> Materialized<K, V> {
    /// Returns the store name that the user set, or generates a name. Generating a name advances the counter that
    /// numbers all generated names. If the application requires explicit names, `build` rejects the generated name.
    #[track_caller]
    pub(crate) fn store_name(&self, builder: &mut Builder, prefix: &str) -> Arc<str> {
        match &self.name {
            Some(name) => {
                builder.check_name(name);
                name.clone()
            }
            None => {
                let name = builder.new_store_name(prefix);
                builder.generated_names.push(name.clone());
                name
            }
        }
    }

    /// Like `plan`, for an operator whose store is optional, such as a table filter. Returns `None` if the user did not
    /// name the store or called `not_stored`.
    #[track_caller]
    pub(crate) fn planned(
        &self,
        builder: &mut Builder,
        inherited_key: Option<&SharedSerde<K>>,
        inherited_value: Option<&SharedSerde<V>>,
    ) -> Option<PlannedStore<RowsPlan<K, V>>> {
        self.check_ttl_name(builder, &"table".into());
        let store = self.name.as_ref().filter(|_| self.stored)?;
        Some(self.plan(builder, store, inherited_key, inherited_value))
    }

    /// Returns the definition of a timestamped key-value store, together with the *plan*: the store name and serdes
    /// with which the operator opens the store in a task. The inherited serdes are those of the upstream operator.
    #[track_caller]
    pub(crate) fn plan(
        &self,
        builder: &mut Builder,
        store: &Arc<str>,
        inherited_key: Option<&SharedSerde<K>>,
        inherited_value: Option<&SharedSerde<V>>,
    ) -> PlannedStore<RowsPlan<K, V>> {
        let key = builder.resolve_serde(store, self.key.as_ref(), inherited_key);
        let value = builder.resolve_serde(store, self.value.as_ref(), inherited_value);
        builder.check_not_always_null(store, Some(&key));
        builder.check_not_always_null(store, Some(&value));
        self.check_ttl_name(builder, store);
        if self.is_versioned() && self.name.is_none() {
            builder.invalid_argument(store, "a versioned table needs a name");
        }
        let kind = match (self.max_entries, self.history_ms) {
            (_, Some((history_retention_ms, segment_interval_ms))) => StoreKind::Versioned {
                history_retention_ms,
                segment_interval_ms,
            },
            (Some(max_entries), None) => StoreKind::Lru {
                max_entries,
                timestamped: true,
            },
            (None, None) => StoreKind::KeyValue { timestamped: true },
        };
        check_segments(builder, store, &kind);
        // A cache would merge out-of-order updates with the latest one, so versioned stores have none.
        let caching = self.caching.unwrap_or(true) && !self.is_versioned();
        let settings = (Settings::of(Kind::Table), kind);
        PlannedStore {
            store: self.builder(store, settings, key.clone(), value.clone(), caching),
            plan: RowsPlan {
                store: store.clone(),
                reuse_key_bytes: KeyReuse::of(&key, self.key.is_none() && inherited_key.is_some()),
                key,
                value,
                versioned: self.is_versioned(),
            },
        }
    }

    /// Like [`plan`](Self::plan), for the results of an aggregation.
    #[track_caller]
    pub(crate) fn plan_aggregate(
        &self,
        builder: &mut Builder,
        store: &Arc<str>,
        inherited_key: Option<&SharedSerde<K>>,
        inherited_value: Option<&SharedSerde<V>>,
    ) -> PlannedStore<RowsPlan<K, V>> {
        let mut planned = self.plan(builder, store, inherited_key, inherited_value);
        planned.store.holds_aggregates();
        planned
    }

    /// Reports an error if a table with a TTL has no name, because an unnamed table may get no store.
    #[track_caller]
    fn check_ttl_name(&self, builder: &mut Builder, table: &Arc<str>) {
        if self.ttl.is_some() && self.name.is_none() {
            builder.invalid_argument(table, "a table with a TTL needs a name: use `Materialized::named`");
        }
    }

    pub(crate) fn is_versioned(&self) -> bool {
        self.history_ms.is_some()
    }

    /// Returns the view through which downstream operators look up the rows of a source table. The table is
    /// materialized only if the user named its store, or if a downstream operator later requests its rows.
    pub(crate) fn source_view(&self, store: Arc<str>, plan: Option<&RowsPlan<K, V>>) -> Rc<SourceView<K, V>> {
        Rc::new(SourceView {
            store,
            plan: plan.cloned(),
            materialized: Cell::new(self.name.is_some()),
            versioned: self.is_versioned(),
            send_old: Cell::new(false),
        })
    }

    /// Like `plan`, for a timestamped window store or a session store. `on_close` means emit on window close.
    #[track_caller]
    pub(crate) fn plan_windowed(
        &self,
        builder: &mut Builder,
        store_name: &Arc<str>,
        inherited: (Option<&SharedSerde<K>>, Option<&SharedSerde<V>>),
        (extent, settings): (WindowExtent, Settings),
        on_close: bool,
    ) -> PlannedStore<WindowPlan<K, V>> {
        let (inherited_key, inherited_value) = inherited;
        let key = builder.resolve_serde(store_name, self.key.as_ref(), inherited_key);
        let value = builder.resolve_serde(store_name, self.value.as_ref(), inherited_value);
        let retention_ms = self.retention_ms.unwrap_or(extent.min_retention_ms);
        if retention_ms < extent.min_retention_ms {
            let message = format!(
                "windows of {} ms with a grace of {} ms must be kept for at least {} ms, not {retention_ms} ms",
                extent.size_ms, extent.grace_ms, extent.min_retention_ms
            );
            builder.invalid_argument(store_name, message);
        }
        let segment_interval_ms = (retention_ms / 2).max(60_000);
        let store_retention_ms = if on_close && !extent.sessions && self.is_persistent(builder) {
            // Kafka Streams' store for emission on close retains one more millisecond. Otherwise a tumbling window
            // without grace would expire before it is emitted.
            retention_ms.saturating_add(1)
        } else {
            retention_ms
        };
        let kind = if extent.sessions {
            StoreKind::Session {
                retention_ms: store_retention_ms,
                segment_interval_ms,
            }
        } else {
            StoreKind::Window {
                timestamped: true,
                window_size_ms: extent.size_ms,
                retention_ms: store_retention_ms,
                segment_interval_ms,
                retain_duplicates: false,
            }
        };
        let caching = self.caching.unwrap_or(true) && (!on_close || extent.cached_on_close);
        let mut store = self.builder(store_name, (settings, kind), key.clone(), value.clone(), caching);
        store.holds_aggregates();
        if store_retention_ms != retention_ms && !self.topic_config.iter().any(|(key, _)| key == "retention.ms") {
            store = store.topic_config("retention.ms", retention_ms.saturating_add(DAY_MS).to_string());
        }
        PlannedStore {
            store,
            plan: WindowPlan {
                store: store_name.clone(),
                reuse_key_bytes: KeyReuse::of(&key, self.key.is_none() && inherited_key.is_some()),
                key,
                value,
                size_ms: extent.size_ms,
                windows: None,
                // `cached_on_close` is false for sliding windows. Kafka Streams indexes their store by key, so its
                // scans return rows in a different order.
                order_on_close: if extent.cached_on_close {
                    RowOrder::ByStart
                } else {
                    RowOrder::ByStartOverAllKeys
                },
            },
        }
    }

    fn is_persistent(&self, builder: &Builder) -> bool {
        self.backend.unwrap_or(builder.config.default_backend) == StoreBackend::Persistent
    }

    fn builder(
        &self,
        name: &Arc<str>,
        (settings, kind): (Settings, StoreKind),
        key: SharedSerde<K>,
        value: SharedSerde<V>,
        caching: bool,
    ) -> StoreBuilder {
        let spec = StoreSpec {
            name: name.clone(),
            kind,
            // If no backend is set, the topology writer replaces this one with the application's default.
            backend: self.backend.unwrap_or(StoreBackend::Persistent),
            caching,
            logging: self.logging,
            logged_headers: if self.max_entries.is_some() || self.is_versioned() {
                LoggedHeaders::Never
            } else {
                LoggedHeaders::OfDeletions
            },
        };
        let keys = KeyFormat::of(&key, &value, Content::Table);
        let mut store = StoreBuilder::new(settings, spec)
            .with_keys(keys)
            .with_encodings(&key, &value)
            .with_serdes(StoreSerdes { key, value });
        store.default_backend = self.backend.is_none();
        store.default_caching = self.caching.is_none();
        (store.ttl, store.forwards_expiry) = (self.ttl, true);
        store.topic_config.clone_from(&self.topic_config);
        store
    }
}
