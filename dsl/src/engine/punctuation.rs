//! Schedules and runs the punctuations of a task, by stream time and by the wall clock.
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
};

use super::{Around, ProcessError, ProcessResult, TaskContext, heap::TimeHeap, wrapper::around_punctuator};

/// The type of time that drives a punctuation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PunctuationType {
    /// The highest timestamp the task has seen, which is deterministic. The first run follows the first record, and
    /// later runs are at multiples of the interval.
    StreamTime,
    /// Wall-clock time. The first run is one interval after scheduling.
    WallClock,
}

/// A handle for cancelling a punctuation.
#[derive(Clone, Debug)]
pub struct Cancellable(Rc<Cell<bool>>);
impl Cancellable {
    /// Cancels all further runs, including one that is already due.
    pub fn cancel(&self) {
        self.0.set(true);
    }
}

/// A punctuation callback, which receives the punctuation time.
pub type Punctuator = Rc<dyn Fn(&TaskContext, i64) -> ProcessResult>;

#[derive(Default)]
pub(super) struct Punctuations {
    stream_time: PunctuationQueue,
    wall_clock: PunctuationQueue,
    /// The callbacks of `schedule_steps`, which run each time the wall clock has changed.
    steps: PunctuationQueue,
    /// How often the wall clock has changed, and its last value. The `steps` queue uses the count as its time.
    ticks: Cell<(i64, i64)>,
    /// The wrappers of operators, which also apply to their punctuations.
    wrappers: RefCell<BTreeMap<Arc<str>, Rc<dyn Around>>>,
}

impl TaskContext {
    pub(super) fn has_wrappers(&self) -> bool {
        !self.punctuations.wrappers.borrow().is_empty()
    }
    pub(crate) fn wrap(&self, node: &Arc<str>, around: Rc<dyn Around>) {
        self.punctuations.wrappers.borrow_mut().insert(node.clone(), around);
    }
    /// Schedules `f` for the operator `node` every `interval_ms`.
    pub fn schedule(&self, node: &Arc<str>, interval_ms: i64, kind: PunctuationType, f: Punctuator) -> Cancellable {
        let around = self.punctuations.wrappers.borrow().get(node).cloned();
        let f = match around {
            Some(around) => around_punctuator(node.clone(), around, kind, f),
            None => f,
        };
        match kind {
            PunctuationType::StreamTime if self.poll.delayed_nodes.contains(node) => {
                self.poll.punctuations.schedule(node, 0, interval_ms, f)
            }
            PunctuationType::StreamTime => self.punctuations.stream_time.schedule(node, 0, interval_ms, f),
            PunctuationType::WallClock => {
                let due = self.wall_clock_ms.get().saturating_add(interval_ms);
                self.punctuations.wall_clock.schedule(node, due, interval_ms, f)
            }
        }
    }
    /// Runs `f` whenever the wall clock has changed. Unlike a punctuation, `f` keeps running if the clock is set back.
    pub(crate) fn schedule_steps(&self, node: &Arc<str>, f: Punctuator) -> Cancellable {
        self.punctuations.steps.schedule(node, self.tick() + 1, 1, f)
    }
    fn tick(&self) -> i64 {
        let (ticks, now) = (&self.punctuations.ticks, self.wall_clock_ms.get());
        ticks.update(|(count, last)| (count + i64::from(last != now), now));
        ticks.get().0
    }
    pub(crate) fn punctuate_stream_time(&self) -> Result<bool, Box<ProcessError>> {
        match self.stream_time() {
            ..0 => Ok(false),
            now => self.punctuations.stream_time.run(self, now, &mut || true),
        }
    }
    pub(crate) fn punctuate_wall_clock(&self, has_time: &mut dyn FnMut() -> bool) -> Result<bool, Box<ProcessError>> {
        let fired = self.fire_by_wall_clock(has_time)? | self.punctuations.steps.run(self, self.tick(), has_time)?;
        let now = self.wall_clock_ms();
        Ok(self.punctuations.wall_clock.run(self, now, has_time)? || fired)
    }
    pub(super) fn next_stream_time_punctuation(&self) -> Option<i64> {
        let queues = [&self.punctuations.stream_time, &self.poll.punctuations];
        queues.into_iter().filter_map(PunctuationQueue::next_due).min()
    }
    pub(crate) fn next_wall_clock_punctuation(&self) -> Option<i64> {
        let (queues, next_deadline) = (&self.punctuations, self.deadlines.next_by_wall_clock());
        let next_step = queues.steps.next_due().map(|_| queues.ticks.get().1.saturating_add(1));
        let due_times = [queues.wall_clock.next_due(), next_step, next_deadline];
        due_times.into_iter().flatten().min()
    }
}

