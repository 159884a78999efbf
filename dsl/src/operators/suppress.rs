//! `suppress`: buffers the updates of a table and forwards only the latest per key.
//!
//! An update is buffered until it is due. Time is measured by the operator's own *clock*, which follows the timestamps
//! that it receives. Later updates of the key replace the buffered one without restarting the wait. The emitted record
//! has the timestamp, headers, topic, partition and offset of the last update.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::{
    StoreKind,
    internal::{BufferTotals, Evicted, SuppressBuffer},
};

use crate::{
    engine::{
        Change, Held, KeyReuse, NodeFactory, ProcessError, ProcessErrorKind, ProcessResult, TableChildren,
        TableReceiver, TaskContext,
        backfill::{BackfillSwitch, SwitchPosition, TableRole},
        table_port,
        time::{Clock, HasTime, TimedOperator},
    },
    options::{Bounds, Suppressed, Until, WhenFull},
    ordered::IntoOrdered,
    serde::{SharedSerde, write_key},
    stream::factory,
    table::{
        KTable, encode,
        faults::{self, Failed},
        getter::{self, RowOf, ValueGetter, View},
        view::{Lineage, TableView},
    },
    topology::{
        Builder, EventTime, Hazard, Operator, Risk, Step, StoreBuilder, TopologyWriter,
        keys::{Content, KeyFormat},
        manifest::{Kind, ON_WINDOW_CLOSE, Setting, Settings},
        operator::{Span, Timing},
    },
};

const PREFIX: &str = "KTABLE-SUPPRESS-";

struct SuppressRule<K> {
    until: Until<K>,
    wait_ms: i64,
    bounds: Bounds,
}
impl<K> SuppressRule<K> {
    fn exceeds_bounds(&self, totals: BufferTotals) -> bool {
        totals.records > self.bounds.max_records || totals.bytes > self.bounds.max_bytes
    }
}

struct Serdes<K, V> {
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    reuse_key_bytes: KeyReuse,
}

#[derive(Default)]
struct Buffers {
    key: Vec<u8>,
    new: Vec<u8>,
    old: Vec<u8>,
}

struct Suppress<K, V> {
    node: Arc<str>,
    rule: Arc<SuppressRule<K>>,
    serdes: Arc<Serdes<K, V>>,
    buffer: Rc<SuppressBuffer>,
    children: TableChildren<K, V>,
    clock: Clock,
    /// The time of `clock` when the buffer last had no due updates left, or `i64::MIN` if a release was interrupted.
    released_at: Cell<i64>,
    /// The timestamp of a buffered update when the task was opened.
    stored_time: i64,
    /// Shows whether a backfill is passing through this operator; see `receive_change`.
    backfill_switch: Option<Rc<BackfillSwitch>>,
    buffers: RefCell<Buffers>,
}

impl<K: 'static, V: 'static> TableReceiver<K, V> for Suppress<K, V> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        // A backfill sends a table's existing rows to an operator that a deployment has added downstream. Those rows
        // have already passed through this buffer, so they do not wait again.
        if self
            .backfill_switch
            .as_ref()
            .is_some_and(|switch| switch.0.get() == SwitchPosition::OnPath)
        {
            return self.children.forward(cx, change);
        }
        self.clock.observe(change.timestamp);
        let mut buffers = self.buffers.take();
        let buffered = self.buffer_update(cx, &change, &mut buffers);
        self.buffers.replace(buffers);
        buffered
            .and_then(|()| self.release(cx))
            .or_else(|error| cx.operator_failed(error, change.timestamp, change.headers))
    }
}

impl<K: 'static, V: 'static> Suppress<K, V> {
    fn buffer_update(&self, cx: &TaskContext, change: &Change<'_, K, V>, buffers: &mut Buffers) -> ProcessResult {
        let reusable = change.key_bytes.filter(|_| self.serdes.reuse_key_bytes.applies(cx));
        let key = encode::key(&self.node, &self.serdes.key, change.key, reusable, &mut buffers.key)?;
        let new = encode::value(&self.node, &self.serdes.value, change.new, &mut buffers.new)?;
        let old = encode::value(&self.node, &self.serdes.value, change.old, &mut buffers.old)?;
        let context = cx.update_context(change.timestamp, change.headers);
        let buffered = match self.rule.until {
            Until::WindowCloses(end) => self.buffer.put_at_time_of_key(key, end(change.key), new, old, &context),
            Until::TimeLimit(_) => self.buffer.put(key, change.timestamp, new, old, &context),
        };
        buffered.map_err(|e| faults::store(&self.node, e))
    }

