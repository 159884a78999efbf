//! [`StreamsBuilder`], which adds the sources and stores of a topology.
use std::sync::Arc;

use crate::{
    engine::ProcessorWrapper,
    ordered::IntoOrdered,
    processor::{Processor, process_node},
    serde::{DefaultSerde, Serde},
    store::Store,
    topology::{
        BuildError, Builder, BuilderRef, CallSite, EventTime, Operator, Risk, Step, Topology, TopologyConfig,
        TopologyWriter,
    },
};

use super::{Consumed, KStream, source_factory};

/// Builds a topology with the DSL. Kafka Streams: `StreamsBuilder`.
///
/// Start a new application with [`exact`](Self::exact). [`like_kafka_streams`](Self::like_kafka_streams) is for ports and
/// migrations. The two can give different results, so there is no `new` and no `Default`:
///
/// ```compile_fail,E0599
/// millstream_dsl::stream::StreamsBuilder::new();
/// ```
///
/// ```compile_fail,E0599
/// millstream_dsl::stream::StreamsBuilder::default();
/// ```
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
///
/// let builder = StreamsBuilder::exact();
/// builder.stream::<String, String>("in").filter(|_, v| !v.is_empty()).to("out");
/// let topology = builder.build()?;
/// assert_eq!(topology.subtopologies().len(), 1);
/// # Ok::<(), BuildError>(())
/// ```
#[derive(Clone)]
pub struct StreamsBuilder {
    pub(crate) inner: BuilderRef,
}
millstream_record::opaque_debug!(StreamsBuilder);

