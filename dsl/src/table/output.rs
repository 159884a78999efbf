//! Writes a table's updates to its store, if any, and forwards them immediately or when the cache is flushed.
//!
//! An operator may *omit* a tombstone if it knows of no row to delete. Downstream operators are still notified,
//! because under at-least-once they may hold the row from a run that crashed; see `TableReceiver::receive_omitted`.
use std::{
    cell::{Cell, OnceCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::{
    StateError,
    internal::{
        Admission, CachedUpdate, KeyValueStore, RecordContext, Refresh, RowOrder, SessionStore, StoreIndex,
        UpdateContext, WindowStore,
    },
};

use crate::{
    engine::{
        Change, DropReason, KeyReuse, NodeScope, ProcessError, ProcessResult, TableChildren, TaskContext,
        deadlines::Expiry,
    },
    serde::{Serde, SerdeError, SessionWindowedSerde, SharedSerde, read_into},
    window::{Emission, EmitStrategy, SharedWindows, Window, Windowed},
};

use super::{
    decoded::DecodedAggregates,
    encode, faults, getter,
    store::{PutOutcome, TableStore},
};

/// Decodes a key that is flushed from a cache. Also returns the key bytes if a sink may reuse them.
type DecodeKey<K> = Box<dyn for<'a> Fn(&'a [u8]) -> Result<(K, Option<&'a [u8]>), SerdeError>>;

/// Forwards a table's updates downstream, including those flushed from its cache.
pub(crate) struct Forwarder<K, V> {
    pub(crate) node: Arc<str>,
    pub(super) store: Arc<str>,
    pub(crate) children: TableChildren<K, V>,
    pub(crate) send_old: bool,
    value: SharedSerde<V>,
    decode_key: DecodeKey<K>,
    /// Whether flushed updates have no headers. True for a header-aware session store, whose rows carry no headers.
    without_headers: bool,
    /// For sessions: returns the timestamp of an update, which is the end of its window.
    timestamp_of_key: Option<fn(&K) -> i64>,
    /// The decoded aggregates, set by `keep_decoded`. Once they are set, the aggregation must use them in every update.
    decoded: OnceCell<DecodedAggregates<V>>,
}

type FlushTo<'a> = &'a mut dyn FnMut(CachedUpdate<'_>) -> Result<(), StateError>;

/// A store whose updates may wait in a record cache.
pub(crate) trait Cached {
    fn cache_is_full(&self) -> bool;
    fn flush_refreshed(&self, refresh: Option<Refresh<'_>>, f: FlushTo<'_>) -> Result<(), StateError>;
}
macro_rules! cached {
    ($($store:ty),*) => {$(
        impl Cached for $store {
            fn cache_is_full(&self) -> bool {
                self.cache_is_full()
            }
            fn flush_refreshed(&self, refresh: Option<Refresh<'_>>, f: FlushTo<'_>) -> Result<(), StateError> {
                self.flush_refreshed(refresh, f)
            }
        }
    )*};
}
cached!(TableStore, KeyValueStore, WindowStore, SessionStore);

impl<K, V: 'static> Forwarder<K, V> {
    /// Flushes the whole record cache if an update has filled it, even if the current record has more keys to update.
    #[inline]
    pub(crate) fn flush_cache_if_full(&self, cx: &TaskContext, store: &impl Cached) -> ProcessResult {
        if !store.cache_is_full() {
            return Ok(());
        }
        self.flush(cx, store)
    }

    /// Forwards an update that was just written to `rows` under the bytes `key`, unless the store has rejected it or
    /// the record cache will forward it later.
    #[inline(always)]
    pub(crate) fn forward_stored(
        &self,
        cx: &TaskContext,
        rows: &Rows<K, V>,
        (key, put_outcome): (&[u8], PutOutcome),
        change: Change<'_, K, V>,
    ) -> ProcessResult {
        if rows.store.is_cached() || put_outcome == PutOutcome::Rejected {
            return self.flush_cache_if_full(cx, &rows.store);
        }
        let change = Change {
            key_bytes: rows.forwards_key_bytes.then_some(key),
            is_latest: put_outcome == PutOutcome::Newest,
            ..change
        };
        self.children.forward(cx, change)
    }

    /// Forwards the result of a windowed aggregation, without key bytes.
    pub(crate) fn forward_result(
        &self,
        cx: &TaskContext,
        headers: &millstream_state::Headers,
        key: &K,
        (new, old): (Option<&V>, Option<&V>),
        timestamp: i64,
    ) -> ProcessResult {
        let change = Change {
            key,
            new,
            old,
            is_latest: true,
            timestamp,
            headers,
            key_bytes: None,
        };
        self.children.forward(cx, change)
    }

    /// Keeps the values in the record cache of this store decoded, if that is safe.
    pub(crate) fn keep_decoded(&self, scope: &NodeScope<'_>, store: StoreIndex) {
        if let Some(decoded) = DecodedAggregates::open(scope, store, &self.value) {
            self.decoded.get_or_init(|| decoded);
        }
    }

    /// Returns the decoded aggregates, if they are kept. Fails if an aggregate was lost when an earlier record failed.
    #[inline]
    pub(crate) fn decoded(&self) -> Result<Option<&DecodedAggregates<V>>, Box<ProcessError>> {
        self.decoded
            .get()
            .map(|decoded| decoded.check().map(|()| decoded))
            .transpose()
    }

    /// Forwards one update from the cache, in the context of the record that made it.
    pub(super) fn forward_cached(
        &self,
        cx: &TaskContext,
        update: &CachedUpdate<'_>,
        decoded: Option<V>,
    ) -> ProcessResult {
        if !update.kept {
            cx.drop_record(&self.node, DropReason::Late);
        }
        let is_omitted = update.new.is_none() && update.old.is_none();
        if (is_omitted && !cx.defers_deletions()) || matches!(self.children, TableChildren::None) {
            return Ok(());
        }
        let (key, key_bytes) =
            (self.decode_key)(update.key).map_err(|e| faults::row::<K>(&self.node, &self.store, e))?;
        let decode = |row: Option<(&[u8], i64)>| {
            row.map(|(bytes, _)| encode::decode(&self.node, &self.store, &self.value, bytes))
                .transpose()
        };
        let new = if decoded.is_some() {
            decoded
        } else {
            decode(update.new)?
        };
        let old = if self.send_old { decode(update.old)? } else { None };
        let timestamp = match self.timestamp_of_key {
            Some(timestamp_of_key) => timestamp_of_key(&key),
            None => update.new.map_or(update.context.timestamp, |(_, timestamp)| timestamp),
        };
        let bytes = update.new.filter(|_| self.value.is_json()).map(|(bytes, _)| bytes);
        let _json_guard = cx.encoded.remember(new.as_ref().zip(bytes));
        let change = Change {
            key: &key,
            new: new.as_ref(),
            old: old.as_ref(),
            is_latest: true,
            timestamp,
            headers: if self.without_headers {
                cx.no_headers()
            } else {
                &update.context.headers
            },
            key_bytes,
        };
        cx.with_context(update.context, || match is_omitted {
            true => self.children.omit(cx, change),
            false => self.children.forward(cx, change),
        })
    }

    /// Deletes a row whose TTL has passed. The deletion bypasses the record cache, so that downstream operators receive
    /// it before the record that has advanced the time.
    fn expire(&self, cx: &TaskContext, store: &KeyValueStore, key: &[u8], time: i64) -> ProcessResult {
        if store.is_waiting(key) {
            // The row's latest value is still in the cache. It must be forwarded before the deletion retracts it.
            self.flush(cx, store)?;
        }
        let (store_error, mut value) = (|error| faults::store(&self.node, error), Vec::new());
        let old = store
            .get(key, &mut value)
            .map_err(store_error)?
            .map(|timestamp| (value.as_slice(), timestamp));
        store.delete_uncached(key, time).map_err(store_error)?;
        if crate::engine::mutants::is_injected("ExpiryNotForwarded") {
            return Ok(());
        }
        let context = &cx.update_context(time, cx.no_headers()).to_record_context();
        let update = CachedUpdate {
            key,
            new: None,
            old,
            context,
            kept: true,
        };
        cx.with_distance(crate::engine::following::DELAYED, || {
            self.forward_cached(cx, &update, None)
        })
    }

    /// Flushes a cache. The callbacks must return a `StateError`, so they leave their `ProcessError` in `failed`.
    fn flush(&self, cx: &TaskContext, store: &impl Cached) -> ProcessResult {
        let (failed, value, large_update_context) = (Cell::new(None), Cell::new(None), Cell::new(None));
        let fail = |error: Box<ProcessError>| {
            let text = error.to_string();
            failed.set(Some(error));
            StateError::Changelog(text)
        };
        let decoded = self.decoded()?;
        let mut refresh = decoded.map(|decoded| {
            |key: &[u8], context: &RecordContext, stored: &mut Vec<u8>| {
                let flushed = cx.call(&self.node, || decoded.flush(key, stored)).flatten();
                let flushed = flushed.map_err(|error| fail(cx.failed_at(context, error)))?;
                let is_replaced = flushed.as_ref().is_some_and(|(_, is_replaced)| *is_replaced);
                if is_replaced && key.len() + stored.len() > Admission::UNCHECKED_BYTES {
                    large_update_context.set(Some(context.clone()));
                }
                value.set(flushed.map(|(value, _)| value));
                Ok(is_replaced)
            }
        });
        let refresh = refresh.as_mut().map(|refresh| -> Refresh<'_> { refresh });
        let result = store.flush_refreshed(refresh, &mut |update| {
            self.forward_cached(cx, &update, value.take()).map_err(fail)
        });
        match (failed.take(), result, large_update_context.take()) {
            (Some(error), ..) => Err(error),
            (None, Err(error @ StateError::UpdateRejected { .. }), Some(record)) => {
                Err(cx.failed_at(&record, faults::store(&self.node, error)))
            }
            (None, result, _) => result.map_err(|error| faults::store(&self.node, error)),
        }
    }
}

/// A key-value store of a table inside a task.
pub(crate) struct Rows<K, V> {
    pub(crate) node: Arc<str>,
    pub(crate) store: TableStore,
    pub(crate) key: SharedSerde<K>,
    pub(crate) value: SharedSerde<V>,
    /// Whether the `key_bytes` of records were serialized by `key`.
    pub(crate) reuse_key_bytes: bool,
    /// Whether operators downstream may reuse the bytes of stored keys.
    forwards_key_bytes: bool,
    ttl: Option<Rc<Expiry>>,
}

/// Store and forwarder of a table.
pub(crate) type OpenRows<K, V> = (Rows<K, V>, Rc<Forwarder<K, V>>);

/// The build-time definition of a table operator's store.
pub(crate) struct RowsPlan<K, V> {
    pub(crate) store: Arc<str>,
    pub(crate) key: SharedSerde<K>,
    pub(crate) value: SharedSerde<V>,
    pub(crate) reuse_key_bytes: KeyReuse,
    /// Whether the store keeps history.
    pub(crate) versioned: bool,
}
impl<K, V> Clone for RowsPlan<K, V> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            key: self.key.clone(),
            value: self.value.clone(),
            reuse_key_bytes: self.reuse_key_bytes,
            versioned: self.versioned,
        }
    }
}

