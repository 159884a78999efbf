//! The *time hook* (`Clocks::advance_time`) advances event time between records, and emits the results that become
//! due. It can be interrupted after any result, so that the task can commit.
//!
//! A *timed* operator, such as a window or `suppress`, has its own clock. The operator *holds* results if it emits them
//! later with their old timestamps. Its *stage* is the number of topics between the application's input and the
//! operator. In an *ordered* topology (`docs/ordered-repartition.md`), an operator can be *scheduled*. The *schedule*
//! (`schedule.rs`) then advances its clock and emits its results, instead of the time hook.
mod end_of_input;
pub(crate) mod grace;
pub(crate) mod held;
pub(crate) mod saved;
pub(crate) mod schedule;
pub(crate) mod stamp;

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    sync::Arc,
};

use super::{
    Change, NodeScope, ProcessError, ProcessResult, Receiver, Record, SinkIndex, TableCache, TableReceiver,
    TaskContext, Upcoming, calls::AsyncOperators, schedule::Scheduled,
};

/// The time limit for emitting due results while one record is processed. The time hook emits the remaining results.
const INLINE_EMIT_BUDGET_MS: u64 = 200;

/// Called after each emitted result. If it returns false, the remaining results wait for the next call.
pub(crate) type HasTime<'a> = &'a mut dyn FnMut() -> bool;

/// The event time of one operator. All times start at -1.
pub(crate) struct Clock {
    now: Cell<i64>,
    /// The highest timestamp of a record.
    newest: Cell<i64>,
    /// The time that the operator's input has reached in an ordered topology. Only the schedule sets it.
    ordered_input_time: Cell<i64>,
    /// How far `now` stays behind the operator's records in an ordered topology.
    lag_ms: Cell<i64>,
    is_scheduled: Cell<bool>,
    /// Whether the operator's held results reach another timed operator or a repartition topic. If newer results
    /// overtook the held results, the held results would be late there.
    pub(crate) feeds_timed_operator: Cell<bool>,
}

impl Default for Clock {
    fn default() -> Self {
        Self {
            now: Cell::new(-1),
            newest: Cell::new(-1),
            ordered_input_time: Cell::new(-1),
            lag_ms: Cell::new(0),
            is_scheduled: Cell::new(false),
            feeds_timed_operator: Cell::new(false),
        }
    }
}

impl Clock {
    pub(crate) fn configure(&self, lag_ms: i64, is_scheduled: bool) {
        self.lag_ms.set(lag_ms);
        self.is_scheduled.set(is_scheduled);
    }

    #[inline]
    pub(crate) fn now(&self) -> i64 {
        self.now.get()
    }

    pub(crate) fn newest(&self) -> i64 {
        self.newest.get()
    }

    /// Whether the schedule emits the operator's due results. If so, processing a record must not emit them.
    #[inline]
    pub(crate) fn is_scheduled(&self) -> bool {
        self.is_scheduled.get()
    }

    #[inline]
    pub(crate) fn advance(&self, time: i64) {
        self.now.set(self.now().max(time));
    }

    /// Advances the clock with a record's timestamp. A scheduled clock normally follows only the schedule. It still
    /// follows a timestamp that is ahead of the schedule, because that timestamp expires rows of the operator's stores.
    #[inline]
    pub(crate) fn observe(&self, timestamp: i64) {
        if timestamp > self.newest.get() {
            self.newest.set(timestamp);
            if timestamp > self.ordered_input_time.get() {
                self.advance(timestamp.saturating_sub(self.lag_ms.get()));
            }
        }
    }

    /// Returns an upper bound for the timestamps so far. Unlike `newest`, it does not depend on the keys of the partition.
    pub(crate) fn max_timestamp(&self) -> i64 {
        self.now().saturating_add(self.lag_ms.get()).saturating_add(1)
    }

    /// Whether the time hook has advanced the clock beyond all records.
    pub(crate) fn is_ahead(&self) -> bool {
        self.now() > self.newest.get()
    }
}

/// The emit position of a store: how far its rows have been emitted, in time order.
#[derive(Default)]
pub(crate) struct EmitPosition {
    /// All rows before this time have been emitted.
    pub(crate) next: Cell<i64>,
    /// The number of rows of that time that have also been emitted.
    pub(crate) rows: Cell<i64>,
    /// Whether the position was restored from a commit.
    pub(crate) is_restored: Cell<bool>,
}