    /// Forwards the updates that are due or exceed the buffer's bounds.
    fn release(&self, cx: &TaskContext) -> ProcessResult {
        if !self.clock.is_scheduled() {
            self.emit_due(cx, &mut cx.inline_budget())?;
        }
        let read_totals = || self.buffer.totals().map_err(|e| faults::store(&self.node, e));
        let mut totals = read_totals()?;
        if (self.is_due() || self.clock.is_scheduled()) && self.rule.exceeds_bounds(totals) {
            self.emit_due(cx, &mut || {
                read_totals().is_ok_and(|totals| self.rule.exceeds_bounds(totals))
            })?;
            totals = read_totals()?;
        }
        if !self.rule.exceeds_bounds(totals) {
            return Ok(());
        }
        match self.rule.bounds.when_full {
            WhenFull::Emit => self.evict(cx, |_, totals| self.rule.exceeds_bounds(totals)),
            WhenFull::ShutDown => Err(self.buffer_full_error(totals)),
        }
    }
    #[cold]
    fn buffer_full_error(&self, totals: BufferTotals) -> Box<ProcessError> {
        let Bounds {
            max_records, max_bytes, ..
        } = self.rule.bounds;
        let limit = |limit: u64| match limit {
            u64::MAX => "unbounded".to_owned(),
            limit => format!("at most {limit}"),
        };
        ProcessError::new(
            ProcessErrorKind::BufferFull,
            &self.node,
            format!(
                "the buffer is full: {} records ({}), {} bytes ({})",
                totals.records,
                limit(max_records),
                totals.bytes,
                limit(max_bytes)
            ),
        )
    }
    fn evict(&self, cx: &TaskContext, should_continue: impl Fn(i64, BufferTotals) -> bool) -> ProcessResult {
        let result = self
            .buffer
            .evict_while(should_continue, |row| self.emit(cx, &row).map_err(Failed::Callback));
        result.map_err(|failed| failed.in_node(&self.node))
    }
    fn emit(&self, cx: &TaskContext, row: &Evicted<'_>) -> ProcessResult {
        if row.new.is_none() && matches!(self.rule.until, Until::WindowCloses(_)) {
            // This window was never emitted, so it needs no tombstone.
            return Ok(());
        }
        let key = encode::decode(&self.node, self.buffer.name(), &self.serdes.key, row.key)?;
        let read = |bytes: &[u8]| encode::decode(&self.node, self.buffer.name(), &self.serdes.value, bytes);
        let (new, old) = (row.new.map(read).transpose()?, row.old.map(read).transpose()?);
        let change = Change {
            key: &key,
            new: new.as_ref(),
            old: old.as_ref(),
            is_latest: true,
            timestamp: row.context.timestamp,
            headers: &row.context.headers,
            key_bytes: cx.passes_key_bytes(&self.serdes.key).then_some(row.key),
        };
        cx.with_buffered(row.context, row.key, || self.children.forward(cx, change))
    }
}

