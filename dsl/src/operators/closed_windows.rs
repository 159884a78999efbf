//! Emits each window or session once, after it has closed and before its store expires it.
//!
//! The *time* of a row is the start of its window, or the end of its session. Rows are emitted in that order, and all
//! rows before the *position* have been emitted. The *clock* is the operator's own event time (`engine/time/mod.rs`).
//! Normally, input records trigger the emission. If the clock is *scheduled*, `engine/time/schedule.rs` triggers it instead.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::{
    Headers,
    internal::{ClosedRow, ClosedScan},
};

use crate::{
    engine::{
        Held, NodeScope, ProcessError, ProcessResult, TaskContext,
        backfill::TableRole,
        grace::Grace,
        time::{Clock, EmitPosition, HasTime, TimedOperator},
    },
    table::faults,
    topology::{
        Operator,
        operator::{Span, Timing},
        paths::Shape,
    },
    window::{Alignment, Emission, EmitStrategy, SharedWindows, Window},
};

/// The store and the output of an aggregation.
pub(crate) trait ClosedRows {
    /// Returns the rows with times in `from..=to`, in a deterministic order by time, or `None` if there can be none.
    fn fetch(&self, cx: &TaskContext, from: i64, to: i64) -> Result<Option<ClosedScan>, Box<ProcessError>>;
    fn emit(&self, cx: &TaskContext, row: &ClosedRow, headers: &Headers) -> ProcessResult;
}

/// A windowed aggregation. It delegates all time-dependent work to its [`ClosedWindows`].
pub(crate) trait WindowOperator {
    fn closed_windows(&self) -> &ClosedWindows;
    fn rows(&self) -> &dyn ClosedRows;
    /// See [`TimedOperator::stored_time`].
    fn stored_time_bounds(&self) -> (i64, i64);
}

impl<W: WindowOperator> TimedOperator for W {
    fn clock(&self) -> &Clock {
        &self.closed_windows().clock
    }
    fn stored_time(&self) -> (i64, i64) {
        self.stored_time_bounds()
    }
    fn grace(&self) -> Option<&Grace> {
        Some(&self.closed_windows().grace)
    }
    fn is_due(&self) -> bool {
        self.closed_windows().is_due()
    }
    fn emit_due(&self, cx: &TaskContext, has_time: HasTime<'_>) -> ProcessResult {
        let closed = self.closed_windows();
        closed.emit_until(cx, self.rows(), closed.last_closed_time(), cx.no_headers(), has_time)
    }
    fn held(&self) -> Option<Held> {
        let (closed, (stored_row, stored_until)) = (self.closed_windows(), self.stored_time_bounds());
        // The store's time excludes the windows that are only in its record cache.
        let newest = closed.clock.newest();
        let latest_row = if newest > stored_until || stored_row < 0 {
            newest
        } else {
            stored_row
        };
        (closed.emits_on_close && closed.emitted.next.get() <= latest_row).then_some(Held::OpenWindows)
    }
    fn next_due(&self) -> i64 {
        let closed = self.closed_windows();
        match closed.emitted.next.get() {
            next if closed.emits_on_close && next <= closed.clock.newest() => match &closed.calendar {
                Some(calendar) => calendar.window_at(next).end.saturating_add(closed.grace.ms.get()),
                None => next.saturating_add(closed.span_ms.max(1)),
            },
            _ => i64::MAX,
        }
    }
    /// Closes the windows up to `time` before fetching them, so that no fetched row can change before it is emitted.
    fn assume_no_input_before(&self, cx: &TaskContext, time: i64) -> ProcessResult {
        let closed = self.closed_windows();
        closed.clock.advance(time);
        if self.next_due() <= closed.clock.now() && closed.fetched.borrow().is_none() {
            let fetched = closed.fetch(cx, self.rows(), closed.last_closed_time())?;
            closed.move_position_to_first(fetched.as_deref());
            closed.fetched.replace(fetched);
        }
        Ok(())
    }
    fn emit_next(&self, cx: &TaskContext, has_time: HasTime<'_>) -> ProcessResult {
        let closed = self.closed_windows();
        closed.emit_until(cx, self.rows(), closed.emitted.next.get(), cx.no_headers(), has_time)
    }
    fn first_open(&self, now: i64) -> Option<i64> {
        self.closed_windows().first_open(now)
    }
    fn emitted(&self) -> Option<&EmitPosition> {
        Some(&self.closed_windows().emitted)
    }
}

/// Describes an aggregation whose rows close `span_ms` after their time.
pub(crate) fn declare(store: &Arc<str>, span: Span, grace_ms: i64, emission: Emission, shape: Shape) -> Operator {
    declare_backdating(store, span, grace_ms, emission, (shape, 0))
}