/// An operator whose results depend on a clock.
pub(crate) trait TimedOperator {
    fn clock(&self) -> &Clock;
    /// Returns a lower and an upper bound for the highest timestamp that the operator has received, judging by its
    /// stores. For example, a window store knows only the start of its latest window. Empty stores give -1.
    fn stored_time(&self) -> (i64, i64);
    /// Whether there may be results that are due but not yet emitted.
    fn is_due(&self) -> bool;
    fn emit_due(&self, cx: &TaskContext, has_time: HasTime<'_>) -> ProcessResult;
    /// Returns a lower bound for the time of the next due result, or `i64::MAX`. `emit_next` raises the bound.
    fn next_due(&self) -> i64 {
        i64::MAX
    }
    /// Returns what the operator holds until its clock advances. It is only reported, so a store error gives `None`.
    fn held(&self) -> Option<held::Held> {
        None
    }
    /// Returns the due time of the latest event-time timer. It reads all timers.
    fn last_timer(&self, _cx: &TaskContext) -> Result<Option<i64>, Box<ProcessError>> {
        Ok(None)
    }
    /// Tells the operator that no more input will arrive before `time`. Its rows up to that time are then final, so it
    /// can scan its store to find [`next_due`](Self::next_due).
    fn assume_no_input_before(&self, _cx: &TaskContext, _time: i64) -> ProcessResult {
        Ok(())
    }
    /// Returns the start of the first window that is open at `now`, unless that follows from the operator's span.
    fn first_open(&self, _now: i64) -> Option<i64> {
        None
    }
    /// Emits the results of [`next_due`](Self::next_due). The clock has reached that time, and only
    /// `assume_no_input_before` moves it further.
    fn emit_next(&self, cx: &TaskContext, has_time: HasTime<'_>) -> ProcessResult {
        self.emit_due(cx, has_time)
    }
    /// Receives the highest timestamp that the operator's sources had delivered before a restart.
    fn resume(&self, _source_time: i64) {}
    fn emitted(&self) -> Option<&EmitPosition> {
        None
    }
    /// Called after the clock was rewound. The operator may have dropped or expired records up to `lost_until`.
    fn rewound(&self, _cx: &TaskContext, _lost_until: i64) -> ProcessResult {
        Ok(())
    }
    fn grace(&self) -> Option<&grace::Grace> {
        None
    }
    /// Whether source records advance the clock even if they do not reach the operator.
    fn advances_with_sources(&self) -> bool {
        false
    }
}

/// An operator that is reached both by records and by the time hook.
pub(crate) struct SharedTimedOperator<T>(Rc<T>);

impl<K, V, T: Receiver<K, V>> Receiver<K, V> for SharedTimedOperator<T> {
    fn receive(&self, cx: &TaskContext, record: Record<'_, K, V>) -> ProcessResult {
        self.0.receive(cx, record)
    }
    fn expect(&self, next: &[Upcoming<'_>]) -> bool {
        self.0.expect(next)
    }
}

impl<K, V, T: TableReceiver<K, V>> TableReceiver<K, V> for SharedTimedOperator<T> {
    fn receive_change(&self, cx: &TaskContext, change: Change<'_, K, V>) -> ProcessResult {
        self.0.receive_change(cx, change)
    }
}

impl NodeScope<'_> {
    /// Connects an operator to the time hook. Its factory must have a [`Timing`].
    pub(crate) fn on_time<T: TimedOperator + 'static>(&mut self, operator: T) -> SharedTimedOperator<T> {
        let operator = Rc::new(operator);
        self.hooks.timed = Some(operator.clone());
        SharedTimedOperator(operator)
    }
}

/// A timed operator with its position in the topology.
pub(crate) struct TimedNode {
    pub(crate) operator: Rc<dyn TimedOperator>,
    /// The scheduling state, if the operator follows the clock of an ordered topology.
    pub(crate) scheduled: Option<Scheduled>,
    /// Whether the clock advances while the input is idle. In an ordered topology, this is false for an operator
    /// without time-triggered results. Its clock could otherwise overtake the time-triggered results from upstream.
    pub(crate) follows_idle_time: bool,
    /// The operator's index among the nodes of the topology.
    pub(crate) node: usize,
    pub(crate) name: Arc<str>,
    /// The name of the clock in the offset metadata.
    pub(crate) id: String,
    pub(crate) span_ms: i64,
    /// How long upstream operators hold their results. The clock stays this far behind, so the results are not late.
    pub(crate) lag_ms: i64,
    /// The number of topics between the application's input and the operator.
    pub(crate) stage: u32,
    /// The indices of the sources that feed the operator.
    pub(crate) sources: Vec<usize>,
    /// The indices of the sinks that receive the operator's held results.
    pub(crate) sinks: Vec<usize>,
    /// The number of record caches that precede the operator in topology order.
    pub(crate) caches: usize,
}