impl<K: 'static, V: 'static> RowsPlan<K, V> {
    /// Returns the view that looks rows up in the store.
    pub(crate) fn view(&self) -> getter::View<K, V> {
        getter::store_view(self.store.clone(), self.key.clone(), self.value.clone())
    }

    /// Opens the store and arranges for its cache to be forwarded at commits.
    pub(crate) fn open(&self, scope: &mut NodeScope<'_>, send_old: bool) -> Result<OpenRows<K, V>, Box<ProcessError>> {
        let store = getter::table_store(scope, &self.store)?;
        let key = self.key.clone();
        let forwards_key_bytes = scope.context().passes_key_bytes(&key);
        let forwarder = Rc::new(Forwarder {
            node: scope.name().clone(),
            store: self.store.clone(),
            children: scope.table_children()?,
            send_old,
            value: self.value.clone(),
            decode_key: Box::new(move |bytes| Ok((key.deserialize(bytes)?, forwards_key_bytes.then_some(bytes)))),
            without_headers: false,
            timestamp_of_key: None,
            decoded: OnceCell::new(),
        });
        forwarder.register_backfill_scan(scope, store.clone());
        if store.is_cached() {
            if let (TableStore::Plain(store), false) = (&store, send_old) {
                store.skip_old_values();
            }
            let (forwarder, store) = (forwarder.clone(), store.clone());
            scope.on_cache_flush(store.index(), move |cx| forwarder.flush(cx, &store));
        }
        let ttl = scope.context().expiry(&self.store);
        if let Some(ttl) = &ttl {
            let (forwarder, rows) = (forwarder.clone(), ttl.rows.clone());
            ttl.on_due(move |cx, key, time| cx.in_deferred_result(key, || forwarder.expire(cx, &rows, key, time)));
        }
        let rows = Rows {
            ttl,
            node: scope.name().clone(),
            store,
            key: self.key.clone(),
            value: self.value.clone(),
            reuse_key_bytes: self.reuse_key_bytes.applies(scope.context()),
            forwards_key_bytes,
        };
        Ok((rows, forwarder))
    }
}