struct Entry {
    interval: i64,
    cancelled: Rc<Cell<bool>>,
    node: Arc<str>,
    punctuator: Punctuator,
}

impl Entry {
    /// Returns the next due time, or `None` on overflow. Missed intervals are skipped. For example, with an interval of
    /// 10, a punctuation that was due at 20 and ran at 45 is next due at 50.
    fn next_due(&self, due: i64, now: i64) -> Option<i64> {
        let next = due.checked_add(self.interval)?;
        if now < next {
            return Some(next);
        }
        let missed = now.saturating_sub(due) / self.interval;
        missed.checked_add(1)?.checked_mul(self.interval)?.checked_add(due)
    }
}

#[derive(Default)]
pub(crate) struct PunctuationQueue {
    entries: RefCell<TimeHeap<Entry>>,
}

impl PunctuationQueue {
    pub(crate) fn schedule(&self, node: &Arc<str>, due: i64, interval: i64, punctuator: Punctuator) -> Cancellable {
        let cancelled = Rc::new(Cell::new(false));
        let entry = Entry {
            interval: interval.max(1),
            cancelled: cancelled.clone(),
            node: node.clone(),
            punctuator,
        };
        self.entries.borrow_mut().push(due, entry);
        Cancellable(cancelled)
    }
    pub(crate) fn next_due(&self) -> Option<i64> {
        let entries = self.entries.borrow();
        entries
            .iter()
            .filter(|(_, e)| !e.cancelled.get())
            .map(|(due, _)| due)
            .min()
    }
    fn pop(&self, now: i64) -> Option<(i64, Entry)> {
        let mut entries = self.entries.borrow_mut();
        entries.first().filter(|due| *due <= now)?;
        entries.pop()
    }
    /// Runs the punctuations that are due at `now`, earliest first. A punctuator may schedule and cancel others. As in
    /// Kafka Streams, a cancelled punctuation stays queued until it is due. This affects the order of equal due times.
    #[inline]
    pub(crate) fn run(
        &self,
        cx: &TaskContext,
        now: i64,
        has_time: &mut dyn FnMut() -> bool,
    ) -> Result<bool, Box<ProcessError>> {
        // A fast path, because this runs after every record.
        let is_due = self.entries.borrow().first().is_some_and(|due| due <= now);
        if is_due {
            self.run_due(cx, now, has_time)
        } else {
            Ok(false)
        }
    }

    #[inline(never)]
    fn run_due(
        &self,
        cx: &TaskContext,
        now: i64,
        has_time: &mut dyn FnMut() -> bool,
    ) -> Result<bool, Box<ProcessError>> {
        let mut ran = false;
        while let Some((due, entry)) = self.pop(now) {
            if entry.cancelled.get() {
                continue;
            }
            ran = true;
            tracing::trace!(node = &*entry.node, now, "punctuate");
            cx.in_punctuation(|| (entry.punctuator)(cx, now))?;
            if let Some(next) = entry.next_due(due, now).filter(|_| !entry.cancelled.get()) {
                self.entries.borrow_mut().push(next, entry);
            }
            if !has_time() {
                break;
            }
        }
        Ok(ran)
    }
}
