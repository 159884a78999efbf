//! Fires timers and expires the rows of stores with a TTL. Both are *deadlines*. A task handles the deadlines of all
//! its stores in the order of their due times, so that the result does not depend on how far a record moves the clock.
//!
//! Three things trigger event-time deadlines. A record does so when it passes a *gate* node (`gate.rs`). The *time
//! hook* does so between records (`engine/time/mod.rs`). With ordered repartition, the *schedule* does
//! (`engine/time/schedule.rs`). An async operator *holds* each record until its call completes. It is *full* at its limit.
mod gate;

use std::{
    any::Any,
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::internal::KeyValueStore;

pub(crate) use gate::Gate;

use super::{
    Held, ProcessError, ProcessResult, TableCache, TaskContext,
    calls::AsyncOperators,
    poll::AsyncOperator,
    time::{Clock, HasTime, TimedOperator},
};

type Handler = Box<dyn Fn(&TaskContext, &[u8], i64) -> ProcessResult>;

/// The timers or expiring rows of one store, and the clock that makes them due.
pub(crate) struct Expiry {
    pub(crate) rows: Rc<KeyValueStore>,
    /// The operator that writes the store.
    pub(crate) node: Arc<str>,
    /// The `SharedSerde` of the record keys, if the rows are timers.
    pub(crate) timer_keys: Option<Arc<dyn Any + Send + Sync>>,
    /// The delay from a row's timestamp to its due time.
    pub(crate) due_after_ms: i64,
    pub(crate) by_wall_clock: bool,
    pub(crate) clock: Rc<Clock>,
    /// The nodes whose records advance the clock: the sources, or the store's own operators if it `is_delayed`.
    pub(crate) clock_drivers: Vec<Arc<str>>,
    /// The sources whose time advances the clock while the async operators upstream hold no records.
    pub(crate) fallback_sources: Vec<Arc<str>>,
    /// Whether an upstream operator delays records. The clock must then not follow the sources, or it would run ahead.
    pub(crate) is_delayed: bool,
    /// The nearest upstream operator that delays records, if it is an async operator. Its results pass a gate, like
    /// source records. The gate can therefore make a result wait until the time hook has handled the due rows.
    pub(crate) released_by: Option<Arc<str>>,
    pub(crate) state: ExpiryState,
}

/// The mutable part of an [`Expiry`].
#[derive(Default)]
pub(crate) struct ExpiryState {
    /// The record caches to flush before due rows are handled: all upstream of the store or of a table join.
    pub(crate) caches: RefCell<Vec<TableCache>>,
    /// While one of these async operators is full, the store's due rows are not handled.
    pub(crate) async_operators: RefCell<Vec<Rc<dyn AsyncOperator>>>,
    handler: RefCell<Option<Handler>>,
    /// The due time of the row that the task is handling, in any store. Shared with [`Deadlines`].
    firing_at: Rc<Cell<Option<i64>>>,
    /// The highest timestamp of the sources in `fallback_sources`.
    source_time: Cell<Option<i64>>,
    /// See [`Expiry::observe_arrival`].
    last_arrival: Cell<Option<i64>>,
    is_handling_row: Cell<bool>,
    key: Cell<Vec<u8>>,
}

impl Expiry {
    /// Calls `f` for a due row instead of deleting it. `f` receives the key and the event time, and must delete the row
    /// or give it a later time.
    pub(crate) fn on_due(&self, f: impl Fn(&TaskContext, &[u8], i64) -> ProcessResult + 'static) {
        self.state.handler.replace(Some(Box::new(f)));
    }

    /// Whether event time has passed the TTL of a row with this timestamp.
    #[inline]
    pub(crate) fn is_expired(&self, timestamp: i64) -> bool {
        let due = timestamp.saturating_add(self.due_after_ms);
        due <= self.clock.now() && !self.by_wall_clock && self.state.firing_at.get().is_none_or(|now| due <= now)
    }

    /// Whether a write would create a row that has expired already.
    #[inline]
    pub(crate) fn rejects(&self, key: &[u8], timestamp: i64) -> millstream_state::Result<bool> {
        Ok(self.is_expired(timestamp) && self.rows.time_of(key)?.is_none())
    }

    /// Whether a write would leave a row whose expiry the previous live version has already written.
    #[inline]
    pub(crate) fn has_expired_in_peer(
        &self,
        cx: &TaskContext,
        key: &[u8],
        timestamp: i64,
    ) -> millstream_state::Result<bool> {
        let has_expired = |time| cx.is_released(self.rows.name(), time);
        Ok(has_expired(timestamp) && self.rows.time_of(key)?.is_none_or(has_expired))
    }

    /// From the first call on, a row that is due by the wall clock also waits for a record that has arrived after its
    /// due time. It therefore outlasts any backlog.
    pub(crate) fn observe_arrival(&self, time: i64) {
        self.state.last_arrival.update(|last| last.max(Some(time)));
    }

    /// Returns the timestamp for a row that a processor writes now.
    pub(crate) fn row_time(&self, cx: &TaskContext) -> i64 {
        if self.by_wall_clock {
            cx.wall_clock_ms()
                .max(self.state.last_arrival.get().unwrap_or(i64::MIN))
        } else {
            cx.current_time()
        }
    }

    fn is_wall_clock_timer(&self) -> bool {
        self.by_wall_clock && self.timer_keys.is_some()
    }

    /// Returns a lower bound for the next due time.
    #[inline]
    fn due_time(&self) -> Option<i64> {
        let earliest = self.rows.earliest_time(self.is_wall_clock_timer());
        Some(earliest.saturating_add(self.due_after_ms)).filter(|due| *due < i64::MAX)
    }

    fn wall_clock_due_time(&self) -> Option<i64> {
        self.due_time()
            .filter(|due| self.state.last_arrival.get().is_none_or(|last| *due <= last))
    }

    fn is_blocked(&self) -> bool {
        self.state.async_operators.borrow().iter().any(|op| op.is_full())
    }

    fn flush_caches(&self) -> ProcessResult {
        self.state.caches.borrow().iter().try_for_each(TableCache::drain)
    }

    /// Handles the row of the earliest entry in the store's time index. If that entry is outdated, only corrects it.
    fn handle_earliest_row(&self, cx: &TaskContext, due: i64) -> ProcessResult {
        let to_store_error = |error| cx.store_failed(&self.node, error);
        let mut key = self.state.key.take();
        if self
            .rows
            .earliest_row(self.is_wall_clock_timer(), &mut key)
            .map_err(to_store_error)?
        {
            // A row that is due by the wall clock gets the current event time, if there is one. Event time may lag far
            // behind the wall clock, so a wall-clock timestamp could close the windows downstream too early.
            let time = if self.by_wall_clock && self.clock.now() >= 0 {
                self.clock.now()
            } else {
                due
            };
            let count = if self.timer_keys.is_some() {
                &cx.deadlines.fired_timers
            } else {
                &cx.deadlines.expired_rows
            };
            count.set(count.get() + 1);
            self.state.is_handling_row.set(true);
            let result = match &*self.state.handler.borrow() {
                Some(handler) => handler(cx, &key, time),
                None => self
                    .rows
                    .put(&key, None, time, &cx.update_context(time, cx.no_headers()))
                    .map_err(to_store_error),
            };
            self.state.is_handling_row.set(false);
            result?;
        }
        self.state.key.set(key);
        Ok(())
    }
}

impl TimedOperator for Expiry {
    fn clock(&self) -> &Clock {
        &self.clock
    }
    fn stored_time(&self) -> (i64, i64) {
        // Without a saved clock, `(-1, -1)` starts the clock at -1. `(0, i64::MAX)` means "unknown", and starts the
        // clock at the highest timestamp of the sources.
        if self.is_delayed { (-1, -1) } else { (0, i64::MAX) }
    }
    #[inline]
    fn is_due(&self) -> bool {
        !self.by_wall_clock && self.due_time().is_some_and(|due| due <= self.clock.now())
    }
    fn emit_due(&self, cx: &TaskContext, has_time: HasTime<'_>) -> ProcessResult {
        if !self.clock.is_scheduled() {
            return cx.fire(Scope::EventTime, has_time).map(drop);
        }
        // The clock of another store of this operator may be further ahead. Setting `firing_at` makes `is_expired`
        // check the rows of that store against this clock too.
        let outer = self.state.firing_at.replace(Some(self.clock.now()));
        let result = cx.effects.without_tracking(|| {
            while let Some(due) = self.due_time().filter(|due| *due <= self.clock.now()) {
                self.handle_earliest_row(cx, due)?;
                if !has_time() {
                    break;
                }
            }
            Ok(())
        });
        self.state.firing_at.set(outer);
        result
    }
    fn held(&self) -> Option<Held> {
        // The due time is zero until the index is loaded.
        (self.timer_keys.is_some() && (1..i64::MAX).contains(&self.next_due())).then_some(Held::Timers)
    }
    fn last_timer(&self, cx: &TaskContext) -> Result<Option<i64>, Box<ProcessError>> {
        let mut last = None;
        for row in self.timer_keys.iter().flat_map(|_| self.rows.range(None, None, false)) {
            let row = row.map_err(|error| cx.store_failed(&self.node, error))?;
            // The stored time of a wall-clock timer is negative.
            let due = row.value.first_chunk().copied().map(i64::from_be_bytes);
            last = last.max(due.filter(|due| (0..i64::MAX).contains(due)));
        }
        Ok(last)
    }
    fn next_due(&self) -> i64 {
        self.due_time().filter(|_| !self.by_wall_clock).unwrap_or(i64::MAX)
    }
    fn advances_with_sources(&self) -> bool {
        !self.is_delayed && !self.clock.is_scheduled()
    }
    fn resume(&self, source_time: i64) {
        self.state
            .source_time
            .set((!self.fallback_sources.is_empty()).then_some(source_time));
    }
}

/// The timers and TTLs of a task.
#[derive(Default)]
pub struct Deadlines {
    /// The stores in topology order, which breaks ties between equal due times.
    all: RefCell<Vec<Rc<Expiry>>>,
    /// The event time of the row that is being handled. The clocks may be far ahead of it.
    firing_at: Rc<Cell<Option<i64>>>,
    /// Whether the caller of `process` retries a deferred record.
    may_defer: Cell<bool>,
    /// Whether the input has ended, so that a timer adds no event-time timer. See `engine/time/end_of_input.rs`.
    pub(crate) is_ending: Cell<bool>,
    wall_clock_suspended: Cell<bool>,
    /// Wall-clock timers stay suspended until the input so far has passed the async operators. Element `n` is a
    /// sequence number: the async operator `n` must first forward all records with a lower number. The element for an
    /// operator is added only after the operators before it have forwarded their records.
    awaited_sequences: RefCell<Vec<u64>>,
    fired_timers: Cell<u64>,
    expired_rows: Cell<u64>,
}
millstream_record::opaque_debug!(Deadlines);

impl Deadlines {
    pub(crate) fn add(&self, mut expiry: Expiry) {
        expiry.state.firing_at = self.firing_at.clone();
        self.all.borrow_mut().push(Rc::new(expiry));
    }

    pub(crate) fn select(&self, predicate: impl Fn(&Expiry) -> bool) -> Vec<Rc<Expiry>> {
        self.all
            .borrow()
            .iter()
            .filter(|expiry| predicate(expiry))
            .cloned()
            .collect()
    }

    /// Disables all timers and TTLs.
    pub(crate) fn clear(&self) {
        for expiry in self.all.take() {
            expiry.state.handler.take();
            expiry.state.caches.take();
            expiry.state.async_operators.take();
        }
    }

    pub(super) fn next_by_wall_clock(&self) -> Option<i64> {
        let all = self.all.borrow();
        let running = all
            .iter()
            .filter(|expiry| expiry.by_wall_clock && !self.wall_clock_suspended.get() && !expiry.is_blocked());
        running.filter_map(|expiry| expiry.wall_clock_due_time()).min()
    }

    /// Allows `process` to [defer](ProcessError::is_deferral) records, and suspends wall-clock timers.
    pub fn pace_timers(&self) {
        self.may_defer.set(true);
        self.wall_clock_suspended
            .set(self.all.borrow().iter().any(|expiry| expiry.by_wall_clock));
    }

    /// Returns whether wall-clock timers are suspended.
    pub fn wall_clock_timers_wait(&self) -> bool {
        self.wall_clock_suspended.get()
    }

    /// Returns whether a wall-clock timer may be pending. A store error counts as pending, so that firing reports it.
    pub fn has_wall_clock_timers(&self) -> bool {
        let all = self.all.borrow();
        let mut wall_clock_expiries = all.iter().filter(|expiry| expiry.by_wall_clock);
        wall_clock_expiries.any(|expiry| expiry.rows.has_times(expiry.is_wall_clock_timer()).unwrap_or(true))
    }

    /// Resumes wall-clock timers if the input so far has passed all async operators. Repeat it until the timers resume.
    pub fn resume_wall_clock_timers(&self, calls: &AsyncOperators) {
        let mut awaited_sequences = self.awaited_sequences.borrow_mut();
        for (n, operator) in calls.iter().enumerate() {
            let held = operator.sequences();
            if awaited_sequences.len() == n {
                awaited_sequences.push(held.end);
            }
            if held.start < awaited_sequences[n] {
                return;
            }
        }
        self.wall_clock_suspended.set(false);
    }

    /// Returns the numbers of timers fired and of rows expired since the last call.
    pub fn take_deadline_counts(&self) -> (u64, u64) {
        (self.fired_timers.take(), self.expired_rows.take())
    }
}

/// Clears the deadlines when dropped. This breaks the reference cycle between the context and its handlers.
pub(crate) struct DeadlinesGuard(pub(crate) Rc<TaskContext>);

impl Drop for DeadlinesGuard {
    fn drop(&mut self) {
        self.0.deadlines.clear();
    }
}

/// Selects the deadlines that `TaskContext::fire` handles.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope<'a> {
    EventTime,
    WallClock,
    /// Only the stores with these indices, while a record is in progress. The operators upstream are running and must
    /// not be re-entered.
    Nested(&'a [usize]),
}

impl TaskContext {
    /// Returns the expiry of a store with a TTL.
    pub(crate) fn expiry(&self, store: &str) -> Option<Rc<Expiry>> {
        self.deadlines
            .select(|expiry| expiry.timer_keys.is_none() && expiry.rows.name() == store)
            .pop()
    }

    /// Returns the earliest due time, and the index of its store.
    fn first_due(&self, all: &[Rc<Expiry>], scope: Scope<'_>) -> Option<(i64, usize)> {
        let due = |(n, expiry): (usize, &Rc<Expiry>)| {
            let now = match (scope, expiry.by_wall_clock) {
                (Scope::WallClock | Scope::EventTime, _) if expiry.is_blocked() => return None,
                (_, false) if expiry.clock.is_scheduled() => return None,
                (Scope::WallClock, true) => self.wall_clock_ms().min(expiry.wall_clock_due_time()?),
                (Scope::EventTime, false) => expiry.clock.now(),
                (Scope::Nested(store_indices), false)
                    if store_indices.contains(&n) && !expiry.state.is_handling_row.get() =>
                {
                    expiry.clock.now()
                }
                _ => return None,
            };
            Some((expiry.due_time().filter(|due| *due <= now)?, n))
        };
        all.iter().enumerate().filter_map(due).min()
    }

    /// Handles due rows in time order while `has_time` returns true. Returns whether anything was due.
    fn fire(&self, scope: Scope<'_>, has_time: HasTime<'_>) -> Result<bool, Box<ProcessError>> {
        let all = self.deadlines.all.borrow();
        let is_due = self.first_due(&all, scope).is_some();
        let (outer, was_interrupted) = (self.deadlines.firing_at.get(), self.time.interrupted.replace(false));
        let fire = || self.in_punctuation(|| self.fire_in_order(&all, scope, has_time));
        let result = if is_due {
            self.effects.without_tracking(fire)
        } else {
            Ok(())
        };
        self.deadlines.firing_at.set(outer);
        let is_unfinished = scope == Scope::EventTime
            && result.is_ok()
            && all.iter().any(|expiry| expiry.is_due() && !expiry.clock.is_scheduled());
        self.time
            .interrupted
            .update(|by_window| by_window || was_interrupted || is_unfinished);
        result.map(|()| is_due)
    }

    fn fire_in_order(&self, all: &[Rc<Expiry>], scope: Scope<'_>, has_time: HasTime<'_>) -> ProcessResult {
        let (is_nested, mut current) = (matches!(scope, Scope::Nested(_)), None);
        loop {
            let first = self.first_due(all, scope);
            if let Some((due, _)) = first.filter(|_| scope != Scope::WallClock) {
                self.deadlines.firing_at.set(Some(due));
            }
            // Flush the caches before moving on to another store, and then look again. A cached update may cancel the
            // deadline. Also, as in `flush_on_source_change`, the caches on both sides of a join must not hold updates
            // at the same time.
            let store = first.map(|(_, store)| store);
            if let Some(flushed) = store.or(current).filter(|_| store != current && !is_nested) {
                all[flushed].flush_caches()?;
                current = store;
                continue;
            }
            let Some((due, store)) = first else { return Ok(()) };
            all[store].handle_earliest_row(self, due)?;
            if !is_nested && (!has_time() || self.time.interrupted.get()) {
                return all[store].flush_caches();
            }
        }
    }

    pub(super) fn fire_by_event_time(&self, has_time: HasTime<'_>) -> Result<bool, Box<ProcessError>> {
        self.fire(Scope::EventTime, has_time)
    }

    pub(super) fn fire_by_wall_clock(&self, has_time: HasTime<'_>) -> Result<bool, Box<ProcessError>> {
        let is_suspended = self.deadlines.wall_clock_suspended.get() || self.time.interrupted.get();
        if is_suspended || !self.fire(Scope::WallClock, has_time)? {
            return Ok(false);
        }
        // The wall-clock timers may have set event-time timers in the past.
        self.fire(Scope::EventTime, has_time).map(|_| true)
    }
}
