//! Global tables that keep every version of their rows: `StreamsBuilder::versioned_global_table`.
//!
//! The time at which a version takes effect depends only on its record, so every instance and every run agree on it.
//! The store is loaded from the topic at every start, because a new lead time or timestamp extractor changes those
//! times.
use std::{rc::Rc, sync::Arc, time::Duration};

use millstream_state::{Headers, StoreBackend, StoreKind};

use super::table_source::TopicTable;
use crate::{
    engine::{
        DropReason, NodeScope, ProcessError, ProcessResult, RawRecord, SourceFactory, SourcePort, TaskContext,
        warnings::is_in_seconds,
    },
    options::Materialized,
    stream::{Consumed, StreamsBuilder, TimestampExtractor, max_ahead::time_in_seconds},
    table::GlobalKTable,
    topology::CallSite,
    window::whole_millis,
};

/// Used as the history retention and segment interval, so that nothing expires. It also caps a version's effective
/// time.
const FOREVER_MS: i64 = i64::MAX / 4;
/// With a shorter lead time, an instance would have to request the topic's end offsets more than ten times a second.
const MIN_LEAD_TIME: Duration = Duration::from_secs(1);

impl StreamsBuilder {
    /// Reads a topic into a global table that keeps every version in memory. Joins use the version that was in force at
    /// the record's timestamp, so reprocessing and replays give the results of the live run.
    ///
    /// A version takes effect `lead_time` (at least 1 s) after its Kafka timestamp, or at its
    /// [`event_time`](Consumed::event_time) if that is later. The lead time lets all instances read the version before
    /// it applies. A stream record waits if a version for its timestamp may still be unread. A tombstone also withdraws
    /// the versions of its key that would take effect after it.
    ///
    /// The topic needs `cleanup.policy=delete`, `retention.ms=-1` and `message.timestamp.type=LogAppendTime`, and the
    /// clock of an instance must not be ahead of the brokers' by half the lead time.
    ///
    /// - To postpone a scheduled version, delete the key, and write the current and the new version again.
    /// - Each instance requests the end offsets ten times per lead time. Once it has read up to those requested at time
    ///   T, it joins records up to T plus half the lead time. If a processor moves a timestamp further ahead, the join
    ///   fails the record: repartition before the join.
    /// - Only joins wait. A processor that reads the store sees what has been loaded, so an exact topology rejects
    ///   that.
    /// - A deployment can replace a `global_table` with this table, and back. Generated names stay the same, and the
    ///   global stores are reloaded. Versions that compaction has removed are lost.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let limits = builder.versioned_global_table::<String, i64>("limits", seconds(5));
    /// let payments = builder.stream::<String, i64>("payments");
    /// payments.join_global(&limits, |_, _| "card".to_owned(), |_, limit| *limit).to("out");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// driver.pipe_at("limits", "card".to_owned(), Some(100i64), 0)?;
    /// driver.pipe_at("limits", "card".to_owned(), Some(200i64), 60_000)?;
    /// driver.pipe_at("payments", "a".to_owned(), 1i64, 65_000)?;
    /// driver.pipe_at("payments", "b".to_owned(), 1i64, 64_999)?;
    /// assert_eq!(driver.read::<String, i64>("out")?, [("a".to_owned(), 200), ("b".to_owned(), 100)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    pub fn versioned_global_table<K: 'static, V: 'static>(
        &self,
        consumed: impl Into<Consumed<K, V>>,
        lead_time: Duration,
    ) -> GlobalKTable<K, V> {
        self.versioned_global_table_with(consumed, lead_time, Materialized::new())
    }

    /// Like [`versioned_global_table`](Self::versioned_global_table), with a name and serdes for the store.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let limits = builder.versioned_global_table_with::<String, i64>("in", seconds(5), Materialized::named("limits"));
    /// assert_eq!(limits.queryable_store_name(), Some("limits"));
    /// ```
    #[track_caller]
    pub fn versioned_global_table_with<K: 'static, V: 'static>(
        &self,
        consumed: impl Into<Consumed<K, V>>,
        lead_time: Duration,
        materialized: impl Into<Materialized<K, V>>,
    ) -> GlobalKTable<K, V> {
        let materialized = materialized.into().caching(false).logging(false);
        let (mut consumed, lead_ms) = (consumed.into(), whole_millis(lead_time));
        consumed.is_global = true;
        // `EffectiveTimeSource` passes them to the handler itself.
        consumed.routes_extractor_panics = Some(false);
        let mut builder = self.inner.borrow_mut();
        let mut table = TopicTable::new(&mut builder, &consumed, &materialized);
        if lead_time < MIN_LEAD_TIME {
            builder.invalid_argument(&table.name, "the lead time must be at least one second");
        }
        if matches!(
            consumed.extractor,
            TimestampExtractor::WallClock | TimestampExtractor::PartitionTime
        ) {
            let message = "the time of a version must come from its own record: use Consumed::event_time";
            builder.invalid_argument(&table.name, message);
        }
        let store = &mut table.planned.store;
        let is_persistent = !store.default_backend && store.spec.backend == StoreBackend::Persistent;
        if is_persistent || !matches!(store.spec.kind, StoreKind::KeyValue { .. }) {
            let message = "a versioned global table keeps all versions in memory: set only a name and serdes";
            builder.invalid_argument(&table.name, message);
        }
        store.spec.kind = StoreKind::Versioned {
            history_retention_ms: FOREVER_MS,
            segment_interval_ms: FOREVER_MS,
        };
        (store.spec.backend, store.default_backend) = (StoreBackend::InMemory, false);
        (store.lead_ms, table.planned.plan.versioned) = (Some(lead_ms), true);
        let inner = table.make_source;
        table.make_source = Arc::new(EffectiveTimeSource {
            inner: (inner, table.store.clone()),
            lead_ms,
            source: (table.source.clone(), CallSite::caller()),
        });
        table.into_global(&mut builder, &consumed, &materialized)
    }
}

