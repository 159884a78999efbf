//! Stream-table joins with a grace period. Stream records are buffered, so that late rows of the versioned table still
//! match.
//!
//! A record is buffered until stream time has advanced by the grace period. A record that is already older than the
//! grace period when it arrives is joined immediately.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::{
    StoreKind,
    internal::{RecordBuffer, Waited},
};

use crate::{
    engine::{
        DropReason, Held, KeyReuse, NodeScope, ProcessError, ProcessErrorKind, ProcessResult, Receiver, Record,
        TaskContext,
        following::DELAYED,
        receiver::handle_downstream_error,
        time::{Clock, HasTime, TimedOperator},
    },
    serde::{SerdeError, SharedSerde, write},
    table::{
        encode,
        faults::{self, Failed},
        getter,
    },
    topology::{
        KeyRoute, StoreBuilder, TopologyWriter,
        keys::{Content, KeyCodec, KeyFormat},
        manifest::{self, Setting, Settings},
        operator::{Span, Timing},
    },
};

use super::row_join::{RowJoin, SameKey};

pub(super) struct GraceBuffer<K, V> {
    store: Arc<str>,
    grace_ms: i64,
    key: SharedSerde<K>,
    value: SharedSerde<V>,
    reuse_key_bytes: KeyReuse,
}
impl<K: 'static, V: 'static> GraceBuffer<K, V> {
    /// `is_same_serde` says whether the key bytes of the join's input were serialized by `key`.
    pub(super) fn new(
        join: &str,
        grace_ms: i64,
        key: SharedSerde<K>,
        value: SharedSerde<V>,
        is_same_serde: bool,
    ) -> Self {
        Self {
            store: format!("{join}-Buffer").into(),
            grace_ms,
            reuse_key_bytes: KeyReuse::of(&key, is_same_serde),
            key,
            value,
        }
    }

    pub(super) fn timing(&self) -> Timing {
        Timing {
            store: self.store.clone(),
            span: Span::Fixed(self.grace_ms),
            grace_ms: self.grace_ms,
            states_grace: true,
            holds: true,
            backdates_ms: 0,
            shape: Default::default(),
        }
    }
    /// Adds the buffer, and checks that the history retention of the `tables` stores covers the grace period.
    pub(super) fn write(&self, join: &Arc<str>, tables: &[Arc<str>], writer: &mut TopologyWriter) {
        let settings = Settings::of(manifest::Kind::JoinBuffer).with_ms(Setting::Delay, self.grace_ms);
        let keys = KeyFormat {
            codec: Arc::new(BufferedKeys(self.key.clone())),
            content: Content::Table,
            value: None,
        };
        let store = StoreBuilder::persistent(self.store.clone(), StoreKind::RecordBuffer, settings);
        let store = store.with_encodings(&self.key, &self.value);
        writer.add_store(store.with_keys(keys), std::slice::from_ref(join));
        for table in tables {
            let kind = writer.stores.iter().find(|s| s.spec.name == *table);
            match kind.map(|store| &store.spec.kind) {
                Some(StoreKind::Versioned {
                    history_retention_ms, ..
                }) if self.grace_ms <= *history_retention_ms => {}
                Some(StoreKind::Versioned { .. }) => writer.invalid_argument(
                    join,
                    format!("the history of {table} must be kept for at least as long as the grace of the join"),
                ),
                _ => writer.invalid_argument(
                    join,
                    format!("a join with a grace period needs history, which {table} does not keep: make it versioned"),
                ),
            }
        }
    }
    pub(super) fn open<VT, VR>(
        self: &Arc<Self>,
        scope: &NodeScope<'_>,
        join: RowJoin<K, V, VT, VR, SameKey<K, VT>>,
    ) -> Result<GraceJoin<K, V, VT, VR>, Box<ProcessError>> {
        Ok(GraceJoin {
            join,
            buffer: getter::record_buffer(scope, &self.store)?,
            grace_buffer: self.clone(),
            clock: Clock::default(),
            released_at: Cell::new(-1),
            buffers: RefCell::default(),
        })
    }
}

/// The key codec of the buffer. Rows are never looked up by key, so their keys need no migration to a new encoding.
struct BufferedKeys<K>(SharedSerde<K>);

impl<K: 'static> KeyCodec for BufferedKeys<K> {
    fn is_unique(&self) -> bool {
        true
    }
    fn canonical(&self, stored: &[u8]) -> Result<Vec<u8>, SerdeError> {
        Ok(stored.to_vec())
    }
    fn partition_key(&self, stored: &[u8], route: Option<&KeyRoute>) -> Result<Option<Vec<u8>>, SerdeError> {
        let key = RecordBuffer::key_in(stored).ok_or_else(|| SerdeError::new("too short for a buffered record"))?;
        self.0.partition_key(key, route)
    }
}

pub(super) struct GraceJoin<K, V, VT, VR> {
    join: RowJoin<K, V, VT, VR, SameKey<K, VT>>,
    grace_buffer: Arc<GraceBuffer<K, V>>,
    buffer: Rc<RecordBuffer>,
    clock: Clock,
    /// The time of `clock` when the buffer last had no due records left, or `i64::MIN` if a release was interrupted.
    released_at: Cell<i64>,
    buffers: RefCell<(Vec<u8>, Vec<u8>)>,
}