impl TimedNode {
    /// Returns the time at which all of the operator's windows have closed.
    fn closes_at(&self) -> i64 {
        match self.operator.clock().newest.get() {
            ..0 => -1,
            newest => newest.saturating_add(self.span_ms),
        }
    }

    fn is_due(&self) -> bool {
        match self.scheduled {
            Some(_) => self.operator.next_due() <= self.operator.clock().now().min(i64::MAX - 1),
            None => self.operator.is_due(),
        }
    }

    /// Whether the operator has due results that the time hook must emit, because it is not scheduled.
    fn awaits_time_hook(&self) -> bool {
        self.scheduled.is_none() && self.operator.is_due()
    }

    /// Returns the input time that corresponds to the clock, which lags by `lag_ms`.
    fn input_time(&self) -> i64 {
        self.operator.clock().now().saturating_add(self.lag_ms)
    }
}

/// The state that the timed operators of a task share.
#[derive(Default)]
pub(crate) struct TaskTime {
    /// Whether the topology has `EventTime` settings. If so, operators deviate from Kafka Streams where its behaviour
    /// would break final results. For example, all streams of a cogroup then share one clock.
    pub(crate) has_event_time_settings: Cell<bool>,
    /// Whether each result is emitted with the record that makes it due, regardless of the emit interval.
    pub(crate) emits_promptly: Cell<bool>,
    /// Whether an emission was interrupted. The task takes no input until it is complete.
    pub(crate) interrupted: Cell<bool>,
    /// See `GraphOptions::inline_rows`.
    pub(crate) inline_rows: Cell<Option<u64>>,
    /// The stream time, if the time hook has set it.
    advanced_stream_time: Cell<Option<i64>>,
    /// The highest time that the task has reached, although it has run work at an earlier one.
    pub(super) reached: Cell<i64>,
    /// Weak, because the clocks own the context.
    clocks: RefCell<Weak<Clocks>>,
}

impl TaskContext {
    /// Returns a `has_time` function that limits an emission caused by a record.
    pub(crate) fn inline_budget(&self) -> impl FnMut() -> bool + '_ {
        let (mut start, mut rows) = (None, 0);
        move || {
            let now = self.timer.now_ms();
            rows += 1;
            let is_long = now.saturating_sub(*start.get_or_insert(now)) > INLINE_EMIT_BUDGET_MS;
            if is_long || self.time.inline_rows.get().is_some_and(|limit| rows >= limit) {
                self.time.interrupted.set(true);
            }
            !self.time.interrupted.get()
        }
    }
}

/// The timed operators of a task.
pub struct Clocks {
    context: Rc<TaskContext>,
    /// The operators in topology order.
    timed: Vec<TimedNode>,
    /// A clock must not overtake the records in the async operators and the record caches upstream.
    calls: AsyncOperators,
    caches: Vec<TableCache>,
}
millstream_record::opaque_debug!(Clocks);

impl Clocks {
    pub(crate) fn new(
        context: Rc<TaskContext>,
        timed: Vec<TimedNode>,
        calls: AsyncOperators,
        caches: Vec<TableCache>,
    ) -> Rc<Self> {
        Rc::new_cyclic(|clocks| {
            context.time.clocks.replace(clocks.clone());
            Self {
                context,
                timed,
                calls,
                caches,
            }
        })
    }

    /// Emits due results in topology order while `has_time` returns true. Returns whether there is something to commit.
    ///
    /// `times` has the time that each source has reached without records, and may be empty. Operators of the first
    /// `finished_stages` stages close all their windows. If the call [was interrupted](super::TaskGraph::is_emitting), repeat it
    /// before the next record.
    pub fn advance_time(
        &self,
        times: &[i64],
        finished_stages: u32,
        has_time: &mut dyn FnMut() -> bool,
    ) -> Result<bool, Box<ProcessError>> {
        self.advance_stages(u32::MAX, times, finished_stages, has_time)
    }