/// A source, or its factory with the name of the store, that gives each record the time at which it takes effect.
struct EffectiveTimeSource<S> {
    inner: S,
    lead_ms: i64,
    /// The name of the source, and where it was defined.
    source: (Arc<str>, CallSite),
}

impl SourceFactory for EffectiveTimeSource<(Arc<dyn SourceFactory>, Arc<str>)> {
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<Rc<dyn SourcePort>, Box<ProcessError>> {
        scope.context().versions.are_used.set(true);
        let (factory, store) = &self.inner;
        if let Some(store) = scope.context().state().versioned(store) {
            store.withdraw_later_versions();
        }
        Ok(Rc::new(EffectiveTimeSource {
            inner: factory.instantiate(scope)?,
            lead_ms: self.lead_ms,
            source: self.source.clone(),
        }))
    }

    fn errors(&self) -> Option<&crate::engine::SourceErrors> {
        self.inner.0.errors()
    }
}

impl SourcePort for EffectiveTimeSource<Rc<dyn SourcePort>> {
    /// Returns the time at which the version was written. If inputs were ordered by effective time, a version that is
    /// scheduled for the future would block the next one.
    fn extract_timestamp(&self, cx: &TaskContext, raw: &RawRecord<'_>, _: i64) -> Result<i64, Box<ProcessError>> {
        match raw.timestamp {
            ..0 => self.inner.extract_timestamp(cx, raw, -1),
            append_time => Ok(append_time),
        }
    }

    fn can_read(&self, cx: &TaskContext, raw: &RawRecord<'_>) -> bool {
        self.inner.can_read(cx, raw)
    }

    fn process(&self, cx: &TaskContext, raw: &RawRecord<'_>, _: i64, headers: &Headers) -> ProcessResult {
        let event_time = match self.inner.extract_timestamp(cx, raw, -1) {
            Ok(event_time) => event_time,
            Err(error) => return cx.deserialization_failed(error, raw, headers),
        };
        // A version that is scheduled for later would take effect immediately.
        if cx.exact_rules.is_exact && is_in_seconds(event_time, raw.timestamp) {
            let (name, site) = &self.source;
            return cx.deserialization_failed(time_in_seconds(name, *site, event_time), raw, headers);
        }
        let earliest = match raw.timestamp {
            ..0 => -1,
            append_time => append_time.saturating_add(self.lead_ms),
        };
        let effective = event_time.max(earliest).min(FOREVER_MS - 1);
        if let Some(until) = cx
            .versions
            .complete_until()
            .filter(|until| (0..=*until).contains(&effective))
        {
            if cx.exact_rules.is_exact {
                cx.count_dropped_as(DropReason::Late);
            }
            tracing::warn!(
                topic = cx.topic().as_deref(),
                partition = cx.partition(),
                offset = raw.offset,
                late_ms = until - effective,
                "a version arrived too late, so records may have been joined without it and a replay may differ; set \
                 message.timestamp.type=LogAppendTime on the topic, synchronize the clocks, or raise the lead time"
            );
        }
        self.inner.process(cx, raw, effective, headers)
    }
}