impl StreamsBuilder {
    /// Starts an empty topology with the names, formats and results of Kafka Streams, to port or migrate an application. As
    /// there, results can depend on the number and speed of the instances, so use [`exact`](Self::exact) for a new one.
    ///
    /// Unlike in Kafka Streams, exactly-once and `read_committed` are the defaults.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::like_kafka_streams();
    /// builder.stream::<String, i64>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Interleaving
    ///
    /// Without ordering, a single stream thread still keeps a backlog in order, but several threads or instances do
    /// not. A stream thread processes tasks in timestamp order if their output passes through a topic to a window, a
    /// stream join, a stream-table join, `suppress`, a versioned table or a processor with a store. Other tasks take
    /// turns in batches.
    ///
    /// - If a partition has records that are not fetched yet, a thread that has all tasks waits. Any other waits up to
    ///   500 ms.
    /// - A thread that has all tasks also waits while an interleaved task is restoring, and warns after 10 s. Any other
    ///   continues.
    /// - If a join or a second repartition expects records from an upstream task, a thread that has all tasks waits
    ///   while that task has a backlog. Any other continues.
    /// - No thread waits for a partition that has been read to its end.
    ///
    /// `max_task_idle(None)` disables all waiting. A record cache that feeds a window through a repartition topic is
    /// flushed whenever the thread switches tasks, so it emits more updates.
    ///
    /// Interleaving does not cover these cases:
    ///
    /// - Old records that reach a partition after the application has read it to its end. Load history before you
    ///   start.
    /// - A join of a stream with a repartition topic that its own sub-topology writes. The stream does not wait for
    ///   that topic.
    /// - Final window results that are regrouped into other windows. Each task emits them when its own stream time
    ///   advances, so the second window needs a grace period.
    ///
    /// # History older than the changelog retention
    ///
    /// Changelog records of window and session stores carry event time, and their topic keeps them for the store's
    /// retention plus a day. The broker could therefore delete the state of a back-fill before a restore reads it.
    /// `EventTime::ordered()` and `close_when_idle` prevent that until about a day after the back-fill stops. Without
    /// them the task logs a warning: **raise `retention.ms` of the changelog topic for the back-fill.**
    ///
    /// # Stream time
    ///
    /// A task with several input partitions takes the next record from the partition with the lowest timestamp at its
    /// head. `max_task_idle` sets how long it waits for an empty one. Records within a partition are never reordered.
    ///
    /// Each window operator or join follows the records that reach it, so after a filter its time can be behind that of
    /// the task. With `EventTime::ordered()`, operators that emit when time passes follow one clock instead.
    ///
    /// # At-least-once
    ///
    /// This section applies only with `processing_guarantee(ProcessingGuarantee::AtLeastOnce)`.
    ///
    /// A store that is ahead of its output would lose results: after a crash, `deduplicate` would drop a record that it
    /// had never delivered. A changelog is therefore written only after the output and the changes of all downstream
    /// stores are acknowledged: during a commit, or earlier if the thread is idle and no result waits downstream. Until
    /// then, the changes count as uncommitted memory, and standby replicas do not have them. The order has two
    /// exceptions:
    ///
    /// - The stores of one processor are written together, so a crash can leave one of them ahead of another. Timers
    ///   are ordered with their processor's stores.
    /// - An update whose size must be tested on the broker is written immediately.
    ///
    /// A record cache or a join of tables can give other intermediate updates when input is repeated. A row that only
    /// the crashed run has emitted then gets no tombstone, and stays downstream until the next update of its key.
    /// `top_n` deletes such a row when the repeated update of its key is filtered out.
    ///
    /// Nothing fences an old writer. A write from a zombie instance, or one that was in flight when its process died,
    /// can arrive after newer records and become the last value of its key. Use exactly-once where that value matters.
    ///
    /// # Joins
    ///
    /// A task flushes the record caches upstream of a table join whenever it switches to another input. If both tables
    /// derive from the **same** input, disable their caches: as in Kafka Streams, the join can otherwise miss a
    /// deletion of both rows. If one side derives from the other, as in `t.filter(..).join(&t, ..)`, `build()` warns:
    /// give both sides a store of their own, or use `map_values`.
    ///
    /// Without ordering, the matches of a left or outer stream join overtake its unmatched records, as in Kafka
    /// Streams. A window or join downstream needs a grace period that covers the join's window and grace period.
    ///
    /// A task samples the first 50 keys of joined topics. It logs `a join misses records` if one topic is partitioned
    /// by the application's key encoding and another is not. It cannot tell two foreign encodings apart.
    ///
    /// # Changed key encodings
    ///
    /// Downstream of a repartition topic, another encoding sends most keys to another partition. Their rows follow
    /// automatically: stop all instances, then start the new version with any number of instances and threads. It needs
    /// no setting and no further ACL. A move resumes after a crash, under either guarantee. **Once it has begun, the
    /// previous version must not run again.**
    ///
    /// 1. Before an instance joins the group, it looks for misplaced rows and records in the changelogs and repartition
    ///    topics. It reads a whole changelog until its task has checked all keys once, and then its last 64 records. If
    ///    it finds any, it waits for the group to be empty, and requests the move in the committed offsets.
    /// 2. Each affected task processes the records that its repartition topics already had.
    /// 3. The tasks of a sub-topology advance their windows, joins and buffers to the highest time that one of them has
    ///    reached, and emit what falls due. So no final result is lost or repeated. Later records for these windows are
    ///    late in every partition.
    /// 4. Each task writes its misplaced rows to the right partition of the same changelog, and deletes them from its
    ///    own.
    /// 5. Each task restores the rows that it was sent, merges equal keys, and checks every key again.
    ///
    /// Meanwhile the state is `Rebalancing`, the affected tasks serve no queries, and the log shows each phase. Their
    /// standby replicas are incomplete until the end. Stream-stream join windows are restored from their changelogs.
    ///
    /// What moves depends on the store:
    ///
    /// - **Tables, windows, sessions, versions, joins, buffers, timers.** Each row, with its timestamp, kept headers
    ///   and history.
    /// - **LRU.** Each row. The order of use is lost, and a partition that gets too many rows evicts some.
    /// - **`deduplicate`.** Every partition gets all IDs.
    /// - **Custom, with the key type of its records.** Each row, as if its key were that of its records.
    /// - **Custom, with another key type.** Nothing. A warning names the store.
    ///
    /// If a sub-topology has only custom stores, their stored keys may not show how their records were partitioned. The
    /// move then starts if one of the last 1,000 processed records of a source partition does. Otherwise a task logs a
    /// warning.
    ///
    /// In these cases rows cannot move to another partition. The start fails, and topics and offsets are unchanged:
    ///
    /// - **Other instances are still running.** Stop them. A start waits for `startup_timeout` plus one session
    ///   timeout.
    /// - **A store without a changelog has misplaced rows.** Delete the state directories. The store is empty after a
    ///   move, also on other instances.
    /// - **The topic is joined or merged with a source topic, or with one that has a custom partitioner.** Keep the
    ///   partitions, as below.
    /// - **It feeds an async operator.** Keep the partitions.
    /// - **The topology is ordered.** Keep the partitions. If only the topic's key serde has changed, and not the
    ///   store's, this can be just a warning under `like_kafka_streams()`.
    /// - **The deployment also adds a repartition topic to that sub-topology, or an operator to one of its tables.**
    ///   Deploy the new key encoding alone first.
    ///
    /// To keep the partitions, return to the previous key schema, or give `Repartitioned::partitioner` a function that
    /// calls `partition_of` with the previous encoding of the key. Otherwise rebuild the state.
    ///
    /// Start-up cannot see a new encoding while the stores are empty. If two versions then run together, the results of
    /// a key are split.
    #[doc(alias = "new")]
    #[track_caller]
    pub fn like_kafka_streams() -> Self {
        Self::like_kafka_streams_with_config(TopologyConfig::default())
    }