/// Like [`declare`], for an aggregation whose updates can be this much older than their cause.
pub(crate) fn declare_backdating(
    store: &Arc<str>,
    span: Span,
    grace_ms: i64,
    emission: Emission,
    (shape, backdates_ms): (Shape, i64),
) -> Operator {
    let (store, holds) = (store.clone(), emission.strategy == EmitStrategy::OnWindowClose);
    Operator::windowed(Timing {
        store,
        span,
        grace_ms,
        states_grace: true,
        holds,
        backdates_ms,
        shape,
    })
}

/// Windows of varying length without gaps or overlap. Each closes by its own end.
#[derive(Clone)]
struct Calendar {
    windows: SharedWindows,
    /// The last result, because every record asks for it.
    last: Cell<Window>,
}

impl Calendar {
    fn of(windows: &SharedWindows) -> Option<Self> {
        matches!(windows.alignment(), Alignment::Calendar { .. }).then(|| Self {
            windows: windows.clone(),
            last: Cell::new(Window { start: 0, end: 0 }),
        })
    }

    fn window_at(&self, time: i64) -> Window {
        let Window { start, end } = self.last.get();
        if !(start..end).contains(&time)
            && let Err(window) = self.windows.each(time, Err)
        {
            self.last.set(window);
        }
        self.last.get()
    }
}

/// Says whether a task from before a move has emitted the row with this key and position.
type WasEmitted = Box<dyn Fn(&[u8], i64) -> bool>;

/// The rows of a fetch that have not been emitted. They have closed, so they do not change while `rest` is read.
struct Fetched {
    first: ClosedRow,
    rest: ClosedScan,
    was_emitted: Option<WasEmitted>,
}

/// The clock of an aggregation, and the progress of its final results.
pub(crate) struct ClosedWindows {
    pub(crate) clock: Rc<Clock>,
    pub(crate) emitted: Rc<EmitPosition>,
    pub(crate) grace: Rc<Grace>,
    /// Whether the aggregation emits final results rather than updates.
    emits_on_close: bool,
    /// How long after its time a row closes, unless there is a `calendar`.
    span_ms: i64,
    calendar: Option<Calendar>,
    node: Arc<str>,
    store: Rc<str>,
    /// The position is committed as a row's time plus this offset, to match the value that Kafka Streams commits.
    offset_ms: i64,
    /// Until this wall-clock time, processing a record emits only the rows that would otherwise expire.
    throttled_until: Cell<i64>,
    /// The remaining rows of the last fetch, and the time up to which it read.
    fetched: RefCell<Option<Box<Fetched>>>,
    fetched_to: Cell<i64>,
}

impl ClosedWindows {
    /// Registers the position for commits. As in Kafka Streams, it is committed under the store's name.
    pub(crate) fn open(
        scope: &mut NodeScope<'_>,
        store: &str,
        emission: Emission,
        (span_ms, grace_ms, offset_ms): (i64, i64, i64),
        windows: Option<&SharedWindows>,
    ) -> Self {
        let calendar = windows.and_then(Calendar::of);
        let (emitted, grace) = (Rc::new(EmitPosition::default()), Rc::new(Grace::of(grace_ms)));
        let emits_on_close = emission.strategy == EmitStrategy::OnWindowClose;
        if emits_on_close {
            scope.set_table_role(TableRole::Final);
            let (get, set, grace, calendar) = (emitted.clone(), emitted.clone(), grace.clone(), calendar.clone());
            scope.keep_metadata(
                store,
                move || match get.next.get() {
                    0 => -1,
                    next => next.saturating_add(offset_ms),
                },
                move |time| {
                    let next = time.saturating_sub(offset_ms).max(0);
                    set.next.set(next);
                    set.is_restored.set(true);
                    // Kafka Streams and earlier versions commit only this position, so derive from it which windows
                    // have closed.
                    if next > 0 {
                        let start = calendar.as_ref().map(|calendar| calendar.window_at(next).start);
                        grace.close_until(start.unwrap_or(next.saturating_add(span_ms.saturating_sub(grace_ms) - 1)));
                    }
                },
            );
        }
        // In Kafka Streams each stream of a cogroup has its own clock, so one stream can update a window that another
        // stream has closed. A shared clock prevents that.
        let shares_clock = emission.shares_clock || scope.context().time.has_event_time_settings.get();
        let clock: Rc<Clock> = if shares_clock {
            scope.context().shared(store)
        } else {
            Rc::default()
        };
        let store: Rc<str> = store.into();
        if emits_on_close {
            let (store, clock, emitted) = (store.clone(), clock.clone(), emitted.clone());
            scope.on_flush(move |cx| {
                // After a change of the partition count, a task inherits the positions of the old tasks. It drops them
                // once its own position has reached them all. With a scheduled clock, the position never moves far past
                // the newest record, so any position after that record counts as having reached them all.
                let next = Some(emitted.next.get()).filter(|next| *next <= clock.newest() || !clock.is_scheduled());
                cx.marks
                    .drop_reached_inherited(&store, next.map_or(i64::MAX, |next| next.saturating_add(offset_ms)));
                Ok(())
            });
        }
        Self {
            clock,
            node: scope.name().clone(),
            store,
            offset_ms,
            emitted,
            grace,
            emits_on_close,
            span_ms,
            calendar,
            throttled_until: Cell::new(i64::MIN),
            fetched: RefCell::default(),
            fetched_to: Cell::new(-1),
        }
    }

