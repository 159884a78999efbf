//! The punctuation queue for one type of time: stream time or wall clock.
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use super::{ProcessResult, TaskContext, heap::TimeHeap};

/// The type of time that drives a punctuation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PunctuationType {
    /// The highest timestamp the task has seen: deterministic. First run with the first record, then at multiples of the interval.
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

struct Entry {
    interval: i64,
    cancelled: Rc<Cell<bool>>,
    node: Arc<str>,
    punctuator: Punctuator,
}

impl Entry {
    /// Returns the next due time, or `None` on overflow. Missed intervals collapse into one run, and later runs stay
    /// aligned.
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
    /// Kafka Streams, a cancelled one stays in the queue until it is due, which affects the order of the rest.
    #[inline]
    pub(crate) fn run(
        &self,
        cx: &TaskContext,
        now: i64,
        has_time: &mut dyn FnMut() -> bool,
    ) -> Result<bool, Box<super::ProcessError>> {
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
    ) -> Result<bool, Box<super::ProcessError>> {
        let mut ran = false;
        while let Some((due, entry)) = self.pop(now) {
            if entry.cancelled.get() {
                continue;
            }
            ran = true;
            tracing::trace!(node = &*entry.node, now, "punctuate");
            cx.punctuating(now, || (entry.punctuator)(cx, now))?;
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
