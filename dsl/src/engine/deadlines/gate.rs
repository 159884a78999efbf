//! Advances the clocks of timers and TTLs with each record, and handles due rows before the record is processed.
//!
//! A *due row* is a timer that must fire, or a row whose TTL has passed. A *gate* is the extra node that handles them.
//! Only topologies with timers or a TTL have gates. If too many rows are due, the gate *defers* the record: the record
//! stays in its input and is retried after the *time hook* (`Clocks::advance_time`) has handled the remaining rows.
use std::{rc::Rc, sync::Arc};

use super::{Expiry, Scope};
use crate::engine::{
    AnyPort, Around, Children, HandlerState, NodeScope, ProcessError, ProcessErrorKind, ProcessResult, Receiver,
    Record, TaskContext, Upcoming, WrappedRecord, mutants::is_injected, time::TimedOperator,
};

/// The maximum number of rows handled inline for one record. The time hook handles the rest between commits.
const MAX_INLINE_ROWS: u32 = 256;

impl ProcessError {
    /// Whether the record was not processed because timers must fire first. Retry it after the time hook has finished.
    #[doc(hidden)]
    pub fn is_deferral(&self) -> bool {
        self.handler_state == HandlerState::Deferred
    }
}

/// The stores whose clocks one node advances, as indices into `Deadlines::all`.
#[derive(Default)]
pub(crate) struct Gate(Vec<usize>);

impl Gate {
    fn for_node(cx: &TaskContext, node: &Arc<str>) -> Option<Self> {
        Self::select(cx, |expiry| expiry.clock_drivers.contains(node))
    }

    /// Returns the gate that the results of an async operator pass.
    pub(crate) fn after(cx: &TaskContext, node: &Arc<str>) -> Option<Self> {
        Self::select(cx, |expiry| expiry.released_by.as_ref() == Some(node))
    }

    fn select(cx: &TaskContext, is_selected: impl Fn(&Expiry) -> bool) -> Option<Self> {
        let all = cx.deadlines.all.borrow();
        let store_indices: Vec<usize> = (0..all.len()).filter(|n| is_selected(&all[*n])).collect();
        (!store_indices.is_empty()).then_some(Self(store_indices))
    }

    /// Advances the clocks to `timestamp`, and returns whether any row is due.
    #[inline(always)]
    fn observe(&self, cx: &TaskContext, timestamp: i64) -> bool {
        let (all, mut is_due) = (cx.deadlines.all.borrow(), false);
        for expiry in self.0.iter().filter_map(|n| all.get(*n)) {
            expiry.clock.observe(timestamp);
            is_due |= expiry.is_due();
        }
        is_due
    }

    /// Returns whether any row is due, without advancing the clocks.
    #[inline]
    fn is_due(&self, cx: &TaskContext) -> bool {
        let all = cx.deadlines.all.borrow();
        self.0.iter().filter_map(|n| all.get(*n)).any(|expiry| expiry.is_due())
    }

    /// Advances to `timestamp` and handles due rows, outside of any operator. Returns `false` if the record must wait
    /// for the time hook to finish.
    #[inline(always)]
    pub(crate) fn open(&self, cx: &TaskContext, timestamp: i64) -> Result<bool, Box<ProcessError>> {
        if self.observe(cx, timestamp) {
            Self::fire_due_rows(cx)
        } else {
            Ok(true)
        }
    }

    /// Advances the clocks to the highest timestamp that the source nodes have seen, and handles the due rows. Returns
    /// whether any row was due. Call it only while the async operators upstream hold no records.
    pub(crate) fn catch_up(&self, cx: &TaskContext) -> Result<bool, Box<ProcessError>> {
        let mut is_due = false;
        for expiry in self.0.iter().filter_map(|n| cx.deadlines.all.borrow().get(*n).cloned()) {
            // An update in a record cache has not reached the async operator yet, so the clock must not overtake it.
            let is_drained = expiry.state.caches.borrow().iter().all(|cache| cache.updates() == 0);
            if let Some(time) = expiry.state.source_time.get().filter(|_| is_drained) {
                expiry.clock.observe(time);
                is_due |= expiry.is_due();
            }
        }
        if is_due {
            Self::fire_due_rows(cx)?;
        }
        Ok(is_due)
    }