impl<K, V> Rows<K, V> {
    /// Returns the record's key bytes if they are reusable, and otherwise serializes the key into `buffer`.
    #[inline]
    pub(crate) fn key_bytes<'a>(
        &self,
        key: &K,
        bytes: Option<&'a [u8]>,
        buffer: &'a mut Vec<u8>,
    ) -> Result<&'a [u8], Box<ProcessError>> {
        encode::key(
            &self.node,
            &self.key,
            key,
            bytes.filter(|_| self.reuse_key_bytes),
            buffer,
        )
    }
    /// Reads a row into `buffer` and returns its timestamp.
    #[inline]
    pub(crate) fn get(&self, key: &[u8], buffer: &mut Vec<u8>) -> Result<Option<i64>, Box<ProcessError>> {
        self.store.get(key, buffer).map_err(|e| faults::store(&self.node, e))
    }
    #[inline]
    pub(crate) fn decode(&self, bytes: &[u8]) -> Result<V, Box<ProcessError>> {
        encode::decode(&self.node, self.store.name(), &self.value, bytes)
    }
    /// Like [`decode`](Self::decode), but reuses the allocation of an old value.
    #[inline]
    pub(crate) fn decode_into(&self, bytes: &[u8], value: &mut Option<V>) -> Result<(), Box<ProcessError>> {
        read_into(&*self.value, Some(bytes), value).map_err(|e| faults::row::<V>(&self.node, self.store.name(), e))
    }
    /// Writes or deletes a row. An update that is older than the history retention or the TTL is counted as dropped,
    /// and must not be forwarded. `origin` is the timestamp and the headers of the record that causes the update.
    #[inline]
    pub(crate) fn put(
        &self,
        cx: &TaskContext,
        key: &[u8],
        value: Option<&V>,
        timestamp: i64,
        origin: (i64, &millstream_state::Headers),
        buffer: &mut Vec<u8>,
    ) -> Result<PutOutcome, Box<ProcessError>> {
        let bytes = encode::value(&self.node, &self.value, value, buffer)?;
        self.put_bytes(cx, key, bytes, timestamp, origin)
    }
    /// [`put`](Self::put) for a value that is serialized already.
    #[inline]
    pub(crate) fn put_bytes(
        &self,
        cx: &TaskContext,
        key: &[u8],
        bytes: Option<&[u8]>,
        timestamp: i64,
        origin: (i64, &millstream_state::Headers),
    ) -> Result<PutOutcome, Box<ProcessError>> {
        if let Some(ttl) = &self.ttl
            && bytes.is_some()
            && (ttl.rejects(key, timestamp))
                .and_then(|is_late| Ok(is_late || ttl.has_expired_in_peer(cx, key, timestamp)?))
                .map_err(|e| faults::store(&self.node, e))?
        {
            cx.drop_record(&self.node, DropReason::Late);
            return Ok(PutOutcome::Rejected);
        }
        let context = cx.update_context(origin.0, origin.1);
        let put_outcome = self
            .store
            .put(key, bytes, timestamp, &context)
            .map_err(|e| faults::store(&self.node, e))?;
        if put_outcome == PutOutcome::Rejected {
            cx.drop_record(&self.node, DropReason::Late);
        }
        Ok(put_outcome)
    }
}