impl<K: 'static, V: 'static> TimedOperator for Suppress<K, V> {
    fn clock(&self) -> &Clock {
        &self.clock
    }
    fn stored_time(&self) -> (i64, i64) {
        (self.stored_time, self.stored_time)
    }
    fn is_due(&self) -> bool {
        self.released_at.get() < self.clock.now()
    }
    fn held(&self) -> Option<Held> {
        (self.buffer.totals().ok()?.records > 0).then_some(Held::SuppressedUpdates)
    }
    fn next_due(&self) -> i64 {
        // If the store cannot be read, the operator is due immediately, so that `emit_due` reports the error.
        self.buffer
            .earliest()
            .map_or(0, |time| time.saturating_add(self.rule.wait_ms))
    }
    fn emit_due(&self, cx: &TaskContext, has_time: HasTime<'_>) -> ProcessResult {
        let (due, should_continue) = (self.clock.now().saturating_sub(self.rule.wait_ms), Cell::new(true));
        let result = self.buffer.evict_while(
            |time, _| time <= due && should_continue.get(),
            |row| {
                self.emit(cx, &row)
                    .map(|()| should_continue.set(has_time()))
                    .map_err(Failed::Callback)
            },
        );
        self.released_at.set(if should_continue.get() {
            self.clock.now()
        } else {
            i64::MIN
        });
        result.map_err(|failed| failed.in_node(&self.node))
    }
}

/// Reads the table as seen downstream: a key with buffered updates still has its earlier value.
struct SuppressGetter<K, V> {
    node: Arc<str>,
    serdes: Arc<Serdes<K, V>>,
    buffer: Rc<SuppressBuffer>,
    parent: Rc<dyn ValueGetter<K, V>>,
    buffers: RefCell<Buffers>,
}
impl<K, V> ValueGetter<K, V> for SuppressGetter<K, V> {
    fn get(&self, cx: &TaskContext, key: &K, key_bytes: Option<&[u8]>) -> Result<RowOf<V>, Box<ProcessError>> {
        let mut buffers = self.buffers.borrow_mut();
        let Buffers { key: written, old, .. } = &mut *buffers;
        write_key(&*self.serdes.key, key, written).map_err(|e| faults::write("key", &self.node, e))?;
        let prior = self.buffer.prior(written, old);
        // `None` means that the key has no buffered update. Otherwise the flag says whether it had an earlier value.
        match prior.map_err(|e| faults::store(&self.node, e))? {
            None => self.parent.get(cx, key, key_bytes),
            Some(false) => Ok(None),
            // The timestamp is unknown, because the buffer does not keep that of the old value.
            Some(true) => match self.serdes.value.deserialize(old) {
                Ok(value) => Ok(Some((value, -1))),
                Err(error) => Err(faults::row::<V>(&self.node, self.buffer.name(), error)),
            },
        }
    }
}

struct SuppressView<K, V> {
    rule: Arc<SuppressRule<K>>,
    parent: KTable<K, V>,
    store: Arc<str>,
    serdes: Arc<Serdes<K, V>>,
    /// Whether a downstream operator depends on the old values.
    needs_old_values: Rc<Cell<bool>>,
}
impl<K: 'static, V: 'static> TableView<K, V> for SuppressView<K, V> {
    fn enable_old_values(&self, force: bool) -> bool {
        self.needs_old_values.update(|known| known || force);
        self.parent.view.enable_old_values(force)
    }
    fn lineage(&self) -> Lineage<K> {
        let mut lineage = self.parent.view.lineage();
        lineage.is_final |= matches!(self.rule.until, Until::WindowCloses(_));
        if let Some((_, retention_ms)) = &mut lineage.windows {
            *retention_ms = retention_ms.saturating_add(self.rule.wait_ms);
        }
        lineage
    }
    fn view(&self) -> Option<View<K, V>> {
        let View { factory, stores } = self.parent.view.view()?;
        let serdes = self.serdes.clone();
        let store = self.store.clone();
        let name = store.clone();
        Some(View {
            factory: Arc::new(move |scope| {
                Ok(Rc::new(SuppressGetter {
                    node: scope.name().clone(),
                    serdes: serdes.clone(),
                    buffer: getter::suppress(scope, &name)?,
                    parent: factory(scope)?,
                    buffers: RefCell::default(),
                }))
            }),
            stores: [store].into_iter().chain(stores).collect(),
        })
    }
}