    /// The time up to which windows have closed.
    #[inline]
    pub(crate) fn closed_until(&self) -> i64 {
        self.grace.closed(self.clock.now())
    }

    fn first_open(&self, now: i64) -> Option<i64> {
        Some(
            self.calendar
                .as_ref()?
                .window_at(now.saturating_sub(self.grace.ms.get()))
                .start,
        )
    }

    fn last_closed_time(&self) -> i64 {
        let now = self.clock.now();
        self.first_open(now)
            .map_or(now.saturating_sub(self.span_ms.max(1)), |start| start - 1)
    }

    pub(crate) fn is_due(&self) -> bool {
        self.emits_on_close && self.emitted.next.get() <= self.last_closed_time()
    }

    /// Emits the closed rows before `kept_from`. Call it before a write that makes the store expire them.
    pub(crate) fn emit_before_expiry(
        &self,
        cx: &TaskContext,
        rows: &dyn ClosedRows,
        kept_from: i64,
        headers: &Headers,
    ) -> ProcessResult {
        let to = self.last_closed_time().min(kept_from.saturating_sub(1));
        self.emit_until(cx, rows, to, headers, &mut || {
            // Lift the throttle, so that `after_record` emits the other closed rows and later records need no fetch.
            self.throttled_until.set(i64::MIN);
            true
        })
    }

    /// Emits the closed windows after a record, at most once per emit interval.
    pub(crate) fn after_record(&self, cx: &TaskContext, rows: &dyn ClosedRows, headers: &Headers) -> ProcessResult {
        if !self.emits_on_close || self.clock.is_scheduled() || cx.wall_clock_ms() < self.throttled_until.get() {
            return Ok(());
        }
        self.throttled_until
            .set(cx.wall_clock_ms().saturating_add(cx.emit_interval_ms()));
        self.emit_until(cx, rows, self.last_closed_time(), headers, &mut cx.inline_budget())
    }

    /// Returns the rows up to `to` that have not been emitted, unless there are none.
    fn fetch(
        &self,
        cx: &TaskContext,
        rows: &dyn ClosedRows,
        to: i64,
    ) -> Result<Option<Box<Fetched>>, Box<ProcessError>> {
        let EmitPosition { next, rows: count, .. } = &*self.emitted;
        self.fetched_to.set(to);
        let Some(mut rest) = rows.fetch(cx, next.get(), to)? else {
            return Ok(None);
        };
        let was_emitted = cx
            .marks
            .emitted_before_move(&self.store)
            .map(|f| Box::new(f) as WasEmitted);
        let mut emitted = count.get();
        while let Some(first) = self.next_row(&mut rest, was_emitted.as_ref())? {
            if emitted <= 0 || first.time != next.get() {
                return Ok(Some(Box::new(Fetched {
                    first,
                    rest,
                    was_emitted,
                })));
            }
            emitted -= 1;
        }
        Ok(None)
    }

    fn next_row(
        &self,
        scan: &mut ClosedScan,
        was_emitted: Option<&WasEmitted>,
    ) -> Result<Option<ClosedRow>, Box<ProcessError>> {
        while let Some(row) = scan.next_row().map_err(|e| faults::store(&self.node, e))? {
            if !was_emitted.is_some_and(|was_emitted| was_emitted(&row.key, row.time.saturating_add(self.offset_ms))) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    fn move_position_to_first(&self, fetched: Option<&Fetched>) {
        let first = fetched.map_or(self.fetched_to.get().saturating_add(1), |fetched| fetched.first.time);
        if self.emitted.next.replace(first) != first {
            self.emitted.rows.set(0);
        }
    }

    fn emit_until(
        &self,
        cx: &TaskContext,
        rows: &dyn ClosedRows,
        to: i64,
        headers: &Headers,
        has_time: HasTime<'_>,
    ) -> ProcessResult {
        let EmitPosition { next, rows: count, .. } = &*self.emitted;
        if next.get() > to {
            return Ok(());
        }
        // The rows are taken out of `self`, so after an error they are fetched again.
        let mut fetched = self.fetched.take();
        let mut should_continue = true;
        while should_continue && next.get() <= to {
            if let Some(Fetched {
                first,
                rest,
                was_emitted,
            }) = fetched.as_deref_mut()
            {
                cx.in_deferred_result(&first.key, || rows.emit(cx, first, headers))?;
                count.set(count.get() + 1);
                should_continue = has_time();
                match self.next_row(rest, was_emitted.as_ref())? {
                    Some(row) => *first = row,
                    None => fetched = None,
                }
            } else {
                fetched = self.fetch(cx, rows, to)?;
            }
            self.move_position_to_first(fetched.as_deref());
        }
        if fetched.is_some() {
            self.fetched.replace(fetched);
        }
        Ok(())
    }
}