/// Scratch buffers for one record at a time. A nested call gets empty ones.
#[derive(Default)]
pub(crate) struct Scratch {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
}

/// Holds the buffers between records. They are boxed, so that taking them moves only a pointer.
#[derive(Default)]
pub(crate) struct ScratchCell(Cell<Option<Box<Scratch>>>);
impl ScratchCell {
    pub(crate) fn take(&self) -> Box<Scratch> {
        self.0.take().unwrap_or_default()
    }
    pub(crate) fn replace(&self, scratch: Box<Scratch>) {
        self.0.set(Some(scratch));
    }
}

/// The output of a table that is materialized only if it is queried or looked up.
pub(crate) struct Output<K, V> {
    rows: Option<Rows<K, V>>,
    forwarder: Option<Rc<Forwarder<K, V>>>,
    children: TableChildren<K, V>,
    send_old: bool,
    scratch: ScratchCell,
}

/// Where the old value of an update comes from when the table has a store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldValue {
    /// From the store, skipping updates with neither an old nor a new value (`filter`).
    StoredUnlessBothAbsent,
    /// From the store.
    Stored,
    /// From the update itself.
    Given,
}

impl<K: 'static, V: 'static> Output<K, V> {
    pub(crate) fn open(
        scope: &mut NodeScope<'_>,
        plan: Option<&RowsPlan<K, V>>,
        send_old: bool,
    ) -> Result<Self, Box<ProcessError>> {
        let (rows, forwarder, children) = match plan {
            None => (None, None, scope.table_children()?),
            Some(plan) => {
                let (rows, forwarder) = plan.open(scope, send_old)?;
                (Some(rows), Some(forwarder), TableChildren::None)
            }
        };
        Ok(Self {
            rows,
            forwarder,
            children,
            send_old,
            scratch: ScratchCell::default(),
        })
    }