    /// Like [`advance_time`](Self::advance_time), for the operators of the first `stages` stages.
    pub fn advance_stages(
        &self,
        stages: u32,
        times: &[i64],
        finished_stages: u32,
        has_time: HasTime<'_>,
    ) -> Result<bool, Box<ProcessError>> {
        let cx = &*self.context;
        cx.time.interrupted.set(false);
        cx.end_global_update();
        let new_stream_time = times.iter().copied().min().filter(|time| *time > cx.stream_time());
        if let Some(time) = new_stream_time {
            cx.advance_stream_time(time);
            cx.time.advanced_stream_time.set(Some(time));
        }
        let mut needs_commit = self.advance_deadlines(stages, times, has_time)?;
        let mut is_blocked = cx.time.interrupted.get();
        // If timers or TTL expiries are still due, stop here. The exception is a full async operator, which accepts no
        // more records. It may be waiting for downstream operators to emit their results, so they must run below.
        if is_blocked && !self.calls.is_full() {
            return Ok(needs_commit);
        }
        if new_stream_time.is_some() && !is_blocked {
            // Punctuate first, because a punctuation may forward records for windows that are about to close.
            needs_commit |= cx.punctuate_stream_time()? | self.calls.punctuate_delayed()?;
        }

        for (index, node) in self.timed.iter().enumerate().filter(|(_, node)| node.stage < stages) {
            let (clock, finishes) = (node.operator.clock(), node.stage < finished_stages);
            if node.scheduled.is_some() && !finishes {
                continue;
            }
            let input_time = node.sources.iter().map(|n| times.get(*n).copied().unwrap_or(-1)).min();
            let input_time = input_time.filter(|_| node.scheduled.is_none() && node.follows_idle_time);
            let time = input_time.unwrap_or(-1).saturating_sub(node.lag_ms);
            if (time > clock.now() || finishes) && !is_blocked {
                for cache in self.caches.iter().take(node.caches) {
                    cache.drain()?;
                }
                let held = self.calls.held_time(index);
                let time = time.min(held.saturating_sub(node.lag_ms));
                let end = if finishes && held == i64::MAX {
                    node.closes_at()
                } else {
                    -1
                };
                needs_commit |= end > clock.now();
                clock.advance(time.max(end));
            }
            if self.calls.is_full_after(if node.operator.advances_with_sources() {
                0
            } else {
                index + 1
            }) && node.is_due()
            {
                // This operator cannot emit, because an async operator is full. Continue with the later operators,
                // because the async operator may be waiting for them to emit.
                is_blocked = true;
                cx.time.interrupted.set(true);
            } else if node.is_due() {
                let after_result = &mut || {
                    needs_commit = true;
                    has_time() && !self.calls.is_full_after(index + 1)
                };
                cx.in_punctuation(|| node.operator.emit_due(cx, after_result))?;
                if node.is_due() {
                    cx.time.interrupted.set(true);
                    break;
                }
            }
        }
        Ok(needs_commit)
    }

    /// Runs the first step of the time hook. Advances all clocks that follow the sources together, so that their rows
    /// are handled in time order. `times` has the time that each source has reached. Only operators that are fewer than
    /// `stages` topics away from the application's input are advanced.
    fn advance_deadlines(&self, stages: u32, times: &[i64], has_time: HasTime<'_>) -> Result<bool, Box<ProcessError>> {
        let nodes = self.timed.iter().filter(|node| node.stage < stages);
        for node in nodes.filter(|node| node.operator.advances_with_sources()) {
            let input_time = node.sources.iter().map(|n| times.get(*n).copied().unwrap_or(-1)).min();
            let time = input_time.unwrap_or(-1).saturating_sub(node.lag_ms);
            node.operator.clock().advance(time);
        }
        self.context.fire_by_event_time(has_time)
    }

    /// Whether an operator after the first `timed` must emit its due results before it receives an async result.
    pub(super) fn must_emit_after(&self, timed: usize) -> bool {
        let mut later = self.timed.iter().skip(timed);
        later.any(|node| node.awaits_time_hook() && !node.operator.advances_with_sources())
    }

    /// Whether held results go to a repartition topic or to another timed operator.
    pub(super) fn feeds_timed_operator(&self) -> bool {
        self.timed
            .iter()
            .any(|node| node.operator.clock().feeds_timed_operator.get())
    }

    /// Returns the highest time of any operator, or -1.
    pub fn latest(&self) -> i64 {
        self.timed
            .iter()
            .map(|node| node.operator.clock().now())
            .fold(-1, i64::max)
    }

    /// Returns the number of stages up to the last timed operator, and at least one.
    pub fn stages(&self) -> u32 {
        self.timed.iter().map(|node| node.stage + 1).max().unwrap_or(1)
    }

    /// Whether advancing to `time` would move the clock of an operator or of a stream-time punctuation.
    pub fn is_behind(&self, time: i64) -> bool {
        let is_behind = |node: &TimedNode| node.follows_idle_time && node.input_time() < time;
        let next_punctuation = || self.context.next_stream_time_punctuation();
        self.timed.iter().any(is_behind) || next_punctuation().is_some_and(|due| due <= time)
    }

    /// Returns the input time up to which the operators upstream of a sink have emitted their held results.
    pub fn emitted_until(&self, sink: SinkIndex) -> i64 {
        let upstream = self.timed.iter().filter(|node| node.sinks.contains(&(sink.0 as usize)));
        let times = upstream.map(|node| if node.is_due() { i64::MIN } else { node.input_time() });
        times.min().unwrap_or(i64::MAX)
    }
}