    /// Like [`like_kafka_streams`](Self::like_kafka_streams), with settings: optimizations, default stores, rolling upgrades.
    /// Kafka Streams: `new StreamsBuilder(TopologyConfig)` and `build(Properties)`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let config = TopologyConfig { optimizations: Optimizations::ALL, ..TopologyConfig::default() };
    /// let builder = StreamsBuilder::like_kafka_streams_with_config(config);
    /// builder.table_with::<String, i64>("in", "rows").to_stream().to("out");
    /// // The source topic serves as changelog.
    /// assert!(builder.build()?.subtopologies()[0].stores[0].changelog.is_none());
    /// # Ok::<(), BuildError>(())
    /// ```
    #[track_caller]
    pub fn like_kafka_streams_with_config(config: TopologyConfig) -> Self {
        let inner = BuilderRef::default();
        inner.borrow_mut().config = config;
        inner.borrow_mut().created_at = crate::topology::CallSite::caller();
        Self { inner }
    }

    /// Reads the records of a topic as a stream: `builder.stream("topic")`, or with options `Consumed::topic(..)`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let both = builder.stream::<String, i64>(Consumed::topics(["one", "two"]).named("numbers"));
    /// assert_eq!(both.name(), "numbers");
    /// both.to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("one", "a".to_owned(), 1i64)?;
    /// driver.pipe("two", "a".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1), ("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn stream<K: 'static, V: 'static>(&self, consumed: impl Into<Consumed<K, V>>) -> KStream<K, V> {
        let consumed = consumed.into();
        let mut inner = self.inner.borrow_mut();
        let name = inner.name_consuming_index(consumed.name.name(), "KSTREAM-SOURCE-");
        let (key, value) = consumed.serdes(&name, &mut inner);
        let source = consumed.configure(source_factory(key.clone(), value.clone(), consumed.extractor.clone()));
        let (topics, reset) = (consumed.topics.clone(), consumed.reset);
        let repartition = consumed.input_repartition(&name, key.clone(), value.clone());
        consumed.declare_own_time(&name, &mut inner);
        let (source_name, stored_key) = (name.clone(), key.clone());
        let name = repartition.as_ref().map_or(name, |topic| topic.source.clone());
        let write = move |_: &Arc<str>, _: &[Arc<str>], writer: &mut TopologyWriter| {
            writer.add_source(&source_name, topics.clone(), reset, source.clone());
            if let Some(topic) = &repartition {
                topic.write(&source_name, &stored_key, writer);
            }
        };
        let node = inner.add(&[Builder::ROOT], name.clone(), Step::Other, write);
        let types = std::any::type_name::<(K, V)>();
        inner.stream_sources.push(crate::topology::StreamSource {
            node,
            extractor: consumed.extractor_id,
            topics: consumed.topics,
            reset: consumed.reset,
            max_ahead: consumed.max_ahead,
            sort_bound: consumed.sort_bound,
            handles_errors: consumed.errors.is_set(),
            cut_over: consumed.cut_over,
            repartitions: consumed.repartitions,
            types,
        });
        KStream {
            builder: self.inner.clone(),
            node,
            name: name.clone(),
            key_serde: Some(key),
            value_serde: Some(value),
            sources: Arc::new([name].into_set()),
            repartition_required: false,
            has_computed_keys: false,
        }
    }

    /// Adds a store that processors can connect to by name.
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
    /// builder.add_state_store(Store::<String, i64>::key_value("counts"));
    /// builder.stream::<String, i64>("in").process_with(|| Count, Processing::new().store("counts")).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// driver.pipe("in", "a".to_owned(), 2i64)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 1), ("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn add_state_store<K: 'static, V: 'static>(&self, store: Store<K, V>) {
        let mut inner = self.inner.borrow_mut();
        let name = store.name().clone();
        let store = store.resolve(&mut inner);
        let write = move |_: &Arc<str>, _: &[Arc<str>], writer: &mut TopologyWriter| {
            if writer.stores.iter().any(|s| s.spec.name == store.spec.name) {
                writer.violation(&store.spec.name, "there is already a store of this name");
            } else {
                writer.add_store(store.clone(), &[]);
            }
        };
        inner.add(&[Builder::ROOT], name, Step::Other, write);
    }

    /// Adds a global store, which every instance fills from all partitions of a topic with a custom processor. It has
    /// no changelog, and every processor can read it without connecting.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.accept(Risk::UnversionedGlobalTable);
    /// struct Fill;
    /// impl Processor<String, i64, (), ()> for Fill {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &ProcessorContext<'_, (), ()>,
    ///         record: Record<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         let store = ctx.store::<KeyValueStore<String, i64>>("limits")?;
    ///         Ok(store.put(record.key, record.value)?)
    ///     }
    /// }
    /// struct Check;
    /// impl Processor<String, i64, String, bool> for Check {
    ///     fn process(
    ///         &mut self,
    ///         ctx: &ProcessorContext<'_, String, bool>,
    ///         record: Record<'_, String, i64>,
    ///     ) -> Result<(), BoxError> {
    ///         let limit = ctx
    ///             .store::<KeyValueStore<String, i64>>("limits")?
    ///             .get(record.key)?;
    ///         Ok(ctx.forward(record.with_value(&limit.is_some_and(|limit| *record.value > limit)))?)
    ///     }
    /// }
    /// builder.add_global_store(
    ///     Store::<String, i64>::key_value("limits"),
    ///     Consumed::<String, i64>::topic("limits"),
    ///     || Fill,
    /// );
    /// let over = builder
    ///     .stream::<String, i64>("in")
    ///     .process(|| Check)
    ///     .filter(|_, over| *over);
    /// over.map_values(|_| "over".to_owned()).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("limits", "a".to_owned(), 5i64)?;
    /// driver.pipe("in", "a".to_owned(), 3i64)?;
    /// driver.pipe("in", "a".to_owned(), 7i64)?;
    /// assert_eq!(
    ///     driver.read::<String, String>("out")?,
    ///     [("a".to_owned(), "over".to_owned())]
    /// );
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "addGlobalStore")]
    #[track_caller]
    pub fn add_global_store<K, V, SK, SV, P>(
        &self,
        store: Store<SK, SV>,
        consumed: impl Into<Consumed<K, V>>,
        supplier: impl Fn() -> P + Send + Sync + 'static,
    ) where
        K: 'static,
        V: 'static,
        SK: 'static,
        SV: 'static,
        P: Processor<K, V, (), ()> + 'static,
    {
        let consumed = consumed.into().into_global_source();
        let mut inner = self.inner.borrow_mut();
        let source_name = inner.suffixed(consumed.name.name(), "-source", "KSTREAM-SOURCE-");
        let name = inner.name_consuming_index(consumed.name.name(), "KTABLE-SOURCE-");
        let store = store.resolve(&mut inner);
        let Some((topic, source)) = consumed.single(&source_name, &mut inner) else {
            return;
        };
        let processor = process_node::<K, V, (), (), P>(supplier);
        let write = move |name: &Arc<str>, _: &[Arc<str>], writer: &mut TopologyWriter| {
            let source = (&source_name, source.clone());
            writer.add_global(
                store.clone(),
                &topic,
                source,
                (name, Operator::store_processor(), processor.clone()),
            );
        };
        inner.add(&[Builder::ROOT], name, Step::Other, write);
    }

    /// Keeps the stores and internal topics of an earlier version whose generated names have shifted.
    ///
    /// Each entry has the name that a store or topic would get, and the name under which its data is stored. A rejected
    /// start, a dry run and `millstream topology diff` print the call. Put it before the first source, and keep it in later
    /// versions until one of them prints another. `build` rejects an entry that has no effect.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.keep_names([("KSTREAM-AGGREGATE-STATE-STORE-0000000002", "KSTREAM-AGGREGATE-STATE-STORE-0000000001")]);
    /// let payments = builder.stream::<String, i64>("payments");
    /// payments.filter(|_, cents| *cents > 0).group_by_key().count().to_stream().to("counts");
    /// assert!(builder.build()?.describe().contains("[KSTREAM-AGGREGATE-STATE-STORE-0000000001]"));
    /// # Ok::<(), BuildError>(())
    /// ```
    #[track_caller]
    pub fn keep_names<'a>(&self, names: impl IntoIterator<Item = (&'a str, &'a str)>) {
        let mut inner = self.inner.borrow_mut();
        inner.names_site = crate::topology::CallSite::caller();
        for (generated, stored) in names {
            inner.check_name(&stored.into());
            inner.names.add(generated, stored);
        }
    }

    /// Makes `build` reject generated names for stores and internal topics. Kafka Streams:
    /// `ensure.explicit.internal.resource.naming`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.require_explicit_names();
    /// let _ = builder.stream::<String, i64>("in").group_by_key().count();
    /// assert!(builder.build().is_err());
    /// ```
    pub fn require_explicit_names(&self) {
        self.inner.borrow_mut().config.require_explicit_names = true;
    }

    /// Sets how the whole topology treats event time. It may be called at any time before [`build`](Self::build).
    /// An [`exact`](Self::exact) topology is ordered with any of these settings.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.event_time(EventTime::ordered().close_when_idle(seconds(30)));
    /// builder.stream::<String, String>("payments").group_by(|_, merchant| merchant.clone()).count_with("sales");
    /// assert!(builder.build()?.describe().contains("ordered-sales-repartition"));
    /// # Ok::<(), BuildError>(())
    /// ```
    #[track_caller]
    pub fn event_time(&self, event_time: EventTime) {
        let mut inner = self.inner.borrow_mut();
        inner.event_time.set(event_time);
        inner.event_time_site = CallSite::caller();
    }

    /// Returns whether the builder came from [`exact`](Self::exact).
    ///
    /// ```
    /// assert!(millstream_dsl::stream::StreamsBuilder::exact().is_exact());
    /// ```
    #[doc(hidden)]
    pub fn is_exact(&self) -> bool {
        self.inner.borrow().event_time.exact
    }

    /// Starts an empty topology that is right by default. If it builds and starts, then for deterministic functions and
    /// input within [`max_delay`](EventTime::max_delay) its output is that of the sequential program. Every exception
    /// is counted and reported.
    ///
    /// The *sequential program* merges all input partitions by timestamp and processes one record at a time. It does
    /// not sort a partition: records that are out of order there keep their order, and need a grace period.
    ///
    /// It implies exactly-once, committed input, [strict order](EventTime::ordered), a
    /// [`max_ahead`](Consumed::max_ahead) of one minute, and a repartition between a key change and `to` or a processor
    /// with a store. Windows must state their grace period, and a source with a time of its own how
    /// [late](Consumed::sort_within) its records can be. [`build`](Self::build) refuses whatever else can give a wrong
    /// result, and names the fix or the [`Risk`] to [`accept`](Self::accept).
    ///
    /// It also differs from [`like_kafka_streams`](Self::like_kafka_streams) in these details:
    ///
    /// - Null keys pass a repartition.
    /// - A versioned store keeps a tombstone with the timestamp of its newest version, so an older update cannot revive
    ///   the key.
    /// - `to` writes the result of `top_n` or `top_values` with the default serde of its type.
    /// - For `max_ahead`, a replay uses the time of its start. So does the test driver, unless you set
    ///   `initial_wall_clock_ms`. The simulator's wall clock starts at 1,700,000,000,000 ms.
    /// - A source logs the offset of a record that is more than a second ahead of its neighbours: as a warning if it is
    ///   in the future, and otherwise at the level `info`. An explicit `max_ahead` also compares `event_time` with the
    ///   Kafka timestamp.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let clicks = builder.stream::<String, i64>("clicks").group_by_key();
    /// let _ = clicks.windowed_by(TimeWindows::of(minutes(1)).grace(seconds(10))).count();
    /// assert!(builder.build().is_ok());
    /// let _ = clicks.windowed_by(TimeWindows::of(hours(1))).count();
    /// assert!(builder.build().unwrap_err().to_string().contains(".grace("));
    /// ```
    #[doc(alias = "new")]
    pub fn exact() -> Self {
        Self::exact_with_config(TopologyConfig::default())
    }

    /// Like [`exact`](Self::exact), with settings: optimizations, default stores, rolling upgrades.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let config = TopologyConfig { require_explicit_names: true, ..TopologyConfig::default() };
    /// let builder = StreamsBuilder::exact_with_config(config);
    /// let _ = builder.stream::<String, i64>("in").group_by_key().count();
    /// assert!(builder.build().is_err());
    /// ```
    pub fn exact_with_config(config: TopologyConfig) -> Self {
        let builder = Self::like_kafka_streams_with_config(config);
        builder.inner.borrow_mut().event_time.exact = true;
        builder.event_time(EventTime::ordered());
        builder
    }

    /// Accepts a risk for the whole topology, so that it causes neither an error nor a warning.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::topology::Risk;
    /// let builder = StreamsBuilder::exact();
    /// builder.event_time(EventTime::ordered().slack(seconds(5)));
    /// builder.stream::<String, i64>("in").to("out");
    /// assert!(builder.build().is_err());
    /// builder.accept(Risk::Slack);
    /// assert!(builder.build().is_ok());
    /// ```
    pub fn accept(&self, risk: Risk) {
        self.inner.borrow_mut().accepted.push(risk);
    }

    /// Wraps every operator, including DSL operators, for metrics, tracing or checks.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::engine::{Around, ProcessResult, TaskContext, WrappedRecord};
    /// use std::{
    ///     rc::Rc,
    ///     sync::{Arc, Mutex},
    /// };
    /// struct Tell {
    ///     operator: Arc<str>,
    ///     seen: Arc<Mutex<Vec<String>>>,
    /// }
    /// impl Around for Tell {
    ///     fn around(
    ///         &self,
    ///         _: &TaskContext,
    ///         record: &WrappedRecord<'_>,
    ///         process: &mut dyn FnMut() -> ProcessResult,
    ///     ) -> ProcessResult {
    ///         let value = record.value::<i64>().copied();
    ///         self.seen
    ///             .lock()
    ///             .unwrap()
    ///             .push(format!("{} {value:?}", self.operator));
    ///         process()
    ///     }
    /// }
    /// let seen = Arc::new(Mutex::new(Vec::new()));
    /// let builder = StreamsBuilder::exact();
    /// let shared = seen.clone();
    /// builder.wrap_processors(move |operator: &Arc<str>, _: &str| {
    ///     Some(Rc::new(Tell {
    ///         operator: operator.clone(),
    ///         seen: shared.clone(),
    ///     }) as Rc<dyn Around>)
    /// });
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .map_values_with(|n| n * 2, "twice")
    ///     .filter_with(|_, n| *n > 2, "big")
    ///     .to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 1i64)?;
    /// assert_eq!(*seen.lock().unwrap(), ["twice Some(1)", "big Some(2)"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias = "ProcessorWrapper")]
    pub fn wrap_processors(&self, wrapper: impl ProcessorWrapper + 'static) {
        self.inner.borrow_mut().wrapper = Some(Arc::new(wrapper));
    }

    /// Overrides the default serde of `T`. Operators use it if they neither specify a serde nor inherit one.
    ///
    /// Call it before the first source. An exact topology rejects it if an earlier operator has already taken another serde
    /// for `T`, or could not recognize the nulls of `T` without one.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// #[derive(Clone)]
    /// struct Upper;
    /// impl Serde<String> for Upper {
    ///     fn serialize(&self, text: &String, out: &mut Vec<u8>) -> Result<(), millstream_dsl::serde::SerdeError> {
    ///         StringSerde.serialize(&text.to_uppercase(), out)
    ///     }
    ///     fn deserialize(&self, bytes: &[u8]) -> Result<String, millstream_dsl::serde::SerdeError> {
    ///         StringSerde.deserialize(bytes)
    ///     }
    /// }
    /// builder.default_serde::<String>(Upper);
    /// builder.stream::<String, String>("in").to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), "x".to_owned())?;
    /// assert_eq!(driver.read::<String, String>("out")?, [("A".to_owned(), "X".to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn default_serde<T: 'static>(&self, serde: impl Serde<T> + 'static) {
        self.inner.borrow_mut().set_default_serde(Arc::new(serde));
    }

    /// Uses the [`DefaultSerde`] of `T` in operators that neither specify a serde nor inherit one.
    ///
    /// This call is needed only if `T` implements `DefaultSerde` by hand and no source reads `T`. The calls
    /// `stream::<K, V>("topic")`, `table::<K, V>("topic")` and `global_table::<K, V>("topic")` already register the
    /// serdes of `K` and `V` for groupings, joins and stores.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// #[derive(serde::Serialize, serde::Deserialize)]
    /// struct Invoice {
    ///     cents: i64,
    /// }
    /// impl DefaultSerde for Invoice {
    ///     fn default_serde() -> SharedSerde<Self> {
    ///         std::sync::Arc::new(json())
    ///     }
    /// }
    /// let builder = StreamsBuilder::exact();
    /// builder.use_serde_of::<Invoice>();
    /// builder.stream::<String, i64>("in").map_values(|cents| Invoice { cents: *cents }).to("invoices");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe("in", "a".to_owned(), 7i64)?;
    /// assert_eq!(driver.read::<String, String>("invoices")?, [("a".to_owned(), r#"{"cents":7}"#.to_owned())]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn use_serde_of<T: DefaultSerde>(&self) {
        self.inner.borrow_mut().register_default_serde::<T>();
    }

    /// Validates and returns the immutable topology.
    ///
    /// # Errors
    /// Reports all violations together, each with the operator's name.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, i64>("in").to("out");
    /// let topology = builder.build()?;
    /// assert_eq!(topology.subtopologies().len(), 1);
    /// builder.stream::<String, i64>("in").filter_with(|_, _| true, "not a name").to("out");
    /// assert!(builder.build().is_err());
    /// # Ok::<(), BuildError>(())
    /// ```
    pub fn build(&self) -> Result<Topology, BuildError> {
        self.inner.borrow_mut().build()
    }
}