impl<K: 'static, V: 'static> KTable<K, V> {
    /// Buffers updates and forwards only the latest one per key.
    ///
    /// Emit one final result per window:
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder
    ///     .stream::<String, i64>("in")
    ///     .group_by_key()
    ///     .windowed_by(TimeWindows::of(millis(10)).grace(seconds(0)))
    ///     .count()
    ///     .suppress(Suppressed::until_window_closes(BufferConfig::unbounded()))
    ///     .to_stream()
    ///     .map(|w, n| (w.key.clone(), n.unwrap_or(0)))
    ///     .to("finals");
    /// let driver = TopologyTestDriver::new(&builder.build()?)?;
    /// for time in [1, 5, 12] {
    ///     driver.pipe_at("in", "a".to_owned(), 1i64, time)?;
    /// }
    /// assert_eq!(driver.read::<String, i64>("finals")?, [("a".to_owned(), 2)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// Waiting for a window to close requires windowed keys:
    ///
    /// ```compile_fail,E0308
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let table = StreamsBuilder::exact().table::<String, i64>("in");
    /// table.suppress(Suppressed::until_window_closes(BufferConfig::unbounded()));
    /// ```
    ///
    /// It also requires a strict buffer, because results emitted early would not be final:
    ///
    /// ```compile_fail,E0308
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let stream = StreamsBuilder::exact().stream::<String, i64>("in");
    /// let counts = stream.group_by_key().windowed_by(TimeWindows::of(millis(10)).grace(seconds(0))).count();
    /// counts.suppress(Suppressed::until_window_closes(BufferConfig::max_records(10)));
    /// ```
    #[must_use]
    #[track_caller]
    pub fn suppress(&self, suppressed: Suppressed<K>) -> Self {
        let mut builder = self.builder.borrow_mut();
        let (name, store) = operator_and_store_names(&mut builder, suppressed.name.as_ref());
        if self.view.is_versioned() {
            builder.violation(
                &name,
                "a versioned table (one with history), or a table derived from one, cannot be suppressed",
            );
        }
        let wait_ms = match suppressed.until {
            Until::TimeLimit(wait_ms) => wait_ms,
            Until::WindowCloses(_) => builder.window_grace_ms(self.node).unwrap_or_else(|| {
                let message = "suppression until the window closes requires an upstream windowed aggregation";
                builder.violation(&name, message);
                0
            }),
        };
        let key = builder.resolve_serde(&name, None, self.key_serde.as_ref());
        let value = builder.resolve_serde(&name, None, self.value_serde.as_ref());
        let serdes = Arc::new(Serdes {
            reuse_key_bytes: KeyReuse::of(&key, self.key_serde.is_some()),
            key,
            value,
        });
        if suppressed.bounds.when_full == WhenFull::Emit {
            let text =
                "which updates a full buffer emits early depends on the partitions; add `.shut_down_when_full()`";
            builder
                .hazards
                .push(Hazard::if_exact(&name, text).unless_accepted(Risk::IntermediateResults));
        }
        // Lookups must see a key's value from before its buffered updates. That is the old value of the first update.
        self.view.enable_old_values(true);
        let rule = Arc::new(SuppressRule {
            until: suppressed.until,
            wait_ms,
            bounds: suppressed.bounds,
        });
        let needs_old_values = Rc::new(Cell::new(false));
        let view = SuppressView {
            rule: rule.clone(),
            needs_old_values: needs_old_values.clone(),
            parent: self.clone(),
            store: store.clone(),
            serdes: serdes.clone(),
        };
        let write = move |name: &Arc<str>, parents: &[Arc<str>], writer: &mut TopologyWriter| {
            warn_of_retractions(writer, name, needs_old_values.get());
            let keys = KeyFormat::of(&serdes.key, &serdes.value, Content::Updates);
            let built = store_builder(&store, &rule).with_keys(keys);
            let built = built.with_encodings(&serdes.key, &serdes.value);
            let factory = suppress_factory(store.clone(), rule.clone(), serdes.clone());
            writer.add_processor(name, parents, declare(store.clone(), &rule), factory);
            writer.add_store(built, std::slice::from_ref(name));
        };
        let node = builder.add(&[self.node], name.clone(), Step::Other, write);
        // Kafka Streams treats the table as its own source, and so does not require co-partitioning for downstream
        // joins.
        if !self.sources.contains(&self.name) {
            let real = self.sources.iter().cloned().collect();
            builder.source_aliases.insert(self.name.clone(), real);
        }
        Self {
            node,
            name,
            sources: Arc::new([self.name.clone()].into_set()),
            queryable: None,
            view: Rc::new(view),
            ..self.clone()
        }
    }
}