    fn note_source_time(&self, cx: &TaskContext, timestamp: i64) {
        let all = cx.deadlines.all.borrow();
        for expiry in self.0.iter().filter_map(|n| all.get(*n)) {
            expiry.state.source_time.update(|time| time.max(Some(timestamp)));
        }
    }

    /// Handles due rows. If the caller retries deferred records, the work is limited by `MAX_INLINE_ROWS` and by time.
    /// Returns `false` if the record must be deferred, because due work remains.
    #[inline(never)]
    fn fire_due_rows(cx: &TaskContext) -> Result<bool, Box<ProcessError>> {
        let (may_defer, mut has_time, mut steps) = (cx.deadlines.may_defer.get(), cx.inline_budget(), 0);
        cx.fire(Scope::EventTime, &mut || {
            steps += u32::from(may_defer);
            !may_defer || (steps < MAX_INLINE_ROWS && has_time())
        })?;
        Ok(!may_defer || !cx.time.interrupted.get())
    }
}

/// The gate of an operator whose input is held back upstream, for example by `suppress` or an async operator.
impl Around for Gate {
    fn around(
        &self,
        cx: &TaskContext,
        record: &WrappedRecord<'_>,
        process: &mut dyn FnMut() -> ProcessResult,
    ) -> ProcessResult {
        self.observe(cx, record.timestamp);
        cx.fire(Scope::Nested(&self.0), &mut || true)?;
        process()?;
        cx.fire(Scope::Nested(&self.0), &mut || true).map(drop)
    }
}

struct SourceGate<K, V> {
    source: Arc<str>,
    gate: Gate,
    /// The stores downstream of async operators. The source only saves its highest timestamp for `Gate::catch_up`.
    stores_after_async: Gate,
    children: Children<K, V>,
}

impl<K, V> Receiver<K, V> for SourceGate<K, V> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        let with_handler_state = |mut error: Box<ProcessError>, handler_state| {
            error.handler_state = handler_state;
            error
        };
        if !is_injected("TimersAfterRecord") && !self.gate.open(cx, record.timestamp)? {
            if is_injected("DeferredRecordDropped") {
                return Ok(());
            }
            let error = ProcessError::new(ProcessErrorKind::Other, &self.source, "the record waits for due timers");
            return Err(with_handler_state(error, HandlerState::Deferred));
        }
        // The error of a sink directly after a source must stop the task. Mark the error as handled, or the gate would
        // count as the operator before that sink, and the processing handler would be called.
        self.children
            .forward(cx, record)
            .map_err(|error| with_handler_state(error, HandlerState::Handled))?;
        if !self.stores_after_async.0.is_empty() {
            self.stores_after_async.note_source_time(cx, record.timestamp);
        }
        // The record may have set timers in the past.
        if self.gate.is_due(cx) || is_injected("TimersAfterRecord") {
            self.gate.open(cx, record.timestamp)?;
        }
        Ok(())
    }

    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.children.expect(next)
    }
}

impl NodeScope<'_> {
    /// Returns the children of a source, wrapped in a gate if it advances timers or a TTL.
    pub(crate) fn source_children<K: 'static, V: 'static>(&self) -> Result<Children<K, V>, Box<ProcessError>> {
        let children = self.children()?;
        let stores_after_async = Gate::select(self.context, |expiry| expiry.fallback_sources.contains(self.name));
        Ok(match (Gate::for_node(self.context, self.name), stores_after_async) {
            (None, None) => children,
            (gate, stores_after_async) => Children::hidden(Rc::new(SourceGate {
                source: self.name.clone(),
                gate: gate.unwrap_or_default(),
                stores_after_async: stores_after_async.unwrap_or_default(),
                children,
            })),
        })
    }
}

impl AnyPort {
    /// Adds a gate before an operator whose own records advance its timers or TTL.
    pub(crate) fn gated(self, cx: &TaskContext, node: &Arc<str>) -> Self {
        match Gate::for_node(cx, node) {
            Some(gate) => self.wrapped(node, Rc::new(gate)),
            None => self,
        }
    }
}