    pub(crate) fn is_stored(&self) -> bool {
        self.rows.is_some()
    }

    /// Whether the table's store has a row for the key of `change`.
    pub(crate) fn has_row(&self, change: &Change<'_, K, V>) -> Result<bool, Box<ProcessError>> {
        let Some(rows) = &self.rows else { return Ok(false) };
        let mut scratch = self.scratch.take();
        let key = rows.key_bytes(change.key, change.key_bytes, &mut scratch.key)?;
        let found = rows.get(key, &mut scratch.value)?;
        self.scratch.replace(scratch);
        Ok(found.is_some())
    }

    /// Whether the operator must compute the old value from its input, because there is no store to read it from.
    pub(crate) fn needs_old_value(&self) -> bool {
        self.send_old && self.rows.is_none()
    }

    /// Notifies downstream operators that a tombstone was omitted.
    pub(crate) fn omit<U>(&self, cx: &TaskContext, change: Change<'_, K, U>) -> ProcessResult {
        let forwarder = self.forwarder.as_ref();
        forwarder
            .map_or(&self.children, |forwarder| &forwarder.children)
            .omit(cx, change)
    }

    /// Stores and forwards one update. The caller must pass an error of this operator to the exception handler. An
    /// error of a downstream operator has already been handled.
    pub(crate) fn emit(&self, cx: &TaskContext, change: Change<'_, K, V>, old: OldValue) -> ProcessResult {
        let (Some(rows), Some(forwarder)) = (&self.rows, &self.forwarder) else {
            let old_value = if self.send_old { change.old } else { None };
            if self.send_old && old == OldValue::StoredUnlessBothAbsent && change.new.is_none() && old_value.is_none() {
                return self.omit(cx, change);
            }
            return self.children.forward(cx, change.with_values(change.new, old_value));
        };
        let mut scratch = self.scratch.take();
        let key = rows.key_bytes(change.key, change.key_bytes, &mut scratch.key)?;
        let value_buffer = &mut scratch.value;
        // With a TTL, the update's old value may already have expired from this store, and the expiry has retracted it
        // downstream. Use the stored value instead, so that no value is retracted twice.
        let old = if old == OldValue::Given && rows.ttl.is_some() {
            OldValue::Stored
        } else {
            old
        };
        let mut stored = None;
        if self.send_old && old != OldValue::Given && rows.get(key, value_buffer)?.is_some() {
            stored = Some(rows.decode(value_buffer)?);
        }
        if self.send_old && old == OldValue::StoredUnlessBothAbsent && stored.is_none() && change.new.is_none() {
            return self.omit(cx, change);
        }
        let origin = (change.timestamp, change.headers);
        let put_outcome = rows.put(cx, key, change.new, change.timestamp, origin, value_buffer)?;
        let old_value = match old {
            _ if !self.send_old => None,
            OldValue::Given => change.old,
            OldValue::Stored | OldValue::StoredUnlessBothAbsent => stored.as_ref(),
        };
        let result = forwarder.forward_stored(cx, rows, (key, put_outcome), change.with_values(change.new, old_value));
        self.scratch.replace(scratch);
        result
    }
}

/// The build-time definition of a windowed aggregation's store.
pub(crate) struct WindowPlan<K, V> {
    pub(crate) store: Arc<str>,
    pub(crate) key: SharedSerde<K>,
    pub(crate) value: SharedSerde<V>,
    pub(crate) reuse_key_bytes: KeyReuse,
    /// The window size, from which the end of a stored window is computed.
    pub(crate) size_ms: i64,
    /// The `Windows` definition, if any. Custom windows can vary in length, so their end is not based on `size_ms`.
    pub(crate) windows: Option<SharedWindows>,
    /// The order in which readers see the rows, if results are emitted on window close.
    pub(crate) order_on_close: RowOrder,
}
impl<K, V> Clone for WindowPlan<K, V> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            key: self.key.clone(),
            value: self.value.clone(),
            reuse_key_bytes: self.reuse_key_bytes,
            size_ms: self.size_ms,
            windows: self.windows.clone(),
            order_on_close: self.order_on_close,
        }
    }
}