impl<K, V, VT, VR> Receiver<K, V> for GraceJoin<K, V, VT, VR> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        self.buffer_or_join(cx, &record)
            .or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }
}

impl<K, V, VT, VR> GraceJoin<K, V, VT, VR> {
    fn buffer_or_join(&self, cx: &TaskContext, record: &Record<'_, K, V>) -> ProcessResult {
        let null_key = self.grace_buffer.key.is_null(record.key);
        if self.grace_buffer.value.is_null(record.value) || (null_key && !self.join.is_left_join) {
            cx.drop_record(&self.join.node, DropReason::Null);
            return Ok(());
        }
        if null_key {
            // The buffer of Kafka Streams also rejects such a record.
            let message = "a record without a key cannot wait for a table";
            let error = ProcessError::new(ProcessErrorKind::NullKey, &self.join.node, message);
            return Err(error);
        }
        let is_late = record.timestamp < self.due_up_to() || cx.is_released(&self.grace_buffer.store, record.timestamp);
        if is_late || !self.buffer_record(cx, record)? {
            return self.join.join_record(cx, record);
        }
        self.clock.observe(record.timestamp);
        if self.clock.is_scheduled() {
            return Ok(());
        }
        self.release(|row| self.emit(cx, row), &mut cx.inline_budget())
    }
    fn due_up_to(&self) -> i64 {
        self.clock.now().saturating_sub(self.grace_buffer.grace_ms)
    }
    fn release(&self, emit: impl Fn(&Waited<'_>) -> ProcessResult, has_time: HasTime<'_>) -> ProcessResult {
        let released = self.buffer.release_until(self.due_up_to(), |row| {
            emit(&row).map(|()| has_time()).map_err(Failed::Callback)
        });
        let is_complete = released.map_err(|failed| failed.in_node(&self.join.node))?;
        self.released_at
            .set(if is_complete { self.clock.now() } else { i64::MIN });
        Ok(())
    }
    fn buffer_record(&self, cx: &TaskContext, record: &Record<'_, K, V>) -> Result<bool, Box<ProcessError>> {
        let (node, plan) = (&self.join.node, &*self.grace_buffer);
        let mut buffers = self.buffers.borrow_mut();
        let (key_buffer, value_buffer) = &mut *buffers;
        let reusable = record.key_bytes.filter(|_| plan.reuse_key_bytes.applies(cx));
        let key = encode::key(node, &plan.key, record.key, reusable, key_buffer)?;
        write(&*plan.value, record.value, value_buffer).map_err(|e| faults::write("value", node, e))?;
        let context = cx.update_context(record.timestamp, record.headers);
        // Passing `i64::MAX` disables the buffer's own check for late records. `self.clock` has already decided that
        // this record must wait. The buffer's time could disagree, because only the clock can be advanced or rewound.
        self.buffer
            .put(key, value_buffer, &context, i64::MAX)
            .map_err(|e| faults::store(node, e))
    }
    fn emit(&self, cx: &TaskContext, row: &Waited<'_>) -> ProcessResult {
        let (node, plan) = (&self.join.node, &*self.grace_buffer);
        let key = encode::decode(node, self.buffer.name(), &plan.key, row.key)?;
        let value = encode::decode(node, self.buffer.name(), &plan.value, row.value)?;
        let record = Record {
            key_bytes: cx.passes_key_bytes(&plan.key).then_some(row.key),
            ..Record::new(&key, &value, row.context.timestamp, &row.context.headers)
        };
        let join = || cx.with_distance(DELAYED, || self.join.join_record(cx, &record));
        cx.with_buffered(row.context, row.key, join)
    }
}

impl<K, V, VT, VR> TimedOperator for GraceJoin<K, V, VT, VR> {
    fn clock(&self) -> &Clock {
        &self.clock
    }
    fn stored_time(&self) -> (i64, i64) {
        (self.buffer.observed_time(), self.buffer.observed_time())
    }
    fn is_due(&self) -> bool {
        self.released_at.get() < self.clock.now()
    }
    fn held(&self) -> Option<Held> {
        (self.buffer.earliest().ok()? < i64::MAX).then_some(Held::RecordsInJoinGrace)
    }
    fn next_due(&self) -> i64 {
        // If the store cannot be read, the join is due immediately, so that `emit_due` reports the error.
        self.buffer
            .earliest()
            .map_or(0, |time| time.saturating_add(self.grace_buffer.grace_ms))
    }
    fn emit_due(&self, cx: &TaskContext, has_time: HasTime<'_>) -> ProcessResult {
        let emit = |row: &Waited<'_>| {
            let (timestamp, headers) = (row.context.timestamp, &row.context.headers);
            cx.with_buffered(row.context, row.key, || {
                let result = self
                    .emit(cx, row)
                    .or_else(|error| cx.operator_failed(error, timestamp, headers));
                result.or_else(|error| handle_downstream_error(cx, error, timestamp, headers))
            })
        };
        self.release(emit, has_time)
    }
}