fn declare<K>(store: Arc<str>, rule: &SuppressRule<K>) -> Operator {
    let (span, grace_ms) = match rule.until {
        Until::TimeLimit(_) => (Span::Fixed(rule.wait_ms), 0),
        // The windows upstream decide what is late.
        Until::WindowCloses(_) => (Span::UpstreamWindows, i64::MAX),
    };
    let holds = true;
    Operator::suppress(Timing {
        store,
        span,
        grace_ms,
        states_grace: false,
        holds,
        backdates_ms: 0,
        shape: Default::default(),
    })
}

fn warn_of_retractions(writer: &mut TopologyWriter, name: &Arc<str>, needs_old_values: bool) {
    if needs_old_values && writer.event_time == EventTime::default() {
        let text = format!(
            "as in Kafka Streams, {name} forwards the old value of the last suppressed update, so an aggregation or join \
             downstream retracts a value that it never received; add `builder.event_time(EventTime::ordered());`"
        );
        writer.hazards.push(Hazard::new(name, text));
    }
}

#[track_caller]
fn suppress_factory<K: 'static, V: 'static>(
    store: Arc<str>,
    rule: Arc<SuppressRule<K>>,
    serdes: Arc<Serdes<K, V>>,
) -> Arc<dyn NodeFactory> {
    factory(move |scope| {
        let buffer = getter::suppress(scope, &store)?;
        // Kafka Streams forwards the old value of the last update, which no operator downstream has seen. With
        // `EventTime` settings, forward the value from before the first buffered update instead.
        if scope.context().time.has_event_time_settings.get() {
            buffer.evict_prior_values();
        }
        match rule.until {
            Until::WindowCloses(_) => scope.set_table_role(TableRole::Final),
            Until::TimeLimit(_) => {
                let is_empty = buffer.totals().map_err(|e| faults::store(scope.name(), e))?.records == 0;
                scope.set_table_role(TableRole::Holding {
                    buffer: store.clone(),
                    is_empty,
                });
            }
        }
        let logged = buffer.clone();
        let node = scope.name().clone();
        scope.on_flush(move |_| logged.log_changes().map_err(|e| faults::store(&node, e)));
        let operator = Suppress {
            node: scope.name().clone(),
            rule: rule.clone(),
            serdes: serdes.clone(),
            stored_time: buffer.last_timestamp().map_err(|e| faults::store(scope.name(), e))?,
            buffer,
            children: scope.table_children()?,
            clock: Clock::default(),
            backfill_switch: scope.switch(),
            released_at: Cell::new(-1),
            buffers: RefCell::default(),
        };
        Ok(table_port(scope.on_time(operator)))
    })
}

/// As in Kafka Streams, a given name does not advance the name counter.
#[track_caller]
fn operator_and_store_names(builder: &mut Builder, given_name: Option<&Arc<str>>) -> (Arc<str>, Arc<str>) {
    match given_name {
        Some(name) => {
            builder.check_name(name);
            (name.clone(), format!("{name}-store").into())
        }
        None => (builder.new_processor_name(PREFIX), builder.new_store_name(PREFIX)),
    }
}

fn store_builder<K>(name: &Arc<str>, rule: &SuppressRule<K>) -> StoreBuilder {
    let (bounds, settings) = (&rule.bounds, Settings::of(Kind::Suppression));
    let settings = match rule.until {
        Until::WindowCloses(_) => settings.with(Setting::Emit, ON_WINDOW_CLOSE),
        Until::TimeLimit(ms) => settings
            .with(Setting::Emit, "after a time limit")
            .with_ms(Setting::Delay, ms),
    };
    let mut store = StoreBuilder::persistent(name.clone(), StoreKind::Suppress, settings);
    store.spec.logging = bounds.logging;
    store.topic_config.clone_from(&bounds.topic_config);
    store
}