/// Store and forwarder of a windowed table.
pub(crate) type OpenWindow<K, V> = (Rc<WindowStore>, Rc<Forwarder<Windowed<K>, V>>);

impl<K: 'static, V: 'static> WindowPlan<K, V> {
    /// Opens the store and arranges for its cache to be forwarded at commits.
    pub(crate) fn open(
        &self,
        scope: &mut NodeScope<'_>,
        emission: Emission,
    ) -> Result<OpenWindow<K, V>, Box<ProcessError>> {
        let Emission { strategy, send_old, .. } = emission;
        let store = getter::window(scope, &self.store)?;
        if strategy == EmitStrategy::OnWindowClose {
            store.set_order(self.order_on_close);
        }
        let plan = self.clone();
        let forwarder = Rc::new(Forwarder {
            node: scope.name().clone(),
            store: self.store.clone(),
            children: scope.table_children()?,
            send_old,
            value: self.value.clone(),
            decode_key: Box::new(move |bytes| Ok((plan.windowed_key(bytes)?, None))),
            without_headers: false,
            timestamp_of_key: None,
            decoded: OnceCell::new(),
        });
        forwarder.register_backfill_scan(scope, store.clone());
        if store.is_cached() {
            let (forwarder, store) = (forwarder.clone(), store.clone());
            match strategy {
                EmitStrategy::OnWindowUpdate => {
                    scope.on_cache_flush(store.index(), move |cx| forwarder.flush(cx, &*store));
                }
                EmitStrategy::OnWindowClose => scope.on_flush(move |cx| {
                    let expired = store.log_cache().map_err(|e| faults::store(&forwarder.node, e))?;
                    (0..expired).for_each(|_| cx.drop_record(&forwarder.node, DropReason::Late));
                    Ok(())
                }),
            }
        }
        Ok((store, forwarder))
    }
}

/// Store and forwarder of a table of sessions.
pub(crate) type OpenSession<K, V> = (Rc<SessionStore>, Rc<Forwarder<Windowed<K>, V>>);

impl<K: 'static, V: 'static> WindowPlan<K, V> {
    /// Opens the store of a table of sessions.
    pub(crate) fn open_session(
        &self,
        scope: &mut NodeScope<'_>,
        send_old: bool,
    ) -> Result<OpenSession<K, V>, Box<ProcessError>> {
        let store = getter::session(scope, &self.store)?;
        let key = SessionWindowedSerde::new(self.key.clone());
        let forwards_key_bytes = scope.context().passes_key_bytes(&self.key);
        let forwarder = Rc::new(Forwarder {
            node: scope.name().clone(),
            store: self.store.clone(),
            children: scope.table_children()?,
            send_old,
            value: self.value.clone(),
            decode_key: Box::new(move |bytes| Ok((key.deserialize(bytes)?, forwards_key_bytes.then_some(bytes)))),
            without_headers: store.is_header_aware(),
            timestamp_of_key: Some(|key| key.window.end),
            decoded: OnceCell::new(),
        });
        forwarder.register_backfill_scan(scope, store.clone());
        if store.is_cached() {
            let (forwarder, store) = (forwarder.clone(), store.clone());
            scope.on_cache_flush(store.index(), move |cx| forwarder.flush(cx, &*store));
        }
        Ok((store, forwarder))
    }
}

impl<K, V> WindowPlan<K, V> {
    /// Returns the window of a stored row.
    pub(crate) fn window(&self, start: i64) -> Window {
        let custom = self.windows.as_ref().and_then(|windows| windows.starting_at(start));
        custom.unwrap_or(Window {
            start,
            end: start.saturating_add(self.size_ms),
        })
    }

    /// Decodes a window store key: `key ++ start(8) ++ seq(4)`.
    fn windowed_key(&self, bytes: &[u8]) -> Result<Windowed<K>, SerdeError> {
        let parts = bytes
            .split_last_chunk::<4>()
            .and_then(|(rest, _)| rest.split_last_chunk::<8>());
        let Some((key, start)) = parts else {
            return Err(SerdeError::new(format!(
                "{} bytes are too short for a row of a window store",
                bytes.len()
            )));
        };
        Ok(Windowed {
            key: self.key.deserialize(key)?,
            window: self.window(i64::from_be_bytes(*start)),
        })
    }
}
