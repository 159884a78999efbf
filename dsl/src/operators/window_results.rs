//! Stores and emits the results of time-windowed aggregations, one per key and window.
use std::{cell::Cell, rc::Rc, sync::Arc};

use millstream_state::{
    Headers,
    internal::{ClosedRow, ClosedScan, WindowStore},
};

use super::{
    closed_windows::{ClosedRows, ClosedWindows},
    fold::Fold,
};
use crate::{
    engine::{Children, DropReason, NodeScope, ProcessError, ProcessResult, Record, TaskContext},
    table::{
        encode, faults,
        output::{Forwarder, Scratch, ScratchCell, WindowPlan},
    },
    window::{Emission, EmitStrategy, Window, Windowed},
};

/// The aggregate that a record is added to.
#[derive(Clone, Copy)]
pub(crate) enum BaseAggregate<'a> {
    /// The window has no result yet.
    Initial,
    /// The window's serialized result and its timestamp.
    Result(&'a [u8], i64),
    /// The window is new, and starts with the result of another sliding window.
    Neighbour(&'a [u8], i64),
}

/// Store and output of an aggregation in windows of time.
pub(crate) struct WindowResults<K, V, A> {
    pub(crate) node: Arc<str>,
    pub(crate) plan: WindowPlan<K, A>,
    pub(crate) store: Rc<WindowStore>,
    emission: Emission,
    pub(crate) closed: ClosedWindows,
    late: Option<Children<K, V>>,
    /// How many of the current record's windows have closed. Counted only if there is a stream of late records.
    missed_windows: Cell<u32>,
    /// Whether the current record has been added to any window.
    is_aggregated: Cell<bool>,
    fold: Fold<K, V, A>,
    output: Rc<Forwarder<Windowed<K>, A>>,
    scratch: ScratchCell,
    /// The key and the window that were forwarded last.
    last_forwarded: Cell<Option<Windowed<K>>>,
    /// Whether `last_forwarded` has the key of the current record.
    last_is_current: Cell<bool>,
}

impl<K: 'static, V: 'static, A: 'static> WindowResults<K, V, A> {
    /// `times_ms` is `(span_ms, grace_ms, offset_ms)` for `ClosedWindows::open`.
    pub(crate) fn open(
        scope: &mut NodeScope<'_>,
        fold: &Fold<K, V, A>,
        plan: &WindowPlan<K, A>,
        emission: Emission,
        times_ms: (i64, i64, i64),
    ) -> Result<Self, Box<ProcessError>> {
        let late = scope.take_late();
        let (store, output) = plan.open(scope, emission)?;
        Ok(Self {
            node: scope.name().clone(),
            plan: plan.clone(),
            store,
            emission,
            closed: ClosedWindows::open(scope, &plan.store, emission, times_ms, plan.windows.as_ref()),
            late,
            missed_windows: Cell::new(0),
            is_aggregated: Cell::new(false),
            fold: fold.clone(),
            output,
            scratch: ScratchCell::default(),
            last_forwarded: Cell::new(None),
            last_is_current: Cell::new(false),
        })
    }

    /// Keeps the aggregates in the record cache deserialized. Their stored bytes can then be stale, so this is valid
    /// only if a window's row is read solely to [`update`](Self::update) that same window.
    pub(crate) fn keeping_decoded(self, scope: &NodeScope<'_>) -> Self {
        let emits_updates = self.emission.strategy == EmitStrategy::OnWindowUpdate;
        if emits_updates && self.store.is_cached() && !self.store.keeps_headers() {
            self.output.keep_decoded(scope, self.store.index());
        }
        self
    }

    /// Calls `f` with the key bytes and a scratch buffer, and passes its errors to the handler.
    pub(crate) fn process(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        f: impl FnOnce(&[u8], &mut Vec<u8>) -> ProcessResult,
    ) -> ProcessResult {
        let mut scratch = self.scratch.take();
        let Scratch { key, value } = &mut *scratch;
        self.last_is_current.set(false);
        self.is_aggregated.set(false);
        let reusable = record.key_bytes.filter(|_| self.plan.reuse_key_bytes.applies(cx));
        let mut result = encode::key(&self.node, &self.plan.key, record.key, reusable, key).and_then(|key| {
            self.closed.clock.observe(record.timestamp);
            f(key, value)
        });
        self.scratch.replace(scratch);
        if let Some(late) = &self.late {
            match self.missed_windows.take() {
                1.. if !self.is_aggregated.get() => result = result.and_then(|()| late.forward(cx, *record)),
                missed_windows => (0..missed_windows).for_each(|_| cx.drop_record(&self.node, DropReason::Late)),
            }
        }
        result.or_else(|error| cx.operator_failed(error, record.timestamp, record.headers))
    }

    /// Handles a record for a window that has closed.
    pub(crate) fn drop_late(&self, cx: &TaskContext, timestamp: i64, window: Window, closed: i64) {
        if self.late.is_some() {
            return self.missed_windows.set(self.missed_windows.get().saturating_add(1));
        }
        tracing::debug!(
            node = &*self.node,
            timestamp,
            window_start = window.start,
            window_end = window.end,
            closed,
            "dropped a late record: its window is closed"
        );
        cx.drop_record(&self.node, DropReason::Late);
    }

    fn read(&self, bytes: &[u8]) -> Result<A, Box<ProcessError>> {
        encode::decode(&self.node, self.store.name(), &self.plan.value, bytes)
    }
    /// Returns whether results are forwarded with the record that updates them.
    fn forwards_immediately(&self) -> bool {
        self.emission.strategy == EmitStrategy::OnWindowUpdate && !self.store.is_cached()
    }

    /// Adds a record to a window whose current result is `base`. `base` must not be stored in `buffer`.
    pub(crate) fn update(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        (key, window): (&[u8], Window),
        base: BaseAggregate<'_>,
        buffer: &mut Vec<u8>,
    ) -> ProcessResult {
        self.is_aggregated.set(true);
        let (decoded, start) = (self.output.decoded()?, window.start.to_be_bytes());
        let row_key = [key, &start, &[0; 4]];
        let cached = decoded.and_then(|decoded| decoded.take(row_key));
        let (old, timestamp) = match base {
            BaseAggregate::Initial => (None, record.timestamp),
            BaseAggregate::Result(bytes, time) | BaseAggregate::Neighbour(bytes, time) => (
                Some(cached.map_or_else(|| self.read(bytes), Ok)?),
                time.max(record.timestamp),
            ),
        };
        // The aggregator takes ownership of the old result, so a second copy is deserialized if it must be forwarded.
        let forwarded_old = match base {
            _ if !self.emission.send_old || !self.forwards_immediately() => None,
            BaseAggregate::Neighbour(..) if cx.time.has_event_time_settings.get() => None,
            BaseAggregate::Result(bytes, _) | BaseAggregate::Neighbour(bytes, _) => Some(self.read(bytes)?),
            BaseAggregate::Initial => self.fold.first_old_value(cx, &self.node, &self.plan.value)?,
        };
        let new = cx.try_call(&self.node, || (self.fold.apply)(record.key, record.value, old))?;
        let deferred = match (decoded, base) {
            (Some(decoded), BaseAggregate::Result(bytes, _)) => {
                decoded.can_defer(cx, new.owned(), key, bytes).then_some(bytes)
            }
            _ => None,
        };
        let bytes = match deferred {
            None => encode::value(&self.node, &self.plan.value, new.as_ref(), buffer)?,
            Some(_) => deferred,
        };
        self.put(cx, record, (key, window), bytes, timestamp)?;
        if let Some(decoded) = decoded {
            let stored = bytes.map_or(0, <[u8]>::len);
            decoded.keep(cx, row_key, new.into_owned(), stored, deferred.is_some());
            return self.defer_forwarding(cx);
        }
        self.forward_update(
            cx,
            record,
            (key, window),
            (new.as_ref(), forwarded_old.as_ref()),
            timestamp,
        )
    }
    /// Creates a window with an existing serialized result.
    pub(crate) fn create_window(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        windowed_key: (&[u8], Window),
        result: (&[u8], i64),
    ) -> ProcessResult {
        let (bytes, timestamp) = result;
        self.put(cx, record, windowed_key, Some(bytes), timestamp)?;
        if !self.forwards_immediately() {
            return self.defer_forwarding(cx);
        }
        let value = self.read(bytes)?;
        self.forward_update(cx, record, windowed_key, (Some(&value), None), timestamp)
    }
    fn put(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        (key, window): (&[u8], Window),
        value: Option<&[u8]>,
        timestamp: i64,
    ) -> Result<(), Box<ProcessError>> {
        let context = cx.update_context(record.timestamp, record.headers);
        let is_stored = self
            .store
            .put(key, value, window.start, timestamp, &context)
            .map_err(|e| faults::store(&self.node, e))?;
        if !is_stored {
            cx.drop_record(&self.node, DropReason::Late);
        }
        Ok(())
    }
    /// Defers forwarding a stored result until its window closes or the record cache is flushed.
    fn defer_forwarding(&self, cx: &TaskContext) -> ProcessResult {
        match self.emission.strategy {
            EmitStrategy::OnWindowClose => Ok(()),
            EmitStrategy::OnWindowUpdate => self.output.flush_cache_if_full(cx, &*self.store),
        }
    }

    fn forward_update(
        &self,
        cx: &TaskContext,
        record: &Record<'_, K, V>,
        windowed_key: (&[u8], Window),
        values: (Option<&A>, Option<&A>),
        timestamp: i64,
    ) -> ProcessResult {
        if !self.forwards_immediately() {
            return self.defer_forwarding(cx);
        }
        let (key, window) = windowed_key;
        let windowed = self.last_windowed(key, window)?;
        let result = self
            .output
            .forward_result(cx, record.headers, &windowed, values, timestamp);
        self.last_forwarded.set(Some(windowed));
        self.last_is_current.set(true);
        result
    }
    /// Returns the windowed key. The key is deserialized once per record, into the allocation of the previous key.
    fn last_windowed(&self, bytes: &[u8], window: Window) -> Result<Windowed<K>, Box<ProcessError>> {
        let Some(mut last) = self.last_forwarded.take() else {
            return self.windowed(bytes, window);
        };
        if !self.last_is_current.get() {
            let read = self.plan.key.deserialize_into(bytes, &mut last.key);
            read.map_err(|e| faults::row::<K>(&self.node, self.store.name(), e))?;
        }
        last.window = window;
        Ok(last)
    }
    /// Builds a windowed key. It must own its key, so the key is deserialized from its bytes.
    fn windowed(&self, key: &[u8], window: Window) -> Result<Windowed<K>, Box<ProcessError>> {
        let key = encode::decode(&self.node, self.store.name(), &self.plan.key, key)?;
        Ok(Windowed { key, window })
    }

    /// Returns the first and last timestamp of the store's newest window. The newest record is between them.
    pub(crate) fn stored_time(&self, last_offset_ms: i64) -> (i64, i64) {
        let start = self.store.observed_time();
        (start, start.saturating_add(last_offset_ms))
    }
}

impl<K: 'static, V: 'static, A: 'static> ClosedRows for WindowResults<K, V, A> {
    fn fetch(&self, _: &TaskContext, from: i64, to: i64) -> Result<Option<ClosedScan>, Box<ProcessError>> {
        Ok(Some(self.store.fetch_closed(from, to)))
    }

    fn emit(&self, cx: &TaskContext, row: &ClosedRow, headers: &Headers) -> ProcessResult {
        let (value, windowed) = (
            self.read(&row.value)?,
            self.windowed(&row.key, self.plan.window(row.time))?,
        );
        self.output
            .forward_result(cx, headers, &windowed, (Some(&value), None), row.timestamp)
    }
}
